//! Member metadata that is gossiped alongside SWIM's membership: tags and leave intents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use foca::{BroadcastHandler, Identity as _, Incarnation, Invalidates, Member, State};
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use super::affiliation::are_foreign;
use super::codec::{DecodeError, Entry, Item};
use super::identity::Identity;
use super::probes::Probes;
use super::record::{Intent, Record};
use super::tags::TagInterner;
use super::user::UserEvents;

/// Maximum number of members whose metadata is kept. Limits the memory that a broken or hostile sender can use.
const ENTRIES_MAX: usize = 1 << 16;
/// How long the record of an unknown member is kept: it may arrive before SWIM's update.
const ORPHAN_RETENTION: Duration = Duration::from_secs(60);

struct Stamped<T> {
    value: T,
    at: Duration,
}

/// The newest record and intent of every member.
pub(crate) struct MemberMetadata {
    own: Uuid,
    records: BTreeMap<Uuid, Stamped<Record>>,
    tags: TagInterner,
    intents: BTreeMap<Uuid, Stamped<(u64, Intent)>>,
    /// The generation and version of records that were announced, but whose content has not arrived.
    noticed: BTreeMap<Uuid, Stamped<(u64, u64)>>,
    /// Members changed since the last [`MemberMetadata::take_touched`].
    touched: Vec<Uuid>,
    /// Members that SWIM on this node considers alive.
    living: BTreeMap<Uuid, Identity>,
    /// Living members that others have declared dead, to be checked.
    reported_deaths: Vec<(Identity, Incarnation)>,
    /// Updates that would move a living member to another address, to be checked.
    claimed_moves: Vec<Entry>,
    /// Living members whose address has just failed a probe, and which may therefore move to a new address.
    released: Vec<Identity>,
    /// Highest generation for which other members hold a record or intent of this node that this node did not publish.
    claimed: Option<u64>,
    /// User events.
    pub(crate) user: UserEvents,
    /// Round-trip times of probes.
    pub(crate) probes: Probes,
    now: Duration,
}

impl MemberMetadata {
    /// Empty metadata of the node `own`.
    pub(crate) fn new(own: Uuid) -> Self {
        Self {
            own,
            records: BTreeMap::new(),
            tags: TagInterner::default(),
            intents: BTreeMap::new(),
            noticed: BTreeMap::new(),
            touched: Vec::new(),
            living: BTreeMap::new(),
            reported_deaths: Vec::new(),
            claimed_moves: Vec::new(),
            released: Vec::new(),
            claimed: None,
            user: UserEvents::default(),
            probes: Probes::default(),
            now: Duration::ZERO,
        }
    }

    /// Sets the time stamp of everything learnt from now on.
    pub(crate) fn set_now(&mut self, now: Duration) {
        self.now = now;
    }

    /// Sets the tags of this node.
    pub(crate) fn set_own_record(&mut self, record: Record) {
        let own = self.own;
        self.store_record(own, record);
    }

    /// Sets the intent of this node.
    pub(crate) fn set_own_intent(&mut self, generation: u64, intent: Intent) {
        let own = self.own;
        self.store_intent(own, generation, intent);
    }

    /// The newest record of a member.
    pub(crate) fn record(&self, id: Uuid) -> Option<&Record> {
        self.records.get(&id).map(|stamped| &stamped.value)
    }

    /// The newest intent about a member, with its generation.
    pub(crate) fn intent(&self, id: Uuid) -> Option<(u64, Intent)> {
        self.intents.get(&id).map(|stamped| stamped.value)
    }

    /// The intent that applies to this generation of a member.
    pub(crate) fn intent_for(&self, identity: &Identity) -> Option<Intent> {
        self.intent(identity.id)
            .filter(|(generation, _)| *generation >= identity.generation)
            .map(|(_, intent)| intent)
    }

