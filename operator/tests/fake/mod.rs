//! A small model of agents: startup, gossip and Raft. It is exact enough that a wrong step loses a quorum, forms a second cluster
//! or never converges. Every step is checked against the true state, not the observed one.

// Each test target uses a different part.
#![allow(dead_code)]

mod desired;
mod hooks;
mod time;

pub(crate) use desired::desired;

use std::collections::{BTreeMap, BTreeSet};

use operator::observe::{
    Agent, Answers, BootstrapState, Exited, GossipMember, GossipStatus, Hibernation, ImageCheck,
    ImageCheckState, Observed, Peer, Process, Raft, RaftData, RaftRole, Running,
};
use operator::plan::{Desired, Launch, Step, plan};
use uuid::Uuid;

/// Rounds until a started agent responds.
const START_TICKS: u32 = 2;

#[derive(Debug, Clone)]
struct Run {
    flag: bool,
    revision: String,
    age: u32,
    /// Told to stop; true if it leaves first.
    stop: Option<bool>,
    /// Never responds.
    deaf: bool,
    /// Advertises an address at which it is unreachable.
    lost: bool,
    /// Started after another server had lost its address, so it has no connection to that one.
    late: bool,
}

/// A `raft/` directory. Its `id` is unique.
#[derive(Debug, Clone, PartialEq)]
struct Folder {
    id: u32,
    cluster: Option<Uuid>,
    log: u64,
    /// Whether the directory is corrupt, so that the agent cannot start.
    corrupt: bool,
}

#[derive(Debug, Clone, Default)]
struct Node {
    server: bool,
    run: Option<Run>,
    ran: bool,
    folder: Option<Folder>,
    aside: Vec<Folder>,
    /// The `moveAside` tokens that were applied to the Raft directory.
    moved: Vec<String>,
    gossip: BTreeMap<String, GossipStatus>,
}

impl Node {
    fn answers(&self) -> bool {
        matches!(&self.run, Some(run) if run.age >= START_TICKS && !run.deaf)
    }
}

#[derive(Debug, Clone)]
struct Member {
    name: String,
    folder: u32,
    voter: bool,
}

#[derive(Debug, Clone, Default)]
struct Cluster {
    config: Vec<Member>,
    committed: u64,
    term: u64,
    leader: Option<String>,
    /// The last leader, if it has lost its quorum and still runs.
    deposed: Option<String>,
    /// Autopilot's `MinQuorum`.
    min_quorum: u32,
}

/// The model. `formed` counts all clusters, including those formed by hand.
#[derive(Debug, Clone)]
pub(crate) struct Fake {
    pub(crate) desired: Desired,
    pub(crate) bootstrap: BootstrapState,
    /// Record of the stopped servers.
    pub(crate) hibernation: Option<Hibernation>,
    pub(crate) formed: u128,
    strangers: u128,
    pub(crate) steps: Vec<Step>,
    /// Whether a leader without a quorum still says that it leads, as real ones do.
    pub(crate) has_stale_leaders: bool,
    /// Whether connections to a server go on when it loses its address.
    pub(crate) connections_last: bool,
    /// Check of another image, as the operator observes it.
    pub(crate) image_check: Option<ImageCheck>,
    nodes: BTreeMap<String, Node>,
    clusters: BTreeMap<Uuid, Cluster>,
    folders: u32,
}

impl Fake {
    pub(crate) fn new(desired: Desired) -> Self {
        let nodes = BTreeMap::new();
        let clusters = BTreeMap::new();
        Fake {
            desired,
            bootstrap: BootstrapState::Open,
            hibernation: None,
            formed: 0,
            strangers: 0,
            steps: Vec::new(),
            has_stale_leaders: false,
            connections_last: false,
            image_check: None,
            nodes,
            clusters,
            folders: 0,
        }
    }

    /// Runs rounds until the cluster is steady. False if that never happens.
    pub(crate) fn run(&mut self, ticks: usize) -> bool {
        self.run_until(ticks, |step| *step == Step::Steady)
    }

    /// Runs rounds until nothing runs, as `spec.hibernate` asks for. False if that never happens.
    pub(crate) fn hibernate(&mut self, ticks: usize) -> bool {
        self.desired.hibernate = true;
        self.run_until(ticks, |step| matches!(step, Step::Hibernated { .. }))
    }

