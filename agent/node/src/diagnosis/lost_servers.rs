//! The remedy when all servers with Raft data are down: bring them back, or rebuild the cluster while its clients run.
//!
//! The clients list the lost servers, which keeps new servers from forming a cluster (safety rule 2). No agent can tell a loss from
//! a partition, so the administrator removes these servers from the member list.

use super::list;
use crate::ClusterObservations;
use agent_gossip::Member;
use agent_gossip::affiliation::CLUSTER;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

/// `new` are the live servers, none of which has data. `down` are the other servers in the member list.
pub(super) fn problem(
    observed: &ClusterObservations,
    new: &[&Member],
    down: &[&Member],
) -> Problem {
    let lost = down
        .iter()
        .filter(|server| server.tags.contains_key(CLUSTER));
    let lost: Vec<&str> = lost.map(|server| server.name.as_str()).collect();
    let names = list(&lost);

    let mut steps = vec![Step::manual(format!(
        "Start {names} again with their data directories, or repair the network to them."
    ))];
    // Safety rule 27: gossip may be wrong about a failure.
    let has_data = observed.statuses.iter().any(|status| status.last_index > 0);
    if has_data || !observed.unjoined.is_empty() {
        steps.push(Step::manual(
            "A process still responds at the server port of one of them, so do not replace these servers. Check their gossip port (8301 by default), gossip key and TLS settings.",
        ));
    } else {
        steps.extend(rebuild(new, &lost));
    }

    let what = format!("No cluster leader: no server with data is alive: {names}.");
    Problem::new(Kind::NoServers, Severity::Critical, what, steps)
}

fn rebuild(new: &[&Member], lost: &[&str]) -> Vec<Step> {
    let mut steps = vec![Step::manual(
        "Only if all of their data directories are permanently lost: rebuild the cluster from new servers with empty data directories and `bootstrap_expect`. The clients can keep running.",
    )];
    match new.first() {
        Some(server) => steps.extend(lost.iter().map(|name| prune(name).on(&server.name))),
        None => steps.push(Step::manual(
            "If the new servers elect no leader, run `agent status` on one of them.",
        )),
    }
    steps.push(Step::manual(
        "Once the new servers have a leader, restore your latest snapshot with `agent snapshot restore FILE`. Each client then moves to the new cluster if its `retry_join` leads there. On other clients, run `agent join` with a new server's address and, with ACLs, that client's `acl.tokens.agent_recovery`. Restart no client before the restore.",
    ));
    steps
}

fn prune(server: &str) -> Step {
    let text = format!("The new servers form no cluster while {server} is listed, so remove it:");
    if server.starts_with('-') {
        Step::agent(text, "force-leave", &["-prune", "--", server])
    } else {
        Step::agent(text, "force-leave", &["-prune", server])
    }
}
