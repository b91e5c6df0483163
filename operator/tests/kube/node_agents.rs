//! The DaemonSet: updates proceed past dead and full nodes, pods run on Linux only, and metadata changes restart no pod.

use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, MANY_CPUS, Node, TYPO, World};
use crate::support::cluster::{rounds, settled, unprotected};
use crate::support::metadata::set_team;
use crate::support::timeline::Timeline;

const SET: &str = "demo-client-agent";
const OS: &str = "kubernetes.io/os";

/// A ready cluster with an agent on each of the nodes `n00`, `n01` and so on.
async fn with_nodes(count: usize) -> FakeKube {
    let mut spec = unprotected(1);
    spec["clientDaemonSet"] = json!(true);
    spec["updatePolicy"] = json!({"progressDeadlineSeconds": 30});
    let platform = settled(spec).await;

    for number in 0..count {
        platform
            .world()
            .set_node(&format!("n{number:02}"), Node::Healthy);
    }
    platform.world().skip(6);
    rounds(&platform, 1).await;
    platform
}

/// Adds a node in this state. A dead node first gets an agent, and then dies.
fn add_node(platform: &FakeKube, name: &str, node: Node) {
    let mut world = platform.world();
    if node == Node::Dead {
        world.set_node(name, Node::Healthy);
        world.skip(6);
    }
    world.set_node(name, node);
    world.skip(20);
}

fn daemon_set(world: &World) -> &Value {
    world.get("daemonsets", SET).unwrap()
}

fn strategy(world: &World) -> &Value {
    &daemon_set(world)["spec"]["updateStrategy"]
}

fn cpu_request(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["resources"]["requests"]["cpu"]
}

fn with_cpu(cpu: &str) -> Value {
    json!({"resources": {"requests": {"cpu": cpu}}})
}

fn crashing() -> Value {
    json!({"resources": {"limits": {"memory": "1Mi"}}})
}

fn is_ready(world: &World) -> bool {
    let cluster = world.cluster();
    cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"]
        && world.condition("Ready").starts_with("True")
}

fn is_on_trial(world: &World) -> bool {
    !daemon_set(world)["metadata"]["annotations"]["consulcluster.dev/rollout"].is_null()
}

/// Whether Kubernetes counts all pods as updated, and would replace outdated ones.
fn is_at_rest(world: &World) -> bool {
    let set = daemon_set(world);
    strategy(world)["type"] == "RollingUpdate"
        && set["status"]["observedGeneration"] == set["metadata"]["generation"]
        && set["status"]["updatedNumberScheduled"] == set["status"]["desiredNumberScheduled"]
}

/// Runs until the cluster is ready and has no trial. It must never be stalled.
async fn complete(platform: &FakeKube) {
    let is_complete = |world: &World| {
        let stalled = world.condition("Stalled");
        assert!(stalled.starts_with("False"), "{stalled}");
        is_ready(world) && !is_on_trial(world)
    };
    Timeline::new(platform)
        .until("the update", 600, is_complete)
        .await;
}

/// Runs until the change is rolled back, and this many agents are ready with the former template.
async fn roll_back(platform: &FakeKube, ready: usize) {
    let is_back = |world: &World| {
        world.condition("Stalled").starts_with("True RolledBack")
            && is_at_rest(world)
            && daemon_set(world)["status"]["numberReady"] == ready
    };
    Timeline::new(platform)
        .until("the rollback", 600, is_back)
        .await;
}

#[track_caller]
fn assert_cpu(platform: &FakeKube, nodes: &[&str], cpu: Option<&str>) {
    let world = platform.world();
    for node in nodes {
        assert_eq!(
            cpu_request(world.daemon_pods()[node]).as_str(),
            cpu,
            "{node}"
        );
    }
}

#[tokio::test]
async fn failed_agent_is_removed_only_once_its_node_is_deleted() {
    let platform = with_nodes(1).await;
    add_node(&platform, "dead", Node::Dead);
    platform.world().fail_node_agent("dead");
    // An agent outside Kubernetes, whose name only looks like that of a node agent.
    let outsider = "demo-client-vm".to_owned();
    let failed = || Vec::from_iter(platform.world().daemon_set.failed_members.keys().cloned());
    platform
        .world()
        .daemon_set
        .failed_members
        .insert(outsider.clone(), json!({}));
    rounds(&platform, 3).await;
    assert_eq!(failed(), ["demo-client-dead", &outsider]);

    platform.world().delete_daemon_node("dead");
    rounds(&platform, 3).await;
    assert_eq!(failed(), [outsider]);
}

