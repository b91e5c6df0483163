//! Network coordinates that agents have sent to the leader, collected so that one command writes many.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use agent_state::NodeCoordinate;
use agent_types::coordinate::Coordinate;

/// Time between two writes. Consul's value.
pub(super) const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of coordinates in one command.
const BATCH_MAX: usize = 128;
/// Maximum number of pending coordinates. It is higher than the number that Consul writes at once. Further updates are dropped,
/// and agents resend them later.
const PENDING_MAX: usize = 5 * BATCH_MAX;

/// Coordinates to be written, by node name.
#[derive(Default)]
pub struct PendingCoordinates(Mutex<BTreeMap<String, Coordinate>>);

impl PendingCoordinates {
    /// Adds or replaces a node's coordinate; false if the limit is reached.
    pub fn update(&self, node: &str, coordinate: Coordinate) -> bool {
        let mut pending = self.0.lock();
        if pending.len() >= PENDING_MAX && !pending.contains_key(node) {
            return false;
        }
        pending.insert(node.to_owned(), coordinate);
        true
    }

    /// Removes all pending coordinates. Called when a leadership starts.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Removes and returns the coordinates for the next command.
    pub(super) fn take(&self) -> Vec<NodeCoordinate> {
        let mut pending = self.0.lock();
        let mut taken = Vec::new();
        while taken.len() < BATCH_MAX
            && let Some((node, place)) = pending.pop_first()
        {
            taken.push(NodeCoordinate { node, place });
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_and_hold_only_the_latest_coordinate_of_each_node() {
        let pending = PendingCoordinates::default();
        let moved = Coordinate {
            height: 0.5,
            ..Coordinate::default()
        };
        assert!(pending.update("a", Coordinate::default()) && pending.update("a", moved));
        assert_eq!(pending.take()[0].place, moved);
        assert!(pending.take().is_empty());
        for node in 0..PENDING_MAX {
            assert!(pending.update(&node.to_string(), moved));
        }
        assert!(!pending.update("one more", moved), "full");
        assert!(pending.update("0", moved), "known");
        assert_eq!(pending.take().len(), BATCH_MAX);
        pending.clear();
        assert!(pending.take().is_empty());
    }
}
