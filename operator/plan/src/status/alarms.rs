//! The alarms of the servers, and the remedies for those that need one. Pure.

use std::collections::BTreeMap;

use agent_types::alarm::AlarmKind;

use crate::plan::ClusterState;
use operator_api::crd::{Alarm, ConsulClusterStatus, Remedy};

/// Maximum number of alarms in a status. One wrong join can raise an alarm for each agent of another cluster.
const ALARMS_MAX: usize = 10;
/// Maximum lengths of an alarm's node name and message in the CRD schema. Longer values are truncated, because an agent of
/// another cluster chooses its own name and must not make the API server reject the status.
const NODE_CHARS_MAX: usize = 253;
const MESSAGE_CHARS_MAX: usize = 2048;

/// Reason of the condition and of the Event for an alarm.
pub fn reason(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::DivergedHistory => "DivergedHistory",
        AlarmKind::StateMismatch => "StateMismatch",
        AlarmKind::DuplicateIdentity => "DuplicateIdentity",
        AlarmKind::ForeignCluster => "ForeignCluster",
    }
}

/// The kind of alarm with that reason.
pub fn kind(name: &str) -> Option<AlarmKind> {
    AlarmKind::ALL
        .into_iter()
        .find(|kind| reason(*kind) == name)
}

/// The most severe alarms, sorted by severity, and a remedy for each alarm about a damaged server.
pub(super) fn alarms(state: &ClusterState<'_>) -> (Vec<Alarm>, Vec<Remedy>) {
    let mut found = BTreeMap::new();
    let damaged = state.slots().iter();
    let damaged: Vec<_> = damaged
        .filter_map(|slot| Some((state.damage(slot)?, slot.name.as_str())))
        .collect();

    for alarm in state.alarms() {
        // Diverged servers raise alarms about each other. Report only the damaged servers, whose data should be replaced.
        if !damaged.iter().any(|(kind, _)| *kind == alarm.kind) {
            let entry = found.entry((alarm.kind, alarm.node));
            entry.or_insert_with(|| (alarm.text.replace('\n', " "), None));
        }
    }
    for (kind, server) in damaged {
        let remedy = move_aside(kind, server);
        found.insert((kind, server), (remedy.to_string(), Some(remedy)));
    }

    let mut alarms = Vec::new();
    let mut remedies = Vec::new();
    for ((kind, node), (message, remedy)) in found.into_iter().take(ALARMS_MAX) {
        alarms.push(Alarm {
            reason: reason(kind).to_owned(),
            node: node.chars().take(NODE_CHARS_MAX).collect(),
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        });
        remedies.extend(remedy);
    }
    (alarms, remedies)
}

fn move_aside(kind: AlarmKind, server: &str) -> Remedy {
    let what = match kind {
        AlarmKind::DivergedHistory => "the server's committed log entries differ from the leader's",
        _ => "the server's state differs from that of the other servers",
    };
    Remedy {
        reason: reason(kind).to_owned(),
        message: format!("{what}; to replace its data with the cluster's data, set"),
        token: None,
        move_aside: Some(server.to_owned()),
        note: "the server's old data is moved aside and kept, and the alarm clears a minute later"
            .to_owned(),
    }
}

/// Whether a stored status has reported this alarm.
pub fn is_reported(stored: &ConsulClusterStatus, alarm: &Alarm) -> bool {
    let mut known = stored.alarms.iter();
    known.any(|known| known.reason == alarm.reason && known.node == alarm.node)
}
