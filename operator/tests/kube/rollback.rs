//! Trials of changes, and the automatic rollback of a failed change without a revert of the spec.

use serde_json::{Value, json};

use crate::fake_kube::{
    Admission, BANNED, FakeKube, Flaw, LAST_WORDS, MANY_CPUS, MISSING, NEXT_RELEASE, READ_ONLY,
    SERVER_KEY, SPARE_POOL, TYPO, World,
};
use crate::support::cluster::{annotate, has_event, is_stalled, settled, unprotected};
use crate::support::rollout::{
    assert_stalled_with, edited, is_rolled_back, is_rolled_out, is_whole, resources, servers,
    updated,
};
use crate::support::timeline::Timeline;

pub(crate) const RETRY: &str = "consulcluster.dev/retry";

/// Part of the message of `Stalled` if the operator will retry by itself.
pub(crate) const AUTOMATIC: &str = "is tried again automatically";

pub(crate) fn missing_secret() -> Value {
    json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": MISSING, "key": "a"}}}])
}

pub(crate) fn spare_affinity() -> Value {
    let term =
        json!({"matchExpressions": [{"key": "pool", "operator": "In", "values": [SPARE_POOL]}]});
    json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}})
}

/// Creates every object and node that a pod may wait for.
pub(crate) fn supply_all(world: &mut World) {
    world.has_spare_node = true;
    for plural in ["secrets", "priorityclasses", "serviceaccounts"] {
        world.supply(plural);
    }
}

/// UIDs of the servers' pods that are not being deleted.
pub(crate) fn server_uids(world: &World) -> Vec<Value> {
    servers(world)
        .map(|pod| pod["metadata"]["uid"].clone())
        .collect()
}

pub(crate) fn has_quorum(world: &World) -> bool {
    world.agents.voters_anywhere() > 0
}

fn says(world: &World, part: &str) -> bool {
    world.condition("Stalled").contains(part) || world.condition("Reconciling").contains(part)
}

#[tokio::test]
async fn a_check_blocked_by_a_missing_dependency_stops_no_server_and_resumes_by_itself() {
    for (fields, cause) in [
        (json!({"priorityClassName": MISSING}), "PriorityClass"),
        (json!({"serviceAccountName": MISSING}), "serviceaccount"),
        (json!({"affinity": spare_affinity()}), "affinity"),
        (json!({"env": missing_secret()}), "secret missing"),
    ] {
        let (platform, mut timeline) = edited(fields).await;
        let before = server_uids(&platform.world());
        let waits = |world: &World| server_uids(world) == before && !is_stalled(world);
        timeline.during("no server stops", 550, waits).await;
        assert!(says(&platform.world(), cause), "{}", timeline.story());

        timeline.until("the deadline", 150, is_stalled).await;
        assert_eq!(server_uids(&platform.world()), before);
        assert_stalled_with(&platform, &["True Refused", cause]);
        assert!(!has_event(&platform, "CheckSkipped"), "{cause}");

        supply_all(&mut platform.world());
        timeline
            .until("the first turn", 120, |world| server_uids(world) != before)
            .await;
    }
}

#[tokio::test]
async fn a_check_is_skipped_where_no_job_can_run() {
    for (admission, nodes_are_full) in [(Admission::NoJobPods, false), (Admission::Accepts, true)] {
        let (platform, mut timeline) = edited(json!({"image": "agent:2"})).await;
        platform.world().admission = admission;
        platform.world().nodes_are_full = nodes_are_full;
        timeline.until("the rollout", 300, is_rolled_out).await;
        assert!(has_event(&platform, "CheckSkipped"), "{admission:?}");
    }
}

#[tokio::test]
async fn sidecar_exit_causes_a_rollback_only_if_the_agent_was_already_serving() {
    let (_platform, mut timeline) =
        edited(json!({"sidecars": Flaw::ExitsOnce(1).sidecars()})).await;
    let has_all = |world: &World| {
        servers(world).all(|pod| pod["spec"]["containers"][1].is_object())
            && says(world, "the cluster matches the spec")
    };
    timeline.until("the rollout", 180, has_all).await;

    let (_platform, mut timeline) = edited(json!({"sidecars": Flaw::Exits(1).sidecars()})).await;
    timeline.until("the rollback", 90, is_rolled_back).await;
}

