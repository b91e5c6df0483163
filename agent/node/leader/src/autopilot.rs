//! Computes the health of the servers, as autopilot defines it. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

pub use agent_rpc::{ClusterHealth, ServerHealth};

use crate::peers::server_addr;
use agent_gossip::{Member, Status};
use agent_raft::{self, RaftId, Stage};
use agent_state::Autopilot;

/// Maximum time that a healthy learner's promotion takes after the stabilization time. It also covers clock skew between the
/// leader and another agent.
const PROMOTION_TIME_MAX: Duration = Duration::from_secs(10);

/// Time of the last health change of each server. A new leader starts without any records.
#[derive(Debug, Default)]
pub struct Stability {
    since: BTreeMap<RaftId, (bool, u64)>,
}

impl Stability {
    /// Computes the health of every server of the Raft configuration, and records changes.
    pub fn update(
        &mut self,
        status: &agent_raft::Status,
        members: &[std::sync::Arc<Member>],
        config: &Autopilot,
        unix_ms: u64,
    ) -> ClusterHealth {
        self.since.retain(|id, _| status.peers.contains_key(id));
        let mut servers: Vec<ServerHealth> = status
            .peers
            .keys()
            .map(|id| {
                let mut server = observe(*id, status, members);
                server.healthy = is_healthy(&server, status, config)
                    && !status.lacking_space.contains(id)
                    && !status.stalled_peers.contains(id);
                let (healthy, since) = self.since.entry(*id).or_insert((server.healthy, unix_ms));
                if *healthy != server.healthy {
                    *healthy = server.healthy;
                    *since = unix_ms;
                }
                server.stable_since_ms = *since;
                server
            })
            .collect();
        servers.sort_by(|a, b| a.name.cmp(&b.name).then(a.id.cmp(&b.id)));
        let healthy_voters = servers.iter().filter(|s| s.voter && s.healthy).count();
        ClusterHealth {
            healthy: !servers.is_empty() && servers.iter().all(|server| server.healthy),
            failure_tolerance: healthy_voters.saturating_sub(status.voters.len() / 2 + 1),
            servers,
        }
    }
}

/// The live servers among `members` that do not vote and are not about to. A healthy learner that is only waiting for the
/// stabilization time is about to vote.
pub fn servers_not_voting<'a>(
    members: &'a [std::sync::Arc<Member>],
    peers: &[ServerHealth],
    stabilization_time: Duration,
    unix_ms: u64,
) -> Vec<&'a Member> {
    let will_vote = |peer: &ServerHealth| {
        let stable_for = Duration::from_millis(unix_ms.saturating_sub(peer.stable_since_ms));
        peer.voter
            || (peer.healthy && stable_for.saturating_sub(stabilization_time) <= PROMOTION_TIME_MAX)
    };
    members
        .iter()
        .map(|member| &**member)
        .filter(|member| member.status == Status::Alive && server_addr(member).is_some())
        .filter(|member| {
            !peers
                .iter()
                .any(|peer| peer.id == member.id && will_vote(peer))
        })
        .collect()
}

fn observe(
    id: RaftId,
    status: &agent_raft::Status,
    members: &[std::sync::Arc<Member>],
) -> ServerHealth {
    let node = &status.peers[&id];
    let own = id == status.id;
    let member = members.iter().find(|member| member.id == node.node_id);
    let matched = status.matched.get(&id).copied().unwrap_or(0);
    ServerHealth {
        id: node.node_id,
        name: node.name.clone(),
        address: node.addr,
        member_status: member.map(|member| member.status),
        version: member
            .and_then(|m| m.tags.get("build"))
            .map_or_else(String::new, |build| {
                build.split(':').next().unwrap_or_default().to_owned()
            }),
        leader: status.leader == Some(id),
        last_contact: if own {
            Some(Duration::ZERO)
        } else {
            status.contacts.get(&id).copied()
        },
        last_term: if own {
            status.last_term
        } else {
            status.matched_terms.get(&id).copied().unwrap_or(0)
        },
        last_index: if own { status.last_index } else { matched },
        healthy: false,
        voter: status.voters.contains(&id),
        stable_since_ms: 0,
    }
}