    /// Whether `force-leave -prune` applies to the latest generation of a member.
    pub(crate) fn is_pruned(&self, id: Uuid) -> bool {
        let known = self.record(id).zip(self.intent(id));
        known.is_some_and(|(record, (generation, intent))| {
            intent == Intent::Forgotten && generation >= record.generation
        })
    }

    /// Whether a newer record than the stored one is known to exist.
    pub(crate) fn wants_record(&self, identity: &Identity) -> bool {
        let have = self.record(identity.id).map(Record::order);
        let noticed = self.noticed.get(&identity.id).map(|stamped| stamped.value);
        have < noticed || have.is_none_or(|(generation, _)| generation < identity.generation)
    }

    /// Merges a record from another member. Returns whether it was new.
    pub(crate) fn learn_record(&mut self, id: Uuid, record: Record) -> bool {
        if id == self.own {
            let known = self.record(id).map(Record::order);
            if known < Some(record.order()) {
                self.claim(record.generation);
            }
            return false;
        }
        let new = self
            .record(id)
            .is_none_or(|known| known.order() < record.order());
        if !new || (self.records.len() >= ENTRIES_MAX && !self.records.contains_key(&id)) {
            return false;
        }
        self.store_record(id, record);
        true
    }

    /// Merges an intent from another member. Returns whether it was new.
    pub(crate) fn learn_intent(&mut self, id: Uuid, generation: u64, intent: Intent) -> bool {
        let new = self
            .intent(id)
            .is_none_or(|known| known < (generation, intent));
        if !new || (self.intents.len() >= ENTRIES_MAX && !self.intents.contains_key(&id)) {
            return false;
        }
        if id == self.own {
            self.claim(generation);
            return false;
        }
        self.store_intent(id, generation, intent);
        true
    }

    /// Merges the announcement of a record. Returns whether it was new.
    pub(crate) fn learn_notice(&mut self, id: Uuid, generation: u64, version: u64) -> bool {
        let order = (generation, version);
        let known = self.noticed.get(&id).map(|stamped| stamped.value);
        if id == self.own
            || known >= Some(order)
            || self.record(id).map(Record::order) >= Some(order)
            || (self.noticed.len() >= ENTRIES_MAX && known.is_none())
        {
            return false;
        }
        let stamped = self.stamp(order);
        self.noticed.insert(id, stamped);
        self.touched.push(id);
        true
    }

    /// Merges the metadata of an exchange. Returns the new items, to be broadcast.
    pub(crate) fn learn_entry(&mut self, entry: &Entry) -> Vec<Item> {
        let id = entry.member.id().id;
        let mut new_items = Vec::new();
        if let Some((generation, intent)) = entry.intent
            && self.learn_intent(id, generation, intent)
        {
            new_items.push(Item::Intent(id, generation, intent));
        }
        if let Some(record) = &entry.record
            && self.learn_record(id, record.clone())
        {
            new_items.push(Item::Record(id, record.clone()));
        }
        new_items
    }

    /// Records that other members know this node in a `generation` that this process did not choose. It must refute that.
    pub(crate) fn claim(&mut self, generation: u64) {
        self.claimed = self.claimed.max(Some(generation));
    }

    /// Takes the highest generation in which other members hold wrong data about this node. The caller must refute it.
    pub(crate) fn take_claim(&mut self) -> Option<u64> {
        self.claimed.take()
    }

    /// Whether metadata or user events have changed since they were last taken.
    pub(crate) fn has_changes(&self) -> bool {
        !self.touched.is_empty() || self.user.has_new()
    }

    /// Takes the ids of the changed members.
    pub(crate) fn take_touched(&mut self) -> Vec<Uuid> {
        std::mem::take(&mut self.touched)
    }

    /// Records that SWIM considers this member alive.
    pub(crate) fn set_living(&mut self, identity: &Identity) {
        self.living.insert(identity.id, identity.clone());
    }

    /// Records that SWIM considers this member dead.
    pub(crate) fn set_dead(&mut self, id: Uuid) {
        self.living.remove(&id);
    }

