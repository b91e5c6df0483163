//! Checks that concurrent operations of many clients on a few keys are linearizable: one order of all operations
//! explains all answers, and each operation takes effect at one moment between its call and its answer.
//!
//! `todc-utils` searches for that order (Wing and Gong's algorithm with Lowe's cache of failed states). An operation of
//! unknown outcome counts as unanswered: it may take effect at any later time. If it takes effect after all other
//! operations, this is the same as if it never did.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::hash::Hash;

use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

/// Number of keys in use at the same time.
const SLOTS: u64 = 3;

/// Operations on one key before a new key replaces it. The time of the search grows with the square of this number.
const OPERATIONS_MAX: usize = 120;

/// Operations of unknown outcome on one key before a new key replaces it. Each one doubles the time of the search.
const UNKNOWN_MAX: usize = 5;

/// An operation of a client on a key. Every written value is unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Op {
    /// A read and its result. The value is `None` if the key does not exist, and always `None` in the call event.
    Read(Option<u64>),
    /// Writes this value.
    Put(u64),
    /// Removes the key.
    Delete,
    /// Writes `new` if the value of the key is `expected` (check-and-set).
    Swap {
        /// The expected value; `None` if the key must not exist.
        expected: Option<u64>,
        /// The value to write.
        new: u64,
        /// Whether it was written; `None` if unknown.
        done: Option<bool>,
    },
    /// Writes `new` and acquires the key's lock for a session, unless another session holds it.
    Acquire {
        /// The session that acquires the lock.
        session: u64,
        /// The value to write.
        new: u64,
        /// Whether it was written; `None` if unknown.
        done: Option<bool>,
    },
    /// Writes `new` and releases the key's lock, if the session holds it.
    Release {
        /// The session that releases the lock.
        session: u64,
        /// The value to write.
        new: u64,
        /// Whether it was written; `None` if unknown.
        done: Option<bool>,
    },
}

impl Op {
    /// The value that the operation writes, if any.
    fn new_value(self) -> Option<u64> {
        match self {
            Op::Put(new)
            | Op::Swap { new, .. }
            | Op::Acquire { new, .. }
            | Op::Release { new, .. } => Some(new),
            Op::Read(_) | Op::Delete => None,
        }
    }
}

/// Value and lock of an existing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Entry {
    value: u64,
    /// The session that holds the lock.
    holder: Option<u64>,
}

struct KeyModel;

/// Applies a conditional write. Returns whether its response is consistent with the condition, and the new state.
fn conditional(
    done: Option<bool>,
    holds: bool,
    before: Option<Entry>,
    after: Entry,
) -> (bool, Option<Entry>) {
    let seen = done.is_none_or(|done| done == holds);
    (seen, if seen && holds { Some(after) } else { before })
}

impl Specification for KeyModel {
    type State = Option<Entry>;
    type Operation = Op;

    fn init() -> Self::State {
        None
    }

    fn apply(op: &Op, state: &Self::State) -> (bool, Self::State) {
        let value = state.map(|entry| entry.value);
        let holder = state.and_then(|entry| entry.holder);
        let entry = |value, holder| Entry { value, holder };
        match *op {
            Op::Read(seen) => (seen == value, *state),
            // A plain write does not change the lock.
            Op::Put(new) => (true, Some(entry(new, holder))),
            Op::Delete => (true, None),
            Op::Swap {
                expected,
                new,
                done,
            } => conditional(done, value == expected, *state, entry(new, holder)),
            Op::Acquire { session, new, done } => {
                let free = holder.is_none_or(|holder| holder == session);
                conditional(done, free, *state, entry(new, Some(session)))
            }
            Op::Release { session, new, done } => {
                conditional(done, holder == Some(session), *state, entry(new, None))
            }
        }
    }
}

/// The operations on one key, in the order of their calls and answers.
#[derive(Default)]
struct Register {
    events: Vec<(usize, Action<Op>)>,
    called: usize,
    /// Operations without an answer, or with an unknown outcome.
    open: BTreeMap<usize, Op>,
    /// Number of operations of unknown outcome.
    unknown: usize,
}

/// Identifies an operation that has started.
pub struct PendingOp {
    key: String,
    number: usize,
}

/// The history of all keys.
#[derive(Default)]
pub struct Registers {
    /// Prefix of every key.
    pub prefix: String,
    keys: BTreeMap<String, Register>,
    generations: BTreeMap<u64, u64>,
    values: u64,
    /// For each log index, the key and value that it wrote.
    written: BTreeMap<u64, (String, Vec<u8>)>,
    /// Keys and values of all attempted writes.
    tried: BTreeSet<(String, u64)>,
}

impl Registers {
    /// Chooses one of the keys in use. `choice` is a random number.
    pub fn pick(&mut self, choice: u64) -> String {
        let slot = choice % SLOTS;
        let generation = self.generations.entry(slot).or_default();
        let name = |generation: u64| format!("{}r/{slot}/{generation}", self.prefix);
        if let Some(register) = self.keys.get(&name(*generation))
            && (register.called >= OPERATIONS_MAX || register.unknown >= UNKNOWN_MAX)
        {
            *generation += 1;
        }
        name(*generation)
    }

