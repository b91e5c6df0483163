//! The watches of one stream, and what it has seen of each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use super::read::{Observation, Topic};
use super::watches::{Audience, Subscriber, Subscription, Watches};
use agent_acl::SharedResolvedToken;
use agent_xds::{Fact, Facts, Need};

/// The subscriptions of a stream.
pub(super) struct Inputs {
    watches: Arc<Watches>,
    pub(super) subscriber: Arc<Subscriber>,
    /// The permissions of the stream's token; `None` without ACLs.
    holder: Option<SharedResolvedToken>,
    all: BTreeMap<Arc<Topic>, Input>,
}

struct Input {
    subscription: Subscription,
    seen: Option<Arc<Observation>>,
}

/// What has changed since the last look.
#[derive(Default)]
pub(super) struct Changes {
    /// Whether the configuration must be built again.
    pub(super) config: bool,
    /// Instances of which only the endpoints differ.
    pub(super) endpoints: BTreeSet<Arc<Topic>>,
}

impl Inputs {
    pub(super) fn new(watches: Arc<Watches>, subscriber: Arc<Subscriber>) -> Self {
        Self {
            watches,
            subscriber,
            holder: None,
            all: BTreeMap::new(),
        }
    }

    /// Moves to the watches that these permissions allow. Returns whether one has changed.
    pub(super) fn set_holder(&mut self, holder: Option<SharedResolvedToken>) -> bool {
        let before = std::mem::replace(&mut self.holder, holder);
        let is_same =
            |now: &SharedResolvedToken| before.is_some_and(|old| old.has_permissions_of(now));
        if self.holder.as_ref().is_none_or(is_same) {
            return false;
        }
        let moved = self
            .all
            .iter()
            .filter(|(topic, input)| *input.subscription.audience() != self.audience(topic));
        let moved: Vec<Arc<Topic>> = moved.map(|(topic, _)| topic.clone()).collect();
        moved.iter().for_each(|topic| self.join(topic.clone()));
        !moved.is_empty()
    }

    /// Watches a topic, unless that is done already.
    pub(super) fn watch(&mut self, topic: Topic) {
        if !self.all.contains_key(&topic) {
            self.join(Arc::new(topic));
        }
    }

    /// Stops watching the needs that a configuration has not asked for. While that is incomplete, those with an answer
    /// stay, because the last one may use them.
    pub(super) fn retain(&mut self, needs: &BTreeSet<Need>, is_complete: bool) {
        self.all.retain(|topic, input| match &**topic {
            Topic::Need(need) => needs.contains(need) || !is_complete && input.seen.is_some(),
            Topic::Registrations(_) | Topic::Grants => true,
        });
    }

    /// Takes the latest observations.
    pub(super) fn refresh(&mut self) -> Changes {
        let mut changes = Changes::default();
        let (mut has_arrived, mut is_missing) = (false, false);
        for (topic, input) in &mut self.all {
            let Some(latest) = input.subscription.latest() else {
                is_missing |= matches!(**topic, Topic::Need(_));
                continue;
            };
            if input
                .seen
                .as_ref()
                .is_some_and(|seen| Arc::ptr_eq(seen, &latest))
            {
                continue;
            }
            match (input.seen.as_deref(), &*latest) {
                (Some(Observation::Fact(old)), Observation::Fact(new))
                    if !old.changes_config(new) =>
                {
                    changes.endpoints.insert(topic.clone());
                }
                (Some(_), Observation::Fact(_)) => changes.config = true,
                (None, Observation::Fact(_)) => has_arrived = true,
                (
                    _,
                    Observation::Registrations(_) | Observation::Grants(_) | Observation::NoLeader,
                ) => {}
            }
            input.seen = Some(latest);
        }
        // One attempt for all that the last one has missed.
        changes.config |= has_arrived && !is_missing;
        changes
    }

    /// The last observation of a topic; `None` while it is being read.
    pub(super) fn seen(&self, topic: &Topic) -> Option<&Observation> {
        self.all.get(topic)?.seen.as_deref()
    }

    fn join(&mut self, topic: Arc<Topic>) {
        let audience = self.audience(&topic);
        let subscription = self.watches.subscribe(topic, audience, &self.subscriber);
        // The watch's own copy of the topic is shared by all its subscribers.
        let (topic, seen) = (subscription.topic().clone(), None);
        self.all.insert(topic, Input { subscription, seen });
    }

    fn audience(&self, topic: &Topic) -> Audience {
        let node = &self.subscriber.node;
        match &self.holder {
            Some(holder) if !topic.is_whole_for(holder, &node.config().datacenter) => {
                Audience::Token(node.secret().into())
            }
            _ => Audience::Shared,
        }
    }
}

impl Facts for Inputs {
    fn get(&self, need: &Need) -> Option<&Fact> {
        match self.seen(&Topic::Need(need.clone()))? {
            Observation::Fact(fact) => Some(fact),
            Observation::Registrations(_) | Observation::Grants(_) | Observation::NoLeader => None,
        }
    }
}

/// The inputs, with the facts that are still being read as unavailable.
pub(super) struct WithoutWaiting<'a>(pub(super) &'a Inputs);

impl Facts for WithoutWaiting<'_> {
    fn get(&self, need: &Need) -> Option<&Fact> {
        static MISSING: LazyLock<Fact> = LazyLock::new(|| Fact::Unavailable(String::new()));
        self.0.get(need).or(Some(&MISSING))
    }
}
