//! A change is checked and rolled out, and a bad one is rolled back.

use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::{Admission, BAD_LEVEL, Flaw, LAST_WORDS, MISSING, READ_ONLY, TYPO, World};
use crate::support::cluster::{
    ended, has_event, pods, revert, rounds, settle, settled, unprotected,
};
use crate::support::images::{all_have, checks, jobs};
use crate::support::rollout::{
    assert_stalled_with, edited, endangered, is_rolled_back, is_rolled_out, resources, updated,
};
use crate::support::timeline::Timeline;

/// Edits with which no agent starts.
fn bad_edits() -> [(&'static str, Value); 7] {
    let from = json!({"secretKeyRef": {"name": MISSING, "key": "a"}});
    [
        ("config", json!({TYPO: "DEBUG"})),
        ("config", json!({"log_level": BAD_LEVEL})),
        ("config", json!({"log_file": READ_ONLY})),
        ("extraArgs", json!([format!("-{TYPO}")])),
        ("env", json!([{"name": "A", "valueFrom": from}])),
        ("priorityClassName", json!(MISSING)),
        ("image", json!("bad")),
    ]
}

#[tokio::test]
async fn the_image_is_checked_for_each_role_before_any_agent_is_updated() {
    let platform = settled(json!({"servers": 3, "clients": 1})).await;
    platform.world().change("image", json!("agent:2"));
    // The first turn creates the pod of the check, and the second one ends it.
    assert_eq!(
        rounds(&platform, 1).await,
        Some(Step::CheckImage {
            image: "agent:2".into()
        })
    );
    assert!(all_have(&platform, "agent:1"));
    settle(&platform).await;
    ended(&platform, 3, "upgraded");
    assert!(all_have(&platform, "agent:2"));
    assert_eq!((checks(&platform), jobs(&platform)), (2, 0));
    // Other changes need no check.
    let metadata = json!({"labels": {"team": "a"}});
    platform.world().change("podMetadata", metadata);
    settle(&platform).await;
    assert_eq!(checks(&platform), 2);
}

#[tokio::test]
async fn draining_an_updated_server_during_min_ready_seconds_causes_no_rollback() {
    let policy = json!({"minReadySeconds": 120, "progressDeadlineSeconds": 30});
    let (platform, mut timeline) =
        edited(json!({"image": "agent:2", "updatePolicy": policy})).await;
    timeline
        .during("the trial", 60, |world| updated(world) < 2)
        .await;
    platform.world().terminate("demo-server-2", false);
    timeline.until("the rollout", 900, is_rolled_out).await;
    assert!(!has_event(&platform, "TrialFailed"), "{}", timeline.story());
}

#[tokio::test]
async fn change_with_a_failing_container_is_rolled_back_after_one_server() {
    let patient = json!({"minReadySeconds": 30});
    let hasty = json!({"progressDeadlineSeconds": 40});
    let wrong_image = json!([{"name": "shipper", "image": "bad"}]);
    for (fields, parts) in [
        (
            json!({"sidecars": Flaw::Exits(5).sidecars()}),
            ["shipper", LAST_WORDS],
        ),
        (
            json!({"sidecars": Flaw::Exits(20).sidecars(), "updatePolicy": patient}),
            ["shipper", LAST_WORDS],
        ),
        (
            json!({"sidecars": wrong_image, "updatePolicy": hasty}),
            ["shipper", "ErrImagePull"],
        ),
        (
            json!({"env": Flaw::ExitsOnce(10).env()}),
            ["agent", LAST_WORDS],
        ),
        (
            json!({"env": Flaw::Flaps.env(), "updatePolicy": hasty}),
            ["demo-server-2", "RolledBack"],
        ),
        (
            json!({"config": Flaw::Exits(10).config()}),
            ["agent", LAST_WORDS],
        ),
        (
            json!({"resources": resources("500m", 10)}),
            ["agent", "OOMKilled"],
        ),
    ] {
        let (platform, mut timeline) = edited(fields.clone()).await;
        let spec = platform.world().cluster()["spec"].clone();
        timeline
            .until(&format!("the rollback of {fields}"), 180, is_rolled_back)
            .await;
        timeline
            .during("the rollback lasts", 30, is_rolled_back)
            .await;

        assert_eq!(timeline.turns.len(), 1, "{}", timeline.story());
        assert_stalled_with(&platform, &parts);
        assert_stalled_with(&platform, &["demo-server-"]);
        assert!(has_event(&platform, "TrialFailed"), "{fields}");
        assert_eq!(platform.world().cluster()["spec"], spec);
    }
}

#[tokio::test]
async fn unchecked_bad_edit_is_rolled_back_after_at_most_one_server() {
    let start = settled(unprotected(3)).await;
    start.world().admission = Admission::FullQuota;
    start
        .world()
        .change("updatePolicy", json!({"progressDeadlineSeconds": 20}));
    for (field, mistake) in bad_edits() {
        let platform = start.fork();
        let what = format!("{field}: {mistake}");
        if field == "priorityClassName" {
            // Admission comes before the quota, so this check would have a result.
            platform.world().admission = Admission::NoJobPods;
        }
        platform.world().change(field, mistake);
        let is_undone = |world: &World| {
            assert!(
                matches!(endangered(world, "demo-server")[..], [] | [2]),
                "{what}"
            );
            is_rolled_back(world)
        };
        Timeline::new(&platform).until(&what, 180, is_undone).await;
        assert!(has_event(&platform, "CheckSkipped"), "{what}");

        revert(&mut platform.world(), field);
        settle(&platform).await;
        ended(&platform, 3, &what);
        assert_eq!(pods(&platform)[..2], pods(&start)[..2], "{what}");
        let world = platform.world();
        assert_eq!(
            (world.list("configmaps").count(), world.list("jobs").count()),
            (2, 0),
            "{what}"
        );
    }
}
