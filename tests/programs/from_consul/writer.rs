//! Writes new keys continuously, and records which writes were acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tests::{Http, eventually};

use super::hosts::Hosts;

use crate::equal;
use crate::secure::{CLIENT, Secure};

/// The pause between writes, which keeps the load low.
const PAUSE: Duration = Duration::from_millis(50);

/// A writer that stops when it is dropped.
pub(super) struct Writer {
    acknowledged: Arc<Mutex<Vec<(String, Instant)>>>,
    threads: Vec<JoinHandle<()>>,
}

/// The keys that a stopped writer has written, each with the time of its acknowledgement.
pub(super) struct Written(Vec<(String, Instant)>);

impl Writer {
    /// Starts to write through the client agent, below `written/NAME/`.
    pub(super) fn start(secure: &Secure, name: &'static str) -> Self {
        Self::new(
            vec![secure.cluster[CLIENT].http()],
            &secure.management,
            name,
        )
    }

    /// Starts to write through the agent of each host.
    pub(super) fn through(hosts: &Hosts, name: &'static str) -> Self {
        let agents = hosts.all().into_iter().map(|host| hosts.http(host));
        Self::new(agents.collect(), &hosts.secure.management, name)
    }

    fn new(agents: Vec<Http>, token: &str, name: &'static str) -> Self {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let pause = PAUSE * agents.len() as u32;
        let start = |http: Http| {
            let list = Arc::downgrade(&acknowledged);
            let token = token.to_owned();
            thread::spawn(move || {
                for number in 0_u64.. {
                    let key = format!("written/{name}/{}/{number}", http.address.ip());
                    let reply = http.put(&format!("/v1/kv/{key}?token={token}"), "");
                    match list.upgrade() {
                        None => return,
                        Some(list) if reply.is_ok_and(|reply| reply.status == 200) => {
                            list.lock().push((key, Instant::now()))
                        }
                        Some(_) => {}
                    }
                    thread::sleep(pause);
                }
            })
        };
        let writer = Self {
            threads: agents.into_iter().map(start).collect(),
            acknowledged,
        };
        writer.wait_for_writes();
        writer
    }

    fn wait_for_writes(&self) {
        let count = || self.acknowledged.lock().len();
        let before = count();
        eventually("writes succeed", || equal(count() > before + 10, true));
    }

    /// Waits for some more writes to succeed, then stops the writer.
    pub(super) fn stop(self) -> Written {
        self.wait_for_writes();
        let written = Written(self.acknowledged.lock().clone());
        drop(self.acknowledged);
        for thread in self.threads {
            thread.join().expect("no panic");
        }
        written
    }
}

impl Written {
    #[track_caller]
    pub(super) fn assert_in(&self, secure: &Secure) {
        let keys = eventually("the keys", || secure.get("/v1/kv/written/?keys&consistent"));
        let keys: BTreeSet<String> = serde_json::from_value(keys).expect("a list");
        let lost: Vec<_> = self
            .0
            .iter()
            .filter(|(key, _)| !keys.contains(key))
            .collect();
        assert!(lost.is_empty(), "lost: {lost:?}");
    }

    pub(super) fn longest_pause(&self) -> Duration {
        let pauses = self.0.windows(2).map(|pair| pair[1].1 - pair[0].1);
        pauses.max().unwrap_or_default()
    }
}
