//! Restores of a whole destination, and attempts that change nothing.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{End, Scene, bucket, claim, condition, plain_snapshot};
use crate::fake_kube::{Cut, PLACE};

const EMPTY: End<'_> = End::Said(r#"{"Unchanged": true, "Error": "there is no snapshot"}"#);

/// A running cluster with the restore `back`.
async fn scene(source: Value) -> Scene {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make(
        "ConsulRestore",
        "back",
        json!({"cluster": "demo", "source": source}),
    );
    scene
}

/// Reconciles often enough to replace a Job and start the next one, and returns the status.
async fn reconcile(scene: &Scene, name: &str) -> Value {
    for _ in 0..4 {
        scene.restore(name).await;
    }
    scene.restore(name).await
}

/// Lets the running attempt fail without a change, and returns the status.
async fn fail(scene: &Scene, name: &str) -> Value {
    assert_eq!(reconcile(scene, name).await["phase"], "Running");
    scene.end(&EMPTY);
    reconcile(scene, name).await
}

#[tokio::test]
async fn a_restore_of_a_destination_retries_with_a_backoff_and_names_the_file() {
    let scene = scene(json!({"destination": bucket()})).await;
    for next in ["12:00:10", "12:01:20", "12:02:40"] {
        let status = fail(&scene, "back").await;
        assert_eq!(status["phase"], "Pending");
        assert_eq!(condition(&status, "Stalled"), "True NotRestored");
        assert!(
            status["message"]
                .to_string()
                .contains("there is no snapshot"),
            "{status}"
        );
        assert_eq!(status["retry"]["nextTime"], format!("2026-11-23T{next}Z"));
        assert_eq!(
            scene.job()["metadata"]["uid"],
            status["retry"]["jobUID"],
            "kept for its logs"
        );
        scene.pass(1);
    }

    let status = reconcile(&scene, "back").await;
    assert_eq!(condition(&status, "Stalled"), "True Running");
    assert_eq!(scene.arguments().last().unwrap(), "s3://keep/consul/");
    let job = scene.job().to_string();
    assert!(
        !job.contains(r#""optional":false"#),
        "a missing Secret must not block the pod: {job}"
    );

    let taken = "2026-11-23T09:00:00Z";
    scene.end(&End::Reported(
        &json!({"Index": 42, "File": "a.snap.age", "Taken": taken}),
    ));
    let status = scene.restore("back").await;
    assert_eq!(condition(&status, "Ready"), "True Restored");
    assert_eq!(
        status["message"],
        "restored a.snap.age, taken 3h earlier, to index 42"
    );
    assert_eq!(status["file"], "a.snap.age");
    assert_eq!(status["location"], "s3://keep/consul/a.snap.age");
    assert_eq!(status["snapshotTime"], taken);
}

#[tokio::test]
async fn a_failure_that_may_have_changed_the_cluster_is_final() {
    for said in [r#"{"Unchanged": false, "Error": "timeout"}"#, "timeout"] {
        let scene = scene(json!({"destination": claim()})).await;
        reconcile(&scene, "back").await;
        scene.end(&End::Said(said));
        let status = scene.restore("back").await;
        assert_eq!(
            (&status["phase"], &status["message"]),
            (&json!("Failed"), &json!("timeout"))
        );
    }
}

#[tokio::test]
async fn attempts_on_a_running_cluster_end_at_the_time_limit_until_the_source_is_corrected() {
    let scene = scene(json!({"destination": claim(), "file": "misspelt"})).await;
    fail(&scene, "back").await;
    scene.pass(61);
    let status = reconcile(&scene, "back").await;
    assert_eq!(status["phase"], "Pending");
    assert!(
        status["message"]
            .to_string()
            .contains("the attempts have ended"),
        "{status}"
    );

    scene.correct("back", "file", json!("a.snap"));
    let status = reconcile(&scene, "back").await;
    assert_eq!(condition(&status, "Reconciling"), "True Running");
    assert_eq!(scene.arguments().last().unwrap(), "/backup/consul/a.snap");
}

#[tokio::test]
async fn attempts_end_when_their_cluster_is_deleted() {
    for is_recreated in [false, true] {
        let scene = scene(json!({"destination": claim()})).await;
        fail(&scene, "back").await;
        scene.pass(1);
        {
            let mut world = scene.platform.world();
            if is_recreated {
                let now = json!(world.now);
                world.edit("consulclusters", "demo")["metadata"]["creationTimestamp"] = now;
            } else {
                world.remove("consulclusters", "demo");
            }
        }
        let status = reconcile(&scene, "back").await;
        assert_eq!(condition(&status, "Stalled"), "True Superseded");
        assert_eq!(status["phase"], "Failed");
    }
}

#[tokio::test]
async fn a_missing_claim_creates_no_job_and_is_awaited_only_until_the_time_limit() {
    for (minutes, phase) in [(59, "Running"), (61, "Pending")] {
        let scene = scene(json!({"destination": {"pvc": {"claimName": "late"}}})).await;
        let status = reconcile(&scene, "back").await;
        assert_eq!(condition(&status, "Reconciling"), "True SourceNotFound");
        assert_eq!(scene.names("jobs"), [""; 0]);

        scene.pass(minutes);
        let late = json!({"metadata": {"name": "late"}, "spec": {}});
        scene
            .platform
            .world()
            .store("persistentvolumeclaims", "late", late);
        assert_eq!(reconcile(&scene, "back").await["phase"], phase);
    }
}

#[tokio::test]
async fn a_cluster_that_owes_its_restore_retries_without_a_limit_until_it_is_accepted() {
    let scene = Scene::new(
        json!({"servers": 1, "restoreFrom": {"destination": claim(), "file": "a.snap"}}),
    )
    .await;
    let name = scene.names("consulrestores").pop().unwrap();
    for _ in 0..2 {
        assert_eq!(fail(&scene, &name).await["phase"], "Pending");
        scene.pass(24 * 60);
    }
    assert!(scene.arguments()[2].contains("//demo-server.prod.svc"));

    scene.platform.world().edit("consulclusters", "demo")["status"]["restored"] =
        json!({"phase": "Completed"});
    let status = reconcile(&scene, &name).await;
    assert_eq!(condition(&status, "Stalled"), "True Superseded");
}

#[tokio::test]
async fn a_job_for_the_source_before_a_correction_never_starts() {
    let scene = scene(json!({"destination": claim(), "file": "misspelt"})).await;
    scene.restore("back").await;
    assert_eq!(scene.job()["spec"]["suspend"], true);
    scene.correct("back", "file", json!("a.snap"));
    assert_eq!(reconcile(&scene, "back").await["phase"], "Running");
    assert_eq!(scene.arguments().last().unwrap(), "/backup/consul/a.snap");
}

#[tokio::test]
async fn a_restore_that_changed_nothing_can_be_recreated_without_a_confirmation() {
    let source = json!({"destination": claim()});
    let scene = scene(source.clone()).await;
    fail(&scene, "back").await;
    let job = scene.names("jobs").pop().unwrap();
    scene.platform.world().remove("jobs", &job);
    scene.platform.world().remove("consulrestores", "back");
    scene.make(
        "ConsulRestore",
        "back",
        json!({"cluster": "demo", "source": source}),
    );
    assert_eq!(reconcile(&scene, "back").await["phase"], "Running");
}

#[tokio::test]
async fn a_restore_never_takes_a_snapshot_that_is_newer_than_itself() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.start_series().await;
    scene.pass(59);
    scene.make(
        "ConsulRestore",
        "back",
        json!({"cluster": "demo", "source": {"destination": claim()}}),
    );
    assert_eq!(reconcile(&scene, "back").await["phase"], "Running");

    // Snapshots of this destination wait for the attempt.
    scene.pass(1);
    scene.make(
        "ConsulSnapshot",
        "by-hand",
        plain_snapshot("demo", &claim()),
    );
    assert_eq!(
        condition(&scene.snapshot("by-hand").await, "Reconciling"),
        "True ClusterRestoring"
    );
    fail(&scene, "back").await;
    let job = scene.names("jobs").pop().unwrap();
    scene.platform.world().remove("jobs", &job);

    // Between attempts, the schedule goes on, and keeps the snapshot that the restore was meant for.
    scene.schedule().await;
    scene.snapshot("nightly-20261123-140000").await;
    assert!(!scene.arguments().concat().contains("-delete="));
    scene
        .take("nightly-20261123-140000", &End::Saved(&[]))
        .await;
    scene.pass(1);
    assert_eq!(
        condition(&reconcile(&scene, "back").await, "Stalled"),
        "True NewerSnapshot"
    );
    assert_eq!(scene.names("jobs"), [""; 0]);

    scene.correct("back", "file", json!("a.snap"));
    assert_eq!(reconcile(&scene, "back").await["phase"], "Running");
}

