//! Clients that read, write, compare and delete a few keys through all servers, and record the results.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tests::{Http, Op, PendingOp, Random, Registers, Reply};

/// Time limit for a request. After it the outcome is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between two operations of a client, which limits the time of the linearizability check.
const OPERATION_INTERVAL: Duration = Duration::from_millis(4);

/// Size of the values that make the logs grow, so that the small disk is full soon.
const FILLER_BYTES: usize = 200_000;

/// State that all clients share.
pub(crate) struct Clients {
    servers: Vec<Http>,
    registers: Mutex<Registers>,
    answered: AtomicUsize,
    stop: AtomicBool,
}

/// Outcome of a request.
enum Outcome {
    /// The server answered the request.
    Answer(Reply),
    /// The server reported that it did nothing.
    Refused,
    /// The request may or may not have had an effect.
    Unknown,
}

impl Clients {
    pub(crate) fn new(servers: Vec<Http>) -> Self {
        Self {
            servers,
            registers: Mutex::default(),
            answered: AtomicUsize::new(0),
            stop: AtomicBool::new(false),
        }
    }

    pub(crate) fn registers(&self) -> MutexGuard<'_, Registers> {
        self.registers.lock()
    }

    /// Number of answered operations.
    pub(crate) fn answered(&self) -> usize {
        self.answered.load(Ordering::Relaxed)
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Runs one client until all are stopped.
    pub(crate) fn run(&self, seed: u64) {
        let mut random = Random::new(seed);
        while self.is_running() {
            let server = *random.pick(&self.servers);
            let key = self.registers().pick(random.below(1 << 20));
            match random.below(8) {
                0..=2 => self.put(server, &key),
                3 => self.delete(server, &key),
                4 => self.swap(server, &key),
                5 => self.read_stale(server, &key),
                6 => drop(self.read(server, &key, "consistent")),
                _ => drop(self.read(server, &key, "")),
            }
            std::thread::sleep(OPERATION_INTERVAL);
        }
    }

    /// Overwrites one key with large values.
    pub(crate) fn fill(&self, seed: u64) {
        let mut random = Random::new(seed);
        let value = "x".repeat(FILLER_BYTES);
        while self.is_running() {
            let server = *random.pick(&self.servers);
            let _ =
                server.request_within(REQUEST_TIMEOUT, "PUT", "/v1/kv/filler", value.as_bytes());
            std::thread::sleep(OPERATION_INTERVAL * 5);
        }
    }

    fn send(&self, server: Http, method: &str, path: &str, body: &str) -> Outcome {
        match server.request_within(REQUEST_TIMEOUT, method, path, body.as_bytes()) {
            Ok(reply) if reply.status == 200 || reply.status == 404 => {
                self.answered.fetch_add(1, Ordering::Relaxed);
                Outcome::Answer(reply)
            }
            // These errors promise that the request had no effect, which the check relies on.
            Ok(reply) if reply.status == 503 || reply.text().contains("No cluster leader") => {
                Outcome::Refused
            }
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => Outcome::Refused,
            _ => Outcome::Unknown,
        }
    }

    fn record(&self, pending: &PendingOp, outcome: Outcome, answer: impl FnOnce(Reply) -> Op) {
        match outcome {
            Outcome::Answer(reply) => {
                let op = answer(reply);
                self.registers().answer(pending, op);
            }
            Outcome::Refused => self.registers().refused(pending),
            Outcome::Unknown => self.registers().unknown(pending),
        }
    }

    fn put(&self, server: Http, key: &str) {
        let (value, pending) = {
            let mut registers = self.registers();
            let value = registers.fresh_value();
            (value, registers.call(key, Op::Put(value)))
        };
        let path = format!("/v1/kv/{key}?flags={value}");
        let outcome = self.send(server, "PUT", &path, &value.to_string());
        self.record(&pending, outcome, |_| Op::Put(value));
    }

    fn delete(&self, server: Http, key: &str) {
        let pending = self.registers().call(key, Op::Delete);
        let outcome = self.send(server, "DELETE", &format!("/v1/kv/{key}"), "");
        self.record(&pending, outcome, |_| Op::Delete);
    }

    /// Reads a key, and then writes it with check-and-set.
    fn swap(&self, server: Http, key: &str) {
        let Some(found) = self.read(server, key, "consistent") else {
            return;
        };
        let expected = found.map(|(value, _)| value);
        let index = found.map_or(0, |(_, index)| index);
        let (new, pending) = {
            let mut registers = self.registers();
            let new = registers.fresh_value();
            let done = None;
            let call = Op::Swap {
                expected,
                new,
                done,
            };
            (new, registers.call(key, call))
        };
        let path = format!("/v1/kv/{key}?flags={new}&cas={index}");
        let outcome = self.send(server, "PUT", &path, &new.to_string());
        self.record(&pending, outcome, |reply| Op::Swap {
            expected,
            new,
            done: Some(reply.text().trim() == "true"),
        });
    }

    /// Value and modify index of a key. The outer `None` means that there was no answer.
    fn read(&self, server: Http, key: &str, mode: &str) -> Option<Option<(u64, u64)>> {
        let pending = self.registers().call(key, Op::Read(None));
        let outcome = self.send(server, "GET", &format!("/v1/kv/{key}?{mode}"), "");
        let found = match &outcome {
            Outcome::Answer(reply) => Some(entry(reply)),
            _ => None,
        };
        self.record(&pending, outcome, |reply| {
            Op::Read(entry(&reply).map(|(value, _)| value))
        });
        found
    }

    fn read_stale(&self, server: Http, key: &str) {
        let path = format!("/v1/kv/{key}?stale");
        if let Outcome::Answer(reply) = self.send(server, "GET", &path, "")
            && let Some((value, index)) = entry(&reply)
        {
            let mut registers = self.registers();
            registers.check_stale_read(key, value);
            registers.check_entry(index, key, &value.to_le_bytes());
        }
    }
}

/// Value and modify index of an entry. The flags contain the value as a number.
fn entry(reply: &Reply) -> Option<(u64, u64)> {
    if reply.status == 404 {
        return None;
    }
    let json = reply.json();
    let number = |name: &str| json[0][name].as_u64().expect("a number");
    Some((number("Flags"), number("ModifyIndex")))
}
