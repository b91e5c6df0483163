//! Programs that keep writing through one server or agent each, never retry, and record every failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::http::{Connection, Http};
use crate::wait::eventually;

/// Longer than an agent keeps trying, so that the agent decides whether a write fails.
const TIMEOUT: Duration = Duration::from_secs(40);

/// Without this pause, a server that refuses at once would be charged with thousands of failures.
const FAILURE_PAUSE: Duration = Duration::from_millis(50);

/// A thread that sends one write after another.
pub struct Caller {
    stop: Arc<AtomicBool>,
    succeeded: Arc<AtomicUsize>,
    thread: JoinHandle<Calls>,
}

/// The results of a [`Caller`].
#[derive(Debug, Default)]
pub struct Calls {
    /// Number of writes with the status 200 and a body other than `false`.
    pub succeeded: usize,
    /// The path and the response of every other write.
    pub failed: Vec<String>,
    /// Longest time from the start of a write until that write or a later one has succeeded.
    pub longest_stall: Duration,
}

impl Caller {
    /// Starts a caller that pauses for `pause` after each success. `write` returns the path and the body of the n-th write.
    pub fn start(
        http: Http,
        method: &'static str,
        pause: Duration,
        write: impl Fn(usize) -> (String, String) + Send + 'static,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let succeeded = Arc::new(AtomicUsize::new(0));
        let (is_stopped, count) = (Arc::clone(&stop), Arc::clone(&succeeded));
        let thread = thread::spawn(move || {
            let mut calls = Calls::default();
            let mut connection = None;
            let mut waiting_since = Instant::now();
            while !is_stopped.load(Ordering::Relaxed) {
                let (path, body) = write(calls.succeeded + calls.failed.len());
                let result = send(http, &mut connection, method, &path, &body);
                calls.longest_stall = calls.longest_stall.max(waiting_since.elapsed());
                if let Err(why) = result {
                    calls.failed.push(format!("{path}: {why}"));
                    thread::sleep(FAILURE_PAUSE);
                } else {
                    calls.succeeded += 1;
                    count.store(calls.succeeded, Ordering::Relaxed);
                    thread::sleep(pause);
                    waiting_since = Instant::now();
                }
            }
            calls
        });
        Self {
            stop,
            succeeded,
            thread,
        }
    }

    /// Waits until `more` further writes of each caller have succeeded.
    ///
    /// # Panics
    /// If a caller makes no progress.
    #[track_caller]
    pub fn wait_for_progress(callers: &[Self], more: usize) {
        let count = |caller: &Self| caller.succeeded.load(Ordering::Relaxed);
        let wanted: Vec<usize> = callers.iter().map(|caller| count(caller) + more).collect();
        eventually("the writes of every caller succeed", || {
            let mut pairs = callers.iter().zip(&wanted);
            let behind = pairs.position(|(caller, wanted)| count(caller) < *wanted);
            behind.map_or(Ok(()), |number| Err(format!("caller {number} is stalled")))
        });
    }

    /// Waits for the pending write, and returns the results.
    ///
    /// # Panics
    /// If the caller has panicked.
    pub fn stop(self) -> Calls {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("callers do not panic")
    }
}

fn send(
    http: Http,
    connection: &mut Option<Connection>,
    method: &str,
    path: &str,
    body: &str,
) -> Result<(), String> {
    let open = connection.take();
    let open = open.map_or_else(|| Connection::open(http.address, TIMEOUT), Ok);
    let mut open = open.map_err(|error| error.to_string())?;
    let reply = open.request(method, path, body.as_bytes());
    let reply = reply.map_err(|error| error.to_string())?;
    *connection = Some(open);
    if reply.status == 200 && reply.text().trim() != "false" {
        Ok(())
    } else {
        Err(format!("{} {}", reply.status, reply.text()))
    }
}
