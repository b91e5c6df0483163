use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::load::{acknowledgement, write};
use super::test_env::is_ready;
use super::watch::Event;
use super::{Kube, wait_for};
use crate::Connection;

/// Maximum delay between a change of a pod and its watch event.
const WATCH_DELAY: Duration = Duration::from_secs(5);

/// Time after which a writer goes on with its next write. A write to a pod whose address is gone gets no answer. With a
/// limit longer than the replacement of two servers, all writers could wait at once, and the test would see a gap although
/// writes are accepted.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Additional time in which a response to a timed-out write still counts. Agents wait 7 s for a leader.
const LATE_RESPONSE_MAX: Duration = Duration::from_secs(10);

/// Pause between two writes of one writer.
const PAUSE: Duration = Duration::from_millis(10);

/// One write and its outcome.
#[derive(Debug)]
pub struct Attempt {
    /// Ordinal of the server that received the write.
    pub server: usize,
    /// The key that was written.
    pub key: String,
    /// When the write was sent.
    pub begun: Instant,
    /// When the outcome was known.
    pub ended: Instant,
    /// The error, or the answer if it was not `true`; `None` if the write was acknowledged.
    pub failure: Option<String>,
    /// Thread that waits for a late response if the write timed out.
    waiting: Mutex<Option<JoinHandle<Option<String>>>>,
}

fn await_late_failure(mut connection: Connection) -> JoinHandle<Option<String>> {
    std::thread::spawn(move || acknowledgement(connection.late_reply(LATE_RESPONSE_MAX)).err())
}

impl Attempt {
    /// The reason why the write failed. If it timed out, waits for a late response first, because the write may only be slow.
    fn final_failure(&self) -> Option<String> {
        match self.waiting.lock().take() {
            Some(wait) => wait.join().expect("no panic"),
            None => self.failure.clone(),
        }
    }
}

/// One writer for each server. A writer never uses another server, so that a failed write shows which server failed and
/// when.
pub struct Writers {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    attempts: Arc<Mutex<Vec<Attempt>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// Writes to the first `servers` servers of `cluster`.
    pub fn start(kube: &Kube, namespace: &str, cluster: &str, servers: usize) -> Self {
        let namespace = namespace.to_owned();
        let cluster = cluster.to_owned();
        Self::with_paths(kube, servers, move |server, path| {
            vec![Kube::agent_path(
                &namespace,
                &format!("{cluster}-server-{server}"),
                path,
            )]
        })
    }

    /// Like [`Writers::start`], but `paths` returns the API paths at which a write is tried, in order.
    pub fn with_paths(
        kube: &Kube,
        servers: usize,
        paths: impl Fn(usize, &str) -> Vec<String> + Send + Sync + 'static,
    ) -> Self {
        let paths = Arc::new(paths);
        let stop = Arc::default();
        let acknowledged = Arc::default();
        let attempts = Arc::default();

        let thread = |server: usize| {
            let stop: Arc<AtomicBool> = Arc::clone(&stop);
            let acknowledged: Arc<AtomicUsize> = Arc::clone(&acknowledged);
            let attempts: Arc<Mutex<Vec<Attempt>>> = Arc::clone(&attempts);
            let address = kube.address();
            let paths = Arc::clone(&paths);
            std::thread::spawn(move || {
                let mut connection = None;
                for serial in 0_usize.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }

                    let key = format!("writers/{server}/{serial}");
                    let begun = Instant::now();
                    let mut failure = None;
                    for path in paths(server, &format!("/v1/kv/{key}")) {
                        failure = write(&mut connection, address, &path, &key, WRITE_TIMEOUT).err();
                        if failure.is_none() {
                            break;
                        }
                    }

                    if failure.is_none() {
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                    let (failure, waiting) =
                        failure.map(|failed| (failed.why, failed.waiting)).unzip();
                    attempts.lock().push(Attempt {
                        server,
                        key,
                        begun,
                        ended: Instant::now(),
                        failure,
                        waiting: Mutex::new(waiting.flatten().map(await_late_failure)),
                    });
                    std::thread::sleep(PAUSE);
                }
            })
        };