/// A rollout of `agent:2` in which `demo-server-2` has passed its trial, and a second server has the image.
pub(crate) async fn in_the_second_turn() -> (FakeKube, Timeline) {
    let (platform, mut timeline) = edited(json!({"image": "agent:2"})).await;
    timeline
        .until("the second turn", 120, |world| updated(world) == 2)
        .await;
    (platform, timeline)
}

#[tokio::test]
async fn crash_of_an_updated_server_rolls_back_all_updated_servers() {
    let (platform, mut timeline) = in_the_second_turn().await;
    platform.world().crash("demo-server-2");
    timeline
        .until("the rollback", 180, |world| {
            is_rolled_back(world) && updated(world) == 0
        })
        .await;
    assert_eq!(timeline.turns.len(), 2, "{}", timeline.story());
    assert_stalled_with(&platform, &["demo-server-2", LAST_WORDS]);

    annotate(&platform, RETRY, "1");
    timeline.until("the retry", 180, is_rolled_out).await;
    assert_eq!(updated(&platform.world()), 3);
}

#[tokio::test]
async fn failures_unrelated_to_a_change_cause_no_rollback() {
    let harms: [fn(&mut World); 3] = [
        |world| world.agents.kill("demo-server-2"),
        |world| world.lose_node("demo-server-2"),
        |world| world.crash("demo-server-0"),
    ];
    for harm in harms {
        let (platform, mut timeline) =
            edited(json!({"image": "agent:2", "updatePolicy": {"progressDeadlineSeconds": 90}}))
                .await;
        timeline
            .until("the first turn", 60, |world| {
                updated(world) == 1 && is_whole(world)
            })
            .await;
        timeline.skip(1);
        harm(&mut platform.world());
        timeline
            .during("the change stays", 150, |world| updated(world) > 0)
            .await;

        platform.world().restore_nodes();
        timeline.until("the rollout", 180, is_rolled_out).await;
        assert!(!has_event(&platform, "TrialFailed"), "{}", timeline.story());
    }
}

#[tokio::test]
async fn retry_annotation_retries_a_failed_change_exactly_once() {
    let (platform, mut timeline) = edited(json!({"config": {"log_file": READ_ONLY}})).await;
    timeline.until("the rollback", 120, is_rolled_back).await;
    annotate(&platform, RETRY, "1");
    timeline
        .until("the retry", 60, |world| !is_whole(world))
        .await;
    timeline
        .until("the second rollback", 120, is_rolled_back)
        .await;
    timeline.during("no third trial", 120, is_rolled_back).await;
}

/// A rollout in which one server waits for a node with enough CPUs.
async fn waiting_for_a_node() -> (FakeKube, Timeline) {
    let (platform, mut timeline) = edited(json!({"resources": resources(MANY_CPUS, 1024)})).await;
    timeline
        .until("the report", 120, |world| says(world, "Insufficient cpu"))
        .await;
    (platform, timeline)
}

#[tokio::test]
async fn an_unschedulable_change_is_rolled_back_at_the_deadline_and_retried_when_a_node_appears() {
    let (platform, mut timeline) = waiting_for_a_node().await;
    let others = server_uids(&platform.world())[..2].to_vec();
    timeline
        .during("the pod waits", 480, |world| {
            !is_whole(world) && !is_stalled(world)
        })
        .await;
    let autoscaled = platform.fork();
    autoscaled.world().has_spare_node = true;
    Timeline::new(&autoscaled)
        .until("the rollout", 180, is_rolled_out)
        .await;
    assert!(!has_event(&autoscaled, "TrialFailed"));

    timeline
        .until("the rollback", 300, |world| {
            is_rolled_back(world) && says(world, AUTOMATIC)
        })
        .await;
    assert_stalled_with(&platform, &["Insufficient cpu"]);
    assert_eq!(server_uids(&platform.world())[..2], others);

    let before = server_uids(&platform.world());
    let stays = |world: &World| server_uids(world) == before;
    timeline.during("the retry only checks", 400, stays).await;
    platform.world().has_spare_node = true;
    timeline.until("the retry", 300, is_rolled_out).await;
}

#[tokio::test]
async fn a_rollout_resumes_when_the_missing_secret_of_a_sidecar_appears() {
    let sidecar = json!({"name": "shipper", "image": "shipper:1", "env": missing_secret()});
    let (platform, mut timeline) =
        edited(json!({"sidecars": [sidecar], "updatePolicy": {"progressDeadlineSeconds": 20}}))
            .await;
    timeline
        .until("the rollback", 180, |world| {
            is_rolled_back(world) && says(world, AUTOMATIC)
        })
        .await;
    platform.world().supply("secrets");
    timeline.until("the retry", 300, is_rolled_out).await;
}

