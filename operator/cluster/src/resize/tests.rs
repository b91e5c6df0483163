use serde_json::Value;

use super::*;
use crate::fixtures::{now, parse};

/// A pod of generation 2.
fn pod(label: &str, note: Option<&str>, status: Value) -> Pod {
    let notes = note.map(|note| json!({names::RESIZING: note}));
    let agent = json!({"name": "agent", "resources": {"requests": {"cpu": "500m"}}});
    let pod = json!({
        "metadata": {"generation": 2, "labels": {names::REVISION: label}, "annotations": notes},
        "spec": {"containers": [agent]},
        "status": status,
    });
    parse(pod)
}

fn needs(pod: &Pod) -> Need {
    let resizable = ["old", "new"].map(str::to_owned);
    need(pod, "new", &resizable, now())
}

fn pending(text: &str) -> Need {
    Need::Resize(Resize::Pending(text.to_owned()))
}

#[test]
fn only_pods_that_differ_in_their_resources_alone_are_resized() {
    let due = Need::Resize(Resize::Due);
    for (label, note, expected) in [
        ("new", None, Need::Nothing),
        ("other", None, Need::Nothing),
        ("old", None, due.clone()),
        // The request may not have been sent.
        ("old", Some("new"), due.clone()),
        ("old", Some("before 2026-11-23T11:59:59Z"), due.clone()),
        // The spec went back to what the pod was started with.
        ("new", Some("old 2026-11-23T11:59:59Z"), due),
        ("other", Some("old 2026-11-23T11:59:59Z"), Need::Restart),
    ] {
        let pod = pod(label, note, json!({"observedGeneration": 2}));
        assert_eq!(needs(&pod), expected, "{label} {note:?}");
    }
}

#[test]
fn pod_is_restarted_if_its_resize_is_infeasible_or_takes_too_long() {
    let condition = |kind: &str, reason: &str, generation: u64| {
        let condition = json!({"type": kind, "status": "True", "reason": reason, "message": "no room", "observedGeneration": generation});
        json!({"observedGeneration": 2, "conditions": [{"type": "Ready", "status": "True"}, condition]})
    };
    let unseen = "the kubelet has not reported the new resources";
    let postponed = |reason, generation| condition("PodResizePending", reason, generation);
    for (status, soon) in [
        (json!({"observedGeneration": 2}), Need::Label),
        (json!({"observedGeneration": 1}), pending(unseen)),
        (postponed("Deferred", 2), pending("Deferred: no room")),
        (
            condition("PodResizeInProgress", "", 2),
            pending("PodResizeInProgress: no room"),
        ),
        (postponed("Infeasible", 2), Need::Restart),
        // The condition refers to an earlier request.
        (postponed("Infeasible", 1), pending("Infeasible: no room")),
    ] {
        let late = match soon {
            Need::Label => Need::Label,
            _ => Need::Restart,
        };
        for (accepted, expected) in [("11:59:00", soon), ("11:56:59", late)] {
            let note = format!("new 2026-11-23T{accepted}Z");
            let pod = pod("old", Some(&note), status.clone());
            assert_eq!(needs(&pod), expected, "{accepted} {status}");
        }
    }
}

#[test]
fn resize_is_judged_by_container_resources_if_the_pod_has_no_observed_generation() {
    for (cpu, expected) in [
        ("0.5", Need::Label),
        (
            "250m",
            pending("the kubelet has not reported the new resources"),
        ),
    ] {
        let agent = json!({"name": "agent", "image": "", "imageID": "", "ready": true, "restartCount": 0, "resources": {"requests": {"cpu": cpu}}});
        let status = json!({"containerStatuses": [agent]});
        let pod = pod("old", Some("new 2026-11-23T11:59:00Z"), status);
        assert_eq!(needs(&pod), expected, "{cpu}");
    }
}

#[test]
fn resizing_pod_is_outdated_until_the_kubelet_has_applied_the_desired_resources() {
    let resizable = ["old", "new"].map(str::to_owned);
    let observed = |label: &str, note: &str, generation: u64| {
        let pod = pod(label, Some(note), json!({"observedGeneration": generation}));
        let mut running = Running {
            revision: label.to_owned(),
            ..Running::default()
        };
        observe(&mut running, &pod, "new", &resizable, now());
        (running.revision, running.is_stale, running.resize)
    };
    let accepted = "new 2026-11-23T11:59:00Z";
    assert_eq!(
        observed("old", accepted, 2),
        ("new".to_owned(), false, None)
    );
    let (revision, is_stale, resize) = observed("old", accepted, 1);
    assert_eq!((revision.as_str(), is_stale), ("old", true));
    assert!(matches!(resize, Some(Resize::Pending(_))), "{resize:?}");
    let taken_back = observed("new", "old 2026-11-23T11:59:00Z", 2);
    assert_eq!(taken_back, ("new".to_owned(), true, Some(Resize::Due)));
}
