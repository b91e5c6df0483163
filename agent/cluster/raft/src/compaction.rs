//! Decides when a snapshot is taken, and which entries are purged from the log after it.
//!
//! The cost of a snapshot is proportional to the size of the state. A snapshot is therefore taken only once the log has grown to
//! the size of the last snapshot: snapshots then write at most about as many bytes as the log does, and a start reads at most
//! about twice the state.
//!
//! Both decisions consider the size of the log besides the number of its entries: ten thousand entries can have one
//! megabyte or four gigabytes.
//!
//! No other server can replace a damaged snapshot of the only server. So that server keeps the log since its previous snapshot.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Raft, ServerState};
use tokio::sync::watch;

use super::log::{DiskSpace, LogFile, LogReader};
use super::snapshot::SnapshotStore;
use super::state_machine::StateMachine;
use super::types::LogId;
use super::{Options, TypeConfig};

/// Interval between checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Minimum number of entries up to the snapshot's index that stay in the log when it is purged because of its size. A healthy
/// follower is a few entries behind, and a new leader needs these entries to find where that follower's log ends.
const TRAILING_ENTRIES_MIN: u64 = 16;

/// The current state of the log and of the newest snapshot.
#[derive(Debug, Clone, Copy)]
struct Log<'a> {
    /// The log files, oldest first. The last one is being written and cannot be removed.
    files: &'a [LogFile],
    /// Index of the last applied entry.
    applied: Option<u64>,
    /// Index of the last entry in the snapshot.
    snapshot: Option<u64>,
    /// Size of the snapshot.
    snapshot_bytes: u64,
    /// Index of the last purged entry.
    purged: Option<u64>,
    /// On the only server, the index of the last entry in the previous snapshot, or 0 if there is none.
    fallback: Option<u64>,
    /// Whether the disk has no space for the next file.
    disk_full: bool,
}

impl Log<'_> {
    /// The files that contain nothing after the entry `upto`.
    fn removable(&self, upto: Option<u64>) -> impl DoubleEndedIterator<Item = &LogFile> {
        let complete = &self.files[..self.files.len().saturating_sub(1)];
        complete.iter().filter(move |file| file.last <= upto)
    }

    /// Whether to take a snapshot.
    ///
    /// On a full disk, a snapshot is due as soon as it would free more log space than the last snapshot occupies. A snapshot that
    /// does not fit leaves no file behind.
    fn needs_snapshot(&self, options: &Options) -> bool {
        let index = |index: Option<u64>| index.unwrap_or(0);
        let entries = index(self.applied).saturating_sub(index(self.snapshot));
        let is_fallback = |file: &&LogFile| self.fallback.is_some() && file.last <= self.snapshot;
        let counted = self.files.iter().filter(|file| !is_fallback(file));
        let bytes: u64 = counted.map(|file| file.bytes).sum();
        let freed: u64 = self
            .removable(self.applied)
            .filter(|file| file.last > self.snapshot)
            .map(|file| file.bytes)
            .sum();
        let limit = if self.disk_full {
            0
        } else {
            options.snapshot_log_bytes
        };
        (entries >= options.snapshot_threshold && bytes >= self.snapshot_bytes)
            || freed > limit.max(self.snapshot_bytes)
    }

    /// The last entry to purge; `None` if there is nothing to purge.
    fn purge_upto(&self, options: &Options) -> Option<u64> {
        let snapshot = self.snapshot?;
        let by_number = snapshot.checked_sub(options.trailing_logs);
        let limit = if self.disk_full {
            0
        } else {
            options.trailing_log_bytes.unwrap_or(u64::MAX)
        };
        let mut bytes = 0;
        let by_size = self
            .removable(self.snapshot)
            .rev()
            .find(|file| {
                bytes += file.bytes;
                bytes > limit
            })
            .and_then(|file| file.last.min(snapshot.checked_sub(TRAILING_ENTRIES_MIN)));
        let upto = match self.fallback {
            Some(0) if !self.disk_full => None,
            Some(previous) if !self.disk_full => by_number.max(by_size).min(Some(previous)),
            Some(_) | None => by_number.max(by_size),
        };
        upto.filter(|upto| Some(*upto) > self.purged)
    }
}

