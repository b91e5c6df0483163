//! The receipts of writes, with which the state machine applies each write once, however often it is proposed (safety rule 28).
//!
//! The agent that takes a request is its *origin*. An origin has a *slot* for each write that it waits for, and the table keeps
//! the receipt of the last write of each slot. The next write of a slot thus frees the receipt of the previous one.
//!
//! Receipts of quiet slots are dropped as *eras* pass. A write names the era in which it began, and is applied only in that era
//! and the next. Its receipt is kept at least that long, so no copy can be applied after its receipt is gone. The leader decides
//! when an era ends, but this argument does not depend on how long an era lasts.

use std::cmp::Ordering;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::size::encoded_len;
use super::{AclCommand, AclToken, Command, Outcome, Refusal, Stamped, Store};

/// The era of a state that has seen no write with an ID.
const FIRST_ERA: u64 = 1;

/// An outcome up to this size is always kept. Only a transaction that reads can have a larger one.
const SMALL_OUTCOME_BYTES: u64 = 64 << 10;

/// Maximum total size of the larger outcomes. The quota does not count them, but every snapshot has them.
const LARGE_OUTCOMES_BYTES_MAX: u64 = 32 << 20;

/// Identifies a write and all its copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteId {
    /// Random ID of the origin's run. It is a secret between the origin and the servers, because it gives access to receipts.
    pub run: Uuid,
    /// The slot that the write occupies while the origin waits for it.
    pub slot: u32,
    /// Higher than the number of every earlier write of the slot.
    pub sequence: u64,
    /// [`Store::write_era`] at some time before the first copy was sent.
    pub era: u64,
}

/// Changes the table of receipts. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteCommand {
    /// Keeps all copies of a write from being applied, unless one was applied already.
    Cancel(WriteId),
    /// Ends this era, if it is the current one.
    EndEra(u64),
}

/// The result of an applied write.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Receipt {
    /// The outcome of the first copy.
    pub outcome: Outcome,
    /// The size of the outcome if it is large, and otherwise 0.
    large_bytes: u64,
    /// The token that the write stored, and apart from it its name, which the encoding of a token lacks.
    token: Option<Box<(AclToken, String)>>,
}

impl Receipt {
    /// The token that the write stored. A login needs it, because the leader generates a token for each copy.
    pub fn token(&self) -> Option<AclToken> {
        let (token, name) = self.token.as_deref()?.clone();
        Some(AclToken { name, ..token })
    }
}

/// What the state knows about a write.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum WriteStatus<'a> {
    /// No copy was applied, but one still can be.
    Open,
    /// One copy was applied.
    Applied(&'a Receipt),
    /// No copy was applied, and none will be.
    Cancelled,
    /// No copy will be applied. One may have been, but its receipt is gone.
    Expired,
}

/// A slot: the origin's run, and the slot's number.
pub(super) type SlotKey = (Uuid, u32);

/// The last write of a slot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct LastWrite {
    sequence: u64,
    /// The era in which the write was applied or cancelled.
    era: u64,
    /// `None` if the write was cancelled.
    receipt: Option<Arc<Receipt>>,
}

/// The table of receipts.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Writes {
    /// `None` until the log has an entry that needs [`Feature::WriteIds`](super::Feature::WriteIds).
    pub(super) era: Option<u64>,
    pub(super) slots: OrdMap<SlotKey, LastWrite>,
}

impl Store {
    /// Applies a committed command, unless its write has a receipt already, was cancelled or has expired.
    pub fn apply_once(&mut self, index: u64, stamped: &Stamped, write: Option<WriteId>) -> Outcome {
        let Some(id) = write else {
            return self.apply(index, stamped);
        };
        self.tables.writes.era.get_or_insert(FIRST_ERA);

        let outcome = match self.write_status(id) {
            WriteStatus::Open => return self.apply_first_copy(index, stamped, id),
            WriteStatus::Applied(receipt) => receipt.outcome.clone(),
            WriteStatus::Cancelled | WriteStatus::Expired => {
                Outcome::refuse(Refusal::ExpiredWrite, "the write has expired")
            }
        };
        self.advance(index);
        outcome
    }

