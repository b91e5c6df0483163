//! The driver's part of the TCP exchange: requests, responses, merging, and the periodic exchanges.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use foca::{Member, State};
use uuid::Uuid;

use super::super::codec::{Digest, Entry, Exchange, FrameKind, Item};
use super::super::conflicts::{Conflict, in_use};
use super::super::events::{collision, is_active};
use super::super::holder::{HAS_LEFT, OTHER_NODE};
use super::super::identity::Identity;
use super::super::record::Intent;
use super::super::settings::ALL_DATACENTERS;
use super::super::swim::{DEAD_RETENTION_MULT, Due, interval_factor};
use super::super::{JoinError, sync};
use super::{Command, Driver, ExchangePurpose, Phase, log_failure};

/// Pools larger than this exchange state less often, to limit the load. memberlist's threshold.
const SMALL_PUSH_PULL: usize = 32;
/// Fraction of `reconnect_timeout` between two searches for expired members.
const REAP_SHARE: u32 = 10;
/// Shortest and longest time between these searches.
const REAP_INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(30));
/// Longest time between attempts to fetch a missing record.
const FETCH_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Most new items of one exchange that are broadcast in datagrams. If there are more, as after a merge of two pools,
/// none is broadcast, and they spread by exchanges.
const NEW_ITEMS_MAX: usize = 16;

/// Why a message is not merged.
pub(crate) enum Refusal {
    /// The sender's pool has another cluster.
    Foreign {
        reason: String,
        /// That cluster, if this node could follow a restore to it.
        successor: Option<Uuid>,
    },
    /// Any other reason.
    Other(String),
}

impl Refusal {
    fn into_reason(self) -> String {
        let (Self::Foreign { reason, .. } | Self::Other(reason)) = self;
        reason
    }
}

impl Driver {
    pub(super) fn set_periodic_timers(&mut self) {
        // Random, so that members that started together do not all exchange at the same time.
        let spread = |driver: &Self, interval: Duration| {
            let millis = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
            Duration::from_millis(driver.env.random.below(millis.max(1)))
        };
        let half = self.settings.push_pull_interval / 2;
        let first_sync = half + spread(self, half);
        self.set_timer(first_sync, Due::PushPull);
        let reconnect = self.reconnect_interval();
        let first_reconnect = reconnect / 2 + spread(self, reconnect / 2);
        self.set_timer(first_reconnect, Due::Reconnect);
        self.set_timer(self.reap_interval(), Due::Reap);
    }

    fn reap_interval(&self) -> Duration {
        (self.settings.reconnect_timeout / REAP_SHARE).clamp(REAP_INTERVAL.0, REAP_INTERVAL.1)
    }

    /// Creates a request of this kind.
    pub(super) fn request(&self, kind: FrameKind, to: Option<Uuid>) -> Exchange {
        match kind {
            FrameKind::Join => self.introduction(to),
            FrameKind::Sync => self.full_state(to),
            _ => self.own_state(to),
        }
    }

    /// Message with this node's own entry.
    pub(super) fn own_state(&self, to: Option<Uuid>) -> Exchange {
        self.exchange_with(to, vec![self.own_entry()])
    }

    /// A join or its answer: the full state, and what this node knows about its cluster.
    fn introduction(&self, to: Option<Uuid>) -> Exchange {
        Exchange {
            // No release compares it in a join.
            digest: Some(Digest {
                states: 0,
                events: 0,
            }),
            summary: Some(self.summary()),
            ..self.full_state(to)
        }
    }

    /// Message with all members and user events.
    fn full_state(&self, to: Option<Uuid>) -> Exchange {
        self.known_state(to, true, true)
    }

    /// Message with all members, all user events, or both.
    pub(super) fn known_state(&self, to: Option<Uuid>, states: bool, events: bool) -> Exchange {
        let entries = if states { self.entries() } else { Vec::new() };
        let events = match events {
            true => self.metadata.lock().user.known().cloned().collect(),
            false => Vec::new(),
        };
        Exchange {
            events,
            ..self.exchange_with(to, entries)
        }
    }

