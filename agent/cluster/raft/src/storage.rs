//! Opens a server's `raft/` directory, and repairs what its intact files allow (safety rule 26).
//!
//! | damaged | replaced by |
//! | --- | --- |
//! | log records that the snapshot covers | a new segment with the entries after the snapshot |
//! | the newest snapshot | the snapshot before it, or none, if the log has all entries since |
//! | the identity or its checksum | the IDs in the Raft configuration and the state |
//! | the epochs | an empty list, which fills from the log and from other servers |
//!
//! The whole directory is verified before anything is written, so data that cannot be repaired is never modified. Only a
//! `peers.json` that is written by hand gives up the entries after other damage to the log.

use std::io;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use super::consensus::StartError;
use super::epochs::Epochs;
use super::epochs::store::EpochStore;
use super::identity::{self, Evidence, Identity};
use super::log::{self, FoundLog, LogStore, SalvagedLog};
use super::recovery::{self, Replayed};
use super::snapshot::{self, SnapshotFile, SnapshotStore};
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
    /// The damage that was found and repaired.
    pub(super) repaired: Vec<String>,
}

/// A snapshot and a log that together have every entry.
struct Entries {
    snapshot: Option<SnapshotFile>,
    log: Log,
    /// A damaged snapshot that is newer than `snapshot`.
    damaged_snapshot: Option<snapshot::Name>,
}

enum Log {
    Intact(FoundLog),
    Salvaged(SalvagedLog),
}

impl Log {
    fn intact_part(&self) -> &FoundLog {
        match self {
            Self::Intact(log) => log,
            Self::Salvaged(log) => log.intact_part(),
        }
    }
}

impl Storage {
    /// Opens the data of the node `node_id` in `directory`, and creates what is absent.
    pub(super) fn open(env: &Env, directory: &Path, node_id: Uuid) -> Result<Self, StartError> {
        let created = env.disk.create_dir_all(directory);
        created.map_err(|source| StartError::CreateFolder {
            path: directory.to_owned(),
            source,
        })?;

        let mut repaired = Vec::new();
        let snapshots = SnapshotStore::open(env.disk.clone(), &directory.join(SNAPSHOTS))?;
        let entries = match Entries::read(env, directory, &snapshots, &mut repaired) {
            Err(StartError::Log(damage))
                if may_salvage(&damage)
                    && recovery::is_forced(env, directory)
                    && recovery::cut_at_damage(env, &directory.join(LOG), &snapshots)? =>
            {
                Entries::read(env, directory, &snapshots, &mut repaired)?
            }
            read => read?,
        };
        entries.check_complete(env, directory)?;

        let has_data =
            entries.log.intact_part().has_vote_or_entries() || entries.snapshot.is_some();
        let epochs = match EpochStore::open(env.disk.clone(), directory, has_data) {
            Err(damage) if damage.is_damage() => {
                repaired.push(damage.to_string());
                // The file is replaced in the background.
                EpochStore::open(env.disk.clone(), directory, false)?
            }
            opened => opened?,
        };

        // The identity comes last, because opening it may write.
        let identity = match Identity::open(env, directory, has_data) {
            Err(damage) if damage.is_damage() => {
                let evidence = entries.identity_evidence(env, node_id);
                match evidence.map_err(StartError::Replay)? {
                    Some(evidence) if identity::rebuild(env, directory, &evidence)? => {}
                    _ => return Err(damage.into()),
                }
                repaired.push(damage.to_string());
                Identity::open(env, directory, has_data)?
            }
            opened => opened?,
        };

        if let Some(name) = entries.damaged_snapshot {
            snapshots.remove(name)?;
        }
        let log = match entries.log {
            Log::Intact(log) => log,
            Log::Salvaged(log) => {
                log.rewrite(identity.raft_id(), epochs.read(Epochs::last_term))?
            }
        };

        let log = log.start()?;
        snapshots.may_remove(log.spares());
        Ok(Self {
            log,
            snapshots: Arc::new(snapshots),
            identity: Arc::new(identity),
            epochs: Arc::new(epochs),
            has_data,
            repaired,
        })
    }
}