    /// What the state knows about a write.
    pub fn write_status(&self, id: WriteId) -> WriteStatus<'_> {
        self.tables.writes.status(id)
    }

    /// The era for the IDs of new writes.
    pub fn write_era(&self) -> u64 {
        self.tables.writes.current_era()
    }

    /// The number of slots whose last write is remembered.
    pub fn remembered_writes(&self) -> usize {
        self.tables.writes.slots.len()
    }

    fn apply_first_copy(&mut self, index: u64, stamped: &Stamped, id: WriteId) -> Outcome {
        let outcome = self.apply(index, stamped);

        let token = match &stamped.command {
            // The step lost a race and changed nothing. The leader computes it again, for the same write.
            Command::Ca(_) if outcome == Outcome::Bool(false) => return outcome,
            Command::Acl(
                AclCommand::SetToken { token, .. } | AclCommand::SetNamedToken { token, .. },
            ) => self.acl().token(&token.accessor),
            _ => None,
        };
        let (kept, large_bytes) = self.tables.writes.outcome_to_keep(&outcome);
        let receipt = Receipt {
            outcome: kept,
            large_bytes,
            token: token.map(Arc::unwrap_or_clone).map(|mut token| {
                let name = std::mem::take(&mut token.name);
                Box::new((token, name))
            }),
        };
        self.tables.writes.record(id, Some(Arc::new(receipt)));
        outcome
    }
}

impl Writes {
    pub(super) fn apply(&mut self, command: &WriteCommand) -> Outcome {
        let era = *self.era.get_or_insert(FIRST_ERA);
        match *command {
            WriteCommand::Cancel(id) if self.status(id) == WriteStatus::Open => {
                self.record(id, None);
            }
            WriteCommand::EndEra(ended) if ended == era => {
                debug_assert!(
                    self.slots
                        .values()
                        .all(|last| (era - 1..=era).contains(&last.era)),
                    "a receipt is from neither era {era} nor the one before"
                );
                self.era = Some(era + 1);
                let recent = self.slots.iter().filter(|(_, last)| last.era == ended);
                self.slots = recent.map(|(key, last)| (*key, last.clone())).collect();
            }
            WriteCommand::Cancel(_) | WriteCommand::EndEra(_) => {}
        }
        Outcome::Done
    }

    fn current_era(&self) -> u64 {
        self.era.unwrap_or(FIRST_ERA)
    }

    fn status(&self, id: WriteId) -> WriteStatus<'_> {
        if let Some(last) = self.slots.get(&(id.run, id.slot)) {
            match (id.sequence.cmp(&last.sequence), &last.receipt) {
                (Ordering::Less, _) => return WriteStatus::Expired,
                (Ordering::Equal, Some(receipt)) => return WriteStatus::Applied(receipt),
                (Ordering::Equal, None) => return WriteStatus::Cancelled,
                (Ordering::Greater, _) => {}
            }
        }

        let era = self.current_era();
        if (era - 1..=era).contains(&id.era) {
            WriteStatus::Open
        } else {
            WriteStatus::Expired
        }
    }

    /// The outcome for a new receipt, and its size if that is large.
    fn outcome_to_keep(&self, outcome: &Outcome) -> (Outcome, u64) {
        let bytes = match outcome {
            Outcome::Txn(results) => encoded_len(results),
            _ => 0,
        };
        if bytes <= SMALL_OUTCOME_BYTES {
            return (outcome.clone(), 0);
        }

        let receipts = self.slots.values().filter_map(|last| last.receipt.as_ref());
        let kept: u64 = receipts.map(|receipt| receipt.large_bytes).sum();
        debug_assert!(
            kept <= LARGE_OUTCOMES_BYTES_MAX,
            "the receipts hold {kept} bytes of large outcomes"
        );
        if kept + bytes <= LARGE_OUTCOMES_BYTES_MAX {
            return (outcome.clone(), bytes);
        }
        let text = "the transaction was applied, but its results were lost in a failover: read the data again";
        (Outcome::refuse(Refusal::ResultsDropped, text), 0)
    }

    fn record(&mut self, id: WriteId, receipt: Option<Arc<Receipt>>) {
        let last = LastWrite {
            sequence: id.sequence,
            era: self.current_era(),
            receipt,
        };
        let replaced = self.slots.insert((id.run, id.slot), last);
        debug_assert!(
            replaced.is_none_or(|replaced| replaced.sequence < id.sequence),
            "a write replaces the receipt of a later write, or its own"
        );
    }
}