    /// Whether this generation of a member belongs to another cluster than this node.
    pub(crate) fn is_foreign(&self, who: &Identity) -> bool {
        let records = self.record(self.own).zip(self.record(who.id));
        records.is_some_and(|(own, theirs)| {
            theirs.generation >= who.generation && are_foreign(&own.tags, &theirs.tags)
        })
    }

    /// The living member that has the node id of `claimant` at another address.
    pub(crate) fn holder(&self, claimant: &Identity) -> Option<&Identity> {
        self.living.get(&claimant.id).filter(|holder| {
            holder.addr != claimant.addr
                && self.intent_for(holder) != Some(Intent::Left)
                && !self.released.contains(holder)
        })
    }

    /// Holds back an update that gives a living member a new address, and returns that member. If the result is `Some`, the
    /// caller must not apply the update. It is kept for [`Self::take_claimed_moves`], unless it is outdated.
    pub(crate) fn hold_move(&mut self, update: &Entry) -> Option<Identity> {
        let holder = self.holder(update.member.id())?.clone();
        if update.member.id().win_addr_conflict(&holder) {
            self.claimed_moves.push(update.clone());
        }
        Some(holder)
    }

    /// Takes the moves that must be checked.
    pub(crate) fn take_claimed_moves(&mut self) -> Vec<Entry> {
        std::mem::take(&mut self.claimed_moves)
    }

    /// Sets the members that may now change their address.
    pub(crate) fn set_released(&mut self, released: Vec<Identity>) {
        self.released = released;
    }

    /// Turns a death that another member reports into a suspicion, unless the member announced its leave.
    ///
    /// In SWIM a death is final. A member that was partitioned off has declared all others dead, and would spread that
    /// when it returns. So a reported death is checked before it is believed.
    pub(crate) fn downgrade_death(&mut self, reported: Member<Identity>) -> Member<Identity> {
        let who = reported.id();
        let announced = matches!(self.intent_for(who), Some(Intent::Leaving | Intent::Left));
        if reported.state() != State::Down || announced || self.living.get(&who.id) != Some(who) {
            return reported;
        }
        let suspect = Member::new(who.clone(), reported.incarnation(), State::Suspect);
        self.reported_deaths
            .push((reported.id().clone(), reported.incarnation()));
        suspect
    }

    /// Takes the reported deaths that must be checked.
    pub(crate) fn take_reported_deaths(&mut self) -> Vec<(Identity, Incarnation)> {
        std::mem::take(&mut self.reported_deaths)
    }

    /// Removes the metadata of unknown members. Intents are kept for longer, so that a removed member does not reappear
    /// through a node that still knows it.
    pub(crate) fn prune(&mut self, intent_retention: Duration, is_known: impl Fn(Uuid) -> bool) {
        let own = self.own;
        let now = self.now;
        let keep = |id: Uuid, at: Duration, retention: Duration| {
            id == own || is_known(id) || now.saturating_sub(at) < retention
        };
        self.records
            .retain(|id, stamped| keep(*id, stamped.at, ORPHAN_RETENTION));
        self.noticed
            .retain(|id, stamped| keep(*id, stamped.at, ORPHAN_RETENTION));
        self.intents
            .retain(|id, stamped| keep(*id, stamped.at, intent_retention));
        self.tags.prune();
    }

    /// Removes all metadata of a member at once.
    pub(crate) fn forget(&mut self, id: Uuid) {
        self.records.remove(&id);
        self.noticed.remove(&id);
        self.intents.remove(&id);
    }

    fn stamp<T>(&self, value: T) -> Stamped<T> {
        Stamped {
            value,
            at: self.now,
        }
    }

    fn store_record(&mut self, id: Uuid, mut record: Record) {
        self.tags.intern(&mut record.tags);
        if self
            .noticed
            .get(&id)
            .is_some_and(|noticed| noticed.value <= record.order())
        {
            self.noticed.remove(&id);
        }
        let stamped = self.stamp(record);
        self.records.insert(id, stamped);
        self.touched.push(id);
    }