    /// Message with these entries.
    pub(super) fn exchange_with(&self, to: Option<Uuid>, entries: Vec<Entry>) -> Exchange {
        Exchange {
            entries,
            event_clock: self.metadata.lock().user.clock(),
            ..Exchange::new(
                self.instance,
                self.identity.clone(),
                to,
                &self.settings.pool,
            )
        }
    }

    /// Everything known about all members, apart from those of other clusters.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let others = self
            .swim
            .iter_membership_state()
            .filter(|member| member.id().id != self.settings.id)
            .filter(|member| !self.metadata.lock().is_foreign(member.id()))
            .map(|member| self.entry(member.clone()));
        std::iter::once(self.own_entry()).chain(others).collect()
    }

    pub(super) fn own_entry(&self) -> Entry {
        let incarnation = self.incarnation.load(Ordering::Relaxed);
        self.entry(Member::new(
            self.identity.clone(),
            incarnation,
            State::Alive,
        ))
    }

    pub(super) fn entry(&self, member: Member<Identity>) -> Entry {
        let id = member.id().id;
        let down_for = match member.state() {
            State::Down => self.view.down_for(id, self.now()),
            State::Alive | State::Suspect => Duration::ZERO,
        };
        let metadata = self.metadata.lock();
        Entry {
            member,
            down_for,
            intent: metadata.intent(id),
            record: metadata.record(id).cloned(),
        }
    }

    /// Checks whether a message may be merged. Returns the reason if not; `Ok(false)` if it comes from this node
    /// itself.
    fn admit(&mut self, kind: FrameKind, theirs: &Exchange) -> Result<bool, Refusal> {
        let own = &self.identity;
        let hello = &theirs.hello;
        if hello.to.is_some_and(|to| to != own.id) {
            let reason = format!("{OTHER_NODE}: '{}', node {}", own.name, own.id);
            return Err(Refusal::Other(reason));
        }
        if hello.instance == self.instance {
            return Ok(false);
        }
        if let Some(reason) = self.settings.refusal_of(hello.identity.addr) {
            return Err(Refusal::Other(reason));
        }
        if hello.datacenter != self.settings.pool {
            let describe = |pool: &str| match pool {
                ALL_DATACENTERS => "in the WAN pool".to_owned(),
                datacenter => format!("in datacenter '{datacenter}'"),
            };
            return Err(Refusal::Other(format!(
                "'{}' at {} is {}, '{}' at {} {}",
                hello.identity.name,
                hello.identity.addr,
                describe(&hello.datacenter),
                own.name,
                own.addr,
                describe(&self.settings.pool),
            )));
        }
        if hello.identity.id == own.id {
            // Another member's probe of an address that this node has given up, and that still leads here.
            if theirs.entries.is_empty() && hello.identity.addr != own.addr {
                let reason = format!("{OTHER_NODE}: '{}' has moved to {}", own.name, own.addr);
                return Err(Refusal::Other(reason));
            }
            let reason = in_use(&hello.identity, own);
            // Without an entry it is another member's probe.
            if let Some(copy) = theirs.sender_entry() {
                let conflict = Conflict::duplicate(&hello.identity, copy.tags(), &reason);
                self.shared.conflicts.record(conflict);
            }
            return Err(Refusal::Other(reason));
        }
        if let Err(reason) = self.check_cluster(kind, theirs) {
            let successor = self.successor_in(theirs);
            return Err(Refusal::Foreign { reason, successor });
        }
        if kind == FrameKind::Join {
            let is_listed = |identity: &&Identity| {
                self.view
                    .member(identity.id)
                    .is_some_and(|member| is_active(member.status))
            };
            let ours: Vec<_> = self.view.alive().filter(is_listed).collect();
            let tags = theirs.sender_entry().map(Entry::tags).unwrap_or_default();
            let reason = collision(&ours, &hello.identity, &theirs.entries);
            if let Some(reason) = reason.or_else(|| self.reserved_name(&hello.identity, &tags)) {
                return Err(Refusal::Other(reason));
            }
        }
        Ok(true)
    }

    /// Answers a request that came over TCP.
    pub(super) fn answer(
        &mut self,
        kind: FrameKind,
        request: Exchange,
    ) -> Result<Exchange, String> {
        if self.phase == Phase::Left {
            return Err(HAS_LEFT.to_owned());
        }
        let to = Some(request.hello.identity.id);
        match self.admit(kind, &request) {
            Ok(true) => self.merge(kind, &request),
            Ok(false) => {}
            // A sender that has a summary finds out the same from the answer, and so can report it, too.
            Err(Refusal::Foreign { .. }) if request.summary.is_some() => {
                return Ok(self.introduction(to));
            }
            Err(refusal) => {
                let reason = refusal.into_reason();
                if kind == FrameKind::Join {
                    tracing::warn!(target: "serf", "refused a join: {reason}");
                } else {
                    tracing::debug!(target: "serf", "refused an exchange: {reason}");
                }
                return Err(reason);
            }
        }
        // Merging may have changed the state of the pool and of this node.
        self.refresh();
        if self.refute() || self.swim.identity() != &self.identity {
            self.adopt_identity();
        }
        Ok(match (kind, request.digest) {
            (FrameKind::Sync, Some(digest)) => self.differing_state(to, digest),
            (FrameKind::Join | FrameKind::Sync, _) => self.request(kind, to),
            (FrameKind::Fetch, _) => self.own_state(to),
            _ => self.exchange_with(to, Vec::new()),
        })
    }

    /// Merges the response to a join.
    pub(super) fn joined(&mut self, answer: Exchange) -> Result<(), Refusal> {
        match self.admit(FrameKind::Join, &answer) {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(refusal) => {
                if matches!(refusal, Refusal::Foreign { .. }) {
                    self.shun(&answer);
                }
                return Err(refusal);
            }
        }
        self.metadata.lock().user.ignore_before(answer.event_clock);
        self.merge(FrameKind::Join, &answer);
        let announced = self.swim.announce(answer.hello.identity, &mut self.outbox);
        log_failure("announcement", announced);
        self.refresh();
        Ok(())
    }

    /// Merges the state of another member, as far as it is newer.
    pub(super) fn merge(&mut self, kind: FrameKind, theirs: &Exchange) {
        self.adopt_cluster_of(theirs);
        let entries = theirs.entries.iter();
        let entries = entries.filter(|entry| self.settings.allows(entry.member.id().addr));
        let entries = entries.filter(|entry| self.metadata.lock().hold_move(entry).is_none());
        let entries: Vec<&Entry> = entries.collect();
        let sender = &theirs.hello.identity;
        // A node that knew no other member learns the whole pool here. Broadcasting that would cause a flood.
        let was_alone = self.swim.num_members() == 0;
        let mut new_items: Vec<Item> = Vec::new();
        {
            let mut metadata = self.metadata.lock();
            for entry in &entries {
                let who = entry.member.id();
                if who.id == self.settings.id
                    && *who != self.identity
                    && who.generation >= self.identity.generation
                {
                    // An earlier generation that this node does not remember, or a copy of this node.
                    metadata.claim(who.generation);
                }
                new_items.extend(metadata.learn_entry(entry));
            }
            metadata.user.witness(theirs.event_clock);
            for event in &theirs.events {
                if metadata.user.learn(event.clone()) {
                    new_items.push(Item::User(event.clone()));
                }
            }
        }
        let replaced: Vec<Identity> = self
            .view
            .alive()
            .filter(|old| {
                // Same name and address with another node id: the old node cannot be running.
                kind == FrameKind::Join
                    && old.id != sender.id
                    && old.id != self.settings.id
                    && old.addr == sender.addr
                    && old.folded_name() == sender.folded_name()
            })
            .cloned()
            .collect();
        let updates = entries
            .iter()
            .map(|entry| &entry.member)
            .filter(|member| {
                // foca would list earlier generations of this node as dead members.
                member.id().id != self.settings.id || *member.id() == self.identity
            })
            .map(|member| self.metadata.lock().downgrade_death(member.clone()))
            .chain(replaced.into_iter().map(Member::down));
        let applied = (self.swim).apply_many(updates, !was_alone, &mut self.outbox);
        log_failure("merge", applied);
        self.apply_notifications();
        self.merge_dead_members(&entries);
        self.revive(&theirs.entries);
        let anything_new = !new_items.is_empty() || self.swim.updates_backlog() > 0;
        if new_items.len() <= NEW_ITEMS_MAX && !was_alone {
            for item in new_items {
                self.broadcast(item);
            }
        }
        if anything_new {
            self.gossip();
        }
    }

    /// Adds members that are dead already, for which foca sends no notification.
    fn merge_dead_members(&mut self, entries: &[&Entry]) {
        let now = self.now();
        for entry in entries {
            let who = entry.member.id();
            let forgotten = self.metadata.lock().intent_for(who) == Some(Intent::Forgotten);
            if entry.member.state() == State::Down
                && who.id != self.settings.id
                && entry.down_for < self.settings.reconnect_timeout
                && !forgotten
            {
                self.view.learn_down(who, entry.down_for, now);
                self.touched.insert(who.id);
            }
        }
    }

    /// Starts an exchange with a member.
    pub(super) fn start_exchange(
        &mut self,
        with: &Identity,
        kind: FrameKind,
        purpose: ExchangePurpose,
    ) {
        let request = self.request(kind, Some(with.id));
        self.send_request(request, with.addr, kind, purpose);
    }

    /// Sends a request to a member.
    pub(super) fn send_request(
        &mut self,
        request: Exchange,
        addr: SocketAddr,
        kind: FrameKind,
        purpose: ExchangePurpose,
    ) {
        let (env, requests) = (self.env.clone(), self.requests_in.clone());
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move {
            let result = sync::exchange(&env, &shared, addr, kind, &request).await;
            let _ = requests.send(Command::Exchanged { purpose, result }).await;
        });
    }

    /// Handles the end of an exchange that this node started.
    pub(super) fn exchanged(
        &mut self,
        purpose: ExchangePurpose,
        result: Result<Exchange, JoinError>,
    ) {
        if self.phase == Phase::Left {
            return;
        }
        let (failure, digest) = match result {
            Ok(answer) if matches!(purpose, ExchangePurpose::Confront) => {
                // The conflict is recorded, and nothing else is wanted.
                if self.check_cluster(FrameKind::Join, &answer).is_err() {
                    // Looking for it again would renew the alarm, and no setting could end that.
                    self.known_servers.forget(answer.hello.identity.id);
                    self.known_members.remove(&answer.hello.identity.id);
                    self.schedule_snapshot();
                }
                return;
            }
            Ok(answer) => {
                match self.admit(FrameKind::Sync, &answer) {
                    Ok(true) => {
                        // A node that has met nobody since its start is a new member, as after a join.
                        if self.swim.iter_membership_state().next().is_none() {
                            self.metadata.lock().user.ignore_before(answer.event_clock);
                        }
                        self.merge(FrameKind::Sync, &answer);
                    }
                    Ok(false) => {}
                    Err(refusal) => {
                        let reason = refusal.into_reason();
                        tracing::debug!(target: "serf", "refused the answer to an exchange: {reason}");
                    }
                }
                (None, answer.digest)
            }
            Err(e) => {
                tracing::debug!(target: "serf", "exchange failed: purpose={purpose:?} error={e}");
                (Some(e), None)
            }
        };
        match purpose {
            ExchangePurpose::Routine | ExchangePurpose::Confront => {}
            ExchangePurpose::Compare { with } if failure.is_none() => self.compared(&with, digest),
            ExchangePurpose::Compare { .. } => {}
            ExchangePurpose::Reconnect(target) => {
                if let Some(error) = &failure {
                    self.reconnect_failed(target, error);
                }
            }
            ExchangePurpose::Fetch { id, attempt } => self.fetched(id, attempt),
            ExchangePurpose::SuspectCheck(check) => self.checked(check, failure.as_ref()),
        }
    }

    pub(super) fn push_pull(&mut self) {
        let factor = interval_factor(self.sized_for, SMALL_PUSH_PULL);
        let interval = self.settings.push_pull_interval;
        self.set_timer(interval.saturating_mul(factor), Due::PushPull);
        if let Some(with) = self.random_member(None) {
            self.compare(with);
        }
    }

    /// Exchanges the full state with a random living member.
    pub(super) fn sync(&mut self) {
        if let Some(with) = self.random_member(None) {
            self.start_exchange(&with, FrameKind::Sync, ExchangePurpose::Routine);
        }
    }

    /// A random living member other than `except`. `None` after this node has left.
    fn random_member(&self, except: Option<Uuid>) -> Option<Identity> {
        if self.phase == Phase::Left {
            return None;
        }
        let others = self.live_members().filter(|other| Some(other.id) != except);
        let others: Vec<_> = others.collect();
        let index = self.random_index(others.len())?;
        Some(others[index].clone())
    }

    /// Removes members that have been down for too long.
    pub(super) fn reap(&mut self) {
        self.set_timer(self.reap_interval(), Due::Reap);
        let limit = self.settings.reconnect_timeout;
        for who in self.view.expired(limit, self.now()) {
            self.view.forget(who.id);
            self.touched.insert(who.id);
        }
        let view = &self.view;
        self.metadata
            .lock()
            .prune(limit.saturating_mul(DEAD_RETENTION_MULT), |id| {
                view.swim_state(id).is_some()
            });
    }

    fn record_is_missing(&self, id: Uuid) -> bool {
        self.view
            .swim_state(id)
            .is_some_and(|(who, up)| up && self.metadata.lock().wants_record(who))
    }

    /// Schedules the fetch of a missing record. Usually it arrives by gossip before that.
    pub(super) fn fetch_soon(&mut self, id: Uuid) {
        if self.fetching.insert(id) {
            let millis = u64::try_from(self.settings.gossip_interval.as_millis()).unwrap_or(200);
            let after = Duration::from_millis(millis / 4 + self.env.random.below(millis / 2 + 1));
            self.set_timer(after, Due::Fetch { id, attempt: 0 });
        }
    }

    /// Fetches a record from its member, and at every second attempt from another member.
    pub(super) fn fetch(&mut self, id: Uuid, attempt: u32) {
        if !self.record_is_missing(id) || self.phase == Phase::Left {
            self.fetching.remove(&id);
            return;
        }
        if attempt % 2 == 1 && self.fetching_all {
            // One response brings all missing records. It is large in a pool of a thousand members, so only one is
            // requested at a time.
            self.set_timer(self.fetch_pause(attempt), Due::Fetch { id, attempt });
            return;
        }
        let purpose = ExchangePurpose::Fetch { id, attempt };
        if attempt % 2 == 1
            && let Some(who) = self.random_member(Some(id))
        {
            self.fetching_all = true;
            self.send_request(
                self.digest_request(who.id),
                who.addr,
                FrameKind::Sync,
                purpose,
            );
        } else if let Some((who, _)) = self.view.swim_state(id) {
            let who = who.clone();
            self.start_exchange(&who, FrameKind::Fetch, purpose);
        }
    }

    /// Handles the end of a fetch.
    fn fetched(&mut self, id: Uuid, attempt: u32) {
        self.fetching.remove(&id);
        if attempt % 2 == 1 {
            self.fetching_all = false;
        }
        self.refresh();
        if self.record_is_missing(id) {
            self.fetching.insert(id);
            let pause = self.fetch_pause(attempt);
            let attempt = attempt.saturating_add(1);
            self.set_timer(pause, Due::Fetch { id, attempt });
        }
    }

    /// Time until the next attempt to fetch a record.
    fn fetch_pause(&self, attempt: u32) -> Duration {
        let base = self.settings.gossip_interval;
        (base.saturating_mul(1 << attempt.min(10))).min(FETCH_PAUSE_MAX)
    }

    /// Living members other than this one.
    pub(super) fn live_members(&self) -> impl Iterator<Item = &Identity> {
        self.view
            .alive()
            .filter(|identity| identity.id != self.settings.id)
            .filter(|identity| {
                self.view
                    .member(identity.id)
                    .is_none_or(|member| is_active(member.status))
            })
    }
}
