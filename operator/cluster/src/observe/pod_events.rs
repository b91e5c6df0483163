//! Why a scheduled pod gets no containers. Kubernetes reports failures of volumes and of the pod network only in Events. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;

use super::{REFUSAL_SECONDS_MAX, REFUSAL_SECONDS_MIN, first_told};
use operator_kube::requests::last_told;

/// Reasons of the Events about the attachment of a volume to the pod's node.
pub(crate) const ATTACH_FAILED: &str = "FailedAttachVolume";
pub(crate) const ATTACHED: &str = "SuccessfulAttachVolume";

/// Reasons of the Events that the kubelet repeats with each failed attempt.
const KUBELET_FAILURES: [&str; 3] = ["FailedMount", "FailedCreatePodSandBox", "NetworkNotReady"];

/// The failure that delays each of these pods, by pod name. The pods are given by UID and name.
pub(crate) fn setup_failures(
    pods: &BTreeMap<String, String>,
    mut events: Vec<Event>,
    now: Timestamp,
) -> BTreeMap<String, String> {
    events.sort_by_key(last_told);
    let failure = |(uid, name): (&String, &String)| {
        let is_of_pod = |event: &&Event| event.involved_object.uid.as_ref() == Some(uid);
        let events: Vec<_> = events.iter().filter(is_of_pod).collect();
        // A failed attachment comes first, because the kubelet only reports it as a timeout.
        let event = failed_attachment(&events).or_else(|| kubelet_failure(&events, now))?;
        Some((name.clone(), event.message.clone()?))
    };
    pods.iter().filter_map(failure).collect()
}

/// Whether the Event has one of these reasons.
pub(crate) fn has_reason(event: &Event, reasons: &[&str]) -> bool {
    let reason = event.reason.as_deref();
    reason.is_some_and(|reason| reasons.contains(&reason))
}

/// The last failure to attach a volume, unless an attachment has succeeded since. A single Event counts, because Kubernetes
/// reports only once that another node uses the volume.
fn failed_attachment<'a>(events: &[&'a Event]) -> Option<&'a Event> {
    let mut events = events.iter().copied();
    let last = events.rfind(|event| has_reason(event, &[ATTACH_FAILED, ATTACHED]))?;
    has_reason(last, &[ATTACH_FAILED]).then_some(last)
}

/// The kubelet's last failure, if it is recent and has lasted more than a few seconds. It may span several Events, because each
/// attempt to create a sandbox has another message.
fn kubelet_failure<'a>(events: &[&'a Event], now: Timestamp) -> Option<&'a Event> {
    let all = || events.iter().copied();
    let latest = all().rfind(|event| has_reason(event, &KUBELET_FAILURES))?;
    let attempts = all().filter(|event| event.reason == latest.reason);
    let first = attempts.filter_map(first_told).min()?;
    let last = last_told(latest)?;

    let is_recent = now.as_second() - last < REFUSAL_SECONDS_MAX;
    (is_recent && last - first >= REFUSAL_SECONDS_MIN).then_some(latest)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{now, parse};

    /// The failure of a pod with these Events, each given by its reason and its age in seconds.
    fn failure(events: &[(&str, i64)]) -> Option<String> {
        let event = |(reason, age): &(&str, i64)| -> Event {
            let at = Timestamp::from_second(now().as_second() - age).unwrap();
            parse(json!({
                "metadata": {}, "involvedObject": {"uid": "u"}, "reason": reason,
                "message": format!("{reason} {age}"), "firstTimestamp": at, "lastTimestamp": at,
            }))
        };
        let pods = BTreeMap::from([("u".to_owned(), "pod".to_owned())]);
        setup_failures(&pods, events.iter().map(event).collect(), now()).remove("pod")
    }

    #[test]
    fn failed_attachment_is_named_until_the_volume_is_attached() {
        let timeouts = [
            (ATTACH_FAILED, 700),
            ("FailedMount", 130),
            ("FailedMount", 10),
        ];
        assert_eq!(failure(&timeouts).unwrap(), "FailedAttachVolume 700");
        assert_eq!(failure(&[(ATTACHED, 10), (ATTACH_FAILED, 30)]), None);
    }

    #[test]
    fn failure_of_a_mount_or_the_pod_network_is_named_only_while_it_lasts() {
        for reason in KUBELET_FAILURES {
            let lasting = failure(&[(reason, 2), (reason, 14), ("Unhealthy", 1)]);
            assert_eq!(lasting, Some(format!("{reason} 2")));
            assert_eq!(failure(&[(reason, 14)]), None);
            assert_eq!(failure(&[(reason, 700), (reason, 800)]), None);
        }
    }
}
