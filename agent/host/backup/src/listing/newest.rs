//! Chooses the snapshot to restore from a destination. Pure.
//!
//! An older snapshot is never taken in place of a newer one that is unusable, because a restore would then lose writes without
//! anybody having decided so.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::Entry;

/// Maximum difference between the clocks of the servers and the storage.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_secs(60);

/// Why no snapshot is the newest. A message continues a sentence that starts with the destination.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoNewest {
    /// No file is or may be a snapshot.
    #[error("holds no snapshot: check its name, including the prefix or subdirectory")]
    Empty,
    /// The indexes of different clusters cannot be compared. Describes the newest file of each.
    #[error(
        "holds snapshots of {} clusters, whose newest are {}: name the file to restore",
        .0.len(),
        .0.join(", ")
    )]
    SeveralClusters(Vec<String>),
    /// The later snapshot is stale, or the cluster went back to older data. Only its owner knows which.
    #[error(
        "holds {later}, whose index is lower than that of the earlier {highest}, as after a rollback of the servers' disks: name \
         the file to restore"
    )]
    IndexWentBack {
        /// Describes the later snapshot.
        later: String,
        /// Describes the snapshot with the highest index.
        highest: String,
    },
    /// An unusable file may be newer than all others.
    #[error(
        "holds {name}, which may be the newest snapshot, but {problem}: name the file to restore{}",
        usable.as_ref().map_or_else(String::new, |name| format!(", such as {name}"))
    )]
    Doubt {
        /// The unusable file.
        name: String,
        /// Why it is unusable.
        problem: String,
        /// The newest usable file.
        usable: Option<String>,
    },
}

pub(super) fn choose(entries: &[Entry]) -> Result<&Entry, NoNewest> {
    let mut clusters = BTreeMap::new();
    let mut ranked: Vec<&Entry> = entries.iter().collect();
    // Snapshots with the same index have the same data, so a usable one ranks higher.
    ranked.sort_by_key(|entry| (entry.index(), entry.problem().is_none(), entry.taken()));
    for entry in &ranked {
        if let Some(label) = entry.label() {
            clusters.insert(label.cluster, *entry);
        }
    }
    if clusters.len() > 1 {
        let mut newest: Vec<&Entry> = clusters.into_values().collect();
        newest.sort_by_key(|entry| entry.taken());
        let described = newest.into_iter().rev().map(describe).collect();
        return Err(NoNewest::SeveralClusters(described));
    }

    let best = *ranked.last().ok_or(NoNewest::Empty)?;
    let may_be_newer = |entry: &&Entry| entry.label().is_none() && !was_stored_before(entry, best);
    let suspects = [best]
        .into_iter()
        .chain(entries.iter().filter(may_be_newer));
    for suspect in suspects {
        if let Some(problem) = suspect.problem() {
            let usable = ranked.iter().rfind(|entry| entry.problem().is_none());
            return Err(NoNewest::Doubt {
                name: suspect.name.clone(),
                problem: problem.to_owned(),
                usable: usable.map(|entry| entry.name.clone()),
            });
        }
    }

    let rivals = entries.iter().filter(|entry| went_back(best, entry));
    match rivals.max_by_key(|entry| entry.taken()) {
        Some(later) => Err(NoNewest::IndexWentBack {
            later: describe(later),
            highest: describe(best),
        }),
        None => Ok(best),
    }
}

/// Whether `to` was taken after `from`, but has a lower index. The clock of the storage can refute a time in the future.
fn went_back(from: &Entry, to: &Entry) -> bool {
    let is_later = is_clearly_before(from.taken(), to.taken()) && !was_stored_before(to, from);
    is_later && to.index() < from.index()
}

/// Whether a file was last written before a snapshot was taken, and so cannot hold newer data.
fn was_stored_before(file: &Entry, snapshot: &Entry) -> bool {
    is_clearly_before(file.modified, snapshot.taken())
}

/// Whether both times are known, and further apart than two clocks may be.
fn is_clearly_before(earlier: Option<Timestamp>, later: Option<Timestamp>) -> bool {
    let times = earlier.zip(later);
    times.is_some_and(|(earlier, later)| later.duration_since(earlier) > CLOCK_SKEW_MAX)
}

