//! Clients that use the HTTP API of a node for as long as the node runs. They write, compare-and-swap, delete and read keys.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use agent_client::{KvPair, KvPut};
use agent_env::{Random as _, SeededRandom};
use agent_node::{Consistency, Node, ReadOptions};
use agent_state::{KvEntry, queries};
use futures::future::join_all;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::api::{Change, Client, ReadMode, WriteOutcome};
use crate::history::History;
use crate::lock_holders::Lock;
use crate::watchers::Counter;
use tests::{Op, Registers};

/// Default number of clients per node that use the shared keys.
const SHARED_KEY_CLIENTS: u64 = 2;

/// Prefix of the marker keys. The clients of each timeline write one such key, which identifies the timeline.
const MARKERS: &str = "timeline/";

/// State shared by the clients of all hosts in a timeline.
#[derive(Default)]
pub(crate) struct Shared {
    /// Number of the timeline. It is the prefix of every key that these clients write.
    pub(crate) timeline: usize,
    /// The timeline from which this timeline inherited its initial data.
    parent: Option<usize>,
    /// Whether the timeline's marker key was written.
    is_marked: Cell<bool>,
    /// The key that blocking queries watch.
    pub(crate) counter: Counter,
    pub(crate) history: RefCell<History>,
    pub(crate) registers: RefCell<Registers>,
    pub(crate) stopped: Cell<bool>,
    /// Number of additional clients per node for the shared keys.
    pub(crate) extra_clients: Cell<u64>,
    /// State of the clients that hold a lock. Only some scenarios have them.
    pub(crate) lock: Rc<Lock>,
    /// Number of sessions created so far.
    sessions: Cell<u64>,
}

impl Shared {
    pub(crate) fn new(timeline: usize, parent: Option<usize>) -> Self {
        let shared = Self {
            timeline,
            parent,
            ..Self::default()
        };
        shared.registers.borrow_mut().prefix = shared.key("");
        shared
    }

    /// Returns `name` prefixed with the number of this timeline.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.timeline)
    }
}

/// Starts the clients of a node on its host. `name` must be unique for each start of each host.
pub(crate) fn start(api: &Client, name: &str, shared: &Rc<Shared>, seed: u64) {
    spawn_local(write(
        api.clone(),
        shared.key(&format!("w/{name}")),
        Rc::clone(shared),
        SeededRandom::new(seed + 1),
    ));
    spawn_local(watch_cluster(
        api.clone(),
        name.to_owned(),
        Rc::clone(shared),
        SeededRandom::new(!seed),
    ));
    for number in 0..SHARED_KEY_CLIENTS + shared.extra_clients.get() {
        let client = SharedKeyClient {
            api: api.clone(),
            shared: Rc::clone(shared),
            random: SeededRandom::new(seed + 2 + number),
        };
        spawn_local(client.run());
    }
}

/// Writes a key that no other client writes, and records it if the write is acknowledged.
async fn put(api: &Client, key: &str, shared: &Shared) {
    let change = Change::Put(key, KvPut::default());
    if let WriteOutcome::Answered(true) = api.change(key, change).await {
        let mut history = shared.history.borrow_mut();
        history.record(key);
        history.acknowledged.insert(key.to_owned());
    }
}

/// Writes one new key after another. Acknowledged keys must never be lost.
async fn write(api: Client, prefix: String, shared: Rc<Shared>, random: SeededRandom) {
    for serial in 0_u64.. {
        sleep(Duration::from_millis(5 + random.below(60))).await;
        if shared.stopped.get() {
            return;
        }
        put(&api, &format!("{prefix}/{serial}"), &shared).await;
    }
}

fn marker(timeline: usize) -> String {
    format!("{MARKERS}{timeline}")
}

/// Writes the timeline's marker key, and calls [`check_cluster`] repeatedly.
async fn watch_cluster(api: Client, name: String, shared: Rc<Shared>, random: SeededRandom) {
    loop {
        sleep(Duration::from_millis(50 + random.below(400))).await;
        if shared.stopped.get() {
            return;
        }
        if !shared.is_marked.get() {
            let change = Change::Put("", KvPut::default());
            let written = api.change(&marker(shared.timeline), change).await;
            if let WriteOutcome::Answered(true) = written {
                shared.is_marked.set(true);
            }
        }
        let mode = [ReadMode::Default, ReadMode::Stale][random.below(2) as usize];
        check_cluster(&api, &name, &shared, mode).await;
    }
}

/// Checks that the agent reads from its own cluster: it must never return the marker key of an unrelated timeline.
pub(crate) async fn check_cluster(api: &Client, name: &str, shared: &Shared, mode: ReadMode) {
    let own = marker(shared.timeline);
    let inherited = shared.parent.map(marker);
    for found in api.keys(MARKERS, mode).await.unwrap_or_default() {
        assert!(
            found == own || Some(&found) == inherited.as_ref(),
            "{name} of {own} reads another cluster: a {mode:?} read shows {found}"
        );
    }
}

/// Writes `number` keys at once, to get a long log.
pub(crate) async fn fill(api: &Client, number: u64, shared: &Shared) {
    let keys: Vec<String> = (0..number)
        .map(|n| shared.key(&format!("w/fill/{n}")))
        .collect();
    join_all(keys.iter().map(|key| put(api, key, shared))).await;
}

/// A client that operates on the shared keys.
struct SharedKeyClient {
    api: Client,
    shared: Rc<Shared>,
    random: SeededRandom,
}

/// A session that acquires locks.
struct Session {
    id: String,
    /// The number that identifies the session in the history.
    number: u64,
}

