//! A cluster that owes the restore of `spec.restoreFrom`. In every round, [`model`] checks that the cluster is neither ready nor
//! reachable before the restore, and that no restore follows once it was reachable.

pub(crate) mod model;

use serde_json::{Value, json};

use crate::fake_kube::{CUTS, FakeKube, World};
use crate::support::simulator::Runner;
use model::{REUSED, RIGHT, Restores, WRONG, has_endpoints, names, recreate, source};

/// Limit of rounds for each wait. It leaves time for the delay before another attempt.
const ROUNDS_MAX: usize = 200;

/// Rounds in which a wrong action would show.
const QUIET_ROUNDS: usize = 12;

struct Scene {
    platform: FakeKube,
    runner: Runner,
    restores: Restores,
}

impl Scene {
    fn new(mut spec: Value, file: &str) -> Self {
        spec["restoreFrom"] = source(file);
        Scene::of(FakeKube::new(spec))
    }

    fn of(platform: FakeKube) -> Self {
        Scene {
            runner: Runner::new(&platform),
            restores: Restores::new(&platform),
            platform,
        }
    }

    /// A cluster whose restore has failed on a wrong file name.
    async fn with_typo(spec: Value) -> Self {
        let mut scene = Scene::new(spec, WRONG);
        scene.until_stalled("there is no file wrong.snap").await;
        scene
    }

    /// A cluster whose namespace was lost after its restore. The retained volumes will be bound to the new claims.
    async fn with_retained_volumes(spec: Value) -> Self {
        let mut scene = Scene::new(spec, RIGHT);
        scene.until_ready().await;
        recreate(&mut scene.platform.world(), source(RIGHT));
        scene.remove_all("pods");
        scene.remove_all("persistentvolumeclaims");
        scene.platform.world().forget_formed_unless(false);
        scene
    }

    /// A cluster with one server, whose restore has just begun.
    async fn restoring() -> Self {
        let mut scene = Scene::new(json!({"servers": 1}), RIGHT);
        scene.restores.job_turns = 6;
        let runs = |job: &Value| job["spec"]["suspend"] == false;
        scene.until(|world| world.list("jobs").any(runs)).await;
        scene
    }

    async fn rounds(&mut self, count: usize) {
        for _ in 0..count {
            self.runner.round().await;
            self.restores.turn().await;
        }
    }

    async fn until(&mut self, is_reached: impl Fn(&World) -> bool) {
        for _ in 0..ROUNDS_MAX {
            self.rounds(1).await;
            if is_reached(&self.platform.world()) {
                return;
            }
        }
        let ready = self.platform.world().condition("Ready");
        panic!("{}\nReady: {ready}", self.runner.log());
    }

    async fn until_stalled(&mut self, text: &str) {
        self.until(|world| {
            let stalled = world.condition("Stalled");
            stalled.starts_with("True") && stalled.contains(text)
        })
        .await;
    }

    /// Waits until the cluster is ready. Returns the number of restores so far.
    async fn until_ready(&mut self) -> usize {
        self.until(|world| world.condition("Ready").starts_with("True"))
            .await;
        self.restores.count
    }

    fn restored(&self) -> Value {
        self.platform.world().cluster()["status"]["restored"].clone()
    }

    fn remove_all(&self, plural: &str) {
        let mut world = self.platform.world();
        for name in names(&world, plural) {
            world.remove(plural, &name);
        }
    }

    /// Turns the status and the claim into those that release 0.7.0 leaves.
    fn as_of_release_0_7(&self, phase: &str) {
        let mut world = self.platform.world();
        let status = &mut world.edit("consulclusters", "demo")["status"];
        status["restored"]["phase"] = json!(phase);
        let conditions = status["conditions"].as_array_mut().unwrap();
        conditions.retain(|condition| condition["type"] != "RestoreOwed");

        let claim = world.edit("persistentvolumeclaims", "data-demo-server-0");
        let annotations = claim["metadata"]["annotations"].as_object_mut().unwrap();
        annotations.remove("consulcluster.dev/initial-restore");
    }
}

#[tokio::test]
async fn services_and_clients_wait_for_the_restore() {
    let from = json!({"destination": {"s3": {"bucket": "keep"}}});
    let spec = json!({"servers": 3, "clients": 1, "clientDaemonSet": true, "dns": {}, "restoreFrom": from});
    let mut scene = Scene::of(FakeKube::new(spec));
    assert_eq!(scene.until_ready().await, 1);

    let restored = scene.restored();
    assert_eq!(restored["phase"], "Completed");
    assert!(
        restored["message"].to_string().contains(RIGHT),
        "{restored}"
    );
    let world = scene.platform.world();
    assert!(has_endpoints(&world, "demo") && has_endpoints(&world, "demo-dns"));
    let node_service = world.get("services", "demo-client-agent").unwrap();
    let selector = &node_service["spec"]["selector"];
    assert_eq!(selector["consulcluster.dev/role"], "client-agent");
    assert!(world.get("pods", "demo-client-0").is_some());
    assert!(world.get("daemonsets", "demo-client-agent").is_some());
}

