//! The resources of one type: which versions a proxy should have, which it has, and which it has rejected.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Rejection;
use crate::discovery::DeltaDiscoveryRequest;
use crate::encode::{Kind, Resource};

/// Sentinel version: the proxy may have the resource, but it must be sent again.
const OUTDATED: u128 = 0;

/// Sentinel version: the proxy was told that the resource does not exist.
const ABSENT: u128 = 1;

#[derive(Default)]
pub(super) struct Subscription {
    /// Whether the proxy has sent a request for this type.
    pub(super) is_started: bool,
    is_wildcard: bool,
    /// Whether the proxy has had a response, on this stream or an earlier one.
    pub(super) is_answered: bool,
    slots: BTreeMap<Arc<str>, Slot>,
    /// True if there is certainly nothing to send or remove. Most changes affect only one resource type, and this flag allows
    /// skipping the other types.
    is_settled: bool,
    in_flight: Option<Batch>,
    /// The generation of the oldest change in the in-flight response; 0 if that response has no resources.
    in_flight_since: u64,
}

/// The cluster changes that the proxy has not replied to yet. A resource that may refer to clusters waits for these changes. It
/// does not wait for changes that are newer than its own, so that a constantly changing cluster cannot block it.
pub(super) struct Backlog {
    /// The generation of the oldest of these changes.
    oldest: Option<u64>,
    /// Whether any of these clusters may be entirely new to the proxy.
    has_new: bool,
}

/// The content of a response.
pub(super) struct Batch {
    pub(super) nonce: u64,
    pub(super) resources: Vec<Arc<Resource>>,
    pub(super) removed: Vec<Arc<str>>,
}

/// The state of one resource name.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) wanted: Option<Arc<Resource>>,
    /// The version that was sent last, or that the proxy has from an earlier stream.
    sent: Option<u128>,
    pub(super) is_subscribed: bool,
    trouble: Option<Trouble>,
    /// The generation of the last change of `wanted`.
    changed: u64,
    /// The generation of the oldest change that the proxy has not received. Only meaningful if the proxy is behind.
    behind_since: u64,
    /// Whether the proxy holds a version of this cluster that an earlier stream sent. This stream does not know the members or
    /// endpoints of that version. So the first update of the cluster counts as the oldest pending change, and all dependent
    /// resources wait until the proxy has received it.
    is_inherited: bool,
    /// Whether the proxy may hold a version of this resource that refers to removed clusters. That can happen if the resource was
    /// unwanted for a while, or comes from an earlier stream.
    pub(super) is_stale: bool,
    /// Whether the proxy has accepted some version on this stream.
    is_accepted: bool,
    /// For a secret with a fallback, the version that the proxy last accepted. After a rejection, this version is tried before
    /// the fallback.
    last_good: Option<Arc<Resource>>,
}

/// The rejection state of the wanted version of a resource.
#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    /// The proxy rejected a response that contained this resource and others, so this resource may be the cause.
    Suspected,
    /// The resource was rejected, and its fallback is sent instead.
    Replaced,
    /// The resource was rejected, and it has no fallback or that was rejected too.
    Rejected,
    /// The resource was rejected, and is being resent.
    Retried,
}

impl Backlog {
    /// A backlog that blocks every resource.
    pub(super) const EVERYTHING: Self = Self {
        oldest: Some(0),
        has_new: true,
    };

    pub(super) fn is_empty(&self) -> bool {
        self.oldest.is_none()
    }

    /// Whether all changes in the backlog are newer than the slot's last change. Resources from an earlier stream count as
    /// changed in generation 1.
    pub(super) fn follows(&self, slot: &Slot) -> bool {
        self.oldest
            .is_none_or(|oldest| slot.changed.max(1) < oldest)
    }

    /// Whether a resource may be sent despite this backlog. A resource that keeps changing waits for the backlog only once. After
    /// that, it only waits for clusters that are new to the proxy.
    pub(super) fn admits(&self, slot: &Slot) -> bool {
        self.follows(slot) || !self.has_new && self.oldest > Some(slot.behind_since)
    }
}

