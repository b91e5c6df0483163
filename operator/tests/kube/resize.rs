//! Changes of `spec.resources`: running servers get them without a restart, where Kubernetes can do that.

use operator::plan::{Step, Waiting};
use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, Operator, Resizing};
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{ended, pods, settled, unprotected};
use crate::support::rollout::is_rolled_out;
use crate::support::timeline::Timeline;

/// Path of the annotation of a pod that is getting other resources.
const RESIZING: &str = "/metadata/annotations/consulcluster.dev~1resizing";

/// The initial resources, written in a form that the API server normalizes.
fn before() -> Value {
    json!({"requests": {"cpu": "0.5"}, "limits": {"memory": "1024Mi"}})
}

fn after() -> Value {
    json!({"requests": {"cpu": "1000m", "memory": "1Gi"}, "limits": {"memory": "2Gi"}})
}

/// A steady cluster with the resources of [`before`], and its operator.
async fn steady(servers: usize) -> (FakeKube, Operator) {
    steady_from(unprotected(servers)).await
}

async fn steady_from(mut spec: Value) -> (FakeKube, Operator) {
    spec["resources"] = before();
    let platform = settled(spec).await;
    let operator = platform.operator();
    (platform, operator)
}

/// Whether all servers have these resources and the current revision, with no resize in progress.
fn all_have(platform: &FakeKube, resources: &Value) -> bool {
    let world = platform.world();
    let set = world.get("statefulsets", "demo-server").unwrap();
    let revision = "consulcluster.dev/revision";
    let wanted = &set["spec"]["template"]["metadata"]["labels"][revision];
    world.list("pods").all(|pod| {
        pod["spec"]["containers"][0]["resources"] == *resources
            && pod["status"]["containerStatuses"][0]["resources"] == *resources
            && pod["metadata"]["labels"][revision] == *wanted
            && pod.pointer(RESIZING).is_none()
    })
}

async fn rounds(platform: &FakeKube, operator: &Operator, count: usize) -> Option<Step> {
    let mut last = None;
    for _ in 0..count {
        last = platform.round(operator).await;
    }
    last
}

