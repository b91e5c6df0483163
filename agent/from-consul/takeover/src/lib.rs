//! Takes over the data directory of a Consul agent. `docs/internals/takeover.md` shows why no write is lost.
//!
//! Consul's Raft data and gossip snapshots move into [`FORMER`]. Its node ID, keyring and tokens are used where they are,
//! and its services and checks are copied.
//!
//! May use the group `from-consul` and those below it: `host`, `cluster`, `data`, `client`, `base`.

pub mod awaited;
pub mod consul_raft;
pub mod plan;
pub mod probe;
pub mod progress;
mod server;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use agent_config::Config;
use agent_data_dir::RAFT;
use agent_env::{Env, bounded_file};
use agent_local::consul_files::{self, REGISTRATIONS, Registrations};
use plan::Plan;

pub use server::{check_term, first_state};

/// Directory with the plan, the last snapshot, and the files of Consul that were moved aside.
pub const FORMER: &str = "before-takeover";

/// The gossip snapshots in `serf/`. The LAN snapshot is last, because moving it completes a takeover.
const GOSSIP_SNAPSHOTS: [&str; 2] = ["remote.snapshot", "local.snapshot"];

/// File with the time at which the Consul server last ran. Consul refuses to start if that is longer ago than
/// `server_rejoin_age_max`, which is a week by default.
const LAST_SEEN: &str = "server_metadata.json";

/// Raft term of the initial state on the server that was Consul's leader. Entries of an elected leader have a later term.
pub const FOUNDING_TERM: u64 = 1;

/// Maximum number of members from Consul's gossip snapshot that a client without `retry_join` tries to join.
const REMEMBERED_MAX: usize = 32;

/// Instructions for cancelling a takeover before the new cluster has formed.
pub const CANCEL: &str = "Nothing is lost. To start over, run 'agent takeover cancel' on all servers. If you swapped them by hand, stop them, run 'agent takeover undo -data-dir=DIR', and start Consul.";

/// Why a directory is not taken over.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("cannot {action} {path}: {source}")]
    File {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(
        "{0} has the Raft data of a Consul server, and starting without that data could form an empty cluster.
To keep the data, start Consul again, run 'agent takeover prepare', and follow docs/start/migration.md.
To start without Consul's data, run 'agent operator raft set-aside -data-dir={0}'."
    )]
    NotPrepared(PathBuf),
    #[error("{0} is in use, so Consul may still be running on this data directory: stop it first")]
    Running(String),
    #[error(
        "Consul has begun an election (term {prepared}, now {found}), so {leader} may lack writes, and the swap must be cancelled."
    )]
    Election {
        prepared: u64,
        found: u64,
        leader: String,
    },
    #[error(
        "this server was Consul's leader, and its last snapshot was not saved, so the swap must be cancelled."
    )]
    NotSaved,
    #[error(
        "Consul has written to its log since 'agent takeover save', so the snapshot may lack writes. Even without application writes, the agents write their network coordinates every few seconds. Use 'agent takeover swap', or start Consul with disable_coordinates = true, stop all applications that write to Consul, and repeat 'agent takeover save'."
    )]
    Written,
    #[error(
        "Consul could still accept writes, because these servers are not waiting for its data: {0}. Replace Consul there, or see in their logs why they do not start, and try again."
    )]
    NotWaiting(String),
    #[error("{0} contains no Consul data that was taken over: nothing was changed")]
    NotTakenOver(PathBuf),
    #[error(transparent)]
    Registrations(#[from] consul_files::Error),
}

impl Error {
    /// The message for an agent that fails to start. It ends with [`CANCEL`] if cancelling the takeover is a remedy.
    pub fn with_remedy(&self) -> String {
        match self {
            Self::Election { .. } | Self::NotSaved | Self::NotWaiting(_) => {
                format!("{self} {CANCEL}")
            }
            _ => self.to_string(),
        }
    }
}

/// Takes over the locked data directory if Consul was the last to use it. Returns addresses to join in that case.
pub async fn at_start(env: &Env, config: &Config) -> Result<Vec<SocketAddr>, Error> {
    let directory = &config.data_dir;
    let plan = if config.server {
        server::pending_plan(env, directory)?
    } else {
        None
    };
    let remembered = consul_members(directory);
    if plan.is_none() && remembered.is_none() {
        return Ok(prepared_servers(config));
    }

    // A Consul client locks no file, so check its gossip port to see whether it still runs.
    let address = config.gossip_bind();
    if TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        return Err(Error::Running(address.to_string()));
    }

    let registrations = Registrations::read(directory)?;
    if let Some(plan) = &plan {
        server::replace_raft(env, config, plan).await?;
    }

    let stored = registrations.store(env, directory, &config.services, &config.checks);
    stored.map_err(failed("copy Consul's services and checks in", directory))?;
    for name in GOSSIP_SNAPSHOTS {
        put_aside(env, directory, &directory.join("serf").join(name))?;
    }
    tracing::info!(target: "agent", "took over the data directory of Consul, with {registrations}");
    Ok(match plan {
        // Join the servers of the plan, because `retry_join` may name only servers that start later.
        Some(plan) => plan.others().map(|server| server.gossip).collect(),
        None if config.retry_join.is_empty() => {
            [prepared_servers(config), remembered.unwrap_or_default()].concat()
        }
        None => Vec::new(),
    })
}