#[tokio::test]
async fn agent_of_a_deleted_node_is_removed_while_the_cluster_is_stalled() {
    let platform = with_nodes(1).await;
    add_node(&platform, "dead", Node::Dead);
    platform.world().change("config", json!({TYPO: true}));
    let is_stalled = |world: &World| world.condition("Stalled").starts_with("True");
    Timeline::new(&platform)
        .until("the refusal", 120, is_stalled)
        .await;

    platform.world().fail_node_agent("dead");
    platform.world().delete_daemon_node("dead");
    rounds(&platform, 3).await;
    assert!(platform.world().daemon_set.failed_members.is_empty());
}

#[tokio::test]
async fn good_change_completes_despite_dead_and_full_nodes() {
    for tolerations in [json!([]), json!([{"operator": "Exists"}])] {
        let platform = with_nodes(3).await;
        add_node(&platform, "dead", Node::Dead);
        add_node(&platform, "full", Node::Full);

        let mut pods = with_cpu("200m");
        pods["tolerations"] = tolerations;
        platform.world().change("clientPods", pods);
        complete(&platform).await;

        assert_cpu(&platform, &["n00", "n01", "n02"], Some("200m"));
        assert_eq!(
            strategy(&platform.world())["rollingUpdate"]["maxUnavailable"],
            1
        );
    }
}

#[tokio::test]
async fn good_change_completes_although_a_node_dies_after_its_agent_was_updated() {
    let platform = with_nodes(4).await;
    platform.world().change("clientPods", with_cpu("200m"));
    let has_second_turn = |world: &World| world.daemon_set.restarts >= 2;
    Timeline::new(&platform)
        .until("the second turn", 120, has_second_turn)
        .await;

    platform.world().set_node("n00", Node::Dead);
    complete(&platform).await;
    assert_cpu(&platform, &["n00", "n01", "n02", "n03"], Some("200m"));
}

#[tokio::test]
async fn bad_change_stops_at_max_unavailable_and_is_rolled_back() {
    for (mut pods, max_unavailable, restarts) in [
        (with_cpu(MANY_CPUS), Value::Null, 1),
        (with_cpu(MANY_CPUS), json!("30%"), 2),
        (crashing(), json!(3), 3),
    ] {
        let platform = with_nodes(5).await;
        add_node(&platform, "dead", Node::Dead);
        add_node(&platform, "full", Node::Full);

        pods["maxUnavailable"] = max_unavailable;
        platform.world().change("clientPods", pods.clone());
        roll_back(&platform, 5).await;
        assert_eq!(platform.world().daemon_set.restarts, restarts, "{pods}");
    }
}

#[tokio::test]
async fn node_is_not_marked_unavailable_because_an_earlier_change_was_unschedulable() {
    let platform = with_nodes(3).await;
    platform.world().change("updatePolicy", json!({}));
    let mut pods = with_cpu(MANY_CPUS);
    platform.world().change("clientPods", pods.clone());
    let is_pending = |world: &World| {
        let mut pods = world.daemon_pods().into_values();
        pods.any(|pod| pod["status"]["conditions"][0]["reason"] == "Unschedulable")
    };
    Timeline::new(&platform)
        .until("a pending pod", 120, is_pending)
        .await;

    pods["resources"]["requests"]["memory"] = json!("1Gi");
    platform.world().change("clientPods", pods);
    let is_applied = |world: &World| daemon_set(world)["spec"].to_string().contains("1Gi");
    Timeline::new(&platform)
        .until("the second change", 120, is_applied)
        .await;

    let annotations = daemon_set(&platform.world())["metadata"]["annotations"].clone();
    assert_eq!(
        annotations["consulcluster.dev/unavailable-nodes"],
        Value::Null
    );
}

#[tokio::test]
async fn rollback_completes_although_a_node_has_run_out_of_capacity() {
    let platform = with_nodes(3).await;
    platform.world().set_node("n02", Node::Full);
    platform.world().change("clientPods", with_cpu("200m"));
    roll_back(&platform, 2).await;
    assert_cpu(&platform, &["n00", "n01"], None);
}

