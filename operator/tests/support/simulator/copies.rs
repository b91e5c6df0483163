//! The checks of rule 30: the operator gives up no copy of the data for nothing, and its reports about the copies are true.
//!
//! Between the two calls for a round, only the operator and the controllers of Kubernetes act.

use std::collections::{BTreeMap, BTreeSet};

use operator::plan::Step;
use serde_json::Value;

use crate::fake_kube::{Autoscaler, Outage, Reconciled, World};

/// What the checks remember across rounds.
#[derive(Default)]
pub(crate) struct Copies {
    /// The servers whose volume the operator has discarded, until their next pod has a node.
    discarded: BTreeSet<String>,
}

/// The state that a reconcile starts from.
pub(crate) struct Before {
    servers: Vec<Server>,
    voters: usize,
    /// Whether the reconcile reads this state, and none of its requests is disturbed.
    is_seen: bool,
    writes: usize,
}

/// A server whose pod has a node.
struct Server {
    name: String,
    uid: Value,
    node: String,
    is_stopping: bool,
    is_lost: bool,
    is_claim_deleted: bool,
    is_active_voter: bool,
    /// Whether the other servers lack a quorum with all committed entries.
    is_needed: bool,
}

impl Before {
    pub(crate) fn of(world: &World) -> Self {
        Before {
            servers: servers(world),
            voters: world.agents.voters_anywhere(),
            is_seen: world.sees_all(),
            writes: world.writes.len(),
        }
    }
}

impl Copies {
    /// Checks a round, and returns the rare events that it had.
    pub(crate) fn check(
        &mut self,
        before: &Before,
        world: &World,
        reconciled: &Reconciled,
    ) -> Vec<&'static str> {
        let mut events = Vec::new();
        if check_stops(before, world) {
            events.push("stops of a pod with a deleted claim");
        }
        if self.check_discards(before, world) {
            events.push("discarded volumes");
        }

        if let Reconciled::Step(step) = reconciled
            && before.is_seen
        {
            check_claims_condition(before, world);
            check_tolerance(before, world, step);
            if *step == Step::Steady {
                check_spread_condition(before, world);
                check_autoscalers(world);
            }
        }
        events
    }

    /// A volume is only discarded if a node can take its server, and that node does not end up with a majority.
    fn check_discards(&mut self, before: &Before, world: &World) -> bool {
        let mut has_discarded = false;
        for write in &world.writes[before.writes..] {
            let Some(name) = write.strip_prefix("DELETE persistentvolumeclaims/data-") else {
                continue;
            };
            // The plugin discards the volume of a server whose node runs.
            let server = before.servers.iter().find(|server| server.name == name);
            if server.is_some_and(|server| !server.is_lost) || world.nodes.are_dedicated {
                continue;
            }

            let is_place = |node: &String| {
                let neighbors = before.servers.iter().filter(|other| other.node == *node);
                world.takes_pods(node) && neighbors.count() < before.voters / 2
            };
            assert!(
                world.node_names().iter().any(is_place),
                "the volume of {name} is discarded, and no node can take the server"
            );
            has_discarded |= self.discarded.insert(name.to_owned());
        }

        if !self.discarded.is_empty() {
            let servers = servers(world);
            for server in servers.iter().filter(|server| !server.is_lost) {
                let neighbors = servers.iter().filter(|other| other.node == server.node);
                assert!(
                    !self.discarded.remove(&server.name) || neighbors.count() <= servers.len() / 2,
                    "the replacement of {} has put a majority on {}",
                    server.name,
                    server.node
                );
            }
        }
        has_discarded
    }
}

/// A pod whose claim is being deleted only stops if the others can rebuild its server. True if such a pod has stopped.
fn check_stops(before: &Before, world: &World) -> bool {
    let has_stopped = |server: &&Server| {
        let pod = world.get("pods", &server.name);
        let stays =
            pod.is_some_and(|pod| pod["metadata"]["uid"] == server.uid && !is_stopping(pod));
        server.is_claim_deleted && !server.is_stopping && !stays
    };

    let stopped: Vec<&Server> = before.servers.iter().filter(has_stopped).collect();
    for server in &stopped {
        assert!(
            !server.is_needed,
            "{} is stopped, and its deleted claim has a copy that the quorum needs",
            server.name
        );
    }
    !stopped.is_empty()
}