#[tokio::test]
async fn changed_resources_restart_no_server() {
    let (platform, operator) = steady(3).await;
    let uids = pods(&platform);
    let less = json!({"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"memory": "1Gi"}});
    for resources in [after(), less] {
        platform.world().change("resources", resources.clone());
        let first = platform.round(&operator).await;
        assert!(matches!(first, Some(Step::Resize { .. })), "{first:?}");
        let next = platform.round(&operator).await;
        let is_wait = matches!(next, Some(Step::Wait(Waiting::Resize { .. })));
        assert!(is_wait, "one at a time: {next:?}");
        assert!(platform.settle(&operator).await, "{}", platform.why());
        assert!(all_have(&platform, &resources), "{resources}");
        assert_eq!(pods(&platform), uids, "{resources}");
    }
    ended(&platform, 3, "resized");
    rounds(&platform, &operator, 1).await;
    platform.world().writes.clear();
    rounds(&platform, &operator, 10).await;
    assert_eq!(platform.world().writes, [""; 0]);
}

#[tokio::test]
async fn a_pod_that_is_resized_before_the_template_changes_counts_as_updated() {
    let (platform, operator) = steady(1).await;
    platform.world().change("resources", after());
    rounds(&platform, &operator, 1).await;
    (0..3).for_each(|_| platform.world().turn());
    rounds(&platform, &operator, 4).await;
    assert!(all_have(&platform, &after()));
    let world = platform.world();
    assert_eq!(
        world.get("pods", "demo-server-0").unwrap()["metadata"]["labels"]["controller-revision-hash"],
        world.get("statefulsets", "demo-server").unwrap()["status"]["updateRevision"]
    );
}

#[tokio::test]
async fn servers_restart_where_kubernetes_cannot_resize_them() {
    let fewer = json!({"requests": {"cpu": "1"}});
    for (resizing, resources) in [
        (Resizing::Unknown, after()),
        (Resizing::Pending("Infeasible"), after()),
        (Resizing::InPlace, fewer),
        (Resizing::InPlace, json!({})),
    ] {
        let (platform, operator) = steady(3).await;
        let uids = pods(&platform);
        platform.world().resizing = resizing;
        platform.world().change("resources", resources.clone());
        let text = format!("{resizing:?} {resources}");
        let settled = platform.settle(&operator).await;
        assert!(settled, "{text}: {}", platform.why());
        assert!(all_have(&platform, &resources), "{text}");
        let kept = pods(&platform).iter().any(|uid| uids.contains(uid));
        assert!(!kept, "{text}");
        ended(&platform, 3, &text);
    }
}

/// The restart waits only for the trial of the server that was already resized.
#[tokio::test]
async fn a_server_that_cannot_be_resized_restarts_at_once() {
    // The pod of a server whose sidecar fails is deleted instead of evicted, provided that it has not changed meanwhile.
    for sidecars in [json!([]), json!([{"name": "log", "image": "bad"}])] {
        let mut spec = unprotected(3);
        spec["sidecars"] = sidecars;
        let (platform, operator) = steady_from(spec).await;
        platform.world().skip(600);
        platform.world().change("resources", after());
        let last = rounds(&platform, &operator, 2).await;
        let is_wait = matches!(last, Some(Step::Wait(Waiting::Resize { .. })));
        assert!(is_wait, "{last:?}");
        platform.world().resizing = Resizing::Unknown;
        let mut next = platform.round(&operator).await;
        for _ in 0..10 {
            if format!("{next:?}").starts_with("Some(Wait(Trial") {
                next = platform.round(&operator).await;
            }
        }
        let restarts = matches!(next, Some(Step::ReplaceServer { .. }));
        assert!(restarts, "{next:?}; {}", platform.why());
    }
}

/// The quota would also refuse a recreated pod, so a restart would leave the server down.
#[tokio::test]
async fn no_server_stops_for_resources_that_a_quota_refuses() {
    let (platform, operator) = steady(3).await;
    let uids = pods(&platform);
    platform.world().resizing = Resizing::Quota;
    platform.world().change("resources", after());
    rounds(&platform, &operator, 20).await;
    let text = platform.world().condition("Reconciling");
    assert!(text.contains("exceeded quota"), "{text}");
    assert!(platform.world().condition("Available").starts_with("True"));
    platform.world().change("resources", before());
    assert!(platform.settle(&operator).await, "{}", platform.why());
    assert!(all_have(&platform, &before()));
    assert_eq!(pods(&platform), uids);
}

#[tokio::test]
async fn a_server_restarts_if_its_node_has_no_room_for_the_resize_in_time() {
    let (platform, operator) = steady(3).await;
    let uids = pods(&platform);
    platform.world().resizing = Resizing::Pending("Deferred");
    platform.world().change("resources", after());
    let last = rounds(&platform, &operator, 20).await;
    let is_wait = matches!(last, Some(Step::Wait(Waiting::Resize { .. })));
    assert!(is_wait, "{last:?}");
    let text = platform.world().condition("Reconciling");
    assert!(text.contains("Deferred: no room"), "{text}");
    assert_eq!(pods(&platform), uids);
    Timeline::new(&platform)
        .until("the restarts", 1800, is_rolled_out)
        .await;
    assert!(all_have(&platform, &after()), "{}", platform.why());
    let kept = pods(&platform).iter().any(|uid| uids.contains(uid));
    assert!(!kept, "{}", platform.why());
}

#[tokio::test]
#[ignore = "make test-all"]
async fn a_resize_that_is_reverted_midway_restarts_no_server() {
    for resizing in [Resizing::InPlace, Resizing::Pending("Deferred")] {
        for count in [1, 2, 3, 5, 8] {
            let (platform, operator) = steady(3).await;
            let uids = pods(&platform);
            platform.world().resizing = resizing;
            let more = json!({"requests": {"cpu": "1"}, "limits": {"memory": "2Gi"}});
            platform.world().change("resources", more);
            rounds(&platform, &operator, count).await;
            platform.world().change("resources", before());
            let text = format!("{resizing:?} after {count} rounds");
            let settled = platform.settle(&operator).await;
            assert!(settled, "{text}: {}", platform.why());
            assert!(all_have(&platform, &before()), "{text}");
            assert_eq!(pods(&platform), uids, "{text}");
        }
    }
}

#[tokio::test]
async fn a_resize_is_completed_despite_a_fault_in_any_request() {
    let (start, _) = steady(1).await;
    let uids = pods(&start);
    start.world().change("resources", after());
    with_a_fault_in_any_request(&start, async |platform, what| {
        let is_end = |step: &Step| *step == Step::Steady && all_have(platform, &after());
        run_until(platform, what, is_end).await;
        assert_eq!(pods(platform), uids, "{what}");
    })
    .await;
}
