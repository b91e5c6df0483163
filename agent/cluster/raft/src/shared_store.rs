//! Publishes the store to readers, and wakes blocking queries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::sync::{Notify, watch};

use agent_state::{Query, Store, Ticket, WaitLists};

/// Wakes the queries on one topic.
type WaitList = Notify;

/// The published version of the store, with the queries that wait for a change.
pub struct SharedStore {
    store: ArcSwap<Store>,
    /// The version of the store right after the last `Noop` command, kept until it is released. Servers use it to compare their
    /// states.
    checkpoint: watch::Sender<Option<Arc<Store>>>,
    /// The highest [`Store::last_restore`] that was published.
    last_restore: watch::Sender<u64>,
    /// Number of times the whole store was replaced.
    replaced: AtomicU64,
    waiters: Mutex<Waiters>,
    /// Channel to the task that wakes waiters. Started by the first waiter.
    woken: OnceLock<UnboundedSender<Vec<Arc<WaitList>>>>,
}

impl SharedStore {
    /// Publishes the initial version.
    pub fn new(mut store: Store) -> Self {
        store.take_changes();
        Self {
            store: ArcSwap::from_pointee(store),
            checkpoint: watch::Sender::new(None),
            last_restore: watch::Sender::new(0),
            replaced: AtomicU64::new(0),
            waiters: Mutex::default(),
            woken: OnceLock::new(),
        }
    }

    /// The current version. It does not change while it is held.
    pub fn load(&self) -> Arc<Store> {
        self.store.load_full()
    }

    /// The version of the store at exactly this log index. `None` unless that is the current version or the checkpoint.
    pub fn at(&self, index: u64) -> Option<Arc<Store>> {
        let versions = [Some(self.load()), self.checkpoint.borrow().clone()];
        let mut versions = versions.into_iter().flatten();
        versions.find(|store| store.last_index() == index)
    }

    /// Log index of the checkpoint, which is that of the last `Noop`; `None` once the checkpoint is released.
    pub fn checkpoint_index(&self) -> Option<u64> {
        let checkpoint = self.checkpoint.borrow();
        checkpoint.as_ref().map(|store| store.last_index())
    }

    /// Waits until there is a checkpoint, and returns its log index.
    pub async fn wait_for_checkpoint(&self) -> u64 {
        let mut changes = self.checkpoint.subscribe();
        loop {
            if let Some(index) = self.checkpoint_index() {
                return index;
            }
            // The sender is part of `self`, so this cannot fail.
            let _ = changes.changed().await;
        }
    }

    /// Removes and returns the checkpoint, if it is the one at this log index.
    pub fn release_checkpoint(&self, index: u64) -> Option<Arc<Store>> {
        let mut released = None;
        self.checkpoint.send_if_modified(|checkpoint| {
            released = checkpoint.take_if(|store| store.last_index() == index);
            false
        });
        released
    }

    /// Watches the log index of the last restore that this server has applied since its start; 0 for none. The value changes
    /// after the restored state is published.
    pub fn watch_restores(&self) -> watch::Receiver<u64> {
        self.last_restore.subscribe()
    }

    /// Publishes the writer's store and wakes the queries whose topics changed.
    ///
    /// Call it once per batch of applied commands, before the proposers are answered, so that clients can read their own
    /// writes.
    pub fn publish(&self, store: &mut Store) {
        let mut changes = store.take_changes();
        if let Some(checkpoint) = changes.checkpoint.take() {
            self.checkpoint.send_replace(Some(checkpoint));
        }
        let published = Arc::new(store.clone());

        // Select the wait lists and swap the store under one lock. A waiter is then either woken, or joins after the swap.
        let waiters = self.waiters.lock();
        let woken = waiters.lists.affected(&changes);
        let previous = self.store.swap(published);
        drop(waiters);
        drop(previous);

        if store.last_restore() > *self.last_restore.borrow() {
            self.last_restore.send_replace(store.last_restore());
        }
        if woken.is_empty() {
            return;
        }
        match self.woken.get() {
            Some(waker) => {
                if let Err(unsent) = waker.send(woken) {
                    notify(unsent.0);
                }
            }
            None => notify(woken),
        }
    }

