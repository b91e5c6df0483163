//! Why there is no leader, and the remedy. The log, `agent status` and the web interface all show this problem.

use std::net::SocketAddr;

use uuid::Uuid;

use super::damage::is_damaged;
use super::non_voters::renew_raft_id;
use super::observed::{member, status};
use super::quorum::{self, Voters, has_diverged, is_stuck, is_up, silent, survivor, voter_sets};
use super::{list, lost_servers};
use crate::{ClusterObservations, Obstacle};
use agent_gossip::affiliation::CLUSTER;
use agent_gossip::{Member, Status};
use agent_leader::autopilot::ServerHealth;
use agent_leader::bootstrap::{Reason, first_voters};
use agent_leader::peers::server_addr;
use agent_types::diagnosis::{Kind, Problem, Severity, Step, Survivor};

/// Explains why this agent knows no leader, and gives the remedy.
pub(super) fn problem(observed: &ClusterObservations, servers: &[ServerHealth]) -> Problem {
    let voters = Voters::count(observed, servers);
    if voters.total == 0 {
        return no_servers(observed);
    }

    let node = &observed.node;
    let has_leader =
        |server: &&ServerHealth| status(observed, server.id).is_some_and(|own| own.has_leader);
    let with_leader: Vec<_> = servers.iter().filter(has_leader).collect();
    if with_leader.iter().any(|server| server.name == *node) {
        let what =
            format!("{node} has a leader, which did not report the health of the servers in time.");
        let steps = vec![Step::manual(
            "Try again. If this lasts, check the CPU load and the network of the leader.",
        )];
        return Problem::new(Kind::NoLeader, Severity::Warning, what, steps);
    }
    if has_diverged(observed) {
        let mut what = format!(
            "No cluster leader on {node}, whose history differs from that of other servers."
        );
        what.extend(
            observed
                .obstacle
                .iter()
                .map(|obstacle| format!(" {obstacle}")),
        );
        let steps = vec![Step::manual("Resolve the diverged history first.")];
        return Problem::new(Kind::NoLeader, Severity::Critical, what, steps);
    }
    if quorum::is_lost(observed, servers) {
        return quorum_lost(observed, servers, voters);
    }

    let (what, steps) = match (&observed.obstacle, with_leader.first()) {
        (Some(obstacle @ Obstacle::Blocked(_)), _) => (
            format!("No cluster leader on {node}. {obstacle}"),
            vec![Step::manual(
                "Open the server port (8300 by default) in this server's firewall, and check the address that this server advertises.",
            )],
        ),
        (Some(obstacle @ Obstacle::Superseded(_)), _) => (
            format!("No cluster leader on {node}. {obstacle}"),
            vec![Step::manual(
                "Join this server to the recovered cluster. If the join is refused, run `agent operator raft set-aside -node=NAME` on this server. If it was meant to take part in the recovery, give it the same `raft/peers.json`.",
            )],
        ),
        _ if !observed.unjoined.is_empty() => not_joined(observed),
        (_, Some(other)) => (
            format!(
                "No cluster leader on {node}, although {} has one.",
                other.name
            ),
            vec![Step::manual(format!(
                "Wait a few seconds. If this lasts, allow TCP between {node} and the server port of every server, in both directions."
            ))],
        ),
        (_, None) => (
            format!("No cluster leader: an election is under way, with {voters}."),
            vec![Step::manual(
                "Wait a few seconds. If this lasts, run `agent status` on each server: it reports a disk that is full or stalled, and a server port that others cannot reach.",
            )],
        ),
    };
    Problem::new(Kind::NoLeader, Severity::Critical, what, steps)
}

/// Returns the description and the remedy for an agent that has not joined servers that may still be running, for example after
/// it has left the gossip pool.
fn not_joined(observed: &ClusterObservations) -> (String, Vec<Step>) {
    let node = &observed.node;
    let names: Vec<_> = observed
        .unjoined
        .iter()
        .map(|server| &server.name)
        .collect();
    let names = list(&names);
    let mut what = format!("No cluster leader on {node}, which has not joined {names}.");
    if observed.statuses.iter().any(|status| status.has_leader) {
        what.push_str(" The cluster has a leader, and needs no recovery.");
    }

    let addresses: Vec<String> = observed
        .unjoined
        .iter()
        .map(|server| join_address(observed, server.id, server.address))
        .collect();
    let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
    let mut steps = vec![Step::agent(
        format!("Join {node} to the cluster, and set `retry_join` for its next start:"),
        "join",
        &addresses,
    )];

    let unanswered: Vec<SocketAddr> = observed
        .unjoined
        .iter()
        .filter(|server| status(observed, server.id).is_none())
        .map(|server| server.address)
        .collect();
    if !unanswered.is_empty() {
        let addresses: Vec<String> = unanswered.iter().map(ToString::to_string).collect();
        steps.push(Step::manual(format!(
            "If the join fails, find out which process listens at {}, and compare its gossip key and TLS settings with those of {node}. A recovery is refused until that process has joined or stopped. If the process is not a server of this cluster, see docs/operate/recovery.md.",
            list(&addresses)
        )));
    }
    (what, steps)
}

