//! Clients that watch a counter with blocking queries, in every read mode.
//!
//! The index and the value must never decrease, unless a query is stale. The counter is incremented only after every watcher has
//! seen its value, and no query times out. So a watcher that misses a change stops the counter, which is detected at the end of
//! the run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use agent_client::KvPut;
use agent_env::{Random as _, SeededRandom};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::api::{Change, Client, ReadMode, Watched};
use crate::clients::Shared;

const KEY: &str = "counter";

/// A value of the counter. The default stands for a key that does not exist.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    value: u64,
    modify_index: u64,
}

/// The counter values that the watchers of a timeline have seen.
#[derive(Default)]
pub(crate) struct Counter {
    /// The highest version that any watcher has seen.
    latest: Cell<Version>,
    /// The value that the watcher of each running host has seen.
    seen: RefCell<BTreeMap<u8, u64>>,
    /// Whether the counter is no longer incremented.
    pub(crate) stopped: Cell<bool>,
}

impl Counter {
    /// The highest value that any watcher has seen.
    pub(crate) fn value(&self) -> u64 {
        self.latest.get().value
    }

    /// The hosts whose watchers have not seen `value` yet.
    pub(crate) fn behind(&self, value: u64) -> Vec<u8> {
        let seen = self.seen.borrow();
        let behind = seen.iter().filter(|(_, seen)| **seen < value);
        behind.map(|(host, _)| *host).collect()
    }

    /// Stops waiting for the watcher of a host that has stopped.
    pub(crate) fn forget(&self, host: u8) {
        self.seen.borrow_mut().remove(&host);
    }
}

/// Starts the watcher of a host, and a client that increments the counter.
pub(crate) fn start(api: &Client, host: u8, shared: &Rc<Shared>, seed: u64) {
    if shared.stopped.get() {
        return;
    }
    shared.counter.seen.borrow_mut().insert(host, 0);
    let random = |offset: u64| SeededRandom::new(!seed ^ offset);
    spawn_local(watch(api.clone(), host, Rc::clone(shared), random(1)));
    spawn_local(raise(api.clone(), Rc::clone(shared), random(2)));
}

async fn watch(api: Client, host: u8, shared: Rc<Shared>, random: SeededRandom) {
    let key = shared.key(KEY);
    let counter = &shared.counter;
    let mut index = 0;
    let mut last = Version::default();
    loop {
        // The pause makes some changes happen before the query is sent.
        sleep(Duration::from_millis(1 + random.below(150))).await;
        let mode = ReadMode::ALL[random.below(4) as usize];
        let known = counter.latest.get();
        let Some(answer) = api.watch(&key, mode, index).await else {
            continue;
        };

        let found = version(&answer);
        // A lagging server may answer a stale query from its older state.
        if mode == ReadMode::Stale && answer.index < index {
            continue;
        }
        assert!(
            answer.index >= index && found >= last,
            "a {mode:?} blocking query on n{host} went back from index {index} with {last:?} to index {} with {found:?}",
            answer.index
        );
        assert!(
            answer.index > index || found == last,
            "a {mode:?} blocking query on n{host} shows {found:?} after {last:?}, both at index {index}"
        );
        assert!(
            mode == ReadMode::Stale || found >= known,
            "a {mode:?} blocking query on n{host} is not linearizable: it shows {found:?} after {known:?} was read"
        );

        index = answer.index;
        last = found;
        counter.latest.set(counter.latest.get().max(found));
        if let Some(seen) = counter.seen.borrow_mut().get_mut(&host) {
            *seen = found.value;
        }
    }
}

fn version(answer: &Watched) -> Version {
    answer
        .entry
        .as_ref()
        .map_or_else(Version::default, |entry| {
            let text = String::from_utf8_lossy(&entry.value);
            Version {
                value: text.parse().expect("the counter is a number"),
                modify_index: entry.modify_index,
            }
        })
}

async fn raise(api: Client, shared: Rc<Shared>, random: SeededRandom) {
    let key = shared.key(KEY);
    let counter = &shared.counter;
    loop {
        sleep(Duration::from_millis(20 + random.below(800))).await;
        if counter.stopped.get() {
            return;
        }
        let latest = counter.latest.get();
        if counter.behind(latest.value).is_empty() {
            let condition = KvPut {
                cas: Some(latest.modify_index),
                ..KvPut::default()
            };
            let next = (latest.value + 1).to_string();
            // The result is ignored, because the watchers observe whether the write took effect.
            api.change(&key, Change::Put(&next, condition)).await;
        }
    }
}