    /// Returns a value that was never written.
    pub fn fresh_value(&mut self) -> u64 {
        self.values += 1;
        self.values
    }

    /// Records the start of an operation.
    pub fn call(&mut self, key: &str, op: Op) -> PendingOp {
        if let Some(value) = op.new_value() {
            self.tried.insert((key.to_owned(), value));
        }
        let register = self.keys.entry(key.to_owned()).or_default();
        let number = register.called;
        register.called += 1;
        register.events.push((number, Action::Call(op)));
        register.open.insert(number, op);
        PendingOp {
            key: key.to_owned(),
            number,
        }
    }

    /// Records the answer of an operation. `op` contains the result.
    pub fn answer(&mut self, pending: &PendingOp, op: Op) {
        let register = self.register(pending);
        register.open.remove(&pending.number);
        register.events.push((pending.number, Action::Response(op)));
    }

    /// Records that the node rejected the operation. The check then assumes that it had no effect.
    pub fn refused(&mut self, pending: &PendingOp) {
        let register = self.register(pending);
        register.open.remove(&pending.number);
        register
            .events
            .retain(|(number, _)| *number != pending.number);
    }

    /// Records that the outcome of the operation is unknown.
    pub fn unknown(&mut self, pending: &PendingOp) {
        let register = self.register(pending);
        if matches!(register.open.get(&pending.number), Some(Op::Read(_))) {
            self.refused(pending);
        } else {
            register.unknown += 1;
        }
    }

    fn register(&mut self, pending: &PendingOp) -> &mut Register {
        self.keys
            .get_mut(&pending.key)
            .expect("the operation was recorded")
    }

    /// Checks the result of a stale read: the value may be old, but a client must have tried to write it.
    ///
    /// # Panics
    /// If no client tried to write the value.
    pub fn check_stale_read(&self, key: &str, value: u64) {
        assert!(
            self.tried.contains(&(key.to_owned(), value)),
            "a stale read of {key} saw {value}, which was never written"
        );
    }

    /// Records that a server has `key` with `value` at log index `index`, and checks that all servers agree.
    ///
    /// # Panics
    /// If another server has another entry there.
    pub fn check_entry(&mut self, index: u64, key: &str, value: &[u8]) {
        let now = (key.to_owned(), value.to_vec());
        let first = self.written.entry(index).or_insert_with(|| now.clone());
        assert_eq!(
            *first, now,
            "two servers have different entries at log index {index}"
        );
    }

    /// Checks that the history of each key is linearizable.
    ///
    /// # Panics
    /// If it is not. The message contains the history.
    pub fn check(&self) {
        for (key, register) in &self.keys {
            let mut events = register.events.clone();
            for (number, op) in &register.open {
                if matches!(op, Op::Read(_)) {
                    events.retain(|(other, _)| other != number);
                } else {
                    events.push((*number, Action::Response(*op)));
                }
            }
            if events.is_empty() {
                continue;
            }
            assert!(
                WGLChecker::<KeyModel>::is_linearizable(History::from_actions(events)),
                "the history of {key} is not linearizable:\n{}",
                register.to_text()
            );
        }
    }

    /// The whole history, to compare two runs.
    pub fn trace(&self) -> impl Hash {
        self.keys
            .iter()
            .map(|(key, register)| (key.clone(), register.to_text()))
            .collect::<Vec<_>>()
    }
}

impl Register {
    fn to_text(&self) -> String {
        let mut text = String::new();
        for (number, action) in &self.events {
            let (sign, op) = match action {
                Action::Call(op) => ("call  ", op),
                Action::Response(op) => ("answer", op),
            };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "  {sign} {number:>3} {op:?}");
        }
        text
    }
}

/// Checks that the checker rejects two impossible histories: an old value that returns after it was replaced, and a
/// lock with two holders.
///
/// # Panics
/// If it accepts one of them.
pub fn checker_self_test() {
    let lock = |session, new, done| Op::Acquire { session, new, done };
    let impossible = [
        vec![
            (Op::Put(1), Op::Put(1)),
            (Op::Put(2), Op::Put(2)),
            (Op::Read(None), Op::Read(Some(1))),
        ],
        vec![
            (lock(1, 1, None), lock(1, 1, Some(true))),
            (Op::Put(2), Op::Put(2)),
            (lock(2, 3, None), lock(2, 3, Some(true))),
        ],
    ];
    for history in impossible {
        let mut registers = Registers::default();
        for (call, answer) in history {
            let pending = registers.call("r", call);
            registers.answer(&pending, answer);
        }
        let events = registers.keys["r"].events.clone();
        assert!(
            !WGLChecker::<KeyModel>::is_linearizable(History::from_actions(events)),
            "the checker accepts an impossible history:\n{}",
            registers.keys["r"].to_text()
        );
    }
}
