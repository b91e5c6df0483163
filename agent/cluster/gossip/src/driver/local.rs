//! This node's own state: its tags and intents, and refuting wrong statements about it.

use std::time::Duration;

use tokio::time::Instant;

use super::super::Tags;
use super::super::affiliation::{MEMBER_OF, cluster_of};
use super::super::codec::{ITEM_MAX, Item, tags_fit};
use super::super::identity::Identity;
use super::super::record::{Intent, Record};
use super::super::swim::Due;
use super::super::user::UserEvent;
use super::{Driver, Phase, log_failure};

/// Number of times within [`FLAPPING_PERIOD`] that this node may be declared dead before an error is logged.
const FLAPPING: usize = 5;
/// The period in which the deaths of this node are counted for [`FLAPPING`].
const FLAPPING_PERIOD: Duration = Duration::from_secs(60);

impl Driver {
    /// Refutes wrong statements about this node by starting a new generation. Returns whether there were any.
    pub(super) fn refute(&mut self) -> bool {
        let Some(claimed) = self.metadata.lock().take_claim() else {
            return false;
        };
        let generation = self.swim.identity().generation;
        if self.phase != Phase::Running || claimed < generation || claimed == u64::MAX {
            return false;
        }
        let identity = self.swim.identity().with_generation(claimed + 1);
        let result = self.swim.change_identity(identity, &mut self.outbox);
        log_failure("change of identity", result);
        true
    }

    /// Handles foca's notification that this node was declared dead and continues with a new identity.
    pub(super) fn on_rejoin(&mut self, who: &Identity) {
        tracing::warn!(
            target: "serf",
            "this node was declared dead by other members, rejoining: generation={}", who.generation,
        );
        let now = Instant::now();
        self.rejoins.retain(|at| now - *at < FLAPPING_PERIOD);
        self.rejoins.push(now);
        if self.rejoins.len() == FLAPPING {
            tracing::error!(
                target: "serf",
                "this node is declared dead repeatedly: another one may be using its node id {}, \
                 or datagrams do not reach it at {}", who.id, who.addr,
            );
        }
    }

    /// Announces the identity that foca has chosen.
    pub(super) fn adopt_identity(&mut self) {
        self.identity = self.swim.identity().clone();
        let now = self.now();
        self.view.up(&self.identity, now);
        let intent = match self.phase {
            Phase::Running => None,
            Phase::Leaving => Some(Intent::Leaving),
            Phase::Departing | Phase::Left => Some(Intent::Left),
        };
        if let Some(intent) = intent {
            self.announce_intent(intent);
        }
        let tags = self.own_tags();
        self.write_own_record(tags);
        self.gossip();
        self.schedule_snapshot();
        // Also sync over TCP: these datagrams may be lost, and foca waits until another member uses the new identity.
        self.set_timer(Duration::ZERO, Due::Sync);
    }

    pub(super) fn update_tags(&mut self, change: impl FnOnce(&mut Tags)) {
        let before = self.own_tags();
        let mut tags = before.clone();
        change(&mut tags);
        if !tags_fit(&tags) {
            tracing::error!(target: "serf", "the tags are too large and were not updated");
            return;
        }

        if let Some(cluster) = cluster_of(&before)
            && cluster_of(&tags).is_none()
        {
            tags.insert(MEMBER_OF, cluster.to_string());
        }
        self.replace_tags(tags);
    }

    /// Announces `tags`. Unlike [`Self::update_tags`], this can take this node out of its cluster.
    pub(super) fn replace_tags(&mut self, tags: Tags) {
        let before = self.own_tags();
        if tags == before {
            return;
        }
        if cluster_of(&tags) != cluster_of(&before) {
            // This node's cluster has changed, so recheck which members belong to a different cluster.
            let known = self.swim.iter_membership_state();
            self.touched.extend(known.map(|member| member.id().id));
        }
        self.write_own_record(tags);
        self.gossip();
    }

    pub(super) fn own_tags(&self) -> Tags {
        let metadata = self.metadata.lock();
        metadata
            .record(self.settings.id)
            .map(|record| record.tags.clone())
            .unwrap_or_default()
    }

    /// Writes a new version of this node's record and broadcasts it.
    pub(super) fn write_own_record(&mut self, tags: Tags) {
        let id = self.settings.id;
        let generation = self.identity.generation;
        let record = {
            let mut metadata = self.metadata.lock();
            let version = match metadata.record(id) {
                Some(old) if old.generation == generation => old.version + 1,
                _ => 0,
            };
            let record = Record {
                generation,
                version,
                tags,
            };
            metadata.set_own_record(record.clone());
            record
        };
        self.broadcast(Item::Record(id, record));
    }

    /// Broadcasts an intent of this node.
    pub(super) fn announce_intent(&mut self, intent: Intent) {
        let id = self.settings.id;
        let generation = self.identity.generation;
        self.metadata.lock().set_own_intent(generation, intent);
        self.broadcast(Item::Intent(id, generation, intent));
    }

    /// Sends a user event to all members, including this one.
    pub(super) fn fire_event(&mut self, event: UserEvent) {
        let event = self.metadata.lock().user.fire(event);
        self.broadcast(Item::User(event));
        self.gossip();
    }

    /// Adds an item to foca's outgoing messages. For a record that is too large, only its version is sent.
    pub(super) fn broadcast(&mut self, item: Item) {
        let mut bytes = item.encode();
        if bytes.len() > ITEM_MAX
            && let Item::Record(id, record) = &item
        {
            bytes = Item::Notice(*id, record.generation, record.version).encode();
        }
        log_failure("broadcast", self.swim.add_broadcast(&bytes));
    }

    /// Sends waiting updates to a few members at once, ahead of the next gossip round.
    pub(super) fn gossip(&mut self) {
        log_failure("gossip", self.swim.gossip(&mut self.outbox));
    }
}
