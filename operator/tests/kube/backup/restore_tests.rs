//! A schedule restores its newest snapshot into a temporary server.

use serde_json::{Value, json};

use super::{End, Scene, claim, condition};

/// A schedule for every hour, with one verified snapshot.
async fn scene(restore_test: Value) -> (Scene, String) {
    let scene = Scene::new(json!({"servers": 1})).await;
    let spec = json!({"cluster": "demo", "schedule": "0 * * * *", "destination": claim(), "restoreTest": restore_test});
    scene.make("ConsulSnapshotSchedule", "nightly", spec);
    assert_eq!(scene.schedule().await["restoreTest"]["phase"], "Pending");
    let first = next_snapshot(&scene).await;
    (scene, first)
}

/// Completes the snapshot of the next hour, without a Job.
async fn next_snapshot(scene: &Scene) -> String {
    scene.pass(60);
    scene.schedule().await;
    let name = scene.names("consulsnapshots").pop().unwrap();
    let status = json!({"phase": "Completed", "sha256": "ab"});
    scene.platform.world().edit("consulsnapshots", &name)["status"] = status;
    name
}

#[tokio::test]
async fn restore_test_loads_the_newest_snapshot_once_into_an_isolated_server() {
    let (scene, first) = scene(json!({"minIntervalHours": 2})).await;
    assert_eq!(scene.schedule().await["restoreTest"]["phase"], "Running");
    let arguments = scene.arguments();
    assert_eq!(arguments[1..3], ["restore", "-http-addr=127.0.0.1:8500"]);
    assert!(arguments.contains(&"-sha256=ab".to_owned()));
    assert!(arguments.last().unwrap().contains(&first));
    let job = scene.job().to_string();
    assert!(job.contains("-client=127.0.0.1") && !job.contains("secret"));

    scene.end(&End::Saved(&[]));
    let result = scene.schedule().await["restoreTest"].take();
    assert_eq!(result["lastSuccess"], first);
    assert_eq!(result["lastSuccessTime"], "2026-11-23T13:00:00Z");
    for _ in 0..2 {
        assert_eq!(scene.schedule().await["restoreTest"], result);
        assert!(scene.names("jobs").is_empty());
    }
    next_snapshot(&scene).await;
    assert_eq!(scene.schedule().await["restoreTest"], result, "too soon");
    next_snapshot(&scene).await;
    assert_eq!(scene.schedule().await["restoreTest"]["phase"], "Running");

    let plural = "consulsnapshotschedules";
    scene.platform.world().edit(plural, "nightly")["spec"]["restoreTest"] = Value::Null;
    assert!(scene.schedule().await["restoreTest"].is_null());
    assert!(scene.names("jobs").is_empty());
}

#[tokio::test]
async fn a_failed_restore_test_stalls_the_schedule_until_one_succeeds() {
    let (scene, _) = scene(json!({})).await;
    scene.schedule().await;
    scene.end(&End::Said("the snapshot is truncated or corrupt"));
    for _ in 0..2 {
        let status = scene.schedule().await;
        assert_eq!(condition(&status, "Stalled"), "True RestoreTestFailed");
        assert_eq!(status["restoreTest"]["failures"], 1);
        assert!(status["message"].to_string().contains("corrupt"));
        scene.job();
    }
    let second = next_snapshot(&scene).await;
    scene.schedule().await;
    let status = scene.schedule().await;
    assert_eq!(status["restoreTest"]["snapshot"], second);
    assert_eq!(condition(&status, "Stalled"), "True RestoreTestFailed");
    scene.end(&End::Saved(&[]));
    let status = scene.schedule().await;
    assert_eq!(condition(&status, "Ready"), "True Scheduled");
    assert_eq!(status["restoreTest"]["failures"], 0);
}

#[tokio::test]
async fn a_file_deleted_by_retention_does_not_fail_the_restore_test() {
    let (scene, first) = scene(json!({})).await;
    scene.schedule().await;
    let second = next_snapshot(&scene).await;
    let set_phase = |phase: &str| {
        scene.platform.world().edit("consulsnapshots", &second)["status"]["phase"] = json!(phase);
    };
    set_phase("Running");
    scene.end(&End::Said("No such file or directory"));
    scene.schedule().await;
    set_phase("Completed");
    scene.platform.world().remove("consulsnapshots", &first);
    scene.schedule().await;
    let result = scene.schedule().await["restoreTest"].take();
    assert_eq!(result["snapshot"], second);
    assert_eq!(result["failures"], 0);
}

#[tokio::test]
async fn a_restore_test_job_that_the_api_server_refuses_is_reported() {
    let (scene, first) = scene(json!({})).await;
    scene.platform.world().forbidden = "jobs";
    let status = scene.schedule().await;
    assert_eq!(status["lastSuccess"], first);
    let message = status["restoreTest"]["message"].to_string();
    assert!(message.contains("admission webhook"), "{message}");
}

#[tokio::test]
async fn a_suspended_restore_test_is_replaced_by_the_next_one() {
    let (scene, _) = scene(json!({})).await;
    scene.schedule().await;
    let job = scene.names("jobs").pop().unwrap();
    scene.platform.world().edit("jobs", &job)["spec"]["suspend"] = json!(true);
    let second = next_snapshot(&scene).await;
    scene.schedule().await;
    assert_eq!(scene.schedule().await["restoreTest"]["snapshot"], second);
}
