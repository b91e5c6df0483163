//! The lines of `status` with the operator's step and the conditions. Each message is printed once.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;

use super::age;
use operator_api::crd::{ConsulClusterStatus, Remedy, condition};
use operator_plan::status::alarms;

/// The conditions that can have a line, with their labels of at most 12 characters.
const LABELS: [(&str, &str); 9] = [
    (condition::READY, "ready"),
    (condition::BOOTSTRAPPED, "bootstrapped"),
    (condition::SINGLE_CLUSTER, "one cluster"),
    (condition::AVAILABLE, "available"),
    (condition::CONSISTENT, "consistent"),
    (condition::SPREAD, "spread"),
    (condition::STALLED, "stalled"),
    (condition::CLAIMS_INTACT, "claims"),
    (condition::OBJECTS_APPLIED, "objects"),
];

/// Renders the lines.
pub(super) fn render(status: &ConsulClusterStatus, is_paused: bool, now: Timestamp) -> String {
    // Omit remedies here, because the end of the output lists each with its command. Keep them for a paused cluster, which must
    // be resumed first.
    let remedies = if is_paused { &[][..] } else { &status.remedies };

    let (activity, message) = activity(status);
    let mut text = format!("{activity:<12} {}\n", without_remedy(message, remedies));

    let mut printed = vec![message];
    for (name, label) in LABELS {
        let Some(found) = status.condition(name) else {
            continue;
        };
        if !has_line(found, status) {
            continue;
        }

        let is_given_elsewhere = match name {
            condition::READY => found.status != "True",
            condition::CONSISTENT => remedies.iter().any(|remedy| remedy.move_aside.is_some()),
            _ => false,
        };
        let is_printed = printed.iter().any(|text| text.starts_with(&found.message));
        let message = if is_given_elsewhere || is_printed {
            String::new()
        } else {
            printed.push(&found.message);
            // Print each problem on its own line, aligned with the first.
            format!(": {}", found.message.replace('\n', &format!("\n{:13}", "")))
        };
        text.push_str(&format!(
            "{label:<12} {} for {}{message} ({})\n",
            found.status.to_lowercase(),
            age(found.last_transition_time.0, now),
            found.reason
        ));
    }
    text
}

/// The label and the full message of the operator's current activity. The message comes from the conditions, because
/// `status.message` may be truncated.
fn activity(status: &ConsulClusterStatus) -> (&'static str, &str) {
    let summary = status.message.as_deref().unwrap_or("no status yet");
    let Some(reconciling) = status.condition(condition::RECONCILING) else {
        return ("step", summary);
    };

    match (
        reconciling.reason.as_str(),
        status.condition(condition::STALLED),
    ) {
        ("Waiting", _) => ("waiting", &reconciling.message),
        ("Step", _) => ("step", &reconciling.message),
        (_, Some(stalled)) if stalled.status == "True" => ("act now", &stalled.message),
        _ => ("step", summary),
    }
}

/// If a stall message starts with one of these remedies, replaces that part with a pointer to the steps below.
fn without_remedy(message: &str, remedies: &[Remedy]) -> String {
    let mut remedies = remedies.iter();
    match remedies.find_map(|remedy| message.strip_prefix(&remedy.to_string())) {
        Some(notes) => format!("see the steps below{notes}"),
        None => message.to_owned(),
    }
}

/// Whether a condition reports something that no other one does. `Ready` always has a line.
fn has_line(found: &Condition, status: &ConsulClusterStatus) -> bool {
    let is_unmet = found.status != "True";
    // While the servers are hibernated or unresponsive, the other conditions only repeat that.
    let available = status.condition(condition::AVAILABLE);
    let repeats_available = status.is_hibernated()
        || available.is_some_and(|available| {
            available.status == "Unknown" && available.reason == found.reason
        });

    match found.type_.as_str() {
        condition::READY => true,
        condition::STALLED => found.status != "False",
        condition::CLAIMS_INTACT | condition::OBJECTS_APPLIED => is_unmet,
        condition::SPREAD => found.status == "False" && !status.is_hibernated(),
        condition::AVAILABLE => is_unmet && !status.is_hibernated(),
        condition::CONSISTENT => {
            (is_unmet || alarms::kind(&found.reason).is_some()) && !repeats_available
        }
        _ => is_unmet && !repeats_available,
    }
}
