//! A log is salvaged if a snapshot covers its damage, and only then.

use std::path::PathBuf;

use super::*;

/// Index of the last entry that the snapshot includes.
const COVERED: u64 = 5;

fn entries() -> Vec<Entry> {
    let term = |index| if index < 3 { 1 } else { 2 };
    (0..10)
        .map(|index| entry(term(index), index, 100))
        .collect()
}

/// Creates a closed log with a vote before the first entry of each term.
async fn closed_log(segment_bytes: u64) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut store = open(&disk, &options(segment_bytes)).unwrap();
    for entry in entries() {
        if [0, 3].contains(&entry.log_id.index) {
            let vote = Vote::new_committed(entry.log_id.leader_id.term, 9);
            store.save_vote(&vote).await.unwrap();
        }
        append(&mut store, vec![entry]).await.unwrap();
    }
    store.close().await;
    disk
}

/// The segment and the offset of an entry's payload.
fn locate(disk: &MemoryDisk, index: u64) -> (PathBuf, u64) {
    let mark = format!(".{index};..").into_bytes();
    let names = disk.read_dir(Path::new(FOLDER)).unwrap();
    let find = |name| {
        let path = Path::new(FOLDER).join(name);
        let content = disk.read(&path).unwrap();
        let offset = content.windows(mark.len()).position(|at| at == mark)?;
        Some((path, offset as u64))
    };
    names.into_iter().find_map(find).unwrap()
}

/// Opens the log as a starting server does. Returns `None` if it stays damaged.
fn salvage(disk: &MemoryDisk) -> Result<Option<LogStore>, Error> {
    match open(disk, &options(1024)) {
        Err(error) if error.is_damage() => {}
        result => return result.map(Some),
    }
    let disk = Arc::new(disk.clone());
    let salvaged = SalvagedLog::read(disk, Path::new(FOLDER), options(1024), id(2, COVERED))?;
    salvaged.map(|log| log.rewrite(1, 0)?.start()).transpose()
}

async fn assert_complete(store: &LogStore) {
    let after = store.reader().try_get_log_entries(COVERED + 1..).await;
    assert_eq!(after.unwrap(), entries()[COVERED as usize + 1..]);
    let vote = store.reader().read_vote().await.unwrap().unwrap();
    assert_eq!(vote.leader_id.term, 2);
}

#[test]
fn damage_to_any_record_up_to_the_snapshot_loses_no_later_entry_and_no_term() {
    for segment_bytes in [1024, 8192] {
        run(async {
            let intact = closed_log(segment_bytes).await;
            let (last_path, last_offset) = locate(&intact, COVERED);
            for number in 1.. {
                let path = segment::path(Path::new(FOLDER), number);
                let end = if path == last_path { last_offset } else { 1024 };
                for offset in (segment::HEADER_BYTES..end).step_by(7) {
                    let disk = intact.copy();
                    disk.corrupt(&path, offset).unwrap();
                    assert_complete(&salvage(&disk).unwrap().unwrap()).await;
                }
                if path == last_path {
                    break;
                }
            }
        });
    }
}

#[test]
fn missing_or_unreadable_segment_before_the_snapshot_loses_no_later_entry() {
    run(async {
        let intact = closed_log(1024).await;
        let (path, offset) = locate(&intact, 0);

        let disk = intact.copy();
        disk.remove_file(&path).unwrap();
        assert_complete(&salvage(&disk).unwrap().unwrap()).await;

        let disk = intact.copy();
        disk.make_unreadable(&path, offset).unwrap();
        assert_complete(&salvage(&disk).unwrap().unwrap()).await;
    });
}

#[test]
fn damage_after_the_snapshot_is_not_salvaged_and_nothing_is_changed() {
    for segment_bytes in [1024, 8192] {
        run(async {
            let intact = closed_log(segment_bytes).await;
            for index in COVERED + 1..10 {
                let disk = intact.copy();
                for (path, offset) in [locate(&disk, 1), locate(&disk, index)] {
                    disk.corrupt(&path, offset).unwrap();
                }
                let names = disk.read_dir(Path::new(FOLDER)).unwrap();
                assert!(salvage(&disk).unwrap().is_none(), "entry {index}");
                assert_eq!(disk.read_dir(Path::new(FOLDER)).unwrap(), names);
            }
        });
    }
}

#[test]
fn salvage_survives_a_power_loss_at_any_step() {
    run(async {
        let damaged = closed_log(1024).await;
        let (path, offset) = locate(&damaged, 1);
        damaged.corrupt(&path, offset).unwrap();
        for operations in 0.. {
            let disk = damaged.copy();
            disk.cut_power_after(operations);
            let has_ended = salvage(&disk).is_ok();
            disk.crash(Keep::Torn(&SeededRandom::new(operations)));
            assert_complete(&salvage(&disk).unwrap().unwrap()).await;
            if has_ended {
                break;
            }
        }
    });
}

#[test]
fn entries_before_the_damage_are_read_and_none_after_it() {
    for segment_bytes in [1024, 8192] {
        run(async {
            let intact = closed_log(segment_bytes).await;
            for (snapshot, first) in [(None, 0), (Some(id(2, COVERED)), COVERED + 1)] {
                for index in first..10 {
                    let disk = intact.copy();
                    let (path, offset) = locate(&disk, index);
                    disk.corrupt(&path, offset).unwrap();
                    let read = entries_before_damage(&disk, Path::new(FOLDER), snapshot);
                    assert_eq!(read.unwrap(), entries()[first as usize..index as usize]);
                }
            }
        });
    }
}