    /// Publishes a store from a snapshot, whose indexes may be lower. Every [`SharedStore::changed`] returns.
    pub fn replace(&self, store: &mut Store) {
        store.mark_all_changed();
        self.replaced.fetch_add(1, Ordering::SeqCst);
        self.publish(store);
    }

    /// Waits until the query's answer may have changed at an index above `beyond`.
    ///
    /// Returns at once if it has, so that a publication between the caller's read and this call is not missed. Cancel safe.
    /// Has no timeout of its own.
    pub fn changed(&self, query: &Query, beyond: u64) -> impl Future<Output = ()> + Send {
        self.wait(query, beyond, true)
    }

    /// Like [`SharedStore::changed`], but not counted in [`SharedStore::waiting`]. For internal tasks, and for a query that also
    /// waits elsewhere and is counted there.
    pub fn changed_uncounted(&self, query: &Query, beyond: u64) -> impl Future<Output = ()> + Send {
        self.wait(query, beyond, false)
    }

    async fn wait(&self, query: &Query, beyond: u64, counts: bool) {
        // Waking ten thousand waiters from the writer's thread would send ten thousand messages to their runtime. So the writer
        // sends a single message, and a task on that runtime wakes them.
        if self.woken.get().is_none()
            && let Ok(runtime) = Handle::try_current()
        {
            self.woken.get_or_init(|| {
                let (waker, mut woken) = mpsc::unbounded_channel::<Vec<Arc<WaitList>>>();
                runtime.spawn(async move {
                    while let Some(wait_lists) = woken.recv().await {
                        // Each waiter holds a reference to its wait list, so the reference counts estimate the number of waiters.
                        agent_env::expect_burst(wait_lists.iter().map(Arc::strong_count).sum());
                        notify(wait_lists);
                    }
                });
                waker
            });
        }
        let waiter = self.join(query, counts);
        loop {
            // Registers before it checks the index, or a publication in between would be lost.
            let notified = waiter.wait_list.notified();
            if self.store.load().changed_index(query) > beyond {
                return;
            }
            notified.await;
            if self.replaced.load(Ordering::SeqCst) != waiter.replaced {
                return;
            }
        }
    }

    /// Number of waiting queries, for metrics.
    pub fn waiting(&self) -> usize {
        self.waiters.lock().waiting
    }

    fn join(&self, query: &Query, counts: bool) -> Waiter<'_> {
        let mut waiters = self.waiters.lock();
        waiters.waiting += usize::from(counts);
        let (ticket, wait_list) = waiters.lists.join(query);
        Waiter {
            shared: self,
            counts,
            wait_list,
            replaced: self.replaced.load(Ordering::SeqCst),
            ticket,
        }
    }
}

fn notify(wait_lists: Vec<Arc<WaitList>>) {
    for wait_list in wait_lists {
        wait_list.notify_waiters();
    }
}

/// A registered waiter. Dropping it leaves the wait list.
struct Waiter<'a> {
    shared: &'a SharedStore,
    ticket: Ticket,
    wait_list: Arc<WaitList>,
    /// Value of [`SharedStore::replaced`] when the waiter joined.
    replaced: u64,
    /// Whether the waiter is counted in [`Waiters::waiting`].
    counts: bool,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.shared.waiters.lock();
        waiters.waiting -= usize::from(self.counts);
        waiters.lists.leave(&self.ticket);
    }
}

/// The waiting blocking queries.
#[derive(Default)]
struct Waiters {
    lists: WaitLists<WaitList>,
    /// Number of waiting queries.
    waiting: usize,
}

#[cfg(test)]
mod tests;
