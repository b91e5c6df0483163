//! Reports live servers that are not being promoted to voters. Every such server is reported; the cause only determines the
//! remedy.

use std::time::Duration;

use super::list;
use crate::ClusterObservations;
use agent_gossip::Member;
use agent_gossip::affiliation::CLUSTER;
use agent_leader::autopilot::{ServerHealth, servers_not_voting};
use agent_leader::bootstrap::holders_of_raft_id;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

pub(super) fn problems(
    observed: &ClusterObservations,
    peers: &[ServerHealth],
    unix_ms: u64,
) -> Vec<Problem> {
    let stabilization_time = observed.stabilization_time.unwrap_or(Duration::MAX);
    let mut found = Vec::new();
    for server in servers_not_voting(&observed.members, peers, stabilization_time, unix_ms) {
        let holders = holders_of_raft_id(server, observed.members.iter().map(|member| &**member));
        let (what, steps) = if holders.len() > 1 {
            shared_raft_id(&holders)
        } else {
            not_promoted(server, peers)
        };
        let problem = Problem::new(Kind::ServerNotVoting, Severity::Warning, what, steps);
        if !found.contains(&problem) {
            found.push(problem);
        }
    }
    found
}

/// Reports a server that cannot join the gossip pool because its name is in use. Before the bootstrap, this also explains why
/// there is no leader.
pub(super) fn name_in_use(server: &Member) -> Problem {
    let name = &server.name;
    let address = server.addr;
    let what =
        format!("The server at {address} cannot join: another live member has its name, {name}.");
    let remedy = format!(
        "The replacement of a stopped server joins by itself. Otherwise, set another `node_name` on the server at {address}, and restart it."
    );
    Problem::new(
        Kind::ServerNotVoting,
        Severity::Warning,
        what,
        vec![Step::manual(remedy)],
    )
}

/// The remedy that gives each of these servers a new Raft id.
pub(super) fn renew_raft_id(servers: &str) -> String {
    format!(
        "On {servers}, stop the agent, run `agent operator raft set-aside -data-dir=DIR` with its data directory, and start it again."
    )
}

fn shared_raft_id(holders: &[&Member]) -> (String, Vec<Step>) {
    let names: Vec<_> = holders.iter().map(|holder| &holder.name).collect();
    let what = format!(
        "Servers {} have the same Raft ID, so at most one of them votes: their data directories are copies.",
        list(&names)
    );

    // Advise a new ID for the servers without data. The Raft configuration cannot decide this: it may name any server with this
    // Raft ID, even one that never had the data.
    let empty = holders
        .iter()
        .filter(|holder| !holder.tags.contains_key(CLUSTER));
    let empty: Vec<_> = empty.map(|holder| &holder.name).collect();
    let copies = if empty.is_empty() {
        "all of them but the one with the highest `last_log_index` in `agent info`".to_owned()
    } else {
        list(&empty)
    };
    (what, vec![Step::manual(renew_raft_id(&copies))])
}

fn not_promoted(server: &Member, peers: &[ServerHealth]) -> (String, Vec<Step>) {
    let name = &server.name;
    let why = match peers.iter().find(|peer| peer.id == server.id) {
        None => "the leader has not added it to the Raft configuration",
        Some(learner) if learner.healthy => "the leader has not promoted it",
        Some(_) => "it does not respond to the leader, or has not caught up",
    };
    let steps = vec![
        Step::manual(format!(
            "A server that has just joined becomes a voter by itself. If this lasts, allow TCP between the server ports (8300 by default) of {name} and the leader, and search the leader's log for {name}."
        )),
        Step::agent(format!("Check the status on {name}:"), "status", &[]).on(name),
    ];
    (
        format!("Server {name} is alive, but not a voter: {why}."),
        steps,
    )
}
