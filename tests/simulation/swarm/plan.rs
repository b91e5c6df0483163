//! The plan of a run as data, and its text form.
//!
//! `servers=3 clients=1 remote=0 expect acls; 500 stall-disk followers 20000; 600 transfer n2 0` is a topology and two
//! events. An event has a time, an action, a target and a duration; times are in milliseconds.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::topology::Topology;

/// A topology and the events in it, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(super) topology: Topology,
    pub(super) events: Vec<Event>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    /// Time since the cluster formed. An event does not start until the commands of earlier events have finished.
    pub(super) at: Duration,
    pub(super) action: Action,
    pub(super) target: Target,
    /// How long the fault lasts, or the agents stay stopped.
    pub(super) lasts: Duration,
}

/// A machine fault or an administrator's operation. An action that is not possible when it is due is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Action {
    /// `kill -9`.
    Crash,
    PowerLoss,
    /// SIGSTOP.
    Freeze,
    SlowDisk,
    StallDisk,
    /// The targets reach only each other.
    Isolate,
    /// The targets can reach all hosts except each other.
    CutLinks,
    /// Packets from the targets to other hosts are dropped.
    Mute,
    /// Packets from other hosts to the targets are dropped.
    Deafen,
    /// New connections to the targets get no answer.
    Firewall,
    /// All further traffic on the targets' existing connections is dropped.
    Silence,
    /// The targets lose the state of their connections, without the peers being notified.
    HalfOpen,
    /// The whole network loses and duplicates packets.
    Lossy,
    /// The whole network has inter-region latency.
    SlowNetwork,
    /// SIGTERM.
    Restart,
    Leave,
    /// The agents return with new disks.
    Wipe,
    /// The agents return at new addresses.
    Move,
    /// Transfers the leadership to the target.
    Transfer,
    /// Copies the disks.
    BackUp,
    /// Restores the disks from their last backups.
    RollBack,
    /// Like `RollBack`, but with backups that were copied file by file, so the small files are newer than the log.
    RollBackFiles,
    /// Starts a copy of the target's disk on a spare host.
    Copy,
    /// `agent snapshot save`.
    Save,
    /// `agent snapshot restore`.
    Restore,
    /// Replaces all servers of the primary datacenter by empty ones, which form a new cluster.
    Rebuild,
    /// Restores the snapshot into a separate cluster, which is in the join list of the clients.
    Drill,
    /// `agent operator raft recover` and a restart, whether or not the other servers are really lost.
    Recover,
    /// The servers are killed, and a file of each is damaged.
    Damage,
    /// A file is damaged while its server runs.
    DamageRunning,
    /// `agent operator raft verify`.
    Verify,
    /// A prefix is deleted, and the delete is undone.
    Undo,
    /// Keys are written up to the quota, and deleted.
    Leak,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    Hosts(Vec<u8>),
    /// The last known leader of the primary datacenter, at the time of the event.
    Leader,
    /// The other servers of the primary datacenter.
    Followers,
}

/// The name of a unit variant.
pub(crate) fn word(variant: impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(Value::String(name)) => name,
        other => panic!("not a unit variant: {other:?}"),
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.topology)?;
        let mut events = self.events.iter();
        events.try_for_each(|event| write!(f, "; {event}"))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match &self.target {
            Target::Hosts(hosts) => {
                let names: Vec<String> = hosts.iter().map(|host| format!("n{host}")).collect();
                names.join("+")
            }
            Target::Leader => "leader".to_owned(),
            Target::Followers => "followers".to_owned(),
        };
        let at = self.at.as_millis();
        let lasts = self.lasts.as_millis();
        write!(f, "{at} {} {target} {lasts}", word(self.action))
    }
}

impl FromStr for Plan {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let mut parts = text.split(';');
        Ok(Self {
            topology: parts.next().unwrap_or_default().parse()?,
            events: parts.map(str::parse).collect::<anyhow::Result<_>>()?,
        })
    }
}

impl FromStr for Event {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let [at, action, target, lasts] = text.split_whitespace().collect::<Vec<_>>()[..] else {
            anyhow::bail!("expected TIME ACTION TARGET DURATION: {text}");
        };
        let host = |name: &str| name.trim_start_matches('n').parse();
        Ok(Self {
            at: Duration::from_millis(at.parse()?),
            action: serde_json::from_value(action.into())?,
            target: match target {
                "leader" => Target::Leader,
                "followers" => Target::Followers,
                hosts => Target::Hosts(hosts.split('+').map(host).collect::<Result<_, _>>()?),
            },
            lasts: Duration::from_millis(lasts.parse()?),
        })
    }
}
