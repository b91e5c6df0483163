//! Manual recovery from a permanent loss of quorum with `raft/peers.json`, as Consul documents it.
//!
//! The operator stops all servers, puts the file into each server's `raft/` directory and starts them again. Each server then
//! treats its whole log as committed and uses the servers in the file as its configuration.
//!
//! If the operator cannot access the disk, the agent's configuration can request the same recovery on one server:
//! [`QuorumRecovery`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::epochs::store::EpochStore;
use super::epochs::{Epochs, RECOVERY_TERMS};
use super::identity::Identity;
use super::known_peers::KnownPeers;
use super::log::{LogStore, entries_before_damage};
use super::snapshot::{SnapshotFile, SnapshotStore};
use super::state_machine::{load, save};
use super::types::{Entry, LogId, SnapshotMeta, StoredMembership, Vote};
use super::{PeerNode, RaftId};
use agent_env::{Env, text_file, write_atomic};
use agent_state::{Stamped, Store};
use agent_types::diagnosis::Survivor;

const FILE: &str = "peers.json";

/// Name of the marker file that shows that this server has run before. Without it, a `peers.json` is ignored.
const INFO: &str = "peers.info";

const INFO_TEXT: &str = "\
If a quorum of the servers is lost for good, run `agent operator raft recover` on a remaining
server. It compares their logs and writes the file peers.json into this directory.

To write that file by hand, stop all servers, put it here on each remaining server and
start them again:

[
  { \"id\": \"<content of node-id in the data dir>\", \"address\": \"10.1.0.1:8300\", \"non_voter\": false }
]

It lists the servers that still have their Raft data, and is the same on each. All entries in
the log of this server then count as committed. The file is renamed once it has been applied.
A server that has never run before, and so has no file peers.info, ignores it.
";

/// Number of entries that are read at a time.
const READ_ENTRIES: u64 = 1024;

/// A request to make this server the only voter. It applies only if the server's log ends with a given entry.
///
/// The request matches one Raft directory and one last log entry. The server that applies it becomes leader and appends an entry,
/// so the request no longer matches afterwards. It is therefore applied once, however long it stays in the configuration, and
/// never by another server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumRecovery {
    /// Cluster ID of the Raft directory. The server stays in this cluster.
    pub cluster: Uuid,
    /// Raft id of the directory, as `info` shows it.
    pub raft_id: RaftId,
    /// Term of the last log entry.
    pub last_log_term: u64,
    /// Index of the last log entry.
    pub last_log_index: u64,
    /// Current address of the server.
    pub address: SocketAddr,
}

/// A server that a recovery removes as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostServer {
    /// Node ID.
    pub id: Uuid,
    /// Last known server RPC address.
    pub address: SocketAddr,
}

/// Error of a recovery. After an error, nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {action} {path}: {source}")]
    Disk {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// `peers.json` is not valid.
    #[error("{path}: {reason}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What is wrong, with line and column if known.
        reason: PeersError,
    },
    /// The log or the snapshot cannot be read or written.
    #[error("cannot apply peers.json: {0}")]
    Storage(#[source] io::Error),
}

/// Why the content of `peers.json` cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum PeersError {
    /// The file is not UTF-8 text.
    #[error(transparent)]
    NotText(#[from] text_file::NotText),
    /// The file is not a JSON list.
    #[error("{0}; {EXPECTED}")]
    NotAList(serde_json::Error),
    /// An entry of the list is invalid.
    #[error("server {number}: {error}; {EXPECTED}")]
    InvalidEntry {
        /// Position in the list, starting at 1.
        number: usize,
        /// The parser's error.
        error: serde_json::Error,
    },
    /// The list has no voter.
    #[error("it lists no voter")]
    NoVoter,
    /// An entry has only an address, and several known servers have that address.
    #[error("several servers have the address {0}; {EXPECTED}")]
    AmbiguousAddress(SocketAddr),
    /// An entry matches no known server.
    #[error("{0:?} has never been in this server's Raft configuration")]
    UnknownServer(PeerEntry),
    /// The list omits this server.
    #[error("the file does not list this server")]
    OmitsThisServer,
    /// openraft rejects the configuration. The text is openraft's.
    #[error("{0}")]
    InvalidMembership(String),
    /// This server has neither a log entry nor a snapshot.
    #[error("this server has no raft data to recover from")]
    NoRaftData,
}