impl Slot {
    pub(super) fn want(&mut self, resource: Arc<Resource>, generation: u64) {
        match &self.wanted {
            Some(old) if resource.is_placeholder && !old.is_placeholder => return,
            Some(old)
                if old.version == resource.version
                    && old.is_placeholder == resource.is_placeholder => {}
            old => {
                let is_same = old
                    .as_ref()
                    .is_some_and(|old| old.version == resource.version);
                self.record_change(generation);
                if !is_same {
                    self.trouble = None;
                }
            }
        }
        self.wanted = Some(resource);
    }

    pub(super) fn unwant(&mut self, generation: u64) {
        if self.wanted.is_some() {
            self.record_change(generation);
        }
        self.wanted = None;
        self.trouble = None;
        self.is_stale = true;
    }

    fn record_change(&mut self, generation: u64) {
        let is_behind = match self.wanted {
            Some(_) => self.unsent().is_some() || self.trouble == Some(Trouble::Rejected),
            None => self.is_sent(),
        };
        if !is_behind && !self.is_inherited {
            self.behind_since = generation;
        }
        self.changed = generation;
    }

    /// Marks the resource for resending, if it has been sent.
    pub(super) fn outdate(&mut self) {
        self.sent = self.sent.and(Some(OUTDATED));
    }

    fn retry(&mut self) {
        if self.trouble == Some(Trouble::Rejected) {
            self.trouble = Some(Trouble::Retried);
        }
    }

    /// Whether the proxy may have some version of the resource.
    pub(super) fn is_sent(&self) -> bool {
        self.sent.is_some_and(|version| version != ABSENT)
    }

    /// Whether the resource must be sent in a response of its own, so that its rejection does not block other resources.
    pub(super) fn is_troubled(&self) -> bool {
        self.trouble.is_some()
    }

    fn is_rejected(&self) -> bool {
        self.trouble
            .is_some_and(|trouble| trouble != Trouble::Suspected)
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.trouble == Some(Trouble::Replaced)
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.wanted.is_some() || self.sent.is_some() || self.is_subscribed
    }

    /// The version to send to the proxy, or `None` if there is nothing to send.
    fn unsent(&self) -> Option<&Arc<Resource>> {
        let wanted = self.wanted.as_ref()?;
        let wanted = match self.trouble {
            None | Some(Trouble::Suspected | Trouble::Retried) => wanted,
            Some(Trouble::Replaced) => self.last_good.as_ref().or(wanted.fallback.as_ref())?,
            Some(Trouble::Rejected) => return None,
        };
        let has_it = |sent: u128| sent == wanted.version || wanted.is_placeholder;
        (!self.sent.is_some_and(has_it)).then_some(wanted)
    }
}

impl Subscription {
    pub(super) fn slots(&self) -> &BTreeMap<Arc<str>, Slot> {
        &self.slots
    }

    pub(super) fn slots_mut(&mut self) -> &mut BTreeMap<Arc<str>, Slot> {
        self.is_settled = false;
        &mut self.slots
    }

    /// Updates `is_settled`.
    pub(super) fn settle(&mut self) {
        let is_settled = self.unsent().next().is_none() && self.unwanted().next().is_none();
        self.is_settled = is_settled;
    }

    /// The subscribed slots that may be unsent or unwanted.
    fn unsettled(&self) -> impl Iterator<Item = (&Arc<str>, &Slot)> {
        let slots = (!self.is_settled).then(|| self.subscribed());
        slots.into_iter().flatten()
    }

    /// The slots that the proxy has subscribed to.
    fn subscribed(&self) -> impl Iterator<Item = (&Arc<str>, &Slot)> {
        let slots = self.slots.iter();
        slots.filter(|(_, slot)| self.is_wildcard || slot.is_subscribed)
    }

    /// The resources that the proxy has subscribed to, and lacks in their current version.
    pub(super) fn unsent(&self) -> impl Iterator<Item = (&Slot, &Arc<Resource>)> {
        (self.unsettled()).filter_map(|(_, slot)| Some((slot, slot.unsent()?)))
    }

