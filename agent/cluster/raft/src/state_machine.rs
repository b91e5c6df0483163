//! The state machine that openraft drives: an adapter for [`Store`].

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use futures::{Stream, StreamExt as _};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, RaftSnapshotBuilder};
use tokio::sync::watch;

use super::TypeConfig;
use super::blocking::run_blocking;
use super::codec::WireSnapshotMeta;
use super::epochs::Incarnation;
use super::epochs::store::EpochStore;
use super::shortage::{self, Retries};
use super::snapshot::{Meta, SnapshotFile, SnapshotStore, Staged};
use super::types::{LogId, SnapshotMeta, StoredMembership};
use crate::SharedStore;
use agent_state::{
    DecodeError, DecodedKeys, KeyTable, Outcome, Stamped, Store, StoreDecoder, WriteId,
};

/// Maximum number of entries applied before the new state is published and the writers are answered.
const BATCH: usize = 256;

/// Size in bytes up to which a snapshot is loaded by one thread. A second thread costs some memory, even after it has ended.
const ONE_THREAD_BYTES_MAX: u64 = 1024 * 1024;

/// Maximum number of decoded snapshot sections that wait for their keys to be added to the key table.
const DECODED_SECTIONS_MAX: usize = 2;

/// A snapshot: its metadata, and where its content is.
pub(super) struct Snapshot {
    pub(super) meta: WireSnapshotMeta,
    pub(super) content: Content,
}

/// Where the content of a snapshot is.
pub(super) enum Content {
    /// One of this server's saved snapshots.
    Saved(SnapshotFile),
    /// Received and verified, but not yet published as one of this server's snapshots.
    Received(Box<Received>),
    /// This server's newest snapshot is damaged, and is about to be replaced.
    Unreadable,
}

/// A snapshot that was received and verified. See [`Content::Received`].
pub(super) struct Received {
    pub(super) staged: Staged,
    pub(super) store: Store,
}

/// Applies committed entries to the shared store.
pub(super) struct StateMachine {
    shared: Arc<SharedStore>,
    snapshots: Arc<SnapshotStore>,
    applied: Applied,
    epochs: Arc<EpochStore>,
    /// Changes of the epochs that the store's leaderships do not reflect yet.
    epoch_changes: watch::Receiver<()>,
    incarnation: Incarnation,
}

/// The last applied entry and configuration.
#[derive(Debug, Clone, Default)]
struct Applied {
    last: Option<LogId>,
    membership: StoredMembership,
}

impl StateMachine {
    /// Starts from the newest snapshot; openraft then applies the entries after it.
    pub(super) fn new(
        shared: Arc<SharedStore>,
        snapshots: Arc<SnapshotStore>,
        epochs: Arc<EpochStore>,
        incarnation: Incarnation,
    ) -> Self {
        Self {
            epoch_changes: epochs.watch(),
            epochs,
            incarnation,
            shared,
            snapshots,
            applied: Applied::default(),
        }
    }

    /// Tells a store who wrote the entries that it has applied.
    fn set_leaderships(&mut self, store: &mut Store) {
        self.epoch_changes.mark_unchanged();
        if let Some(last) = self.applied.last {
            let leaderships = self
                .epochs
                .read(|epochs| epochs.leaderships(last.into(), self.incarnation));
            store.set_leaderships(leaderships);
        }
    }
}

