//! The gossip snapshot file, which lets a restarted node find its pool again. It holds the node's own generation, address and
//! cluster, and the known members.
//!
//! It is JSON, so that people can read and repair it. An invalid file is moved aside, never removed; the node must then
//! join again.

mod missing;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use uuid::Uuid;

use super::known_servers::KnownServers;
use agent_env::{Disk, Env, is_data_loss, write_atomic};

/// Version of the format.
const VERSION: u32 = 1;

/// Content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    version: u32,
    /// Highest generation that this node may have used.
    pub(crate) generation: u64,
    /// Whether this node left gracefully and has not been started since.
    pub(crate) left: bool,
    /// Members to contact after a restart.
    pub(crate) members: BTreeMap<Uuid, KnownMember>,
    /// Address at which this node last ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<SocketAddr>,
    /// The node id with which this node last ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<Uuid>,
    /// The cluster that this node belongs to, until it leaves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<Uuid>,
    /// The clusters that this client has left in order to join a cluster that restored their snapshot, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_clusters: Vec<Uuid>,
    /// The known servers, no matter how long ago they failed.
    #[serde(default, skip_serializing_if = "KnownServers::is_empty")]
    pub(crate) servers: KnownServers,
    /// The servers that this node knew when it left the pool, kept until it meets a server again. They are never contacted, and
    /// are only named in the message that tells the user how to join again.
    #[serde(default, skip_serializing_if = "KnownServers::is_empty")]
    pub(crate) former_servers: KnownServers,
    /// IDs of the last user events, which other members may still be sending after a restart.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(crate) events: VecDeque<Uuid>,
}

/// A member to contact after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownMember {
    /// The member's name.
    pub(crate) name: String,
    /// Address of the member's gossip port.
    pub(crate) addr: SocketAddr,
    /// When the member was last known to be alive, in Unix milliseconds.
    pub(crate) seen: u64,
}

/// Why a snapshot file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSnapshot {
    #[error(transparent)]
    Unreadable(io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("unknown version {0}")]
    UnknownVersion(u32),
}

impl Snapshot {
    /// Snapshot of a node that has never run.
    pub(crate) fn new() -> Self {
        Self {
            version: VERSION,
            generation: 0,
            left: false,
            members: BTreeMap::new(),
            address: None,
            id: None,
            cluster: None,
            former_clusters: Vec::new(),
            servers: KnownServers::default(),
            former_servers: KnownServers::default(),
            events: VecDeque::new(),
        }
    }

    /// Encodes the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes =
            serde_json::to_vec_pretty(self).expect("a map with string keys is always valid JSON");
        bytes.push(b'\n');
        bytes
    }

    /// Decodes the file.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, InvalidSnapshot> {
        let snapshot: Self = serde_json::from_slice(bytes)?;
        if snapshot.version == VERSION {
            Ok(snapshot)
        } else {
            Err(InvalidSnapshot::UnknownVersion(snapshot.version))
        }
    }

    /// Removes the members that had been down for longer than `max_age` when the snapshot was written.
    ///
    /// The time since the snapshot was written does not count, because a snapshot is only written when the pool changes.
    /// Otherwise all members would look old after a quiet week or a week without power, and the node would have none left to
    /// rejoin.
    pub(crate) fn forget_dead_members(&mut self, max_age: Duration) {
        let max_age = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
        let seen = self.members.values().map(|member| member.seen);
        let newest = seen.max().unwrap_or_default();
        self.members
            .retain(|_, member| newest - member.seen < max_age);
    }
}

/// The snapshot at `path`, if there is a valid one. Changes nothing.
pub(crate) fn peek(env: &Env, path: &Path) -> Option<Snapshot> {
    Snapshot::decode(&env.disk.read(path).ok()?).ok()
}

/// The address at which the node `id` last ran, if its snapshot at `path` has no other member and no cluster.
pub fn address_of_lone_node(env: &Env, path: &Path, id: Uuid) -> Option<SocketAddr> {
    let snapshot = peek(env, path).filter(|snapshot| snapshot.id.is_none_or(|own| own == id))?;
    let is_alone = snapshot.members.is_empty() && snapshot.cluster.is_none();
    if is_alone { snapshot.address } else { None }
}

/// What a stopped node remembers of its pool.
#[derive(Debug, Clone, Copy, Default)]
pub struct RememberedPool {
    /// The cluster that the node belongs to. `None` after a leave.
    pub cluster: Option<Uuid>,
    /// Whether the node knows a member to contact.
    pub has_members: bool,
    /// The node ID with which the node last ran.
    pub id: Option<Uuid>,
}

/// What the snapshot at `path` says about the pool. Changes nothing.
pub fn remembered_pool(env: &Env, path: &Path) -> RememberedPool {
    let remembered = peek(env, path).map(|snapshot| RememberedPool {
        cluster: snapshot.cluster,
        id: snapshot.id,
        has_members: !snapshot.members.is_empty() || !snapshot.servers.is_empty(),
    });
    remembered.unwrap_or_default()
}

