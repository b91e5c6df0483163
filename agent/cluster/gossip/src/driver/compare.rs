//! Compares the state of two members by digest. Most of the time their state is the same and need not be sent. If it differs,
//! members of a small pool send their whole state, and members of a large pool send only the differing entries (`pages`).

use std::collections::BTreeSet;
use std::time::Duration;

use foca::Member;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use uuid::Uuid;

use super::super::affiliation::is_server;
use super::super::codec::{Digest, Entry, Exchange, FrameKind};
use super::super::identity::Identity;
use super::super::pages::{Hashed, Page, Paging};
use super::super::record::{Intent, Record};
use super::super::swim::{Due, Size, interval_factor};
use super::super::tags::Tags;
use super::{Driver, ExchangePurpose};

/// Pools larger than this exchange state less often, to limit the load. memberlist's threshold.
const SMALL_PUSH_PULL: usize = 32;

/// Approximate factor by which each round of comparisons multiplies the number of members that know of a change.
const SPREAD_PER_ROUND: usize = 3;

/// Threshold for a mass failure. If more than one member dies per this many live members, updates in datagrams no longer reach
/// all members.
const LIVING_PER_DEATH: usize = 8;

/// Maximum number of pages in one comparison: several times as many as the largest pool needs.
const PAGES_MAX: u32 = 1024;

/// State of the extra comparisons, which run in addition to the periodic ones.
#[derive(Default)]
pub(super) struct Comparisons {
    /// When the next extra comparison is due.
    due: Option<Instant>,
    /// Whether a paged comparison is in progress.
    is_paging: bool,
    /// Whether this node has received only part of a large member list, and has completed no comparison since.
    pub(super) has_partial_list: bool,
    /// Number of changes learnt from exchanges since the last comparison began.
    changes: usize,
    /// Number of members that have failed or left since the last comparison began.
    deaths: usize,
    /// Number of comparisons that follow the one that is due, even if they find no changes.
    rounds_left: u32,
}

impl Driver {
    /// The periodic comparison.
    pub(super) fn push_pull(&mut self) {
        let factor = interval_factor(self.sized_for.members, SMALL_PUSH_PULL);
        let interval = self.settings.push_pull_interval;
        self.set_timer(interval.saturating_mul(factor), Due::PushPull);
        if let Some(with) = self.random_member(None) {
            self.compare(with);
        }
    }

    /// Schedules a comparison, because more is changing than datagrams can carry.
    pub(super) fn compare_soon(&mut self) {
        if self.comparisons.due.is_none() {
            let shortest = self.settings.push_pull_interval / 6;
            self.compare_after(agent_env::with_jitter(shortest, &*self.env.random));
        }
    }

    /// Schedules a comparison to fetch the rest of the member list, after a message that carried only a part of it.
    pub(super) fn complete_list(&mut self) {
        if self.is_large() {
            return self.compare_soon();
        }
        self.comparisons.has_partial_list = true;
        self.compare_after(Duration::ZERO);
    }

    /// Counts the changes learnt from an exchange. Many changes suggest that more are missing, and trigger further comparisons.
    pub(super) fn count_changes(&mut self, changes: usize) {
        self.comparisons.changes += changes;
        if self.is_large() && self.comparisons.changes > self.settings.sample_size() {
            self.compare_in_rounds();
        }
    }

    /// Schedules comparisons if this node may have missed updates. Under overload each update is retransmitted less often, and
    /// when many members die at once, many transmissions go to dead members.
    pub(super) fn compare_if_news_is_lost(&mut self, size: Size) {
        self.comparisons.deaths += self.sized_for.members.saturating_sub(size.members);
        let tolerated = (size.members / LIVING_PER_DEATH).max(self.settings.sample_size());
        if size.overload > 0 || self.comparisons.deaths > tolerated {
            self.comparisons.deaths = 0;
            self.compare_in_rounds();
        }
    }

    /// Schedules as many comparisons as one change needs to reach all members. The last changes may be known to only a few
    /// members, so a round without changes does not prove convergence.
    fn compare_in_rounds(&mut self) {
        let members = self.swim.iter_membership_state().len();
        self.comparisons.rounds_left = members.max(1).ilog(SPREAD_PER_ROUND);
        self.compare_soon();
    }

    fn compare_after(&mut self, pause: Duration) {
        let at = Instant::now() + pause;
        self.comparisons.due = Some(at);
        self.timers.set(at, Due::Compare(at));
    }

    /// Whether a comparison is due or in progress, apart from the periodic ones.
    pub(super) fn is_comparing(&self) -> bool {
        self.comparisons.due.is_some() || self.comparisons.is_paging
    }

