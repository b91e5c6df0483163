//! The driver's part of the TCP exchange: requests, responses, merging, and the periodic exchanges.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use foca::{Member, State};
use uuid::Uuid;

use super::super::affiliation::is_server;
use super::super::codec::{Entry, Exchange, FrameKind, Item};
use super::super::conflicts::Conflict;
use super::super::events::{collision, is_active};
use super::super::identity::Identity;
use super::super::pages::Paging;
use super::super::record::Intent;
use super::super::refusal::{Refusal, in_use};
use super::super::swim::Due;
use super::super::{JoinError, sync};
use super::{Command, Driver, ExchangePurpose, Phase, log_failure};
use agent_env::with_jitter;

/// Maximum number of new items of one exchange that are broadcast in datagrams. If there are more, as after a merge of two pools,
/// none is broadcast, and they spread through exchanges instead.
const NEW_ITEMS_MAX: usize = 16;

impl Driver {
    pub(super) fn set_periodic_timers(&mut self) {
        // Random, so that members that started together do not all exchange at the same time.
        let first_sync = with_jitter(self.settings.push_pull_interval / 2, &*self.env.random);
        self.set_timer(first_sync, Due::PushPull);
        let first_reconnect = with_jitter(self.reconnect_interval() / 2, &*self.env.random);
        self.set_timer(first_reconnect, Due::Reconnect);
        self.set_timer(self.reap_interval(), Due::Reap);
    }

    /// Creates a request of this kind.
    pub(super) fn request(&self, kind: FrameKind, to: Option<Uuid>) -> Exchange {
        match kind {
            // A server's join sends the full list, because it may be the first contact between two large pools, and all their
            // member names must be checked for collisions. A client's join cannot be that.
            FrameKind::Join if to.is_none() && is_server(&self.settings.tags) => {
                self.introduction(to).with_paging(Paging::Offer)
            }
            FrameKind::Join => self.short_introduction(to),
            _ => self.own_state(to),
        }
    }

    /// Message with this node's own entry.
    pub(super) fn own_state(&self, to: Option<Uuid>) -> Exchange {
        self.exchange_with(to, vec![self.own_entry()])
    }

    /// Builds a join request or its answer: the full state, and a summary of this node's cluster.
    fn introduction(&self, to: Option<Uuid>) -> Exchange {
        self.with_summary(self.full_state(to))
    }

    /// Like [`Self::introduction`], but in a large pool it carries only the servers and a sample of the other members. The
    /// receiver then fetches the rest from one of those members.
    fn short_introduction(&self, to: Option<Uuid>) -> Exchange {
        if !self.is_large() {
            return self.introduction(to).with_paging(Paging::Offer);
        }
        // Include the receiver's own entry, so that it learns, for example, that it was declared dead.
        let servers = self.view.list().servers().iter().map(|server| server.id);
        let ids: Vec<Uuid> = servers.chain(to).collect();
        let is_named = |member: &&Member<Identity>| ids.contains(&member.id().id);
        let others = ids.iter().filter(|id| **id != self.settings.id).count();
        let named = self.swim.iter_membership_state().filter(is_named);
        let named = named
            .filter(|member| member.id().id != self.settings.id)
            .take(others);
        let sample = self.shuffled_states().take(self.settings.sample_size());
        let members = named.chain(sample.filter(|member| !is_named(member)));
        let entries = members.map(|member| self.entry(member.clone()));
        let message = Exchange {
            entries: std::iter::once(self.own_entry()).chain(entries).collect(),
            ..self.known_state(to, false, true)
        };
        self.with_summary(message).with_paging(Paging::Partial)
    }

    fn with_summary(&self, message: Exchange) -> Exchange {
        Exchange {
            // The wire format allows a summary only after a digest, so send a placeholder. The digest of a join is never
            // compared.
            digest: Some(Default::default()),
            summary: Some(self.summary()),
            ..message
        }
    }