/// Applies one entry. Returns its responder, if any, and its outcome.
async fn apply_one(
    store: &mut Store,
    applied: &mut Applied,
    (entry, responder): EntryResponder<TypeConfig>,
    threads: bool,
    was_slow: &mut bool,
) -> io::Result<(Option<ApplyResponder<TypeConfig>>, Outcome)> {
    debug_assert_eq!(
        entry.log_id.index,
        applied.last.map_or(0, |last| last.index + 1),
        "entries are applied once and in order"
    );
    applied.last = Some(entry.log_id);
    let outcome = match entry.payload {
        EntryPayload::Blank => {
            store.advance(entry.log_id.index);
            Outcome::Done
        }
        EntryPayload::Membership(membership) => {
            applied.membership = StoredMembership::new(Some(entry.log_id), membership);
            store.advance(entry.log_id.index);
            Outcome::Done
        }
        EntryPayload::Normal(payload) => {
            // The leader has checked these bytes, so the log is damaged or was written by a newer version. Skipping the
            // entry would make the servers' states differ.
            let (stamped, write) = Stamped::decode_entry(&payload.0).map_err(|error| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("log entry {}: {error}", entry.log_id.index),
                )
            })?;
            if store.is_slow(&stamped.command) {
                *was_slow = true;
                apply_blocking(store, entry.log_id.index, stamped, write, threads).await?
            } else {
                store.apply_once(entry.log_id.index, &stamped, write)
            }
        }
    };
    Ok((responder, outcome))
}

