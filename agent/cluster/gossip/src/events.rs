//! Turns the state of SWIM and the member metadata into the member list and its events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::codec::Entry;
use super::identity::Identity;
use super::member_list::MemberList;
use super::metadata::MemberMetadata;
use super::record::Intent;
use super::refusal::Refusal;
use super::{Event, Member, Status};

/// SWIM's state of a member, and the time at which it entered that state.
///
/// Times are measured from an epoch long before the start, so that events from before the start have a time too.
struct SwimState {
    identity: Identity,
    up: bool,
    since: Duration,
}

/// The member list as it is published.
///
/// A member is listed once its record is known, until it is removed or turns out to belong to another cluster. Among live
/// members, a name belongs to the member that had it first; a second member with that name is not listed while the first is
/// alive.
pub(crate) struct MemberView {
    swim: BTreeMap<Uuid, SwimState>,
    listed: MemberList,
    /// Name conflicts, as pairs of the member that is waiting for a name and the member that holds it.
    conflicts: BTreeSet<(Uuid, Uuid)>,
}

impl MemberView {
    /// An empty list.
    pub(crate) fn new() -> Self {
        Self {
            swim: BTreeMap::new(),
            listed: MemberList::default(),
            conflicts: BTreeSet::new(),
        }
    }

    /// Records that SWIM considers the member alive.
    pub(crate) fn up(&mut self, identity: &Identity, now: Duration) {
        self.set(identity, true, now);
    }

    /// Records that SWIM considers the member dead.
    pub(crate) fn down(&mut self, identity: &Identity, now: Duration) {
        self.set(identity, false, now);
    }

    /// Records a new generation of a member, without changing whether it is alive. Returns whether it is alive.
    pub(crate) fn renamed(&mut self, identity: &Identity) -> bool {
        self.swim.get_mut(&identity.id).is_some_and(|state| {
            state.identity = identity.clone();
            state.up
        })
    }

    /// Records that another member has known this member as dead for `down_for`. Does nothing if this node knows the member
    /// already.
    pub(crate) fn learn_down(&mut self, identity: &Identity, down_for: Duration, now: Duration) {
        let since = now.saturating_sub(down_for);
        self.swim.entry(identity.id).or_insert_with(|| SwimState {
            identity: identity.clone(),
            up: false,
            since,
        });
    }

    fn set(&mut self, identity: &Identity, up: bool, now: Duration) {
        let since = match self.swim.get(&identity.id) {
            Some(state) if state.up == up => state.since,
            _ => now,
        };
        let identity = identity.clone();
        self.swim.insert(
            identity.id,
            SwimState {
                identity,
                up,
                since,
            },
        );
    }

    /// The current generation of a member, and whether it is alive.
    pub(crate) fn swim_state(&self, id: Uuid) -> Option<(&Identity, bool)> {
        self.swim.get(&id).map(|state| (&state.identity, state.up))
    }

    /// The members that SWIM considers alive, in node id order, starting after `id` and wrapping around.
    pub(crate) fn alive_after(&self, id: Uuid) -> impl Iterator<Item = &Identity> {
        let all = self.swim.range(id..).chain(self.swim.range(..id));
        let others = all.filter(move |(other, state)| state.up && **other != id);
        others.map(|(_, state)| &state.identity)
    }

    /// How long a member has been dead: zero if it is alive, the maximum if it is unknown.
    pub(crate) fn down_for(&self, id: Uuid, now: Duration) -> Duration {
        match self.swim.get(&id) {
            Some(state) if state.up => Duration::ZERO,
            Some(state) => now.saturating_sub(state.since),
            None => Duration::MAX,
        }
    }

    /// Members that have been dead for `limit` or longer.
    pub(crate) fn expired(&self, limit: Duration, now: Duration) -> Vec<Identity> {
        self.swim
            .values()
            .filter(|state| !state.up && now.saturating_sub(state.since) >= limit)
            .map(|state| state.identity.clone())
            .collect()
    }

    /// Removes SWIM's state of a member.
    pub(crate) fn forget(&mut self, id: Uuid) {
        self.swim.remove(&id);
        self.conflicts.retain(|(a, b)| *a != id && *b != id);
    }

    /// A listed member.
    pub(crate) fn member(&self, id: Uuid) -> Option<&Arc<Member>> {
        self.listed.get(id)
    }

    /// The member with this name, ignoring case. A live member is preferred.
    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<Member>> {
        self.listed
            .named(name)
            .min_by_key(|member| (!is_active(member.status), member.id))
    }

    /// The listed member with this name that is alive.
    pub(crate) fn living_named(&self, name: &str) -> Option<&Identity> {
        let member = self
            .by_name(name)
            .filter(|member| is_active(member.status))?;
        let (who, up) = self.swim_state(member.id)?;
        up.then_some(who)
    }

    /// The member list.
    pub(crate) fn list(&self) -> &MemberList {
        &self.listed
    }

    /// Updates the entry of one member and returns the resulting events.
    pub(crate) fn refresh(&mut self, id: Uuid, metadata: &MemberMetadata) -> Vec<Event> {
        let mut events = Vec::new();
        let mut pending = vec![id];
        while let Some(id) = pending.pop() {
            let old = self.listed.get(id).cloned();
            let mut new = self.candidate(id, metadata);
            if let Some(member) = &new
                && is_active(member.status)
                && let Some(rival) = self.rival(member)
            {
                if is_active(rival.status) {
                    self.report(member, &rival);
                    new = None;
                } else {
                    // A name is listed once: a dead member is replaced by a living one.
                    events.extend(self.replace(rival.id, None));
                }
            }
            if old.as_ref().is_some_and(|old| is_active(old.status))
                && new.as_ref().is_none_or(|new| !is_active(new.status))
            {
                pending.extend(self.waiting_for_name(id));
            }
            events.extend(self.replace(id, new));
        }
        events
    }

