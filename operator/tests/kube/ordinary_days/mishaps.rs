//! What happens to the nodes and volumes of a simulated day, and what the node group and the administrator do about it.

use serde_json::Value;

use super::days::Days;
use super::script::{Action, DISTURBED_SECONDS_MAX, Mishap};
use crate::fake_kube::Autoscaler;

/// Time after which a node group deletes an unreachable node, which frees the pods that the operator does not replace.
const REMOVAL_SECONDS: i64 = 150;

impl Days {
    /// Injects the next failure of a server, unless another server is down, stopping or has a deleted claim: two failures would
    /// break the quorum.
    pub(super) fn strike(&mut self) {
        let Some(&(choice, mishap)) = self.mishaps.first() else {
            return;
        };
        let is_too_late = self.runner.seconds() >= DISTURBED_SECONDS_MAX;
        let mut world = self.platform.world();
        let is_deleted = |object: &Value| !object["metadata"]["deletionTimestamp"].is_null();
        let is_calm = world.condition("Bootstrapped").starts_with("True")
            && world.can_spare_server()
            && !world.list("pods").any(is_deleted)
            && !world.list("persistentvolumeclaims").any(is_deleted);
        if !is_calm || is_too_late {
            return;
        }

        self.mishaps.remove(0);
        let server = format!("demo-server-{}", choice % world.agents.voters_anywhere());
        let node = world.node_of(&server);
        let mut sequels = Vec::new();
        match mishap {
            Mishap::UnreachableNode { volumes_move } | Mishap::DeletedNode { volumes_move } => {
                let neighbors = world.pods_on(&node).into_iter();
                let servers = neighbors.filter(|pod| pod.starts_with("demo-server-"));
                if servers.count() > 1 {
                    return;
                }

                let is_deleted = matches!(mishap, Mishap::DeletedNode { .. });
                if is_deleted {
                    world.remove_node(&node);
                } else {
                    world.power_off(&node);
                }
                if world.nodes.are_dedicated {
                    world.nodes.volumes_move = volumes_move;
                } else {
                    let late_seconds = [10, 60, 140][choice % 7 % 3];
                    sequels.push((late_seconds, Action::AddNodeLike(node.clone())));
                    if !is_deleted {
                        sequels.push((REMOVAL_SECONDS, Action::RemoveNode(node)));
                    }
                }
            }
            Mishap::DamagedVolume => world.agents.heal(&server),
            Mishap::DeletedClaim { unnoticed_seconds } => {
                world.delete_claim(&server);
                sequels.push((unnoticed_seconds, Action::NoticeClaim(server.clone())));
            }
        }
        drop(world);

        self.runner.note(&format!("{server}: {mishap:?}"));
        self.runner.count("mishaps");
        self.disturb();
        for (seconds, action) in sequels {
            self.schedule(seconds, action);
        }
    }

    /// Lets an autoscaler try to remove the node that `choice` selects.
    pub(super) fn consolidate(&mut self, autoscaler: Autoscaler, choice: usize, late_seconds: i64) {
        let mut world = self.platform.world();
        let mut nodes = world.node_names();
        nodes.retain(|node| world.takes_pods(node));
        if nodes.is_empty() || world.is_consolidating() {
            return;
        }
        let node = nodes.swap_remove(choice % nodes.len());

        // No operator can keep the local volume of a pod that does not run, or of one that Karpenter may move.
        let has_local_volume = world.list("persistentvolumeclaims").any(|claim| {
            let name = claim["metadata"]["name"].as_str().unwrap();
            world.node_of(name.trim_start_matches("data-")) == node
        });
        if has_local_volume && !world.nodes.volumes_move {
            return;
        }
        let result = world.consolidate(autoscaler, &node);
        drop(world);

        self.runner.note(&format!("  {node}: {result:?}"));
        if result.is_ok() {
            self.runner.count("consolidations");
            if autoscaler == Autoscaler::ClusterAutoscaler {
                self.schedule(late_seconds, Action::AddNodeLike(node));
            }
        }
    }

    /// Evicts the pod of a deleted claim once the status advises to replace it.
    pub(super) fn follow_advice(&mut self) {
        let Some(server) = self.noticed_claim.take() else {
            return;
        };
        let mut world = self.platform.world();
        if !world.is_claim_deleted(&server) {
            return;
        }

        let advises = |kind: &str| world.condition(kind).contains("replace the pod");
        let is_advised = ["ClaimsIntact", "Reconciling"].into_iter().any(advises);
        let is_evicted = is_advised && world.evict_for_drain(&server);
        drop(world);

        if is_evicted {
            self.runner.note(&format!("a person replaces {server}"));
        } else {
            self.noticed_claim = Some(server);
        }
    }
}