#[tokio::test]
async fn a_retry_runs_the_dns_config_check_that_could_not_run_the_first_time() {
    let (platform, mut timeline) = edited(json!({
        "dnsPolicy": "None",
        "dnsConfig": {"nameservers": ["192.0.2.1"], "searches": ["cluster.local"]},
        "resources": resources(MANY_CPUS, 1024),
        "updatePolicy": {"progressDeadlineSeconds": 30},
    }))
    .await;
    platform.world().admission = Admission::NoJobPods;
    timeline.until("the rollback", 400, is_rolled_back).await;

    let before = server_uids(&platform.world());
    platform.world().admission = Admission::Accepts;
    platform.world().has_spare_node = true;
    timeline
        .until("the refusal", 400, |world| says(world, "spec.dnsConfig"))
        .await;
    assert_eq!(server_uids(&platform.world()), before);
}

#[tokio::test]
async fn a_single_server_gets_only_one_automatic_retry() {
    let mut spec = unprotected(1);
    spec["updatePolicy"] = json!({"checkImage": false, "progressDeadlineSeconds": 30});
    let platform = settled(spec).await;
    platform.world().change("image", json!("bad"));
    let mut timeline = Timeline::new(&platform);
    timeline.until("the rollback", 180, is_rolled_back).await;
    assert_stalled_with(&platform, &[AUTOMATIC]);

    let is_final = |world: &World| is_rolled_back(world) && !says(world, AUTOMATIC);
    timeline.until("the second rollback", 400, is_final).await;
    timeline.during("no further retry", 600, is_final).await;
}

#[tokio::test]
async fn server_that_starts_late_is_not_rolled_back_if_the_rollback_has_not_begun() {
    let mut spec = unprotected(1);
    spec["env"] = missing_secret();
    spec["updatePolicy"] = json!({"checkImage": false, "progressDeadlineSeconds": 30});
    let platform = FakeKube::new(spec);
    platform.world().supply("secrets");
    let mut timeline = Timeline::new(&platform);
    timeline.until("the bootstrap", 120, is_rolled_out).await;

    platform.world().remove("secrets", MISSING);
    platform
        .world()
        .change("resources", resources(MANY_CPUS, 1024));
    let is_stuck = |world: &World| world.condition("Stalled").contains("cannot start");
    timeline.until("the verdict", 180, is_stuck).await;

    let before = server_uids(&platform.world());
    supply_all(&mut platform.world());
    // The server is back before the operator sees the passed check.
    timeline.skip(10);
    timeline.until("the rollout", 90, is_rolled_out).await;
    assert_eq!(server_uids(&platform.world()), before);
}

#[tokio::test]
async fn unfinished_rollout_is_rolled_back_if_the_next_edit_fails_its_check() {
    let (platform, mut timeline) = edited(json!({"image": "agent:2"})).await;
    let is_on_trial = |world: &World| updated(world) == 1 && is_whole(world);
    timeline.until("the first turn", 60, is_on_trial).await;
    platform.world().change("config", json!({TYPO: 1}));
    let is_back = |world: &World| updated(world) == 0 && is_whole(world) && is_stalled(world);
    timeline.until("the rollback", 120, is_back).await;
    assert_stalled_with(&platform, &[TYPO]);
}

#[tokio::test]
async fn an_unschedulable_server_is_rolled_back_at_once_when_another_node_is_lost() {
    let (platform, mut timeline) = waiting_for_a_node().await;
    platform.world().lose_node("demo-server-0");
    timeline.until("the quorum", 90, has_quorum).await;

    platform.world().restore_nodes();
    platform.world().has_spare_node = true;
    let arrives_unaided = |world: &World| {
        assert!(!is_stalled(world), "{}", world.condition("Stalled"));
        is_rolled_out(world)
    };
    timeline.until("the retry", 400, arrives_unaided).await;
}

#[tokio::test]
async fn revert_restores_the_quorum_if_one_server_is_unschedulable_and_another_is_lost() {
    let (platform, mut timeline) = waiting_for_a_node().await;
    platform.world().lose_node("demo-server-0");
    timeline.skip(65);
    platform
        .world()
        .change("resources", resources("500m", 1024));
    timeline.until("the quorum", 60, has_quorum).await;
    timeline
        .until("the report", 60, |world| {
            says(world, "node-server-0 has not reported")
        })
        .await;
}

