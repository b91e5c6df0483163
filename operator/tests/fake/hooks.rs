//! Interface of the fake agents for a platform that starts and stops them itself.

use operator::observe::Answers;
use operator::plan::Launch;

use uuid::Uuid;

use super::{Cluster, Fake, Folder, Member};

fn is_strangers(folder: &Folder) -> bool {
    let first = Uuid::from_u128(1_000_000);
    folder.cluster.is_some_and(|id| id >= first)
}

impl Fake {
    /// Whether the agent is running.
    pub(crate) fn runs(&self, name: &str) -> bool {
        self.nodes.get(name).is_some_and(|node| node.run.is_some())
    }

    /// Makes the agent unresponsive until it restarts.
    pub(crate) fn deafen(&mut self, name: &str) {
        if let Some(run) = self.nodes.get_mut(name).and_then(|node| node.run.as_mut()) {
            run.deaf = true;
        }
        self.depose();
    }

    /// Makes the agent unreachable at its address until it restarts.
    pub(crate) fn lose_address(&mut self, name: &str) {
        let run = self.nodes.get_mut(name).and_then(|node| node.run.as_mut());
        if run.is_some_and(|run| !std::mem::replace(&mut run.lost, true)) {
            let runs = self.nodes.values_mut().filter_map(|node| node.run.as_mut());
            runs.for_each(|run| run.late = false);
        }
    }

    /// Whether an agent runs with a lost address.
    pub(crate) fn has_lost_address(&self) -> bool {
        let mut runs = self.nodes.values().filter_map(|node| node.run.as_ref());
        runs.any(|run| run.lost)
    }

    /// Whether the agent passes its readiness probe: it responds, and is a client or a voter.
    pub(crate) fn is_ready(&self, name: &str) -> bool {
        let cluster = self
            .folder(name)
            .and_then(|folder| self.clusters.get(&folder.cluster?));
        let votes = cluster.is_some_and(|cluster| {
            cluster
                .config
                .iter()
                .any(|member| member.voter && member.name == name)
        });
        self.answers(name) && !self.is_cut_off(name) && (votes || !self.nodes[name].server)
    }

    /// Answers of the agent.
    pub(crate) fn ask(&self, name: &str) -> Option<Answers> {
        let node = self.nodes.get(name)?;
        self.answers(name).then(|| self.say(name, node))
    }

    pub(crate) fn launch(&mut self, name: &str, server: bool, bootstrap: bool) {
        self.start(&Launch {
            name: name.to_owned(),
            address: String::new(),
            server,
            bootstrap,
        });
    }

    /// A stop that the operator requested, checked against the safety rules.
    pub(crate) fn stop_checked(&mut self, name: &str, leave: bool) {
        self.stop(name, leave);
    }

    /// A leave over HTTP, which is complete when the agent responds.
    pub(crate) fn tell_leave(&mut self, name: &str) {
        self.stop(name, true);
        self.stops();
    }

    pub(crate) fn tell_join(&mut self, agent: &str, to: &str) {
        self.join(agent, to);
    }

    /// Models `-retry-join`: an agent without gossip members joins a leader whose cluster does not conflict with its own.
    pub(crate) fn retry_join(&mut self, agent: &str) {
        let cluster = |name: &str| self.folder(name).and_then(|f| f.cluster);
        let leaders = self.clusters.values().filter_map(|c| c.leader.clone());
        let mut leaders = leaders
            .filter(|to| to != agent && cluster(agent).is_none_or(|own| Some(own) == cluster(to)));
        let is_alone = self
            .nodes
            .get(agent)
            .is_some_and(|node| node.gossip.is_empty());
        if is_alone && let Some(to) = leaders.next() {
            self.join(agent, &to);
        }
    }

    pub(crate) fn tell_transfer(&mut self, from: &str, to: &str) {
        self.transfer(from, to);
    }

    /// Sets autopilot's `MinQuorum` through the leader.
    pub(crate) fn tell_min_quorum(&mut self, leader: &str, servers: u32) {
        let led = self
            .clusters
            .values_mut()
            .filter(|cluster| cluster.leader.as_deref() == Some(leader));
        led.for_each(|cluster| cluster.min_quorum = servers);
    }

    /// Autopilot's `MinQuorum` in the largest cluster with a leader.
    pub(crate) fn min_quorum(&self) -> u32 {
        let led = self.clusters.values().filter(|c| c.leader.is_some());
        led.max_by_key(|c| c.config.len())
            .map_or(0, |c| c.min_quorum)
    }

    pub(crate) fn tell_forget(&mut self, name: &str, leader: &str) {
        self.forget(name, leader);
    }

    pub(crate) fn pass(&mut self) {
        self.tick();
    }

    /// Number of voters in the largest cluster with a leader.
    pub(crate) fn voters_anywhere(&self) -> usize {
        let led = self
            .clusters
            .values()
            .filter(|cluster| cluster.leader.is_some());
        led.map(|cluster| cluster.config.iter().filter(|m| m.voter).count())
            .max()
            .unwrap_or(0)
    }

    /// Deletes a server's disk, even if the quorum depends on it.
    pub(crate) fn lose(&mut self, name: &str) {
        self.kill(name);
        if let Some(node) = self.nodes.get_mut(name) {
            node.folder = None;
            node.gossip.clear();
        }
    }

