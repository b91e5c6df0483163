//! Keeps the authorization of a write valid until the write is applied (safety rule 23).
//!
//! The leader authorizes a write against its applied state, which does not include the writes in flight. So each write first
//! locks the rows in its [`RowUses`]. It takes an exclusive lock if it changes a row's owner, and a shared lock if its
//! authorization only depends on that owner.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use agent_acl::{RowKey, RowUse, RowUses};
use agent_raft::{Consensus, Error, Precondition, SharedStore};
use agent_state::Command;

/// Minimum size of the lock table before unused locks are removed from it.
const SWEEP_ENTRIES_MIN: usize = 64;

/// The locks of the rows that writes in flight use.
#[derive(Default)]
pub struct RowLocks(Mutex<Table>);

#[derive(Default)]
struct Table {
    locks: BTreeMap<RowKey, Weak<RwLock<()>>>,
    /// Number of entries after the last removal of unused locks.
    swept_entries: usize,
}

#[derive(Default)]
struct Guards {
    shared: Vec<OwnedRwLockReadGuard<()>>,
    exclusive: Vec<OwnedRwLockWriteGuard<()>>,
}

impl RowLocks {
    /// Locks the rows that a command uses, so that their owners cannot change before it is applied. `None` if the command depends
    /// on no row.
    ///
    /// # Errors
    /// If this server is not the leader. Nothing was proposed then.
    pub async fn lock(
        &self,
        consensus: &Consensus,
        shared: &SharedStore,
        command: &Command,
    ) -> Result<Option<Box<Precondition>>, Error> {
        let mut uses = RowUses::of(&shared.load(), command);
        if uses.is_empty() {
            return Ok(None);
        }

        // The writes of earlier terms hold no locks, so they must be applied first.
        let term = consensus.term();
        consensus.linearize(false).await?;
        loop {
            let guards = self.acquire(&uses).await;
            // Check the rows again: the writes that held the locks may have changed which rows this command uses.
            let current = RowUses::of(&shared.load(), command);
            if current == uses {
                let locks = Box::new(guards);
                return Ok(Some(Box::new(Precondition { term, locks })));
            }
            uses = current;
        }
    }

    /// Acquires the locks in key order, as all writes do, which rules out a deadlock.
    async fn acquire(&self, uses: &RowUses) -> Guards {
        let mut guards = Guards::default();
        for (lock, row_use) in self.locks_of(uses) {
            match row_use {
                RowUse::KeepsOwner => guards.shared.push(lock.read_owned().await),
                RowUse::ChangesOwner => guards.exclusive.push(lock.write_owned().await),
            }
        }
        guards
    }

    fn locks_of(&self, uses: &RowUses) -> Vec<(Arc<RwLock<()>>, RowUse)> {
        let mut table = self.0.lock();
        if table.locks.len() >= SWEEP_ENTRIES_MIN.max(2 * table.swept_entries) {
            table.locks.retain(|_, lock| lock.strong_count() > 0);
            table.swept_entries = table.locks.len();
        }

        let locks = uses.iter().map(|(key, row_use)| {
            let entry = table.locks.entry(key.clone()).or_default();
            let lock = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&lock);
            (lock, row_use)
        });
        locks.collect()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use agent_state::{Deregister, Node, Register, Service, Stamped, Store};

    #[test]
    fn write_waits_only_for_writes_that_change_one_of_its_rows() {
        let rows = Register {
            node: Node {
                node: "n".into(),
                address: "10.0.0.1".into(),
                ..Node::default()
            },
            skip_node_update: false,
            services: vec![Service {
                id: "0".into(),
                service: "web".into(),
                ..Service::default()
            }],
            checks: Vec::new(),
        };
        let command = Command::Register(rows.into());
        let mut store = Store::default();
        store.apply(
            1,
            &Stamped {
                unix_ms: 0,
                command,
            },
        );

        let locks = RowLocks::default();
        let try_lock = |row| {
            let uses = RowUses::of(&store, &Command::Deregister(row));
            locks.acquire(&uses).now_or_never()
        };
        let service = |id: usize| Deregister::Service {
            node: "n".into(),
            id: id.to_string(),
        };
        let node = || Deregister::Node { node: "N".into() };

        let held = try_lock(service(0));
        assert!((1..1000).all(|id| try_lock(service(id)).is_some()));
        assert!(locks.0.lock().locks.len() <= SWEEP_ENTRIES_MIN);
        assert!(try_lock(service(0)).is_none() && try_lock(node()).is_none());

        drop(held);
        assert!(try_lock(service(0)).is_some());
        assert!(try_lock(node()).is_some());
    }
}