/// Reads the snapshot at `path`. A missing or invalid file counts as a node that has never run.
pub(crate) fn load(env: &Env, path: &Path) -> io::Result<Snapshot> {
    if !env.disk.exists(path) {
        return Ok(Snapshot::new());
    }
    let decoded = match env.disk.read(path) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge || is_data_loss(&error) => {
            Err(InvalidSnapshot::Unreadable(error))
        }
        read => Snapshot::decode(&read?),
    };
    match decoded {
        Ok(snapshot) => Ok(snapshot),
        Err(reason) => {
            let mut aside = path.as_os_str().to_owned();
            aside.push(format!(".corrupt-{}", env.clock.unix_ms()));
            let aside = PathBuf::from(aside);
            tracing::error!(
                target: "serf",
                "gossip snapshot cannot be read, moving it aside: path={} to={} error={reason}",
                path.display(), aside.display(),
            );
            env.disk.rename(path, &aside)?;
            Ok(Snapshot::new())
        }
    }
}

/// Writes snapshots in order, the newest last.
#[derive(Clone)]
pub(crate) struct Writer {
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
    /// Number of the newest snapshot on disk.
    written: Arc<Mutex<u64>>,
}

impl Writer {
    /// A writer for the file at `path`.
    pub(crate) fn new(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self {
            disk,
            path: path.into(),
            written: Arc::default(),
        }
    }

    /// Makes a snapshot durable, unless one with the same or a higher number has been written.
    pub(crate) async fn write(&self, number: u64, snapshot: &Snapshot) -> io::Result<()> {
        let mut written = self.written.lock().await;
        if *written >= number {
            return Ok(());
        }
        let content = snapshot.encode();
        if self.disk.wants_threads() {
            let disk = Arc::clone(&self.disk);
            let path = Arc::clone(&self.path);
            agent_env::on_blocking_thread(move || write_atomic(&*disk, &path, &content))
                .await
                .map_err(io::Error::other)??;
        } else {
            write_atomic(&*self.disk, &self.path, &content)?;
        }
        *written = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(generation: u64) -> Snapshot {
        Snapshot {
            generation,
            members: BTreeMap::from([(
                Uuid::from_u128(2),
                KnownMember {
                    name: "B".to_owned(),
                    addr: "[::1]:8301".parse().unwrap(),
                    seen: 5,
                },
            )]),
            ..Snapshot::new()
        }
    }

    #[test]
    fn member_age_is_relative_to_the_most_recently_seen_member() {
        let mut snapshot = snapshot(7);
        let hour = Duration::from_secs(3600);
        // The member was seen long ago, but no other member was seen later.
        snapshot.forget_dead_members(hour);
        assert_eq!(snapshot.members.len(), 1);
        let mut other = snapshot.members[&Uuid::from_u128(2)].clone();
        other.seen += 3_600_000;
        snapshot.members.insert(Uuid::from_u128(3), other);
        snapshot.forget_dead_members(2 * hour);
        assert_eq!(snapshot.members.len(), 2);
        snapshot.forget_dead_members(hour);
        let left: Vec<_> = snapshot.members.into_keys().collect();
        assert_eq!(left, [Uuid::from_u128(3)]);
    }

    #[tokio::test]
    async fn written_snapshot_is_loaded() {
        let env = Env::real();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("local.snapshot");
        assert_eq!(load(&env, &path).unwrap(), Snapshot::new());
        let writer = Writer::new(Arc::clone(&env.disk), &path);
        writer.write(1, &snapshot(7)).await.unwrap();
        assert_eq!(load(&env, &path).unwrap(), snapshot(7));
    }

    #[tokio::test]
    async fn older_snapshot_does_not_replace_a_newer_one() {
        let env = Env::real();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("local.snapshot");
        let writer = Writer::new(Arc::clone(&env.disk), &path);
        writer.write(2, &snapshot(8)).await.unwrap();
        writer.write(1, &snapshot(7)).await.unwrap();
        assert_eq!(load(&env, &path).unwrap().generation, 8);
    }

    #[test]
    fn invalid_snapshot_is_moved_aside() {
        let env = Env::real();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("local.snapshot");
        for content in [
            "",
            "garbage",
            "{\"version\":9,\"generation\":1,\"left\":false,\"members\":{}}",
        ] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(load(&env, &path).unwrap(), Snapshot::new());
            assert!(!path.exists());
            let aside: Vec<_> = std::fs::read_dir(folder.path()).unwrap().collect();
            let aside = aside.into_iter().next().unwrap().unwrap().path();
            assert_eq!(std::fs::read_to_string(&aside).unwrap(), content);
            std::fs::remove_file(aside).unwrap();
        }
    }
}