/// The `agent join` argument for a server: its gossip address if that is known. Otherwise only its IP address, so that the
/// default port is used.
fn join_address(observed: &ClusterObservations, id: Uuid, server_address: SocketAddr) -> String {
    let listed = member(observed, id).map(|member| member.addr);
    match listed.or_else(|| observed.remembered_addresses.get(&id).copied()) {
        Some(address) => address.to_string(),
        None => server_address.ip().to_string(),
    }
}

fn quorum_lost(
    observed: &ClusterObservations,
    servers: &[ServerHealth],
    voters: Voters,
) -> Problem {
    let voter_ids = voter_sets(observed, servers).concat();
    let missing: Vec<&ServerHealth> = servers
        .iter()
        .filter(|server| voter_ids.contains(&server.id) && !is_up(observed, server))
        .collect();

    let mut what = format!("No cluster leader: {voters}.");
    let is_unknown = |server: &&&ServerHealth| {
        member(observed, server.id).is_none() && status(observed, server.id).is_none()
    };
    let unknown: Vec<_> = missing
        .iter()
        .filter(is_unknown)
        .map(|server| &server.name)
        .collect();
    if !unknown.is_empty() {
        what.push_str(&format!(
            " The state of {} is unknown: gossip has no record, and nothing responds at the last known address.",
            list(&unknown)
        ));
    }
    if let Some(obstacle) = &observed.obstacle
        && is_stuck(observed, servers)
    {
        what.push_str(&format!(" {obstacle}"));
    }

    let mut steps = bring_back(observed, &missing);
    steps.extend(recovery(observed, servers, missing.is_empty()));
    Problem::new(Kind::QuorumLost, Severity::Critical, what, steps)
}

/// The steps that bring the missing voters back.
fn bring_back(observed: &ClusterObservations, missing: &[&ServerHealth]) -> Vec<Step> {
    let (empty, down): (Vec<&ServerHealth>, Vec<&ServerHealth>) = missing
        .iter()
        .partition(|server| status(observed, server.id).is_some());
    let (damaged, down): (Vec<&ServerHealth>, Vec<&ServerHealth>) = down
        .iter()
        .partition(|server| is_damaged(observed, server.id));
    let names = |servers: &[&ServerHealth]| {
        let names = servers
            .iter()
            .map(|server| format!("{} ({})", server.name, server.address.ip()));
        list(&names.collect::<Vec<_>>())
    };

    // Gossip reconnects by itself only to failed members, so the other missing servers need `agent join`.
    let unlisted = down
        .iter()
        .filter(|server| server.member_status != Some(Status::Failed));
    let mut steps: Vec<Step> = unlisted
        .map(|server| {
            let text = format!("If {} is running, join it:", server.name);
            Step::agent(
                text,
                "join",
                &[&join_address(observed, server.id, server.address)],
            )
        })
        .collect();
    if !down.is_empty() {
        steps.push(Step::manual(format!(
            "Start {} again with their data directories, or repair the network to them. The cluster then continues, and nothing is lost.",
            names(&down)
        )));
    }
    if !damaged.is_empty() {
        steps.push(Step::manual(format!(
            "These servers have damaged Raft data, and cannot vote: {}. They heal themselves once the others have a leader. If the intact voters are too few to elect one, count the damaged servers as permanently lost.",
            names(&damaged)
        )));
    }
    if !empty.is_empty() {
        steps.push(Step::manual(format!(
            "These servers run without their Raft data, and cannot vote: {}. Restore their data directories if you can.",
            names(&empty)
        )));
    }
    steps
}

/// The steps that recover the cluster without the missing voters.
fn recovery(
    observed: &ClusterObservations,
    servers: &[ServerHealth],
    are_all_up: bool,
) -> Vec<Step> {
    let (condition, loss) = if are_all_up {
        (
            "Only if no remaining data directory has the missing log entries",
            "The missing writes are lost.",
        )
    } else {
        (
            "Only if the unavailable servers are permanently lost, and will never start with their old data",
            "Writes that exist only on the unavailable servers will be lost.",
        )
    };
    let Some(Survivor {
        name, last_index, ..
    }) = survivor(observed, servers)
    else {
        let silent = list(&silent(observed));
        return vec![Step::manual(match silent.as_str() {
            "" => format!("{condition}: form a new cluster, and restore a snapshot."),
            _ if observed.node.is_empty() => {
                format!("{condition}: run `agent status` on one of {silent} for the next step.")
            }
            _ => format!(
                "{condition}: a recovery must compare the logs of all remaining servers, but these do not answer: {silent}. Make them reachable."
            ),
        })];
    };
    let has_read_all = servers
        .iter()
        .all(|server| status(observed, server.id).is_some());
    let log = if has_read_all {
        "the most complete log"
    } else {
        "the latest log that could be read"
    };
    let text =
        format!("{condition}: recover on {name}, which has {log} (index {last_index}). {loss}");
    vec![
        Step::agent(text, "operator raft recover", &[]).on(&name),
        Step::manual(format!(
            "After that command, restart the agent on {name}. Other remaining servers rejoin by themselves."
        )),
    ]
}