/// Hands a locked directory back to Consul, with the current services and checks. Returns the path to which this agent's Raft
/// data was moved.
pub fn undo(env: &Env, directory: &Path) -> Result<Option<PathBuf>, Error> {
    let former = directory.join(FORMER);
    let is_taken_over = former.exists() || directory.join(REGISTRATIONS).exists();
    if !is_taken_over && consul_members(directory).is_none() {
        return Err(Error::NotTakenOver(directory.to_owned()));
    }

    Plan::remove(env, directory)?;
    let mut aside = None;
    if has_former_raft(directory) {
        put_aside(env, directory, &directory.join(LAST_SEEN))?;
        if agent_data_dir::has_raft(directory) {
            let moved =
                agent_data_dir::move_raft_aside(directory, &env.clock.unix_ms().to_string());
            aside = Some(moved.map_err(failed("move the Raft data in", directory))?);
        }
        rename(env, &former.join(RAFT), &directory.join(RAFT))?;
    }

    if consul_members(directory).is_none() && directory.join(REGISTRATIONS).exists() {
        for name in ["services", "checks"] {
            put_aside(env, directory, &directory.join(name))?;
        }
        consul_files::write_back(env, directory)?;
        put_aside(env, directory, &directory.join(REGISTRATIONS))?;
    }

    for name in GOSSIP_SNAPSHOTS {
        if former.join(name).exists() {
            rename(env, &former.join(name), &directory.join("serf").join(name))?;
        }
    }

    Ok(aside)
}

/// Like [`undo`], for a directory that is known to belong to a client. A client that never joined a cluster has no files to
/// restore, and must still return to Consul.
pub fn undo_client(env: &Env, directory: &Path) -> Result<(), Error> {
    match undo(env, directory) {
        Ok(_) | Err(Error::NotTakenOver(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether the log of a stopped server may contain an entry from an elected leader. If the new cluster has acknowledged any
/// write, this is true on a majority of the servers.
pub async fn may_have_writes(env: &Env, directory: &Path) -> bool {
    let last = agent_data_dir::clone::last_entry(env, directory).await;
    !last.is_ok_and(|last| last.is_none_or(|last| last.term <= FOUNDING_TERM))
}

/// Whether a takeover has moved Consul's Raft data out of the way.
pub fn has_former_raft(directory: &Path) -> bool {
    directory.join(FORMER).join(RAFT).exists()
}

/// The cluster that this agent has joined since it took the directory over.
pub fn joined_cluster(directory: &Path) -> Option<uuid::Uuid> {
    own_gossip_snapshot(directory)["cluster"]
        .as_str()?
        .parse()
        .ok()
}

fn own_gossip_snapshot(directory: &Path) -> serde_json::Value {
    let snapshot = bounded_file::read(directory.join("serf/local.snapshot")).unwrap_or_default();
    serde_json::from_slice(&snapshot).unwrap_or_default()
}

/// The servers that a client without `retry_join` knew at `agent takeover prepare`. Empty once the client has joined or left a
/// cluster.
fn prepared_servers(config: &Config) -> Vec<SocketAddr> {
    let snapshot = own_gossip_snapshot(&config.data_dir);
    if config.retry_join.is_empty() && snapshot["cluster"].is_null() && snapshot["left"] != true {
        plan::read_servers(&config.data_dir)
    } else {
        Vec::new()
    }
}

/// The members that Consul remembers; `None` unless Consul was the last to use the directory.
fn consul_members(directory: &Path) -> Option<Vec<SocketAddr>> {
    match bounded_file::read(directory.join("serf/local.snapshot")) {
        Ok(bytes) if !bytes.is_empty() => parse_members(&String::from_utf8_lossy(&bytes)),
        _ => (!directory.join(REGISTRATIONS).exists() && consul_files::exist(directory))
            .then(Vec::new),
    }
}

/// Parses a Consul gossip snapshot. Unknown lines are skipped, because Consul appends to any existing file.
fn parse_members(snapshot: &str) -> Option<Vec<SocketAddr>> {
    let mut members = BTreeMap::new();
    let mut is_of_consul = false;
    for line in snapshot.lines() {
        match line.split_once(": ").unwrap_or((line, "")) {
            ("alive", member) => members.extend(member.rsplit_once(' ')),
            ("not-alive", name) => drop(members.remove(name)),
            ("leave", _) => members.clear(),
            ("clock", _) => {}
            _ => continue,
        }
        is_of_consul = true;
    }
    let addresses = members.values().filter_map(|address| address.parse().ok());
    is_of_consul.then(|| addresses.take(REMEMBERED_MAX).collect())
}

/// Moves `path`, if it exists, into [`FORMER`].
fn put_aside(env: &Env, directory: &Path, path: &Path) -> Result<(), Error> {
    if !path.exists() {
        return Ok(());
    }
    let Some(name) = path.file_name() else {
        return Ok(());
    };
    let to = create_former(directory)?.join(name);
    keep_earlier(env, &to)?;
    rename(env, path, &to)
}

/// Renames an existing file at `path` to `path.N`, so that it is not overwritten.
fn keep_earlier(env: &Env, path: &Path) -> Result<(), Error> {
    let mut numbered = (1..=u32::MAX).map(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        PathBuf::from(name)
    });
    match numbered.find(|name| !name.exists()) {
        Some(free) if path.exists() => rename(env, path, &free),
        _ => Ok(()),
    }
}

fn create_former(directory: &Path) -> Result<PathBuf, Error> {
    let former = directory.join(FORMER);
    fs::create_dir_all(&former).map_err(failed("create", &former))?;
    Ok(former)
}

fn rename(env: &Env, from: &Path, to: &Path) -> Result<(), Error> {
    agent_data_dir::clone::rename(env, from, to).map_err(failed("move", from))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let path = path.to_owned();
    move |source| Error::File {
        action,
        path,
        source,
    }
}
