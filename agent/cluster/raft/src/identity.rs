//! The Raft identity of a server, stored in `raft/identity.json`.
//!
//! The identity is created and deleted with its directory, so that a Raft id is never reused with an empty log
//! (`docs/reference/guarantees.md`, safety rule 7), and a directory that belongs to one cluster cannot join another (rule 3).
//! Until the server joins a cluster or promises to, each start generates a new id, so that copies of the directory in a machine
//! image become distinct servers.
//!
//! Once the server belongs to a cluster, the file has a checksum in `identity.crc32c`. A missing checksum is no
//! damage, and is written at the next start.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

use super::RaftId;
use super::damage::{newer_json_version, read_uncached};
use agent_env::{Env, is_data_loss, write_atomic};

mod rebuild;

pub(crate) use rebuild::{Evidence, rebuild};

const FILE: &str = "identity.json";

/// Extension of the file with the checksum.
const CHECKSUM: &str = "crc32c";

/// Version of the file's format.
const VERSION: u32 = 1;

/// Content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    version: u32,
    /// The random Raft id, as a string because many tools lose digits of JSON numbers beyond 2^53.
    raft_id: String,
    /// The cluster that the directory belongs to.
    cluster_id: Option<Uuid>,
    /// The server that is forming the cluster. Set while this server has only promised to join `cluster_id`.
    promised_to: Option<Uuid>,
}

impl Content {
    /// The cluster that the server belongs to; `None` if the server has only promised to join it.
    fn formed_cluster(&self) -> Option<Uuid> {
        if self.promised_to.is_none() {
            self.cluster_id
        } else {
            None
        }
    }
}

/// Error when reading or changing the identity.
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
    /// The file is not valid.
    #[error("{path} is not a valid raft identity file: {reason}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// Why the file is invalid.
        reason: String,
    },
    /// A newer release has written the file.
    #[error(
        "cannot read the raft identity {path}: format version {version} is newer than this binary supports"
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        version: u64,
    },
    /// There is Raft data but no identity.
    #[error("{0} is missing although its directory contains raft data")]
    Missing(PathBuf),
    /// The directory belongs to another cluster.
    #[error("this server belongs to cluster {own}, not to {other}")]
    OtherCluster {
        /// The cluster that the directory belongs to.
        own: Uuid,
        /// The cluster that was asked for.
        other: Uuid,
    },
}

impl Error {
    /// Whether the file is corrupt. A file written by a newer release does not count as corrupt.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Malformed { .. } | Self::Missing(_) => true,
            Self::Disk { action, source, .. } => *action == "read" && is_data_loss(source),
            Self::Version { .. } | Self::OtherCluster { .. } => false,
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Disk { source, .. } => source.kind(),
            _ => io::ErrorKind::InvalidData,
        };
        Self::new(kind, error)
    }
}

/// The Raft identity of a server. A change is on disk before it is visible.
pub struct Identity {
    env: Env,
    path: PathBuf,
    raft_id: RaftId,
    content: Mutex<Content>,
    /// Held while a change is saved. `content` is not locked during the save, so that readers do not wait for the disk.
    changing: Mutex<()>,
    cluster: watch::Sender<Option<Uuid>>,
}

impl Identity {
    /// Reads the identity in `folder`, or creates one if there is no Raft data yet.
    pub fn open(env: &Env, folder: &Path, has_raft_data: bool) -> Result<Self, Error> {
        let path = folder.join(FILE);
        let content = if env.disk.exists(&path) {
            let mut content = load(env, &path)?;
            // Keep the id if the server has promised to join a cluster. It may be the id of an initial voter, and those cannot be
            // replaced before the first election.
            if !has_raft_data && content.promised_to.is_none() {
                // The log was deleted, or a crash came before it was written. An id must not be reused with an empty log; with a
                // new id the server only has to be added again.
                if content.cluster_id.is_some() {
                    tracing::warn!(target: "raft", "found {} but no raft data: generating a new raft id", path.display());
                }
                content.raft_id = new_id(env);
                save(env, &path, &content)?;
            } else if !env.disk.exists(&path.with_extension(CHECKSUM)) {
                save_checksum(env, &path, &content);
            }
            content
        } else if has_raft_data {
            return Err(Error::Missing(path));
        } else {
            let content = Content {
                version: VERSION,
                raft_id: new_id(env),
                cluster_id: None,
                promised_to: None,
            };
            save(env, &path, &content)?;
            content
        };

        let raft_id = parse_raft_id(&content, &path)?;
        let cluster = watch::Sender::new(content.formed_cluster());
        Ok(Self {
            env: env.clone(),
            path,
            raft_id,
            content: Mutex::new(content),
            changing: Mutex::default(),
            cluster,
        })
    }

