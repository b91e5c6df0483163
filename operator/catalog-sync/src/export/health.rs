//! Keeps the health of instances current while a rate limit refuses transactions.

use super::{Planner, apply};
use crate::catalog::{HealthUpdate, Node, OPERATIONS_MAX, Operation};

impl Planner {
    /// The next health updates: failed checks and removals first, then recoveries, which a rate limit may refuse.
    pub fn health_updates(&self) -> Vec<HealthUpdate> {
        let node = self.registered.as_ref().and_then(|it| it.node.as_ref());
        if node.and_then(Node::owner) != Some(self.owner.as_str()) {
            return Vec::new();
        }
        let (failures, recoveries): (Vec<_>, Vec<_>) = self
            .to_write
            .iter()
            .filter_map(|id| self.status_change(id))
            .partition(|operation| matches!(operation, Operation::SetCheck(it) if it.is_ready == Some(false)));
        let removals = self.to_remove.iter().flat_map(|id| self.operations(id));
        failures
            .into_iter()
            .chain(removals)
            .chain(recoveries)
            .filter_map(|operation| HealthUpdate::of(operation, &self.settings.node_name))
            .take(OPERATIONS_MAX)
            .collect()
    }

    /// Records an update that Consul has accepted.
    pub fn record_health(&mut self, update: &HealthUpdate) {
        if let Some(registered) = &mut self.registered {
            apply(registered, &update.operation);
        }
        if let Some(id) = update.operation.instance_id() {
            self.compare(id);
        }
    }
}
