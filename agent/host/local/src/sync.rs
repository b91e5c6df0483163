//! Plans the writes to the catalog, and records their outcomes. Pure: callers pass the time.
//!
//! No row is ever marked as synced. Each round compares the table with what the catalog has confirmed (`changes.rs`), so a change
//! during a write is simply a difference in the next round. A refused change is retried in a command of its own.

mod changes;
mod confirmed;
mod queue;
mod report;
mod write;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::table::{LocalCheck, LocalService, Table};
use agent_env::{Backoff, Random};
use agent_rpc::Error;
use agent_state::{Check, CheckStatus, Outcome, Service};
use changes::{Change, Content, changes, is_name_taken};
use confirmed::Confirmed;
pub(super) use confirmed::Inventory;
use queue::Queue;
pub use report::{Cause, Refusal, Row, SyncReport, Unsynced};
pub(super) use write::Write;

/// Number of rows at which a command is full. A service is never split from its checks.
const COMMAND_ROWS: usize = 128;

/// Maximum number of commands, and approximate maximum number of rows, in a round. The limits are a trade-off: an urgent change
/// has to wait for the round in flight, but each round plans all pending changes again.
const ROUND_COMMANDS: usize = 64;
const ROUND_ROWS: usize = 4096;

/// Backoff for a refused change. The first pause is short, because the missing token may be created at any moment.
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_millis(2500));

/// The retry pause grows by its base length for every this many refused changes. That bounds the total retry rate.
const RETRIES_PER_PAUSE: usize = 64;

/// The state of the sync.
#[derive(Debug, Default)]
pub(super) struct SyncState {
    confirmed: Confirmed,
    queue: Queue,
    retries: BTreeMap<Key, Retry>,
    /// Why the last request did not reach a leader.
    pub(super) outage: Option<Refusal>,
    /// Why the last read was refused or incomplete.
    pub(super) unread: Option<Refusal>,
}

/// A change that has failed, alone or in a batch.
#[derive(Debug)]
struct Retry {
    /// The change as it was last sent. If the change differs in the next round, the retry state is reset.
    change: Change,
    /// The refusals of this attempt, one for each token that was tried.
    attempt: Vec<Refusal>,
    /// Whether this exact change was refused with all its tokens.
    is_refused: bool,
    /// Why the last completed attempt failed. An attempt tries the change's tokens in turn, and is complete when it has no further
    /// token to try.
    refusal: Option<Refusal>,
    /// When the next attempt is due. `None` means immediately.
    due: Option<Instant>,
    backoff: Backoff,
}

/// The writes of the next sync round.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Commands that may be sent at the same time.
    pub(super) writes: Vec<Write>,
    /// Whether the catalog must be read first, because the writes would do harm if another client has changed it since the last
    /// read.
    pub(super) needs_read: bool,
    /// Whether a write makes an instance less healthy in the catalog.
    pub(super) is_urgent: bool,
    /// The version of the table up to which all changes have been tried.
    pub(super) attempted: u64,
    /// When the next refused change is due.
    pub(super) retry_at: Option<Instant>,
}

/// Inputs for computing the retry pause of a refused change.
pub(super) struct Pacing<'a> {
    pub(super) now: Instant,
    /// Multiplier for the pause, which grows with the number of nodes.
    pub(super) factor: u32,
    pub(super) random: &'a dyn Random,
}

/// A row, and whether the change removes it.
type Key = (Row, bool);

fn key(change: &Change) -> Key {
    (change.row.clone(), change.content == Content::Removal)
}

impl SyncState {
    /// Records the result of a catalog read, or the reason why the read was refused.
    pub(super) fn observe(&mut self, table: &mut Table, inventory: Result<Inventory, Cause>) {
        match inventory {
            Ok(inventory) => self.confirmed.observe(table, inventory),
            Err(cause) => self.confirmed.observe_nothing(table, cause),
        }
    }

    /// Whether the catalog is known to lack a check, or to list it with a worse status or for another instance than `service`.
    /// A failure of the node has taken the instance out of service too.
    pub(super) fn contradicts(&self, own: &LocalCheck, service: Option<&Service>) -> bool {
        let instances = service.zip(self.confirmed.services.get(&own.row.service_id));
        let has_moved =
            instances.is_some_and(|(own, theirs)| !changes::is_same_instance(own, &theirs.row));
        let is_listed = self
            .listed(own)
            .is_some_and(|theirs| theirs.status <= own.row.status);
        self.confirmed.has_node_failed || has_moved || (self.unread.is_none() && !is_listed)
    }

    /// Whether the catalog is known to have a service as it is defined.
    pub(super) fn confirms(&self, own: &LocalService) -> bool {
        let theirs = self.confirmed.services.get(&own.row.id);
        theirs.is_some_and(|theirs| changes::is_same_service(own, theirs))
    }