/// Explains the missing leader on an agent that knows no Raft configuration.
fn no_servers(observed: &ClusterObservations) -> Problem {
    let servers = observed.members.iter().filter(|m| server_addr(m).is_some());
    let (alive, down): (Vec<&Member>, Vec<&Member>) = servers
        .map(|member| &**member)
        .partition(|member| member.status == Status::Alive);
    let names = |members: &[&Member]| list(&members.iter().map(|m| &m.name).collect::<Vec<_>>());
    let expected = alive
        .iter()
        .find_map(|member| member.tags.get("expect")?.parse().ok());
    let has_cluster = |member: &&Member| member.tags.contains_key(CLUSTER);
    let join = "run `agent join` with the address of one of its members, or set `retry_join`";
    let has_data =
        |server: &&Member| status(observed, server.id).is_some_and(|own| own.last_index > 0);
    let with_data: Vec<&Member> = alive.iter().copied().filter(has_data).collect();

    let (what, remedy) = if !with_data.is_empty() {
        (
            format!(
                "this agent knows no voters yet. Servers with Raft data: {}",
                names(&with_data)
            ),
            "Wait a few seconds. If this lasts, run `agent status` on one of these servers."
                .to_owned(),
        )
    } else if alive
        .iter()
        .any(|server| has_cluster(server) && status(observed, server.id).is_none())
    {
        (
            format!("this agent gets no answer from the servers {}", names(&alive)),
            "Wait a few seconds. If this lasts, allow TCP to their server port (8300 by default), and check the TLS settings in the log of this agent.".to_owned(),
        )
    } else if down.iter().any(has_cluster) {
        return lost_servers::problem(observed, &alive, &down);
    } else if alive.iter().any(has_cluster) {
        (
            format!("these servers belong to a cluster, but its Raft data is lost on them: {}", names(&alive)),
            "If another server still has the data, start it and join it. Otherwise stop these servers, and restore their data directories from a backup. Without one, run `agent operator raft set-aside` with each data directory, form a new cluster, and restore a snapshot.".to_owned(),
        )
    } else if let Some(expected) = expected {
        not_formed(expected, &alive, join)
    } else if alive.is_empty() {
        (
            "this agent knows no server".to_owned(),
            format!("To join a cluster, {join}."),
        )
    } else {
        (
            format!("these servers belong to no cluster yet: {}", names(&alive)),
            format!(
                "If any server has already been started with `-bootstrap`, its cluster exists: {join}. Only if no server has ever run with `-bootstrap`, restart one server with `-bootstrap`."
            ),
        )
    };

    let what = format!("No cluster leader: {what}.");
    let steps = vec![Step::manual(remedy)];
    Problem::new(Kind::NoServers, Severity::Critical, what, steps)
}

/// Explains why the `alive` servers have not formed a cluster, and gives the remedy. `expected` is the `bootstrap_expect` of one
/// of them.
fn not_formed(expected: u32, alive: &[&Member], join: &str) -> (String, String) {
    match first_voters(expected, alive) {
        Ok(_) => (
            format!("{expected} servers know each other, and are forming a cluster"),
            "Wait a few seconds. If this lasts, allow TCP between their server ports (8300 by default), and search their logs for `bootstrap` and `failed to form a cluster`.".to_owned(),
        ),
        Err(conflict @ Reason::Conflict { .. }) => {
            let first = alive.iter().find(|server| server.tags.contains_key("expect"));
            let name = first.map_or("", |server| &server.name);
            (
                format!("the servers disagree: {name} has -bootstrap-expect={expected}, but {conflict}"),
                "Set the same `bootstrap_expect` on all servers, without `bootstrap`, and restart those that you have changed.".to_owned(),
            )
        }
        Err(shared @ Reason::SharedRaftId(_)) => (
            format!("{shared}, because their data directories are copies"),
            renew_raft_id("each of them"),
        ),
        Err(_) => {
            let names: Vec<_> = alive.iter().map(|server| &server.name).collect();
            (
                format!(
                    "`bootstrap_expect` is {expected}, but the servers know only {}: {}",
                    names.len(),
                    list(&names)
                ),
                format!("Start the other servers. To add one to this gossip pool, {join}."),
            )
        }
    }
}