/// One server in `peers.json`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerEntry {
    /// Format of Raft protocol 3.
    Server {
        /// Node ID.
        id: Uuid,
        /// Server RPC address.
        address: SocketAddr,
        /// Whether the server is a learner.
        non_voter: bool,
    },
    /// Format of Raft protocol 2.
    Address(SocketAddr),
}

/// Applies `peers.json` or the requested [`QuorumRecovery`], if there is one.
pub(super) async fn recover(
    env: &Env,
    folder: &Path,
    identity: &Identity,
    mut log: LogStore,
    snapshots: &SnapshotStore,
    epochs: &EpochStore,
    request: Option<QuorumRecovery>,
) -> Result<LogStore, Error> {
    let path = folder.join(FILE);
    let info = folder.join(INFO);
    let ran_before = env.disk.exists(&info);
    if !ran_before {
        write_atomic(&*env.disk, &info, INFO_TEXT.as_bytes()).map_err(disk("write", &info))?;
    }

    if !env.disk.exists(&path) {
        if let Some(request) = request.filter(|request| request.is_for(identity)) {
            recover_only_voter(request, &mut log, snapshots, epochs).await?;
        }
        return Ok(log);
    }

    if !ran_before {
        tracing::warn!(target: "consul", "ignoring {}: this server has never run before", path.display());
        move_aside(env, &path, "ignored")?;
        return Ok(log);
    }

    tracing::info!(target: "consul", "found peers.json file, recovering Raft configuration...");
    let bytes = env.disk.read(&path).map_err(disk("read", &path))?;
    let malformed = |reason: PeersError| Error::Malformed {
        path: path.clone(),
        reason,
    };
    let condition = log_condition(&bytes);
    let listed = parse(&bytes).map_err(malformed)?;

    let end = log_end(&mut log).await?;
    if let Some(wanted) = condition.filter(|wanted| *wanted != end) {
        tracing::warn!(
            target: "consul",
            "ignoring {}: it was written for a log that ends at {}-{}, but this server's log ends at {}-{}; if the quorum is still lost, run `agent operator raft recover` again",
            path.display(), wanted.0, wanted.1, end.0, end.1
        );
        move_aside(env, &path, "ignored")?;
        return Ok(log);
    }

    let mut replayed = Replayed::read(&mut log, snapshots)
        .await
        .map_err(Error::Storage)?;
    let membership = membership(&listed, &replayed.known, identity.raft_id()).map_err(malformed)?;
    let Some(last) = replayed.last else {
        return Err(malformed(PeersError::NoRaftData));
    };
    replayed.membership = StoredMembership::new(Some(last), membership);

    let begun = begin_recovery(identity.raft_id(), last, &mut log, epochs);
    begun.await.map_err(Error::Storage)?;
    replayed
        .write(last, &mut log, snapshots)
        .await
        .map_err(Error::Storage)?;

    move_aside(env, &path, "applied")?;
    tracing::info!(target: "consul", "applied peers.json and renamed it");
    Ok(log)
}

/// Writes a `peers.json` that makes a server the only voter at its next start, unless its log has changed by then. The
/// server calls [`withdraw_peers`] if the quorum returns while it runs, or if one of the servers in
/// `given_up` is back when it starts.
///
/// # Errors
/// The file cannot be written.
pub fn write_peers(
    env: &Env,
    directory: &Path,
    survivor: &Survivor,
    given_up: &[LostServer],
) -> io::Result<PathBuf> {
    let peers = serde_json::json!([{
        "id": survivor.id,
        "address": survivor.address,
        "non_voter": false,
        "last_log_term": survivor.last_term,
        "last_log_index": survivor.last_index,
        "given_up": given_up,
    }]);
    let path = directory.join(FILE);
    write_atomic(&*env.disk, &path, format!("{peers:#}\n").as_bytes())?;
    Ok(path)
}

