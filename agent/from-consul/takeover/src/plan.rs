//! The files that `agent takeover` writes to the data directory of a Consul agent for the first start of this agent.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{Error, FORMER, create_former, failed, keep_earlier};
use agent_client::archive::ARCHIVE_BYTES_MAX;
use agent_env::{Env, bounded_file, write_atomic};
use agent_raft::RaftId;

const PLAN: &str = "plan.json";
const SNAPSHOT: &str = "consul.snap";
const SERVERS: &str = "servers.json";
const REHEARSED: &str = "rehearsed";

/// The takeover plan: Consul's servers and Raft term at the time of `agent takeover prepare` or `swap`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Node ID of this server.
    pub own: Uuid,
    /// Consul's leader.
    pub leader: Server,
    /// Consul's followers, sorted by node ID.
    pub followers: Vec<Server>,
    /// The leader's Raft term.
    pub term: u64,
    /// The guarantee that the saved snapshot lacks no write. `agent takeover save` sets it on the leader.
    pub saved: Option<Fence>,
    /// Raft IDs of the followers when the snapshot was saved. A follower that has run Consul again since then has a new ID.
    #[serde(default)]
    pub fenced_by: Vec<RaftId>,
    /// Node IDs of the followers that do not vote.
    #[serde(default)]
    pub non_voters: Vec<Uuid>,
    /// Whether the new cluster is already serving, so that this server joins it without data.
    #[serde(default)]
    pub has_formed: bool,
}

/// A server in Consul's Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Node ID.
    pub id: Uuid,
    /// Node name.
    pub name: String,
    /// The server's RPC address.
    pub address: SocketAddr,
    /// The server's LAN gossip address.
    pub gossip: SocketAddr,
}

/// The guarantee that Consul has acknowledged no write after the saved snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fence {
    /// The leader has no quorum, because its followers run this agent.
    NoQuorum,
    /// The leader is the only voter. After Consul has stopped, its log must still have this fingerprint.
    SameLog(u64),
}

impl Plan {
    /// ID of the new cluster: the same on all servers that were prepared under one leader.
    ///
    /// The ID is a version 4 UUID, like the IDs of upgraded clusters. Such clusters enforce no default quota, so data that Consul
    /// accepted is not refused.
    pub fn cluster(&self) -> Uuid {
        let mut hash = Sha256::new_with_prefix(self.term.to_be_bytes());
        for server in self.servers() {
            hash.update(format!("{} {} ", server.id, server.address));
        }
        let hash = hash.finalize();
        uuid::Builder::from_random_bytes(std::array::from_fn(|at| hash[at])).into_uuid()
    }

    /// Whether this directory is the leader's.
    pub fn is_leader(&self) -> bool {
        self.own == self.leader.id
    }

    /// All servers of the cluster.
    pub fn servers(&self) -> impl Iterator<Item = &Server> {
        std::iter::once(&self.leader).chain(&self.followers)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &Server> {
        self.servers().filter(|server| server.id != self.own)
    }

    /// Reads the plan of a data directory, if it has one.
    pub fn read(directory: &Path) -> Result<Option<Self>, Error> {
        let path = directory.join(FORMER).join(PLAN);
        match bounded_file::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(failed("read", &path)),
        }
    }

    /// Stores the plan in a data directory.
    pub fn write(&self, env: &Env, directory: &Path) -> Result<(), Error> {
        let text = format!("{:#}\n", serde_json::json!(self));
        write(env, directory, PLAN, text.as_bytes())
    }

    /// Removes the plan of a data directory, so that no new agent starts with it.
    pub fn remove(env: &Env, directory: &Path) -> Result<(), Error> {
        remove(env, directory, PLAN)
    }
}

/// Whether taking `count` of `voters` servers away leaves the others without a quorum.
pub fn blocks_quorum(count: usize, voters: usize) -> bool {
    count >= voters.div_ceil(2)
}

/// Records that `agent takeover prepare` has succeeded, along with the errors that `-force` overrode.
pub fn note_rehearsal(env: &Env, directory: &Path, accepted: &[String]) -> Result<(), Error> {
    let text = serde_json::json!(accepted).to_string();
    write(env, directory, REHEARSED, text.as_bytes())
}

/// The errors that [`note_rehearsal`] has recorded. Release 0.6.0 wrote an empty file.
pub fn accepted_errors(directory: &Path) -> Vec<String> {
    let bytes = bounded_file::read(directory.join(FORMER).join(REHEARSED)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// Undoes [`note_rehearsal`].
pub fn forget_rehearsal(env: &Env, directory: &Path) -> Result<(), Error> {
    remove(env, directory, REHEARSED)
}

/// Whether the last `agent takeover prepare` has succeeded.
pub fn is_rehearsed(directory: &Path) -> bool {
    directory.join(FORMER).join(REHEARSED).exists()
}

/// Stores the last snapshot of Consul.
pub fn write_snapshot(env: &Env, directory: &Path, archive: &[u8]) -> Result<(), Error> {
    keep_earlier(env, &directory.join(FORMER).join(SNAPSHOT))?;
    write(env, directory, SNAPSHOT, archive)
}

pub(super) fn read_snapshot(directory: &Path) -> Result<Vec<u8>, Error> {
    let path = directory.join(FORMER).join(SNAPSHOT);
    bounded_file::read_up_to(&path, ARCHIVE_BYTES_MAX as u64).map_err(failed("read", &path))
}

/// Stores the gossip addresses of the servers, for a client.
pub fn write_servers(env: &Env, directory: &Path, servers: &[SocketAddr]) -> Result<(), Error> {
    write(
        env,
        directory,
        SERVERS,
        serde_json::json!(servers).to_string().as_bytes(),
    )
}

pub(super) fn read_servers(directory: &Path) -> Vec<SocketAddr> {
    let bytes = bounded_file::read(directory.join(FORMER).join(SERVERS)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

fn write(env: &Env, directory: &Path, name: &str, content: &[u8]) -> Result<(), Error> {
    let path = create_former(directory)?.join(name);
    write_atomic(&*env.disk, &path, content).map_err(failed("write", &path))
}

fn remove(env: &Env, directory: &Path, name: &str) -> Result<(), Error> {
    let former = directory.join(FORMER);
    let path = former.join(name);
    match fs::remove_file(&path).and_then(|()| env.disk.sync_dir(&former)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed("remove", &path)),
    }
}