#[tokio::test]
async fn a_server_that_is_still_loading_its_state_at_the_deadline_does_not_fail_the_change() {
    let (platform, mut timeline) =
        edited(json!({"image": "agent:2", "updatePolicy": {"progressDeadlineSeconds": 20}})).await;
    platform.world().load_seconds = 60;
    timeline.until("the rollout", 600, is_rolled_out).await;
    assert!(!has_event(&platform, "TrialFailed"), "{}", timeline.story());
}

#[tokio::test]
async fn each_server_update_waits_for_min_ready_seconds() {
    for (mut fields, seconds, restarts) in [
        (json!({"image": "agent:2"}), 0, true),
        (json!({"resources": resources("500m", 512)}), 90, false),
        (
            json!({"config": {"services": [{"name": "web"}]}}),
            90,
            false,
        ),
    ] {
        fields["updatePolicy"] = json!({"minReadySeconds": seconds});
        let (platform, mut timeline) = edited(fields).await;
        let before = server_uids(&platform.world());
        timeline.until("the rollout", 600, is_rolled_out).await;

        assert_eq!(server_uids(&platform.world()) != before, restarts);
        assert_eq!(timeline.turns.len(), 3, "{}", timeline.story());
        timeline.assert_distance(seconds);
    }
}

#[tokio::test]
async fn bootstrap_skips_the_trial_period_of_rollouts() {
    let platform = FakeKube::new(unprotected(3));
    let mut timeline = Timeline::new(&platform);
    timeline.until("the bootstrap", 60, is_rolled_out).await;
    assert!(
        !timeline.story().contains("Wait(Trial"),
        "{}",
        timeline.story()
    );
}

#[tokio::test]
async fn the_second_of_two_bad_edits_is_reported_with_its_own_cause() {
    let (platform, mut timeline) =
        edited(json!({"priorityClassName": MISSING, "updatePolicy": {"checkImage": false, "progressDeadlineSeconds": 30}})).await;
    timeline
        .until("the first rollback", 120, is_rolled_back)
        .await;
    assert_stalled_with(&platform, &["PriorityClass"]);

    platform.world().change("priorityClassName", json!(BANNED));
    let names_the_policy = |world: &World| {
        assert!(
            !says(world, "PriorityClass"),
            "{}",
            world.condition("Stalled")
        );
        is_rolled_back(world) && says(world, "a policy denied")
    };
    timeline.round().await;
    timeline
        .until("the second rollback", 120, names_the_policy)
        .await;

    // The Events of both edits are still there.
    platform.world().change("priorityClassName", json!("high"));
    timeline.until("the rollout", 180, is_rolled_out).await;
}

#[tokio::test]
async fn the_status_says_that_a_token_rotation_waits_for_a_refused_edit() {
    let platform = settled(json!({"servers": 1})).await;
    let mut timeline = Timeline::new(&platform);
    platform.world().change("config", json!({TYPO: 1}));
    timeline
        .until("the refusal", 60, |world| says(world, TYPO))
        .await;

    annotate(&platform, "consulcluster.dev/rotate-token", "1");
    let names_the_wait = |world: &World| {
        let message = world.cluster()["status"]["security"]["message"].to_string();
        [message, world.condition("Stalled")]
            .iter()
            .any(|text| text.contains("token") && text.contains("wait"))
    };
    timeline.until("the report", 60, names_the_wait).await;
}

#[tokio::test]
async fn a_single_server_and_clients_are_rolled_back_too() {
    let mut spec = unprotected(1);
    spec["clients"] = json!(2);
    spec["updatePolicy"] = json!({"checkImage": false});
    let start = settled(spec).await;
    for (config, parts) in [
        (json!({TYPO: 1}), ["demo-server-0", TYPO]),
        (json!({SERVER_KEY: {}}), ["demo-client-1", SERVER_KEY]),
    ] {
        let platform = start.fork();
        platform.world().change("config", config);
        Timeline::new(&platform)
            .until("the rollback", 180, is_rolled_back)
            .await;
        assert_stalled_with(&platform, &parts);
    }
}

