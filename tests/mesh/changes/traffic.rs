//! Sends steady traffic, with one thread for each kind of request.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use tests::{Client, ClientSession};

use crate::common::wait_until;

/// A repeated request, and its allowed outcomes.
pub(super) struct Probe {
    pub(super) client: Client,
    pub(super) outcomes: &'static [&'static str],
    /// Whether every other request uses one connection that stays open.
    pub(super) keeps_connection: bool,
    /// Pause between two requests, which limits the load.
    pub(super) pause: Duration,
}

/// Running probes, by name.
#[derive(Default)]
pub(super) struct Traffic(BTreeMap<&'static str, Running>);

struct Running {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct State {
    is_stopped: AtomicBool,
    successes: AtomicUsize,
    failure: OnceLock<String>,
}

impl Traffic {
    /// Starts a probe. Closed connections are tolerated until its first success, because the proxy may not be listening yet.
    pub(super) fn start(&mut self, name: &'static str, probe: Probe) {
        self.stop(name);
        let state = Arc::new(State::default());
        let shared = state.clone();
        let thread = Some(std::thread::spawn(move || probe.run(&shared)));
        self.0.insert(name, Running { state, thread });
    }

    /// Stops a probe after its current request, if it runs.
    #[track_caller]
    pub(super) fn stop(&mut self, name: &str) {
        if let Some(running) = self.0.remove(name) {
            let state = running.state.clone();
            drop(running);
            state.check(name);
        }
    }

    /// Waits until each probe has had this many more successes.
    #[track_caller]
    pub(super) fn wait_for(&self, more: usize) {
        let count = |running: &Running| running.state.successes.load(SeqCst);
        let goals: Vec<usize> = self
            .0
            .values()
            .map(|running| count(running) + more)
            .collect();
        for ((name, running), goal) in self.0.iter().zip(goals) {
            wait_until(&format!("requests of {name} flow"), || {
                running.state.check(name);
                count(running) >= goal
            });
        }
    }
}

impl State {
    #[track_caller]
    fn check(&self, name: &str) {
        if let Some(failure) = self.failure.get() {
            panic!("{name}: {failure}");
        }
    }
}

impl Probe {
    fn run(&self, state: &State) {
        let mut open: Option<ClientSession> = None;
        while !state.is_stopped.load(SeqCst) {
            let successes = state.successes.load(SeqCst);
            let (result, connection) = match &mut open {
                Some(open) if successes.is_multiple_of(2) => {
                    (open.request("GET", "/", ""), "the open")
                }
                _ => (self.client.get("/"), "a new"),
            };
            let outcome = Client::outcome_of(&result);
            if self.outcomes.contains(&outcome.as_str()) {
                state.successes.fetch_add(1, SeqCst);
                if self.keeps_connection && open.is_none() {
                    open = self.client.connect().ok();
                }
            } else if successes > 0 || outcome != "closed" {
                let details = result.map(|reply| reply.text());
                let failure = format!("{outcome} on {connection} connection: {details:?}");
                println!("{failure}");
                state.failure.get_or_init(|| failure);
                return;
            }
            std::thread::sleep(self.pause);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, SeqCst);
        self.thread.take().map(JoinHandle::join);
    }
}
