//! An armed host: its takeover record, and control of the agent that it runs.
//!
//! Each step writes its phase to the takeover record before it acts, so that an interrupted step can be repeated and continues
//! where it stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::consul::{Consul, Outsiders};
use crate::decide::Report;
use crate::fallback::Baseline;
use crate::invocation::{Invocation, own_binary};
use crate::manual::give_to_owner;
use crate::unit::{Start, Unit};
use crate::{Error, ParseFlags, Step};
use agent_client::Client;
use agent_config::Config;
use agent_env::{Env, FileLock, RealDisk, bounded_file, write_atomic};
use agent_takeover::plan::{self, Plan, Server};
use agent_takeover::progress::{self, Seen};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a step waits for another step on the same host, such as the automatic swap of a client.
const LOCK_TIME_MAX: Duration = Duration::from_secs(10);

/// Name of the Unix socket in the data directory on which an isolated Consul serves its HTTP API.
pub(crate) const SOCKET: &str = "takeover.sock";

/// The last step that has begun on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// Consul runs again, after `cancel` or `back`.
    Disarmed,
    Armed,
    Swapping,
    /// The new cluster has started serving.
    Swapped,
    /// The host has left the new cluster, and waits until Consul has all writes.
    Returning,
    /// Consul has all writes, and is being restarted in its normal mode.
    Resuming,
}

/// The program that a host's unit runs, and in which mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Agent,
    Consul,
    /// Consul without DNS, and with its HTTP API only on [`SOCKET`].
    Isolated,
    /// An isolated Consul that also drops the connections of other agents.
    Sealed,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) phase: Phase,
    pub(crate) node: String,
    pub(crate) directory: PathBuf,
    pub(crate) consul: Invocation,
    /// Path of this binary.
    pub(crate) agent: String,
    pub(crate) servers: Vec<Server>,
    pub(crate) baseline: Option<Baseline>,
    /// The swap plan. It is set on a server when `swap` begins.
    pub(crate) plan: Option<Plan>,
    /// Gossip addresses of Consul's clients that this server has not seen in the new cluster.
    pub(crate) clients: BTreeMap<String, SocketAddr>,
    /// Consul's members at the time of the swap, except for clients that have been swapped since. Unlike `clients`, this never
    /// includes the source address of a packet, because such an address could be another interface of a server.
    pub(crate) outsiders: Outsiders,
    /// This server's state when it left the new cluster.
    pub(crate) report: Option<Report>,
}

/// A host that is locked against other takeover steps.
pub(crate) struct Host<'a> {
    pub(crate) env: Env,
    pub(crate) unit: &'a Unit,
    pub(crate) record: Record,
    pub(crate) config: Config,
    /// Timeout for each condition that a step waits for.
    pub(crate) wait: Duration,
    pub(crate) parse_flags: ParseFlags,
    /// The addresses that systemd blocks while Consul is isolated.
    blocked: BTreeSet<IpAddr>,
    _lock: FileLock,
}

impl Record {
    pub(crate) fn read(unit: &Unit) -> Result<Option<Self>, Error> {
        let path = unit.state_file("json");
        match bounded_file::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map_err(Error::because(&format!("Cannot read {}", path.display()))),
        }
    }

    /// The units on this host that are armed or swapped.
    pub(crate) fn active_units(unit: &Unit) -> Vec<String> {
        let mut units = unit.with_state_file("json");
        units.retain(
            |unit| matches!(Self::read(unit), Ok(Some(record)) if record.phase != Phase::Disarmed),
        );
        units.into_iter().map(|unit| unit.name).collect()
    }

    /// Whether `prepare` has failed since `arm`. This is not a [`Phase`], because `prepare` may run as Consul's user, who cannot
    /// write the record.
    pub(crate) fn has_failed_prepare(&self) -> bool {
        self.phase == Phase::Armed && !plan::is_rehearsed(&self.directory)
    }

    /// Reads Consul's command line again, because its unit may have changed since `arm`.
    fn refresh(&mut self, unit: &Unit) -> Result<(), Error> {
        let is_before_swap =
            matches!(self.phase, Phase::Armed | Phase::Disarmed) && !unit.is_switched();
        if is_before_swap
            && let Some(running) = unit.running()?
            && !running.arguments.is_empty()
        {
            self.consul = running;
        }
        Ok(())
    }

    pub(crate) fn write(&self, unit: &Unit) -> Result<(), Error> {
        let path = unit.state_file("json");
        let write = || write_atomic(&RealDisk, &path, &serde_json::to_vec_pretty(self)?);
        write().map_err(Error::because(&format!("Cannot write {}", path.display())))
    }
}

impl<'a> Host<'a> {
    /// Locks the host and reads its record. Returns `None` if the host was never armed.
    pub(crate) async fn open(step: &'a Step) -> Result<Option<Self>, Error> {
        let unit = &step.unit;
        let lock = lock(unit, step.wait).await?;
        let Some(mut record) = Record::read(unit)? else {
            return Ok(None);
        };
        record.refresh(unit)?;
        let config = record.consul.load(step.parse_flags)?.config;
        Ok(Some(Self::new(step, record, config, lock)))
    }

