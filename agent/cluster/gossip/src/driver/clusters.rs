//! The driver's part of safety rule 10: this node belongs to one cluster, and has no contact with members of another.

use foca::State;
use uuid::Uuid;

use super::super::affiliation::{
    CLUSTER, Clash, MEMBER_OF, Pool, Summary, are_foreign, cluster_of, is_server,
};
use super::super::codec::{Entry, Exchange, FrameKind, Item};
use super::super::conflicts::Conflict;
use super::super::events::is_active;
use super::super::identity::Identity;
use super::super::known_servers::KnownServers;
use super::super::refusal::Refusal;
use super::super::settings::ALL_DATACENTERS;
use super::super::{Event, Status, Tags};
use super::{Driver, ExchangePurpose};
use agent_types::alarm::{Alarm, AlarmKind};

/// Maximum number of former clusters that a client remembers. One is added each time the client moves to a cluster that has
/// restored its cluster's snapshot.
const FORMER_CLUSTERS_MAX: usize = 16;

impl Driver {
    /// Checks that the sender's pool and this pool do not have different clusters for the same datacenter.
    ///
    /// # Errors
    /// The clusters differ. The conflict has been recorded.
    pub(super) fn check_cluster(
        &mut self,
        kind: FrameKind,
        theirs: &Exchange,
    ) -> Result<(), Refusal> {
        let Some(record) = theirs
            .sender_entry()
            .and_then(|entry| entry.record.as_ref())
        else {
            return Ok(());
        };
        let sender = &theirs.hello.identity;
        let is_foreign = are_foreign(&self.own_tags(), &record.tags);
        let is_member = matches!(self.view.swim_state(sender.id), Some((_, true)));
        if kind != FrameKind::Join && is_member && !is_foreign {
            return Ok(());
        }
        let conflict = self.clash(theirs, |clash| {
            let (who, tags) = clash.theirs.member;
            let alarm = Alarm {
                kind: AlarmKind::ForeignCluster,
                node: who.name.to_string(),
                what: clash.what(),
                remedy: clash.remedy(),
            };
            Conflict {
                alarm,
                id: who.id,
                addr: who.addr,
                tags: tags.clone(),
                outsider: clash.outsider(),
            }
        });
        let Some(conflict) = conflict else {
            return Ok(());
        };
        // The sender joined this pool before it belonged to any cluster. Broadcast its new tags, so that all members drop it.
        if is_foreign
            && self.view.swim_state(sender.id).is_some()
            && self.metadata.lock().learn_record(sender.id, record.clone())
        {
            self.broadcast(Item::Record(sender.id, record.clone()));
        }
        let alarm = Box::new(conflict.alarm.clone());
        // Record the conflict only for a join, because other messages lack the data to describe both clusters.
        if kind == FrameKind::Join {
            self.shared.conflicts.record(conflict);
        }
        let successor = self.successor_in(theirs);
        Err(Refusal::Foreign { alarm, successor })
    }

    /// Blocks the members of another cluster's pool that has answered this node's join. That pool may have admitted this node, if
    /// this node did not belong to a cluster yet when it sent the join.
    pub(super) fn shun(&mut self, theirs: &Exchange) {
        let own = self.own_tags();
        for entry in &theirs.entries {
            if let Some(record) = &entry.record
                && are_foreign(&own, &record.tags)
            {
                let id = entry.member.id().id;
                self.metadata.lock().learn_record(id, record.clone());
            }
        }
        let sender = &theirs.hello.identity;
        self.start_exchange(sender, FrameKind::Push, ExchangePurpose::Routine);
    }

    /// Returns the ID of the sender's cluster if it is a successor: it has restored a snapshot of a cluster that this node belongs
    /// to, or once belonged to.
    fn successor_in(&self, theirs: &Exchange) -> Option<Uuid> {
        let own = cluster_of(&self.own_tags())?;
        pool_of(theirs)?.successor_of(&[&self.former_clusters[..], &[own]].concat())
    }

    /// Moves this client to a successor cluster (see `successor_in`). Does nothing if a server of the current cluster has come back
    /// since the client searched for one.
    pub(super) fn move_to(&mut self, successor: Uuid) {
        let own = cluster_of(&self.own_tags());
        let Some(own) = own.filter(|own| *own != successor && !self.has_living_server()) else {
            return;
        };
        tracing::warn!(target: "serf", "no server of cluster {own} is left: moving to cluster {successor}, which has restored a snapshot");
        if self.former_clusters.len() >= FORMER_CLUSTERS_MAX {
            self.former_clusters.remove(0);
        }
        self.former_clusters.push(own);
        self.known_servers = KnownServers::default();
        self.known_members.clear();
        self.belong_to(successor);
    }

    /// If this node has no cluster, adopts the cluster of the pool that it is about to merge with.
    pub(super) fn adopt_cluster_of(&mut self, theirs: &Exchange) {
        if self.needs_cluster()
            && let Some(cluster) = pool_of(theirs).and_then(|pool| pool.cluster())
        {
            self.belong_to(cluster);
        }
    }