    fn run_until(&mut self, ticks: usize, end: impl Fn(&Step) -> bool) -> bool {
        (0..ticks).any(|_| end(&self.step()))
    }

    /// One round: observe, plan, check the step, apply it, and let time pass.
    pub(crate) fn step(&mut self) -> Step {
        let step = plan(&self.desired, &self.observe());
        if !matches!(step, Step::Wait(_) | Step::Steady | Step::Hibernated { .. }) {
            self.steps.push(step.clone());
        }
        self.apply(&step);
        self.tick();
        step
    }

    // Faults.

    pub(crate) fn kill(&mut self, name: &str) {
        if let Some(node) = self.nodes.get_mut(name) {
            node.run = None;
        }
        self.depose();
    }

    pub(crate) fn kill_all(&mut self) {
        let names: Vec<_> = self.nodes.keys().cloned().collect();
        names.iter().for_each(|name| self.kill(name));
    }

    /// Whether the member has its original Raft directory with all committed entries.
    fn full(&self, member: &Member, committed: u64) -> bool {
        self.folder(&member.name)
            .is_some_and(|f| f.id == member.folder && f.log >= committed && !f.corrupt)
    }

    /// Whether the quorum depends on that server's disk.
    fn needs(&self, name: &str) -> bool {
        self.clusters.values().any(|cluster| {
            let voters = cluster.config.iter().filter(|m| m.voter);
            let left = voters
                .clone()
                .filter(|m| m.name != name && self.full(m, cluster.committed))
                .count();
            let concerns = voters.clone().any(|m| m.name == name);
            concerns && left < voters.count() / 2 + 1
        })
    }

    /// Deletes a server's `raft/` directory, if the others have all committed entries on a quorum.
    pub(crate) fn wipe(&mut self, name: &str) {
        if !self.needs(name) {
            self.kill(name);
            self.nodes.entry(name.to_owned()).or_default().folder = None;
        }
    }

    /// Starts a server by hand with `-bootstrap` and an empty disk, isolated from the others.
    pub(crate) fn second_bootstrap(&mut self, name: &str) {
        self.wipe(name);
        let unformed = self.clusters.is_empty();
        let Some(node) = self
            .nodes
            .get_mut(name)
            .filter(|node| node.folder.is_none() && !unformed)
        else {
            return;
        };
        node.gossip.clear();
        let run = Run {
            flag: true,
            revision: self.desired.revision.clone(),
            age: START_TICKS,
            stop: None,
            deaf: false,
            lost: false,
            late: true,
        };
        node.run = Some(run);
        node.server = true;
        node.ran = true;
        self.form(name);
    }

    pub(crate) fn forget_bootstrap(&mut self) {
        self.bootstrap = BootstrapState::Open;
    }

    pub(crate) fn state_anywhere(&self) -> bool {
        self.nodes
            .values()
            .any(|node| node.folder.as_ref().is_some_and(|f| f.log > 0))
    }

    pub(crate) fn clusters_alive(&self) -> BTreeSet<Uuid> {
        self.nodes
            .values()
            .filter(|n| n.run.is_some())
            .filter_map(|n| n.folder.as_ref()?.cluster)
            .collect()
    }

    pub(crate) fn flagged(&self) -> usize {
        self.nodes
            .values()
            .filter(|node| node.run.as_ref().is_some_and(|run| run.flag))
            .count()
    }

    pub(crate) fn voters(&self) -> usize {
        let ours = self.recorded_cluster();
        ours.map_or(0, |cluster| {
            cluster.config.iter().filter(|m| m.voter).count()
        })
    }

    fn recorded_cluster(&self) -> Option<&Cluster> {
        match self.bootstrap {
            BootstrapState::Done(id) => self.clusters.get(&id),
            _ => None,
        }
    }

    fn folder(&self, name: &str) -> Option<&Folder> {
        self.nodes.get(name)?.folder.as_ref()
    }

    pub(crate) fn answers(&self, name: &str) -> bool {
        self.nodes.get(name).is_some_and(Node::answers)
    }

