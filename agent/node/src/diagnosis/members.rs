//! Problems of members that are not Raft peers.

use super::servers::retry_join;
use super::{NAMES_MAX, force_leave, list};
use crate::ClusterObservations;
use crate::membership::visible::HIDDEN_NAME;
use crate::security::access::policy::Announced;
use agent_acl::DefaultPolicy;
use agent_gossip::Status;
use agent_gossip::affiliation::CLUSTER;
use agent_leader::autopilot::ServerHealth;
use agent_leader::peers::server_addr;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

/// One problem for all failed members that are not Raft peers. Failed peers are reported individually.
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

    // Find the failed servers that have Raft data. A recovery may have excluded them, and if they restarted with their old data,
    // they could form a second cluster. No peer needs that data, so discarding it is also safe for a server that was removed for
    // another reason.
    let with_data = failed.filter(|member| member.tags.contains_key(CLUSTER));
    let with_data: Vec<&str> = with_data.map(|member| member.name.as_str()).collect();
    let mut steps = Vec::new();
    let mut join = String::new();
    // The operator manages the data of its own servers.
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
    let visible = names.iter().filter(|name| **name != HIDDEN_NAME);
    steps.extend(visible.take(NAMES_MAX).map(|name| force_leave(name)));
    steps.extend(reveal(&names));
    Some(Problem::new(
        Kind::FailedMembers,
        Severity::Warning,
        what,
        steps,
    ))
}

/// Returns one problem that lists all live clients whose `acl.enabled` or `acl.default_policy` differs from that of the servers.
pub(super) fn acl_mismatch(observed: &ClusterObservations) -> Option<Problem> {
    let wanted = Announced::by_servers(&observed.members)?;
    let differs = |own| match (own, wanted) {
        // A client without ACLs is harmless here: it forwards tokens, and the servers' allow policy would leave its API open
        // anyway.
        (Announced::Disabled, Announced::Enabled(DefaultPolicy::Allow)) => false,
        (own, wanted) => own != wanted,
    };
    let names: Vec<&str> = observed
        .members
        .iter()
        .filter(|member| member.status == Status::Alive && server_addr(member).is_none())
        .filter(|client| differs(Announced::by(client)))
        .map(|client| client.name.as_str())
        .collect();
    if names.is_empty() {
        return None;
    }

    let remedy = match wanted {
        Announced::Disabled => {
            "Enable ACLs on all servers, or disable them on these clients".to_owned()
        }
        Announced::Enabled(policy) => format!(
            "On these clients, set `acl.enabled = true` and `acl.default_policy = {:?}`",
            policy.name()
        ),
    };
    let mut steps = vec![Step::manual(format!(
        "{remedy}. Restart each agent that you change."
    ))];
    steps.extend(reveal(&names));
    let what = format!(
        "The ACL settings of these clients differ from those of the servers: {}. A client's own settings decide who may reload it, join it to other agents, and set its tokens.",
        list(&names)
    );
    Some(Problem::new(
        Kind::AclMismatch,
        Severity::Warning,
        what,
        steps,
    ))
}

/// A step that explains how to see hidden node names, if there are any.
fn reveal(names: &[&str]) -> Option<Step> {
    names
        .contains(&HIDDEN_NAME)
        .then(|| Step::manual("To see the hidden names, use a token with node:read."))
}