impl Entries {
    /// Verifies the newest snapshot and the log. If one is damaged and the other makes up for it, adds the damage to `repaired`.
    fn read(
        env: &Env,
        directory: &Path,
        snapshots: &SnapshotStore,
        repaired: &mut Vec<String>,
    ) -> Result<Self, StartError> {
        let mut options = log::Options {
            nonce: env.random.next_u64(),
            ..log::Options::default()
        };
        if !env.disk.wants_threads() {
            // The disk is simulated in memory, so keep few spare files.
            options.spare_segments = 1;
        }
        let log_directory = directory.join(LOG);

        let mut names = snapshots.names()?;
        let newest = names.pop();
        let snapshot = newest.map(|name| snapshots.verify(name)).transpose();
        let log = FoundLog::read(env.disk.clone(), &log_directory, options.clone());

        match (newest, snapshot, log) {
            (_, Ok(snapshot), Ok(log)) => Ok(Self {
                snapshot,
                log: Log::Intact(log),
                damaged_snapshot: None,
            }),
            (Some(name), Ok(snapshot), Err(damage)) if may_salvage(&damage) => {
                let covered = name.last_entry();
                let log = SalvagedLog::read(env.disk.clone(), &log_directory, options, covered)?;
                let Some(log) = log else {
                    return Err(damage.into());
                };
                repaired.push(damage.to_string());
                Ok(Self {
                    snapshot,
                    log: Log::Salvaged(log),
                    damaged_snapshot: None,
                })
            }
            // A recovery's snapshot has a configuration that no entry has. But the log then lacks that snapshot's last entry.
            (Some(name), Err(damage), Ok(log))
                if damage.is_damage() && log.contains(name.last_entry()) =>
            {
                let older = names.pop();
                if older.map(snapshot::Name::last_entry) < log.purged() {
                    return Err(damage.into());
                }
                repaired.push(damage.to_string());
                Ok(Self {
                    snapshot: older.map(|name| snapshots.verify(name)).transpose()?,
                    log: Log::Intact(log),
                    damaged_snapshot: Some(name),
                })
            }
            (_, Err(error), _) => Err(error.into()),
            (_, _, Err(error)) => Err(error.into()),
        }
    }

    /// Checks that neither the log nor its snapshot is missing.
    fn check_complete(&self, env: &Env, directory: &Path) -> Result<(), StartError> {
        let log = self.log.intact_part();
        let meta = self.snapshot.as_ref().map(SnapshotFile::meta);
        let in_snapshot = meta.and_then(|meta| meta.last_log_id.map(LogId::from));
        if let Some(purged) = log.purged()
            && in_snapshot.is_none_or(|last| last.index < purged.index)
        {
            return Err(StartError::MissingSnapshot {
                directory: directory.join(SNAPSHOTS),
                index: purged.index,
            });
        }

        // A missing log is allowed if `peers.json` exists: a damaged log is then replaced by a snapshot.
        if meta.is_some() && !log.exists() && !recovery::is_requested(env, directory) {
            return Err(StartError::MissingLog(directory.join(LOG)));
        }
        Ok(())
    }

    /// Applies all entries, to learn the cluster ID and the Raft ID of the node. Returns `None` if either is unknown.
    fn identity_evidence(&self, env: &Env, node_id: Uuid) -> io::Result<Option<Evidence>> {
        let log = self.log.intact_part();
        let mut replayed = Replayed::of_snapshot(self.snapshot.as_ref(), env.disk.wants_threads())?;
        loop {
            let entries = log.entries_from(replayed.next_index())?;
            if entries.is_empty() {
                break;
            }
            replayed.apply(entries)?;
        }

        let mut peers = replayed.membership.nodes();
        let own = peers.find(|(_, peer)| peer.node_id == node_id);
        let ids = replayed.store.cluster_id().zip(own);
        Ok(ids.map(|(cluster, (listed_id, _))| Evidence {
            cluster,
            listed_id: *listed_id,
            voted_for: log.vote().map(|vote| vote.leader_id.voted_for),
        }))
    }
}

/// Whether a snapshot may make up for this error. Salvaging files of two ages would silently undo the restore of a backup.
fn may_salvage(error: &log::Error) -> bool {
    error.is_damage() && !matches!(error, log::Error::Outdated { .. })
}
