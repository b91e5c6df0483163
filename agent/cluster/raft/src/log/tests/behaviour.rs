use std::io::ErrorKind;

use super::*;
use agent_env::RealDisk;

fn entries(term: u64, indexes: std::ops::Range<u64>, len: usize) -> Vec<Entry> {
    indexes.map(|index| entry(term, index, len)).collect()
}

#[test]
fn state_survives_closing_and_reopening() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        append(&mut store, entries(1, 0..40, 100)).await.unwrap();
        store.save_vote(&Vote::new_committed(1, 7)).await.unwrap();
        store.truncate_after(Some(id(1, 29))).await.unwrap();
        append(&mut store, entries(2, 30..50, 100)).await.unwrap();
        store.save_committed(Some(id(2, 45))).await.unwrap();
        store.purge(id(1, 9)).await.unwrap();
        store.close().await;
        disk.crash(Keep::Nothing);

        let mut store = open(&disk, &options(2048)).unwrap();
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(id(1, 9)));
        assert_eq!(state.last_log_id, Some(id(2, 49)));
        assert_eq!(store.read_committed().await.unwrap(), Some(id(2, 45)));
        let vote = store.reader().read_vote().await.unwrap();
        assert_eq!(vote, Some(Vote::new_committed(1, 7)));
        let expected = [entries(1, 10..30, 100), entries(2, 30..50, 100)].concat();
        assert_eq!(all(&store).await, expected);
    });
}

#[test]
fn entries_are_readable_before_they_are_durable() {
    run(async {
        let disk = MemoryDisk::new();
        disk.set_sync_latency(Duration::from_millis(20));
        let mut store = open(&disk, &options(2048)).unwrap();
        let (result, mut durable) = submit(&mut store, entries(1, 0..3, 10)).await;
        result.unwrap();
        assert_eq!(all(&store).await, entries(1, 0..3, 10));
        assert!(durable.try_recv().is_err(), "not durable yet");
        assert_eq!(store.reader().term_at(2), Some(1));
        assert!(store.reader().sync_progress().has_work);
        durable.await.unwrap().unwrap();
        assert!(!store.reader().sync_progress().has_work);
    });
}

#[test]
fn records_queued_during_a_sync_are_written_with_a_single_further_sync() {
    run(async {
        let disk = MemoryDisk::new();
        disk.set_sync_latency(Duration::from_millis(5));
        let mut store = open(&disk, &options(1 << 20)).unwrap();
        let mut waiting = Vec::new();
        for index in 0..100 {
            let (result, durable) = submit(&mut store, entries(1, index..index + 1, 10)).await;
            result.unwrap();
            waiting.push(durable);
            if index == 0 {
                // Lets the writer take the first entry alone. It runs again only after all others are queued.
                tokio::task::yield_now().await;
            }
        }
        for durable in waiting {
            durable.await.unwrap().unwrap();
        }
        let metrics = store.metrics();
        assert_eq!(metrics.appended_records, 100);
        assert_eq!(metrics.syncs, 2);
    });
}

#[test]
fn commit_index_is_written_with_the_next_records_or_when_closing() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        append(&mut store, entries(1, 0..1, 10)).await.unwrap();
        let before = disk.operations();
        store.save_committed(Some(id(1, 0))).await.unwrap();
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(disk.operations(), before);
        store.close().await;
        let mut store = open(&disk, &options(2048)).unwrap();
        assert_eq!(store.read_committed().await.unwrap(), Some(id(1, 0)));
    });
}

#[test]
fn old_entries_are_read_from_disk_in_chunks() {
    run(async {
        let disk = MemoryDisk::new();
        let small_cache = Options {
            cache_bytes: 10_000,
            ..options(1 << 20)
        };
        let mut store = open(&disk, &small_cache).unwrap();
        let long = 300_000;
        for index in 0..10 {
            append(&mut store, entries(1, index..index + 1, long))
                .await
                .unwrap();
        }
        let mut reader = store.reader();
        let chunk = reader.limited_get_log_entries(2, 10).await.unwrap();
        assert_eq!(chunk, entries(1, 2..6, long));
        assert_eq!(all(&store).await, entries(1, 0..10, long));
        let stream = reader.entries_stream(1..9).await;
        let streamed: Vec<Entry> = stream.map(Result::unwrap).collect().await;
        assert_eq!(streamed, entries(1, 1..9, long));
    });
}

