//! The response of `GET /v1/internal/ui/cluster`, and what its readers derive from it.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{CatalogHealth, Problem, Survivor};
use crate::access::Access;
use crate::colour::Tone;
use crate::duration;
use crate::usage::{ServerActivity, StateUsage};

/// A server counts as running if it has responded to the leader within this time. Shorter than gossip's failure detection time.
pub const CONTACT_AGE_MAX: Duration = Duration::from_secs(1);

/// The state of a cluster, as one agent sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Diagnosis {
    /// Empty if it is unknown.
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    /// The datacenter that is described.
    pub datacenter: String,
    /// Node name of the responding agent. Empty if the response describes another datacenter.
    pub node: String,
    /// Release of the responding agent.
    pub release: String,
    /// Process ID of the responding agent. Omitted if the response describes another datacenter.
    #[serde(rename = "PID", skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// Node name; empty without a leader.
    pub leader: String,
    /// The number of voters; 0 if the Raft configuration is unknown.
    pub voters: usize,
    /// The number of voters that a write needs.
    pub quorum: usize,
    /// The number of voters that can fail without an outage; 0 without a leader.
    pub failure_tolerance: usize,
    /// The servers of the Raft configuration.
    pub servers: Vec<Server>,
    /// `None` if the checks could not be counted.
    pub catalog: Option<CatalogHealth>,
    /// `None` if no server has reported the size of the state.
    pub state: Option<StateUsage>,
    /// `None` if the response describes another datacenter.
    pub access: Option<Access>,
    /// The most severe first.
    pub problems: Vec<Problem>,
    /// Only if the quorum is lost, and the logs of all remaining servers were compared.
    pub survivor: Option<Survivor>,
    /// The certificates that the responding agent presents, and the roots of the service mesh.
    pub certificates: Vec<Certificate>,
    /// The changes of membership and leadership, the oldest first.
    pub history: Vec<MembershipChange>,
    /// The events of `history`, plus outages and the voters' releases, restarts and failures.
    pub timeline: Vec<TimelineEntry>,
    /// The names of the servers that recently stopped gracefully.
    pub restarting: Vec<String>,
    /// Only with `?activity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activity: Option<Vec<ServerActivity>>,
}

/// A server in the Raft configuration. Without a leader, its health is an estimate and the time fields are empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Server {
    /// Node name.
    pub name: String,
    /// Node ID.
    #[serde(rename = "ID")]
    pub id: Uuid,
    /// Address of its server port.
    pub address: SocketAddr,
    /// The Consul version that the server announces.
    pub version: String,
    /// Empty if gossip does not know the server.
    pub release: String,
    /// Its role in Raft.
    #[serde(rename = "Status")]
    pub role: Role,
    /// Whether autopilot considers the server healthy.
    pub healthy: bool,
    /// Time since its last response to the leader, such as `12ms`. Empty if it is unknown.
    pub last_contact: String,
    /// Term of its last log entry, if known.
    pub last_term: Option<u64>,
    /// Index of its last log entry, if known.
    pub last_index: Option<u64>,
    /// When its health last changed, in RFC 3339 format.
    pub stable_since: String,
    /// Whether the server runs with `-bootstrap`.
    pub bootstrap: bool,
}

/// The role of a server in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The voter that leads.
    Leader,
    /// Any other voter.
    Voter,
    /// A server that only receives the log.
    NonVoter,
}

/// A certificate and its expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Certificate {
    /// Description for users.
    pub name: String,
    /// In RFC 3339 format.
    pub expires_at: String,
}

/// An entry of [`Diagnosis::history`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MembershipChange {
    /// In RFC 3339 format.
    pub at: String,
    /// What happened.
    pub event: Event,
    /// Node name of the server.
    pub node: String,
    /// The event as a sentence.
    pub text: String,
    /// The facts that the leader recorded with the event.
    pub evidence: String,
}