    /// Handles changes of the member list: a cluster may have been formed, and a foreign member may have moved to this cluster.
    pub(super) fn follow_clusters(&mut self, events: &[Event]) {
        for member in events.iter().filter_map(|event| match event {
            Event::Joined(member) | Event::Updated(member) => Some(member),
            _ => None,
        }) {
            self.shared.conflicts.end_foreign(member.id);
            if is_active(member.status)
                && let Some(cluster) = member.tags.get(CLUSTER).and_then(|id| id.parse().ok())
                && self.needs_cluster()
            {
                self.belong_to(cluster);
            }
        }
        self.release_lost_cluster();
    }

    /// Takes a server without Raft data out of its cluster once it lists no server that has data.
    ///
    /// Such a server belongs to a cluster only on the word of other members, which may be outdated. For example, a client may
    /// still list this very server with the data that it has since lost. A failed server counts, as it does for the decision to
    /// form a cluster, because it may run behind a partition.
    fn release_lost_cluster(&mut self) {
        if self.settings.pool == ALL_DATACENTERS || !is_server(&self.settings.tags) {
            return;
        }
        let tags = self.own_tags();
        let servers = self.view.list().servers();
        let has_data = tags.contains_key(CLUSTER)
            || servers
                .iter()
                .any(|server| server.tags.contains_key(CLUSTER));
        if tags.contains_key(MEMBER_OF) && !has_data {
            self.replace_tags(tags.iter().filter(|(name, _)| *name != MEMBER_OF).collect());
        }
    }

    /// Sends a join to a live server that turned out to belong to another cluster. The join is refused, which makes both sides
    /// report the conflict.
    pub(super) fn confront(&mut self, id: Uuid) {
        let is_server = |id| {
            let metadata = self.metadata.lock();
            metadata
                .record(id)
                .is_some_and(|record| is_server(&record.tags))
        };
        if let Some((who, true)) = self.view.swim_state(id)
            && is_server(id)
            && is_server(self.settings.id)
            && self.metadata.lock().is_foreign(who)
        {
            let who = who.clone();
            self.start_exchange(&who, FrameKind::Join, ExchangePurpose::Confront);
        }
    }

    /// Refuses a joining client that has the name of a server which is down. Otherwise that server would be refused when it
    /// returns.
    pub(super) fn reserved_name(&self, newcomer: &Identity, tags: &Tags) -> Option<Refusal> {
        let server = self.view.by_name(&newcomer.name)?;
        let is_reserved = server.id != newcomer.id
            && server.tags.contains_key(CLUSTER)
            && (server.status == Status::Failed || server.addr == newcomer.addr)
            && server.status != Status::Left;
        (is_reserved && !is_server(tags)).then(|| Refusal::NameReserved {
            name: server.name.clone(),
            id: server.id,
            address: server.addr,
        })
    }

    /// What this node knows about the size of its cluster.
    pub(super) fn summary(&self) -> Summary {
        let summarize = self.shared.summarize.get();
        summarize.map_or_else(Summary::default, |summarize| summarize())
    }

    fn needs_cluster(&self) -> bool {
        self.settings.pool != ALL_DATACENTERS && cluster_of(&self.own_tags()).is_none()
    }

    fn belong_to(&mut self, cluster: Uuid) {
        self.update_tags(|tags| tags.insert(MEMBER_OF, cluster.to_string()));
    }

    /// Calls `describe` with the conflict between the clusters of this pool and the pool of `theirs`, if there is one.
    fn clash<T>(&self, theirs: &Exchange, describe: impl FnOnce(Clash<'_>) -> T) -> Option<T> {
        let servers = self.view.list().servers().iter();
        let alive = servers.filter(|member| is_active(member.status));
        let alive =
            alive.filter_map(|server| Some((self.view.swim_state(server.id)?.0, &server.tags)));
        let tags = self.own_tags();
        let ours = Pool {
            speaker: (&self.identity, &tags),
            servers: alive.filter(|(_, tags)| is_server(tags)).collect(),
            summary: self.summary(),
        };
        ours.clash_with(&pool_of(theirs)?).map(describe)
    }
}

/// The pool of the sender of an exchange; `None` if it has not sent its own entry.
fn pool_of(theirs: &Exchange) -> Option<Pool<'_>> {
    fn tagged(entry: &Entry) -> Option<(&Identity, &Tags)> {
        Some((entry.member.id(), &entry.record.as_ref()?.tags))
    }
    let entries = theirs.entries.iter();
    let alive = entries.filter(|entry| entry.member.state() != State::Down && !entry.has_left());
    Some(Pool {
        speaker: tagged(theirs.sender_entry()?)?,
        servers: alive
            .filter_map(tagged)
            .filter(|(_, tags)| is_server(tags))
            .collect(),
        summary: theirs.summary.unwrap_or_default(),
    })
}