#[test]
fn entry_longer_than_a_segment_gets_a_longer_segment() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        for (index, len) in [100, 10_000, 100].into_iter().enumerate() {
            append(&mut store, vec![entry(1, index as u64, len)])
                .await
                .unwrap();
        }
        assert_eq!(store.metrics().segments, 3);
        store.close().await;
        let store = open(&disk, &options(2048)).unwrap();
        assert_eq!(all(&store).await.len(), 3);
    });
}

#[test]
fn entry_out_of_order_is_refused_and_changes_nothing() {
    run(async {
        let mut store = open(&MemoryDisk::new(), &options(2048)).unwrap();
        append(&mut store, entries(1, 0..2, 10)).await.unwrap();
        let error = append(&mut store, entries(1, 3..4, 10)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        append(&mut store, entries(1, 2..4, 10)).await.unwrap();
        assert_eq!(all(&store).await, entries(1, 0..4, 10));
    });
}

#[test]
fn failed_sync_is_fatal() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        let mut failed = store.failed();
        append(&mut store, entries(1, 0..1, 10)).await.unwrap();
        disk.fail_next_sync();
        let error = append(&mut store, entries(1, 1..2, 10)).await.unwrap_err();
        let message = "cannot sync log segment /data/raft/wal/0000000001.wal: Input/output error";
        assert!(error.to_string().starts_with(message), "{error}");
        failed.wait_for(Option::is_some).await.unwrap();
        let before = disk.operations();
        assert!(append(&mut store, entries(1, 2..3, 10)).await.is_err());
        assert!(store.save_vote(&Vote::new(2, 2)).await.is_err());
        assert!(store.save_committed(None).await.is_err());
        assert!(store.purge(id(1, 0)).await.is_err());
        assert!(store.get_log_state().await.is_err());
        assert!(store.flush().await.is_err());
        assert_eq!(disk.operations(), before, "nothing was retried");
        assert!(store.metrics().failure.is_some());
        store.close().await;
    });
}

#[test]
fn appends_wait_on_a_full_disk_until_there_is_space() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        let mut disk_space = store.disk_space();
        disk.set_capacity(Some(7000));
        let mut acknowledged = 0;
        let waiting = loop {
            let (result, mut durable) = submit(&mut store, vec![entry(1, acknowledged, 300)]).await;
            result.unwrap();
            tokio::select! {
                biased;
                done = &mut durable => done.unwrap().unwrap(),
                _ = disk_space.wait_for(DiskSpace::is_blocked) => break durable,
            }
            acknowledged += 1;
        };
        let why = disk_space.borrow().lacking().unwrap().to_string();
        let message = "cannot create log segment /data/raft/wal/0000000004.wal: ";
        assert!(why.starts_with(message), "{why}");
        // The vote waits too: records become durable in the order of the calls.
        let mut voter = store.clone();
        let vote = tokio::spawn(async move { voter.save_vote(&Vote::new(9, 2)).await });
        disk.set_capacity(None);
        waiting.await.unwrap().unwrap();
        vote.await.unwrap().unwrap();
        assert_eq!(*disk_space.borrow_and_update(), DiskSpace::default());
        disk.crash(Keep::Nothing);
        let store = open(&disk, &options(2048)).unwrap();
        assert_eq!(all(&store).await, entries(1, 0..acknowledged + 1, 300));
        let vote = store.reader().read_vote().await.unwrap();
        assert_eq!(vote, Some(Vote::new(9, 2)));
    });
}

#[test]
fn closing_on_a_full_disk_fails_pending_appends_but_keeps_acknowledged_entries() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(4096)).unwrap();
        append(&mut store, entries(1, 0..3, 300)).await.unwrap();
        disk.set_capacity(Some(0));
        let (result, durable) = submit(&mut store, entries(1, 3..40, 300)).await;
        result.unwrap();
        store
            .disk_space()
            .wait_for(DiskSpace::is_blocked)
            .await
            .unwrap();
        store.close().await;
        let error = durable.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        disk.set_capacity(None);
        let store = open(&disk, &options(4096)).unwrap();
        let found = all(&store).await;
        // Some of the failed entries may be there: their outcome is unknown.
        assert_eq!(found, entries(1, 0..found.len() as u64, 300));
        assert!(found.len() >= 3);
    });
}

