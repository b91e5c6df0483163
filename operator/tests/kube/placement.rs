//! Servers get separate nodes and zones, the status says when they do not, and no volume is discarded for a worse place.

use std::time::Duration;

use operator::cli::{SpreadArgs, spread_servers};
use serde_json::{Value, json};

use crate::fake_kube::{Admission, Autoscaler, FakeKube, PLACE, World};
use crate::support::cluster::{ended, pods, settle, settled, unprotected};
use crate::support::timeline::Timeline;

const SERVERS: [&str; 3] = ["demo-server-0", "demo-server-1", "demo-server-2"];
const KEEP_APART: &str = "consulcluster.dev/keep-apart";

const ONE_NODE: &[(&str, &str)] = &[("a", "")];
const THREE_NODES: &[(&str, &str)] = &[("a", ""), ("b", ""), ("c", "")];
const THREE_ZONES: &[(&str, &str)] = &[("a", "x"), ("b", "y"), ("c", "z")];

async fn cluster_on(nodes: &[(&str, &str)], spec: Value) -> FakeKube {
    let platform = FakeKube::new(spec);
    platform.world().use_nodes(nodes);
    settle(&platform).await;
    platform
}

fn replacing() -> Value {
    let mut spec = unprotected(3);
    spec["recovery"] = json!({"replaceLostServerAfterSeconds": 60});
    spec["updatePolicy"] = json!({"progressDeadlineSeconds": 120});
    spec
}

fn nodes(world: &World) -> Vec<String> {
    let mut nodes = SERVERS.map(|server| world.node_of(server)).to_vec();
    nodes.sort();
    nodes
}

fn claims(world: &World) -> Vec<Value> {
    let claims = world.list("persistentvolumeclaims");
    claims
        .map(|claim| claim["metadata"]["uid"].clone())
        .collect()
}

fn tolerance(world: &World) -> &Value {
    &world.cluster()["status"]["failureTolerance"]
}

fn has_leftovers(world: &World) -> bool {
    let mut pods = world.list("pods");
    pods.any(|pod| pod["metadata"]["labels"][KEEP_APART].is_string())
        || world.list("jobs").next().is_some()
}

/// Makes the scheduler prefer any other node, as cluster-autoscaler does with a node that it finds unneeded.
fn discourage(world: &mut World, node: &str) {
    let taint =
        json!({"key": "DeletionCandidateOfClusterAutoscaler", "effect": "PreferNoSchedule"});
    world.node_mut(node)["spec"]["taints"] = json!([taint]);
}

/// Runs until the cluster is stalled for lack of a node. No claim may change.
async fn await_stall(platform: &FakeKube) {
    await_stall_with(platform, "nodes are available").await;
}

async fn await_stall_with(platform: &FakeKube, text: &str) {
    let before = claims(&platform.world());
    let is_stalled = |world: &World| {
        assert_eq!(claims(world), before);
        let stalled = world.condition("Stalled");
        stalled.contains("keeps its volume") && stalled.contains(text)
    };
    Timeline::new(platform)
        .until("the stall", 500, is_stalled)
        .await;
}

/// A cluster on the nodes a, b and c that has lost c, and has the spare node d.
async fn with_spare_node(spec: Value) -> FakeKube {
    let platform = cluster_on(THREE_NODES, spec).await;
    platform.world().add_node("d", "");
    platform.world().power_off("c");
    platform
}

async fn await_recovery(platform: &FakeKube) {
    let is_over =
        |world: &World| world.condition("Ready").starts_with("True") && !has_leftovers(world);
    Timeline::new(platform)
        .until("the recovery", 300, is_over)
        .await;
    ended(platform, 3, "the recovery");
}

/// Runs the plugin's command beside an operator.
async fn spread(platform: &FakeKube, zones: bool) -> anyhow::Result<()> {
    let args = SpreadArgs {
        cluster: None,
        zones,
        timeout_seconds: 60,
    };
    let mut timeline = Timeline::new(platform);
    let operator = async {
        // The clock is paused, so with this offset the rounds alternate with the command's polls.
        let mut pause = Duration::from_millis(500);
        loop {
            platform.world().plugin_runs = true;
            tokio::time::sleep(pause).await;
            platform.world().plugin_runs = false;
            timeline.round().await;
            pause = Duration::from_secs(1);
        }
    };
    let result = tokio::select! {
        biased;
        () = operator => unreachable!(),
        result = spread_servers(platform.client(), PLACE.0, &args) => result,
    };
    platform.world().plugin_runs = false;
    await_recovery(platform).await;
    result
}