        let threads = (0..servers).map(thread).collect();
        Self {
            stop,
            acknowledged,
            attempts,
            threads,
        }
    }

    /// Waits until `more` additional writes are acknowledged.
    ///
    /// # Panics
    /// If there is no progress.
    #[track_caller]
    pub fn wait_for_progress(&self, more: usize) {
        let from = self.acknowledged.load(Ordering::Relaxed);
        wait_for(&format!("{more} more writes are accepted"), || {
            let done = self.acknowledged.load(Ordering::Relaxed) - from;
            if done >= more { Ok(()) } else { Err(done) }
        });
    }

    /// Stops the writers, and checks that `pod` returns every acknowledged write. Returns all attempts in the order in
    /// which they ended.
    ///
    /// # Panics
    /// If a write is lost.
    #[track_caller]
    pub fn check(self, kube: &Kube, namespace: &str, pod: &str) -> Vec<Attempt> {
        self.check_at(kube, |path| Kube::agent_path(namespace, pod, path))
    }

    /// Like [`Writers::check`], but `api_path` returns the API path of the agent to read from.
    ///
    /// # Panics
    /// If a write is lost.
    #[track_caller]
    pub fn check_at(mut self, kube: &Kube, api_path: impl Fn(&str) -> String) -> Vec<Attempt> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a writer does not panic");
        }
        let attempts = std::mem::take(&mut *self.attempts.lock());

        let path = api_path("/v1/kv/writers/?keys");
        let keys = wait_for("the writes are read back", || kube.get(&path));
        let found: BTreeSet<&str> = keys
            .as_array()
            .expect("an array of keys")
            .iter()
            .filter_map(|key| key.as_str())
            .collect();

        let acknowledged = attempts.iter().filter(|attempt| attempt.failure.is_none());
        let lost: Vec<&str> = acknowledged
            .map(|attempt| attempt.key.as_str())
            .filter(|key| !found.contains(key))
            .collect();
        assert!(
            lost.is_empty(),
            "{} acknowledged writes are lost at {path}: {lost:?}",
            lost.len()
        );
        attempts
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Longest time between two acknowledged writes of any writer.
pub fn longest_gap(attempts: &[Attempt]) -> Duration {
    let mut ends: Vec<Instant> = attempts
        .iter()
        .filter(|attempt| attempt.failure.is_none())
        .map(|attempt| attempt.ended)
        .collect();
    ends.sort();
    let gaps = ends.windows(2).map(|pair| pair[1] - pair[0]);
    gaps.max().unwrap_or_default()
}

/// Failed writes to servers that were available all the time, with their errors. `outages` is the result of [`outages`].
pub fn unexpected_failures<'a>(
    attempts: &'a [Attempt],
    outages: &BTreeMap<usize, Vec<(Instant, Instant)>>,
) -> Vec<(&'a Attempt, String)> {
    let excused = |attempt: &Attempt| {
        let times = outages.get(&attempt.server).into_iter().flatten();
        times.into_iter().any(|(from, to)| {
            attempt.ended + WATCH_DELAY >= *from && attempt.begun <= *to + WATCH_DELAY
        })
    };
    attempts
        .iter()
        .filter(|attempt| !excused(attempt))
        .filter_map(|attempt| Some((attempt, attempt.final_failure()?)))
        .collect()
}

/// For each server ordinal, the times during which its pod was not ready, from the events of a watch of the pods.
///
/// # Panics
/// If a server did not become ready again.
pub fn outages(events: &[Event], cluster: &str) -> BTreeMap<usize, Vec<(Instant, Instant)>> {
    let prefix = format!("{cluster}-server-");
    let mut since: BTreeMap<usize, Instant> = BTreeMap::new();
    let mut all: BTreeMap<usize, Vec<(Instant, Instant)>> = BTreeMap::new();
    for event in events {
        let pod = &event.object;
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let Some(number) = name.strip_prefix(&prefix).and_then(|n| n.parse().ok()) else {
            continue;
        };
        if event.event_type == "DELETED" || !is_ready(pod) {
            since.entry(number).or_insert(event.at);
        } else if let Some(since) = since.remove(&number) {
            all.entry(number).or_default().push((since, event.at));
        }
    }
    assert!(since.is_empty(), "not ready again: {since:?}");
    all
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// A write that gets this response after its time limit.
    fn answered_late(response: &str) -> Attempt {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        let limit = Duration::from_millis(100);
        let failure = write(&mut None, address, "/", "", limit).expect_err("a timeout");
        let (mut stream, _) = listener.accept().expect("the connection");
        // With unread input, closing would reset the connection.
        assert_ne!(stream.read(&mut [0; 1024]).expect("the request"), 0);
        stream.write_all(response.as_bytes()).expect("sent");
        Attempt {
            server: 0,
            key: String::new(),
            begun: Instant::now(),
            ended: Instant::now(),
            failure: Some(failure.why),
            waiting: Mutex::new(failure.waiting.map(await_late_failure)),
        }
    }

    #[test]
    fn timed_out_write_counts_as_failed_only_if_its_late_response_is_an_error() {
        let attempts = [
            answered_late("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue"),
            answered_late("HTTP/1.1 500 X\r\nContent-Length: 9\r\n\r\nno leader"),
        ];
        let failed = unexpected_failures(&attempts, &BTreeMap::new());
        let errors: Vec<_> = failed.into_iter().map(|(_, why)| why).collect();
        assert_eq!(errors, ["500: no leader"]);
    }
}