    /// The names to report as removed. For a wildcard subscription, these are the resources that are no longer wanted. For other
    /// subscriptions, they are the subscribed names that do not exist.
    pub(super) fn unwanted(&self) -> impl Iterator<Item = &Arc<str>> {
        let unwanted = self.unsettled().filter(|(_, slot)| slot.wanted.is_none());
        let due = unwanted.filter(|(_, slot)| slot.sent.is_some() == self.is_wildcard);
        due.map(|(name, _)| name)
    }

    /// The backlog made of the in-flight response and the relevant unsent resources.
    pub(super) fn backlog(&self, is_relevant: impl Fn(&Resource) -> bool) -> Backlog {
        let unsent = || {
            self.unsent()
                .filter(|(_, resource)| is_relevant(resource))
                .map(|(slot, _)| slot)
        };
        let in_flight = self.in_flight.iter().flat_map(|batch| &batch.resources);
        let mut in_flight = in_flight.map(|resource| self.slots.get(&resource.name));
        let since = self.is_in_flight().then_some(self.in_flight_since);
        Backlog {
            oldest: unsent().map(|slot| slot.behind_since).chain(since).min(),
            has_new: unsent().any(|slot| !slot.is_accepted)
                || in_flight.any(|slot| slot.is_none_or(|slot| !slot.is_accepted)),
        }
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether the first response is still due. It is sent even if it is empty, because a proxy does not finish starting without
    /// it.
    pub(super) fn awaits_first_response(&self) -> bool {
        self.is_wildcard && !self.is_answered
    }

    /// Whether the proxy has replied to everything that it has subscribed to.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_in_flight() && !self.awaits_first_response() && self.unsent().next().is_none()
    }

    /// Whether the proxy runs the wanted version, or the fallback, of everything that it has subscribed to.
    pub(super) fn is_applied(&self) -> bool {
        self.is_idle() && !self.keeps_old_version()
    }

    /// Whether the proxy has rejected something that no fallback has replaced.
    pub(super) fn keeps_old_version(&self) -> bool {
        let mut troubles = self.subscribed().filter_map(|(_, slot)| slot.trouble);
        troubles.any(|trouble| matches!(trouble, Trouble::Rejected | Trouble::Retried))
    }

    /// Whether the proxy has rejected the wanted version of something that it has subscribed to.
    pub(super) fn has_rejection(&self) -> bool {
        self.subscribed().any(|(_, slot)| slot.is_rejected())
    }

    pub(super) fn is_rejected(&self, name: &str) -> bool {
        let slot = self.slots.get(name);
        slot.is_some_and(|slot| slot.is_rejected() && (self.is_wildcard || slot.is_subscribed))
    }

    /// Sends rejected resources again, unless a fallback has replaced them.
    pub(super) fn retry(&mut self) {
        self.slots_mut().values_mut().for_each(Slot::retry);
    }

    /// Resends the resources that were replaced by their fallback. Waits until the proxy has replied to everything, because Envoy
    /// would accept a repeat of its most recent secret without validating it.
    pub(super) fn retry_replaced(&mut self) {
        if self.is_idle() {
            let replaced = self
                .slots_mut()
                .values_mut()
                .filter(|slot| slot.is_replaced());
            replaced.for_each(|slot| slot.trouble = Some(Trouble::Retried));
        }
    }

    pub(super) fn slot(&mut self, name: &str) -> &mut Slot {
        self.slots_mut().entry(name.into()).or_default()
    }

    /// Records a response.
    pub(super) fn send(&mut self, batch: Batch) {
        let since = batch.resources.iter().map(|resource| {
            let slot = self.slot(&resource.name);
            slot.sent = Some(resource.version);
            slot.is_inherited = false;
            slot.is_stale = false;
            slot.behind_since
        });
        self.in_flight_since = since.min().unwrap_or(0);
        for name in &batch.removed {
            self.slot(name).sent = (!self.is_wildcard).then_some(ABSENT);
        }
        if !batch.removed.is_empty() {
            self.slots.retain(|_, slot| slot.is_in_use());
        }
        self.is_answered = true;
        self.in_flight = Some(batch);
    }

