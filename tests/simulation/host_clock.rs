//! The clocks of a simulated host: a monotonic clock that may run too fast, and a wall clock that may be wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use agent_env::Clock;
use tokio::time::{Instant, advance, sleep};

use crate::net::Network;

/// Start time of every simulation: 2026-01-01.
const EPOCH_MS: i64 = 1_767_225_600_000;

/// Interval at which a fast clock is advanced.
const STEP: Duration = Duration::from_millis(1);

/// Both clocks of a host. Clones share their state. The clocks keep running while the host is down.
#[derive(Clone)]
pub(crate) struct HostClock {
    network: Network,
    /// Offset of the wall clock from the simulated time.
    wall_offset_ms: Arc<AtomicI64>,
    /// Rate of the monotonic clock relative to simulated time, in thousandths.
    rate: Arc<AtomicU64>,
}

impl HostClock {
    /// Creates a clock that runs at the rate of simulated time, with its wall clock `ahead` of simulated time.
    pub(crate) fn new(network: Network, ahead: Duration) -> Self {
        Self {
            network,
            wall_offset_ms: Arc::new(AtomicI64::new(ahead.as_millis() as i64)),
            rate: Arc::new(AtomicU64::new(1000)),
        }
    }

    /// Moves the wall clock forward, or back if `by_ms` is negative.
    pub(crate) fn step_wall(&self, by_ms: i64) {
        self.wall_offset_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Sets the rate of the monotonic clock relative to simulated time, in thousandths. It takes effect at the host's next start.
    /// A clock cannot be slower than simulated time, so the minimum rate is 1000.
    pub(crate) fn set_rate(&self, rate: u64) {
        assert!(rate >= 1000);
        self.rate.store(rate, Ordering::Relaxed);
    }

    /// Converts a duration on this clock to simulated time.
    pub(crate) fn to_world_time(&self, local: Duration) -> Duration {
        local * 1000 / self.rate.load(Ordering::Relaxed) as u32
    }

    /// The simulated time.
    pub(crate) fn now(&self) -> Duration {
        self.network.now()
    }

    /// Advances the paused clock of the current tokio runtime at this clock's rate, for as long as the future lives.
    ///
    /// A simulation step advances the clocks of all hosts equally. This task adds the extra time of a fast clock.
    pub(crate) async fn run(self) {
        let rate = self.rate.load(Ordering::Relaxed) as u32;
        if rate == 1000 {
            return;
        }
        let started = self.now();
        let local = Instant::now();
        loop {
            sleep(STEP).await;
            let due = (self.now() - started) * rate / 1000;
            let missing = due.saturating_sub(local.elapsed());
            if missing >= STEP {
                advance(Duration::from_millis(missing.as_millis() as u64)).await;
            }
        }
    }
}

impl Clock for HostClock {
    fn unix_ms(&self) -> u64 {
        let now = self.now().as_millis() as i64 + self.wall_offset_ms.load(Ordering::Relaxed);
        u64::try_from(EPOCH_MS + now).unwrap_or(0)
    }
}