    /// Whether the server cannot reach a majority because of lost addresses.
    pub(crate) fn is_cut_off(&self, name: &str) -> bool {
        let Some(own) = self.nodes.get(name).and_then(|node| node.run.as_ref()) else {
            return false;
        };
        let is_unreachable = if self.connections_last {
            let runs = || self.nodes.values().filter_map(|node| node.run.as_ref());
            own.late && !own.lost && runs().filter(|run| run.lost).count() > runs().count() / 2
        } else {
            own.lost
        };
        let is_only_voter = |cluster: &Cluster| {
            let voters = cluster.config.iter().filter(|m| m.voter);
            voters.map(|m| m.name.as_str()).eq([name])
        };
        is_unreachable && !self.clusters.values().any(is_only_voter)
    }

    /// Whether the member takes part in Raft: it runs with its original Raft directory.
    fn takes_part(&self, member: &Member) -> bool {
        self.answers(&member.name)
            && !self.is_cut_off(&member.name)
            && self
                .folder(&member.name)
                .is_some_and(|f| f.id == member.folder)
    }

    fn depose(&mut self) {
        let is_up = |leader: &String| self.nodes.get(leader).is_some_and(Node::answers);
        for cluster in self.clusters.values_mut() {
            cluster.leader = cluster.leader.take().filter(is_up);
            cluster.deposed = cluster.deposed.take().filter(is_up);
        }
    }

    fn form(&mut self, name: &str) {
        self.formed += 1;
        let id = Uuid::from_u128(self.formed);
        self.found(name, id, Some(name.to_owned()));
    }

    /// Forms a cluster with this server, in a new Raft directory.
    fn found(&mut self, name: &str, id: Uuid, leader: Option<String>) {
        self.folders += 1;
        let folder = Folder {
            id: self.folders,
            cluster: Some(id),
            log: 3,
            corrupt: false,
        };
        let member = Member {
            name: name.to_owned(),
            folder: folder.id,
            voter: true,
        };
        let cluster = Cluster {
            config: vec![member],
            committed: 3,
            term: 1,
            leader,
            deposed: None,
            min_quorum: 0,
        };
        self.clusters.insert(id, cluster);
        self.nodes.entry(name.to_owned()).or_default().folder = Some(folder);
    }

    // Observation.

    pub(crate) fn observe(&self) -> Observed {
        let mut observed = Observed {
            bootstrap: self.bootstrap.clone(),
            hibernation: self.hibernation.clone(),
            image_check: if self.hibernation.is_none() {
                self.image_check.clone()
            } else {
                None
            },
            ..Observed::default()
        };
        for (name, node) in &self.nodes {
            let list = if node.server {
                &mut observed.servers
            } else {
                &mut observed.clients
            };
            list.insert(name.clone(), self.agent(name, node));
        }
        observed
    }

    fn agent(&self, name: &str, node: &Node) -> Agent {
        let process = match &node.run {
            Some(run) => Process::Running(Running {
                start: Default::default(),
                is_stale: false,
                ready_seconds: None,
                sidecar_problem: None,
                blocked_sidecar: None,
                gated_seconds: None,
                lost: String::new(),
                bootstrap: run.flag,
                revision: run.revision.clone(),
                uptime_seconds: f64::from(run.age),
                stopping: run.stop.is_some(),
                unready: false,
                start_problem: String::new(),
                resize: None,
            }),
            None if node.folder.as_ref().is_some_and(|f| f.corrupt) => Process::Exited(Exited {
                revision: String::new(),
                failed_starts: 3,
                error: "corrupt".into(),
            }),
            None if node.ran => Process::Exited(Exited::default()),
            None => Process::Absent,
        };
        let raft_data = match &node.folder {
            None => RaftData::Absent,
            // A driver cannot inspect the directory, so any directory counts as data.
            Some(_) => RaftData::Present,
        };
        Agent {
            crash: None,
            silence: String::new(),
            process,
            raft_data,
            moved_aside: node.moved.clone(),
            answers: node.answers().then(|| self.say(name, node)),
        }
    }