    /// The Raft id of this server.
    pub fn raft_id(&self) -> RaftId {
        self.raft_id
    }

    /// The cluster that this server belongs to; `None` if the server has only promised to join it.
    pub fn cluster(&self) -> Option<Uuid> {
        *self.cluster.borrow()
    }

    /// Watches [`Self::cluster`].
    pub fn watch_cluster(&self) -> watch::Receiver<Option<Uuid>> {
        self.cluster.subscribe()
    }

    /// The cluster that this server has promised to join, and the server that is forming it.
    pub fn promise(&self) -> Option<(Uuid, Uuid)> {
        let content = self.content.lock();
        content.cluster_id.zip(content.promised_to)
    }

    /// Joins `cluster` permanently. Does nothing if the server already belongs to it.
    pub fn adopt(&self, cluster: Uuid) -> Result<(), Error> {
        // Fast path without the lock, because this runs for every append.
        if self.cluster() == Some(cluster) {
            return Ok(());
        }
        self.change(|content| match content.cluster_id {
            Some(own) if own != cluster => Err(Error::OtherCluster {
                own,
                other: cluster,
            }),
            _ => {
                content.cluster_id = Some(cluster);
                content.promised_to = None;
                Ok(())
            }
        })
    }

    /// Promises to join `cluster`, which `initiator` is forming, and no other.
    pub fn promise_to(&self, cluster: Uuid, initiator: Uuid) -> Result<(), Error> {
        self.change(|content| match content.cluster_id {
            Some(own) if own != cluster => Err(Error::OtherCluster {
                own,
                other: cluster,
            }),
            // The cluster has been formed meanwhile.
            Some(_) if content.promised_to.is_none() => Ok(()),
            _ => {
                content.cluster_id = Some(cluster);
                content.promised_to = Some(initiator);
                Ok(())
            }
        })
    }

    /// Withdraws the promise to `initiator`. Does nothing if there is none.
    pub fn release(&self, cluster: Uuid, initiator: Uuid) -> Result<(), Error> {
        self.change(|content| {
            if content.cluster_id == Some(cluster) && content.promised_to == Some(initiator) {
                content.cluster_id = None;
                content.promised_to = None;
            }
            Ok(())
        })
    }

    /// Checks that a restart would read this identity. Blocks.
    pub(crate) fn verify(&self) -> Result<(), Error> {
        let _guard = self.changing.lock();
        if load(&self.env, &self.path)? != *self.content.lock() {
            return Err(malformed(
                &self.path,
                "the file has changed since this server wrote it",
            ));
        }
        Ok(())
    }

    /// Writes the file again.
    pub(crate) fn rewrite(&self) -> Result<(), Error> {
        let _guard = self.changing.lock();
        let content = self.content.lock().clone();
        save(&self.env, &self.path, &content)
    }

    /// Runs a change of the identity on another thread, so that the caller's thread does not wait for the disk.
    ///
    /// Not cancel safe: the change is made even if the future is dropped.
    pub async fn in_background(
        self: &Arc<Self>,
        change: impl FnOnce(&Self) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let identity = Arc::clone(self);
        let changed = crate::run_blocking(self.env.disk.wants_threads(), move || change(&identity));
        changed.await.map_err(disk("write", &self.path))?
    }

    fn change(&self, edit: impl FnOnce(&mut Content) -> Result<(), Error>) -> Result<(), Error> {
        let _guard = self.changing.lock();
        let before = self.content.lock().clone();
        let mut next = before.clone();
        edit(&mut next)?;
        debug_assert!(
            before.formed_cluster().is_none() || next == before,
            "the identity of a cluster's server never changes: {next:?} after {before:?}"
        );
        if next != before {
            save(&self.env, &self.path, &next)?;
        }
        let mut content = self.content.lock();
        *content = next;
        let formed = content.formed_cluster();
        self.cluster
            .send_if_modified(|cluster| std::mem::replace(cluster, formed) != formed);
        Ok(())
    }
}

