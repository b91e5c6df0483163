//! The snapshot before an image change or a scale-down. The tests set its result, because its controller does not run.

use operator::plan::{Stall, Step, Waiting};
use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::support::cluster::settled;
use crate::support::deadline::assert_stalls_at_deadline;

const SNAPSHOTS: &str = "consulsnapshots";

/// Three servers with a schedule.
async fn scheduled() -> FakeKube {
    let platform = settled(json!({"servers": 3})).await;
    for (name, cluster, suspend) in [
        ("a", "other", false),
        ("b", "demo", true),
        ("c", "demo", false),
    ] {
        let schedule = json!({
            "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulSnapshotSchedule", "metadata": {"name": name},
            "spec": {"cluster": cluster, "schedule": "0 3 * * *", "suspend": suspend, "destination": {"pvc": {"claimName": name}}, "encryption": {"recipients": ["age1a"]}},
        });
        platform
            .world()
            .store("consulsnapshotschedules", name, schedule);
    }
    platform
}

async fn settle(platform: &FakeKube) {
    let settled = platform.settle(&platform.operator()).await;
    assert!(settled, "{}", platform.why());
}

/// The step after enough rounds for an image check or a repair.
async fn rounds(platform: &FakeKube) -> Step {
    let operator = platform.operator();
    for _ in 0..25 {
        platform.round(&operator).await;
    }
    platform.round(&operator).await.unwrap()
}

fn snapshots(platform: &FakeKube) -> Vec<Value> {
    platform.world().list(SNAPSHOTS).cloned().collect()
}

fn server_pods(platform: &FakeKube) -> Vec<Value> {
    let world = platform.world();
    let pods = (0..3).filter_map(|number| world.get("pods", &format!("demo-server-{number}")));
    pods.map(|pod| pod["metadata"]["uid"].clone()).collect()
}

/// Runs until the operator waits for a snapshot, gives that a status, and returns its name.
async fn end_snapshot(platform: &FakeKube, status: Value) -> String {
    let Step::Wait(Waiting::Snapshot { name, .. }) = rounds(platform).await else {
        panic!("{}", platform.why());
    };
    platform.world().edit(SNAPSHOTS, &name)["status"] = status;
    name
}

#[tokio::test]
async fn an_image_change_and_a_scale_down_each_wait_for_one_snapshot() {
    let platform = scheduled().await;
    platform.world().change("extraArgs", json!(["-ui"]));
    settle(&platform).await;
    assert!(snapshots(&platform).is_empty(), "other changes need none");

    for (count, field, value) in [(1, "image", json!("agent:2")), (2, "servers", json!(1))] {
        let before = server_pods(&platform);
        platform.world().change(field, value);
        end_snapshot(&platform, json!({"phase": "Completed"})).await;
        assert_eq!(server_pods(&platform), before, "{field}");
        settle(&platform).await;
        assert_ne!(server_pods(&platform), before, "{field}");
        assert_eq!(snapshots(&platform).len(), count);
    }
    for snapshot in snapshots(&platform) {
        assert_eq!(snapshot["spec"]["destination"]["pvc"]["claimName"], "c");
        assert_eq!(snapshot["spec"]["encryption"]["recipients"][0], "age1a");
        assert!(snapshot["metadata"]["ownerReferences"].is_null());
    }
}

#[tokio::test]
async fn failed_safety_snapshot_blocks_a_scale_down_but_not_a_server_restart() {
    let platform = scheduled().await;
    platform.world().change("servers", json!(1));
    let failed = json!({"phase": "Failed", "message": "there is no bucket"});
    let name = end_snapshot(&platform, failed).await;

    platform.world().terminate("demo-server-0", false);
    let step = rounds(&platform).await;
    assert!(
        matches!(step, Step::Stalled(Stall::SnapshotFailed { .. })),
        "{step}"
    );
    assert_eq!(platform.world().agents.voters_anywhere(), 3);
    let said = platform.world().condition("Stalled");
    for part in ["there is no bucket", &name, "snapshotBeforeChange"] {
        assert!(said.contains(part), "{said}");
    }

    let without = platform.fork();
    let policy = json!({"snapshotBeforeChange": false});
    without.world().change("updatePolicy", policy);
    settle(&without).await;

    platform.world().remove(SNAPSHOTS, &name);
    end_snapshot(&platform, json!({"phase": "Completed"})).await;
    settle(&platform).await;
}

#[tokio::test]
async fn a_bad_image_is_reverted_without_a_snapshot() {
    let platform = scheduled().await;
    let policy = json!({"checkImage": false});
    platform.world().change("updatePolicy", policy);
    platform.world().change("image", json!("bad"));
    end_snapshot(&platform, json!({"phase": "Completed"})).await;
    rounds(&platform).await;
    platform.world().change("image", json!("agent:1"));
    settle(&platform).await;
    assert_eq!(snapshots(&platform).len(), 1);
}

#[tokio::test]
async fn the_stall_for_a_refused_snapshot_names_the_remedy() {
    let platform = scheduled().await;
    platform.world().forbidden = SNAPSHOTS;
    platform.world().change("servers", json!(1));
    assert_stalls_at_deadline(&platform, "Refused", "snapshotBeforeChange to false").await;
}
