//! Publishes Kubernetes Events.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType, Recorder};

use operator_plan::events::ClusterEvent;

/// Maximum length of an Event message. The API allows 1024 bytes.
const NOTE_CHARS_MAX: usize = 900;

/// Publishes an Event about a resource. A failure is only logged.
pub async fn publish(recorder: &Recorder, reference: &ObjectReference, event: &ClusterEvent) {
    let short = |most: usize| event.note.chars().take(most).collect::<String>();
    let event = Event {
        type_: if event.warning {
            EventType::Warning
        } else {
            EventType::Normal
        },
        reason: event.reason.to_owned(),
        note: Some(short(NOTE_CHARS_MAX)),
        // Kubernetes aggregates Events with the same action, so the action includes the message. Otherwise a second server's
        // Event would only increase the count of the first one.
        action: short(100),
        secondary: None,
    };
    if let Err(error) = recorder.publish(&event, reference).await {
        tracing::debug!(%error, "cannot publish an Event");
    }
}