/// Whether `folder` is absent, or its server has neither joined a cluster nor promised to.
pub fn is_unbound(env: &Env, folder: &Path) -> bool {
    let content = || parse(&env.disk.read(&folder.join(FILE)).ok()?).ok();
    !env.disk.exists(folder) || content().is_some_and(|content| content.cluster_id.is_none())
}

/// The cluster in the identity file of a stopped server, if it has a valid one.
pub fn stored_cluster(env: &Env, folder: &Path) -> Option<Uuid> {
    parse(&env.disk.read(&folder.join(FILE)).ok()?)
        .ok()?
        .cluster_id
}

/// Like [`stored_cluster`], but only if the file is not damaged and the server has joined the cluster, not just promised to.
pub fn verified_cluster(env: &Env, folder: &Path) -> Option<Uuid> {
    let content = load(env, &folder.join(FILE)).ok()?;
    content.formed_cluster()
}

fn new_id(env: &Env) -> String {
    // Zero is a valid id, but easily mistaken for "none" in logs.
    env.random.next_u64().max(1).to_string()
}

fn parse(bytes: &[u8]) -> serde_json::Result<Content> {
    serde_json::from_slice(bytes)
}

/// Reads the identity at `path` from the disk, and verifies its checksum if it has one.
fn load(env: &Env, path: &Path) -> Result<Content, Error> {
    let read = |path: &Path| read_uncached(&*env.disk, path);
    let bytes = read(path).map_err(disk("read", path))?;
    if let Some(version) = newer_json_version(&bytes, VERSION) {
        let path = path.to_owned();
        return Err(Error::Version { path, version });
    }
    let content = parse(&bytes).map_err(|error| malformed(path, error))?;
    parse_raft_id(&content, path)?;

    let checksum_path = path.with_extension(CHECKSUM);
    if env.disk.exists(&checksum_path) {
        let stored = read(&checksum_path).map_err(disk("read", &checksum_path))?;
        if stored.trim_ascii() != checksum(&content).as_bytes() {
            let reason = format!("it does not match {}", checksum_path.display());
            return Err(malformed(path, reason));
        }
    }
    Ok(content)
}

fn parse_raft_id(content: &Content, path: &Path) -> Result<RaftId, Error> {
    let text = &content.raft_id;
    text.parse()
        .map_err(|_| malformed(path, format!("raft_id {text:?} is not a number")))
}

fn encode(content: &Content) -> Vec<u8> {
    let mut text = serde_json::to_vec_pretty(content).expect("text and ids always encode");
    text.push(b'\n');
    text
}

fn checksum(content: &Content) -> String {
    format!("{:08x}", crc32c::crc32c(&encode(content)))
}

fn save(env: &Env, path: &Path, content: &Content) -> Result<(), Error> {
    // Remove the old checksum first, so that a crash cannot leave it beside the new identity.
    let checksum_path = path.with_extension(CHECKSUM);
    if env.disk.exists(&checksum_path) {
        let directory = path.parent().unwrap_or(path);
        let removed = env.disk.remove_file(&checksum_path);
        removed
            .and_then(|()| env.disk.sync_dir(directory))
            .map_err(disk("remove", &checksum_path))?;
    }

    write_atomic(&*env.disk, path, &encode(content)).map_err(disk("write", path))?;
    save_checksum(env, path, content);
    Ok(())
}

/// Writes the checksum file, if the server belongs to a cluster. An error is not fatal, because a full disk must not keep the
/// server from starting. The next start tries again.
fn save_checksum(env: &Env, path: &Path, content: &Content) {
    if content.cluster_id.is_none() || content.promised_to.is_some() {
        return;
    }

    let path = path.with_extension(CHECKSUM);
    let text = format!("{}\n", checksum(content));
    if let Err(error) = write_atomic(&*env.disk, &path, text.as_bytes()) {
        tracing::warn!(target: "raft", "cannot write {}: {error}", path.display());
    }
}