/// Takes snapshots and purges the log for as long as Raft runs.
pub(super) async fn follow(
    raft: Raft<TypeConfig, StateMachine>,
    reader: LogReader,
    snapshots: Arc<SnapshotStore>,
    disk_space: watch::Receiver<DiskSpace>,
    options: Options,
) {
    let mut metrics = raft.metrics();
    loop {
        let (applied, snapshot, purged, leads, is_alone) = {
            let metrics = metrics.borrow_watched();
            let leads = metrics.state == ServerState::Leader;
            (
                metrics.last_applied,
                metrics.snapshot,
                metrics.purged,
                leads,
                metrics.membership_config.nodes().count() == 1,
            )
        };
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let files = reader.files();
        let disk_full = disk_space.borrow().lacking().is_some();
        let log = Log {
            files: &files,
            applied: index(applied),
            snapshot: index(snapshot),
            snapshot_bytes: snapshots.latest_bytes(),
            purged: index(purged),
            fallback: is_alone.then(|| snapshots.previous_index()),
            disk_full,
        };

        if let Some(upto) = log.purge_upto(&options) {
            // openraft postpones a purge while it replicates these entries to a follower. If it loses leadership meanwhile, as it
            // does on a full disk, it drops the purge and ignores further requests for the same index. So request the next index.
            let upto = upto + u64::from(disk_full && !leads);
            if raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
        }

        let needs_snapshot = log.needs_snapshot(&options);
        // openraft ignores this while a snapshot is being taken.
        if needs_snapshot && raft.trigger().snapshot().await.is_err() {
            return;
        }

        let newer_snapshot = async {
            while needs_snapshot && metrics.changed().await.is_ok() {
                if metrics.borrow_watched().snapshot != snapshot {
                    return;
                }
            }
            std::future::pending::<()>().await;
        };
        // Wake up early when a new snapshot exists, so that the log is purged at once.
        let _ = tokio::time::timeout(CHECK_INTERVAL, newer_snapshot).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files with ten entries each: 1 to 10, 11 to 20, and so on.
    fn files(count: u64, bytes: u64) -> Vec<LogFile> {
        let file = |number| LogFile {
            last: Some(number * 10),
            bytes,
        };
        (1..=count).map(file).collect()
    }

    #[test]
    fn snapshot_is_due_when_the_log_exceeds_a_threshold_and_the_size_of_the_last_snapshot() {
        let options = Options {
            snapshot_threshold: 30,
            snapshot_log_bytes: 3000,
            ..Options::with_multiplier(5)
        };
        let small = files(4, 1000);
        let large = files(3, 2000);
        let long = Log {
            files: &small,
            applied: Some(30),
            snapshot: Some(0),
            snapshot_bytes: 1000,
            purged: None,
            fallback: None,
            disk_full: false,
        };
        let big = Log {
            files: &large,
            applied: Some(25),
            ..long
        };
        let full = Log {
            snapshot: Some(10),
            disk_full: true,
            ..big
        };
        for (log, due) in [
            (long, true),
            (
                Log {
                    applied: Some(29),
                    ..long
                },
                false,
            ),
            (
                Log {
                    snapshot_bytes: 4001,
                    ..long
                },
                false,
            ),
            (big, true),
            (
                Log {
                    snapshot_bytes: 4000,
                    ..big
                },
                false,
            ),
            // Files that the last snapshot covers do not count, or many trailing entries would cause back-to-back snapshots.
            (
                Log {
                    snapshot: Some(10),
                    ..big
                },
                false,
            ),
            (full, true),
            (
                Log {
                    snapshot_bytes: 2000,
                    ..full
                },
                false,
            ),
            // Only the file that is being written has newer entries.
            (
                Log {
                    snapshot: Some(20),
                    ..full
                },
                false,
            ),
        ] {
            assert_eq!(log.needs_snapshot(&options), due, "{log:?}");
        }
    }

    #[test]
    fn trailing_entries_are_limited_by_count_and_by_size() {
        let small = files(12, 100);
        let large = files(12, 1000);
        let log = Log {
            files: &large,
            applied: Some(110),
            snapshot: Some(105),
            snapshot_bytes: 1000,
            purged: None,
            fallback: None,
            disk_full: false,
        };
        let full = Log {
            disk_full: true,
            ..log
        };
        let alone = |log, previous| Log {
            fallback: Some(previous),
            ..log
        };
        let limit = Some(3000);
        for (log, trailing_log_bytes, upto) in [
            // The files that end with 80, 90 and 100 stay.
            (log, limit, Some(70)),
            (log, None, Some(55)),
            (
                Log {
                    files: &small,
                    ..log
                },
                limit,
                Some(55),
            ),
            (
                Log {
                    purged: Some(70),
                    ..log
                },
                limit,
                None,
            ),
            (
                Log {
                    snapshot: Some(15),
                    ..log
                },
                limit,
                None,
            ),
            (
                Log {
                    snapshot: None,
                    ..log
                },
                limit,
                None,
            ),
            // The only server keeps what its previous snapshot lacks, unless its disk is full.
            (alone(log, 0), limit, None),
            (alone(log, 40), limit, Some(40)),
            (alone(log, 90), limit, Some(70)),
            (alone(full, 40), limit, Some(89)),
            // On a full disk, everything in the snapshot is purged except the minimum of trailing entries.
            (full, limit, Some(89)),
            (full, None, Some(89)),
        ] {
            let options = Options {
                trailing_logs: 50,
                trailing_log_bytes,
                ..Options::with_multiplier(5)
            };
            assert_eq!(log.purge_upto(&options), upto, "{log:?}");
        }
    }
}