    fn store_intent(&mut self, id: Uuid, generation: u64, intent: Intent) {
        let stamped = self.stamp((generation, intent));
        self.intents.insert(id, stamped);
        self.touched.push(id);
    }
}

/// Metadata shared by the driver and foca's broadcast handler. Both run on the driver's task, so the lock is never
/// contended. It must not be held while foca is called.
#[derive(Clone)]
pub(crate) struct SharedMetadata(Arc<Mutex<MemberMetadata>>);

impl SharedMetadata {
    /// Shares the metadata.
    pub(crate) fn new(metadata: MemberMetadata) -> Self {
        Self(Arc::new(Mutex::new(metadata)))
    }

    /// Locks the metadata.
    pub(crate) fn lock(&self) -> MutexGuard<'_, MemberMetadata> {
        self.0.lock()
    }
}

/// Identifies an item among those that foca is still broadcasting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Key {
    /// A record or the notice of one.
    Record(Uuid),
    /// An intent.
    Intent(Uuid),
    /// A user event.
    User(Uuid),
}

impl Invalidates for Key {
    /// Only new items are added, so a later one always replaces an earlier one.
    fn invalidates(&self, other: &Self) -> bool {
        self == other
    }
}

impl BroadcastHandler<Identity> for SharedMetadata {
    type Key = Key;
    type Error = DecodeError;

