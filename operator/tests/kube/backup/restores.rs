//! Restores: they run once even if any request is interrupted, and can initialize a new cluster.

use serde_json::{Value, json};

use super::{End, Scene, claim, condition, plain_snapshot};
use crate::fake_kube::{Cut, PLACE};
use crate::support::cluster::{annotate, rest, settled};

#[tokio::test]
async fn agents_get_their_tokens_back_after_a_restore() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let operator = scene.platform.operator();
    let quick_checks = async |count: usize| {
        for _ in 0..count {
            let checked = operator.reconcile_if_changed(PLACE.0, PLACE.1, Some("1".to_owned()));
            checked.await.unwrap();
        }
    };
    quick_checks(5).await;
    scene.start_restore("back", "other.snap").await;
    let version = || scene.get("statefulsets", "demo-server")["metadata"]["resourceVersion"].take();
    let before = version();
    scene.platform.world().consul.forget_acls();
    scene.end(&End::Saved(&[]));
    assert_eq!(scene.restore("back").await["phase"], "Completed");
    assert_ne!(
        version(),
        before,
        "the StatefulSet must change, to trigger a reconcile"
    );

    // A restore with the agent's CLI triggers no watch, so the quick check must detect the missing tokens.
    quick_checks(1).await;
    let world = scene.platform.world();
    for key in ["agent.token", "dns.token"] {
        let token = world.secret("demo-security", key).unwrap();
        assert!(world.consul.has_token(&token), "{key}");
    }
}

#[tokio::test]
async fn restore_completes_only_after_old_management_tokens_are_revoked_again() {
    let start = settled(json!({"servers": 1})).await;
    rest(&start).await;
    annotate(&start, "consulcluster.dev/rotate-token", "1");
    rest(&start).await;
    let old = start.world().secret("demo-security", "token").unwrap();
    let snapshot = start.world().consul.clone();
    annotate(&start, "consulcluster.dev/rotate-token", "2");
    rest(&start).await;

    for paused in [false, true] {
        let scene = Scene::of(start.fork());
        let platform = &scene.platform;
        platform.world().change("paused", json!(paused));
        scene.start_restore("back", "old.snap").await;
        platform.world().consul = snapshot.clone();
        scene.end(&End::Saved(&[]));

        let status = scene.restore("back").await;
        assert!(
            status["message"]
                .to_string()
                .contains("former management tokens"),
            "{status}"
        );
        assert_eq!(status["phase"] == "Completed", paused);
        assert!(
            scene
                .get("statefulsets", "demo-server")
                .to_string()
                .contains("restore-ended")
        );

        platform.round(&platform.operator()).await;
        assert_eq!(platform.world().consul.is_management(&old), paused);
        assert_eq!(scene.restore("back").await["phase"], "Completed");
    }
}

#[tokio::test]
async fn a_restore_runs_one_job_and_never_a_second_one() {
    let scene = Scene::new(json!({"servers": 3})).await;
    let source = json!({"cluster": "demo", "source": {"snapshot": "now"}});
    scene.make("ConsulRestore", "back", source);
    let status = scene.restore("back").await;
    assert_eq!(
        status["message"],
        "there is no ConsulSnapshot \"now\" in this namespace"
    );
    scene.make("ConsulSnapshot", "now", plain_snapshot("demo", &claim()));
    scene.take("now", &End::Saved(&[])).await;
    // The Job is created suspended, then recorded in the status, and only then started.
    scene.restore("back").await;
    assert_eq!(scene.job()["spec"]["suspend"], true);
    assert_eq!(scene.job()["spec"]["backoffLimit"], 0);
    assert!(scene.arguments().contains(&"-sha256=ab".to_owned()));
    let status = scene.restore("back").await;
    assert_eq!(status["jobUID"], scene.job()["metadata"]["uid"]);
    assert_eq!(scene.job()["spec"]["suspend"], true);
    scene.restore("back").await;
    assert_eq!(scene.job()["spec"]["suspend"], false);
    scene.end(&End::Saved(&[]));
    let status = scene.restore("back").await;
    assert_eq!(status["phase"], "Completed");
    let file = scene.get("consulsnapshots", "now")["status"]["file"].take();
    let message = format!(
        "restored {}, taken 0s earlier, to index 42",
        file.as_str().unwrap()
    );
    assert_eq!(status["message"], message);
    // The restore is not repeated, whatever happens to the Job.
    let name = scene.names("jobs")[0].clone();
    scene.platform.world().remove("jobs", &name);
    scene.restore("back").await;
    assert_eq!(scene.names("jobs"), [""; 0]);
}

#[tokio::test]
async fn a_restore_fails_if_its_job_disappears() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let source = json!({"destination": claim(), "file": "x.snap"});
    scene.make(
        "ConsulRestore",
        "back",
        json!({"cluster": "demo", "source": source}),
    );
    scene.restore("back").await;
    scene.restore("back").await;
    let name = scene.names("jobs")[0].clone();
    scene.platform.world().remove("jobs", &name);
    let status = scene.restore("back").await;
    assert_eq!(condition(&status, "Stalled"), "True JobGone");
    scene.restore("back").await;
    assert_eq!(scene.names("jobs"), [""; 0]);
}

/// A cluster with the restore `stuck`, whose pod has not started for a minute.
async fn with_stuck_restore() -> Scene {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.start_restore("stuck", "old.snap").await;
    scene.pass(1);
    assert_eq!(scene.restore("stuck").await["phase"], "Running");
    scene
}

