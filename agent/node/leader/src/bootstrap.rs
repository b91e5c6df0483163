//! Decides whether a server forms a new cluster. Does no I/O; `node::formation` executes the decision.

use uuid::Uuid;

use agent_config::Bootstrap;
use agent_gossip::affiliation::CLUSTER;
use agent_gossip::{Member, Status};

/// What a server knows when it decides whether to form a cluster.
#[derive(Debug, Clone)]
pub struct Situation<'a> {
    /// Own node id.
    pub own: Uuid,
    /// Own datacenter.
    pub datacenter: &'a str,
    /// Whether the data directory contains Raft state, or the id of a cluster.
    pub has_state: bool,
    /// The bootstrap mode of the configuration.
    pub mode: Bootstrap,
    /// The members of the LAN pool, this server included.
    pub members: &'a [std::sync::Arc<Member>],
    /// Whether every address to join has been tried once.
    pub everybody_was_asked: bool,
}

/// What the server does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Start from the existing state, whatever the flags are.
    HasState,
    /// A cluster exists: wait to be added to it, and do not form another.
    ClusterExists {
        /// Id of the cluster.
        cluster: Uuid,
        /// Name of a member that belongs to it.
        seen_on: String,
    },
    /// Wait, and decide again when gossip changes.
    Wait(Reason),
    /// Form a cluster of this server alone.
    FormAlone,
    /// Ask these other servers, given by node id, to promise to join the new cluster. Then form it with them.
    FormWith(Vec<Uuid>),
}

/// What a server waits for before it can take part in a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// This server has no bootstrap flag. It waits until a leader adds it, or another server asks it to join a new cluster.
    ToBeAdded,
    /// Not every address to join has been tried yet.
    Answers,
    /// Fewer servers than expected are alive.
    Servers {
        /// Number of servers that are alive.
        known: u32,
        /// The expected number.
        expected: u32,
    },
    /// The server with this name will form the cluster, because it has the lowest node id among the servers with
    /// `-bootstrap-expect`.
    Initiator(String),
    /// Another server has a different `-bootstrap-expect` value, or runs with `-bootstrap`.
    Conflict {
        /// Name of the server.
        member: String,
        /// That server's bootstrap flag, as on the command line.
        carries: String,
    },
    /// The servers with these names share one Raft id, so they would count as a single voter.
    SharedRaftId(Vec<String>),
}

/// Why a server does not promise to take part in a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The server has Raft state.
    #[error("this server has raft data")]
    HasState,
    /// The server runs with `-bootstrap`, or does not expect the given number of servers.
    #[error("this server does not expect {0} servers")]
    OtherFlag(u32),
    /// The server knows a member of the given cluster.
    #[error("this server waits to be added to cluster {0}")]
    ClusterExists(Uuid),
    /// The server has not tried all of its join addresses, and one of them may belong to an existing cluster.
    #[error("this server has not tried all of its join addresses yet")]
    Joining,
}

/// Decides what a server without Raft state does next.
pub fn decide(situation: &Situation<'_>) -> Decision {
    if situation.has_state {
        return Decision::HasState;
    }
    let servers: Vec<&Member> = situation
        .members
        .iter()
        .map(|member| &**member)
        .filter(|m| m.tags.get("role").is_some_and(|role| role == "consul"))
        .filter(|m| m.tags.get("dc").is_none_or(|dc| dc == situation.datacenter))
        .collect();
    // Failed and left members count too: their cluster may be alive behind a partition.
    if let Some((cluster, seen_on)) = servers
        .iter()
        .filter(|m| m.id != situation.own)
        .find_map(|m| raft_cluster_of(m).map(|id| (id, m.name.clone())))
    {
        return Decision::ClusterExists { cluster, seen_on };
    }
    match situation.mode {
        Bootstrap::Never => Decision::Wait(Reason::ToBeAdded),
        Bootstrap::Alone if !situation.everybody_was_asked => Decision::Wait(Reason::Answers),
        Bootstrap::Alone => Decision::FormAlone,
        Bootstrap::Expect(expected) => match expect(situation.own, expected.get(), &servers) {
            // Keep waiting: enough empty servers have met, but a join address that was not tried yet may lead to a server with
            // data.
            Decision::FormWith(_) if !situation.everybody_was_asked => {
                Decision::Wait(Reason::Answers)
            }
            decision => decision,
        },
    }
}