fn check_claims_condition(before: &Before, world: &World) {
    let condition = world.condition("ClaimsIntact");
    let is_reported = condition.starts_with("False");
    let deleted = before
        .servers
        .iter()
        .filter(|server| server.is_claim_deleted);
    assert!(
        !is_reported || deleted.clone().next().is_some(),
        "no claim is being deleted: {condition}"
    );

    for server in deleted.filter(|server| server.is_active_voter && !server.is_stopping) {
        assert!(
            is_reported,
            "the deleted claim of {} is not reported",
            server.name
        );
    }
}

/// The reported failure tolerance is never above what the servers' nodes allow, and equals it in a steady cluster.
fn check_tolerance(before: &Before, world: &World, step: &Step) {
    if before.servers.len() != before.voters || before.voters == 0 {
        return;
    }
    let mut spare = before.voters - (before.voters / 2 + 1);
    let mut tolerance = 0;
    for size in group_sizes(before.servers.iter().map(|server| server.node.clone())) {
        let Some(left) = spare.checked_sub(size) else {
            break;
        };
        spare = left;
        tolerance += 1;
    }

    let reported = world.cluster()["status"]["failureTolerance"].as_u64();
    let is_true = if *step == Step::Steady {
        reported == Some(tolerance)
    } else {
        reported <= Some(tolerance)
    };
    assert!(
        is_true,
        "the reported failure tolerance is {reported:?}, and {tolerance} nodes can fail"
    );
}

fn check_spread_condition(before: &Before, world: &World) {
    let nodes = before.servers.iter().map(|server| server.node.clone());
    let zones = nodes.clone().map(|node| world.zone_of(&node));
    let has_majority = |sizes: Vec<usize>| sizes.iter().any(|size| *size > before.voters / 2);

    let expected = if before.voters < 3 {
        ""
    } else if has_majority(group_sizes(nodes)) {
        "False QuorumOnOneNode"
    } else if has_majority(group_sizes(zones.filter(|zone| !zone.is_empty()))) {
        "False QuorumInOneZone"
    } else {
        "True Spread"
    };
    let condition = world.condition("Spread");
    assert_eq!(condition.split(':').next(), Some(expected), "{condition}");
}

/// Autoscalers leave the only server alone, and no other agent blocks them.
fn check_autoscalers(world: &World) {
    // The operator cannot annotate a pod while admission refuses every patch.
    if world.has_outage(&Outage::ObjectPolicy) || world.has_outage(&Outage::ObjectWebhook) {
        return;
    }

    let spec = &world.cluster()["spec"];
    // The user's own emptyDir may hold anything.
    let has_own_volumes = spec["volumes"][0].is_object();

    for pod in world.list("pods").filter(|pod| is_agent(pod)) {
        let name = pod["metadata"]["name"].as_str().unwrap();
        for autoscaler in [Autoscaler::Karpenter, Autoscaler::ClusterAutoscaler] {
            let objection = autoscaler.objection(pod);
            if spec["servers"] == 1 && name == "demo-server-0" {
                assert!(
                    objection.is_some(),
                    "{autoscaler:?} may evict the only server"
                );
            } else if !has_own_volumes {
                assert_eq!(objection, None, "{name} blocks {autoscaler:?}");
            }
        }
    }
}

fn servers(world: &World) -> Vec<Server> {
    let server = |pod: &Value| {
        let name = pod["metadata"]["name"].as_str()?;
        name.strip_prefix("demo-server-")?.parse::<usize>().ok()?;
        Some(Server {
            name: name.to_owned(),
            uid: pod["metadata"]["uid"].clone(),
            node: pod["spec"]["nodeName"].as_str()?.to_owned(),
            is_stopping: is_stopping(pod),
            is_lost: world.node_lost_since(name).is_some(),
            is_claim_deleted: world.is_claim_deleted(name),
            is_active_voter: world.agents.counts(name),
            is_needed: world.agents.needs_disk(name),
        })
    };
    world.list("pods").filter_map(server).collect()
}

/// Whether the pod belongs to one of the StatefulSets.
fn is_agent(pod: &Value) -> bool {
    pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"].is_string()
}

fn is_stopping(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

/// How often each place occurs, in descending order.
fn group_sizes(places: impl Iterator<Item = String>) -> Vec<usize> {
    let mut sizes: BTreeMap<String, usize> = BTreeMap::new();
    for place in places {
        *sizes.entry(place).or_default() += 1;
    }
    let mut sizes: Vec<usize> = sizes.into_values().collect();
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    sizes
}