#[tokio::test]
async fn agent_that_never_starts_stalls_the_cluster_at_the_deadline() {
    let platform = with_nodes(1).await;
    add_node(&platform, "slow", Node::Starting);
    let is_stalled = |world: &World| world.condition("Stalled").starts_with("True Overdue");
    let mut timeline = Timeline::new(&platform);
    timeline.during("a late node", 60, is_ready).await;

    platform
        .world()
        .change("clientPods", json!({"maxUnavailable": 2}));
    timeline.until("the stall", 400, is_stalled).await;
}

#[tokio::test]
async fn one_failing_pod_among_many_working_ones_triggers_a_rollback() {
    let platform = with_nodes(24).await;
    let mut pods = with_cpu("200m");
    pods["maxUnavailable"] = json!("100%");
    platform.world().change("clientPods", pods);
    Timeline::new(&platform)
        .until("the update", 120, |world| world.daemon_set.restarts > 0)
        .await;

    platform.world().set_node("slow", Node::Starting);
    roll_back(&platform, 24).await;
    let stalled = platform.world().condition("Stalled");
    assert!(stalled.contains("demo-client-agent-slow"), "{stalled}");
}

#[tokio::test]
async fn cluster_becomes_ready_after_a_max_unavailable_edit_despite_dead_and_full_nodes() {
    let platform = with_nodes(2).await;
    add_node(&platform, "dead", Node::Dead);
    add_node(&platform, "full", Node::Full);
    platform
        .world()
        .change("clientPods", json!({"maxUnavailable": 2}));
    complete(&platform).await;

    let world = platform.world();
    assert_eq!(strategy(&world)["rollingUpdate"]["maxUnavailable"], 2);
    assert_eq!(world.daemon_set.restarts, 0);
}

#[tokio::test]
async fn slowly_starting_node_delays_a_change_without_stalling_it() {
    let platform = with_nodes(2).await;
    platform.world().change("updatePolicy", json!({}));
    platform.world().change("clientPods", with_cpu("200m"));
    add_node(&platform, "late", Node::Starting);
    let waits = |world: &World| !is_ready(world) && world.condition("Stalled").starts_with("False");
    Timeline::new(&platform)
        .during("the wait", 300, waits)
        .await;

    platform.world().set_node("late", Node::Healthy);
    complete(&platform).await;
    assert_cpu(&platform, &["n00", "n01", "late"], Some("200m"));
}

#[tokio::test]
async fn windows_node_gets_an_agent_only_if_the_spec_selects_it() {
    let platform = with_nodes(1).await;
    add_node(&platform, "windows", Node::Windows);
    assert!(platform.world().daemon_pods().into_keys().eq(["n00"]));

    platform
        .world()
        .change("clientPods", json!({"nodeSelector": {OS: "windows"}}));
    let has_agent = |world: &World| world.daemon_pods().contains_key("windows");
    Timeline::new(&platform)
        .until("the agent", 120, has_agent)
        .await;
}

async fn change_team(platform: &FakeKube, team: Option<&str>) {
    set_team(platform, team);
    let has_team = |world: &World| {
        let template = &daemon_set(world)["spec"]["template"];
        template["metadata"]["labels"]["team"].as_str() == team && is_at_rest(world)
    };
    Timeline::new(platform)
        .until("the label", 120, has_team)
        .await;
}

#[tokio::test]
async fn common_metadata_change_restarts_no_node_agent_and_all_count_as_updated() {
    let platform = with_nodes(3).await;
    add_node(&platform, "dead", Node::Dead);
    add_node(&platform, "full", Node::Full);
    for team in [Some("a"), Some("b"), None] {
        change_team(&platform, team).await;
    }

    platform.world().writes.clear();
    rounds(&platform, 3).await;
    let world = platform.world();
    assert_eq!(world.daemon_set.restarts, 0);
    assert!(
        world.writes.iter().all(|write| write.ends_with("/status")),
        "{:?}",
        world.writes
    );
}

#[tokio::test]
async fn rollback_after_a_common_metadata_change_restarts_only_updated_agents() {
    let platform = with_nodes(3).await;
    change_team(&platform, Some("a")).await;
    platform.world().change("clientPods", crashing());
    roll_back(&platform, 3).await;
    assert_eq!(platform.world().daemon_set.restarts, 1);
}