    /// The list entry that a member would have if no other member held its name.
    fn candidate(&self, id: Uuid, metadata: &MemberMetadata) -> Option<Member> {
        let state = self.swim.get(&id)?;
        let status = status(state.up, metadata.intent_for(&state.identity))?;
        let record = metadata.record(id)?;
        if metadata.is_foreign(&state.identity) {
            return None;
        }
        if state.up && record.generation < state.identity.generation {
            // The member is in a new generation and its record has not arrived: keep the old entry.
            return self.listed.get(id).map(|member| Member::clone(member));
        }
        if !state.up && self.listed.get(id).is_none() && self.name_is_taken(&state.identity) {
            return None;
        }
        Some(Member {
            name: state.identity.name.to_string(),
            id,
            addr: state.identity.addr,
            generation: state.identity.generation,
            status,
            tags: record.tags.clone(),
        })
    }

    /// Another listed member with the same name.
    fn rival(&self, member: &Member) -> Option<Arc<Member>> {
        self.listed
            .named(&member.name)
            .filter(|other| other.id != member.id)
            .min_by_key(|other| (!is_active(other.status), other.id))
            .cloned()
    }

    fn name_is_taken(&self, identity: &Identity) -> bool {
        self.listed
            .named(&identity.name)
            .any(|other| other.id != identity.id)
    }

    /// Members that are not listed because `id` has their name.
    fn waiting_for_name(&self, id: Uuid) -> Vec<Uuid> {
        self.conflicts
            .iter()
            .filter(|(newcomer, holder)| *holder == id && self.listed.get(*newcomer).is_none())
            .map(|(newcomer, _)| *newcomer)
            .collect()
    }

    fn report(&mut self, newcomer: &Member, holder: &Member) {
        if !self.conflicts.insert((newcomer.id, holder.id)) {
            return;
        }
        if newcomer.addr == holder.addr {
            // A node has returned with a new disk. Its new node ID is announced before its old one is declared dead.
            tracing::info!(
                target: "serf",
                "'{}' at {} has the node IDs {} and {}; waiting until one of them has failed",
                holder.name, holder.addr, holder.id, newcomer.id,
            );
        } else {
            tracing::error!(
                target: "serf",
                "Name conflict for '{}': both {} at {} and {} at {} use it; the latter is ignored",
                holder.name, holder.id, holder.addr, newcomer.id, newcomer.addr,
            );
        }
    }

    fn replace(&mut self, id: Uuid, new: Option<Member>) -> Vec<Event> {
        if self.listed.get(id).map(|old| &**old) == new.as_ref() {
            return Vec::new();
        }
        let new = new.map(Arc::new);
        let old = match new.as_ref().zip(self.swim.get(&id)) {
            Some((new, state)) => self.listed.insert(Arc::clone(new), &state.identity.name),
            None => self.listed.remove(id),
        };
        changes(old, new)
    }
}

/// Whether a member with this status still responds and keeps its name.
pub(crate) fn is_active(status: Status) -> bool {
    matches!(status, Status::Alive | Status::Leaving)
}

/// Status of a member from SWIM's state and its intent; `None` if it is to be removed.
fn status(up: bool, intent: Option<Intent>) -> Option<Status> {
    match (up, intent) {
        (true, None | Some(Intent::Forced | Intent::Forgotten)) => Some(Status::Alive),
        (true, Some(Intent::Leaving)) => Some(Status::Leaving),
        // A member that announced its leave has left, even if its last message was lost.
        (_, Some(Intent::Left)) | (false, Some(Intent::Leaving | Intent::Forced)) => {
            Some(Status::Left)
        }
        (false, None) => Some(Status::Failed),
        (false, Some(Intent::Forgotten)) => None,
    }
}

/// The events between two states of a member.
fn changes(old: Option<Arc<Member>>, new: Option<Arc<Member>>) -> Vec<Event> {
    let Some(new) = new else {
        return old.map(Event::Reaped).into_iter().collect();
    };
    let before = old.as_ref().map(|old| old.status);
    let was_active = before.is_some_and(is_active);
    match new.status {
        Status::Alive if before == Some(Status::Alive) => vec![Event::Updated(new)],
        Status::Alive => vec![Event::Joined(new)],
        Status::Leaving if before == Some(Status::Leaving) => vec![Event::Updated(new)],
        Status::Leaving if was_active => vec![Event::Leaving(new)],
        Status::Leaving => vec![Event::Joined(Arc::clone(&new)), Event::Leaving(new)],
        status if before == Some(status) => vec![Event::Updated(new)],
        Status::Left => vec![Event::Left(new)],
        Status::Failed => vec![Event::Failed(new)],
    }
}

/// Returns why two pools cannot merge, if a living member of one has the same name as a living member of the other.
///
/// An existing member causes no collision if the joining member has the same address, because the existing one can then no longer
/// be running.
pub(crate) fn collision<'a>(
    living_named: impl Fn(&str) -> Option<&'a Identity>,
    newcomer: &Identity,
    theirs: &[Entry],
) -> Option<Refusal> {
    let up = theirs
        .iter()
        .filter(|entry| entry.member.state() != foca::State::Down)
        .filter(|entry| !entry.has_left())
        .map(|entry| entry.member.id());
    std::iter::once(newcomer).chain(up).find_map(|their| {
        let holder = living_named(&their.name)?;
        (holder.id != their.id && holder.addr != their.addr).then(|| Refusal::NameInUse {
            newcomer: their.clone(),
            holder: holder.clone(),
        })
    })
}

#[cfg(test)]
mod tests;
