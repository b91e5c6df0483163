use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use openraft::RaftSnapshotBuilder as _;
use openraft::storage::RaftStateMachine as _;
use parking_lot::Mutex;

use super::*;
use crate::SharedStore;
use crate::epochs::store::EpochStore;
use crate::state_machine::StateMachine;
use agent_env::{Disk, File, MemoryDisk};
use agent_state::Store;

/// Error numbers of Linux.
pub(crate) const EIO: i32 = 5;
pub(crate) const EMFILE: i32 = 24;
pub(crate) const ENOSPC: i32 = 28;

/// A disk on which one kind of operation fails.
#[derive(Clone)]
pub(crate) struct FailingDisk {
    pub(crate) memory: MemoryDisk,
    pub(crate) wants_threads: bool,
    failing: Arc<Mutex<Option<(&'static str, i32)>>>,
}

impl FailingDisk {
    pub(crate) fn new() -> Self {
        Self {
            memory: MemoryDisk::new(),
            wants_threads: false,
            failing: Arc::default(),
        }
    }

    /// Lets the method of [`Disk`] with this name fail from now on.
    pub(crate) fn fail(&self, operation: &'static str, errno: i32) {
        *self.failing.lock() = Some((operation, errno));
    }

    pub(crate) fn recover(&self) {
        *self.failing.lock() = None;
    }

    fn unless_failing(&self, operation: &str) -> io::Result<&MemoryDisk> {
        match *self.failing.lock() {
            Some((failing, errno)) if failing == operation => {
                Err(io::Error::from_raw_os_error(errno))
            }
            _ => Ok(&self.memory),
        }
    }
}

impl Disk for FailingDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.memory.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.unless_failing("read_dir")?.read_dir(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.memory.exists(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.unless_failing("open")?.open(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.unless_failing("create")?.create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.unless_failing("rename")?.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.unless_failing("remove_file")?.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.unless_failing("sync_dir")?.sync_dir(path)
    }

    fn wants_threads(&self) -> bool {
        self.wants_threads
    }
}

const FOLDER: &str = "/snapshots";

fn state_machine(disk: &FailingDisk) -> StateMachine {
    let snapshots = SnapshotStore::open(Arc::new(disk.clone()), Path::new(FOLDER)).unwrap();
    let shared = SharedStore::new(Store::default());
    let epochs = EpochStore::open(Arc::new(disk.clone()), Path::new("/"), false).unwrap();
    StateMachine::new(Arc::new(shared), Arc::new(snapshots), Arc::new(epochs), 1)
}

/// Runs `work` on a disk that recovers after a minute.
async fn with_recovery<T>(disk: &FailingDisk, work: impl Future<Output = T>) -> T {
    let recovery = async {
        tokio::time::sleep(Duration::from_secs(60)).await;
        disk.recover();
    };
    tokio::join!(work, recovery).0
}

#[tokio::test(start_paused = true)]
async fn saving_and_opening_a_snapshot_are_retried_after_a_shortage_without_leftover_files() {
    for (operation, errno) in [
        ("create", EMFILE),
        ("create", ENOSPC),
        ("rename", ENOSPC),
        ("sync_dir", EMFILE),
        ("read_dir", EMFILE),
        ("open", EMFILE),
    ] {
        let disk = FailingDisk::new();
        let mut machine = state_machine(&disk);
        let mut builder = machine.get_snapshot_builder().await;
        disk.fail(operation, errno);
        let built = with_recovery(&disk, builder.build_snapshot()).await;
        assert!(built.is_ok(), "{operation}");
        disk.fail(operation, errno);
        let current = with_recovery(&disk, machine.get_current_snapshot()).await;
        assert!(current.is_ok_and(|found| found.is_some()), "{operation}");
        disk.memory.crash(agent_env::Keep::Nothing);
        let files = disk.read_dir(Path::new(FOLDER)).unwrap();
        assert_eq!(files.len(), 1, "{operation}: {files:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_sync_of_the_snapshot_directory_is_fatal() {
    for errno in [EIO, ENOSPC] {
        let disk = FailingDisk::new();
        let mut builder = state_machine(&disk).get_snapshot_builder().await;
        disk.fail("sync_dir", errno);
        assert!(
            with_recovery(&disk, builder.build_snapshot())
                .await
                .is_err()
        );
    }
}
