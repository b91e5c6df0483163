//! Calls the production admission rules for the model. The rules are pure, so results are memoized, and a state holds only the
//! index of its [`Knowledge`].

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use tokio::time::Instant;

use super::log::Entries;
use crate::admission::{Knowledge, Log, Message, Pass, Rule, Verdict};
use crate::consensus::SILENCE_MAX;
use crate::epochs::Epochs;

/// The index of an interned [`Knowledge`]. The default refers to the empty `Knowledge`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Known(u32);

/// A [`Message`], or another event that changes what a server knows.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Input {
    Hello {
        from: u8,
        is_peer: bool,
        theirs: Known,
        after_silence: bool,
    },
    Vote {
        term: u8,
        log: Entries,
    },
    /// The entries of `log` after the index `previous`.
    Append {
        leader: u8,
        term: u8,
        own_term: u8,
        log: Entries,
        previous: u8,
    },
    Campaign,
    Lead {
        term: u8,
    },
    Elected {
        term: u8,
        leader: u8,
    },
    Applied {
        index: u8,
    },
    Recovered {
        term: u8,
    },
    Restarted,
}

pub(super) struct Rules {
    without: Option<Rule>,
    start: Instant,
    all: Vec<Knowledge>,
    numbers: HashMap<Knowledge, Known, FastHash>,
    results: HashMap<(Known, Entries, Input), (Known, Verdict), FastHash>,
}

impl Rules {
    pub(super) fn new(without: Option<Rule>) -> Self {
        Self {
            without,
            start: Instant::now(),
            all: vec![Knowledge::default()],
            numbers: HashMap::default(),
            results: HashMap::default(),
        }
    }

    pub(super) fn epochs(&self, known: Known) -> &Epochs {
        &self.all[known.0 as usize].epochs
    }

    pub(super) fn apply(&mut self, known: Known, log: Entries, input: Input) -> (Known, Verdict) {
        if let Some(result) = self.results.get(&(known, log, input)) {
            return *result;
        }
        let mut knowledge = self.all[known.0 as usize].clone();
        let verdict = self.compute(&mut knowledge, log, input);
        knowledge.must_save = false;
        let next = *self.numbers.entry(knowledge).or_insert_with_key(|new| {
            self.all.push(new.clone());
            Known(self.all.len() as u32 - 1)
        });
        self.results.insert((known, log, input), (next, verdict));
        (next, verdict)
    }

    fn compute(&self, own: &mut Knowledge, entries: Entries, input: Input) -> Verdict {
        let term_at = |index| Some(entries.id(index as u8)?.term);
        let committed = own.epochs.last_committed();
        let log = Log {
            last: entries.last(),
            term_at_commit: committed.and_then(|id| term_at(id.index)),
        };
        let mut now = self.start;
        let mut admit =
            |message, now| own.admit_by(|rule| Some(rule) != self.without, log, message, now);
        match input {
            Input::Hello {
                from,
                is_peer,
                theirs,
                after_silence,
            } => {
                now += SILENCE_MAX * 2 * after_silence.into();
                let from = from.into();
                let epochs = self.epochs(theirs);
                return admit(
                    Message::Hello {
                        from,
                        is_peer,
                        epochs,
                    },
                    now,
                );
            }
            Input::Vote { term, log } => {
                let term = Some(term.into());
                let last = log.last();
                return admit(Message::Vote { term, last }, now);
            }
            Input::Append {
                leader,
                term,
                own_term,
                log,
                previous,
            } => {
                let ids: Vec<_> = (previous..=log.len()).filter_map(|at| log.id(at)).collect();
                let append = Message::Append {
                    leader: leader.into(),
                    term: term.into(),
                    own_term: own_term.into(),
                    ids: &ids,
                };
                return admit(append, now);
            }
            Input::Campaign => return admit(Message::Campaign, now),
            Input::Lead { term } => return admit(Message::Lead { term: term.into() }, now),
            Input::Elected { term, leader } => own.record_leader(term.into(), leader.into(), now),
            Input::Applied { index } => {
                own.record_applied(entries.id(index - 1), entries.id(index).unwrap())
            }
            Input::Recovered { term } => {
                own.epochs
                    .record_recovery(log.last.unwrap(), term_at, term.into())
            }
            Input::Restarted => {
                *own = Knowledge {
                    epochs: own.epochs.clone(),
                    ..Knowledge::default()
                }
            }
        }
        Ok(Pass::Unchanged)
    }
}

pub(super) type FastHash = BuildHasherDefault<Mixer>;

/// A hasher for small numbers. Without optimisation, the standard one takes most of the time of a search.
#[derive(Default)]
pub(super) struct Mixer(u64);

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u8(*byte));
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(value as u64);
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(value as u64);
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write_u128(&mut self, value: u128) {
        self.write_u64(value as u64);
        self.write_u64((value >> 64) as u64);
    }

    #[inline(always)]
    fn write_u64(&mut self, value: u64) {
        let product = (self.0 ^ value ^ 0x243f_6a88_85a3_08d3) as u128 * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