/// A healthy server is alive, in contact with the leader, in the current term, not far behind, and not the cause of a write
/// stall.
fn is_healthy(server: &ServerHealth, status: &agent_raft::Status, config: &Autopilot) -> bool {
    let trailing = status.last_index.saturating_sub(server.last_index);
    server.member_status == Some(Status::Alive)
        && server
            .last_contact
            .is_some_and(|age| age <= config.last_contact_threshold)
        && server.last_term == status.last_term
        && trailing <= config.max_trailing_logs
        // During a write stall, a follower that lacks the next entry to commit is unhealthy, even if it trails by only a few
        // entries.
        && status.stall.is_none_or(|stall| match stall.stage {
            Stage::Commit => server.last_index > status.commit_index,
            Stage::Sync | Stage::Apply => !server.leader,
        })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use uuid::Uuid;

    use super::*;
    use agent_gossip::Tags;
    use agent_raft::{PeerNode, Role};

    fn three_servers() -> (agent_raft::Status, Vec<Arc<Member>>) {
        let node = |n: u64| PeerNode {
            node_id: Uuid::from_u128(n.into()),
            name: format!("s{n}"),
            addr: ([127, 0, 0, n as u8], 8300).into(),
        };
        let mut status = agent_raft::Status::of_leader(1, 3, 100);
        status.peers = (1..=3).map(|n| (n, node(n))).collect();
        status.voters = BTreeSet::from([1, 2, 3]);
        status.matched = BTreeMap::from([(2, 100), (3, 90)]);
        status.matched_terms = BTreeMap::from([(2, 3), (3, 3)]);
        let close = Duration::from_millis(50);
        status.contacts = BTreeMap::from([(2, close), (3, close)]);
        assert_eq!(status.role, Role::Leader);
        let members = (1..=3).map(|n| {
            Arc::new(Member {
                name: format!("s{n}"),
                id: Uuid::from_u128(n),
                addr: ([127, 0, 0, n as u8], 8301).into(),
                generation: 1,
                status: Status::Alive,
                tags: Tags::from([("build".to_owned(), "1.19.0:".to_owned())]),
            })
        });
        (status, members.collect())
    }

    #[test]
    fn three_healthy_servers_tolerate_one_failure() {
        let (status, members) = three_servers();
        let found = Stability::default().update(&status, &members, &Autopilot::default(), 5);
        assert!(found.healthy);
        assert_eq!(found.failure_tolerance, 1);
        assert_eq!(found.servers[1].version, "1.19.0");
        assert_eq!(found.servers[0].last_contact, Some(Duration::ZERO));
    }

    #[test]
    fn server_is_unhealthy_if_any_single_health_condition_fails() {
        let config = Autopilot::default();
        type Change = fn(&mut agent_raft::Status, &mut Vec<Arc<Member>>);
        let changes: [Change; 5] = [
            |_, members| Arc::make_mut(&mut members[2]).status = Status::Failed,
            |status, _| {
                status.contacts.insert(3, Duration::from_millis(201));
            },
            |status, _| {
                status.contacts.remove(&3);
            },
            |status, _| {
                status.matched_terms.insert(3, 2);
            },
            |status, _| status.last_index = 90 + 251,
        ];
        for (at, change) in changes.into_iter().enumerate() {
            let (mut status, mut members) = three_servers();
            change(&mut status, &mut members);
            status.matched.insert(2, status.last_index);
            let found = Stability::default().update(&status, &members, &config, 5);
            assert!(!found.healthy, "change {at}");
            let healthy: Vec<bool> = found.servers.iter().map(|server| server.healthy).collect();
            assert_eq!(healthy, [true, true, false], "change {at}");
            assert_eq!(found.failure_tolerance, 0, "change {at}");
        }
    }

    #[test]
    fn servers_that_stall_writes_are_unhealthy() {
        let (mut status, members) = three_servers();
        status.last_index = 101;
        status.matched = BTreeMap::from([(2, 100), (3, 100)]);
        for (stage, expected) in [
            (Stage::Commit, [true, false, false]),
            (Stage::Sync, [false, true, true]),
        ] {
            let time = Duration::from_secs(4);
            status.stall = Some(agent_raft::Stall { stage, time });
            let found = Stability::default().update(&status, &members, &Autopilot::default(), 5);
            let healthy: Vec<bool> = found.servers.iter().map(|server| server.healthy).collect();
            assert_eq!(healthy, expected, "{stage}");
        }
    }

    #[test]
    fn stable_since_is_the_time_of_the_last_health_change() {
        let (mut status, members) = three_servers();
        let config = Autopilot::default();
        let mut stability = Stability::default();
        stability.update(&status, &members, &config, 10);
        let since = |found: ClusterHealth| found.servers[2].stable_since_ms;
        assert_eq!(since(stability.update(&status, &members, &config, 20)), 10);
        status.contacts.remove(&3);
        assert_eq!(since(stability.update(&status, &members, &config, 30)), 30);
        assert_eq!(since(stability.update(&status, &members, &config, 40)), 30);
    }
}