fn malformed(path: &Path, reason: impl ToString) -> Error {
    Error::Malformed {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

fn disk(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Disk {
        action,
        path,
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    #[test]
    fn identity_survives_a_restart() {
        let env = Env::real();
        let dir = folder();
        let first = Identity::open(&env, dir.path(), false).unwrap();
        let cluster = env.random.uuid();
        first.adopt(cluster).unwrap();
        let second = Identity::open(&env, dir.path(), true).unwrap();
        assert_eq!(second.raft_id(), first.raft_id());
        assert_eq!(second.cluster(), Some(cluster));
    }

    #[test]
    fn new_directory_gets_a_new_id() {
        let env = Env::real();
        let a = folder();
        let b = folder();
        let a = Identity::open(&env, a.path(), false).unwrap();
        let b = Identity::open(&env, b.path(), false).unwrap();
        assert_ne!(a.raft_id(), b.raft_id());
    }

    #[test]
    fn raft_id_changes_at_each_start_until_the_server_promises_to_join_a_cluster() {
        let env = Env::real();
        let dir = folder();
        let start = || Identity::open(&env, dir.path(), false).unwrap();
        let first = start();
        let second = start();
        assert_ne!(first.raft_id(), second.raft_id());
        assert!(is_unbound(&env, dir.path()));

        second
            .promise_to(env.random.uuid(), env.random.uuid())
            .unwrap();
        assert_eq!(start().raft_id(), second.raft_id());
        assert!(!is_unbound(&env, dir.path()));
    }

    #[test]
    fn raft_id_is_never_reused_with_an_empty_log() {
        let env = Env::real();
        let dir = folder();
        let first = Identity::open(&env, dir.path(), false).unwrap();
        let cluster = env.random.uuid();
        first.adopt(cluster).unwrap();
        let second = Identity::open(&env, dir.path(), false).unwrap();
        assert_ne!(second.raft_id(), first.raft_id());
        assert_eq!(second.cluster(), Some(cluster), "it stays in its cluster");
        let third = Identity::open(&env, dir.path(), true).unwrap();
        assert_eq!(third.raft_id(), second.raft_id());
    }

    #[test]
    fn raft_data_without_an_identity_is_refused() {
        let dir = folder();
        assert!(matches!(
            Identity::open(&Env::real(), dir.path(), true),
            Err(Error::Missing(_))
        ));
    }

    #[test]
    fn joining_a_second_cluster_is_refused_and_leaves_the_identity_unchanged() {
        let env = Env::real();
        let dir = folder();
        let identity = Identity::open(&env, dir.path(), false).unwrap();
        let own = env.random.uuid();
        let other = env.random.uuid();
        identity.adopt(own).unwrap();
        assert!(matches!(
            identity.adopt(other),
            Err(Error::OtherCluster { .. })
        ));
        assert!(matches!(
            identity.promise_to(other, other),
            Err(Error::OtherCluster { .. })
        ));
        assert_eq!(
            Identity::open(&env, dir.path(), true).unwrap().cluster(),
            Some(own)
        );
    }

    #[test]
    fn only_the_initiator_can_release_a_promise_to_join_a_cluster() {
        let env = Env::real();
        let dir = folder();
        let identity = Identity::open(&env, dir.path(), false).unwrap();
        let cluster = env.random.uuid();
        let initiator = env.random.uuid();
        let other = env.random.uuid();
        identity.promise_to(cluster, initiator).unwrap();
        assert_eq!(identity.cluster(), None, "a promise is not yet a cluster");
        assert!(identity.promise_to(other, other).is_err());
        identity.release(cluster, other).unwrap();
        let identity = Identity::open(&env, dir.path(), false).unwrap();
        assert_eq!(identity.promise(), Some((cluster, initiator)));
        identity.release(cluster, initiator).unwrap();
        identity.promise_to(other, other).unwrap();
    }

    #[test]
    fn damaged_file_is_reported_and_not_changed() {
        let env = Env::real();
        let dir = folder();
        let path = dir.path().join(FILE);
        for text in [
            "",
            "{",
            "{\"version\":2,\"raft_id\":\"1\",\"cluster_id\":null,\"promised_to\":null}",
        ] {
            std::fs::write(&path, text).unwrap();
            let Err(error) = Identity::open(&env, dir.path(), true) else {
                panic!("{text:?} was accepted")
            };
            assert!(error.to_string().contains("identity.json"), "{error}");
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        }
    }
}