    /// Starts the comparison that was scheduled for `at`, unless another one has replaced it.
    pub(super) fn compare_as_scheduled(&mut self, at: Instant) {
        if self.comparisons.due.take_if(|due| *due == at).is_none() {
            return;
        }
        if self.comparisons.is_paging {
            return self.compare_soon();
        }
        if let Some(left) = self.comparisons.rounds_left.checked_sub(1) {
            self.comparisons.rounds_left = left;
            self.compare_soon();
        }
        // Prefer clients as the source of a whole member list. Otherwise the load on the servers would grow quadratically when
        // many agents start at once. Servers also compare with each other, because each knows best which members have joined
        // through it.
        let wants_server = is_server(&self.settings.tags)
            && !self.comparisons.has_partial_list
            && self.env.random.below(2) == 0;
        let is_listed_server = |who: &Identity| self.is_server(who.id);
        let preferred = if wants_server {
            self.shuffled_members().find(|who| is_listed_server(who))
        } else {
            self.shuffled_members().find(|who| !is_listed_server(who))
        };
        if let Some(with) = preferred.cloned().or_else(|| self.random_member(None)) {
            self.compare(with);
        }
    }

    /// Compares the state with that of `with`. If it differs, both send the differing part.
    pub(super) fn compare(&mut self, with: Identity) {
        self.comparisons.changes = 0;
        self.comparisons.deaths = 0;
        let sent = self.digest();
        let addr = with.addr;
        let request = self.request_with(sent, with.id);
        let purpose = ExchangePurpose::Compare { with, sent };
        self.send_request(request, addr, FrameKind::Sync, purpose);
    }

    /// A request whose response holds only the parts that differ from this node's state.
    pub(super) fn digest_request(&self, with: Uuid) -> Exchange {
        self.request_with(self.digest(), with)
    }

    fn request_with(&self, digest: Digest, with: Uuid) -> Exchange {
        let request = Exchange {
            digest: Some(digest),
            ..self.own_state(Some(with))
        };
        request.with_paging(Paging::Offer)
    }

    /// The response to a member whose state has the digest `theirs`.
    pub(super) fn differing_state(&self, request: &Exchange, theirs: Digest) -> Exchange {
        let to = Some(request.hello.identity.id);
        if let Some(Paging::Page(page)) = &request.paging {
            let members = self.members_between(page.first, page.last);
            let (mut page, ids) = page.respond(self.hashes(&members), self.settings.page_size());
            let own = self.own_hash();
            page.hashes.retain(|hash| *hash != own);
            let response = self.exchange_with(to, self.entries_of(members, ids));
            return response.with_paging(Paging::Page(page));
        }

        let own = self.digest();
        let states = theirs.states != own.states;
        let events = theirs.events != own.events;
        let is_partial = states && self.has_large_list();
        let response = Exchange {
            digest: Some(own),
            ..self.known_state(to, states && !is_partial, events)
        };
        response.with_paging(if is_partial {
            Paging::Partial
        } else {
            Paging::Offer
        })
    }

    /// Handles the response to a comparison, after it has been merged. If the digests still differ, `with` lacks something, so
    /// this node pushes its state.
    pub(super) fn compared(&mut self, with: Identity, sent: Digest, response: &Exchange) {
        let Some(theirs) = response.digest else {
            return;
        };

        let differs = theirs.states != sent.states;
        let needs_pages =
            response.paging == Some(Paging::Partial) || (differs && self.has_large_list());
        let states = differs && !needs_pages && theirs.states != self.digest().states;
        let events = theirs.events != self.event_digest();

        if states || events {
            let rest = self.known_state(Some(with.id), states, events);
            self.send_request(rest, with.addr, FrameKind::Push, ExchangePurpose::Routine);
        }

        if !needs_pages {
            // The other member may still be fetching the list itself, and then cannot complete this node's list. So try again.
            if self.comparisons.has_partial_list && !self.has_large_list() && differs {
                self.compare_soon();
            } else {
                self.comparisons.has_partial_list = false;
            }
        } else if !std::mem::replace(&mut self.comparisons.is_paging, true) {
            self.request_page(with, Uuid::nil(), 0);
        }
    }

    fn request_page(&mut self, with: Identity, first: Uuid, number: u32) {
        let members = self.members_between(first, Uuid::max());
        let page = Page::request(first, self.hashes(&members), self.settings.page_size());
        let request = self.own_state(Some(with.id));
        let request = request.with_paging(Paging::Page(page));
        let addr = with.addr;
        let purpose = ExchangePurpose::Page { with, number };
        self.send_request(request, addr, FrameKind::Sync, purpose);
    }

