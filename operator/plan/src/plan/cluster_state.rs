//! State derived from an observation: the cluster ID, the leader, and which servers count towards the quorum.

use std::cmp::Reverse;

use uuid::Uuid;

use super::rollout::Rollouts;
use super::{Desired, Launch, MAX_FAILED_STARTS, Slot, Waiting};
use crate::observe::{
    Agent, Answers, BootstrapState, GossipMember, GossipStatus, Observed, Peer, Process, Raft,
    RaftData, RaftRole,
};

/// Placeholder for an agent that was not observed.
static UNKNOWN_AGENT: Agent = Agent {
    process: Process::Absent,
    raft_data: RaftData::Absent,
    moved_aside: Vec::new(),
    answers: None,
    crash: None,
    silence: String::new(),
};

/// Placeholder for the rollouts until the planner has advanced them.
static NO_ROLLOUTS: Rollouts = Rollouts::NONE;

/// The leader of the cluster.
#[derive(Debug, Clone, Copy)]
pub struct Leader<'a> {
    /// Its name and address.
    pub slot: &'a Slot,
    /// Its answers.
    pub answers: &'a Answers,
    /// Its Raft state.
    pub raft: &'a Raft,
}

/// A set of voters. A commit needs a majority of the set.
#[derive(Debug, Clone, Copy)]
pub(super) struct Quorum {
    /// Size of the set.
    pub(super) voters: usize,
    /// Number of voters that still have their data, whether or not they are running.
    pub(super) alive: usize,
}

impl Quorum {
    pub(super) fn needed(self) -> usize {
        self.voters / 2 + 1
    }

    fn is_lost(self) -> bool {
        self.voters > 0 && self.alive < self.needed()
    }
}

/// The desired and observed state, plus the state derived from them.
#[derive(Debug)]
pub struct ClusterState<'a> {
    /// Desired state.
    pub desired: &'a Desired,
    /// Observed state.
    pub observed: &'a Observed,
    /// ID of the cluster: the recorded ID, or else the most likely of the observed IDs.
    pub cluster: Option<Uuid>,
    /// The leader, if a server of the cluster says that it leads.
    pub leader: Option<Leader<'a>>,
    /// The rollouts, which determine the target revision of each agent.
    pub(super) rollouts: &'a Rollouts,
}

impl<'a> ClusterState<'a> {
    /// Derives the cluster ID and the leader from the observation.
    pub fn new(desired: &'a Desired, observed: &'a Observed) -> Self {
        let mut state = ClusterState {
            desired,
            observed,
            cluster: None,
            leader: None,
            rollouts: &NO_ROLLOUTS,
        };
        state.cluster = state.our_cluster();
        state.leader = state.our_leader();
        if state.has_lost_quorum() {
            // The quorum is lost. A server may still report that it is the leader, but it cannot commit anything.
            state.leader = None;
        }
        state
    }

    /// The set of voters that has lost its majority, if one has.
    pub(super) fn lost_quorum(&self) -> Option<Quorum> {
        let alive = |peer: &&Peer| match (self.slot_of(peer), self.leader) {
            (Some(slot), _) => self.server(slot).has_state() && self.server(slot).lost().is_none(),
            (None, Some(leader)) => self.lives_elsewhere(leader.answers, peer),
            (None, None) => false,
        };
        let mut quorums = self.voter_sets().into_iter().map(|set| Quorum {
            voters: set.len(),
            alive: set.into_iter().filter(alive).count(),
        });
        quorums.find(|quorum| quorum.is_lost())
    }

