//! The epochs of this server, shared by its tasks and kept in `raft/epochs.json`.
//!
//! Nothing waits for the file. One that lags behind says less, but nothing false.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{Epochs, Fork};
use crate::blocking::run_blocking;
use crate::types::LogId;
use agent_env::{Disk, write_atomic};

const FILE: &str = "epochs.json";

/// Version of the file's format.
const VERSION: u32 = 1;

/// Pause after a failed write, and the time without a commit after which the last one is saved.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    epochs: Epochs,
}

/// The file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot read {path}: {source}; if it is damaged, move it aside, and this server fetches its content from the other servers"
)]
pub struct Error {
    path: PathBuf,
    source: io::Error,
}

/// The epochs of this server.
pub(crate) struct EpochStore {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    epochs: Mutex<Epochs>,
    /// Notified of changes that must be saved.
    changed: watch::Sender<()>,
}

impl EpochStore {
    /// Reads the file in `folder`. Without Raft data, a file is that of an earlier log, and is ignored.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        has_raft_data: bool,
    ) -> Result<Self, Error> {
        let path = folder.join(FILE);
        let epochs = match has_raft_data && disk.exists(&path) {
            true => read(&*disk, &path).map_err(|source| Error {
                path: path.clone(),
                source,
            })?,
            false => Epochs::default(),
        };
        Ok(Self {
            disk,
            path,
            epochs: Mutex::new(epochs),
            changed: watch::Sender::new(()),
        })
    }

    /// The current list.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Epochs> {
        self.epochs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the list. `edit` returns whether the file must be written.
    pub(crate) fn change(&self, edit: impl FnOnce(&mut Epochs) -> bool) {
        if edit(&mut self.lock()) {
            self.changed.send_replace(());
        }
    }

    /// Watches for changes other than more entries of a known term.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Records that the state machine has applied `entry`, which follows `previous`.
    pub(crate) fn record_applied(&self, previous: Option<LogId>, entry: LogId) {
        self.change(|epochs| {
            // A recovered server may have applied entries that were never committed. They become part of the history
            // only if the next leader builds on them.
            if epochs.is_recovering() && entry.leader_id.term < epochs.recovery_term() {
                return false;
            }
            if let Some(previous) = previous.filter(|id| id.leader_id != entry.leader_id) {
                epochs.record_committed(previous.into());
            }
            epochs.record_committed(entry.into())
        });
    }

    /// Records that the entry at `index` has restored a snapshot of another cluster.
    pub(crate) fn record_restore(&self, index: u64, cluster: Uuid) {
        self.change(|epochs| {
            epochs.record_restore(index, cluster);
            true
        });
    }

    /// Adds what another server knows.
    ///
    /// # Errors
    /// That server has another history. Nothing has changed then.
    pub(crate) fn merge(&self, theirs: &Epochs) -> Result<(), Fork> {
        let mut own = self.lock();
        let merged = own.merged(theirs)?;
        if merged.differs_in_substance(&own) {
            self.changed.send_replace(());
        }
        *own = merged;
        Ok(())
    }

    /// Writes the file.
    pub(crate) fn save(&self) -> io::Result<()> {
        let content = Content {
            version: VERSION,
            epochs: self.lock().clone(),
        };
        write_atomic(&*self.disk, &self.path, &serde_json::to_vec(&content)?)
    }

    /// Writes the file after every change that `changes` reports, and when commits have ended: the log records a commit
    /// only with the next entry.
    pub(crate) async fn keep_saved(self: Arc<Self>, mut changes: watch::Receiver<()>) {
        let mut saved = self.lock().last_committed();
        loop {
            let before = self.lock().last_committed();
            let has_changed = timeout(PAUSE, changes.changed()).await.is_ok();
            let committed = self.lock().last_committed();
            if !has_changed && (committed != before || committed == saved) {
                continue;
            }
            agent_env::simulate_sync_delay(&*self.disk).await;
            let store = self.clone();
            let written = run_blocking(self.disk.wants_threads(), move || store.save()).await;
            match written.flatten() {
                Ok(()) => saved = committed,
                Err(error) => {
                    // The log reports a full or broken disk.
                    tracing::debug!(target: "raft", "cannot write {}, will retry: {error}", self.path.display());
                    sleep(PAUSE).await;
                    changes.mark_changed();
                }
            }
        }
    }
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Epochs> {
    let content: Content = serde_json::from_slice(&disk.read(path)?)?;
    match content.version {
        VERSION => Ok(content.epochs),
        other => Err(io::Error::other(format!(
            "version {other} is newer than this binary"
        ))),
    }
}