    /// Handles the end of the request for a page. Its response has been merged, if there is one.
    pub(super) fn paged(&mut self, with: Identity, number: u32, response: Option<&Exchange>) {
        let Some(Paging::Page(page)) = response.and_then(|response| response.paging.as_ref())
        else {
            self.comparisons.is_paging = false;
            return self.compare_soon();
        };
        let members = self.members_between(page.first, page.last);
        let lacking = page.lacking(self.hashes(&members));
        if !lacking.is_empty() {
            let rest = self.exchange_with(Some(with.id), self.entries_of(members, lacking));
            self.send_request(rest, with.addr, FrameKind::Push, ExchangePurpose::Routine);
        }
        match page.next() {
            Some(first) if number < PAGES_MAX => self.request_page(with, first, number + 1),
            _ => {
                self.comparisons.is_paging = false;
                self.comparisons.has_partial_list = false;
            }
        }
    }

    /// The other members in a range of node ids, ascending. This node's own entry is in every message.
    fn members_between(&self, first: Uuid, last: Uuid) -> Vec<&Member<Identity>> {
        let is_meant = |id: Uuid| id != self.settings.id && (first..=last).contains(&id);
        let members = self.swim.iter_membership_state();
        let mut members: Vec<_> = members.filter(|member| is_meant(member.id().id)).collect();
        members.sort_by_cached_key(|member| member.id().id.as_u128());
        members
    }

    /// The hashes of the given members, except those of other clusters.
    fn hashes(&self, members: &[&Member<Identity>]) -> impl Iterator<Item = Hashed> {
        // Remember the tags that were checked last. Most members share their tags, and parsing the cluster ID costs more than the
        // hash.
        let mut checked: Option<Tags> = None;
        members.iter().filter_map(move |member| {
            let who = member.id();
            let metadata = self.metadata.lock();
            let record = metadata.record(who.id);
            if let Some(Record { tags, .. }) =
                record.filter(|record| record.generation >= who.generation)
                && !checked
                    .as_ref()
                    .is_some_and(|checked| checked.is_shared_with(tags))
            {
                if metadata.is_foreign(who) {
                    return None;
                }
                checked = Some(tags.clone());
            }
            Some((who.id, digest_of(member, record, metadata.intent(who.id))))
        })
    }

    /// This node's entry, and those of the members with these ids.
    fn entries_of(&self, members: Vec<&Member<Identity>>, ids: Vec<Uuid>) -> Vec<Entry> {
        let ids = BTreeSet::from_iter(ids);
        let members = members
            .into_iter()
            .filter(|member| ids.contains(&member.id().id));
        let entries = members.map(|member| self.entry(member.clone()));
        std::iter::once(self.own_entry()).chain(entries).collect()
    }

    /// Digest of everything that this node knows.
    fn digest(&self) -> Digest {
        // Sorted by id for locality, because the metadata is stored in that order.
        let others = self.members_between(Uuid::nil(), Uuid::max());
        let own = self.own_hash();
        Digest {
            states: sum(self.hashes(&others).map(|(_, hash)| hash)).wrapping_add(own),
            events: self.event_digest(),
        }
    }

    fn own_hash(&self) -> u64 {
        let own = self.own_entry().member;
        let id = own.id().id;
        let metadata = self.metadata.lock();
        digest_of(&own, metadata.record(id), metadata.intent(id))
    }

    fn event_digest(&self) -> u64 {
        let metadata = self.metadata.lock();
        let events = metadata.user.known();
        sum(events.map(|event| short(event.id.as_bytes())))
    }
}

/// Combines hashes by adding them, so that their order does not matter.
fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::wrapping_add)
}

/// Hash of what this node knows of a member. Leaves out how long it has been down, which always differs.
fn digest_of(
    member: &Member<Identity>,
    record: Option<&Record>,
    intent: Option<(u64, Intent)>,
) -> u64 {
    let who = member.id();
    // Leave out the incarnation of a dead member: it differs between nodes, and is irrelevant.
    let incarnation = match member.state() {
        foca::State::Down => 0,
        _ => member.incarnation(),
    };
    let intent = intent.map_or((0, 0), |(life, intent)| (life, intent as u8));
    let record = record.map_or((0, 0), |record| {
        (record.generation, record.version.saturating_add(1))
    });
    let mut bytes = Vec::with_capacity(64);
    bytes.extend_from_slice(who.id.as_bytes());
    bytes.extend_from_slice(&who.generation.to_be_bytes());
    bytes.extend_from_slice(&incarnation.to_be_bytes());
    bytes.push(match member.state() {
        foca::State::Alive => 1,
        foca::State::Suspect => 2,
        foca::State::Down => 3,
    });
    bytes.push(intent.1);
    for number in [intent.0, record.0, record.1] {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    short(&bytes)
}

/// The first 8 bytes of the SHA-256 hash: the same on every machine and in every version.
fn short(bytes: &[u8]) -> u64 {
    let digest = Sha256::digest(bytes);
    digest
        .iter()
        .take(8)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}
