//! Failed members that are not Raft peers.

use super::servers::retry_join;
use super::{NAMES_MAX, force_leave, list};
use crate::ClusterObservations;
use agent_gossip::Status;
use agent_gossip::affiliation::CLUSTER;
use agent_leader::autopilot::ServerHealth;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

/// The problem of all these members. Failed peers are reported one by one.
pub(super) fn failed(observed: &ClusterObservations, servers: &[ServerHealth]) -> Option<Problem> {
    let failed = observed.members.iter();
    let failed = failed.filter(|member| member.status == Status::Failed);
    let failed = failed.filter(|member| servers.iter().all(|server| server.id != member.id));
    let names: Vec<&str> = failed.clone().map(|member| member.name.as_str()).collect();
    let what = match names[..] {
        [] => return None,
        [only] => format!("Member {only} has failed."),
        _ => format!("{} members have failed: {}.", names.len(), list(&names)),
    };
    // A recovery may have given these servers up, and with their data they could form a second cluster. No peer needs
    // that data, so giving it up is also right for a server that was removed for another reason.
    let with_data = failed.filter(|member| member.tags.contains_key(CLUSTER));
    let with_data: Vec<&str> = with_data.map(|member| member.name.as_str()).collect();
    let mut steps = Vec::new();
    let mut join = String::new();
    // The operator decides on the data of its servers.
    if !with_data.is_empty() && observed.owner.is_none() {
        steps.push(Step::manual(format!(
            "Servers that are no longer in the Raft configuration must not start with their old data. On {}, run `agent operator raft set-aside -data-dir=DIR` first, with the agent's data directory.",
            list(&with_data)
        )));
        join = format!(
            ", servers without `bootstrap` and with {}",
            retry_join(observed, servers, "")
        );
    }
    steps.push(Step::manual(match names[..] {
        [only] if join.is_empty() => format!("Start the agent on {only} again."),
        _ => format!("Start their agents again{join}."),
    }));
    steps.extend(names.iter().take(NAMES_MAX).map(|name| force_leave(name)));
    Some(Problem::new(
        Kind::FailedMembers,
        Severity::Warning,
        what,
        steps,
    ))
}