impl SharedKeyClient {
    async fn run(self) {
        let mut session = None;
        loop {
            sleep(Duration::from_millis(5 + self.random.below(100))).await;
            if self.shared.stopped.get() {
                return;
            }
            let key = self
                .shared
                .registers
                .borrow_mut()
                .pick(self.random.next_u64());
            if session.is_none() {
                session = self.session().await;
            }
            match (self.random.below(12), &session) {
                (0, Some(session)) => self.acquire(&key, session).await,
                (1, Some(session)) => self.release(&key, session).await,
                (other, _) => self.run_operation(&key, other).await,
            }
        }
    }

    async fn run_operation(&self, key: &str, choice: u64) {
        match choice {
            0..=2 => self.put(key).await,
            3 => self.delete(key).await,
            4 | 5 => self.swap(key).await,
            6 => self.read_stale(key).await,
            7 => drop(self.read(key, ReadMode::Consistent).await),
            8 => drop(self.read(key, ReadMode::List).await),
            _ => drop(self.read(key, ReadMode::Default).await),
        }
    }

    async fn session(&self) -> Option<Session> {
        let id = self.api.session(None).await?;
        let number = self.shared.sessions.get() + 1;
        self.shared.sessions.set(number);
        Some(Session { id, number })
    }

    /// Acquires the key's lock, unless another session holds it.
    async fn acquire(&self, key: &str, session: &Session) {
        let condition = KvPut {
            acquire: Some(session.id.clone()),
            ..KvPut::default()
        };
        let session = session.number;
        self.put_if(key, condition, |new, done| Op::Acquire {
            session,
            new,
            done,
        })
        .await;
    }

    /// Releases the key's lock, if this session holds it.
    async fn release(&self, key: &str, session: &Session) {
        let condition = KvPut {
            release: Some(session.id.clone()),
            ..KvPut::default()
        };
        let session = session.number;
        self.put_if(key, condition, |new, done| Op::Release {
            session,
            new,
            done,
        })
        .await;
    }

    /// Sends a write and records its outcome. `to_op` maps the response to the operation to record.
    async fn change(&self, key: &str, op: Op, change: Change<'_>, to_op: impl Fn(bool) -> Op) {
        let pending = self.shared.registers.borrow_mut().call(key, op);
        let written = self.api.change(key, change).await;
        let mut registers = self.shared.registers.borrow_mut();
        match written {
            WriteOutcome::Answered(done) => registers.answer(&pending, to_op(done)),
            WriteOutcome::Refused => registers.refused(&pending),
            WriteOutcome::Unknown => registers.unknown(&pending),
        }
    }

    async fn put(&self, key: &str) {
        let value = self.shared.registers.borrow_mut().fresh_value();
        let op = Op::Put(value);
        let value = value.to_string();
        let change = Change::Put(&value, KvPut::default());
        self.change(key, op, change, |done| {
            assert!(done, "a plain write was refused");
            op
        })
        .await;
    }

    async fn delete(&self, key: &str) {
        self.change(key, Op::Delete, Change::Delete, |_| Op::Delete)
            .await;
    }

    /// Reads a key, and then writes it with check-and-set.
    async fn swap(&self, key: &str) {
        let Some(found) = self.read(key, ReadMode::Default).await else {
            return;
        };
        let (expected, index) = match &found {
            Some(entry) => (Some(number(entry)), entry.modify_index),
            None => (None, 0),
        };
        let condition = KvPut {
            cas: Some(index),
            ..KvPut::default()
        };
        self.put_if(key, condition, |new, done| Op::Swap {
            expected,
            new,
            done,
        })
        .await;
    }

    /// Writes a new value conditionally. `op` builds the operation to record from the value and the response.
    async fn put_if(&self, key: &str, condition: KvPut, op: impl Fn(u64, Option<bool>) -> Op) {
        let new = self.shared.registers.borrow_mut().fresh_value();
        let value = new.to_string();
        let change = Change::Put(&value, condition);
        self.change(key, op(new, None), change, |done| op(new, Some(done)))
            .await;
    }

    /// Reads a shared key. The outer `None` means that there was no answer.
    async fn read(&self, key: &str, mode: ReadMode) -> Option<Option<KvPair>> {
        let pending = self.shared.registers.borrow_mut().call(key, Op::Read(None));
        let found = self.api.read(key, mode).await;
        let mut registers = self.shared.registers.borrow_mut();
        match &found {
            Some(entry) => {
                let value = entry.as_ref().map(number);
                registers.answer(&pending, Op::Read(value));
                record_entry(&mut registers, entry.as_ref());
            }
            None => registers.refused(&pending),
        }
        found
    }

    async fn read_stale(&self, key: &str) {
        if let Some(Some(entry)) = self.api.read(key, ReadMode::Stale).await {
            let mut registers = self.shared.registers.borrow_mut();
            registers.check_stale_read(key, number(&entry));
            record_entry(&mut registers, Some(&entry));
        }
    }
}

fn record_entry(registers: &mut Registers, entry: Option<&KvPair>) {
    if let Some(entry) = entry {
        registers.check_entry(entry.modify_index, &entry.key, &entry.value);
    }
}

fn number(entry: &KvPair) -> u64 {
    std::str::from_utf8(&entry.value)
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or_else(|| panic!("{} holds {:?}", entry.key, entry.value))
}

/// All keys in the local state of a server.
pub(crate) async fn all_entries(node: &Node) -> Vec<KvEntry> {
    let options = ReadOptions {
        consistency: Consistency::Stale,
        ..ReadOptions::default()
    };
    match node.read(queries::kv_list(String::new()), options).await {
        Ok(reply) => reply.answer,
        // The caller repeats the request.
        Err(_) => Vec::new(),
    }
}
