//! Decides which catalog nodes the leader compares with gossip next. Does no I/O.
//!
//! The leader compares the members that have changed, and every second also a slice of all other nodes, because the catalog can
//! change without gossip. In a small datacenter, one slice covers all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{NodeChange, change_of, failure_of_missing};
use agent_gossip::{Event, Member, MemberList, interval_factor};
use agent_state::Store;

/// Number of members, and of catalog nodes, in one slice. A full pass over 20,000 nodes takes 40 s; Consul compares all nodes
/// once a minute.
pub(super) const SLICE: usize = 512;
const SLICE_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of changes that are proposed together.
const CHANGES_MAX: usize = 64;

/// How long a new leader keeps catalog nodes that gossip has not found yet. It waits longer if there are more nodes than fit into
/// one slice. The value gives members time to reconnect: each contacts one failed server every 10 seconds.
pub(super) const RETURN_TIME: Duration = Duration::from_secs(30);

/// The nodes that are to be compared, by name in lower case.
pub struct Queue {
    due: BTreeSet<String>,
    /// The last name of the previous slice: one cursor for members, and one for catalog nodes.
    cursors: [String; 2],
    next_slice: Instant,
    elected: Instant,
    /// The names in `due` that gossip has reaped. Any other node without a member may still be alive, because gossip knows few
    /// members after a restart of all servers. Removing such a node at once would end its sessions and drop its services until it
    /// returns.
    reaped: BTreeSet<String>,
    /// The members that gossip does not list, and that have failed their probes.
    failed: BTreeMap<String, Member>,
    /// The member list at the last [`Queue::add_changed`].
    added: MemberList,
}

impl Queue {
    /// Creates the queue of a server that became the leader at `now`.
    pub fn new(members: &MemberList, now: Instant) -> Self {
        let mut queue = Self {
            due: BTreeSet::new(),
            cursors: Default::default(),
            next_slice: now,
            elected: now,
            reaped: BTreeSet::new(),
            failed: BTreeMap::new(),
            added: MemberList::default(),
        };
        queue.add_changed(members);
        queue
    }

    /// Adds a member that has changed.
    pub fn add(&mut self, event: &Event) {
        let name = event.member().name.to_lowercase();
        if matches!(event, Event::Reaped(_)) {
            self.reaped.insert(name.clone());
        }
        self.due.insert(name);
    }

    /// Adds a member that gossip does not list, and that has failed its probes.
    pub fn add_failed(&mut self, member: Member) {
        let name = member.name.to_lowercase();
        self.due.insert(name.clone());
        self.failed.insert(name, member);
    }

    /// Adds the members that have changed since the last call. Used when gossip events were lost, which happens often when many
    /// agents start at once.
    pub fn add_changed(&mut self, members: &MemberList) {
        let before = std::mem::replace(&mut self.added, members.clone());
        let changed = members
            .iter()
            .filter(|new| before.get(new.id).is_none_or(|old| !Arc::ptr_eq(old, new)));
        self.due
            .extend(changed.map(|member| member.name.to_lowercase()));
    }

    /// Whether [`Queue::next_changes`] has left work for the next call.
    pub fn has_more(&self) -> bool {
        !self.due.is_empty()
    }

    /// The next changes that make the catalog match gossip, at most one per node. Nodes for which `is_paused` returns true are
    /// skipped until their next slice.
    pub fn next_changes(
        &mut self,
        members: &MemberList,
        datacenter: &str,
        store: &Store,
        now: Instant,
        is_paused: impl Fn(&str) -> bool,
    ) -> Vec<NodeChange> {
        let nodes = store.gossip_node_count();
        let is_small = members.len().max(nodes) < SLICE;
        if now >= self.next_slice || is_small && self.due.is_empty() {
            self.add_slice(members, store);
            self.next_slice = now + SLICE_INTERVAL;
        }

        let may_return = now < self.elected + RETURN_TIME * interval_factor(nodes, SLICE);
        let mut changes = Vec::new();
        let mut removals = Vec::new();
        for _ in 0..SLICE {
            let Some(name) = self.due.pop_first() else {
                break;
            };
            let is_member = members.named(&name).next().is_some();
            if is_paused(&name) {
                continue;
            }
            let change = if may_return && !is_member && !self.reaped.contains(&name) {
                let failed = self.failed.get(&name);
                failed.and_then(|member| failure_of_missing(member, store))
            } else {
                change_of(&name, members, datacenter, store)
            };
            match change {
                Some(change) if is_member => changes.push(change),
                Some(removal) => removals.push(removal),
                None => drop(self.reaped.remove(&name)),
            }
            if changes.len() + removals.len() >= CHANGES_MAX {
                break;
            }
        }

        // Removals go last, so that a renamed member can take over its old node before that is removed.
        changes.append(&mut removals);
        // Compare the changed nodes again, because some need more than one change.
        self.due
            .extend(changes.iter().map(|change| change.node.clone()));
        changes
    }

    fn add_slice(&mut self, members: &MemberList, store: &Store) {
        let [of_members, of_nodes] = &self.cursors;
        let slices: [Vec<&str>; 2] = [
            members.names_after(of_members).take(SLICE).collect(),
            store.gossip_nodes_after(of_nodes).take(SLICE).collect(),
        ];
        for (cursor, slice) in self.cursors.iter_mut().zip(slices) {
            *cursor = slice.get(SLICE - 1).copied().unwrap_or_default().to_owned();
            self.due.extend(slice.into_iter().map(str::to_owned));
        }
    }
}
