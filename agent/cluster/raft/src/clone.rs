//! Writes the Raft data of a new cluster whose initial state comes from a stopped server or from another system.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use openraft::Membership;
use openraft::storage::RaftLogStorage as _;
use uuid::Uuid;

use super::identity::Identity;
use super::known_peers::KnownPeers;
use super::log::{self, LogStore};
use super::recovery::Replayed;
use super::snapshot::SnapshotStore;
use super::types::{LogId, StoredMembership, Vote};
use super::{PeerNode, Position, RaftId};
use agent_env::Env;
use agent_state::{CloneOrigin, Store};

/// Placeholder for the address of the only voter, which records its real address when it becomes the leader. The address in the
/// source data cannot be used, because it belongs to the original server.
const NO_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The state of a stopped server, including entries that are not known to be committed.
pub struct StoredState {
    /// The server's Raft ID.
    pub raft_id: RaftId,
    /// Position of the server's last entry; zero if it has none.
    pub last: Position,
    /// The voters: two sets in a joint configuration.
    pub voters: Vec<BTreeSet<RaftId>>,
    /// The state after the last entry.
    pub store: Store,
}

/// Applies the whole log of a `raft/` directory.
///
/// # Errors
/// The directory cannot be read.
pub async fn read_state(env: &Env, directory: &Path) -> io::Result<StoredState> {
    let identity = Identity::open(env, directory, true).map_err(io::Error::other)?;
    let (mut log, snapshots) = open(env, directory)?;
    let replayed = Replayed::read(&mut log, &snapshots).await?;
    Ok(StoredState {
        raft_id: identity.raft_id(),
        last: replayed.last.map(position).unwrap_or_default(),
        voters: replayed.membership.membership().get_joint_config().clone(),
        store: replayed.store,
    })
}

/// Position of the last entry in the log or snapshot of a `raft/` directory; `None` if it has none.
///
/// # Errors
/// The log or the snapshot cannot be read.
pub async fn last_entry(env: &Env, directory: &Path) -> io::Result<Option<Position>> {
    let (mut log, snapshots) = open(env, directory)?;
    let in_log = log.get_log_state().await?.last_log_id;
    let latest = snapshots.latest().map_err(io::Error::other)?;
    let in_snapshot = latest.and_then(|file| file.meta().last_log_id.map(LogId::from));
    Ok(in_log.max(in_snapshot).map(position))
}

fn position(id: LogId) -> Position {
    Position {
        term: id.leader_id.term,
        index: id.index,
    }
}

/// Creates the `raft/` directory of a server without data. The directory's identity allows the server to join only `cluster`.
///
/// # Errors
/// A file operation failed.
pub fn write_empty(env: &Env, directory: &Path, cluster: Uuid) -> io::Result<Identity> {
    env.disk.create_dir_all(directory)?;
    let identity = Identity::open(env, directory, false).map_err(io::Error::other)?;
    identity.adopt(cluster).map_err(io::Error::other)?;
    Ok(identity)
}

/// Creates the `raft/` directory `to` for the only voter of `cluster`. Its state is the result of applying the whole log in the
/// directory `from`.
///
/// # Errors
/// `from` has no entries or cannot be read, or `to` cannot be written.
pub async fn write_voter(
    env: &Env,
    from: &Path,
    to: &Path,
    cluster: Uuid,
    node_id: Uuid,
) -> io::Result<()> {
    let former = Identity::open(env, from, true).map_err(io::Error::other)?;
    let mut replayed = {
        let (mut log, snapshots) = open(env, from)?;
        Replayed::read(&mut log, &snapshots).await?
    };
    let mut last = replayed
        .last
        .ok_or_else(|| io::Error::other("the Raft directory has no log entries"))?;

    let known = replayed.known.get(former.raft_id());
    let name = known.map(|node| node.name.clone()).unwrap_or_default();
    let raft_id = write_empty(env, to, cluster)?.raft_id();

    // Cloning modifies the state, so the cloned state gets a new log index.
    last.index += 1;
    let origin = CloneOrigin {
        cluster,
        raft_id,
        node: name.clone(),
        unix_ms: env.clock.unix_ms(),
    };
    replayed.store.turn_into_clone(last.index, &origin);

    let node = PeerNode {
        node_id,
        name,
        addr: NO_ADDRESS,
    };
    let voters = BTreeMap::from([(raft_id, node)]);
    write_state(env, to, raft_id, replayed.store, last, voters).await
}

/// Creates the `raft/` directory of the one server that holds the initial state of `cluster`. The `others` are voters without
/// data, which elect this server and then receive the state.
///
/// # Errors
/// A file operation failed.
pub async fn write_founder(
    env: &Env,
    to: &Path,
    cluster: Uuid,
    store: Store,
    own: PeerNode,
    others: BTreeMap<RaftId, PeerNode>,
) -> io::Result<()> {
    let raft_id = write_empty(env, to, cluster)?.raft_id();
    let last = LogId::new_term_index(1, store.last_index());
    let voters = others.into_iter().chain([(raft_id, own)]).collect();
    write_state(env, to, raft_id, store, last, voters).await
}

async fn write_state(
    env: &Env,
    to: &Path,
    raft_id: RaftId,
    store: Store,
    last: LogId,
    voters: BTreeMap<RaftId, PeerNode>,
) -> io::Result<()> {
    let ids: BTreeSet<RaftId> = voters.keys().copied().collect();
    let membership = Membership::new(vec![ids], voters).map_err(io::Error::other)?;
    let replayed = Replayed {
        store,
        last: Some(last),
        membership: StoredMembership::new(Some(last), membership),
        known: KnownPeers::default(),
    };
    let (mut log, snapshots) = open(env, to)?;
    replayed.write(last, &mut log, &snapshots).await?;
    // The first election must use a later term than the last entry. Save the vote last, because it waits for a sync.
    log.save_vote(&Vote::new(last.leader_id.term, raft_id))
        .await
}

fn open(env: &Env, directory: &Path) -> io::Result<(LogStore, SnapshotStore)> {
    let snapshots = SnapshotStore::open(env.disk.clone(), &directory.join("snapshots"));
    let options = log::Options {
        nonce: env.random.next_u64(),
        ..log::Options::default()
    };
    let log = LogStore::open(env.disk.clone(), &directory.join("wal"), options);
    Ok((
        log.map_err(io::Error::other)?,
        snapshots.map_err(io::Error::other)?,
    ))
}