#[tokio::test]
async fn stuck_restore_is_cancelled_when_its_cluster_is_deleted() {
    for is_created_again in [false, true] {
        let scene = with_stuck_restore().await;
        scene.platform.world().delete_cluster();
        if is_created_again {
            let mut world = scene.platform.world();
            world.make_cluster(json!({"servers": 1}));
            world.edit("consulclusters", "demo")["metadata"]["creationTimestamp"] =
                json!("2026-11-23T12:01:00Z");
        }
        let status = scene.restore("stuck").await;
        assert_eq!(condition(&status, "Stalled"), "True Superseded");
        assert_eq!(scene.names("jobs"), [""; 0]);
    }
}

#[tokio::test]
async fn newer_restore_cancels_a_stuck_restore_and_blocks_a_pending_one() {
    let scene = with_stuck_restore().await;
    let spec = json!({"cluster": "demo", "source": {"snapshot": "missing"}});
    scene.make("ConsulRestore", "waiting", spec);
    scene.pass(1);
    scene.start_restore("later", "new.snap").await;
    assert_eq!(
        condition(&scene.restore("stuck").await, "Stalled"),
        "True Superseded"
    );
    assert_eq!(
        condition(&scene.restore("waiting").await, "Stalled"),
        "True ConfirmationNeeded"
    );
    scene.end(&End::Saved(&[]));
    assert_eq!(scene.restore("later").await["phase"], "Completed");
}

#[tokio::test]
async fn the_failure_cause_is_kept_when_the_pod_is_deleted_at_the_deadline() {
    let scene = with_stuck_restore().await;
    let cause = "persistentvolumeclaim keep not found";
    scene.pod(
        json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": cause}]}),
    );
    scene.restore("stuck").await;
    let job = scene.names("jobs")[0].clone();
    scene.platform.world().remove("pods", &format!("{job}-x"));
    scene.platform.world().edit("jobs", &job)["status"] = json!({"active": 1});
    scene.restore("stuck").await;
    let late = json!({"type": "Failed", "status": "True", "reason": "DeadlineExceeded", "message": "too late"});
    scene.platform.world().edit("jobs", &job)["status"] = json!({"conditions": [late]});
    let status = scene.restore("stuck").await;
    assert_eq!(status["message"], format!("time limit exceeded; {cause}"));
}

/// The operator is interrupted before and after each request. Only one Job ever runs.
#[tokio::test]
async fn a_restore_runs_once_despite_an_interruption_at_any_request() {
    for at in 0..6 {
        for cut in [Cut::Before, Cut::After] {
            let scene = Scene::new(json!({"servers": 1})).await;
            let source = json!({"destination": claim(), "file": "x.snap"});
            scene.make(
                "ConsulRestore",
                "back",
                json!({"cluster": "demo", "source": source}),
            );
            scene.platform.world().cut = Some((at, cut));
            let mut jobs = std::collections::BTreeSet::new();
            for _ in 0..20 {
                // A new operator retries after a failure.
                let _ = scene.worker.restore(PLACE.0, "back").await;
                if let Some(name) = scene.names("jobs").first() {
                    let job = scene.get("jobs", name);
                    if job["spec"]["suspend"] == false {
                        jobs.insert(job["metadata"]["uid"].as_str().unwrap().to_owned());
                        if job["status"].is_null() {
                            scene.end(&End::Saved(&[]));
                        }
                    }
                }
            }
            let status = scene.get("consulrestores", "back")["status"].clone();
            assert_eq!(status["phase"], "Completed", "cut at {at} {cut:?}");
            assert_eq!(jobs.len(), 1, "cut at {at} {cut:?}");
        }
    }
}

#[tokio::test]
async fn adopted_volumes_are_not_overwritten_by_a_snapshot() {
    let scene = Scene::new(json!({"servers": 3})).await;
    let from = json!({"destination": claim(), "file": "x.snap"});
    scene.platform.world().delete_cluster();
    scene
        .platform
        .world()
        .make_cluster(json!({"servers": 3, "restoreFrom": from}));
    let operator = scene.platform.operator();
    assert!(
        scene.platform.settle(&operator).await,
        "{}",
        scene.platform.why()
    );
    let cluster = scene.get("consulclusters", "demo");
    let restored = &cluster["status"]["restored"];
    assert_eq!(restored["phase"], "Completed");
    assert!(restored["message"].as_str().unwrap().starts_with("skipped"));
    assert_eq!(scene.names("consulrestores"), [""; 0]);
}

/// Creates a restore, and returns this environment variable of its Job.
async fn variable_of_restore(scene: &Scene, name: &str) -> Value {
    let source = json!({"destination": claim(), "file": "other.snap"});
    let spec = json!({"cluster": "demo", "source": source});
    scene.make("ConsulRestore", "back", spec);
    scene.restore("back").await;
    let env = scene.job()["spec"]["template"]["spec"]["containers"][0]["env"].take();
    let mut env = env.as_array().unwrap().iter();
    env.find(|variable| variable["name"] == name)
        .unwrap()
        .clone()
}

#[tokio::test]
async fn a_restore_job_uses_the_management_token_if_the_operators_token_is_gone() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let restored = Scene::of(scene.platform.fork());
    restored.platform.world().consul.forget_acls();
    for (scene, key) in [(scene, "operator.token"), (restored, "token")] {
        let token = variable_of_restore(&scene, "CONSUL_HTTP_TOKEN").await;
        assert_eq!(token["valueFrom"]["secretKeyRef"]["key"], key);
        assert!(
            scene
                .platform
                .world()
                .secret("demo-server-secure", key)
                .is_some()
        );
    }
}

#[tokio::test]
async fn a_restore_job_is_given_the_memory_limit_of_the_servers() {
    let scene = Scene::new(json!({"servers": 1, "resources": {"limits": {"memory": "1G"}}})).await;
    let limit = variable_of_restore(&scene, "AGENT_SERVER_MEMORY_BYTES").await;
    assert_eq!(limit["value"], "1000000000");
}