/// Applies a command that may take seconds, off the thread that answers heartbeats.
async fn apply_blocking(
    store: &mut Store,
    index: u64,
    stamped: Stamped,
    write: Option<WriteId>,
    threads: bool,
) -> io::Result<Outcome> {
    let mut changed = std::mem::take(store);
    let (changed, outcome) = run_blocking(threads, move || {
        let outcome = changed.apply_once(index, &stamped, write);
        (changed, outcome)
    })
    .await?;
    *store = changed;
    Ok(outcome)
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut batches = entries.ready_chunks(BATCH);
        // An error below can leave `applied` ahead of the published store. That is harmless: the error stops Raft, so no snapshot
        // is built afterwards.
        while let Some(batch) = batches.next().await {
            let applied = &mut self.applied;
            let leader_before = applied.last.map(|id| id.leader_id);
            let before = self.shared.load();
            let mut was_slow = false;
            let mut store = Store::clone(&before);
            let threads = self.snapshots.wants_threads();
            let mut answers = Vec::with_capacity(batch.len());
            let last = batch.len() - 1;
            for (position, entry) in batch.into_iter().enumerate() {
                let entry = entry?;
                let id = entry.0.log_id;
                // The epochs only need the first and last entry of each term.
                if position == last
                    || applied
                        .last
                        .is_none_or(|previous| previous.leader_id != id.leader_id)
                {
                    self.epochs.record_applied(applied.last, id);
                }
                answers.push(apply_one(&mut store, applied, entry, threads, &mut was_slow).await?);
                if let Some(cluster) = store.take_restored_from() {
                    self.epochs.record_restore(id.index, cluster);
                }
            }

            let has_new_leader = applied.last.map(|id| id.leader_id) != leader_before;
            if has_new_leader || self.epoch_changes.has_changed().unwrap_or(false) {
                self.set_leaderships(&mut store);
            }
            self.shared.publish(&mut store);
            // Answer only after the state is published, so that a client can read its own write.
            for (responder, outcome) in answers {
                if let Some(responder) = responder {
                    responder.send(outcome);
                }
            }
            if was_slow {
                // Drop the old store on another thread: freeing the data that a slow command removed takes about as long as the
                // command.
                run_blocking(threads, move || drop(before)).await?;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            store: Some(self.shared.load()),
            applied: self.applied.clone(),
            snapshots: self.snapshots.clone(),
            stop: Arc::default(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Snapshot,
    ) -> io::Result<()> {
        debug_assert!(
            self.applied.last.map(|id| id.index) <= meta.last_log_id.map(|id| id.index),
            "a snapshot never undoes applied entries: {:?} after {:?}",
            meta.last_log_id,
            self.applied.last
        );

        let threads = self.snapshots.wants_threads();
        let (staged, mut store) = match snapshot.content {
            Content::Received(received) => (Some(received.staged), received.store),
            // At start, openraft installs the snapshot that is already on disk.
            Content::Saved(file) => (
                None,
                run_blocking(threads, move || load(&file, threads)).await??,
            ),
            Content::Unreadable => return Err(io::ErrorKind::InvalidData.into()),
        };

        if let Some(staged) = staged {
            self.snapshots.simulate_sync_delay().await;
            shortage::publish(staged, threads).await?;
        }
        self.applied = Applied {
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        if let Some(last) = meta.last_log_id {
            self.epochs.record_applied(None, last);
        }
        self.set_leaderships(&mut store);

        let before = self.shared.load();
        self.shared.replace(&mut store);
        // Free the old state on another thread, because freeing a large state is slow.
        run_blocking(threads, move || drop(before)).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<TypeConfig, Snapshot>>> {
        let file = match shortage::latest(&self.snapshots).await {
            Ok(Some(file)) => file,
            Ok(None) => return Ok(None),
            // Return a placeholder, so that the follower waits for the repair. An error would stop this server, although its
            // state in memory is intact.
            Err(_) if self.applied.last.is_some() => return Ok(Some(self.unreadable_snapshot())),
            Err(error) => return Err(error),
        };
        let meta = file.meta().to_raft().map_err(io::Error::other)?;
        let snapshot = Snapshot {
            meta: wire_meta(file.meta()),
            content: Content::Saved(file),
        };
        Ok(Some(SnapshotOf::<TypeConfig, Snapshot> { meta, snapshot }))
    }
}

impl StateMachine {
    /// Returns a placeholder snapshot that cannot be sent, so that openraft asks again later.
    fn unreadable_snapshot(&self) -> SnapshotOf<TypeConfig, Snapshot> {
        self.snapshots.record_read_failure();
        let meta = SnapshotMeta {
            last_log_id: self.applied.last,
            last_membership: self.applied.membership.clone(),
        };
        let snapshot = Snapshot {
            meta: WireSnapshotMeta::from(&meta),
            content: Content::Unreadable,
        };
        SnapshotOf::<TypeConfig, Snapshot> { meta, snapshot }
    }
}

/// The part of a snapshot's metadata that is sent to other servers.
fn wire_meta(meta: &Meta) -> WireSnapshotMeta {
    WireSnapshotMeta {
        last_log_id: meta.last_log_id,
        last_membership: meta.last_membership.clone(),
    }
}

/// Loads the store from a snapshot and verifies every checksum. With `threads`, a large snapshot is loaded by two threads.
pub(super) fn load(file: &SnapshotFile, threads: bool) -> io::Result<Store> {
    let invalid = |error: DecodeError| {
        let why = format!("snapshot {}: {error}", file.path().display());
        io::Error::new(io::ErrorKind::InvalidData, why)
    };
    let mut decoder = StoreDecoder::default();
    let mut table = KeyTable::default();
    let decoded = file.read().map(|section| -> io::Result<DecodedKeys> {
        let section = section.map_err(io::Error::from)?;
        decoder.decode(&section).map_err(invalid)
    });

    if threads && file.size_bytes() > ONE_THREAD_BYTES_MAX {
        let has_thread = std::thread::scope(|scope| {
            let (sender, receiver) = mpsc::sync_channel(DECODED_SECTIONS_MAX);
            let thread = std::thread::Builder::new().name("snapshot-keys".to_owned());
            let add = || receiver.into_iter().for_each(|keys| table.add(keys));
            if thread.spawn_scoped(scope, add).is_err() {
                return Ok(false);
            }
            for keys in decoded {
                sender.send(keys?).map_err(io::Error::other)?;
            }
            // Returning drops the sender, which ends the second thread and lets the thread scope finish.
            io::Result::Ok(true)
        })?;
        if !has_thread {
            return load(file, false);
        }
    } else {
        for keys in decoded {
            table.add(keys?);
        }
    }
    decoder.finish(table).map_err(invalid)
}

/// Writes a snapshot of `store`. Stops with an error when `stop` is set.
pub(super) fn save(
    snapshots: &SnapshotStore,
    meta: &SnapshotMeta,
    store: &Store,
    stop: &AtomicBool,
) -> io::Result<SnapshotFile> {
    Ok(stage(snapshots, meta, store, stop)?.publish()?)
}

/// Like [`save`], but does not publish the snapshot.
fn stage(
    snapshots: &SnapshotStore,
    meta: &SnapshotMeta,
    store: &Store,
    stop: &AtomicBool,
) -> io::Result<Staged> {
    // The cluster id, so that the file alone tells which cluster it is from.
    let cluster = store
        .cluster_id()
        .map_or_else(Vec::new, |id| id.as_bytes().to_vec());
    let mut writer = snapshots.writer(&Meta::new(meta, cluster))?;
    store.encode_pieces(|section| {
        if stop.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        writer.push(&section).map_err(io::Error::from)
    })?;
    Ok(writer.stage()?)
}

/// Writes a snapshot of a frozen state while writes continue. Stops soon after it is dropped.
pub(super) struct Builder {
    /// The state to save. It is moved to the saving thread and dropped there, because it may hold the last reference to data that
    /// was overwritten meanwhile, and freeing that data is slow.
    store: Option<Arc<Store>>,
    applied: Applied,
    snapshots: Arc<SnapshotStore>,
    stop: Arc<AtomicBool>,
}

impl Drop for Builder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, Snapshot>> {
        let meta = SnapshotMeta {
            last_log_id: self.applied.last,
            last_membership: self.applied.membership.clone(),
        };
        let mut retries = Retries::of("take a snapshot");
        let file = loop {
            let snapshots = self.snapshots.clone();
            let stop = self.stop.clone();
            let meta = meta.clone();
            let store = self.store.take().ok_or(io::ErrorKind::NotFound)?;
            let threads = snapshots.wants_threads();
            snapshots.simulate_sync_delay().await;
            let saved = run_blocking(threads, move || {
                stage(&snapshots, &meta, &store, &stop).map_err(|error| (error, store))
            });
            match saved.await? {
                Ok(staged) => break shortage::publish(staged, threads).await?,
                // A snapshot can wait, so resource exhaustion does not stop the server. Each attempt writes a new file.
                Err((error, store)) => match shortage::of_temporary_file(&error) {
                    Some(shortage) => {
                        self.store = Some(store);
                        retries.pause(shortage, error).await;
                    }
                    None => return Err(error),
                },
            }
        };
        Ok(SnapshotOf::<TypeConfig, Snapshot> {
            snapshot: Snapshot {
                meta: WireSnapshotMeta::from(&meta),
                content: Content::Saved(file),
            },
            meta,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use agent_env::{Disk, MemoryDisk};
    use agent_state::{Command, KvCommand, KvOp, KvWrite};

    use super::*;

    /// Keys with values of 4 KB, so that there are several sections.
    fn store(keys: u64) -> Store {
        let mut store = Store::default();
        for number in 1..=keys {
            let write = KvWrite {
                value: vec![b'x'; 4096].into(),
                flags: number,
            };
            let command = Command::Kv(KvCommand {
                key: format!("key/{number}"),
                op: KvOp::Set(write),
            });
            store.apply(
                number,
                &Stamped {
                    unix_ms: 1,
                    command,
                },
            );
        }
        store
    }

    #[test]
    fn loading_with_two_threads_gives_the_same_result_as_with_one() {
        let disk = MemoryDisk::new();
        let snapshots = SnapshotStore::open(Arc::new(disk.clone()), Path::new("/data")).unwrap();
        let store = store(600);
        let never = AtomicBool::new(false);
        let file = save(&snapshots, &SnapshotMeta::default(), &store, &never).unwrap();
        assert!(file.size_bytes() > 2 * ONE_THREAD_BYTES_MAX);
        assert!(load(&file, false).unwrap() == store);
        assert!(load(&file, true).unwrap() == store);

        // Damage the file near its end, when the second thread is already working.
        let content = disk.open(file.path()).unwrap();
        content
            .write_all_at(b"damaged", file.size_bytes() - 300_000)
            .unwrap();
        let error = |threads| load(&file, threads).err().map(|error| error.to_string());
        assert!(error(true).is_some_and(|text| text.contains("checksum mismatch")));
        assert_eq!(error(true), error(false));
    }
}
