//! Reports a takeover from Consul that is not complete.

use std::collections::BTreeSet;

use super::list;
use crate::ClusterObservations;
use agent_takeover::{CANCEL, awaited};
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

/// Returns a problem if this server has replaced a Consul follower, and has no data yet.
pub(super) fn waits_for_data(observed: &ClusterObservations) -> Option<Problem> {
    let node = &observed.node;
    let leader = observed.awaited_leader.as_ref()?;
    let steps = vec![
        Step::manual(format!(
            "Run `agent takeover swap` on all servers. To swap manually instead, replace Consul on the other followers, run `agent takeover save` on {leader}, and replace Consul there."
        )),
        Step::manual(format!("If that fails: {CANCEL}")),
    ];
    let what = format!("Server {node} waits for the data of Consul's leader {leader}.");
    Some(Problem::new(
        Kind::Takeover,
        Severity::Critical,
        what,
        steps,
    ))
}

/// One problem for all imported nodes whose agents have not joined yet.
pub(super) fn missing_agents(observed: &ClusterObservations) -> Option<Problem> {
    let deadline = observed
        .awaited
        .iter()
        .find_map(|node| awaited::deadline(node))?;
    let joined: BTreeSet<_> = observed.members.iter().map(|member| &member.name).collect();
    let names = observed.awaited.iter().map(|node| &node.node);
    let names: Vec<_> = names.filter(|name| !joined.contains(name)).collect();
    let what = format!(
        "Nodes of Consul have no agent in this cluster yet: {}. Their instances keep their last health until {deadline}, and are then removed with their sessions.",
        list(&names)
    );
    let steps = vec![Step::agent(
        "Replace Consul on these hosts:",
        "catalog nodes",
        &["-node-meta=consul-awaited=true"],
    )];
    (!names.is_empty()).then(|| Problem::new(Kind::Takeover, Severity::Warning, what, steps))
}

/// Returns one problem for all hosts that still run Consul and try to join, such as hosts that start from an old machine image.
pub(super) fn consul_agents(observed: &ClusterObservations) -> Option<Problem> {
    if observed.consul_agents.is_empty() {
        return None;
    }

    let addresses = observed.consul_agents.iter().map(ToString::to_string);
    let what = format!(
        "These hosts seem to run Consul, which cannot join this cluster: {}.",
        list(&addresses.collect::<Vec<_>>())
    );
    let steps = vec![Step::manual(
        "Run `agent takeover swap -force` on each client, or stop its agent. If it has started from an old image, replace the image. This warning ends 90 seconds after the last contact.",
    )];
    Some(Problem::new(Kind::Takeover, Severity::Warning, what, steps))
}