#[tokio::test]
async fn new_servers_get_separate_zones_even_with_a_required_rule_for_nodes() {
    let labels = json!({"consulcluster.dev/cluster": "demo", "consulcluster.dev/role": "server"});
    let term =
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}});
    let mut required = unprotected(3);
    required["affinity"] =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});

    for spec in [unprotected(3), required] {
        let zones = [("a", "x"), ("b", "x"), ("c", "x"), ("d", "y"), ("e", "z")];
        let platform = cluster_on(&zones, spec).await;
        let world = platform.world();
        assert_eq!(nodes(&world), ["a", "d", "e"]);
        assert!(world.condition("Spread").starts_with("True"));
        assert_eq!(tolerance(&world), 1);
    }
}

#[tokio::test]
async fn servers_on_one_node_are_ready_and_have_no_failure_tolerance() {
    let platform = cluster_on(ONE_NODE, replacing()).await;
    ended(&platform, 3, "one node");

    let world = platform.world();
    let spread = world.condition("Spread");
    assert!(spread.starts_with("False QuorumOnOneNode"), "{spread}");
    assert!(spread.contains("node a fails"), "{spread}");
    assert_eq!(tolerance(&world), 0);
}

#[tokio::test]
async fn a_zone_with_a_majority_is_reported_if_nodes_can_be_read() {
    for (forbidden, expected) in [
        ("", "False QuorumInOneZone"),
        ("nodes", "Unknown ZonesUnknown"),
    ] {
        let platform = FakeKube::new(unprotected(3));
        platform
            .world()
            .use_nodes(&[("a", "x"), ("b", "x"), ("c", "y")]);
        platform.world().forbidden = forbidden;
        settle(&platform).await;

        let world = platform.world();
        let spread = world.condition("Spread");
        assert!(spread.starts_with(expected));
        assert_eq!(spread.contains("readNodes"), !forbidden.is_empty());
        assert_eq!(tolerance(&world), 1);
    }
}

#[tokio::test]
async fn a_server_restarts_on_its_shared_node_after_nodes_were_added() {
    let platform = cluster_on(ONE_NODE, replacing()).await;
    platform.world().add_node("b", "");
    let before = pods(&platform);
    platform
        .world()
        .change("podMetadata", json!({"labels": {"any": "change"}}));
    settle(&platform).await;

    ended(&platform, 3, "the restart");
    assert!(pods(&platform).iter().all(|pod| !before.contains(pod)));
    assert_eq!(nodes(&platform.world()), ["a", "a", "a"]);
}

#[tokio::test]
async fn a_lost_server_keeps_its_volume_without_a_spare_node_and_returns_with_it() {
    let platform = cluster_on(THREE_NODES, replacing()).await;
    let before = claims(&platform.world());
    platform.world().power_off("c");
    await_stall(&platform).await;

    platform.world().restore_nodes();
    await_recovery(&platform).await;
    assert_eq!(claims(&platform.world()), before);
}

#[tokio::test]
async fn a_lost_server_moves_to_a_spare_node_that_the_scheduler_would_avoid() {
    let platform = cluster_on(THREE_NODES, replacing()).await;
    platform.world().add_node("d", "");
    platform.world().node_mut("d")["status"]["allocatable"]["pods"] = json!("0");
    discourage(&mut platform.world(), "d");
    platform.world().power_off("c");
    await_stall(&platform).await;

    platform.world().node_mut("d")["status"]["allocatable"]["pods"] = json!("1");
    await_recovery(&platform).await;
    assert_eq!(nodes(&platform.world()), ["a", "b", "d"]);
}

#[tokio::test]
async fn a_lost_server_keeps_its_volume_until_a_node_has_storage_for_a_new_one() {
    let platform = with_spare_node(replacing()).await;
    platform.world().node_mut("d")["metadata"]["labels"]["storage"] = json!("full");
    await_stall_with(&platform, "enough free storage").await;

    platform.world().node_mut("d")["metadata"]["labels"]["storage"] = json!("free");
    await_recovery(&platform).await;
}

#[tokio::test]
async fn a_lost_server_with_a_retained_volume_is_replaced_without_a_check_of_storage() {
    let platform = with_spare_node(replacing()).await;
    platform.world().nodes.reclaim_policy = "Retain";
    // This refuses only a check that has a claim.
    platform.world().node_mut("d")["metadata"]["labels"]["storage"] = json!("full");
    platform.world().skip(60);
    await_recovery(&platform).await;
    assert_eq!(nodes(&platform.world()), ["a", "b", "d"]);
}

#[tokio::test]
async fn a_change_waits_for_the_replacement_of_a_lost_server() {
    let platform = cluster_on(THREE_NODES, replacing()).await;
    let before = pods(&platform);
    platform.world().power_off("c");
    await_stall(&platform).await;

    platform
        .world()
        .change("podMetadata", json!({"labels": {"any": "change"}}));
    let mut timeline = Timeline::new(&platform);
    for _ in 0..20 {
        timeline.round().await;
    }
    await_stall(&platform).await;

    platform.world().add_node("d", "");
    await_recovery(&platform).await;
    assert_eq!(nodes(&platform.world()), ["a", "b", "d"]);
    assert!(pods(&platform).iter().all(|pod| !before.contains(pod)));
}