/// The operator is interrupted before and after each write. Only one Job runs after the one that changed nothing.
#[tokio::test]
async fn a_retried_restore_changes_the_cluster_once_despite_an_interruption_at_any_request() {
    let start = scene(json!({"destination": claim()})).await;
    reconcile(&start, "back").await;
    start.end(&EMPTY);
    for at in 0..12 {
        for cut in [Cut::Before, Cut::After] {
            let scene = Scene::of(start.platform.fork());
            scene.platform.world().cut = Some((at, cut));
            let mut started = BTreeSet::new();
            for _ in 0..12 {
                // A new operator retries after a failure.
                let _ = scene.worker.restore(PLACE.0, "back").await;
                scene.pass(1);
                let Some(name) = scene.names("jobs").pop() else {
                    continue;
                };
                let job = scene.get("jobs", &name);
                if job["spec"]["suspend"] == false && job["status"].is_null() {
                    started.insert(job["metadata"]["uid"].to_string());
                    scene.end(&End::Saved(&[]));
                }
            }
            let status = &scene.get("consulrestores", "back")["status"];
            assert_eq!(
                status["phase"], "Completed",
                "cut at {at} {cut:?}: {status}"
            );
            assert_eq!(started.len(), 1, "cut at {at} {cut:?}");
        }
    }
}