    /// Message with this node's own entry, and with what it knows about the receiver.
    pub(super) fn mutual_state(&self, to: Uuid) -> Exchange {
        let mut members = self.swim.iter_membership_state();
        let theirs = members.find(|member| member.id().id == to);
        let theirs = theirs.map(|member| self.entry(member.clone()));
        let entries = std::iter::once(self.own_entry()).chain(theirs).collect();
        self.exchange_with(Some(to), entries)
    }

    /// Message with all members and user events.
    fn full_state(&self, to: Option<Uuid>) -> Exchange {
        self.known_state(to, true, true)
    }

    /// Message with all members, all user events, or both.
    pub(super) fn known_state(&self, to: Option<Uuid>, states: bool, events: bool) -> Exchange {
        let entries = if states { self.entries() } else { Vec::new() };
        let events = if events {
            self.metadata.lock().user.known().cloned().collect()
        } else {
            Vec::new()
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
            return Err(Refusal::OtherNode { own: own.clone() });
        }
        if hello.instance == self.instance {
            return Ok(false);
        }
        self.shared.check_address(hello.identity.addr)?;

        if hello.datacenter != self.settings.pool {
            return Err(Refusal::OtherPool {
                sender: hello.identity.clone(),
                sender_pool: hello.datacenter.clone(),
                own: own.clone(),
                own_pool: self.settings.pool.clone(),
            });
        }

        if hello.identity.id == own.id {
            // This is another member probing this node's former address, which still reaches this node.
            if theirs.entries.is_empty() && hello.identity.addr != own.addr {
                return Err(Refusal::Moved { own: own.clone() });
            }
            let refusal = in_use(&hello.identity, own);
            // A request without the sender's entry is another member's probe, not a duplicate.
            if let Some(copy) = theirs.sender_entry() {
                let conflict =
                    Conflict::duplicate(&hello.identity, copy.tags(), &refusal.to_string());
                self.shared.conflicts.record(conflict);
            }
            return Err(refusal);
        }

        self.check_cluster(kind, theirs)?;

        if kind == FrameKind::Join {
            let tags = theirs.sender_entry().map(Entry::tags).unwrap_or_default();
            let living_named = |name: &str| self.view.living_named(name);
            let refusal = collision(living_named, &hello.identity, &theirs.entries);
            if let Some(refusal) = refusal.or_else(|| self.reserved_name(&hello.identity, &tags)) {
                if crate::affiliation::is_server(&tags) {
                    self.shared.conflicts.record_refused_server(crate::Member {
                        name: hello.identity.name.to_string(),
                        id: hello.identity.id,
                        addr: hello.identity.addr,
                        generation: hello.identity.generation,
                        status: crate::Status::Alive,
                        tags,
                    });
                }
                return Err(refusal);
            }
        }
        Ok(true)
    }