    /// Moves the server's Raft directory aside, as an agent does at startup, if the directory belongs to `cluster`.
    pub(crate) fn set_aside(&mut self, name: &str, cluster: Uuid) {
        let voters = |c: &Cluster| c.config.iter().filter(|m| m.voter).count();
        let concerns = self
            .folder(name)
            .is_some_and(|f| f.cluster == Some(cluster));
        assert!(
            !concerns || self.clusters.get(&cluster).is_none_or(|c| voters(c) < 2),
            "the data of a cluster with several voters is set aside"
        );
        if let Some(node) = self.nodes.get_mut(name)
            && node
                .folder
                .as_ref()
                .is_some_and(|f| f.cluster == Some(cluster))
        {
            node.aside.extend(node.folder.take());
        }
    }

    /// Whether the server is an active voter of a cluster with a leader.
    pub(crate) fn counts(&self, name: &str) -> bool {
        self.clusters
            .values()
            .filter(|c| c.leader.is_some())
            .any(|cluster| {
                let mut voters = cluster.config.iter().filter(|m| m.voter);
                voters.any(|m| m.name == name && self.takes_part(m))
            })
    }

    /// Whether the cluster has a leader, and a quorum would keep all committed entries without this server's disk.
    pub(crate) fn spares(&self, name: &str) -> bool {
        self.clusters.values().any(|c| c.leader.is_some()) && !self.needs(name)
    }

    /// Whether the cluster would lack a quorum with all committed entries without this server's disk. A stranger's data is
    /// never needed.
    pub(crate) fn needs_disk(&self, name: &str) -> bool {
        self.needs(name) && !self.folder(name).is_some_and(is_strangers)
    }

    /// Replaces the data of a server with that of an unknown single-server cluster.
    pub(crate) fn stranger(&mut self, name: &str) {
        self.lose(name);
        self.strangers += 1;
        let id = Uuid::from_u128(1_000_000 + self.strangers);
        self.found(name, id, None);
    }

    /// Clusters whose last committed entry is no longer on a quorum of disks.
    pub(crate) fn lost(&self) -> Vec<Uuid> {
        let led = self.clusters.iter().filter(|(_, c)| c.leader.is_some());
        led.filter(|(_, cluster)| {
            let voters = cluster.config.iter().filter(|m| m.voter);
            let full = voters.clone().filter(|m| self.full(m, cluster.committed));
            full.count() <= voters.count() / 2
        })
        .map(|(id, _)| *id)
        .collect()
    }

    /// Corrupts the Raft directory of a server.
    pub(crate) fn corrupt(&mut self, name: &str) {
        self.kill(name);
        if let Some(folder) = self.nodes.get_mut(name).and_then(|n| n.folder.as_mut()) {
            folder.corrupt = true;
        }
    }

    /// Whether a server cannot start because its Raft directory is corrupt.
    pub(crate) fn is_corrupt(&self, name: &str) -> bool {
        self.folder(name).is_some_and(|f| f.corrupt)
    }

    /// Moves the server's Raft directory aside, as an agent does at startup, once per token. Panics if the data is still in use.
    pub(crate) fn move_aside_on(&mut self, name: &str, token: &str) {
        let moved = self
            .nodes
            .get(name)
            .is_some_and(|n| n.moved.iter().any(|t| t == token));
        if moved {
            return;
        }
        let Some(folder) = self.folder(name) else {
            return;
        };
        assert!(
            folder.corrupt || is_strangers(folder),
            "the data of {name} is moved aside while it is in use"
        );
        self.move_aside(name);
        if let Some(node) = self.nodes.get_mut(name) {
            node.moved.push(token.to_owned());
        }
    }

    /// The survivor of a lost quorum continues alone, if its log is the expected one. Panics if a
    /// quorum still exists.
    pub(crate) fn go_on_alone(&mut self, name: &str, raft_id: &str, index: u64) -> bool {
        let Some(own) = self.folder(name).cloned() else {
            return false;
        };
        if own.id.to_string() != raft_id || own.log != index {
            return false;
        }
        let id = own.cluster.unwrap();
        let cluster = &self.clusters[&id];
        let voters: Vec<_> = cluster.config.iter().filter(|m| m.voter).collect();
        // A restart before the first new entry repeats the recovery, which changes nothing.
        if voters.iter().map(|m| m.folder).eq([own.id]) {
            return true;
        }
        let left: Vec<_> = voters.iter().filter(|m| self.full(m, 0)).collect();
        assert!(
            left.len() <= voters.len() / 2,
            "{name} goes on alone, and {} voters are left",
            left.len()
        );
        let more = left
            .iter()
            .find(|m| self.folder(&m.name).is_some_and(|f| f.log > own.log));
        assert!(
            more.is_none(),
            "{name} goes on alone, and {more:?} has more"
        );
        let term = cluster.term + 1;
        let member = Member {
            name: name.to_owned(),
            folder: own.id,
            voter: true,
        };
        let alone = Cluster {
            config: vec![member],
            committed: own.log,
            term,
            leader: None,
            deposed: None,
            min_quorum: cluster.min_quorum,
        };
        self.clusters.insert(id, alone);
        true
    }

    /// Chooses servers whose loss would break the quorum but leave a copy of the log. Returns the names of the servers to keep,
    /// and of those to lose.
    pub(crate) fn lose_quorum(&self) -> Option<(Vec<String>, Vec<String>)> {
        let cluster = self
            .clusters
            .values()
            .find(|c| c.leader.is_some() && c.config.len() > 2)?;
        let voters: Vec<_> = cluster.config.iter().filter(|m| m.voter).collect();
        let (kept, lost) = voters.split_at((voters.len() - 1) / 2);
        let all_up = voters.iter().all(|m| self.takes_part(m)) && !kept.is_empty();
        let names = |members: &[&Member]| members.iter().map(|m| m.name.clone()).collect();
        all_up.then(|| (names(kept), names(lost)))
    }
}
