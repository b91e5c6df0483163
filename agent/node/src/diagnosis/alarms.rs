//! Converts alarms to problems with remedies.

use std::net::SocketAddr;

use super::leave;
use crate::{Cause, ClusterObservations};
use agent_gossip::affiliation::Outsider;
use agent_types::alarm::{Alarm, AlarmKind};
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

pub(super) fn problems(observed: &ClusterObservations) -> impl Iterator<Item = Problem> {
    observed.alarms.iter().map(|(alarm, cause)| {
        let kind = match alarm.kind {
            AlarmKind::DivergedHistory => Kind::DivergedHistory,
            AlarmKind::StateMismatch => Kind::StateMismatch,
            AlarmKind::DuplicateIdentity => Kind::DuplicateIdentity,
            AlarmKind::ForeignCluster => Kind::ForeignCluster,
        };
        let severity = if alarm.kind.is_critical() {
            Severity::Critical
        } else {
            Severity::Warning
        };
        let steps = match cause {
            // If neither history has a leader, this server may have the only good one, so do not advise discarding its data.
            Cause::DataOf(_)
                if observed.health.is_none() && !observed.statuses.iter().any(|s| s.has_leader) =>
            {
                vec![Step::manual(&alarm.remedy)]
            }
            Cause::DataOf(node) => replace_data(alarm, node),
            // Never advise abandoning a cluster that the operator manages, however small it is.
            Cause::Join(address, _) if observed.owner.is_some() => vec![Step::manual(format!(
                "Correct the join address of {} ({}), or stop it.",
                alarm.node,
                address.ip()
            ))],
            Cause::Join(address, outsider) => refused_join(observed, *address, outsider.as_ref()),
            Cause::Unknown => vec![Step::manual(&alarm.remedy)],
        };
        Problem::new(kind, severity, &alarm.what, steps)
    })
}

fn set_aside(text: &str, node: &str) -> Step {
    let text = format!("{text} On {node}, stop the server and move its Raft data aside:");
    Step::agent(text, "operator raft set-aside", &[&format!("-node={node}")]).on(node)
}

fn replace_data(alarm: &Alarm, node: &str) -> Vec<Step> {
    let decision = match alarm.kind {
        AlarmKind::DivergedHistory => format!(
            "Decide which history to keep. These steps discard the history of {node}, including writes that exist only there."
        ),
        _ => "The majority of the servers has the correct state.".to_owned(),
    };
    vec![
        set_aside(&decision, node),
        Step::manual(format!(
            "Start the agent on {node} again, with `retry_join` and without `bootstrap`. It gets the state from the leader, and the alarm ends within two minutes."
        )),
    ]
}

fn refused_join(
    observed: &ClusterObservations,
    address: SocketAddr,
    outsider: Option<&Outsider>,
) -> Vec<Step> {
    let mut steps = vec![Step::manual(
        "If both clusters are meant to exist, correct the join address, and skip the other steps.",
    )];
    if let Some(Outsider::Orphan { node, .. }) = outsider {
        steps.push(Step::manual(format!(
            "If the other cluster replaces the lost servers of {node}, restore their snapshot into it with `agent snapshot restore FILE`, and skip the other steps. Clients then move there at their next join."
        )));
    }
    match outsider {
        Some(Outsider::Orphan { node, has_acls: true }) => steps.extend([
            Step::manual(format!(
                "No server of the cluster of {node} is alive. To move {node} to the other cluster, stop its agent, and remove `serf/local.snapshot` from its data directory."
            )),
            Step::manual(format!("Start the agent on {node} again, with ACL tokens of that cluster.")),
        ]),
        Some(Outsider::Orphan { node, has_acls: false }) => steps.extend([
            leave(format!("No server of the cluster of {node} is alive. To move {node} to the other cluster, run on {node}:"), node),
            Step::manual(format!("Start the agent on {node} again.")),
        ]),
        Some(Outsider::Stray { node, is_only_server: true, has_acls }) => steps.extend([
            Step::manual(format!(
                "{node} has probably formed a cluster of its own by mistake. Remove `bootstrap` from its flags and configuration."
            )),
            // With ACLs, the stray cluster has different tokens or none, so advise the offline form of `set-aside`.
            if *has_acls || observed.has_acls {
Step::manual(format!(
                    "Writes that exist only on that server will be lost. On {node}, stop the agent, and run `agent operator raft set-aside -data-dir=DIR` with its data directory."
                ))
} else {
set_aside("Writes that exist only on that server will be lost.", node)
},
            Step::manual(format!("Start the agent on {node} again.")),
        ]),
        Some(Outsider::Stray { node, .. }) => steps.push(give_up(&format!(
            "The cluster of {node} is probably the stray one."
        ))),
        None => steps.push(give_up("Decide which cluster to give up.")),
    }
    // An agent that has abandoned its cluster has no server to resolve tokens, so with ACLs it would refuse `agent join`.
    let join = if observed.has_acls {
        format!(
            "Join the two clusters. If {} belonged to the cluster that you gave up, it cannot resolve any ACL token, so restart it with `retry_join = [\"{address}\"]`. Otherwise:",
            observed.node
        )
    } else {
        "Join the two clusters:".to_owned()
    };
    steps.push(Step::agent(join, "join", &[&address.to_string()]));
    steps
}

fn give_up(choice: &str) -> Step {
    Step::manual(format!(
        "{choice} Stop its agents. Run `agent operator raft set-aside -data-dir=DIR` on its servers, and remove `serf/local.snapshot` from the data directories of its clients. Then start them all again without `bootstrap` and `bootstrap_expect`."
    ))
}
