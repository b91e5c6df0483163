//! Prepares a complete status for `kubectl get` and `kubectl describe`. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::plan::{Step, Waiting};
use operator_api::crd::{ConsulClusterStatus, condition};

/// Messages longer than this appear in full in only one condition. Shorter ones take about one line of a terminal.
const LONG_MESSAGE_BYTES: usize = 140;

/// Length to which a long `status.message` is truncated, leaving room for the reference to a condition.
const CUT_MESSAGE_BYTES: usize = 100;

/// Sets `status.reason`, and leaves each long message in only one condition. Call this after all other changes.
pub fn summarize(status: &mut ConsulClusterStatus, step: &Step) {
    status.reason = reason(status, step).map(str::to_owned);
    cut_message(status, step);
    refer_to_repeated_messages(&mut status.conditions);
}

/// The value of `status.reason`. Prefers a known cause, because the reason of `Ready` often names only a symptom, such as
/// `NoLeader`.
fn reason<'a>(status: &'a ConsulClusterStatus, step: &Step) -> Option<&'a str> {
    let ready = status.condition(condition::READY)?;
    if ready.status == "True" {
        return None;
    }
    if let Some(stalled) = status.condition(condition::STALLED)
        && stalled.status == "True"
    {
        return Some(&stalled.reason);
    }

    Some(match step {
        Step::Wait(Waiting::Blocked(stall)) => stall.reason(),
        Step::Wait(Waiting::Paused | Waiting::PausedBefore(_)) => "Paused",
        _ => &ready.reason,
    })
}

/// Truncates a long `status.message`. The beginning is kept, because `kubectl get -o wide` and Argo CD do not show conditions.
fn cut_message(status: &mut ConsulClusterStatus, step: &Step) {
    let source = match step {
        // These steps have short messages. Any appended text comes from several conditions, so there is no single one to refer
        // to.
        Step::Steady | Step::Hibernated { .. } => return,
        Step::Stalled(_) => condition::STALLED,
        _ => condition::RECONCILING,
    };
    if let Some(message) = &mut status.message
        && message.len() > LONG_MESSAGE_BYTES
    {
        let start = &message[..message.floor_char_boundary(CUT_MESSAGE_BYTES)];
        let words = start.rsplit_once(' ').map_or(start, |(words, _)| words);
        *message = format!("{words} ... ({})", reference(source));
    }
}

/// If a more important condition already contains a long message, replaces that message with a reference to that condition.
fn refer_to_repeated_messages(conditions: &mut [Condition]) {
    let mut by_importance: Vec<_> = conditions.iter_mut().collect();
    by_importance.sort_by_key(|found| importance(found));

    let mut kept: Vec<&Condition> = Vec::new();
    for found in by_importance {
        let may_refer = found.message.len() > LONG_MESSAGE_BYTES
            && importance(found) != Importance::AlwaysWhole;
        let source = kept
            .iter()
            .find(|source| source.message.contains(&found.message));
        match source {
            Some(source) if may_refer => found.message = reference(&source.type_),
            _ => kept.push(found),
        }
    }
}

/// Which condition keeps a repeated message, the most important first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Importance {
    /// Never shortened. Helm and Flux show the message of `Stalled` or `Reconciling`, whichever is true. The next reconcile reads
    /// the lines of `ObjectsApplied` to avoid publishing an Event twice.
    AlwaysWhole,
    /// The condition `Available`. While no server responds, the other conditions about servers repeat its message.
    Available,
    Specific,
    /// `Ready`, and `Reconciling` while it is false, only sum up other conditions.
    Summary,
}

fn importance(found: &Condition) -> Importance {
    match (found.type_.as_str(), found.status.as_str()) {
        (condition::STALLED | condition::RECONCILING, "True") | (condition::OBJECTS_APPLIED, _) => {
            Importance::AlwaysWhole
        }
        (condition::AVAILABLE, _) => Importance::Available,
        (condition::READY | condition::RECONCILING, _) => Importance::Summary,
        _ => Importance::Specific,
    }
}

fn reference(name: &str) -> String {
    format!("see the condition {name}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::Stall;

    fn stuck() -> Stall {
        Stall::Stuck {
            agent: "demo-server-0".to_owned(),
            error: "é ".repeat(70) + "END",
        }
    }

    /// The summary of a status whose conditions have these types, statuses, reasons and messages.
    fn summarized(step: &Step, conditions: &[[&str; 4]]) -> ConsulClusterStatus {
        let conditions = conditions.iter().map(|[name, status, reason, message]| {
            json!({"type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"})
        });
        let status =
            json!({"message": step.to_string(), "conditions": conditions.collect::<Vec<_>>()});
        let mut status = serde_json::from_value(status).unwrap();
        summarize(&mut status, step);
        status
    }

    fn messages(status: &ConsulClusterStatus) -> Vec<&str> {
        let conditions = status.conditions.iter();
        conditions.map(|found| found.message.as_str()).collect()
    }

    #[test]
    fn long_wait_message_appears_in_full_only_in_the_reconciling_condition() {
        let cause = stuck().to_string();
        let with_deadline = format!("{cause}; until noon");
        let status = summarized(
            &Step::Wait(Waiting::Blocked(Box::new(stuck()))),
            &[
                ["Ready", "False", "Progressing", &cause],
                ["Reconciling", "True", "Waiting", &with_deadline],
            ],
        );

        assert_eq!(status.reason.as_deref(), Some("Stuck"));
        assert_eq!(
            messages(&status),
            ["see the condition Reconciling", &with_deadline]
        );
        let message = status.message.unwrap();
        assert!(message.contains("demo-server-0 does not start: é"));
        assert!(message.ends_with("é ... (see the condition Reconciling)"));
    }

    #[test]
    fn stall_message_appears_in_full_only_in_the_stalled_and_objects_applied_conditions() {
        let cause = stuck().to_string();
        let status = summarized(
            &Step::Stalled(stuck()),
            &[
                ["Ready", "False", "NoLeader", "no leader"],
                ["Reconciling", "False", "Stalled", &cause],
                ["Stalled", "True", "Stuck", &cause],
                ["Available", "False", "NoLeader", "no leader"],
                ["ObjectsApplied", "False", "Refused", &cause],
            ],
        );

        assert_eq!(status.reason.as_deref(), Some("Stuck"));
        let reference = "see the condition Stalled";
        assert_eq!(
            messages(&status),
            ["no leader", reference, &cause, "no leader", &cause]
        );
    }

    #[test]
    fn only_the_available_condition_keeps_the_full_message_if_no_server_responds() {
        let silence = "no server responds; ".repeat(10);
        let conditions = ["Ready", "SingleCluster", "Available", "Consistent"]
            .map(|name| [name, "Unknown", "NoAnswer", &silence]);
        let status = summarized(&Step::Wait(Waiting::Leader), &conditions);

        assert_eq!(status.reason.as_deref(), Some("NoAnswer"));
        let reference = "see the condition Available";
        assert_eq!(
            messages(&status),
            [reference, reference, &silence, reference]
        );
    }
}