#[test]
fn failed_sync_on_a_full_disk_is_fatal_too() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        disk.fail_next_sync_with(ErrorKind::StorageFull);
        let error = append(&mut store, entries(1, 0..1, 10)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        assert!(store.metrics().failure.is_some());
        assert_eq!(*store.disk_space().borrow(), DiskSpace::default());
    });
}

#[test]
fn a_write_does_not_wait_until_all_purged_segments_are_recycled() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        append(&mut store, entries(1, 0..50, 200)).await.unwrap();
        let before = store.metrics().segments;
        assert!(before > 3, "{before}");
        disk.set_sync_latency(Duration::from_millis(1));
        store.purge(id(1, 49)).await.unwrap();
        // Let the writer start on the purge before the next entry is queued.
        tokio::task::yield_now().await;
        let (_, written) = submit(&mut store, vec![entry(1, 50, 200)]).await;
        while store.metrics().segments == before {
            tokio::task::yield_now().await;
        }
        assert_eq!(store.metrics().segments, before - 1);
        written.await.unwrap().unwrap();
        store.flush().await.unwrap();
        assert!(store.metrics().segments <= 2);
    });
}

#[test]
fn recycled_segments_do_not_bring_back_old_entries() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(2048)).unwrap();
        // All records have the same length, so an old one starts exactly where the last new one ends.
        for round in 0..20_u64 {
            append(&mut store, entries(1, round * 10..round * 10 + 10, 200))
                .await
                .unwrap();
            store.purge(id(1, round * 10 + 7)).await.unwrap();
            store.flush().await.unwrap();
            assert!(store.metrics().segments <= 3);
            assert!(disk.bytes() <= 4 * 2048 + 2048);
            disk.crash(Keep::Everything);
            store = open(&disk, &options(2048)).unwrap();
            assert_eq!(
                all(&store).await,
                entries(1, round * 10 + 8..round * 10 + 10, 200)
            );
        }
    });
}

#[test]
fn files_of_purged_segments_are_reused() {
    run(async {
        let disk = MemoryDisk::new();
        let options = Options {
            spare_segments: 4,
            ..options(2048)
        };
        let mut store = open(&disk, &options).unwrap();
        append(&mut store, entries(1, 0..100, 200)).await.unwrap();
        assert!(store.metrics().segments > 6);
        store.purge(id(1, 99)).await.unwrap();
        store.flush().await.unwrap();
        let bytes = disk.bytes();
        assert_eq!(bytes, (4 + store.metrics().segments as u64) * 2048);
        // The spare files are also reused after a restart.
        store.close().await;
        let mut store = open(&disk, &options).unwrap();
        append(&mut store, entries(1, 100..120, 200)).await.unwrap();
        assert!(store.metrics().segments > 2);
        assert_eq!(disk.bytes(), bytes);
        assert_eq!(all(&store).await, entries(1, 100..120, 200));
    });
}

#[test]
fn closing_one_clone_closes_the_log_for_all() {
    run(async {
        let mut store = open(&MemoryDisk::new(), &options(2048)).unwrap();
        let clone = store.clone();
        append(&mut store, entries(1, 0..1, 10)).await.unwrap();
        assert_eq!(all(&clone).await.len(), 1);
        clone.close().await;
        let error = append(&mut store, entries(1, 1..2, 10)).await.unwrap_err();
        assert_eq!(error.to_string(), "the log is closed");
        assert!(store.failed().borrow().is_none(), "closing is no failure");
    });
}

#[test]
fn dropping_the_store_writes_queued_entries_on_a_real_disk() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("raft/wal");
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let small = || options(64 * 1024);
    run(async {
        let mut store = LogStore::open(disk.clone(), &path, small()).unwrap();
        for index in 0..2000 {
            let (result, _) = submit(&mut store, vec![entry(1, index, 200)]).await;
            result.unwrap();
            if index % 500 == 499 {
                store.purge(id(1, index - 100)).await.unwrap();
            }
        }
    });
    run(async {
        let mut store = LogStore::open(disk.clone(), &path, small()).unwrap();
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(id(1, 1899)));
        assert_eq!(all(&store).await, entries(1, 1900..2000, 200));
        assert!(store.metrics().segments < 5);
    });
}