    /// Records a request. Returns a rejection once the rejected resource has been identified.
    pub(super) fn receive(
        &mut self,
        kind: Kind,
        request: &DeltaDiscoveryRequest,
    ) -> Option<Rejection> {
        // A plain acknowledgement keeps the subscription settled. Any other request may require a response.
        self.is_settled &= self.is_started
            && request.error_detail.is_none()
            && request.resource_names_subscribe.is_empty();
        let nonce = request.response_nonce.parse().ok();
        let replied = self.in_flight.take_if(|batch| Some(batch.nonce) == nonce);
        if let (Some(batch), None) = (&replied, &request.error_detail) {
            self.accept(batch);
        }
        let rejection = (replied.zip(request.error_detail.as_ref()))
            .and_then(|(batch, error)| self.reject(kind, &batch, &error.message));

        for name in &request.resource_names_unsubscribe {
            let slot = self.slot(name);
            slot.is_subscribed = false;
            slot.sent = None;
            if !slot.is_in_use() {
                self.slots.remove(name.as_str());
            }
        }
        let names = &request.resource_names_subscribe;
        for name in names {
            let slot = self.slot(name);
            slot.is_subscribed = true;
            slot.sent = None;
            // Resend a resource when the proxy subscribes to it again, even if the proxy has rejected it before.
            slot.retry();
        }

        let is_first = !std::mem::replace(&mut self.is_started, true);
        if matches!(kind, Kind::Cluster | Kind::Listener) {
            self.is_wildcard |= is_first && names.is_empty();
            self.is_wildcard |= names.iter().any(|name| name == "*");
        }
        if is_first {
            self.is_answered = !request.initial_resource_versions.is_empty();
            for (name, version) in &request.initial_resource_versions {
                let slot = self.slot(name);
                if kind == Kind::Cluster {
                    slot.is_inherited = true;
                    slot.behind_since = 0;
                }
                slot.is_stale = true;
                slot.sent = Some(match kind {
                    // Always resend endpoints, because the proxy may have a cluster that is waiting for them.
                    Kind::Endpoints => OUTDATED,
                    _ => u128::from_str_radix(version, 16).unwrap_or(OUTDATED),
                });
            }
        }
        rejection
    }

    fn accept(&mut self, batch: &Batch) {
        for resource in &batch.resources {
            if let Some(slot) = self.slots.get_mut(&resource.name) {
                slot.is_accepted = true;
                if resource.kind == Kind::Secret && resource.fallback.is_some() {
                    slot.last_good = Some(resource.clone());
                }
                let is_wanted = slot
                    .wanted
                    .as_ref()
                    .is_some_and(|wanted| wanted.version == resource.version);
                slot.trouble
                    .take_if(|trouble| is_wanted && *trouble == Trouble::Retried);
            }
        }
    }

    /// Records a rejected response. Envoy may have applied all, some or none of it.
    fn reject(&mut self, kind: Kind, batch: &Batch, message: &str) -> Option<Rejection> {
        let Batch { resources, .. } = batch;
        // Resend the removals, unless the rejected response contained only removals.
        if !resources.is_empty() {
            for name in &batch.removed {
                if self.is_wildcard {
                    self.slot(name).sent = Some(OUTDATED);
                } else if let Some(slot) = self.slots.get_mut(name) {
                    slot.sent = None;
                }
            }
        }

        let mut has_fallback = false;
        for resource in resources {
            let Some(slot) = self.slots.get_mut(&resource.name) else {
                continue;
            };
            let is_current = |wanted: &Arc<Resource>| {
                let mut versions = [wanted].into_iter().chain(&wanted.fallback);
                versions.any(|candidate| candidate.version == resource.version)
            };
            slot.outdate();
            slot.behind_since = slot.behind_since.min(self.in_flight_since);
            slot.last_good
                .take_if(|good| good.version == resource.version);
            if slot.wanted.as_ref().is_some_and(is_current) {
                has_fallback = resource.fallback.is_some();
                slot.trouble = Some(match (resources.len(), has_fallback) {
                    (1, true) => Trouble::Replaced,
                    (1, false) => Trouble::Rejected,
                    _ => Trouble::Suspected,
                });
            }
        }

        (resources.len() < 2).then(|| Rejection {
            kind,
            name: (resources.first().map(|resource| resource.name.clone())).unwrap_or_default(),
            message: message.to_owned(),
            has_fallback,
        })
    }
}