/// An entry of [`Diagnosis::timeline`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TimelineEntry {
    /// When the event happened.
    pub unix_milliseconds: u64,
    /// The start of an [`Event::Outage`], if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_unix_milliseconds: Option<u64>,
    /// What happened.
    pub event: Event,
    /// Node name of the server.
    pub node: String,
    /// The Raft ID, which changes when a server loses its data. It is a string because JavaScript would round the number.
    #[serde(rename = "RaftID")]
    pub raft_id: String,
    /// Only for [`Event::Running`], [`Event::Stopped`] and [`Event::Failed`].
    pub release: Option<String>,
    /// The event as a sentence.
    pub text: String,
    /// The facts that the leader recorded with the event.
    pub evidence: String,
}

/// The kind of an entry in the history or the timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// The cluster was formed.
    Formed,
    /// One server formed the cluster with `-bootstrap`. The history has [`Event::Formed`] instead.
    Bootstrapped,
    /// No server runs with `-bootstrap` any more.
    BootstrapEnded,
    /// A server was added as a non-voter.
    Joined,
    /// A server became a voter.
    Voter,
    /// A server's damaged data was repaired.
    Repaired,
    /// A server became the leader.
    Leader,
    /// A server left gracefully.
    Left,
    /// A server was removed.
    Removed,
    /// A voter runs a release.
    Running,
    /// A voter stopped gracefully.
    Stopped,
    /// A voter failed.
    Failed,
    /// A time without a leader ended.
    Outage,
    /// An unknown event, reported by an agent of another release.
    #[serde(other)]
    Other,
}

impl Diagnosis {
    /// The number of voters that run. A lagging voter is unhealthy, but counts because it still responds to the leader.
    pub fn live_voters(&self) -> usize {
        let is_live = |server: &&Server| {
            let responds =
                duration::parse(&server.last_contact).is_ok_and(|age| age < CONTACT_AGE_MAX);
            server.is_voter() && (server.healthy || responds)
        };
        self.servers.iter().filter(is_live).count()
    }

    /// Compares the live voters with the quorum, in words, and returns the tone in which to show them.
    pub fn quorum_text(&self) -> (Tone, String) {
        let Self { voters, quorum, .. } = *self;
        let alive = self.live_voters();
        let tone = if alive < quorum.max(1) {
            Tone::Bad
        } else if alive < voters {
            Tone::Warning
        } else {
            Tone::Good
        };
        let text = format!("{alive} of {voters} voters alive, {quorum} needed");
        (tone, text)
    }
}

impl Server {
    /// Whether the server counts towards the quorum.
    pub fn is_voter(&self) -> bool {
        self.role != Role::NonVoter
    }
}

impl Role {
    /// The name of the role in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Voter => "voter",
            Self::NonVoter => "non-voter",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// The response of a server in a cluster of three of which the last was killed. Its lists are shortened.
    const RESPONSE: &str = include_str!("response.json");

    #[test]
    fn response_is_read_without_loss() {
        let diagnosis: Diagnosis = serde_json::from_str(RESPONSE).unwrap();

        let expected: Value = serde_json::from_str(RESPONSE).unwrap();
        assert_eq!(serde_json::to_value(&diagnosis).unwrap(), expected);
        assert_eq!(
            diagnosis.quorum_text(),
            (Tone::Warning, "2 of 3 voters alive, 2 needed".to_owned())
        );
    }

    #[test]
    fn lagging_voter_counts_as_alive_and_an_unresponsive_one_does_not() {
        for (role, healthy, last_contact, expected) in [
            (Role::Leader, true, "0s", 1),
            (Role::Voter, true, "", 1),
            (Role::Voter, false, "999ms", 1),
            (Role::Voter, false, "1s", 0),
            (Role::Voter, false, "", 0),
            (Role::NonVoter, true, "12ms", 0),
        ] {
            let mut diagnosis: Diagnosis = serde_json::from_str(RESPONSE).unwrap();
            let server = Server {
                role,
                healthy,
                last_contact: last_contact.to_owned(),
                ..diagnosis.servers.remove(0)
            };
            diagnosis.servers = vec![server];

            assert_eq!(diagnosis.live_voters(), expected, "{:?}", diagnosis.servers);
        }
    }
}