    /// Describes a host whose unit runs Consul. The record is not stored yet.
    pub(crate) async fn discover(step: &'a Step) -> Result<Self, Error> {
        let unit = &step.unit;
        let lock = lock(unit, step.wait).await?;
        let consul = unit.running()?.ok_or_else(|| {
            Error::Refused(format!(
                "The systemd unit {} is not running. Start it, or name Consul's unit with -unit.",
                unit.name
            ))
        })?;
        unit.arguments()?;

        let agent = own_binary()?;
        let config = consul.load(step.parse_flags)?.config;
        let record = Record {
            phase: Phase::Disarmed,
            node: config.node_name.clone(),
            directory: consul.working_directory.join(&config.data_dir),
            consul,
            agent,
            servers: Vec::new(),
            baseline: None,
            plan: None,
            clients: BTreeMap::new(),
            outsiders: Outsiders::default(),
            report: None,
        };
        Ok(Self::new(step, record, config, lock))
    }

    fn new(step: &'a Step, record: Record, config: Config, lock: FileLock) -> Self {
        Self {
            env: Env::real(),
            unit: &step.unit,
            record,
            config,
            wait: step.wait,
            parse_flags: step.parse_flags,
            blocked: BTreeSet::new(),
            _lock: lock,
        }
    }

    pub(crate) fn enter(&mut self, phase: Phase) -> Result<(), Error> {
        self.record.phase = phase;
        self.record.write(self.unit)
    }

    /// Probes which product each server runs, in the order of the servers in the record.
    pub(crate) async fn see_servers(&self) -> Vec<Seen> {
        let servers = self.record.servers.iter();
        join_all(servers.map(|server| progress::see(&self.env, &self.config, server))).await
    }

    /// Describes the result of [`Self::see_servers`] for a message.
    pub(crate) fn describe(&self, seen: &[Seen]) -> String {
        let describe = |(server, seen): (&Server, &Seen)| match seen {
            Seen::Consul => format!("{} runs Consul", server.name),
            Seen::Agent(_) => format!("{} is swapped", server.name),
            Seen::Unknown(why) => format!("{}: {why}", server.name),
        };
        let parts: Vec<_> = self.record.servers.iter().zip(seen).map(describe).collect();
        parts.join("; ")
    }

    /// The mode in which the unit is running, or `None` if it is not running.
    pub(crate) fn mode(&self) -> Result<Option<Mode>, Error> {
        Ok(self.unit.running()?.map(|running| {
            if running.program == self.record.agent {
                return Mode::Agent;
            }
            let mut modes = [Mode::Sealed, Mode::Isolated].into_iter();
            let mode = modes.find(|mode| running.arguments.ends_with(&self.flags(*mode)));
            mode.unwrap_or(Mode::Consul)
        }))
    }

    /// Sets the mode that the unit uses from its next start.
    pub(crate) fn select(&self, mode: Mode) -> Result<(), Error> {
        give_to_owner(&self.record.directory)?;
        let program = |path, blocked| Start::Program {
            path,
            flags: self.flags(mode),
            blocked,
        };
        self.unit.select(&match mode {
            Mode::Agent => program(&self.record.agent, BTreeSet::new()),
            Mode::Consul => Start::Original,
            Mode::Isolated => program(&self.record.consul.program, self.blocked.clone()),
            Mode::Sealed => program(&self.record.consul.program, BTreeSet::new()),
        })
    }

    /// Runs the unit in this mode. A process that is already in this mode is not restarted.
    pub(crate) fn run(&self, mode: Mode) -> Result<(), Error> {
        self.select(mode)?;
        if self.mode()? != Some(mode) {
            self.unit.kill()?;
            self.unit.start()?;
        }
        if matches!(mode, Mode::Agent | Mode::Consul) {
            self.unit.start_bound()?;
        }
        self.unit.reload()
    }

    /// Kills the agent, and keeps the unit from starting until [`Self::run`].
    pub(crate) fn stop(&self) -> Result<(), Error> {
        self.unit.select(&Start::Nothing)?;
        self.unit.kill()
    }

    pub(crate) async fn find_consul(&self, client: Client) -> Result<Consul, Error> {
        Consul::find(client, Some(&self.record.directory)).await
    }

    /// An HTTP client for the isolated Consul.
    pub(crate) fn isolated_client(&self, token: Option<&str>) -> Result<Client, Error> {
        let client = Client::new(&self.socket_address());
        let client = client.and_then(|client| client.with_token(token.unwrap_or_default()));
        client.map_err(Error::because("Error connecting to Consul"))
    }

    /// Removes the clients that have joined the new cluster from the record.
    pub(crate) async fn note_swapped_clients(&mut self, agent: &Client) {
        for member in agent.members().await.unwrap_or_default() {
            self.record.clients.remove(&member.name);
            self.record.clients.remove(&member.addr);
            self.record.outsiders.clients.remove(&member.name);
        }
    }