/// Checks whether a server may promise to take part in a new cluster of `expected` servers.
///
/// A server without a bootstrap flag may be meant for an existing cluster that the initiator does not know. So it
/// promises only after it has looked for that cluster itself.
///
/// # Errors
/// The reason why the server may not promise.
pub fn check_promise(situation: &Situation<'_>, expected: u32) -> Result<(), Refusal> {
    match (situation.mode, decide(situation)) {
        (_, Decision::HasState) => Err(Refusal::HasState),
        (Bootstrap::Expect(own), _) if own.get() == expected => Ok(()),
        (Bootstrap::Expect(_) | Bootstrap::Alone, _) => Err(Refusal::OtherFlag(expected)),
        (Bootstrap::Never, Decision::ClusterExists { cluster, .. }) => {
            Err(Refusal::ClusterExists(cluster))
        }
        (Bootstrap::Never, _) if !situation.everybody_was_asked => Err(Refusal::Joining),
        (Bootstrap::Never, _) => Ok(()),
    }
}

fn expect(own: Uuid, expected: u32, servers: &[&Member]) -> Decision {
    match first_voters(expected, servers).as_deref() {
        Ok([first, others @ ..]) if first.id == own => {
            Decision::FormWith(others.iter().map(|server| server.id).collect())
        }
        Ok([first, ..]) => Decision::Wait(Reason::Initiator(first.name.clone())),
        Ok([]) => Decision::Wait(Reason::Servers { known: 0, expected }),
        Err(reason) => Decision::Wait(reason.clone()),
    }
}

/// The `expected` distinct servers that form a cluster, the initiator first.
///
/// # Errors
/// The reason why these `servers` cannot form a cluster yet.
pub fn first_voters<'a>(expected: u32, servers: &[&'a Member]) -> Result<Vec<&'a Member>, Reason> {
    let mut voters = servers.to_vec();
    voters.retain(|server| server.status == Status::Alive);
    for server in &voters {
        if let Some(carries) = conflicting_flag(server, expected) {
            let member = server.name.clone();
            return Err(Reason::Conflict { member, carries });
        }
    }

    voters.sort_by_key(|server| formation_order(server));
    voters.truncate(expected as usize);
    for server in &voters {
        let holders = holders_of_raft_id(server, servers.iter().copied());
        if holders.len() > 1 {
            let names = holders.iter().map(|holder| holder.name.clone());
            return Err(Reason::SharedRaftId(names.collect()));
        }
    }

    let known = voters.len() as u32;
    if known < expected {
        return Err(Reason::Servers { known, expected });
    }
    Ok(voters)
}

/// The flag of `server` that contradicts `-bootstrap-expect=expected`, as on the command line.
fn conflicting_flag(server: &Member, expected: u32) -> Option<String> {
    if server.tags.contains_key("bootstrap") {
        return Some("-bootstrap".to_owned());
    }
    let number = server.tags.get("expect")?;
    (number != expected.to_string()).then(|| format!("-bootstrap-expect={number}"))
}

/// The sort key for choosing the initial voters, so that all servers agree on them. The first server in this order is the
/// initiator, which forms the cluster. Servers with `-bootstrap-expect` sort first, and ties are broken by node id. The flag has
/// priority because only a server with it can be the initiator.
pub(crate) fn formation_order(server: &Member) -> (bool, Uuid) {
    (!server.tags.contains_key("expect"), server.id)
}

/// The live `members` that have the Raft id of `server`. More than one means that they run on copies of one `raft/` directory.
pub fn holders_of_raft_id<'a>(
    server: &Member,
    members: impl Iterator<Item = &'a Member>,
) -> Vec<&'a Member> {
    let id = server.tags.get("raft_id");
    let alive = members.filter(|member| member.status == Status::Alive);
    alive
        .filter(|member| id.is_some() && member.tags.get("raft_id") == id)
        .collect()
}

/// The cluster of a server's Raft data, from its gossip tag.
pub(crate) fn raft_cluster_of(member: &Member) -> Option<Uuid> {
    member.tags.get(CLUSTER).and_then(|id| id.parse().ok())
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Reason::ToBeAdded => f.write_str("waiting for a leader to add this server"),
            Reason::Answers => f.write_str("waiting until every join address has been tried"),
            Reason::Servers { known, expected } => {
                write!(f, "{known} of {expected} expected servers are known")
            }
            Reason::Initiator(name) => write!(f, "{name} forms the cluster"),
            Reason::Conflict { member, carries } => write!(f, "{member} has {carries}"),
            Reason::SharedRaftId(names) => write!(f, "{} have the same Raft ID", names.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests;
