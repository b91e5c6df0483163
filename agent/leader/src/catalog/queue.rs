//! Decides which nodes the leader compares with gossip next. Pure.
//!
//! Those are the members that have changed, and a slice of all others in each second: the catalog can change without
//! gossip. In a small datacenter that slice is everything.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{NodeChange, change_of};
use agent_gossip::{Event, MemberList, interval_factor};
use agent_state::Store;

/// Members, and nodes of the catalog, in one slice. 20,000 take 40 s, and Consul compares all once a minute.
pub(super) const SLICE: usize = 512;
const SLICE_INTERVAL: Duration = Duration::from_secs(1);

/// Most changes that are proposed together.
const CHANGES_MAX: usize = 64;

/// How long a new leader waits for nodes that gossip has not found yet; longer if there are more than a slice. Members
/// contact one failed server every 10 seconds.
pub(super) const RETURN_TIME: Duration = Duration::from_secs(30);

/// The nodes that are to be compared, by name in lower case.
pub struct Queue {
    due: BTreeSet<String>,
    /// The last names of the last slices: of members, and of the catalog's nodes.
    cursors: [String; 2],
    next_slice: Instant,
    elected: Instant,
    /// Those of `due` that gossip has removed. Any other node without a member may be alive: gossip knows few members after
    /// a restart of all servers. Without a wait, its sessions would end, and its services be gone until it returns.
    reaped: BTreeSet<String>,
    /// The member list at the last [`Queue::add_changed`].
    added: MemberList,
}

impl Queue {
    /// For a server that became the leader at `now`.
    pub fn new(members: &MemberList, now: Instant) -> Self {
        let mut queue = Self {
            due: BTreeSet::new(),
            cursors: Default::default(),
            next_slice: now,
            elected: now,
            reaped: BTreeSet::new(),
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

    /// Adds the members that have changed since the last call, because events were lost. A mass start loses them many times.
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

    /// The next changes that make the catalog match gossip, each of another node. Nodes for which `is_paused` returns true
    /// wait for their slice.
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
            if is_paused(&name) || may_return && !is_member && !self.reaped.contains(&name) {
                continue;
            }
            match change_of(&name, members, datacenter, store) {
                Some(change) if is_member => changes.push(change),
                Some(removal) => removals.push(removal),
                None => drop(self.reaped.remove(&name)),
            }
            if changes.len() + removals.len() >= CHANGES_MAX {
                break;
            }
        }
        // A member with a new name takes its node along, if that is still there.
        changes.append(&mut removals);
        // Some nodes need several steps.
        self.due.extend(changes.iter().map(|one| one.node.clone()));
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