    /// Adds the Consul agents that have tried to join the new cluster to the record. Their addresses serve as their names.
    pub(crate) async fn note_consul_clients(&mut self, agent: &Client) {
        let stats = agent.stats().await.unwrap_or_default();
        let addresses = stats
            .get("serf_lan")
            .and_then(|lan| lan.get("consul_agents"));
        let addresses = addresses.into_iter().flat_map(|list| list.split(' '));

        let Record {
            servers, clients, ..
        } = &mut self.record;
        for ip in addresses.filter_map(|address| address.parse::<IpAddr>().ok()) {
            let mut known = servers
                .iter()
                .map(|server| &server.gossip)
                .chain(clients.values());
            if known.all(|address| address.ip() != ip) {
                clients.insert(
                    ip.to_string(),
                    SocketAddr::new(ip, self.config.ports.serf_lan),
                );
            }
        }
    }

    /// Selects the addresses that [`Mode::Isolated`] blocks: the hosts that may run a Consul agent through which applications
    /// could write. Hosts that this server depends on are not blocked.
    pub(crate) fn block_possible_writers(&mut self) {
        let Record {
            servers, outsiders, ..
        } = &self.record;
        let mut addresses: BTreeSet<_> = outsiders.clients.values().copied().collect();
        for (datacenter, servers) in &outsiders.datacenters {
            // Do not block the primary datacenter if ACLs are enabled, because a secondary gets its tokens and policies from
            // there.
            let is_needed =
                self.config.acl.enabled && *datacenter == self.config.primary_datacenter;
            if !is_needed && !outsiders.must_join_wan {
                addresses.extend(servers);
            }
        }

        addresses.retain(|ip| servers.iter().all(|server| server.address.ip() != *ip));
        self.blocked = addresses;
    }

    fn socket_address(&self) -> String {
        format!("unix://{}", self.record.directory.join(SOCKET).display())
    }

    fn flags(&self, mode: Mode) -> Vec<String> {
        let socket = self.socket_address();
        let isolated = [
            // The port is not used, but it must be set to enable the socket.
            "-http-port=8500".to_owned(),
            "-dns-port=-1".to_owned(),
            format!("-hcl=addresses {{ http = \"{socket}\" https = \"{socket}s\" }}"),
            // Retry and elect quickly: the servers start at different times, and the outage lasts until they elect a leader.
            "-retry-interval=1s".to_owned(),
            "-hcl=performance { raft_multiplier = 1 }".to_owned(),
        ];
        let sealed = "-hcl=disable_coordinates = true limits { rpc_handshake_timeout = \"1ns\" }";
        match mode {
            Mode::Agent | Mode::Consul => Vec::new(),
            Mode::Isolated => isolated.into(),
            Mode::Sealed => [&isolated[..], &[sealed.to_owned()]].concat(),
        }
    }
}

/// Repeats an attempt until it succeeds. After `wait`, returns the failure of the last one.
pub(crate) async fn retry<T>(
    wait: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let start = Instant::now();
    loop {
        match attempt().await {
            Err(_) if start.elapsed() < wait => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

async fn lock(unit: &Unit, wait: Duration) -> Result<FileLock, Error> {
    let path = unit.state_file("lock");
    let open = || {
        let directory = path.parent().unwrap_or(&path);
        let mut builder = fs::DirBuilder::new();
        let created = builder.recursive(true).mode(0o700).create(directory);
        created
            .and_then(|()| fs::File::create(&path))
            .map_err(|error| {
                let path = path.display();
                Error::Refused(format!(
                    "Cannot write {path}: {error}. Run this command as root."
                ))
            })
    };
    open()?;

    let holder = unit.state_file("pid");
    let busy = |_| {
        let pid = fs::read_to_string(&holder).unwrap_or_default();
        Error::Refused(format!(
            "Another 'agent takeover' command is running on this host. Wait until it ends, or end it with 'kill {pid}', which loses nothing."
        ))
    };
    let lock = retry(wait.min(LOCK_TIME_MAX), async || {
        FileLock::try_new(open()?).map_err(busy)
    })
    .await?;
    // Ignore errors, because the PID file is only used for the message above.
    let _ = fs::write(&holder, std::process::id().to_string());
    Ok(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takeover_records_of_release_0_6_0_are_read_without_losing_fields() {
        for stored in [
            include_str!("../../../../../tests/data-dirs/0.6.0/takeover/armed-client.json"),
            include_str!("../../../../../tests/data-dirs/0.6.0/takeover/swapped-server.json"),
        ] {
            let record: Record = serde_json::from_str(stored).unwrap();
            let stored: serde_json::Value = serde_json::from_str(stored).unwrap();
            let read = serde_json::json!(record);
            for (field, value) in stored.as_object().unwrap() {
                assert_eq!(read[field], *value, "{field}");
            }
        }
    }
}
