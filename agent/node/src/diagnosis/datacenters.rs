//! Reports datacenters that this server cannot reach, and failures to replicate from the primary datacenter.

use std::net::SocketAddr;

use super::{NAMES_MAX, list};
use crate::{ClusterObservations, UnreachableDatacenter};
use agent_rpc::{Error, ReplicationProblem, ServerHealth};
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

pub(super) fn problems(observed: &ClusterObservations) -> impl Iterator<Item = Problem> {
    observed.unreachable.iter().map(|datacenter| {
        let is_primary = observed.primary.as_ref() == Some(&datacenter.name);
        let (what, steps) = describe(datacenter, is_primary);
        Problem::new(Kind::DatacenterUnreachable, Severity::Warning, what, steps)
    })
}

/// Returns a problem if replication fails, unless the primary datacenter is already reported as unreachable.
pub(super) fn not_replicated(
    observed: &ClusterObservations,
    servers: &[ServerHealth],
) -> Option<Problem> {
    if observed
        .unreachable
        .iter()
        .any(|datacenter| observed.primary.as_ref() == Some(&datacenter.name))
    {
        return None;
    }

    let problem =
        |what: String, steps| Problem::new(Kind::NotReplicated, Severity::Warning, what, steps);
    let mut sentences = Vec::new();
    let mut steps = Vec::new();
    for (data, why) in &observed.replication {
        let step = Step::manual(match why {
            ReplicationProblem::NewPrimary(address) => {
                let what = "Replication is paused: the primary datacenter is a new cluster, and has not restored a snapshot of the previous primary.";
                // Only a server can join the WAN pool.
                let is_server = servers.iter().any(|server| server.name == observed.node);
                let leader = servers.iter().find(|server| server.leader && !is_server);
                let node = leader.map_or("", |leader| leader.name.as_str());
                return Some(problem(what.to_owned(), new_primary_steps(*address, node)));
            }
            ReplicationProblem::HiddenEntries | ReplicationProblem::Failed(Error::Denied(_)) => {
                r#"On each server, set `acl.tokens.replication` to a global token with `acl = "write"`, `operator = "write"` and `service_prefix "" { policy = "read" intentions = "read" }`. Without token replication, `acl = "read"` is enough. It takes effect within a minute."#
            }
            ReplicationProblem::Failed(Error::Refused(_)) => {
                "Fix the cause given in the error. The leader tries again within a minute."
            }
            ReplicationProblem::Failed(_) => {
                "Check `agent status` in the primary datacenter, and that the servers here reach its server port (8300 by default)."
            }
        });
        sentences.push(format!("Replication of {} fails: {why}.", data.name()));
        if !steps.contains(&step) {
            steps.push(step);
        }
    }

    (!steps.is_empty()).then(|| problem(sentences.join(" "), steps))
}

/// The remedy steps for a primary datacenter that was rebuilt as a new cluster. `node` is the server on which to run the command;
/// empty for this agent.
fn new_primary_steps(address: SocketAddr, node: &str) -> Vec<Step> {
    vec![
        Step::manual("Restore a snapshot of the former primary into the new cluster. This datacenter then replicates from it automatically."),
        Step::agent(
            "Only if there is no snapshot, accept the new primary on a server of this datacenter. Its ACLs, config entries and CA then replace those that were replicated here:",
            "join",
            &["-wan", "-accept-primary", &address.to_string()],
        )
        .on(node),
    ]
}

fn describe(datacenter: &UnreachableDatacenter, is_primary: bool) -> (String, Vec<Step>) {
    let UnreachableDatacenter { name, failed, .. } = datacenter;
    if let Some(address) = datacenter.replacement {
        let what = format!(
            "The primary datacenter {name} is unreachable. A new cluster with its name runs at {address}, and has not restored a snapshot of the previous primary."
        );
        return (what, new_primary_steps(address, ""));
    }

    let what = match failed[..] {
        [] => format!("Datacenter {name} is unreachable: none of its servers is in the WAN pool."),
        _ => format!(
            "Datacenter {name} is unreachable: all its servers have failed: {}.",
            list(failed)
        ),
    };
    let mut steps = vec![
        Step::manual(format!(
            "Start the servers of {name}, or allow TCP and UDP to their WAN gossip port (8302 by default)."
        )),
        Step::manual(
            "If those servers are new or have new addresses, add the address of one server to `retry_join_wan`, and run `agent join -wan` with it.",
        ),
    ];
    // A secondary datacenter needs its primary, so never advise removing the primary's servers.
    if is_primary {
        return (what, steps);
    }

    let removable = failed.iter().take(NAMES_MAX);
    steps.extend(removable.map(|server| {
        let text = format!("If {name} is permanently gone, remove {server} instead:");
        Step::agent(text, "force-leave", &["-wan", "-prune", "--", server])
    }));
    (what, steps)
}