    /// Merges a received item. An item without a sender comes from this node, which already knows it.
    fn receive_item(
        &mut self,
        data: &[u8],
        sender: Option<&Identity>,
    ) -> Result<Option<Key>, DecodeError> {
        let Some(item) = Item::decode(data)? else {
            return Ok(None);
        };
        let mut metadata = self.lock();
        let (new, key) = match item {
            // A coordinate is meant only for the node that sent the probe, so it is not broadcast further.
            Item::Coordinate(coordinate) => {
                if let Some(sender) = sender {
                    metadata.probes.learn_coordinate(sender.id, coordinate);
                }
                return Ok(None);
            }
            Item::Record(id, record) => (
                sender.is_none() || metadata.learn_record(id, record),
                Key::Record(id),
            ),
            Item::Notice(id, generation, version) => (
                sender.is_none() || metadata.learn_notice(id, generation, version),
                Key::Record(id),
            ),
            Item::Intent(id, generation, intent) => (
                sender.is_none() || metadata.learn_intent(id, generation, intent),
                Key::Intent(id),
            ),
            Item::User(event) => {
                let id = event.id;
                (
                    sender.is_none() || metadata.user.learn(event),
                    Key::User(id),
                )
            }
        };
        Ok(new.then_some(key))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Tags;
    use super::*;

    const OWN: Uuid = Uuid::from_u128(1);
    const OTHER: Uuid = Uuid::from_u128(2);

    fn record(generation: u64, version: u64) -> Record {
        Record {
            generation,
            version,
            tags: Tags::from([("v".to_owned(), version.to_string())]),
        }
    }

    fn identity(generation: u64) -> Identity {
        Identity::new(OTHER, "B", "127.0.0.2:8301".parse().unwrap(), generation)
    }

    #[test]
    fn older_record_does_not_replace_a_newer_one() {
        let mut metadata = MemberMetadata::new(OWN);
        assert!(metadata.learn_record(OTHER, record(2, 0)));
        assert!(!metadata.learn_record(OTHER, record(1, 9)));
        assert!(!metadata.learn_record(OTHER, record(2, 0)));
        assert!(metadata.learn_record(OTHER, record(2, 1)));
        assert_eq!(metadata.record(OTHER), Some(&record(2, 1)));
    }

    #[test]
    fn leave_intent_does_not_apply_to_a_later_generation_of_the_member() {
        let mut metadata = MemberMetadata::new(OWN);
        assert!(metadata.learn_intent(OTHER, 5, Intent::Left));
        assert!(
            !metadata.learn_intent(OTHER, 5, Intent::Leaving),
            "the weaker intent arrived late"
        );
        assert_eq!(metadata.intent_for(&identity(5)), Some(Intent::Left));
        assert_eq!(metadata.intent_for(&identity(6)), None, "it has returned");
    }

    #[test]
    fn gossip_that_contradicts_this_nodes_own_state_is_refuted_instead_of_merged() {
        let mut metadata = MemberMetadata::new(OWN);
        metadata.set_own_record(record(3, 0));
        assert!(!metadata.learn_intent(OWN, 3, Intent::Forced));
        assert_eq!(metadata.intent(OWN), None);
        assert!(!metadata.learn_record(OWN, record(4, 0)));
        assert_eq!(metadata.record(OWN), Some(&record(3, 0)));
        assert_eq!(metadata.take_claim(), Some(4));
        assert_eq!(metadata.take_claim(), None);
        metadata.set_own_intent(3, Intent::Left);
        metadata.learn_intent(OWN, 3, Intent::Left);
        assert_eq!(metadata.take_claim(), None, "an echo is no claim");
    }

    #[test]
    fn announced_member_metadata_is_requested_until_it_arrives() {
        let mut metadata = MemberMetadata::new(OWN);
        assert!(metadata.wants_record(&identity(1)), "nothing is known");
        metadata.learn_record(OTHER, record(1, 0));
        assert!(!metadata.wants_record(&identity(1)));
        assert!(metadata.wants_record(&identity(2)), "a new generation");
        assert!(metadata.learn_notice(OTHER, 1, 4));
        assert!(metadata.wants_record(&identity(1)));
        metadata.learn_record(OTHER, record(1, 4));
        assert!(!metadata.wants_record(&identity(1)));
        assert!(!metadata.learn_notice(OTHER, 1, 4));
    }

    #[test]
    fn live_member_that_another_node_reports_as_dead_is_only_suspected() {
        let mut metadata = MemberMetadata::new(OWN);
        let b = identity(5);
        let dead = |who: &Identity| Member::new(who.clone(), 3, State::Down);
        assert_eq!(
            metadata.downgrade_death(dead(&b)),
            dead(&b),
            "not known as alive"
        );
        metadata.set_living(&b);
        let downgraded = metadata.downgrade_death(dead(&b));
        assert_eq!(downgraded, Member::new(b.clone(), 3, State::Suspect));
        assert_eq!(metadata.take_reported_deaths(), [(b.clone(), 3)]);
        let earlier = identity(4);
        assert_eq!(metadata.downgrade_death(dead(&earlier)), dead(&earlier));
        metadata.learn_intent(OTHER, 5, Intent::Forced);
        assert_ne!(
            metadata.downgrade_death(dead(&b)),
            dead(&b),
            "the member did not announce it"
        );
        metadata.learn_intent(OTHER, 5, Intent::Left);
        assert_eq!(
            metadata.downgrade_death(dead(&b)),
            dead(&b),
            "the member announced it"
        );
    }

    #[test]
    fn metadata_of_unknown_members_expires() {
        let mut metadata = MemberMetadata::new(OWN);
        metadata.set_own_record(record(1, 0));
        metadata.learn_record(OTHER, record(1, 0));
        metadata.learn_intent(OTHER, 1, Intent::Forgotten);
        metadata.set_now(ORPHAN_RETENTION);
        metadata.prune(ORPHAN_RETENTION * 2, |_| false);
        assert_eq!(metadata.record(OTHER), None);
        assert!(metadata.intent(OTHER).is_some());
        assert!(metadata.record(OWN).is_some());
        metadata.set_now(ORPHAN_RETENTION * 2);
        metadata.prune(ORPHAN_RETENTION * 2, |_| false);
        assert!(metadata.intent(OTHER).is_none());
    }
}
