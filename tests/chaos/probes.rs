//! Probes one server as a kubelet and a load balancer would, during and after the faults.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tests::Http;

/// Timeout of the operator's liveness probe, and of the other requests here.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Pause between two probes.
const INTERVAL: Duration = Duration::from_millis(200);

/// Maximum time for which a server may report ready while every write through it fails. It needs a few seconds to detect a
/// failure.
const READY_WITHOUT_WRITES_MAX: Duration = Duration::from_secs(30);

/// The probes of one server.
pub(crate) struct Probes {
    server: Http,
    /// Number of transitions between running and killed or frozen. The value is even while the server runs.
    changes: AtomicU64,
    violations: Mutex<Vec<String>>,
}

impl Probes {
    pub(crate) fn new(server: Http) -> Self {
        Self {
            server,
            changes: AtomicU64::new(0),
            violations: Mutex::default(),
        }
    }

    /// Call this before the server is killed or frozen, and after it responds again.
    pub(crate) fn set_running(&self, is_running: bool) {
        if self.changes.load(Ordering::SeqCst).is_multiple_of(2) != is_running {
            self.changes.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Checks that a running server passes every liveness probe.
    pub(crate) fn check_liveness(&self, goes_on: impl Fn() -> bool) {
        while goes_on() {
            let before = self.changes.load(Ordering::SeqCst);
            let result = self.request("GET", "/v1/agent/version");
            let has_run = before.is_multiple_of(2) && before == self.changes.load(Ordering::SeqCst);
            if has_run && let Err(why) = result {
                self.violations().push(format!("not live: {why}"));
            }
            std::thread::sleep(INTERVAL);
        }
    }

    /// Checks that a server that reports ready accepts writes.
    pub(crate) fn check_readiness(&self, goes_on: impl Fn() -> bool) {
        let mut failing_since = None;
        while goes_on() {
            let is_ready = self.request("GET", "/v1/agent/ready").is_ok();
            match is_ready.then(|| self.write()) {
                None | Some(Ok(())) => failing_since = None,
                Some(Err(why)) => {
                    let time = failing_since.get_or_insert_with(Instant::now).elapsed();
                    if time > READY_WITHOUT_WRITES_MAX {
                        let violation = format!("ready for {time:?} without a write: {why}");
                        self.violations().push(violation);
                        failing_since = None;
                    }
                }
            }
            std::thread::sleep(INTERVAL);
        }
    }

    /// Writes a key through this server.
    pub(crate) fn write(&self) -> Result<(), String> {
        self.request("PUT", "/v1/kv/probe")
    }

    /// The violations that the checks have found.
    pub(crate) fn violations(&self) -> MutexGuard<'_, Vec<String>> {
        self.violations.lock()
    }

    fn request(&self, method: &str, path: &str) -> Result<(), String> {
        match self.server.request_within(TIMEOUT, method, path, b"") {
            Ok(reply) if reply.status == 200 => Ok(()),
            Ok(reply) => Err(format!("{} {}", reply.status, reply.text())),
            Err(error) => Err(error.to_string()),
        }
    }
}