    /// The row that the catalog is known to have for a check.
    pub(super) fn listed(&self, own: &LocalCheck) -> Option<&Check> {
        let theirs = &*self.confirmed.checks.get(&own.row.check_id)?.row;
        (self.unread.is_none() && theirs.service_id == own.row.service_id).then_some(theirs)
    }

    /// Groups the most urgent changes that are due into commands. Drops the retry state of changes that are no longer needed.
    pub(super) fn plan(&mut self, table: &Table, version: u64, now: Instant) -> Plan {
        let mut due = self.changes(table);
        let mut before = std::mem::take(&mut self.retries);
        let mut plan = Plan::default();
        if !before.is_empty() {
            self.retries = due
                .iter()
                .filter_map(|change| before.remove_entry(&key(change)))
                .collect();
            due.retain(|change| {
                let due = self.retry_of(change).and_then(|retry| retry.due);
                let later = due.filter(|at| *at > now);
                plan.retry_at = plan.retry_at.into_iter().chain(later).min();
                later.is_none()
            });
        }

        plan.attempted = self.queue.choose(&mut due, version);
        // Refused changes go last, so that they do not crowd out other changes.
        due.sort_by_key(|change| self.retry_of(change).is_some_and(|retry| retry.is_refused));

        let mut batches = Vec::<Write>::new();
        let mut rows = 0;
        for change in due {
            if rows >= ROUND_ROWS || batches.len() + plan.writes.len() >= ROUND_COMMANDS {
                break;
            }
            rows += change.rows();
            plan.is_urgent |= change.is_bad_news;
            plan.needs_read |= self.needs_read(table, &change);
            let tried = self
                .retry_of(&change)
                .map_or(0, |retry| retry.attempt.len());
            let token = change.tokens[tried].clone();
            let is_alone = !matches!(change.content, Content::Rows { .. })
                || self.retries.contains_key(&key(&change));
            let batch = batches.iter_mut().rfind(|batch| {
                batch.token == token && batch.changes[0].priority == change.priority
            });
            match batch.filter(|batch| !is_alone && batch.rows() < COMMAND_ROWS) {
                Some(batch) => batch.changes.push(change),
                None => {
                    let writes = if is_alone {
                        &mut plan.writes
                    } else {
                        &mut batches
                    };
                    writes.push(Write {
                        token,
                        changes: vec![change],
                    });
                }
            }
        }

        plan.writes.append(&mut batches);
        plan.writes.sort_by_key(|write| write.changes[0].priority);
        plan
    }

    /// Records the outcomes of a round. Returns whether the catalog must be read again.
    pub(super) fn record(
        &mut self,
        table: &Table,
        round: Vec<(Write, Result<Outcome, Error>)>,
        pacing: &Pacing<'_>,
    ) -> bool {
        let mut applied = Vec::new();
        let mut needs_read = false;
        self.outage = None;
        for (Write { mut changes, .. }, outcome) in round {
            let refusal = match &outcome {
                Ok(Outcome::Error { text, .. }) => Refusal {
                    cause: Cause::Rejected,
                    text: text.clone(),
                },
                Ok(_) => {
                    applied.append(&mut changes);
                    continue;
                }
                Err(error) => Refusal::from(error),
            };
            if refusal.cause == Cause::Unavailable {
                self.outage = Some(refusal);
                needs_read = true;
                if matches!(outcome, Err(Error::Unknown(_))) {
                    for change in changes {
                        self.confirmed.doubt(&change.row, &change.content);
                        self.isolate(change);
                    }
                }
            } else if changes.len() > 1 {
                // A single change may have caused the refusal, so retry each change separately.
                for change in changes {
                    self.isolate(change);
                }
            } else if let Some(change) = changes.pop() {
                if let Ok(Outcome::Error {
                    code: agent_state::Refusal::MissingService,
                    ..
                }) = outcome
                {
                    needs_read |= self.forget_service_of(&change);
                } else {
                    needs_read |= is_name_taken(table, &self.confirmed);
                    self.refuse(change, refusal, pacing);
                }
            }
        }

        let is_denial = |refusal: &Refusal| refusal.cause == Cause::Acl;
        for change in &applied {
            write::log_applied(change);
            self.queue.finish(change);
            let retry = self.retries.remove(&key(change));
            let was_denied = retry.is_some_and(|retry| retry.refusal.iter().any(is_denial));
            // A previously denied write succeeded, so a token was fixed: retry the denied read now. Otherwise the status would
            // keep reporting the token problem until the read's longer backoff ends.
            needs_read |= was_denied && self.unread.iter().any(is_denial);
        }
        self.confirmed
            .apply(applied.iter().map(|change| (&change.row, &change.content)));
        needs_read
    }

