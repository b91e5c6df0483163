//! Distinguishes a planned restart of a server from a failure, by the server's pod. Pure.

use agent_types::restart::RESTART_TIME_MAX;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use operator_api::crd::{ConsulClusterStatus, condition};
use operator_api::names;

/// The node names of the servers whose pod is being replaced, by the operator, a drain or a user.
pub(super) fn restarting(
    status: &ConsulClusterStatus,
    pods: &[Pod],
    now: Timestamp,
) -> Vec<String> {
    if condition::is_true(&status.conditions, condition::STALLED) {
        return Vec::new();
    }

    let replaced: Vec<_> = pods
        .iter()
        .filter(|pod| is_stopping(pod, now) || is_starting(pod, now))
        .map(Pod::name_any)
        .collect();
    let members = status.members.iter();
    members
        .filter(|member| {
            member
                .pod
                .as_ref()
                .is_some_and(|pod| replaced.contains(pod))
        })
        .map(|member| member.name.clone())
        .collect()
}

/// Whether the pod is being deleted, is within its grace period, and was ready until recently. The last condition excludes the
/// pod of a dead node, which is evicted too, but only minutes after it was last ready.
fn is_stopping(pod: &Pod, now: Timestamp) -> bool {
    // `deletionTimestamp` is the end of the grace period.
    let Some(Time(deadline)) = &pod.metadata.deletion_timestamp else {
        return false;
    };
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    let was_ready = conditions.any(|found| {
        found.type_ == "Ready"
            && (found.status == "True" || is_recent(found.last_transition_time.as_ref(), now))
    });
    was_ready && now <= *deadline
}

/// Whether a pod is new, and its agent has not exited.
fn is_starting(pod: &Pod, now: Timestamp) -> bool {
    let status = pod.status.iter();
    let mut containers = status
        .flat_map(|status| &status.container_statuses)
        .flatten();
    let has_exited = containers.any(|container| {
        let states = [&container.state, &container.last_state];
        container.name == names::CONTAINER
            && states
                .into_iter()
                .flatten()
                .any(|state| state.terminated.is_some())
    });
    !has_exited && is_recent(pod.metadata.creation_timestamp.as_ref(), now)
}

/// Whether a restart that began at `time` may still be in progress.
fn is_recent(time: Option<&Time>, now: Timestamp) -> bool {
    let deadline = time.and_then(|time| time.0.checked_add(RESTART_TIME_MAX).ok());
    deadline.is_some_and(|deadline| now < deadline)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// Whether a server counts as restarting at this second. Its pod was created at second 0.
    fn is_restarting(deleted: Option<i64>, pod_status: &Value, second: i64) -> bool {
        let metadata =
            json!({"name": "p", "creationTimestamp": at(0), "deletionTimestamp": deleted.map(at)});
        let pod = from_value(json!({"metadata": metadata, "status": pod_status})).unwrap();
        let status = from_value(json!({"members": [{"name": "s", "pod": "p"}]})).unwrap();
        restarting(&status, &[pod], at(second)) == ["s"]
    }

    #[test]
    fn new_pod_counts_as_restarting_for_two_minutes_unless_it_crashes() {
        assert!(is_restarting(None, &json!({}), 119));
        assert!(!is_restarting(None, &json!({}), 120));

        let crashed = json!({"containerStatuses": [{
            "name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 1,
            "lastState": {"terminated": {"exitCode": 137}},
        }]});
        assert!(!is_restarting(None, &crashed, 10));
    }

    #[test]
    fn deleted_healthy_pod_counts_as_restarting_during_its_grace_period() {
        let unready_since = |second| json!({"conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": at(second)}]});
        assert!(is_restarting(Some(1030), &unready_since(1001), 1010));
        assert!(!is_restarting(Some(1030), &unready_since(1001), 1031));
        assert!(!is_restarting(Some(1030), &unready_since(700), 1010));
        assert!(!is_restarting(None, &unready_since(1001), 1010));
    }
}