#[tokio::test]
async fn revert_combined_with_a_common_metadata_change_restarts_only_updated_agents() {
    let platform = with_nodes(3).await;
    platform.world().change("clientPods", with_cpu(MANY_CPUS));
    let has_begun = |world: &World| world.daemon_set.restarts == 1;
    Timeline::new(&platform)
        .until("the first turn", 120, has_begun)
        .await;

    platform.world().change("clientPods", json!({}));
    change_team(&platform, Some("a")).await;
    complete(&platform).await;
    assert_eq!(platform.world().daemon_set.restarts, 1);
}

#[tokio::test]
async fn daemon_set_rollback_begun_by_release_0_6_0_completes_with_one_restart() {
    let platform = with_nodes(3).await;
    change_team(&platform, Some("a")).await;
    {
        let mut world = platform.world();
        let set = world.edit("daemonsets", SET);
        let revision =
            set["spec"]["template"]["metadata"]["labels"]["consulcluster.dev/revision"].clone();
        set["spec"]["updateStrategy"]["type"] = json!("OnDelete");
        set["metadata"]["annotations"]["consulcluster.dev/relabeled-revision"] = revision;
        set["metadata"]["annotations"]["consulcluster.dev/rolling-back"] = json!("true");

        // That release marked no pod as updated. One pod is left from the trial.
        let pods = world.daemon_pods().into_values();
        let pods: Vec<_> = pods
            .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
            .collect();
        for pod in &pods {
            world.edit("pods", pod)["metadata"]["labels"]["pod-template-generation"] = json!("1");
        }
        world.edit("pods", &pods[0])["metadata"]["labels"]["consulcluster.dev/revision"] =
            json!("tried");
        world.turn();
    }

    Timeline::new(&platform)
        .until("the rolling update", 120, is_at_rest)
        .await;
    assert_eq!(platform.world().daemon_set.restarts, 1);
}