#[tokio::test]
async fn a_wrong_source_is_corrected_in_place() {
    for is_ephemeral in [false, true] {
        let mut scene = Scene::with_typo(json!({"servers": 1, "ephemeral": is_ephemeral})).await;
        scene.platform.world().change("restoreFrom", source(RIGHT));
        assert_eq!(scene.until_ready().await, 1);
    }
}

#[tokio::test]
async fn a_recreated_resource_restores_into_volumes_that_still_owe_the_restore() {
    let mut scene = Scene::with_typo(json!({"servers": 3})).await;
    recreate(&mut scene.platform.world(), source(RIGHT));
    assert_eq!(scene.until_ready().await, 1);
}

#[tokio::test]
async fn a_completed_restore_is_not_repeated_whatever_is_deleted() {
    let mut scene = Scene::restoring().await;
    scene.until_ready().await;

    scene.remove_all("consulrestores");
    scene.rounds(QUIET_ROUNDS).await;
    scene.platform.world().edit("consulclusters", "demo")["status"] = Value::Null;
    scene.until_ready().await;
    recreate(&mut scene.platform.world(), source(RIGHT));
    assert_eq!(scene.until_ready().await, 1);
    assert_eq!(names(&scene.platform.world(), "consulrestores"), [""; 0]);
}

#[tokio::test]
async fn a_new_claim_whose_volume_has_data_is_not_overwritten() {
    for has_acls in [false, true] {
        let spec = json!({"servers": 1, "acl": {"enabled": has_acls}});
        let mut scene = Scene::with_retained_volumes(spec).await;
        scene.until_stalled(REUSED).await;

        // The claim remembers the evidence for a later resource.
        let is_formed = |world: &World| world.condition("Bootstrapped").starts_with("True");
        scene.until(is_formed).await;
        recreate(&mut scene.platform.world(), source(RIGHT));
        scene.until_stalled(REUSED).await;
        scene.rounds(QUIET_ROUNDS).await;
        assert!(!has_endpoints(&scene.platform.world(), "demo"));
        scene.restores.skip();
        assert_eq!(scene.until_ready().await, 1);
    }

    // One of three servers has no quorum.
    let mut scene = Scene::with_retained_volumes(json!({"servers": 3})).await;
    let message = |world: &World| world.cluster()["status"]["restored"]["message"].to_string();
    scene.until(|world| message(world).contains(REUSED)).await;
}

#[tokio::test]
async fn a_retained_volume_is_not_overwritten_if_the_resource_is_recreated_while_its_server_starts()
{
    let mut scene = Scene::with_retained_volumes(json!({"servers": 1})).await;
    scene.until(|world| !names(world, "pods").is_empty()).await;
    recreate(&mut scene.platform.world(), source(RIGHT));
    scene.until_stalled(REUSED).await;
}

#[tokio::test]
async fn the_data_of_a_retained_volume_can_be_replaced_by_hand() {
    let mut scene = Scene::with_retained_volumes(json!({"servers": 1})).await;
    scene.until_stalled(REUSED).await;

    scene.restores.has_served = false;
    let restore = json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulRestore", "metadata": {"name": "back"},
        "spec": {"cluster": "demo", "source": source(RIGHT)},
    });
    let phase =
        |world: &World| world.get("consulrestores", "back").unwrap()["status"]["phase"].clone();
    scene
        .platform
        .world()
        .store("consulrestores", "back", restore);
    scene.until(|world| phase(world) == "Completed").await;
    scene.restores.skip();
    assert_eq!(scene.until_ready().await, 2);
}

#[tokio::test]
async fn without_its_source_a_cluster_waits_for_a_source_or_a_confirmation() {
    for is_recreated in [false, true] {
        let mut scene = Scene::with_typo(json!({"servers": 1})).await;
        if is_recreated {
            recreate(&mut scene.platform.world(), Value::Null);
        } else {
            scene.platform.world().change("restoreFrom", Value::Null);
        }
        scene.until_stalled("spec.restoreFrom is not set").await;
        scene.rounds(QUIET_ROUNDS).await;

        let mut corrected = Scene::of(scene.platform.fork());
        let from = source(RIGHT);
        corrected.platform.world().change("restoreFrom", from);
        assert_eq!(corrected.until_ready().await, 1);

        scene.restores.skip();
        assert_eq!(scene.until_ready().await, 0);
        // The confirmation stays with the data.
        recreate(&mut scene.platform.world(), source(RIGHT));
        assert_eq!(scene.until_ready().await, 0);
    }
}