#[tokio::test]
async fn rollout_begun_by_release_0_5_0_can_be_completed_or_rolled_back() {
    let (platform, mut timeline) = edited(json!({"image": "agent:2"})).await;
    let former =
        platform.world().get("statefulsets", "demo-server").unwrap()["spec"]["template"].clone();
    timeline
        .until("the first turn", 60, |world| updated(world) == 1)
        .await;
    let mut volumes = former["spec"]["volumes"].as_array().unwrap().iter();
    let files = volumes
        .find(|volume| volume["name"] == "consul-revision")
        .unwrap();
    let trial = json!({
        "revision": former["metadata"]["labels"]["consulcluster.dev/revision"],
        "image": "agent:1", "files": files["configMap"]["name"], "balancer": null, "turn": null, "restored": null,
    });
    {
        let mut world = platform.world();
        let set = world.edit("statefulsets", "demo-server");
        set["metadata"]["annotations"]["consulcluster.dev/trial"] = json!(trial.to_string());
        set["metadata"]["annotations"]["consulcluster.dev/former-template"] =
            json!(former.to_string());
        set["metadata"]["annotations"]
            .as_object_mut()
            .unwrap()
            .remove("consulcluster.dev/rollout")
            .unwrap();
        set["spec"]["updateStrategy"] =
            json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 2}});
    }
    let before = server_uids(&platform.world());
    let failing = platform.fork();

    Timeline::new(&platform)
        .until("the rollout", 180, is_rolled_out)
        .await;
    assert_eq!(updated(&platform.world()), 3);
    assert_eq!(server_uids(&platform.world())[2], before[2]);

    let mut timeline = Timeline::new(&failing);
    timeline.round().await;
    failing.world().crash("demo-server-2");
    timeline
        .until("the rollback", 180, |world| {
            is_rolled_back(world) && updated(world) == 0
        })
        .await;
    assert_eq!(server_uids(&failing.world())[..2], before[..2]);
}

#[tokio::test]
async fn a_failed_change_is_not_rolled_back_while_the_last_good_revision_cannot_start() {
    let (platform, mut timeline) = edited(json!({"image": "agent:2"})).await;
    timeline
        .until("the first turn", 60, |world| {
            updated(world) == 1 && is_whole(world)
        })
        .await;
    let before = server_uids(&platform.world());
    platform.world().bad_image = "agent:1".to_owned();
    platform.world().crash("demo-server-2");
    timeline
        .during("no server stops", 90, |world| server_uids(world) == before)
        .await;
    assert_stalled_with(&platform, &["True Stuck", "cannot start", "ErrImagePull"]);

    let retried = platform.fork();
    annotate(&retried, RETRY, "1");
    Timeline::new(&retried)
        .until("the retry", 180, is_rolled_out)
        .await;

    platform.world().bad_image = "bad".to_owned();
    timeline.until("the rollback", 120, is_rolled_back).await;
    assert_eq!(updated(&platform.world()), 0);
}

#[tokio::test]
async fn a_rollback_waits_for_a_missing_secret_that_the_previous_sidecar_needs() {
    let sidecar = json!({"name": "shipper", "image": "shipper:1", "env": missing_secret()});
    let (platform, mut timeline) = edited(json!({"sidecars": [sidecar]})).await;
    platform.world().supply("secrets");
    timeline.until("the rollout", 180, is_rolled_out).await;

    platform
        .world()
        .change("sidecars", Flaw::Exits(5).sidecars());
    platform.world().remove("secrets", MISSING);
    timeline.until("the verdict", 120, is_stalled).await;
    assert_stalled_with(
        &platform,
        &["True Stuck", "container shipper", "secret missing"],
    );
}

#[tokio::test]
async fn automatic_retry_stops_no_server_while_the_previous_revision_cannot_start() {
    let (platform, mut timeline) = edited(json!({"env": missing_secret()})).await;
    platform.world().supply("secrets");
    timeline.until("the rollout", 180, is_rolled_out).await;

    {
        let mut world = platform.world();
        world.change("env", json!([]));
        world.change("sidecars", json!([{"name": "shipper", "image": "bad"}]));
        world.change("updatePolicy", json!({"progressDeadlineSeconds": 20}));
        world.remove("secrets", MISSING);
    }
    timeline.until("the verdict", 180, is_stalled).await;
    assert_stalled_with(&platform, &["True Stuck", AUTOMATIC]);

    let before = server_uids(&platform.world());
    let stays = |world: &World| server_uids(world) == before;
    timeline.during("no server stops", 300, stays).await;
}

#[tokio::test]
async fn a_cluster_hibernates_only_after_a_failed_change_is_corrected() {
    let (platform, mut timeline) =
        edited(json!({"config": {"log_file": READ_ONLY}, "hibernate": true})).await;
    timeline.until("the rollback", 120, is_rolled_back).await;
    platform.world().change("config", json!({}));
    timeline
        .until("the hibernation", 60, |world| server_uids(world).is_empty())
        .await;
}