#[tokio::test]
async fn rollout_restart_still_replaces_every_node_agent() {
    let platform = with_nodes(3).await;
    change_team(&platform, Some("a")).await;
    {
        let mut world = platform.world();
        let template = &mut world.edit("daemonsets", SET)["spec"]["template"];
        template["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] = json!("now");
    }

    Timeline::new(&platform)
        .until("the restarts", 120, is_at_rest)
        .await;
    assert_eq!(platform.world().daemon_set.restarts, 3);
}

pub(super) fn template_image(world: &World) -> &Value {
    &daemon_set(world)["spec"]["template"]["spec"]["containers"][0]["image"]
}

fn agents_without_image(world: &World) -> usize {
    let pods = world.daemon_pods().into_values();
    pods.filter(|pod| pod["status"].to_string().contains("ErrImagePull"))
        .count()
}

#[tokio::test]
async fn good_change_completes_despite_a_full_node_while_a_server_is_drained() {
    let platform = with_nodes(3).await;
    add_node(&platform, "full", Node::Full);
    platform.world().change(
        "updatePolicy",
        json!({"checkImage": false, "progressDeadlineSeconds": 30}),
    );
    platform.world().terminate("demo-server-0", false);
    platform.world().change("clientPods", with_cpu("200m"));
    complete(&platform).await;
}

#[tokio::test]
async fn revert_stops_no_node_agent_until_the_old_image_passes_its_check() {
    let platform = with_nodes(12).await;
    platform.world().change("image", json!("agent:2"));
    let mut timeline = Timeline::new(&platform);
    let has_begun = |world: &World| world.daemon_set.restarts >= 3;
    timeline.until("the third turn", 200, has_begun).await;
    assert!(is_on_trial(&platform.world()));

    platform.world().bad_image = "agent:1".to_owned();
    platform.world().change("image", json!("agent:1"));
    let keeps_change = |world: &World| template_image(world) == "agent:2";
    timeline.during("the image stays", 90, keeps_change).await;

    platform.world().bad_image = "bad".to_owned();
    let is_reverted = |world: &World| template_image(world) == "agent:1" && is_ready(world);
    timeline.until("the revert", 300, is_reverted).await;
}

#[tokio::test]
async fn retry_stops_no_node_agent_for_a_revision_that_cannot_start() {
    let platform = with_nodes(6).await;
    platform.world().set_node("n05", Node::Full);
    platform.world().change("image", json!("agent:2"));
    let mut timeline = Timeline::new(&platform);
    let has_change = |world: &World| template_image(world) == "agent:2";
    timeline.until("the update", 200, has_change).await;

    platform.world().bad_image = "agent:1".to_owned();
    let is_stuck = |world: &World| world.condition("Stalled").contains("cannot start");
    timeline.until("the verdict", 300, is_stuck).await;

    let is_spared = |world: &World| agents_without_image(world) == 0;
    timeline.during("no agent stops", 400, is_spared).await;
}

#[tokio::test]
async fn second_edit_does_not_return_updated_node_agents_to_the_first_revision() {
    let platform = with_nodes(6).await;
    platform.world().change("updatePolicy", json!({}));
    platform.world().set_node("n05", Node::Full);
    platform.world().change("image", json!("agent:2"));
    let mut timeline = Timeline::new(&platform);
    let waits = |world: &World| world.condition("Reconciling").contains("Too many pods");
    timeline.until("the last node", 400, waits).await;

    platform
        .world()
        .change("config", json!({"log_level": "DEBUG"}));
    let keeps_change = |world: &World| template_image(world) == "agent:2";
    timeline.during("the image stays", 120, keeps_change).await;
}

#[tokio::test]
async fn agent_that_was_unavailable_before_a_change_does_not_fail_it() {
    let platform = with_nodes(10).await;
    platform.world().change("updatePolicy", json!({}));
    add_node(&platform, "sick", Node::Starting);
    platform.world().change("clientPods", with_cpu("200m"));

    let mut timeline = Timeline::new(&platform);
    timeline.until("the trial", 120, is_on_trial).await;
    timeline
        .until("its end", 300, |world| !is_on_trial(world))
        .await;
    assert_eq!(platform.world().daemon_set.restarts, 10);
    assert!(!is_ready(&platform.world()));

    platform.world().set_node("sick", Node::Healthy);
    complete(&platform).await;
    assert_cpu(&platform, &["n00", "n09", "sick"], Some("200m"));
}

#[tokio::test]
async fn no_node_is_marked_unavailable_if_no_agent_is_ready() {
    let platform = with_nodes(2).await;
    {
        let mut world = platform.world();
        world.set_node("n00", Node::Starting);
        world.set_node("n01", Node::Starting);
        world.skip(2);
        assert_eq!(daemon_set(&world)["status"]["numberReady"], 0);

        // The status lags behind the pods. Otherwise there would be no good template, and so no trial.
        world.edit("daemonsets", SET)["status"]["numberReady"] = json!(1);
        world.change("clientPods", with_cpu("200m"));
    }
    rounds(&platform, 1).await;

    let world = platform.world();
    let set = daemon_set(&world);
    assert!(is_on_trial(&world));
    assert_eq!(cpu_request(&set["spec"]["template"]), "200m");
    assert!(set["metadata"]["annotations"]["consulcluster.dev/unavailable-nodes"].is_null());
}

#[tokio::test]
async fn agent_that_never_starts_stalls_the_cluster_while_nodes_are_added() {
    let platform = with_nodes(1).await;
    add_node(&platform, "slow", Node::Starting);
    platform
        .world()
        .change("clientPods", json!({"maxUnavailable": 2}));

    let mut timeline = Timeline::new(&platform);
    for node in ["first", "second"] {
        timeline
            .during("the wait", 120, |world| !is_ready(world))
            .await;
        platform.world().set_node(node, Node::Healthy);
    }
    let is_stalled = |world: &World| world.condition("Stalled").starts_with("True Overdue");
    timeline.until("the stall", 120, is_stalled).await;
}

#[tokio::test]
async fn pause_before_updating_also_pauses_node_agents() {
    let platform = with_nodes(3).await;
    platform
        .world()
        .change("updatePolicy", json!({"pauseBefore": "Updating"}));
    platform.world().change("clientPods", with_cpu("200m"));
    Timeline::new(&platform)
        .during("no restart", 60, |world| world.daemon_set.restarts == 0)
        .await;
    assert_eq!(platform.world().cluster()["status"]["phase"], "Paused");

    platform.world().change("updatePolicy", json!({}));
    complete(&platform).await;
    assert_cpu(&platform, &["n00", "n01", "n02"], Some("200m"));
}

#[tokio::test]
async fn pause_does_not_stop_a_daemon_set_update_that_has_begun() {
    let platform = with_nodes(6).await;
    platform.world().change("clientPods", with_cpu("200m"));
    Timeline::new(&platform)
        .until("the second turn", 120, |world| {
            world.daemon_set.restarts >= 2
        })
        .await;

    platform
        .world()
        .change("updatePolicy", json!({"pauseBefore": "Updating"}));
    complete(&platform).await;
}
