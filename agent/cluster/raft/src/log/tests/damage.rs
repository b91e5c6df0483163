//! Damaged log files are reported with file and offset, and not mistaken for an interrupted write.

use std::path::PathBuf;

use super::segment::HEADER_BYTES;
use super::*;

struct Log {
    disk: MemoryDisk,
    entries: Vec<Entry>,
}

/// Creates a closed log of several segments, with one batch per entry.
async fn closed_log() -> Log {
    let disk = MemoryDisk::new();
    let mut store = open(&disk, &options(1024)).unwrap();
    let entries: Vec<Entry> = (0..8).map(|index| entry(1, index, 100)).collect();
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    for entry in &entries {
        append(&mut store, vec![entry.clone()]).await.unwrap();
    }
    store.close().await;
    Log { disk, entries }
}

fn segment_path(number: u32) -> PathBuf {
    segment::path(Path::new(FOLDER), number)
}

fn segment_files(disk: &MemoryDisk) -> Vec<(PathBuf, Vec<u8>)> {
    let names = disk.read_dir(Path::new(FOLDER)).unwrap();
    let paths = names.iter().map(|name| Path::new(FOLDER).join(name));
    paths
        .map(|path| (path.clone(), disk.read(&path).unwrap()))
        .collect()
}

fn disk_of(files: &[(PathBuf, Vec<u8>)]) -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.create_dir_all(Path::new(FOLDER)).unwrap();
    for (path, content) in files {
        disk.create(path).unwrap().write_all_at(content, 0).unwrap();
    }
    disk
}