    fn say(&self, name: &str, node: &Node) -> Answers {
        let cluster = node.folder.as_ref().and_then(|f| f.cluster);
        let truth = cluster.and_then(|id| self.clusters.get(&id));
        let peers = truth.map(|c| &c.config[..]).unwrap_or_default();
        let leads =
            truth.is_some_and(|c| c.leader.as_deref().or(c.deposed.as_deref()) == Some(name));
        let raft = Raft {
            role: if leads {
                RaftRole::Leader
            } else {
                RaftRole::Follower
            },
            term: truth.map_or(0, |c| c.term),
            num_peers: peers.iter().filter(|m| m.voter && m.name != name).count() as u64,
            last_log_index: node.folder.as_ref().map_or(0, |f| f.log),
            raft_id: node
                .folder
                .as_ref()
                .map_or_else(String::new, |f| f.id.to_string()),
            last_log_term: 1,
            configuration_index: truth.map_or(0, |c| c.term),
            commit_index: 0,
            joint_voters: Vec::new(),
        };
        let mut members: Vec<_> = node
            .gossip
            .iter()
            .map(|(other, status)| self.seen(other, *status))
            .collect();
        members.push(self.seen(name, GossipStatus::Alive));
        let peer = |m: &Member| Peer {
            name: m.name.clone(),
            voter: m.voter,
            ..Peer::default()
        };
        let peers = peers.iter().map(peer).collect();
        Answers {
            cluster,
            raft: node.server.then_some(raft),
            members,
            peers,
            node_id: name.to_owned(),
            min_quorum: if leads {
                truth.map(|c| c.min_quorum)
            } else {
                None
            },
            ..Answers::default()
        }
    }

    fn seen(&self, name: &str, status: GossipStatus) -> GossipMember {
        let node = &self.nodes[name];
        GossipMember {
            name: name.to_owned(),
            status,
            server: node.server,
            bootstrap: node.run.as_ref().is_some_and(|run| run.flag),
            cluster: node.folder.as_ref().and_then(|f| f.cluster),
            address: String::new(),
        }
    }