    /// Resets the backoff of the rows that match `is_meant`, so that they are retried immediately.
    pub(super) fn retry(&mut self, is_meant: impl Fn(&Row) -> bool) {
        for (_, retry) in self
            .retries
            .iter_mut()
            .filter(|((row, _), _)| is_meant(row))
        {
            retry.due = None;
            retry.backoff = RETRY;
            retry.is_refused = false;
        }
    }

    /// Whether a write or the last read was refused.
    pub(super) fn has_refusals(&self) -> bool {
        !self.retries.is_empty() || self.unread.is_some()
    }

    /// Reports the rows that currently cannot be synced.
    pub(super) fn report(&self, table: &Table) -> SyncReport {
        let unsynced = |change: Change| {
            let own = self
                .retries
                .get(&key(&change))
                .and_then(|retry| retry.refusal.as_ref());
            Some(Unsynced {
                refusal: own.or(self.outage.as_ref())?.clone(),
                needs_agent_token: change.needs_agent_token(),
                is_bad_news: change.is_bad_news,
                service_name: change.service_name,
                row: change.row,
            })
        };
        let mut rows: Vec<_> = self
            .changes(table)
            .into_iter()
            .filter_map(unsynced)
            .collect();
        rows.sort_by(|a, b| a.row.cmp(&b.row));
        rows.dedup_by(|a, b| a.row == b.row);
        SyncReport {
            rows,
            unread: self.unread.clone(),
        }
    }

    fn changes(&self, table: &Table) -> Vec<Change> {
        changes(table, &self.confirmed, |change| {
            let retry = self.retry_of(change).filter(|retry| retry.is_refused)?;
            retry.refusal.as_ref().map(|refusal| refusal.cause)
        })
    }

    /// Returns the retry state of a change, unless the change has been modified since it failed.
    fn retry_of(&self, change: &Change) -> Option<&Retry> {
        if self.retries.is_empty() {
            return None;
        }
        let retry = self.retries.get(&key(change));
        retry.filter(|retry| retry.change.is_like(change))
    }

    /// Marks a change to be sent in a command of its own from now on, and returns its retry state.
    fn isolate(&mut self, change: Change) -> &mut Retry {
        let new = |refusal| Retry {
            change: change.clone(),
            attempt: Vec::new(),
            is_refused: false,
            refusal,
            due: None,
            backoff: RETRY,
        };
        let retry = self
            .retries
            .entry(key(&change))
            .or_insert_with(|| new(None));
        if !retry.change.is_like(&change) {
            *retry = new(retry.refusal.take());
        }
        retry
    }

    /// Records a refusal. The change is retried with its next token, or backs off if no token is left.
    fn refuse(&mut self, change: Change, refusal: Refusal, pacing: &Pacing<'_>) {
        let crowd = 1 + (self.retries.len() / RETRIES_PER_PAUSE) as u32;
        let retry = self.isolate(change);
        let goes_on = retry.change.tries_next_token(refusal.cause);
        retry.attempt.push(refusal);
        if goes_on && retry.attempt.len() < retry.change.tokens.len() {
            return;
        }

        // ACLs are the cause only if they have denied every token.
        let refusal = retry
            .attempt
            .drain(..)
            .min_by_key(|refusal| refusal.cause == Cause::Acl);
        let known = retry.refusal.as_ref().map(|known| known.cause);
        if let Some(new) = refusal.as_ref().filter(|new| Some(new.cause) != known) {
            write::log_refused(&retry.change, new);
        }
        let pause = retry.backoff.next_pause(pacing.random) * pacing.factor.max(crowd);
        retry.refusal = refusal;
        retry.is_refused = true;
        retry.due = Some(pacing.now + pause);
    }

    /// Records that the catalog lacks the service of a check. Returns whether the service had been confirmed to exist.
    fn forget_service_of(&mut self, change: &Change) -> bool {
        let Content::Rows { checks, .. } = &change.content else {
            return false;
        };
        checks.first().is_some_and(|check| {
            let id = &check.row.service_id;
            let was_certain = self
                .confirmed
                .services
                .get(id)
                .is_some_and(|known| known.is_certain);
            self.confirmed.apply(std::iter::once((
                &Row::Service(id.clone()),
                &Content::Removal,
            )));
            was_certain
        })
    }

    fn needs_read(&self, table: &Table, change: &Change) -> bool {
        let Content::Rows {
            service: Some(own), ..
        } = &change.content
        else {
            return false;
        };
        match self.confirmed.services.get(&own.row.id) {
            Some(theirs) if !theirs.is_certain => false,
            // Read first, because another client may have changed the service's tags.
            Some(_) if own.row.enable_tag_override => true,
            // Read first if a node check is failing. If the node was deregistered, the write would recreate it without that
            // check.
            _ => {
                self.unread.is_none()
                    && table
                        .checks_of("")
                        .any(|check| check.row.status != CheckStatus::Passing)
            }
        }
    }
}