#[test]
fn flipping_any_log_byte_causes_an_error_or_leaves_all_entries_intact() {
    run(async {
        let Log { disk, entries } = closed_log().await;
        let files = segment_files(&disk);
        assert_eq!(files.len(), 3);
        let mut reported = 0;
        for (number, (path, content)) in files.iter().enumerate() {
            let used = content.iter().rposition(|byte| *byte != 0).unwrap() as u64;
            // The end marker is the last record, so damage to it looks like an interrupted write.
            let end = if number == 2 { used - 24 } else { used };
            for offset in (0..end).filter(|offset| *offset < 120 || *offset >= HEADER_BYTES) {
                let disk = disk_of(&files);
                disk.corrupt(path, offset).unwrap();
                match open(&disk, &options(1024)) {
                    Ok(store) => assert_eq!(all(&store).await, entries, "{path:?} {offset}"),
                    Err(Error::Version { .. }) => reported += 1,
                    Err(Error::Corrupt {
                        path: named,
                        offset: at,
                        ..
                    }) => {
                        assert_eq!(&named, path);
                        assert!(at <= offset && offset < at + 200, "{at} for {offset}");
                        reported += 1;
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
        assert!(reported > 1000, "{reported}");
    });
}

#[test]
fn damage_in_the_middle_names_file_and_offset() {
    run(async {
        let Log { disk, .. } = closed_log().await;
        disk.corrupt(&segment_path(1), HEADER_BYTES + 60).unwrap();
        let error = open(&disk, &options(1024)).map(drop).unwrap_err();
        let message = error.to_string();
        let expected = "corrupt log: /data/raft/wal/0000000001.wal at offset 544: no valid record";
        assert!(message.starts_with(expected), "{message}");
        assert_eq!(io::Error::from(error).kind(), io::ErrorKind::InvalidData);
    });
}

#[test]
fn missing_segment_is_reported() {
    for number in [1, 2] {
        run(async {
            let Log { disk, .. } = closed_log().await;
            disk.remove_file(&segment_path(number)).unwrap();
            let error = open(&disk, &options(1024)).map(drop).unwrap_err();
            let expected = format!("corrupt log: {} is missing", segment_path(number).display());
            assert_eq!(error.to_string(), expected);
        });
    }
}

#[test]
fn segment_whose_file_name_has_the_wrong_number_is_reported() {
    run(async {
        let Log { disk, .. } = closed_log().await;
        disk.rename(&segment_path(3), &segment_path(2)).unwrap();
        let error = open(&disk, &options(1024)).map(drop).unwrap_err();
        assert!(
            error.to_string().contains("belongs to segment 3"),
            "{error}"
        );
    });
}

#[test]
fn truncating_a_segment_causes_an_error_or_leaves_all_entries_intact() {
    run(async {
        let Log { disk, entries } = closed_log().await;
        let files = segment_files(&disk);
        for (path, content) in &files {
            for len in (0..content.len() as u64).step_by(4) {
                let disk = disk_of(&files);
                disk.open(path).unwrap().set_len(len).unwrap();
                let damaged = segment_files(&disk);
                match open(&disk, &options(1024)) {
                    Ok(store) => {
                        assert_ne!(*path, segment_path(3), "{len} bytes");
                        assert_eq!(all(&store).await, entries, "{path:?} {len}");
                    }
                    Err(
                        Error::Corrupt { path: named, .. } | Error::Shortened { path: named, .. },
                    ) => {
                        assert_eq!(&named, path);
                        assert_eq!(segment_files(&disk), damaged);
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    });
}

#[test]
fn shortened_segment_is_reported_with_its_length() {
    run(async {
        let Log { disk, .. } = closed_log().await;
        disk.open(&segment_path(3)).unwrap().set_len(600).unwrap();
        let error = open(&disk, &options(1024)).map(drop).unwrap_err();
        let message = error.to_string();
        let expected = "corrupt log: /data/raft/wal/0000000003.wal has only 600 of its 1024 bytes";
        assert!(message.starts_with(expected), "{message}");
        assert!(error.is_damage());
    });
}

/// An empty spare file stands in for a new file on a file system that cannot reserve space.
#[test]
fn segment_gets_its_full_length_on_a_file_system_that_cannot_reserve_space() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(1024)).unwrap();
        let spare = spares::prepared(Path::new(FOLDER));
        disk.create(&spare).unwrap();
        store.spares().add(spare.clone());
        let entries = vec![entry(1, 0, 300), entry(1, 1, 300)];
        append(&mut store, entries.clone()).await.unwrap();
        assert!(!disk.exists(&spare));

        disk.crash(Keep::Nothing);
        let store = open(&disk, &options(1024)).unwrap();
        assert_eq!(all(&store).await, entries);
    });
}

/// The files of [`closed_log`] as release 0.6.0 writes them on a file system that cannot reserve space.
fn grown_by_earlier_release(disk: &MemoryDisk) -> MemoryDisk {
    let mut files = segment_files(disk);
    for (path, content) in &mut files {
        let mut header = segment::Header::decode(content, path).unwrap();
        header.has_full_length = false;
        content.splice(..HEADER_BYTES as usize, header.encode());
        let last = content.iter().rposition(|byte| *byte != 0).unwrap();
        content.truncate((last + 1).next_multiple_of(record::ALIGN));
    }
    disk_of(&files).copy()
}

#[test]
fn short_segment_of_an_earlier_release_is_accepted_but_later_truncation_is_reported() {
    run(async {
        let Log { disk, entries } = closed_log().await;
        let disk = grown_by_earlier_release(&disk);
        let last = disk.open(&segment_path(3)).unwrap();
        let grown = last.len().unwrap();
        assert!(grown < 1024);

        let store = open(&disk, &options(1024)).unwrap();
        assert_eq!(all(&store).await, entries);
        store.close().await;

        last.set_len(grown).unwrap();
        let error = open(&disk, &options(1024)).map(drop).unwrap_err();
        assert!(matches!(error, Error::Shortened { .. }), "{error}");
    });
}

#[test]
fn segment_of_an_earlier_release_survives_a_power_loss_during_its_upgrade() {
    run(async {
        let Log { disk, entries } = closed_log().await;
        for operations in 0.. {
            let mut has_opened = false;
            for seed in 0..16 {
                let disk = grown_by_earlier_release(&disk);
                disk.cut_power_after(operations);
                has_opened = open(&disk, &options(1024)).is_ok();
                disk.crash(Keep::Torn(&SeededRandom::new(seed)));
                let store = open(&disk, &options(1024)).unwrap();
                assert_eq!(all(&store).await, entries, "{operations} {seed}");
            }
            if has_opened {
                break;
            }
        }
    });
}

#[test]
fn damage_after_opening_is_reported_when_the_record_is_read() {
    run(async {
        let disk = MemoryDisk::new();
        let no_cache = Options {
            cache_bytes: 0,
            ..options(4096)
        };
        let mut store = open(&disk, &no_cache).unwrap();
        append(&mut store, vec![entry(1, 0, 100)]).await.unwrap();
        disk.corrupt(&segment_path(1), HEADER_BYTES + 60).unwrap();
        let error = store.reader().try_get_log_entries(0..1).await.unwrap_err();
        let expected = "corrupt log: /data/raft/wal/0000000001.wal at offset 512: no valid record";
        assert_eq!(error.to_string(), expected);
    });
}

#[test]
fn remains_of_a_torn_write_are_never_read_as_records() {
    run(async {
        let disk = MemoryDisk::new();
        let mut store = open(&disk, &options(8192)).unwrap();
        append(&mut store, vec![entry(1, 0, 6)]).await.unwrap();
        let end = HEADER_BYTES + 48;
        let batch = (1..20).map(|index| entry(1, index, 6)).collect();
        append(&mut store, batch).await.unwrap();
        // The first record of the batch did not reach the disk, the others did.
        disk.crash(Keep::Nothing);
        let file = disk.open(&segment_path(1)).unwrap();
        file.write_all_at(&[0; 48], end).unwrap();

        // After two markers of 24 bytes, the log ends exactly where a record of the torn batch starts.
        let store = open(&disk, &options(8192)).unwrap();
        store.close().await;
        let mut store = open(&disk, &options(8192)).unwrap();
        assert_eq!(all(&store).await, [entry(1, 0, 6)]);
        append(&mut store, vec![entry(2, 1, 6)]).await.unwrap();
        disk.crash(Keep::Nothing);
        let store = open(&disk, &options(8192)).unwrap();
        assert_eq!(all(&store).await, [entry(1, 0, 6), entry(2, 1, 6)]);
    });
}

#[test]
fn records_of_a_failed_sync_are_not_read_from_the_page_cache() {
    run(async {
        let disk = MemoryDisk::new();
        let options = options(65536);
        let mut store = open(&disk, &options).unwrap();
        append(&mut store, vec![entry(1, 0, 6)]).await.unwrap();
        disk.fail_next_sync();
        let failed = append(&mut store, vec![entry(1, 1, 20_000)]).await;
        failed.unwrap_err();

        disk.crash(Keep::Everything);
        let mut store = open(&disk, &options).unwrap();
        assert_eq!(all(&store).await, [entry(1, 0, 6)]);
        append(&mut store, vec![entry(2, 1, 6)]).await.unwrap();

        disk.crash(Keep::Nothing);
        let store = open(&disk, &options).unwrap();
        assert_eq!(all(&store).await, [entry(1, 0, 6), entry(2, 1, 6)]);
    });
}

#[test]
fn backup_that_is_unpacked_over_a_newer_log_is_reported_as_such() {
    run(async {
        let Log { disk, .. } = closed_log().await;
        let backup = segment_files(&disk);
        let mut store = open(&disk, &options(1024)).unwrap();
        for index in 8..20 {
            append(&mut store, vec![entry(1, index, 100)])
                .await
                .unwrap();
        }
        store.close().await;

        let newer = segment_files(&disk);
        for first_left_over in [3, 4] {
            let disk = disk_of(&[&backup, &newer[first_left_over..]].concat());
            let error = open(&disk, &options(1024)).map(drop).unwrap_err();
            assert!(matches!(error, Error::Outdated { .. }), "{error}");
        }
    });
}
