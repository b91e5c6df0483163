//! Decides at which index a cluster continues after a restore. Pure.
//!
//! A blocking query waits for an index above the last one that it has seen. The cluster that took a snapshot kept writing
//! afterwards, so its clients have seen indexes above the snapshot's, and those indexes are unknown. A restore therefore skips as
//! many indexes as that cluster could have used since. The gap grows with the snapshot's age, so a second restore of the same
//! snapshot also continues above the first.

use uuid::Uuid;

use agent_client::archive::About;
use agent_state::Store;

/// Minimum number of indexes to skip. It covers bursts of writes and minutes of clock skew.
const GAP_MIN: u64 = 10_000_000;

/// Indexes to skip for each millisecond of a snapshot's age, assuming a sustained 10,000 writes per second.
const GAP_PER_MS: u64 = 10;

/// A cluster's index at a point in time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    /// `None` for a snapshot of Consul.
    pub(super) cluster: Option<Uuid>,
    pub(super) index: u64,
    pub(super) unix_ms: u64,
}

impl Position {
    /// The position at which a snapshot was taken. A snapshot without a timestamp is treated as new.
    pub(super) fn of(about: &About, store: &Store) -> Self {
        Self {
            cluster: store.cluster_id(),
            index: store.state_index(),
            unix_ms: about.unix_ms().unwrap_or(u64::MAX),
        }
    }
}

/// The index above which the cluster must continue after a restore. Returns `None` if the cluster is already above every index
/// that clients can have seen.
pub(super) fn index_floor(snapshot: &Position, own: &Position) -> Option<u64> {
    // Restoring the cluster's own snapshot needs no offset, unless the cluster was rolled back to a lower index than the
    // snapshot's.
    if snapshot.cluster == own.cluster && snapshot.index <= own.index {
        return None;
    }
    let age_ms = own.unix_ms.saturating_sub(snapshot.unix_ms);
    let gap = age_ms.saturating_mul(GAP_PER_MS).saturating_add(GAP_MIN);
    Some(snapshot.index.saturating_add(gap)).filter(|floor| *floor > own.index)
}

/// Returns an index floor that keeps this cluster ahead of another running cluster for weeks, at tens of writes per second.
/// `None` if this cluster is already well ahead.
pub(super) fn floor_above_running(other: u64, own: u64) -> Option<u64> {
    (own < other.saturating_add(GAP_MIN)).then(|| other.saturating_add(10 * GAP_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(cluster: u128, index: u64, unix_ms: u64) -> Position {
        let cluster = Some(Uuid::from_u128(cluster));
        Position {
            cluster,
            index,
            unix_ms,
        }
    }

    #[test]
    fn restore_raises_indexes_only_if_clients_may_have_seen_higher_indexes() {
        let snapshot = at(1, 300, 5000);
        for (own, floor) in [
            (at(1, 300, 6000), None),
            (at(1, 299, 5000), Some(300 + GAP_MIN)),
            // The own index is above the snapshot's, but perhaps not above the writes that followed the snapshot.
            (at(2, 400, 5000), Some(300 + GAP_MIN)),
            (at(2, 5, 6000), Some(10_300 + GAP_MIN)),
            (at(2, 5, 0), Some(300 + GAP_MIN)),
            (at(2, 2 * GAP_MIN, 6000), None),
        ] {
            assert_eq!(index_floor(&snapshot, &own), floor, "{own:?}");
        }
    }

    #[test]
    fn the_time_of_a_snapshot_is_read_from_its_id() {
        let mut about = About::new(2, 300, 5000, 0);
        let store = Store::default();
        assert_eq!(Position::of(&about, &store).unix_ms, 5000);
        about.id = "by hand".to_owned();
        let floor = index_floor(&Position::of(&about, &store), &at(1, 5, 6000));
        assert_eq!(floor, Some(GAP_MIN));
    }
}
