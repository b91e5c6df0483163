//! The alarms of the servers, as lines of the condition `Consistent`. Pure.

use std::collections::BTreeMap;

use agent_types::alarm::AlarmKind;

use crate::plan::ClusterState;

/// Most alarms in a message. One wrong join can raise one for each agent of another cluster.
const LINES_MAX: usize = 10;

/// Reason of the condition and of the Event for an alarm.
pub(crate) fn reason(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::DivergedHistory => "DivergedHistory",
        AlarmKind::StateMismatch => "StateMismatch",
        AlarmKind::DuplicateIdentity => "DuplicateIdentity",
        AlarmKind::ForeignCluster => "ForeignCluster",
    }
}

/// The most severe kind of alarm, and one line `REASON NODE: TEXT` for each alarm.
pub(super) fn summary(state: &ClusterState<'_>) -> Option<(AlarmKind, String)> {
    let mut lines = BTreeMap::new();
    let damaged = state.slots().iter();
    let damaged: Vec<_> = damaged
        .filter_map(|slot| Some((state.damage(slot)?, slot.name.as_str())))
        .collect();
    for alarm in state.alarms() {
        // Both sides name each other, and only one of them should lose its data.
        if !damaged.iter().any(|(kind, _)| *kind == alarm.kind) {
            let line = || alarm.text.replace('\n', " ");
            lines.entry((alarm.kind, alarm.node)).or_insert_with(line);
        }
    }
    for (kind, server) in damaged {
        let what = match kind {
            AlarmKind::DivergedHistory => "its committed log entries differ from the leader's",
            _ => "its state differs from that of the other servers",
        };
        let text = format!(
            "{what}; to rejoin it with the cluster's data, set \
             {{\"spec\":{{\"recovery\":{{\"moveAside\":{{\"server\":\"{server}\",\"token\":\"ANY-NEW-VALUE\"}}}}}}}}; \
             its own data is kept, and the alarm clears a minute later"
        );
        lines.insert((kind, server), text);
    }
    let (worst, _) = *lines.keys().next()?;
    let lines = lines.iter().take(LINES_MAX);
    let lines = lines.map(|((kind, node), text)| format!("{} {node}: {text}", reason(*kind)));
    Some((worst, lines.collect::<Vec<_>>().join("\n")))
}

/// Kind and node of a line of [`summary`]. Its text may change while the alarm lasts.
pub(crate) fn parse_line(line: &str) -> Option<(AlarmKind, &str)> {
    let (word, node) = line.split_once(": ")?.0.split_once(' ')?;
    let mut kinds = AlarmKind::ALL.into_iter();
    Some((kinds.find(|kind| reason(*kind) == word)?, node))
}
