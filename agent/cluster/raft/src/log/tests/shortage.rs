//! The log retries while file descriptors or inodes are exhausted.

use super::*;
use crate::shortage::tests::{EIO, EMFILE, ENOSPC, FailingDisk};
use agent_env::Shortage;

fn open_on(disk: &FailingDisk) -> LogStore {
    LogStore::open(Arc::new(disk.clone()), Path::new(FOLDER), options(2048)).unwrap()
}

/// Entries of which 15 fill a segment.
fn entries(indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| entry(1, index, 100)).collect()
}

async fn after_power_loss(disk: &FailingDisk, store: LogStore) -> Vec<Entry> {
    store.close().await;
    disk.memory.crash(Keep::Nothing);
    all(&open_on(disk)).await
}

#[tokio::test(start_paused = true)]
async fn segment_creation_is_retried_while_file_descriptors_or_inodes_are_exhausted() {
    for (operation, errno, has_spares, shortage) in [
        ("create", EMFILE, false, Shortage::Descriptors),
        ("create", ENOSPC, false, Shortage::DiskSpace),
        ("sync_dir", EMFILE, false, Shortage::Descriptors),
        ("open", EMFILE, true, Shortage::Descriptors),
        ("rename", ENOSPC, true, Shortage::DiskSpace),
    ] {
        let disk = FailingDisk::new();
        let mut store = open_on(&disk);
        append(&mut store, entries(0..60)).await.unwrap();
        let first = if has_spares { 50 } else { 0 };
        if has_spares {
            store.purge(id(1, first - 1)).await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        disk.fail(operation, errno);
        let (_, mut durable) = submit(&mut store, entries(60..80)).await;
        let early = tokio::time::timeout(Duration::from_secs(60), &mut durable).await;
        assert!(early.is_err(), "{operation}: {early:?}");
        let space = store.disk_space().borrow().clone();
        assert_eq!(space.lacking().unwrap().shortage, shortage, "{operation}");
        assert_eq!(store.spares().is_empty(), !has_spares, "{operation}");

        disk.recover();
        durable.await.unwrap().unwrap();
        assert_eq!(store.disk_space().borrow().lacking(), None);
        assert_eq!(after_power_loss(&disk, store).await, entries(first..80));
    }
}

#[tokio::test]
async fn a_full_disk_is_reported_before_the_segment_is_used_up() {
    // Writes race with the thread that prepares the next segment.
    for _ in 0..5 {
        let mut disk = FailingDisk::new();
        disk.wants_threads = true;
        let mut store =
            LogStore::open(Arc::new(disk.clone()), Path::new(FOLDER), options(4096)).unwrap();
        disk.fail("create", ENOSPC);
        let mut space = store.disk_space();
        let mut index = 0;
        while space.borrow().lacking().is_none() {
            tokio::select! {
                appended = append(&mut store, entries(index..index + 1)) => appended.unwrap(),
                _ = space.wait_for(DiskSpace::is_blocked) => panic!("entry {index} has no room"),
            }
            index += 1;
        }
        assert!(!space.borrow().is_blocked());
    }
}

#[tokio::test(start_paused = true)]
async fn purged_segments_are_recycled_after_a_shortage() {
    for (operation, errno) in [("sync_dir", EMFILE), ("rename", ENOSPC)] {
        let disk = FailingDisk::new();
        let mut store = open_on(&disk);
        append(&mut store, entries(0..60)).await.unwrap();
        let segments = store.metrics().segments;
        disk.fail(operation, errno);
        store.purge(id(1, 49)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(store.metrics().failure, None, "{operation}");
        // The file must not be reused yet, because it could reappear under its old name after a crash.
        assert!(store.spares().is_empty(), "{operation}");

        disk.recover();
        append(&mut store, entries(60..61)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(store.metrics().segments < segments - 1, "{operation}");
        append(&mut store, entries(61..120)).await.unwrap();
        assert_eq!(after_power_loss(&disk, store).await, entries(50..120));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_directory_sync_is_fatal() {
    for errno in [EIO, ENOSPC] {
        let disk = FailingDisk::new();
        let mut store = open_on(&disk);
        disk.fail("sync_dir", errno);
        let appended = append(&mut store, entries(0..40));
        let appended = tokio::time::timeout(Duration::from_secs(60), appended).await;
        assert!(appended.unwrap().is_err());
        assert!(store.failed().borrow().is_some());
    }
}