    // Steps with their checks.

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Wait(_) | Step::Steady | Step::Stalled(_) => {}
            Step::Hibernated { .. } => assert_eq!(self.running(), 0, "hibernated"),
            Step::Reload { agents } => panic!("{agents:?} have no live settings here"),
            Step::Resize { server } => panic!("{server} has no resources here"),
            Step::CheckRollback { role } => panic!("{role:?} have no rollout here"),
            Step::StartCopy { from } => panic!("unexpected copy from {from}"),
            Step::TakeSnapshot { name } => panic!("unexpected snapshot {name}"),
            Step::CheckImage { image } | Step::CheckConfig { image } => {
                let check = self.image_check.as_mut();
                let check = check.filter(|check| check.image == *image);
                let check = check.unwrap_or_else(|| panic!("unexpected check of {image}"));
                assert_eq!(check.state, ImageCheckState::Due, "checked twice");
                check.state = ImageCheckState::Running;
            }
            Step::Reserve { server } => {
                assert_eq!(self.bootstrap, BootstrapState::Open, "reserved twice");
                self.bootstrap = BootstrapState::Reserved(server.clone());
            }
            Step::Record { cluster } => {
                assert!(
                    !matches!(self.bootstrap, BootstrapState::Done(_)),
                    "a cluster id is written once"
                );
                self.bootstrap = BootstrapState::Done(*cluster);
            }
            Step::StartFirst(launch) => {
                assert!(
                    launch.bootstrap && !self.state_anywhere(),
                    "rule 2: -bootstrap is used although a server has data"
                );
                assert_eq!(self.flagged(), 0, "rule 1: a second server uses -bootstrap");
                assert_eq!(
                    self.bootstrap,
                    BootstrapState::Reserved(launch.name.clone()),
                    "-bootstrap is used without a reservation"
                );
                self.start(launch);
            }
            Step::StartServers(launches) | Step::StartClients(launches) => {
                launches.iter().for_each(|l| self.start(l))
            }
            Step::StartAgain(launch) | Step::RestartDead(launch) => self.start(launch),
            Step::Join { agent, to, .. } => self.join(agent, to),
            Step::RestartFirstWithoutBootstrap { server, leave } => self.stop(server, *leave),
            Step::RemoveServer { server } => self.stop(server, true),
            Step::ReplaceServer { server } => self.stop(server, false),
            Step::StopUnformed { server } => {
                assert!(
                    !self.state_anywhere(),
                    "stopped as unformed while there is state"
                );
                self.move_aside(server);
            }
            Step::RepairSecondBootstrap { server, cluster } => self.repair(server, *cluster),
            Step::MoveAside { server, token } => self.move_aside_on(server, token),
            Step::StopCopies { .. }
            | Step::CloneVolumes { .. }
            | Step::MoveVolumes { .. }
            | Step::ReplaceLostServer { .. } => {
                panic!("these agents have no volumes")
            }
            Step::RecoverQuorum(alone) => {
                self.kill(&alone.server);
                let raft_id = &alone.raft_id;
                let index = alone.last_log_index;
                assert!(
                    self.go_on_alone(&alone.server, raft_id, index),
                    "the survivor's log differs from the observed one"
                );
            }
            Step::TransferLeader { from, to, .. } => self.transfer(from, to),
            Step::ForgetServer { server, leader } => self.forget(server, leader),
            Step::SetMinQuorum { leader, servers } => self.tell_min_quorum(leader, *servers),
            Step::RemoveGhost { server, .. } => {
                panic!("{server} cannot have a stale peer: this model uses names as node IDs")
            }
            Step::StopClient { client } => self.stop(client, true),
            Step::StopClients => self.stop_all(false),
            Step::Hibernate { servers } => {
                let clients = self.nodes.values().filter(|node| !node.server);
                let clients = clients.filter(|node| node.run.is_some()).count();
                assert_eq!(clients, 0, "servers stop before their clients");
                assert!(
                    self.hibernation.is_some() || self.is_whole(),
                    "the cluster hibernates although a voter is down or lagging"
                );
                self.hibernation = Some(Hibernation {
                    servers: *servers,
                    woken_revision: None,
                });
                self.stop_all(true);
            }
            Step::EndHibernation => {
                assert!(self.hibernation.take().is_some(), "ended twice");
            }
        }
    }

    fn start(&mut self, launch: &Launch) {
        let revision = if launch.server {
            self.desired.revision.clone()
        } else {
            self.desired.client_revision.clone()
        };
        let node = self.nodes.entry(launch.name.clone()).or_default();
        assert!(node.run.is_none(), "{} started twice", launch.name);
        node.server = launch.server;
        node.ran = true;
        node.run = Some(Run {
            flag: launch.bootstrap,
            revision,
            age: 0,
            stop: None,
            deaf: false,
            lost: false,
            late: true,
        });
        if launch.server && node.folder.is_none() {
            self.folders += 1;
            node.folder = Some(Folder {
                id: self.folders,
                cluster: None,
                log: 0,
                corrupt: false,
            });
        }
    }

    fn join(&mut self, agent: &str, to: &str) {
        let cluster = |name: &str| self.folder(name).and_then(|f| f.cluster);
        if let (Some(a), Some(b)) = (cluster(agent), cluster(to)) {
            assert_eq!(a, b, "rule 3: {agent} of another cluster joined to {to}");
        }
        if !self.answers(agent) || !self.answers(to) {
            return;
        }
        let alive = |node: &Node| {
            node.gossip
                .iter()
                .filter(|(_, s)| **s == GossipStatus::Alive)
                .map(|(n, _)| n.clone())
                .collect()
        };
        let mut pool: BTreeSet<String> = alive(&self.nodes[agent]);
        pool.extend::<BTreeSet<String>>(alive(&self.nodes[to]));
        pool.extend([agent.to_owned(), to.to_owned()]);
        for member in &pool {
            for other in pool.iter().filter(|other| *other != member) {
                if let Some(node) = self.nodes.get_mut(member) {
                    node.gossip.insert(other.clone(), GossipStatus::Alive);
                }
            }
        }
    }

    /// Number of running agents.
    pub(crate) fn running(&self) -> usize {
        self.nodes
            .values()
            .filter(|node| node.run.is_some())
            .count()
    }

    /// Whether every voter of the recorded cluster takes part and has almost the whole log.
    fn is_whole(&self) -> bool {
        self.recorded_cluster().is_some_and(|cluster| {
            let full = |member: &Member| {
                let log = self.folder(&member.name).map_or(0, |folder| folder.log);
                self.takes_part(member)
                    && log + self.desired.update_policy.max_lag() >= cluster.committed
            };
            cluster.config.iter().filter(|m| m.voter).all(full)
        })
    }

    /// Stops all servers without a leave, or all clients with a leave.
    fn stop_all(&mut self, servers: bool) {
        let nodes = self
            .nodes
            .values_mut()
            .filter(|node| node.server == servers);
        for run in nodes.filter_map(|node| node.run.as_mut()) {
            run.stop = Some(!servers);
        }
    }

    /// Checks the safety rules against the true state.
    fn stop(&mut self, name: &str, leave: bool) {
        let run = self.nodes.get(name).and_then(|node| node.run.as_ref());
        // A server with a lost address is exempt from the rules, because only its restart restores the quorum.
        let is_lost = run.is_some_and(|run| run.lost);
        for cluster in self.clusters.values() {
            if is_lost {
                break;
            }
            let voters: Vec<_> = cluster.config.iter().filter(|m| m.voter).collect();
            let Some(own) = voters
                .iter()
                .find(|m| m.name == name)
                .filter(|m| self.takes_part(m))
            else {
                continue;
            };
            let full = |m: &&&Member| {
                let lag = cluster.committed
                    - self
                        .folder(&m.name)
                        .map_or(0, |f| f.log.min(cluster.committed));
                // With two voters, a leave cannot commit if the other voter is cut off. It then simply fails, which is safe.
                let is_last = leave && voters.len() == 2 && self.is_cut_off(&m.name);
                (self.takes_part(m) || is_last) && lag <= self.desired.update_policy.max_lag()
            };
            let others = voters
                .iter()
                .filter(|m| m.name != own.name)
                .filter(full)
                .count();
            let outvote = voters.len() - usize::from(leave);
            let alone = voters.len() == 1 && self.desired.servers == 1;
            assert!(
                alone || others > outvote / 2,
                "rule 4: {name} stopped, {others} of {outvote} left"
            );
            assert!(
                alone || others == voters.len() - 1,
                "rule 4: {name} stopped while another voter is down"
            );
        }
        if let Some(run) = self.nodes.get_mut(name).and_then(|n| n.run.as_mut()) {
            run.stop = Some(leave);
        }
    }

    fn repair(&mut self, name: &str, cluster: Uuid) {
        assert_ne!(
            self.bootstrap,
            BootstrapState::Done(cluster),
            "our own cluster moved aside"
        );
        let voters = self.clusters[&cluster].config.len();
        assert_eq!(voters, 1, "a cluster of {voters} moved aside");
        self.move_aside(name);
    }

    /// Sets a damaged server's data aside, as the agent does by itself.
    pub(crate) fn heal(&mut self, name: &str) {
        self.move_aside(name);
    }

    fn move_aside(&mut self, name: &str) {
        self.kill(name);
        let node = self.nodes.entry(name.to_owned()).or_default();
        node.aside.extend(node.folder.take());
    }

    fn transfer(&mut self, from: &str, to: &str) {
        let member = |c: &Cluster| c.config.iter().find(|m| m.name == to && m.voter).cloned();
        let ready: Vec<_> = self
            .clusters
            .iter()
            .filter(|(_, c)| c.leader.as_deref() == Some(from))
            .filter_map(|(id, c)| Some((*id, member(c)?)))
            .collect();
        for (id, member) in ready {
            let full = self.takes_part(&member)
                && self
                    .folder(to)
                    .is_some_and(|f| f.log >= self.clusters[&id].committed);
            if full && let Some(cluster) = self.clusters.get_mut(&id) {
                cluster.leader = Some(to.to_owned());
                cluster.term += 1;
            }
        }
    }

    fn forget(&mut self, name: &str, leader: &str) {
        assert!(
            self.nodes.get(name).is_none_or(|n| n.run.is_none()),
            "{name} is forced to leave while it is running"
        );
        if let Some(node) = self.nodes.get_mut(leader) {
            node.gossip.insert(name.to_owned(), GossipStatus::Left);
        }
    }
}
