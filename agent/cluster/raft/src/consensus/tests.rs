use std::ffi::OsString;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;
use uuid::Uuid;

use super::*;
use crate::transport::fake_net::{FakeNet, Server};
use agent_env::{Disk, File, MemoryDisk, SeededRandom, SystemClock};
use agent_state::{Command, KvCommand, KvOp, KvWrite, Stamped, Store};

/// A disk that has no space for snapshots while `full` is set.
#[derive(Default)]
struct SnapshotDisk {
    disk: MemoryDisk,
    full: AtomicBool,
    /// Notified when a snapshot did not fit.
    refused: Notify,
}

impl Disk for SnapshotDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.disk.read_dir(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.disk.exists(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.disk.open(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        if self.full.load(Ordering::Relaxed) && path.starts_with("/raft/snapshots") {
            self.refused.notify_one();
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.disk.create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn wants_threads(&self) -> bool {
        self.disk.wants_threads()
    }
}

fn peer(port: u16) -> PeerNode {
    PeerNode {
        node_id: Uuid::from_u128(port.into()),
        name: format!("n{port}"),
        addr: ([127, 0, 0, 1], port).into(),
    }
}

/// Starts a server without data.
async fn start_empty(disk: Arc<dyn Disk>, options: Options) -> Consensus {
    let env = Env {
        threads: agent_env::Threads::default(),
        clock: Arc::new(SystemClock),
        net: Arc::new(FakeNet::new(Server::Down, Duration::ZERO)),
        disk,
        random: Arc::new(SeededRandom::new(1)),
        process_id: 1,
    };
    let folder = Path::new("/raft");
    let addresses = AddressBook::default();
    let shared = Arc::new(SharedStore::new(Store::default()));
    let versions = Arc::default();
    let metrics = crate::telemetry::test_metrics();
    let started = Consensus::start(&env, folder, options, addresses, versions, shared, metrics);
    started.await.unwrap()
}

/// Starts a server and forms a single-server cluster.
async fn start(disk: Arc<dyn Disk>, options: Options) -> Consensus {
    let consensus = start_empty(disk, options).await;
    let own = consensus.identity().raft_id();
    let form = consensus.form(BTreeMap::from([(own, peer(1))]));
    form.await.unwrap();
    consensus
        .wait_until(|status| (status.is_leader() && status.membership_committed).then_some(()))
        .await;
    consensus
}

#[tokio::test(start_paused = true)]
async fn log_with_few_but_large_entries_is_compacted() {
    let options = Options {
        snapshot_log_bytes: 512 * 1024,
        trailing_log_bytes: Some(0),
        ..Options::with_multiplier(5)
    };
    let consensus = start(Arc::new(MemoryDisk::new()), options).await;
    // Write more than fits into the first log file, which has 1 MiB.
    for _ in 0..40 {
        let write = KvWrite {
            value: vec![b'x'; 40_000].into(),
            flags: 0,
        };
        let command = Command::Kv(KvCommand {
            key: "large".to_owned(),
            op: KvOp::Set(write),
        });
        let stamped = Stamped {
            unix_ms: 0,
            command,
        };
        consensus.propose(stamped.encode(), None).await.unwrap();
    }
    // The only server keeps the log until it has a second snapshot.
    consensus.wait_until(|status| status.snapshot).await;
    consensus
        .set_node(consensus.identity().raft_id(), peer(2))
        .await
        .unwrap();
    consensus.raft.trigger().snapshot().await.unwrap();
    let purged = consensus.wait_until(|status| status.purged);
    let purged = tokio::time::timeout(Duration::from_secs(60), purged).await;
    purged.expect("the log grows for ever");
    consensus.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn learner_is_added_while_an_older_snapshot_is_being_taken() {
    let disk = Arc::new(SnapshotDisk::default());
    let consensus = start(disk.clone(), Options::with_multiplier(5)).await;
    let own = consensus.identity().raft_id();

    // This snapshot captures the current state, and is saved once there is space.
    disk.full.store(true, Ordering::Relaxed);
    consensus.raft.trigger().snapshot().await.unwrap();
    disk.refused.notified().await;
    consensus.set_node(own, peer(2)).await.unwrap();
    disk.full.store(false, Ordering::Relaxed);

    let added = consensus.add_learner(own ^ 1, peer(3));
    let added = tokio::time::timeout(Duration::from_secs(60), added).await;
    added.expect("waits for ever").unwrap();
    let status = consensus.status();
    assert!(status.peers.contains_key(&(own ^ 1)), "{status:?}");
    assert!(status.purged.is_some(), "{status:?}");
    consensus.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn role_watcher_is_woken_by_the_first_heartbeat_but_not_by_the_next() {
    let consensus = start_empty(Arc::new(MemoryDisk::new()), Options::with_multiplier(5)).await;
    let mut status = consensus.watch();
    for is_first in [true, false] {
        let heartbeat = super::openraft_tests::append(0..0);
        consensus
            .raft
            .append_entries(heartbeat)
            .await
            .unwrap()
            .unwrap();
        tokio::time::sleep(Duration::from_millis(60)).await;
        let changed = tokio::time::timeout(Duration::ZERO, status.roles_changed()).await;
        assert_eq!(changed.is_ok(), is_first);
    }
    consensus.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn periodic_scrub_repairs_damage_after_a_day() {
    const HOUR: Duration = Duration::from_secs(3600);
    let disk = Arc::new(MemoryDisk::new());
    let consensus = start(disk.clone(), Options::with_multiplier(5)).await;
    let identity = Path::new("/raft/identity.json");
    let intact = disk.read(identity).unwrap();
    agent_env::write_atomic(&*disk, identity, b"{").unwrap();

    let mut repairs = consensus.watch_repairs();
    for (wait, is_repaired) in [(23 * HOUR, false), (HOUR, true)] {
        tokio::time::advance(wait).await;
        let repair = tokio::time::timeout(Duration::from_secs(60), repairs.changed());
        assert_eq!(repair.await.is_ok(), is_repaired);
    }
    assert_eq!(disk.read(identity).unwrap(), intact);
    consensus.shutdown().await;
}