#[tokio::test]
async fn a_lost_server_is_steered_without_a_restart_of_the_others() {
    let platform = cluster_on(THREE_NODES, unprotected(3)).await;
    let before = pods(&platform);
    platform
        .world()
        .change("recovery", replacing()["recovery"].clone());
    platform.world().add_node("d", "");
    discourage(&mut platform.world(), "d");
    platform.world().power_off("c");
    platform.world().skip(60);
    await_recovery(&platform).await;

    assert_eq!(nodes(&platform.world()), ["a", "b", "d"]);
    let kept = pods(&platform)
        .into_iter()
        .filter(|pod| before.contains(pod));
    assert_eq!(kept.count(), 2);
}

#[tokio::test]
async fn a_lost_server_keeps_its_volume_while_a_spread_constraint_excludes_the_spare_node() {
    let labels = json!({"consulcluster.dev/cluster": "demo", "consulcluster.dev/role": "server"});
    let mut spec = replacing();
    spec["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "rack",
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": labels}}]);
    let platform = FakeKube::new(spec);
    platform.world().use_nodes(&[]);
    let add = |node: &str, rack: &str| {
        platform.world().add_node(node, "");
        platform.world().node_mut(node)["metadata"]["labels"]["rack"] = json!(rack);
    };
    for node in ["a", "b", "c"] {
        add(node, node);
    }
    settle(&platform).await;

    add("d", "a");
    platform.world().power_off("c");
    await_stall_with(&platform, "topology spread").await;

    add("e", "c");
    await_recovery(&platform).await;
}

#[tokio::test]
async fn a_server_that_tolerates_its_lost_node_is_replaced_once_the_node_is_deleted() {
    let mut spec = replacing();
    spec["tolerations"] = json!([{"operator": "Exists"}]);
    let platform = with_spare_node(spec).await;
    await_stall_with(&platform, "delete the Node").await;

    platform.world().remove_node("c");
    await_recovery(&platform).await;
}

#[tokio::test]
async fn a_quota_that_refuses_the_check_is_reported() {
    let platform = with_spare_node(replacing()).await;
    platform.world().admission = Admission::FullQuota;
    await_stall_with(&platform, "exceeded quota").await;

    platform.world().admission = Admission::Accepts;
    await_recovery(&platform).await;
}

#[tokio::test]
async fn a_quota_that_refuses_the_claim_of_the_check_is_reported() {
    let platform = with_spare_node(replacing()).await;
    platform.world().node_mut("d")["metadata"]["labels"]["storage"] = json!("over-quota");
    await_stall_with(&platform, "the namespace's quota").await;

    platform.world().node_mut("d")["metadata"]["labels"]["storage"] = json!("free");
    await_recovery(&platform).await;
}

#[tokio::test]
async fn a_check_that_is_stuck_on_a_failed_node_is_repeated() {
    let platform = with_spare_node(replacing()).await;
    platform.world().node_mut("d")["spec"]["unschedulable"] = json!(true);
    await_stall(&platform).await;

    platform.world().node_mut("d")["spec"]["unschedulable"] = json!(false);
    platform.world().power_off("d");
    Timeline::new(&platform)
        .until("the binding", 30, |world| !world.pods_on("d").is_empty())
        .await;

    platform.world().add_node("e", "");
    platform.world().skip(600);
    await_recovery(&platform).await;
}

#[tokio::test]
async fn a_server_on_a_deleted_node_is_not_moved_into_the_zone_of_another() {
    let platform = cluster_on(THREE_ZONES, replacing()).await;
    platform.world().add_node("d", "x");
    platform.world().remove_node("c");
    await_stall(&platform).await;

    platform.world().add_node("e", "z");
    discourage(&mut platform.world(), "e");
    await_recovery(&platform).await;
    assert_eq!(nodes(&platform.world()), ["a", "b", "e"]);
}

#[tokio::test]
async fn the_pod_on_the_lost_node_does_not_keep_its_successor_out_of_its_zone() {
    let labels = json!({"consulcluster.dev/cluster": "demo", "consulcluster.dev/role": "server"});
    let term = json!({"topologyKey": "topology.kubernetes.io/zone", "labelSelector": {"matchLabels": labels}});
    let mut spec = replacing();
    spec["affinity"] =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});

    let platform = cluster_on(THREE_ZONES, spec).await;
    platform.world().add_node("d", "z");
    platform.world().power_off("c");
    platform.world().skip(60);
    await_recovery(&platform).await;
    assert_eq!(nodes(&platform.world()), ["a", "b", "d"]);
}