/// Whether `directory` has a `peers.json`.
pub(super) fn is_requested(env: &Env, directory: &Path) -> bool {
    env.disk.exists(&directory.join(FILE))
}

/// Whether there is a valid `peers.json` that applies to any log, as one that is written by hand does.
pub(super) fn is_forced(env: &Env, directory: &Path) -> bool {
    let content = env.disk.read(&directory.join(FILE));
    content.is_ok_and(|bytes| log_condition(&bytes).is_none() && parse(&bytes).is_ok())
}

/// Replaces the damaged log in `log_directory` with a snapshot of its entries before the damage. Returns false, and changes nothing,
/// if no entry is left.
pub(super) fn cut_at_damage(
    env: &Env,
    log_directory: &Path,
    snapshots: &SnapshotStore,
) -> Result<bool, Error> {
    let keep = || {
        let snapshot = snapshots.latest()?;
        let mut replayed = Replayed::of_snapshot(snapshot.as_ref(), snapshots.wants_threads())?;
        replayed.apply(entries_before_damage(
            &*env.disk,
            log_directory,
            replayed.last,
        )?)?;
        if let Some(last) = replayed.last {
            replayed.save(last, snapshots)?;
        }
        Ok(replayed.last)
    };
    let Some(last) = keep().map_err(Error::Storage)? else {
        return Ok(false);
    };

    move_aside(env, log_directory, "damaged")?;
    tracing::warn!(
        target: "consul",
        "peers.json: keeping the damaged log up to entry {}, and renaming {}: later writes are lost",
        last.index, log_directory.display()
    );
    Ok(true)
}

/// The lost servers listed in a file written by [`write_peers`]. Empty if there is no such file.
pub fn given_up_servers(env: &Env, directory: &Path) -> Vec<LostServer> {
    let read = || {
        let bytes = env.disk.read(&directory.join(FILE)).ok()?;
        let peers: Value = serde_json::from_slice(&bytes).ok()?;
        Vec::deserialize(&peers[0]["given_up"]).ok()
    };
    read().unwrap_or_default()
}

/// Renames a file written by [`write_peers`], so that it has no effect. Returns whether there was one.
///
/// # Errors
/// The file cannot be renamed.
pub fn withdraw_peers(env: &Env, directory: &Path) -> Result<bool, Error> {
    let path = directory.join(FILE);
    let is_conditional = |bytes: Vec<u8>| log_condition(&bytes).is_some();
    if !(env.disk.exists(&path) && env.disk.read(&path).is_ok_and(is_conditional)) {
        return Ok(false);
    }
    move_aside(env, &path, "ignored").map(|()| true)
}

/// Reads from a file written by [`write_peers`] the term and index at which the log must end for the file to apply.
fn log_condition(bytes: &[u8]) -> Option<(u64, u64)> {
    let peers: Value = serde_json::from_slice(bytes).ok()?;
    let number = |name: &str| peers[0][name].as_u64();
    number("last_log_term").zip(number("last_log_index"))
}

/// Term and index of the last log entry.
async fn log_end(log: &mut LogStore) -> Result<(u64, u64), Error> {
    let state = log.get_log_state().await.map_err(Error::Storage)?;
    let last = state.last_log_id;
    Ok(last.map_or((0, 0), |id| (id.leader_id.term, id.index)))
}

impl QuorumRecovery {
    fn is_for(&self, identity: &Identity) -> bool {
        identity.raft_id() == self.raft_id && identity.cluster() == Some(self.cluster)
    }
}