#[tokio::test]
async fn a_server_that_has_written_a_newer_data_format_is_not_rolled_back() {
    let (platform, mut timeline) = edited(json!({"image": NEXT_RELEASE})).await;
    let before = server_uids(&platform.world());
    timeline
        .until("the first turn", 60, |world| {
            server_uids(world) != before && is_whole(world)
        })
        .await;
    timeline.round().await;

    let tried = server_uids(&platform.world());
    platform.world().crash("demo-server-2");
    timeline
        .during("no pod is replaced", 90, |world| {
            server_uids(world) == tried
        })
        .await;
    assert_stalled_with(&platform, &["True Stuck", "not rolled back"]);
}

#[tokio::test]
async fn a_single_ephemeral_server_keeps_its_pod_when_a_resize_fails() {
    let mut spec = unprotected(1);
    spec["ephemeral"] = json!(true);
    spec["resources"] = resources("500m", 1024);
    let platform = settled(spec).await;
    platform.world().skip(600);
    let before = server_uids(&platform.world());
    let mut timeline = Timeline::new(&platform);
    platform.world().change("resources", resources("500m", 512));
    while timeline.turns.is_empty() {
        assert!(timeline.seconds() < 60, "{}", timeline.story());
        timeline.round().await;
    }
    timeline.round().await;

    platform.world().crash("demo-server-0");
    timeline
        .during("the pod stays", 90, |world| server_uids(world) == before)
        .await;
    assert_stalled_with(&platform, &["True Stuck", "not rolled back"]);
}

#[tokio::test]
async fn single_server_goes_back_to_the_new_revision_if_the_old_one_cannot_start() {
    let platform = settled(unprotected(1)).await;
    platform.world().admission = Admission::FullQuota;
    platform.world().change("image", json!("agent:2"));
    let mut timeline = Timeline::new(&platform);
    let is_on_trial = |world: &World| updated(world) == 1 && is_whole(world);
    timeline.until("the first turn", 120, is_on_trial).await;

    platform.world().bad_image = "agent:1".to_owned();
    platform.world().crash("demo-server-0");
    timeline
        .until("the rollback", 120, |world| says(world, "ErrImagePull"))
        .await;
    timeline.until("the retry", 300, is_rolled_out).await;
}

#[tokio::test]
async fn a_crashing_change_on_a_single_server_is_retried_only_once_after_an_outage() {
    let platform = settled(unprotected(1)).await;
    platform.world().admission = Admission::FullQuota;
    platform.world().change("resources", resources("500m", 1));
    platform.world().change("image", json!("agent:2"));
    let mut timeline = Timeline::new(&platform);
    timeline
        .until("the first turn", 120, |world| updated(world) == 1)
        .await;

    platform.world().bad_image = "agent:1".to_owned();
    timeline
        .until("the rollback", 120, |world| says(world, "ErrImagePull"))
        .await;
    timeline
        .until("the retry", 300, |world| updated(world) == 1)
        .await;

    platform.world().bad_image = "bad".to_owned();
    timeline
        .until("the second rollback", 300, is_rolled_back)
        .await;
    timeline
        .during("no further retry", 900, is_rolled_back)
        .await;
}

#[tokio::test]
async fn a_refused_initial_restore_stalls_the_cluster_at_the_deadline() {
    let mut spec = unprotected(1);
    spec["restoreFrom"] =
        json!({"destination": {"pvc": {"claimName": "backups"}}, "file": "x.snap"});
    let platform = FakeKube::new(spec);
    platform.world().forbidden = "consulrestores";
    let mut timeline = Timeline::new(&platform);
    timeline
        .during("the wait", 500, |world| !is_stalled(world))
        .await;
    timeline.until("the deadline", 300, is_stalled).await;
    assert_stalled_with(&platform, &["ConsulRestore"]);
}

#[tokio::test]
async fn a_slowly_loading_server_does_not_trigger_the_advice_to_delete_pods() {
    let (platform, mut timeline) =
        edited(json!({"image": "agent:2", "updatePolicy": {"progressDeadlineSeconds": 60}})).await;
    platform.world().load_seconds = 450;
    let has_no_advice = |world: &World| !says(world, "delete the pods");
    timeline.during("no advice", 440, has_no_advice).await;
}
