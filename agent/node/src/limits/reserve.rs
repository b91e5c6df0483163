//! A reserve of space that lets small writes through when the state quota is full. Pure: callers pass the time and the state.
//!
//! The leader does not know which application is filling the state, so it treats all of them alike. Each admitted row is charged
//! to several accounts: a global one, one for its token, and one for each of its [`RowGroup`]s. A row is admitted while the *sum*
//! of its accounts fits into the reserve. So an application whose rows are always charged to the same five accounts is stopped
//! after using a fifth of the reserve. A row that avoids even one of these accounts still fits.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use agent_state::{GrownRow, Growth, RowGroup, Store};

/// The reserve is the quota divided by this number, clamped to the bounds below.
const QUOTA_FRACTION: u64 = 8;
const BYTES_MIN: u64 = 2 << 20;
const BYTES_MAX: u64 = 64 << 20;

/// Maximum size of one admitted row. Locks, leader announcements and service instances are far smaller.
const ROW_BYTES_MAX: u64 = 64 << 10;

/// Minimum charge for a row, which covers the memory of its [`Charge`].
const ROW_BYTES_MIN: u64 = 256;

/// Minimum interval between refunds. Before a write is refused, the charges of deleted rows are refunded, which requires a scan
/// of all charges.
const REFUND_INTERVAL: Duration = Duration::from_secs(1);

/// The rows that this server admitted above the quota while it was the leader.
#[derive(Default)]
pub(super) struct Reserve {
    charges: BTreeMap<GrownRow, Charge>,
    /// Bytes by the hash of an [`Account`].
    accounts: HashMap<u64, u64>,
    refunded_at: Option<Instant>,
    charges_since_refund: usize,
}

/// A guard that is held until a write completes. Without it, rows that are not written yet would look deleted, and their charges
/// would be refunded.
#[derive(Default)]
pub(crate) struct PendingWrite(Vec<Arc<()>>);

#[derive(Hash)]
enum Account<'a> {
    All,
    Token(Uuid),
    Group(&'a RowGroup),
}

struct Charge {
    bytes: u64,
    accounts: Vec<u64>,
    /// Shared with each [`PendingWrite`] of the row.
    writes: Arc<()>,
}

impl Reserve {
    /// Admits all rows of a write, or none. `load` returns the current state.
    pub(super) fn admit(
        &mut self,
        rows: &[Growth],
        token: Option<Uuid>,
        quota_bytes: u64,
        now: Instant,
        load: impl FnOnce() -> Arc<Store>,
    ) -> Option<PendingWrite> {
        if rows.iter().any(|row| row.bytes > ROW_BYTES_MAX) {
            return None;
        }

        let size = (quota_bytes / QUOTA_FRACTION).clamp(BYTES_MIN, BYTES_MAX);
        let wanted: Vec<_> = rows.iter().map(|row| Charge::new(row, token)).collect();
        let is_refund_due = self.charges_since_refund > self.charges.len() / 4
            || (self.refunded_at).is_none_or(|at| now >= at + REFUND_INTERVAL);
        if is_refund_due && !self.fits(&wanted, size) {
            self.refund(now, load);
        }
        if !self.fits(&wanted, size) {
            return None;
        }

        let mut pending = PendingWrite::default();
        for (growth, mut charge) in rows.iter().zip(wanted) {
            // Replace an earlier charge for the same row, so that a lock that is deleted and created again is charged only once.
            if let Some(old) = self.remove(&growth.row) {
                charge.bytes = charge.bytes.max(old.bytes);
                charge.writes = old.writes;
            }
            charge.add_to(&mut self.accounts);
            pending.0.push(charge.writes.clone());
            self.charges.insert(growth.row.clone(), charge);
            self.charges_since_refund += 1;
        }
        Some(pending)
    }

    fn fits(&self, wanted: &[Charge], size: u64) -> bool {
        let mut added = HashMap::new();
        wanted.iter().for_each(|charge| charge.add_to(&mut added));
        let total = |account| self.accounts.get(account).unwrap_or(&0) + added[account];
        (wanted.iter()).all(|charge| charge.accounts.iter().map(total).sum::<u64>() <= size)
    }

    /// Removes the charges of rows that were deleted, or never written.
    fn refund(&mut self, now: Instant, load: impl FnOnce() -> Arc<Store>) {
        let charges = self.charges.iter();
        let ended = charges.filter(|(_, charge)| Arc::strong_count(&charge.writes) == 1);
        let ended: Vec<_> = ended.map(|(row, _)| row).collect();
        // Load the state only now, so that it includes all completed writes.
        let store = load();
        let gone = ended.into_iter().filter(|row| !store.has_grown(row));
        for row in gone.cloned().collect::<Vec<_>>() {
            self.remove(&row);
        }
        self.accounts.retain(|_, bytes| *bytes > 0);
        self.refunded_at = Some(now);
        self.charges_since_refund = 0;
    }

    fn remove(&mut self, row: &GrownRow) -> Option<Charge> {
        let charge = self.charges.remove(row)?;
        for account in &charge.accounts {
            (self.accounts.entry(*account)).and_modify(|bytes| *bytes -= charge.bytes);
        }
        Some(charge)
    }
}

impl Charge {
    fn new(row: &Growth, token: Option<Uuid>) -> Self {
        let groups = row.groups.iter().map(Account::Group);
        let accounts = groups
            .chain([Account::All])
            .chain(token.map(Account::Token));
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        Self {
            bytes: row.bytes.max(ROW_BYTES_MIN),
            accounts: accounts.map(|account| hasher.hash_one(account)).collect(),
            writes: Arc::default(),
        }
    }

    fn add_to(&self, accounts: &mut HashMap<u64, u64>) {
        for account in &self.accounts {
            *accounts.entry(*account).or_default() += self.bytes;
        }
    }
}

#[cfg(test)]
mod tests;