/// Makes this server the only voter if its log ends with the expected entry.
async fn recover_only_voter(
    request: QuorumRecovery,
    log: &mut LogStore,
    snapshots: &SnapshotStore,
    epochs: &EpochStore,
) -> Result<(), Error> {
    let found = log_end(log).await?;
    if found != (request.last_log_term, request.last_log_index) {
        tracing::info!(
            target: "consul",
            "quorum_recovery is for a log that ends at {}-{}, but this server's log ends at {}-{}: not applied",
            request.last_log_term, request.last_log_index, found.0, found.1
        );
        return Ok(());
    }

    let mut replayed = Replayed::read(log, snapshots)
        .await
        .map_err(Error::Storage)?;
    let own = replayed.known.get(request.raft_id).cloned();
    let (Some(last), Some(node)) = (replayed.last, own) else {
        tracing::warn!(target: "consul", "quorum_recovery: this server was never in the configuration: not applied");
        return Ok(());
    };

    let addr = request.address;
    let nodes = BTreeMap::from([(request.raft_id, PeerNode { addr, ..node })]);
    let membership = Membership::new(vec![BTreeSet::from([request.raft_id])], nodes)
        .map_err(|e| Error::Storage(io::Error::other(e)))?;
    replayed.membership = StoredMembership::new(Some(last), membership);
    let begun = begin_recovery(request.raft_id, last, log, epochs);
    begun.await.map_err(Error::Storage)?;
    replayed
        .write(last, log, snapshots)
        .await
        .map_err(Error::Storage)?;
    tracing::warn!(target: "consul", "applied quorum_recovery: this server is the only voter now, with all of its log");
    Ok(())
}

/// Separates this server's history from that of the lost voters: it continues in a term that they cannot have reached, and
/// forgets any commits after the entry `last`.
async fn begin_recovery(
    own: RaftId,
    last: LogId,
    log: &mut LogStore,
    epochs: &EpochStore,
) -> io::Result<()> {
    let vote = log.get_log_reader().await.read_vote().await?;
    let voted = vote.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(epochs.read(Epochs::last_term)) + RECOVERY_TERMS;
    log.save_vote(&Vote::new(term, own)).await?;
    let reader = log.reader();
    let term_at = |index| reader.term_at(index);
    epochs.change(|own| own.epochs.record_recovery(last.into(), term_at, term));
    epochs.save()
}

/// Renames a `peers.json` that has been handled to `peers.json.OUTCOME-TIME`.
fn move_aside(env: &Env, path: &Path, outcome: &str) -> Result<(), Error> {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{outcome}-{}", env.clock.unix_ms()));
    env.disk
        .rename(path, Path::new(&name))
        .map_err(disk("rename", path))?;
    let folder = path.parent().unwrap_or(Path::new("."));
    env.disk.sync_dir(folder).map_err(disk("sync", folder))
}

fn disk(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Disk {
        action,
        path,
        source,
    }
}

const EXPECTED: &str =
    r#"expected a list of {"id": NODE-ID, "address": "IP:PORT", "non_voter": false}"#;

fn parse(bytes: &[u8]) -> Result<Vec<PeerEntry>, PeersError> {
    let text = text_file::decode(bytes)?;
    let listed: Vec<Value> = serde_json::from_str(&text).map_err(PeersError::NotAList)?;
    let listed = listed.into_iter().zip(1..).map(|(entry, number)| {
        read_entry(entry).map_err(|error| PeersError::InvalidEntry { number, error })
    });
    let listed: Vec<PeerEntry> = listed.collect::<Result<_, _>>()?;
    let is_non_voter = |entry: &PeerEntry| {
        matches!(
            entry,
            PeerEntry::Server {
                non_voter: true,
                ..
            }
        )
    };
    if listed.iter().all(is_non_voter) {
        return Err(PeersError::NoVoter);
    }
    Ok(listed)
}

/// Parses one entry of `peers.json`. Field names are matched ignoring case, `_` and `-`. Otherwise a spelling such as `NonVoter`
/// would be ignored, and the server would become a voter.
fn read_entry(entry: Value) -> serde_json::Result<PeerEntry> {
    #[derive(Deserialize)]
    struct Server {
        id: Uuid,
        address: SocketAddr,
        #[serde(default)]
        nonvoter: bool,
    }
    let fields = match entry {
        Value::Object(fields) => fields,
        address => return SocketAddr::deserialize(address).map(PeerEntry::Address),
    };
    let fields = fields
        .into_iter()
        .map(|(name, value)| (name.replace(['_', '-'], "").to_lowercase(), value));
    let server = Server::deserialize(Value::Object(fields.collect()))?;
    Ok(PeerEntry::Server {
        id: server.id,
        address: server.address,
        non_voter: server.nonvoter,
    })
}

