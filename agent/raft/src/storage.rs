//! Opens a server's `raft/` directory. The whole directory is verified before anything is written, so damaged data is never
//! modified.

use std::path::Path;
use std::sync::Arc;

use super::consensus::StartError;
use super::epochs::store::EpochStore;
use super::identity::Identity;
use super::log::{self, FoundLog, LogStore};
use super::recovery;
use super::snapshot::{Meta, SnapshotStore};
use super::types::LogId;
use agent_env::Env;

/// Directory of the log, within `raft/`.
pub(crate) const LOG: &str = "wal";

/// Directory of the snapshots, within `raft/`.
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// The open data of a server.
pub(super) struct Storage {
    pub(super) log: LogStore,
    pub(super) snapshots: Arc<SnapshotStore>,
    pub(super) identity: Arc<Identity>,
    pub(super) epochs: Arc<EpochStore>,
    /// Whether there is a vote, an entry or a snapshot. Other servers may then rely on this server's data.
    pub(super) has_data: bool,
}

impl Storage {
    /// Opens the data in `directory`, and creates what is absent.
    pub(super) fn open(env: &Env, directory: &Path) -> Result<Self, StartError> {
        let created = env.disk.create_dir_all(directory);
        created.map_err(|source| StartError::CreateFolder {
            path: directory.to_owned(),
            source,
        })?;

        let snapshots = SnapshotStore::open(env.disk.clone(), &directory.join(SNAPSHOTS))?;
        let snapshot = snapshots.reopen_newest()?;
        // Verify the whole snapshot now, because a server can only heal from damage that it finds before Raft starts.
        if let Some(file) = &snapshot {
            file.read().try_for_each(|section| section.map(drop))?;
        }

        let mut options = log::Options {
            nonce: env.random.next_u64(),
            ..log::Options::default()
        };
        if !env.disk.wants_threads() {
            // The disk is simulated in memory, so keep few spare files.
            options.spare_segments = 1;
        }
        let log = FoundLog::read(env.disk.clone(), &directory.join(LOG), options)?;
        let meta = snapshot.as_ref().map(|file| file.meta());
        check_complete(env, directory, &log, meta)?;

        let has_data = log.has_vote_or_entries() || snapshot.is_some();
        let epochs = EpochStore::open(env.disk.clone(), directory, has_data)?;
        let identity = Identity::open(env, directory, has_data)?;

        let log = log.start()?;
        snapshots.may_remove(log.spares());
        Ok(Self {
            log,
            snapshots: Arc::new(snapshots),
            identity: Arc::new(identity),
            epochs: Arc::new(epochs),
            has_data,
        })
    }
}

/// Checks that neither the log nor its snapshot is missing.
fn check_complete(
    env: &Env,
    directory: &Path,
    log: &FoundLog,
    snapshot: Option<&Meta>,
) -> Result<(), StartError> {
    let in_snapshot = snapshot.and_then(|meta| meta.last_log_id.map(LogId::from));
    if let Some(purged) = log.purged()
        && in_snapshot.is_none_or(|last| last.index < purged.index)
    {
        return Err(StartError::MissingSnapshot {
            directory: directory.join(SNAPSHOTS),
            index: purged.index,
        });
    }

    // A missing log is allowed if `peers.json` exists: the last resort for a damaged log is to delete it and recover from the
    // snapshot.
    if snapshot.is_some() && !log.exists() && !recovery::is_requested(env, directory) {
        return Err(StartError::MissingLog(directory.join(LOG)));
    }
    Ok(())
}