    /// Answers a request that came over TCP.
    pub(super) fn answer(
        &mut self,
        kind: FrameKind,
        request: Exchange,
    ) -> Result<Exchange, Refusal> {
        if self.phase == Phase::Left {
            return Err(Refusal::HasLeft);
        }
        let to = Some(request.hello.identity.id);
        match self.admit(kind, &request) {
            Ok(true) => self.merge(kind, &request),
            Ok(false) => {}
            // Answer anyway: the sender detects the same conflict from the answer, and can then report it too.
            Err(Refusal::Foreign { .. }) if kind == FrameKind::Join => {
                return Ok(self.short_introduction(to));
            }
            Err(refusal) => {
                if kind == FrameKind::Join {
                    tracing::warn!(target: "serf", "refused a join: {refusal}");
                } else {
                    tracing::debug!(target: "serf", "refused an exchange: {refusal}");
                }
                return Err(refusal);
            }
        }
        // Merging may have changed the state of the pool and of this node.
        self.refresh();
        if self.refute() || self.swim.identity() != &self.identity {
            self.adopt_identity();
        }
        Ok(match (kind, request.digest) {
            (FrameKind::Sync, Some(digest)) => self.differing_state(&request, digest),
            (FrameKind::Sync, None) => self.full_state(to),
            (FrameKind::Join, _) => self.short_introduction(to),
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
        // If this node has met no other member since its start, it is new and ignores earlier user events, no matter which side
        // started the exchange.
        if self.swim.iter_membership_state().next().is_none() {
            self.metadata.lock().user.ignore_before(theirs.event_clock);
        }
        self.adopt_cluster_of(theirs);

        let entries = theirs.entries.iter();
        let entries = entries.filter(|entry| self.settings.allows(entry.member.id().addr));
        let is_full = self.is_full();
        let entries = entries.filter(|entry| {
            let is_unknown = || self.view.swim_state(entry.member.id().id).is_none();
            !(is_full && entry.member.state() == State::Down && is_unknown())
        });
        let entries = entries.filter(|entry| self.metadata.lock().hold_move(entry).is_none());
        let entries: Vec<&Entry> = entries.collect();

        let sender = &theirs.hello.identity;
        // A node that knew no other member learns the whole pool here. Broadcasting that would cause a flood.
        let was_alone = self.swim.num_members() == 0;
        if kind == FrameKind::Join && theirs.paging == Some(Paging::Partial) {
            self.complete_list();
        }
        let is_large = self.is_large();
        // Likewise, do not broadcast more changes than datagrams can carry. Comparisons spread those changes instead.
        let is_flood = is_large && (entries.len() > NEW_ITEMS_MAX || self.overload() > 0);
        let is_news = !was_alone && !is_flood;
        let mut new_items: Vec<Item> = Vec::new();

        {
            let mut metadata = self.metadata.lock();
            for entry in &entries {
                let who = entry.member.id();
                if who.id == self.settings.id
                    && *who != self.identity
                    && who.generation >= self.identity.generation
                {
                    // The entry is either an earlier generation that this node has forgotten, or a copy of this node. Both must
                    // be refuted.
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

        let mut updates = self.updates_in(&entries);
        if kind == FrameKind::Join {
            // If a listed member has the sender's name and address but another node id, that member can no longer be running.
            let replaced = self.view.living_named(&sender.name).filter(|old| {
                old.addr == sender.addr && old.id != sender.id && old.id != self.settings.id
            });
            updates.extend(replaced.cloned().map(Member::down));
        }

        let applied = (self.swim).apply_many(updates.into_iter(), is_news, &mut self.outbox);
        log_failure("merge", applied);
        self.count_changes(new_items.len().max(self.outbox.notifications.len()));
        self.apply_notifications();
        self.merge_dead_members(&entries);
        self.revive(&theirs.entries);

        let anything_new = !new_items.is_empty() || self.swim.updates_backlog() > 0;
        if new_items.len() <= NEW_ITEMS_MAX && is_news {
            for item in new_items {
                self.broadcast(item);
            }
        }
        if anything_new && !is_large {
            self.gossip();
        }
    }

    /// The updates for foca in these entries.
    fn updates_in(&self, entries: &[&Entry]) -> Vec<Member<Identity>> {
        // Filter out known entries first: foca scans its whole list for each update, and most entries of a full list change
        // nothing.
        let mut known = BTreeMap::new();
        if entries.len() > self.settings.page_size() + 1 {
            let members = self.swim.iter_membership_state();
            known.extend(members.map(|member| (member.id().id, member)));
        }
        let members = entries.iter().map(|entry| &entry.member);
        members
            .filter(|member| known.get(&member.id().id) != Some(member))
            // Skip earlier generations of this node, because foca would list them as dead members.
            .filter(|member| member.id().id != self.settings.id || *member.id() == self.identity)
            .map(|member| self.metadata.lock().downgrade_death(member.clone()))
            .collect()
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

    /// Starts an exchange of the full state with a member. In a large pool, the two exchange only their own entries.
    pub(super) fn start_sync(&mut self, id: Uuid, addr: SocketAddr, purpose: ExchangePurpose) {
        let (kind, request) = if self.is_large() {
            (FrameKind::Fetch, self.mutual_state(id))
        } else {
            (FrameKind::Sync, self.full_state(Some(id)))
        };
        self.send_request(request, addr, kind, purpose);
    }

    /// Sends a request to a member.
    pub(super) fn send_request(
        &mut self,
        request: Exchange,
        addr: SocketAddr,
        kind: FrameKind,
        purpose: ExchangePurpose,
    ) {
        let env = self.env.clone();
        let requests = self.requests_in.clone();
        let shared = Arc::clone(&self.shared);
        self.spawn(async move {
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
        let result = match result {
            Ok(answer) if matches!(purpose, ExchangePurpose::Confront) => {
                // The exchange only serves to record the conflict, so nothing is merged.
                if self.check_cluster(FrameKind::Join, &answer).is_err() {
                    // Forget the server. Otherwise each reconnect would raise the alarm again, and no setting could stop that.
                    self.known_servers.forget(answer.hello.identity.id);
                    self.known_members.remove(&answer.hello.identity.id);
                    self.schedule_snapshot();
                }
                return;
            }
            Ok(answer) => {
                match self.admit(FrameKind::Sync, &answer) {
                    Ok(true) => self.merge(FrameKind::Sync, &answer),
                    Ok(false) => {}
                    Err(refusal) => {
                        tracing::debug!(target: "serf", "refused the answer to an exchange: {refusal}");
                    }
                }
                Ok(answer)
            }
            Err(e) => {
                tracing::debug!(target: "serf", "exchange failed: purpose={purpose:?} error={e}");
                Err(e)
            }
        };

        match (purpose, result) {
            (ExchangePurpose::Routine | ExchangePurpose::Confront, _) => {}
            (ExchangePurpose::Compare { with, sent }, Ok(answer)) => {
                self.compared(with, sent, &answer);
            }
            (ExchangePurpose::Compare { .. }, Err(_)) if self.is_large() => self.compare_soon(),
            (ExchangePurpose::Compare { .. }, Err(_)) => {}
            (ExchangePurpose::Page { with, number }, result) => {
                self.paged(with, number, result.as_ref().ok());
            }
            (ExchangePurpose::Reconnect(_), Ok(answer)) => self.reconnected(answer.hello.identity),
            (ExchangePurpose::Reconnect(target), Err(e)) => self.reconnect_failed(target, &e),
            (ExchangePurpose::Fetch { id, attempt }, result) => {
                if result.is_ok_and(|answer| answer.paging == Some(Paging::Partial)) {
                    self.complete_list();
                }
                self.fetched(id, attempt);
            }
            (ExchangePurpose::SuspectCheck(check), result) => {
                self.checked(check, result.as_ref().err());
            }
        }
    }

    /// Exchanges the full state with a random living member.
    pub(super) fn sync(&mut self) {
        if let Some(with) = self.random_member(None) {
            self.start_sync(with.id, with.addr, ExchangePurpose::Routine);
        }
        if self.is_large() {
            self.compare_soon();
        }
    }

    /// A random living member other than `except`. `None` after this node has left.
    pub(super) fn random_member(&self, except: Option<Uuid>) -> Option<Identity> {
        let mut others = self.shuffled_members();
        others.find(|other| Some(other.id) != except).cloned()
    }

    /// The other live members, starting at a random position of foca's shuffled list. Empty after this node has left.
    pub(super) fn shuffled_members(&self) -> impl Iterator<Item = &Identity> {
        self.shuffled_states().map(Member::id)
    }

    fn shuffled_states(&self) -> impl Iterator<Item = &Member<Identity>> {
        let all = || self.swim.iter_membership_state();
        let first = self.random_index(all().len()).unwrap_or(0);
        let members = all().skip(first).chain(all().take(first));
        let living = members.filter(|member| member.state() != State::Down);
        living.filter(|member| self.phase != Phase::Left && self.is_other_active(member.id().id))
    }

    /// Whether a member that SWIM considers alive is not this node, and has not left.
    pub(super) fn is_other_active(&self, id: Uuid) -> bool {
        let listed = self.view.member(id);
        id != self.settings.id && listed.is_none_or(|member| is_active(member.status))
    }
}