#[tokio::test]
async fn a_lost_server_is_replaced_within_the_only_zone() {
    let zone = [("a", "x"), ("b", "x"), ("c", "x"), ("d", "x")];
    let platform = cluster_on(&zone, replacing()).await;
    platform.world().power_off("c");
    platform.world().skip(60);
    await_recovery(&platform).await;
    assert_eq!(nodes(&platform.world()), ["a", "b", "d"]);
}

#[tokio::test]
async fn nodes_that_were_shut_down_on_purpose_do_not_delay_a_replacement() {
    let platform = cluster_on(THREE_NODES, replacing()).await;
    for node in ["s1", "s2", "s3", "s4"] {
        let mut world = platform.world();
        let taint =
            json!({"key": "node.cloudprovider.kubernetes.io/shutdown", "effect": "NoSchedule"});
        world.add_node(node, "");
        world.node_mut(node)["spec"]["taints"] = json!([taint]);
        world.power_off(node);
    }
    platform.world().add_node("d", "");
    platform.world().power_off("c");
    platform.world().skip(60);
    await_recovery(&platform).await;
}

#[tokio::test]
async fn a_server_whose_zonal_volume_lacks_a_node_names_the_zone() {
    let platform = cluster_on(THREE_ZONES, replacing()).await;
    platform.world().nodes.volumes_move = true;
    platform.world().power_off("c");
    let names_zone = |world: &World| world.condition("Stalled").contains("a node in zone z");
    Timeline::new(&platform)
        .until("the stall", 600, names_zone)
        .await;

    platform.world().add_node("d", "z");
    await_recovery(&platform).await;
}

#[tokio::test(start_paused = true)]
async fn spread_discards_no_volume_until_nodes_exist_and_then_separates_the_servers() {
    let platform = cluster_on(ONE_NODE, unprotected(3)).await;
    let before = pods(&platform);
    let refusal = spread(&platform, false).await.unwrap_err().to_string();
    assert!(refusal.contains("add a node"), "{refusal}");
    assert_eq!(pods(&platform), before);

    platform.world().add_node("b", "");
    spread(&platform, false).await.unwrap_err();
    assert_eq!(pods(&platform), before);

    platform.world().add_node("c", "");
    platform.world().nodes.reclaim_policy = "Retain";
    // This refuses only a check that has a claim.
    platform.world().node_mut("c")["metadata"]["labels"]["storage"] = json!("full");
    discourage(&mut platform.world(), "c");
    spread(&platform, false).await.unwrap();

    let world = platform.world();
    assert_eq!(nodes(&world), ["a", "b", "c"]);
    assert!(world.condition("Spread").starts_with("True"));
    assert_eq!(tolerance(&world), 1);
}

#[tokio::test(start_paused = true)]
async fn spread_keeps_volumes_within_a_zone_and_replaces_them_across_zones() {
    let platform = cluster_on(&[("a", "x")], replacing()).await;
    let before = claims(&platform.world());
    platform.world().nodes.volumes_move = true;
    platform.world().add_node("b", "x");
    platform.world().add_node("c", "x");
    spread(&platform, false).await.unwrap();
    assert_eq!(nodes(&platform.world()), ["a", "b", "c"]);
    assert_eq!(claims(&platform.world()), before);

    platform.world().add_node("d", "y");
    spread(&platform, true).await.unwrap_err();
    assert_eq!(claims(&platform.world()), before);

    platform.world().add_node("e", "z");
    spread(&platform, true).await.unwrap();
    assert!(platform.world().condition("Spread").starts_with("True"));
}

#[tokio::test]
async fn autoscalers_leave_the_only_server_alone_until_it_has_peers() {
    let objections = |platform: &FakeKube| {
        let world = platform.world();
        let pod = world.get("pods", SERVERS[0]).unwrap();
        [Autoscaler::Karpenter, Autoscaler::ClusterAutoscaler]
            .map(|autoscaler| autoscaler.objection(pod).is_some())
    };
    let platform = settled(unprotected(1)).await;
    let before = pods(&platform);
    assert_eq!(objections(&platform), [true, true]);

    platform.world().change("servers", json!(3));
    settle(&platform).await;
    assert_eq!(objections(&platform), [false, false]);
    assert!(pods(&platform).contains(&before[0]));

    let mut spec = unprotected(1);
    spec["podMetadata"] = json!({"annotations": {"karpenter.sh/do-not-disrupt": "false"}});
    assert_eq!(objections(&settled(spec).await), [false, true]);
}

#[tokio::test]
async fn clients_do_not_keep_an_autoscaler_from_removing_their_node() {
    let mut spec = unprotected(1);
    spec["clients"] = json!(1);
    let platform = settled(spec).await;

    let world = platform.world();
    let pod = world.get("pods", "demo-client-0").unwrap();
    assert_eq!(Autoscaler::ClusterAutoscaler.objection(pod), None);
}