/// The configuration that the file asks for. The file has node ids; the Raft ids come from configurations that this
/// server has seen.
fn membership(
    listed: &[PeerEntry],
    known: &KnownPeers,
    own: RaftId,
) -> Result<Membership<RaftId, PeerNode>, PeersError> {
    let mut voters = BTreeSet::new();
    let mut nodes = BTreeMap::new();
    for server in listed {
        let (found, address, votes) = match server {
            PeerEntry::Server {
                id,
                address,
                non_voter,
            } => (
                known.newest(|node| node.node_id == *id),
                *address,
                !non_voter,
            ),
            PeerEntry::Address(address) => {
                let found = known.newest(|node| node.addr == *address);
                if found.len() > 1 {
                    return Err(PeersError::AmbiguousAddress(*address));
                }
                (found, *address, true)
            }
        };
        let Some(&(raft_id, node)) = found.last() else {
            return Err(PeersError::UnknownServer(server.clone()));
        };
        if votes {
            voters.insert(raft_id);
        }
        nodes.insert(
            raft_id,
            PeerNode {
                addr: address,
                ..node.clone()
            },
        );
    }
    if !nodes.contains_key(&own) {
        return Err(PeersError::OmitsThisServer);
    }
    Membership::new(vec![voters], nodes)
        .map_err(|error| PeersError::InvalidMembership(error.to_string()))
}

/// The state after the snapshot and the whole log.
pub(super) struct Replayed {
    pub(super) store: Store,
    pub(super) last: Option<LogId>,
    pub(super) membership: StoredMembership,
    pub(super) known: KnownPeers,
}

impl Replayed {
    pub(super) async fn read(log: &mut LogStore, snapshots: &SnapshotStore) -> io::Result<Self> {
        let snapshot = snapshots.latest().map_err(io::Error::other)?;
        let mut replayed = Self::of_snapshot(snapshot.as_ref(), snapshots.wants_threads())?;

        let state = log.get_log_state().await?;
        let mut next = replayed.next_index();
        let end = state.last_log_id.map_or(0, |id| id.index + 1);
        while next < end {
            let upto = end.min(next + READ_ENTRIES);
            replayed.apply(log.reader().try_get_log_entries(next..upto).await?)?;
            next = upto;
        }
        Ok(replayed)
    }

    /// The state in a snapshot, or the empty state.
    pub(super) fn of_snapshot(snapshot: Option<&SnapshotFile>, threads: bool) -> io::Result<Self> {
        let mut replayed = Self {
            store: Store::default(),
            last: None,
            membership: StoredMembership::default(),
            known: KnownPeers::default(),
        };
        if let Some(file) = snapshot {
            let meta = file.meta().to_raft().map_err(io::Error::other)?;
            replayed.store = load(file, threads)?;
            replayed.last = meta.last_log_id;
            replayed.set_membership(meta.last_membership);
        }
        Ok(replayed)
    }

    /// Index of the entry to apply next.
    pub(super) fn next_index(&self) -> u64 {
        self.last.map_or(0, |id| id.index + 1)
    }

