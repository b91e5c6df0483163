//! Advances the model by one tick: starts, stops, gossip, elections, replication, and membership changes that follow gossip.

use std::collections::BTreeSet;

use operator::observe::GossipStatus;
use uuid::Uuid;

use super::{Cluster, Fake, Member, Node};

impl Fake {
    pub(super) fn tick(&mut self) {
        for node in self.nodes.values_mut() {
            if let Some(run) = &mut node.run {
                run.age += 1;
            }
        }
        self.stops();
        self.gossip();
        let forming: Vec<_> = self
            .nodes
            .iter()
            .filter(|(name, node)| {
                let is_flagged = node.run.as_ref().is_some_and(|run| run.flag);
                let is_blank = node.folder.as_ref().is_some_and(|folder| folder.log == 0);
                let shows_cluster = |(other, status): (&String, &GossipStatus)| {
                    *status == GossipStatus::Alive
                        && self.folder(other).is_some_and(|f| f.cluster.is_some())
                };
                is_flagged
                    && is_blank
                    && self.answers(name)
                    && !node.gossip.iter().any(shows_cluster)
            })
            .map(|(name, _)| name.clone())
            .collect();
        forming.iter().for_each(|name| self.form(name));
        let ids: Vec<_> = self.clusters.keys().copied().collect();
        ids.iter().for_each(|id| self.raft(*id));
    }

    pub(super) fn stops(&mut self) {
        let stopping: Vec<_> = self
            .nodes
            .iter()
            .filter_map(|(name, n)| Some((name.clone(), n.run.as_ref()?.stop?)))
            .collect();
        for (name, leave) in stopping {
            if leave {
                self.leave(&name);
            }
            self.kill(&name);
        }
    }

    /// A graceful leave: the remaining quorum removes the peer, and all members see that it left.
    fn leave(&mut self, name: &str) {
        let quorum = |c: &Cluster| {
            let voters: Vec<_> = c.config.iter().filter(|m| m.voter).collect();
            voters.len() > 1
                && voters.iter().filter(|m| self.takes_part(m)).count() > voters.len() / 2
        };
        let able: BTreeSet<_> = self
            .clusters
            .iter()
            .filter(|(_, c)| quorum(c))
            .map(|(id, _)| *id)
            .collect();
        for (id, cluster) in &mut self.clusters {
            if able.contains(id) {
                cluster.config.retain(|m| m.name != name);
            }
        }
        let known: Vec<_> = self.nodes[name].gossip.keys().cloned().collect();
        for other in known {
            if self.answers(&other)
                && let Some(node) = self.nodes.get_mut(&other)
            {
                node.gossip.insert(name.to_owned(), GossipStatus::Left);
            }
        }
        if let Some(node) = self.nodes.get_mut(name) {
            node.gossip.clear();
        }
    }

    /// Detects failures, and lets restarted members rejoin the members that they know.
    fn gossip(&mut self) {
        let mut changes = Vec::new();
        for (name, node) in &self.nodes {
            let is_up = node.answers();
            for (other, status) in &node.gossip {
                let responds = |peer: &Node| peer.answers() && peer.gossip.contains_key(name);
                let next = match status {
                    GossipStatus::Left => GossipStatus::Left,
                    _ if is_up && self.nodes.get(other).is_some_and(responds) => {
                        GossipStatus::Alive
                    }
                    _ => GossipStatus::Failed,
                };
                if next != *status {
                    changes.push((name.clone(), other.clone(), next));
                }
            }
        }

        for (name, other, status) in changes {
            self.nodes
                .get_mut(&name)
                .unwrap()
                .gossip
                .insert(other, status);
        }
    }

    fn raft(&mut self, id: Uuid) {
        self.depose();
        let mut cluster = self.clusters[&id].clone();
        let voters: Vec<_> = cluster.config.iter().filter(|m| m.voter).collect();
        let active: Vec<_> = voters
            .iter()
            .copied()
            .filter(|m| self.takes_part(m))
            .collect();
        if active.len() <= voters.len() / 2 {
            let last = cluster.leader.take().or(cluster.deposed.take());
            cluster.deposed = if self.has_stale_leaders { last } else { None };
        } else if !cluster
            .leader
            .as_ref()
            .is_some_and(|l| active.iter().any(|m| m.name == *l))
        {
            let full = |m: &&&Member| {
                self.folder(&m.name)
                    .is_some_and(|f| f.log >= cluster.committed)
            };
            cluster.leader = active
                .iter()
                .filter(full)
                .max_by_key(|m| self.folder(&m.name).map(|f| f.log))
                .map(|m| m.name.clone());
            cluster.term += 1;
            cluster.deposed = None;
        }
        if let Some(leader) = cluster.leader.clone() {
            self.lead(id, &mut cluster, &leader);
        }
        self.clusters.insert(id, cluster);
    }

    /// The leader writes, replicates, and changes one peer at a time to match gossip.
    fn lead(&mut self, id: Uuid, cluster: &mut Cluster, leader: &str) {
        cluster.committed += 1;
        for member in &cluster.config {
            let known = member.name == leader
                || self.nodes[leader].gossip.get(&member.name) == Some(&GossipStatus::Alive);
            if self.takes_part(member)
                && known
                && let Some(folder) = self
                    .nodes
                    .get_mut(&member.name)
                    .and_then(|n| n.folder.as_mut())
            {
                folder.cluster = Some(id);
                folder.log = cluster.committed;
            }
        }

        let gossip = &self.nodes[leader].gossip;
        if let Some(gone) = cluster
            .config
            .iter()
            .position(|m| gossip.get(&m.name) == Some(&GossipStatus::Left))
        {
            cluster.config.remove(gone);
            return;
        }

        // A server with a new Raft directory is a new peer, so its old entry is removed first.
        let stale = |m: &Member| {
            self.answers(&m.name) && self.folder(&m.name).is_some_and(|f| f.id != m.folder)
        };
        if let Some(stale) = cluster.config.iter().position(stale) {
            cluster.config.remove(stale);
            return;
        }

        if let Some(learner) = cluster
            .config
            .iter_mut()
            .find(|m| !m.voter && self.takes_part(m))
        {
            learner.voter = self
                .folder(&learner.name)
                .is_some_and(|f| f.log >= cluster.committed);
            return;
        }

        for (name, status) in gossip {
            let node = &self.nodes[name];
            if !node.server || *status != GossipStatus::Alive || !self.answers(name) {
                continue;
            }
            let Some(folder) = &node.folder else {
                continue;
            };
            if folder.cluster.is_some_and(|theirs| theirs != id) {
                continue;
            }
            if !cluster.config.iter().any(|m| m.name == *name) {
                cluster.config.push(Member {
                    name: name.clone(),
                    folder: folder.id,
                    voter: false,
                });
                return;
            }
        }
    }
}
