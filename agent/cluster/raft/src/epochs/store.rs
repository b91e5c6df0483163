//! The epochs of this server, shared by its tasks and kept in `raft/epochs.json`.
//!
//! Only the repair of a damaged file waits for the write. Other callers need not, because an outdated file is incomplete but
//! never wrong.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::Epochs;
use crate::admission::Knowledge;
use crate::blocking::run_blocking;
use crate::damage::{newer_json_version, read_uncached};
use crate::types::LogId;
use agent_env::{Disk, is_data_loss, write_atomic};

const FILE: &str = "epochs.json";

/// Version of the file's format.
const VERSION: u32 = 1;

/// Delay before a failed write is retried. Also the interval at which a new commit index is saved.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    epochs: Epochs,
    /// CRC32C of `epochs` as compact JSON. A file without a checksum is accepted.
    checksum: Option<u32>,
}

/// The file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {path}: {source}")]
pub struct Error {
    path: PathBuf,
    source: io::Error,
}

impl Error {
    /// Whether the file is corrupt. A file written by a newer release does not count as corrupt.
    pub(crate) fn is_damage(&self) -> bool {
        self.source.kind() == io::ErrorKind::InvalidData || is_data_loss(&self.source)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(error.source.kind(), error)
    }
}

/// This server's [`Knowledge`] of the cluster's history. Only the epochs in it are saved to disk.
pub(crate) struct EpochStore {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    knowledge: Mutex<Knowledge>,
    /// Notified of changes that must be saved.
    changed: watch::Sender<()>,
    /// Held while the file is written, because a repair writes it too.
    writing: Mutex<()>,
}

impl EpochStore {
    /// Reads the file in `folder`. Without Raft data, an existing file belongs to an earlier log and is ignored.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        has_raft_data: bool,
    ) -> Result<Self, Error> {
        let path = folder.join(FILE);
        let epochs = if has_raft_data && disk.exists(&path) {
            let read = read_uncached(&*disk, &path).and_then(|bytes| decode(&bytes));
            read.map_err(|source| Error {
                path: path.clone(),
                source,
            })?
        } else {
            Epochs::default()
        };
        Ok(Self {
            disk,
            path,
            knowledge: Mutex::new(Knowledge {
                epochs,
                ..Knowledge::default()
            }),
            changed: watch::Sender::new(()),
            writing: Mutex::new(()),
        })
    }

    /// Reads the current list.
    pub(crate) fn read<T>(&self, view: impl FnOnce(&Epochs) -> T) -> T {
        self.change(|knowledge| view(&knowledge.epochs))
    }

    /// Runs `edit` under the lock, and schedules a write of the file if `edit` sets [`Knowledge::must_save`].
    pub(crate) fn change<T>(&self, edit: impl FnOnce(&mut Knowledge) -> T) -> T {
        let mut own = self.knowledge.lock();
        let result = edit(&mut own);
        if std::mem::take(&mut own.must_save) {
            self.changed.send_replace(());
        }
        result
    }

    /// Watches for changes of the epochs. Further commits in an already known term do not count as a change.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Records that the state machine has applied `entry`, which follows `previous`.
    pub(crate) fn record_applied(&self, previous: Option<LogId>, entry: LogId) {
        self.change(|own| own.record_applied(previous.map(Into::into), entry.into()));
    }

    /// Records that the entry at `index` has restored a snapshot of another cluster.
    pub(crate) fn record_restore(&self, index: u64, cluster: Uuid) {
        self.change(|own| {
            own.epochs.record_restore(index, cluster);
            own.must_save = true;
        });
    }

    /// Checks that a restart could read the file. The file is optional, so it may be missing. Blocks.
    pub(crate) fn verify(&self) -> Result<(), Error> {
        if !self.disk.exists(&self.path) {
            return Ok(());
        }

        let read = read_uncached(&*self.disk, &self.path).and_then(|bytes| decode(&bytes));
        read.map(drop).map_err(|source| Error {
            path: self.path.clone(),
            source,
        })
    }

    /// Writes the file. Blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let epochs = self.read(Epochs::clone);
        let content = Content {
            version: VERSION,
            checksum: Some(checksum(&epochs)?),
            epochs,
        };
        write_atomic(&*self.disk, &self.path, &serde_json::to_vec(&content)?)
    }

    /// Writes the file after every change that `changes` reports, and every [`PAUSE`] while entries are committed. The saved
    /// commit index reveals a log that has lost its end, so the log's own record of that index is no substitute.
    pub(crate) async fn keep_saved(self: Arc<Self>, mut changes: watch::Receiver<()>) {
        let mut saved = None;
        loop {
            let has_changed = timeout(PAUSE, changes.changed()).await.is_ok();
            let committed = self.read(Epochs::last_committed);
            if !has_changed && committed == saved {
                continue;
            }
            agent_env::simulate_sync_delay(&*self.disk).await;
            let store = self.clone();
            let written = run_blocking(self.disk.wants_threads(), move || store.save()).await;
            match written.flatten() {
                Ok(()) => saved = committed,
                Err(error) => {
                    // Debug level is enough, because the Raft log reports a full or broken disk.
                    tracing::debug!(target: "raft", "cannot write {}, will retry: {error}", self.path.display());
                    sleep(PAUSE).await;
                    changes.mark_changed();
                }
            }
        }
    }
}

fn checksum(epochs: &Epochs) -> io::Result<u32> {
    Ok(crc32c::crc32c(&serde_json::to_vec(epochs)?))
}

fn decode(bytes: &[u8]) -> io::Result<Epochs> {
    if let Some(version) = newer_json_version(bytes, VERSION) {
        let text = format!("format version {version} is newer than this binary supports");
        return Err(io::Error::other(text));
    }

    let content: Content = serde_json::from_slice(bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    let actual = checksum(&content.epochs)?;
    if content.checksum.is_some_and(|stored| stored != actual) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "wrong checksum"));
    }
    Ok(content.epochs)
}
