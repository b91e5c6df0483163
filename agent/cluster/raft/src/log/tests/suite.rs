//! openraft's conformance suite for log stores, with a minimal state machine.

use futures::TryStreamExt as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftSnapshotBuilder, Snapshot, StorageError};
use tempfile::TempDir;

use super::*;
use crate::types::{SnapshotMeta, StoredMembership};
use agent_env::RealDisk;
use agent_state::Outcome;

#[derive(Clone, Default)]
struct Machine {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Arc<Mutex<Option<SnapshotMeta>>>,
}

type MachineSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, ()>;

fn snapshot(meta: SnapshotMeta) -> MachineSnapshot {
    Snapshot { meta, snapshot: () }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<MachineSnapshot> {
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        *self.snapshot.lock() = Some(meta.clone());
        Ok(snapshot(meta))
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            if let Some(membership) = entry.get_membership() {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(Outcome::Done);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, _: ()) -> io::Result<()> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        *self.snapshot.lock() = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<MachineSnapshot>> {
        Ok(self.snapshot.lock().clone().map(snapshot))
    }
}

/// Options with many small segments and no cache.
fn small_options() -> Options {
    Options {
        cache_bytes: 0,
        ..options(1024)
    }
}

/// The disk of the log store. One type for both, so that the suite is compiled only once.
enum On {
    MemoryDisk,
    RealDisk,
}

impl StoreBuilder<TypeConfig, LogStore, Machine, Option<TempDir>> for On {
    async fn build(
        &self,
    ) -> Result<(Option<TempDir>, LogStore, Machine), StorageError<TypeConfig>> {
        match self {
            Self::MemoryDisk => {
                let store = open(&MemoryDisk::new(), &small_options());
                Ok((None, store.unwrap(), Machine::default()))
            }
            Self::RealDisk => {
                let folder = tempfile::tempdir().unwrap();
                let path = folder.path().join("wal");
                let store = LogStore::open(Arc::new(RealDisk), &path, small_options());
                Ok((Some(folder), store.unwrap(), Machine::default()))
            }
        }
    }
}

#[test]
fn openraft_suite_passes_in_memory() {
    run(Suite::test_all(On::MemoryDisk)).unwrap();
}

#[test]
#[ignore = "make test-e2e"]
fn openraft_suite_passes_on_a_real_disk() {
    run(Suite::test_all(On::RealDisk)).unwrap();
}