    pub(super) fn apply(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        for entry in entries {
            self.last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(membership) => {
                    self.set_membership(StoredMembership::new(Some(entry.log_id), membership));
                }
                EntryPayload::Normal(payload) => {
                    let (stamped, write) =
                        Stamped::decode_entry(&payload.0).map_err(io::Error::other)?;
                    self.store.apply_once(entry.log_id.index, &stamped, write);
                }
            }
        }
        Ok(())
    }

    /// Sets the configuration and records its servers.
    fn set_membership(&mut self, membership: StoredMembership) {
        self.known.record(membership.nodes());
        self.membership = membership;
    }

    /// Saves the state as a snapshot, then purges the log. After a crash in between, the next start repeats both.
    pub(super) async fn write(
        &self,
        last: LogId,
        log: &mut LogStore,
        snapshots: &SnapshotStore,
    ) -> io::Result<()> {
        self.save(last, snapshots)?;
        log.purge(last).await
    }

    fn save(&self, last: LogId, snapshots: &SnapshotStore) -> io::Result<()> {
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: self.membership.clone(),
        };
        save(snapshots, &meta, &self.store, &AtomicBool::new(false)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> PeerNode {
        PeerNode {
            node_id: Uuid::from_u128(number.into()),
            name: format!("s{number}"),
            addr: ([127, 0, 0, number], 8300).into(),
        }
    }

    fn known() -> KnownPeers {
        let mut known = KnownPeers::default();
        known.record([(&100, &node(1)), (&200, &node(2)), (&300, &node(3))]);
        known
    }

    #[test]
    fn recovery_uses_the_new_raft_id_of_a_server_that_has_lost_its_data() {
        let by_id = r#"{"id":"00000000-0000-0000-0000-000000000002","address":"127.0.0.2:8300"}"#;
        for entry in [by_id, r#""127.0.0.2:8300""#] {
            let listed = parse(format!(r#"["127.0.0.1:8300", {entry}]"#).as_bytes()).unwrap();
            for new in [150, 250] {
                let mut known = known();
                known.record([(&100, &node(1)), (&new, &node(2))]);

                let found = membership(&listed, &known, 100).unwrap();
                assert_eq!(Vec::from_iter(found.voter_ids()), [100, new], "{entry}");
            }
        }
    }

    #[test]
    fn servers_that_share_an_address_must_be_listed_by_id() {
        let mut known = known();
        let replacement = PeerNode {
            addr: node(1).addr,
            ..node(4)
        };
        known.record([(&100, &node(1)), (&400, &replacement)]);
        let recover = |text: &str| membership(&parse(text.as_bytes()).unwrap(), &known, 400);

        let error = recover(r#"["127.0.0.1:8300"]"#).unwrap_err().to_string();
        assert!(error.contains("several servers"), "{error}");

        let by_id = r#"[{"id":"00000000-0000-0000-0000-000000000004","address":"127.0.0.1:8300"}]"#;
        assert_eq!(Vec::from_iter(recover(by_id).unwrap().voter_ids()), [400]);
    }

    #[test]
    fn peers_json_of_raft_protocol_2_or_3_identifies_known_servers() {
        let ids = r#"[{"id":"00000000-0000-0000-0000-000000000001","address":"127.0.0.9:8300"},
                      {"id":"00000000-0000-0000-0000-000000000002","address":"127.0.0.2:8300","non_voter":true}]"#;
        let respelled = ids.replace("non_voter", "NonVoter").replace("id", "ID");
        for ids in [ids, &respelled] {
            let found = membership(&parse(ids.as_bytes()).unwrap(), &known(), 100).unwrap();
            assert_eq!(found.voter_ids().collect::<Vec<_>>(), [100]);
            assert_eq!(
                found.get_node(&100).unwrap().addr.to_string(),
                "127.0.0.9:8300"
            );
        }
        let addresses = r#"["127.0.0.1:8300", "127.0.0.3:8300"]"#;
        // Editors on Windows begin a file with a byte-order mark.
        for text in [addresses.to_owned(), format!("\u{feff}{addresses}\r\n")] {
            let found = membership(&parse(text.as_bytes()).unwrap(), &known(), 100).unwrap();
            assert_eq!(found.voter_ids().collect::<Vec<_>>(), [100, 300]);
        }
    }

    #[test]
    fn invalid_or_unsuitable_peers_json_is_refused() {
        for (text, expected) in [
            ("{}", "expected a list"),
            ("[{\"id\": 3}]", "server 1: "),
            ("[\"127.0.0.1:8300\", {}]", "server 2: missing field"),
            ("[]", "no voter"),
            ("[\"127.0.0.2:8300\"]", "does not list this server"),
            ("[\"127.0.0.8:8300\"]", "has never been in this server"),
        ] {
            let error = parse(text.as_bytes())
                .and_then(|listed| membership(&listed, &known(), 100))
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