fn describe(entry: &Entry) -> String {
    match entry.taken() {
        Some(taken) => format!("{} (taken {taken:.0})", entry.name),
        None => entry.name.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{State, time};
    use super::*;
    use agent_encryption::Label;

    const HOUR_MS: u64 = 3_600_000;

    fn label(cluster: u128, index: u64, hour: u64) -> Label {
        Label {
            cluster: Some(uuid::Uuid::from_u128(cluster)),
            index,
            unix_ms: hour * HOUR_MS,
        }
    }

    fn entry(name: &str, state: State) -> Entry {
        Entry {
            name: name.to_owned(),
            size: 1,
            modified: None,
            is_encrypted: true,
            state,
        }
    }

    fn complete(name: &str, cluster: u128, index: u64, hour: u64) -> Entry {
        entry(name, State::Complete(label(cluster, index, hour)))
    }

    fn chosen(entries: &[Entry]) -> String {
        choose(entries).map_or_else(|why| why.to_string(), |entry| entry.name.clone())
    }

    #[test]
    fn later_snapshot_with_a_lower_index_blocks_the_choice_until_one_is_both_latest_and_highest() {
        let mut entries = vec![complete("later", 1, 8, 3), complete("high", 1, 9, 2)];
        assert_eq!(
            chosen(&entries),
            "holds later (taken 1970-01-01T03:00:00Z), whose index is lower than that of the earlier \
             high (taken 1970-01-01T02:00:00Z), as after a rollback of the servers' disks: name the file to restore"
        );
        entries.push(complete("next", 1, 10, 4));
        assert_eq!(chosen(&entries), "next");
    }

    #[test]
    fn highest_index_wins_over_a_wrong_clock() {
        let skewed = Label {
            unix_ms: 2 * HOUR_MS + 1000,
            ..label(1, 8, 2)
        };
        let from_the_future = Entry {
            modified: time(HOUR_MS),
            ..complete("future", 1, 7, 1000)
        };
        let entries = [
            from_the_future,
            entry("skewed", State::Complete(skewed)),
            complete("high", 1, 9, 2),
        ];
        assert_eq!(chosen(&entries), "high");
        assert_eq!(choose(&[]).err(), Some(NoNewest::Empty));
    }

    #[test]
    fn several_clusters_are_refused_with_the_newest_file_of_each() {
        let entries = [
            complete("a1", 1, 8, 1),
            complete("a2", 1, 9, 2),
            complete("b", 2, 3, 3),
        ];
        assert_eq!(
            chosen(&entries),
            "holds snapshots of 2 clusters, whose newest are b (taken 1970-01-01T03:00:00Z), \
             a2 (taken 1970-01-01T02:00:00Z): name the file to restore"
        );
    }

    #[test]
    fn incomplete_file_blocks_the_choice_only_if_its_index_is_higher() {
        for (index, hour, wanted) in [
            (8, 1, "good"),
            (9, 3, "good"),
            (
                10,
                3,
                "holds cut, which may be the newest snapshot, but it is incomplete or damaged: \
                 name the file to restore, such as good",
            ),
        ] {
            let cut = entry("cut", State::WrongSize(label(1, index, hour)));
            assert_eq!(chosen(&[cut, complete("good", 1, 9, 2)]), wanted);
        }
    }

    #[test]
    fn unreadable_file_blocks_the_choice_unless_it_was_stored_before_the_newest_was_taken() {
        let unreadable = |modified| Entry {
            modified,
            ..entry("bad", State::Unknown("why".to_owned()))
        };
        for (modified, is_chosen) in [
            (time(HOUR_MS), true),
            (time(2 * HOUR_MS - 1000), false),
            (time(3 * HOUR_MS), false),
            (None, false),
        ] {
            let entries = [unreadable(modified), complete("good", 1, 9, 2)];
            assert_eq!(chosen(&entries) == "good", is_chosen, "{modified:?}");
        }
        assert!(chosen(&[unreadable(None)]).starts_with("holds bad, "));
    }
}
