//! The watches that one xDS stream subscribes to, with the latest result of each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use jiff::Timestamp;

use super::read::{Observation, Topic};
use super::watches::{Audience, Subscriber, Subscription, Trouble, Watches};
use agent_acl::Permissions;
use agent_client::tls::pem;
use agent_xds::{Fact, Facts, Need};

/// The subscriptions of a stream.
pub(super) struct Inputs {
    watches: Arc<Watches>,
    pub(super) subscriber: Arc<Subscriber>,
    /// The permissions of the stream's token.
    permissions: Permissions,
    /// The secret of the token that registered a local proxy.
    registrant: Option<Arc<str>>,
    all: BTreeMap<Arc<Topic>, Input>,
    /// Whether any watch may have reported a problem (a `Trouble`).
    has_troubles: bool,
}

struct Input {
    subscription: Subscription,
    /// The subscription's version at the last refresh.
    version: u64,
    seen: Option<Arc<Observation>>,
    trouble: Option<Trouble>,
}

/// Changes since the last refresh.
#[derive(Default)]
pub(super) struct Changes {
    /// Whether the configuration must be built again.
    pub(super) config: bool,
    /// The watches of service instances whose changes affect only endpoints, so that no rebuild is needed.
    pub(super) endpoints: BTreeSet<Arc<Topic>>,
    /// Messages about data that ACLs have newly hidden.
    pub(super) hidden: Vec<Arc<str>>,
}

impl Inputs {
    pub(super) fn new(watches: Arc<Watches>, subscriber: Arc<Subscriber>) -> Self {
        Self {
            watches,
            subscriber,
            permissions: Permissions::Unresolved,
            registrant: None,
            all: BTreeMap::new(),
            has_troubles: false,
        }
    }

    pub(super) fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    /// Sets the stream's permissions and the registration token. Moves each subscription to the watch that these tokens may
    /// share. Returns whether any subscription changed.
    pub(super) fn set_tokens(
        &mut self,
        permissions: Permissions,
        registrant: Option<String>,
    ) -> bool {
        let is_same_registrant = self.registrant.as_deref() == registrant.as_deref();
        if !is_same_registrant {
            self.registrant = registrant.map(Arc::from);
        }
        let before = std::mem::replace(&mut self.permissions, permissions);
        if is_same_registrant && before.are_same_as(&self.permissions) {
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

    /// Watches a topic, unless it is already watched.
    pub(super) fn watch(&mut self, topic: Topic) {
        if !self.all.contains_key(&topic) {
            self.join(Arc::new(topic));
        }
    }

    /// Unsubscribes from the watches that the new configuration does not need. While that configuration is incomplete, watches
    /// that already have a result are kept, because the previous configuration may use them.
    pub(super) fn retain(&mut self, needs: &BTreeSet<Need>, is_complete: bool) {
        self.all.retain(|topic, input| match &**topic {
            Topic::Need(need) => needs.contains(need) || !is_complete && input.seen.is_some(),
            Topic::Registrations(_) | Topic::Grants => true,
        });
    }

    /// Fetches the latest result of each watch, and reports what changed.
    pub(super) fn refresh(&mut self) -> Changes {
        let mut changes = Changes::default();
        let mut has_arrived = false;
        let mut is_missing = false;
        self.has_troubles = false;

        for (topic, input) in &mut self.all {
            let version = std::mem::replace(&mut input.version, input.subscription.version());
            if version == input.version && input.seen.is_some() && input.trouble.is_none() {
                continue;
            }

            let (latest, trouble) = input.subscription.latest();
            if let Some(Trouble::SomeHidden(text) | Trouble::AllHidden(text)) = &trouble
                && trouble != input.trouble
            {
                changes.hidden.push(text.clone());
            }

            // A new subscriber ignores the watch's last result if the token that read it has since been refused.
            let is_stale =
                input.seen.is_none() && matches!(trouble, Some(Trouble::ReaderRefused(_)));
            self.has_troubles |= trouble.is_some();
            input.trouble = trouble;
            let latest = if is_stale { None } else { latest };
            let Some(latest) = latest else {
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

        // Rebuild only once, after all missing watch results have arrived.
        changes.config |= has_arrived && !is_missing;
        changes
    }

    /// The latest result of the watch on `topic`; `None` until its first read completes.
    pub(super) fn seen(&self, topic: &Topic) -> Option<&Observation> {
        self.all.get(topic)?.seen.as_deref()
    }

    /// The current problems of the watches.
    pub(super) fn troubles(&self) -> impl Iterator<Item = &Trouble> {
        let inputs = self.has_troubles.then(|| self.all.values());
        (inputs.into_iter().flatten()).filter_map(|input| input.trouble.as_ref())
    }

    /// Describes the input that an incomplete configuration is waiting for.
    pub(super) fn awaited(&self) -> String {
        let unread = self.all.iter().find(|(_, input)| input.seen.is_none());
        match unread {
            Some((topic, _)) => format!("the proxy's agent waits for {topic}"),
            None => "the agent cannot build the proxy's configuration".to_owned(),
        }
    }

    /// The earliest expiry time of the leaf certificates.
    pub(super) fn first_certificate_end(&self) -> Option<Timestamp> {
        let ends = self
            .all
            .values()
            .filter_map(|input| match input.seen.as_deref()? {
                Observation::Fact(Fact::Leaf { certificate, .. }) => {
                    pem::validity(certificate).ok()
                }
                _ => None,
            });
        Timestamp::from_second(ends.map(|validity| validity.ends).min()?).ok()
    }

    fn join(&mut self, topic: Arc<Topic>) {
        let audience = self.audience(&topic);
        let subscription = self.watches.subscribe(topic, audience, &self.subscriber);
        // Use the watch's copy of the topic, so that all its subscribers share one allocation.
        let topic = subscription.topic().clone();
        let input = Input {
            subscription,
            version: 0,
            seen: None,
            trouble: None,
        };
        self.all.insert(topic, input);
    }

    fn audience(&self, topic: &Topic) -> Audience {
        let node = &self.subscriber.node;
        if self
            .permissions
            .satisfy(|token| topic.is_whole_for(token, &node.config().datacenter))
        {
            return Audience::Shared;
        }
        let own: Arc<str> = node.secret().into();
        let registrant = self.registrant.clone().filter(|secret| *secret != own);
        Audience::Tokens { own, registrant }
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

/// A view of the inputs in which a pending watch result is reported as unavailable, so that a build does not wait for it.
pub(super) struct WithoutWaiting<'a>(pub(super) &'a Inputs);

impl Facts for WithoutWaiting<'_> {
    fn get(&self, need: &Need) -> Option<&Fact> {
        static MISSING: LazyLock<Fact> = LazyLock::new(|| Fact::Unavailable(String::new()));
        self.0.get(need).or(Some(&MISSING))
    }
}