    /// The voter sets that a commit needs a majority of: one set, or two in a joint configuration. The `voter` flag is not enough
    /// for a joint configuration, because it is only set for peers that are in both sets.
    fn voter_sets(&self) -> Vec<Vec<&'a Peer>> {
        let peers = self.configuration();
        let peer = |id: &String| peers.iter().find(|peer| peer.node_id == *id);
        let raft = self
            .most_current()
            .and_then(|answers| answers.raft.as_ref());
        let joint = raft.into_iter().flat_map(|raft| &raft.joint_voters);
        // The peers were fetched after the joint sets. If a set names an unknown peer, the membership change has completed in
        // between, so the joint sets are ignored.
        let joint: Option<Vec<Vec<_>>> = joint.map(|set| set.iter().map(peer).collect()).collect();
        joint
            .filter(|sets| !sets.is_empty())
            .unwrap_or_else(|| vec![peers.iter().filter(|peer| peer.voter).collect()])
    }

    /// Whether `peer` is a voter that this resource does not manage and that is alive according to `answers`. Managed names are
    /// excluded, because a server that lost its data returns as a new node with the same name.
    pub fn lives_elsewhere(&self, answers: &Answers, peer: &Peer) -> bool {
        peer.voter && !self.has_slot(&peer.name) && answers.sees_alive(&peer.name)
    }

    /// Whether too few voters have their data to elect a leader.
    fn has_lost_quorum(&self) -> bool {
        let is_seen_alive = |slot: &Slot| {
            let servers = self.observed.servers.values();
            let mut answers = servers.filter_map(|agent| agent.answers.as_ref());
            answers.any(|answers| answers.sees_alive(&slot.name))
        };
        // A machine may be cut off only from the platform. Its server therefore only counts as gone if gossip agrees.
        let unknown = |slot: &Slot| {
            let agent = self.server(slot);
            let is_gone = agent.lost().is_some() && !is_seen_alive(slot);
            agent.is_silent() && !is_gone
        };
        !self.slots().iter().any(unknown) && self.lost_quorum().is_some()
    }

    /// Observed state of a server.
    pub fn server(&self, slot: &Slot) -> &'a Agent {
        self.observed
            .servers
            .get(&slot.name)
            .unwrap_or(&UNKNOWN_AGENT)
    }

    /// Observed state of a client.
    pub fn client(&self, slot: &Slot) -> &'a Agent {
        self.observed
            .clients
            .get(&slot.name)
            .unwrap_or(&UNKNOWN_AGENT)
    }

    /// All possible servers, including those beyond `spec.servers`.
    pub fn slots(&self) -> &'a [Slot] {
        &self.desired.server_slots
    }

    /// The servers that the spec asks for.
    pub(super) fn wanted(&self) -> std::slice::Iter<'a, Slot> {
        self.desired.wanted().iter()
    }

    /// The server slot that this Raft peer belongs to.
    pub(super) fn slot_of(&self, peer: &Peer) -> Option<&'a Slot> {
        let mut slots = self.slots().iter();
        slots.find(|slot| self.peer(slot) == Some(peer))
    }

    /// The server with this node name.
    pub(super) fn slot(&self, name: &str) -> Option<&'a Slot> {
        self.slots().iter().find(|slot| slot.name == name)
    }

    /// The agents of all server slots.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &'a Agent> {
        self.slots().iter().map(|slot| self.server(slot))
    }

    /// The responses of all servers that respond.
    pub(crate) fn responses(&self) -> impl Iterator<Item = &'a Answers> {
        self.servers().filter_map(|agent| agent.answers.as_ref())
    }

    /// Whether a server slot has this node name, ignoring case.
    pub(crate) fn has_slot(&self, name: &str) -> bool {
        let mut slots = self.slots().iter();
        slots.any(|slot| slot.name.eq_ignore_ascii_case(name))
    }

    /// A server of this resource that is alive and has the bootstrap tag, according to `answers`.
    pub(crate) fn tagged(&self, answers: &'a Answers) -> Option<&'a GossipMember> {
        let mut tagged = answers.members.iter().filter(|member| member.bootstrap);
        tagged.find(|member| member.status == GossipStatus::Alive && self.has_slot(&member.name))
    }

    /// ID of the other cluster that this server belongs to, if it does.
    pub fn foreign(&self, slot: &Slot) -> Option<Uuid> {
        let theirs = self.server(slot).cluster()?;
        (Some(theirs) != self.cluster).then_some(theirs)
    }

    /// Returns the recorded cluster ID. Without one, prefers the ID of the server with the most Raft peers, then of the server
    /// reserved for the bootstrap, then of the lowest ordinal.
    fn our_cluster(&self) -> Option<Uuid> {
        if let BootstrapState::Done(cluster) = &self.observed.bootstrap {
            return Some(*cluster);
        }
        let claims = self
            .slots()
            .iter()
            .enumerate()
            .filter_map(|(number, slot)| {
                let agent = self.server(slot);
                let others = agent.raft().map_or(0, |raft| raft.num_peers);
                let reserved =
                    matches!(&self.observed.bootstrap, BootstrapState::Reserved(name) if *name == slot.name);
                Some((others, reserved, Reverse(number), agent.cluster()?))
            });
        claims.max().map(|claim| claim.3)
    }

    /// The current leader. A deposed leader may still report that it leads, so the one with the highest term is chosen.
    fn our_leader(&self) -> Option<Leader<'a>> {
        let cluster = self.cluster?;
        let leaders = self.slots().iter().filter_map(|slot| {
            let agent = self.server(slot);
            let answers = agent.answers.as_ref()?;
            let raft = answers.raft.as_ref()?;
            let leads = agent.running().is_some()
                && answers.cluster == Some(cluster)
                && raft.role == RaftRole::Leader;
            leads.then_some(Leader {
                slot,
                answers,
                raft,
            })
        });
        leaders.max_by_key(|leader| leader.raft.term)
    }

    /// The Raft configuration of the leader, or else of the server with the longest log.
    pub fn configuration(&self) -> &'a [Peer] {
        self.most_current().map_or(&[], |answers| &answers.peers)
    }

    fn most_current(&self) -> Option<&'a Answers> {
        if let Some(leader) = self.leader {
            return Some(leader.answers);
        }
        let known = self.responses().filter(|answers| {
            let ours = self.cluster.is_none() || answers.cluster == self.cluster;
            ours && !answers.peers.is_empty()
        });
        known.max_by_key(|answers| answers.raft.as_ref().map(|raft| raft.last_log_index))
    }

    /// The server's entry in the Raft configuration, by node ID if known, otherwise by name. After
    /// the loss of its data directory a server is another node with the same name.
    pub fn peer(&self, slot: &Slot) -> Option<&'a Peer> {
        let id = self.node_id(slot);
        let ours = |peer: &&Peer| match (id.is_empty(), peer.node_id.is_empty()) {
            (false, false) => peer.node_id == id,
            _ => peer.name.eq_ignore_ascii_case(&slot.name),
        };
        self.configuration().iter().find(ours)
    }

    /// The stale entry that a server left in the Raft configuration when it lost its data
    /// directory, and with it its node ID.
    pub fn stale_peer(&self, slot: &Slot) -> Option<&'a Peer> {
        let id = self.node_id(slot);
        let stale_peer = |peer: &&Peer| {
            peer.name.eq_ignore_ascii_case(&slot.name)
                && !peer.node_id.is_empty()
                && peer.node_id != id
        };
        if id.is_empty() {
            return None;
        }
        self.configuration().iter().find(stale_peer)
    }

    fn node_id(&self, slot: &Slot) -> &'a str {
        self.server(slot)
            .answers
            .as_ref()
            .map_or("", |answers| answers.node_id.as_str())
    }

    /// The wait to report if the leader failed to return its Raft configuration.
    pub fn unknown_voters(&self) -> Option<Waiting> {
        let Leader { slot, answers, .. } = self.leader?;
        let server = slot.name.clone();
        match (answers.denied.clone(), answers.peers_error.clone()) {
            (error, _) if !error.is_empty() => Some(Waiting::Token { server, error }),
            (_, error) if !error.is_empty() => Some(Waiting::RaftConfiguration { server, error }),
            _ => None,
        }
    }

    /// Number of voters in the Raft configuration.
    pub fn voters(&self) -> usize {
        self.configuration()
            .iter()
            .filter(|peer| peer.voter)
            .count()
    }

    /// Whether most voters respond as servers of this cluster.
    pub(super) fn majority_responds(&self) -> bool {
        let responds = |slot: &&Slot| {
            self.votes(slot)
                && self.cluster.is_some()
                && self.server(slot).cluster() == self.cluster
        };
        self.slots().iter().filter(responds).count() * 2 > self.voters()
    }

    /// Whether the server is a voter.
    pub fn votes(&self, slot: &Slot) -> bool {
        self.peer(slot).is_some_and(|peer| peer.voter)
    }

    /// Number of log entries that the server is behind the leader. None if unknown.
    pub fn behind(&self, slot: &Slot) -> Option<u64> {
        let raft = self.server(slot).raft()?;
        Some(
            self.leader?
                .raft
                .last_log_index
                .saturating_sub(raft.last_log_index),
        )
    }

    /// Whether the server was told to stop, by the operator or somebody else.
    pub fn stopping(&self, agent: &Agent, slot: &Slot) -> bool {
        let told = agent.is(|running| running.stopping);
        let own = agent
            .answers
            .as_ref()
            .and_then(|answers| answers.member(&slot.name));
        told || own
            .is_some_and(|own| matches!(own.status, GossipStatus::Leaving | GossipStatus::Left))
    }

    /// Whether the server counts towards a quorum: it is running, responds, is a voter, has the leader's log, and can take part
    /// in a write.
    pub fn caught_up(&self, slot: &Slot) -> bool {
        let agent = self.server(slot);
        agent.running().is_some()
            && !self.stopping(agent, slot)
            && self.cluster.is_some()
            && agent.cluster() == self.cluster
            && agent
                .raft()
                .is_some_and(|raft| raft.role != RaftRole::Shutdown && raft.last_log_index > 0)
            && self.votes(slot)
            && self.says_voter(slot)
            && self.unfit(slot).is_none()
            && self
                .behind(slot)
                .is_some_and(|behind| behind <= self.desired.update_policy.max_lag())
    }

    /// Whether the server is a voter in its own Raft configuration, if it has one. A server that lost its data cannot vote, even
    /// though the leader still lists it as a voter.
    fn says_voter(&self, slot: &Slot) -> bool {
        let Some(answers) = &self.server(slot).answers else {
            return false;
        };
        let named = |peer: &Peer| peer.name.eq_ignore_ascii_case(&slot.name);
        let own = |peer: &Peer| {
            if peer.node_id.is_empty() {
                named(peer)
            } else {
                peer.node_id == answers.node_id
            }
        };
        answers.peers.is_empty() || answers.peers.iter().any(|peer| peer.voter && own(peer))
    }

    /// Why a started server does not come up, as the platform reports it.
    pub fn stuck(&self, slot: &Slot) -> Option<&'a str> {
        self.server(slot).stuck()
    }

    /// The first server that runs with `-bootstrap`.
    pub fn flagged(&self) -> Option<&'a Slot> {
        self.slots().iter().find(|slot| self.server(slot).flagged())
    }

    /// Whether the manual bootstrap is complete: the cluster ID is recorded, no server runs with `-bootstrap`, and no server is
    /// still waiting to rejoin as a voter.
    pub fn bootstrapped(&self) -> bool {
        let returning = |slot: &Slot| {
            let agent = self.server(slot);
            match agent.running() {
                Some(_) => !self.votes(slot),
                None => agent.raft_data == RaftData::Present && self.peer(slot).is_none(),
            }
        };
        let enough = self.voters() >= 2 || self.desired.servers == 1;
        matches!(self.observed.bootstrap, BootstrapState::Done(_))
            && self.leader.is_some()
            && self.flagged().is_none()
            && enough
            && !self.wanted().any(returning)
    }

    /// Start parameters of the agent, without `-bootstrap`.
    pub fn launch(&self, slot: &Slot, server: bool) -> Launch {
        Launch {
            name: slot.name.clone(),
            address: slot.address.clone(),
            server,
            bootstrap: false,
        }
    }
}

/// Whether the agent is stopped and should be started again.
pub(super) fn startable(agent: &Agent) -> bool {
    match &agent.process {
        Process::Absent => true,
        Process::Running(_) => false,
        Process::Exited(exited) => exited.failed_starts < MAX_FAILED_STARTS,
    }
}
