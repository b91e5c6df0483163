//! The Kubernetes cluster that a seed runs on: its version, nodes, zones, volumes and webhooks.

use serde_json::json;

use super::Random;
use crate::fake_kube::{World, merge};

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Site {
    /// Number of nodes that all pods share. With 0, each pod has a node of its own.
    pub(crate) nodes: usize,
    /// Number of zones, which the nodes belong to in turn. With 0, nodes have no such label.
    zones: usize,
    /// Whether the volumes of shared nodes are zonal rather than local.
    pub(crate) volumes_move: bool,
    /// The delay of an injected readiness gate.
    gate_seconds: Option<i64>,
    /// See [`World::advances_on_delete`].
    advances_on_delete: bool,
}

impl Site {
    pub(crate) fn draw(random: &mut Random) -> Self {
        Site {
            nodes: random.pick(&[0, 0, 0, 1, 2, 3, 3, 4, 6]),
            zones: random.pick(&[0, 1, 2, 3, 3]),
            volumes_move: random.below(2) == 0,
            gate_seconds: random.pick(&[None, None, None, None, Some(1), Some(8)]),
            // From another generator, so that the seeds that have found bugs keep their later draws.
            advances_on_delete: Random::second(random.0).below(2) == 0,
        }
    }

    pub(crate) fn build(&self, world: &mut World) {
        world.gate_seconds = self.gate_seconds;
        world.advances_on_delete = self.advances_on_delete;
        if self.nodes == 0 {
            return;
        }

        let names = ["a", "b", "c", "d", "e", "f"];
        let zones = match self.zones {
            0 => &[""][..],
            count => &["west", "east", "north"][..count],
        };
        let nodes = names.into_iter().zip(zones.iter().copied().cycle());
        let nodes: Vec<_> = nodes.take(self.nodes).collect();
        world.nodes.volumes_move = self.volumes_move;
        world.use_nodes(&nodes);

        // Every node matches the selectors of the good edits.
        let labels = json!({"pool": "consul", "apps": "true", "servers": "true"});
        for (name, _) in nodes {
            merge(&mut world.node_mut(name)["metadata"]["labels"], &labels);
        }
    }
}