#[tokio::test]
async fn an_ephemeral_server_owes_its_restore_without_a_status_or_a_source() {
    let mut scene = Scene::with_typo(json!({"servers": 1, "ephemeral": true})).await;
    scene.platform.world().change("restoreFrom", Value::Null);
    scene.platform.world().edit("consulclusters", "demo")["status"] = Value::Null;
    scene.until_stalled("spec.restoreFrom is not set").await;
}

#[tokio::test]
async fn a_failed_or_deleted_restore_is_tried_again() {
    let mut scene = Scene::restoring().await;
    scene.restores.interruptions = 1;
    scene
        .until(|world| world.condition("Reconciling").contains("killed"))
        .await;
    let stalled = scene.platform.world().condition("Stalled");
    assert!(stalled.starts_with("False"), "{stalled}");

    let policy = json!({"progressDeadlineSeconds": 60});
    scene.platform.world().change("updatePolicy", policy);
    scene.until_stalled("killed").await;
    assert_eq!(scene.until_ready().await, 1);

    for plural in ["consulrestores", "jobs"] {
        let mut scene = Scene::restoring().await;
        scene.remove_all(plural);
        assert_eq!(scene.until_ready().await, 1, "{plural}");
    }
}

#[tokio::test]
async fn the_job_of_an_earlier_attempt_holds_up_the_next_one() {
    let mut scene = Scene::restoring().await;
    scene.restores.job_turns = usize::MAX;
    let job = names(&scene.platform.world(), "jobs").remove(0);
    {
        let mut world = scene.platform.world();
        let metadata = &mut world.edit("jobs", &job)["metadata"];
        metadata["ownerReferences"] = Value::Null;
        metadata["creationTimestamp"] = json!("2020-01-01T00:00:00Z");
    }
    scene.remove_all("consulrestores");
    scene.until_stalled(&job).await;
    scene.rounds(QUIET_ROUNDS).await;

    scene.restores.job_turns = 1;
    scene.remove_all("jobs");
    assert_eq!(scene.until_ready().await, 1);
}

#[tokio::test]
async fn a_hibernated_cluster_still_owes_its_restore() {
    let mut scene = Scene::with_typo(json!({"servers": 1})).await;
    scene.platform.world().change("hibernate", json!(true));
    scene.until(|world| names(world, "pods").is_empty()).await;
    scene.platform.world().change("restoreFrom", source(RIGHT));
    scene.rounds(QUIET_ROUNDS).await;
    scene.platform.world().change("hibernate", json!(false));
    assert_eq!(scene.until_ready().await, 1);
}

/// The operator is interrupted at each write from the end of the Job on, and the resource is then recreated.
#[tokio::test]
async fn no_interruption_repeats_a_restore_over_newer_writes() {
    let mut start = Scene::new(json!({"servers": 3}), RIGHT);
    start
        .until(|world| world.list("jobs").any(|job| !job["status"].is_null()))
        .await;
    start.rounds(1).await;

    for at in 0.. {
        let mut scene = Scene::of(start.platform.fork());
        scene.restores.count = 1;
        scene.platform.world().cut = Some((at, CUTS[at % CUTS.len()]));
        let is_ready = |world: &World| world.condition("Ready").starts_with("True");
        scene
            .until(|world| world.cut.is_none() || is_ready(world))
            .await;
        if scene.platform.world().cut.is_some() {
            break;
        }
        recreate(&mut scene.platform.world(), source(RIGHT));
        scene.until_ready().await;
    }
}

/// Applications could write to such a cluster, so the model's rules do not apply.
#[tokio::test]
async fn a_restore_that_an_earlier_release_gave_up_never_runs() {
    let mut scene = Scene::with_typo(json!({"servers": 1})).await;
    scene.as_of_release_0_7("Failed");
    scene.remove_all("consulrestores");
    scene.runner.round().await;
    let stalled = scene.platform.world().condition("Stalled");
    assert!(stalled.starts_with("True RestoreFailed"), "{stalled}");

    scene.platform.world().change("restoreFrom", Value::Null);
    scene.runner.round().await;
    let world = scene.platform.world();
    assert!(world.condition("Ready").starts_with("True"));
    assert!(has_endpoints(&world, "demo"));
    assert_eq!(names(&world, "consulrestores"), [""; 0]);
}

#[tokio::test]
async fn an_unfinished_restore_of_an_unsupported_release_is_not_reported_as_skipped() {
    let mut scene = Scene::with_typo(json!({"servers": 1})).await;
    scene.as_of_release_0_7("Pending");
    {
        let mut world = scene.platform.world();
        let template = &mut world.edit("statefulsets", "demo-server")["spec"]["template"];
        template["metadata"]["annotations"] = json!({});
    }

    scene.runner.round().await;
    let stalled = scene.platform.world().condition("Stalled");
    assert!(stalled.starts_with("True UpgradeRequired"), "{stalled}");
    assert_eq!(scene.restored()["phase"], "Pending");
}
