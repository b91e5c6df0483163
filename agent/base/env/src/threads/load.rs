//! Decides how many request threads are used. Does no I/O.
//!
//! A single thread has the lowest cost per request: it finds more work each time it wakes up, and fills larger write batches.
//! Additional threads are therefore used only while a thread is saturated, and only if cores are free.

use std::time::{Duration, Instant};

/// Time over which a thread measures its load.
pub(super) const WINDOW: Duration = Duration::from_millis(50);

/// A measurement older than this counts as 0, because a thread measures its load only while it has work.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_millis(200);

/// Share of a core at which a thread is saturated.
const SATURATED: f64 = 0.9;

/// Load per thread, as a share of a core, at which fewer threads are enough. The thread count is halved when the remaining
/// threads would have at most this load for `COMFORTABLE_TIME`.
const COMFORTABLE: f64 = 0.7;
const COMFORTABLE_TIME: Duration = Duration::from_secs(1);

/// How long other processes must occupy the cores before the thread count is halved. The cores count as occupied when two
/// conditions hold. All threads together get at most `CROWDED_GAIN_MAX` times the CPU time that half of them could use, and they
/// wait for a core for at least `CROWDED_WAITING_MIN` of the time.
const CROWDED_TIME: Duration = Duration::from_millis(200);
const CROWDED_GAIN_MAX: f64 = 1.2;
const CROWDED_WAITING_MIN: f64 = 0.1;

/// Delay before more threads are tried again after the count was halved for lack of cores.
const CROWDED_PAUSE: Duration = Duration::from_secs(3);

/// Total load, as a share of one core, below which the threads count as idle.
const IDLE: f64 = 0.2;

/// Number of woken tasks that justify one more thread. Each task takes at least 10 µs.
pub(super) const BURST_PER_THREAD: usize = 1024;

/// Shares of a window in which a thread was running, and in which it was waiting for a core.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) running: f64,
    pub(super) waiting: f64,
}

/// The loads of the request threads.
pub(super) struct Loads {
    /// The latest load and measurement time of each available thread.
    measured: Vec<Option<(Load, Instant)>>,
    in_use: usize,
    /// The last time at which all threads in use were needed.
    needed_at: Instant,
    /// The last time at which the threads in use had enough cores.
    uncrowded_at: Instant,
    /// The earliest time at which the thread count may grow.
    may_grow_at: Instant,
}

impl Loads {
    pub(super) fn new(limit: usize, now: Instant) -> Self {
        Self {
            measured: vec![None; limit],
            in_use: 1,
            needed_at: now,
            uncrowded_at: now,
            may_grow_at: now,
        }
    }

    /// Records that `tasks` tasks are waiting for a thread, and returns the number of threads to use. This reacts at once,
    /// because such a burst would be half over before a measurement window showed it.
    pub(super) fn record_burst(&mut self, tasks: usize, now: Instant) -> usize {
        let wanted = (1 + tasks / BURST_PER_THREAD).min(self.measured.len());
        // Ignore `may_grow_at` once the threads are idle, because there is then no evidence that the cores are still busy.
        let Load { running, waiting } = self.total(now);
        if wanted > self.in_use && (now >= self.may_grow_at || running + waiting < IDLE) {
            self.in_use = wanted;
            self.needed_at = now;
            self.uncrowded_at = now;
        } else if wanted == self.in_use {
            self.needed_at = now;
        }
        self.in_use
    }

    /// Records the load of a thread, and returns the number of threads to use.
    pub(super) fn record(&mut self, thread: usize, load: Load, now: Instant) -> usize {
        self.measured[thread] = Some((load, now));
        let Load { running, waiting } = self.total(now);
        let all = self.in_use as f64;
        let half = self.in_use.div_ceil(2);

        if running > COMFORTABLE * half as f64 {
            self.needed_at = now;
        }
        if half == self.in_use
            || running > CROWDED_GAIN_MAX * half as f64
            || waiting < CROWDED_WAITING_MIN * all
        {
            self.uncrowded_at = now;
        }

        // If most threads are idle, a single connection is saturating its thread, and more threads would not help.
        let is_saturated = load.running >= SATURATED && running > all / 2.0;
        let next = if now >= self.uncrowded_at + CROWDED_TIME {
            self.may_grow_at = now + CROWDED_PAUSE;
            half
        } else if is_saturated && now >= self.may_grow_at {
            (2 * self.in_use).min(self.measured.len())
        } else if now >= self.needed_at + COMFORTABLE_TIME {
            half
        } else {
            self.in_use
        };

        if next != self.in_use {
            self.in_use = next;
            self.needed_at = now;
            self.uncrowded_at = now;
        }
        next
    }

    /// The sum of the recent loads of all threads.
    fn total(&self, now: Instant) -> Load {
        let recent = self.measured.iter().flatten();
        let recent = recent.filter(|(_, at)| now.duration_since(*at) <= MEASUREMENT_AGE_MAX);
        Load {
            running: recent.clone().map(|(load, _)| load.running).sum(),
            waiting: recent.map(|(load, _)| load.waiting).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Machine {
        loads: Loads,
        now: Instant,
        free_cores: f64,
        connections: usize,
    }

    impl Machine {
        fn new(threads: usize, free_cores: f64, connections: usize) -> Self {
            let now = Instant::now();
            let loads = Loads::new(threads, now);
            Self {
                loads,
                now,
                free_cores,
                connections,
            }
        }

        /// Simulates ten seconds of work for `cores` cores, and returns the number of threads in use in each window.
        fn run(&mut self, cores: f64) -> Vec<usize> {
            let window = |_| {
                self.now += WINDOW;
                let busy = self.loads.in_use.min(self.connections);
                let wanted = (cores / busy as f64).min(1.0);
                let running = wanted.min(self.free_cores / busy as f64);
                let waiting = wanted - running;
                for thread in 0..busy {
                    self.loads
                        .record(thread, Load { running, waiting }, self.now);
                }
                self.loads.in_use
            };
            (0..200).map(window).collect()
        }
    }

    #[test]
    fn thread_count_grows_with_the_load_up_to_the_limit_and_shrinks_again() {
        let mut machine = Machine::new(12, 16.0, 64);
        for (cores, threads) in [
            (0.85, 1),
            (1.1, 2),
            (0.8, 2),
            (3.0, 4),
            (50.0, 12),
            (0.5, 1),
        ] {
            assert_eq!(machine.run(cores)[100..], [threads; 100], "{cores}");
        }
    }

    #[test]
    fn one_busy_connection_does_not_start_all_threads() {
        assert_eq!(Machine::new(16, 16.0, 1).run(1.0).iter().max(), Some(&2));
    }

    #[test]
    fn burst_adds_threads_immediately_and_they_are_released_afterwards() {
        let mut machine = Machine::new(4, 4.0, 64);
        let threads =
            [1000, 2500, 1500, 10_000].map(|n| machine.loads.record_burst(n, machine.now));
        assert_eq!(threads, [1, 3, 3, 4]);
        assert_eq!(machine.run(0.0).last(), Some(&1));
    }

    #[test]
    fn burst_adds_no_thread_until_the_measurement_of_busy_cores_has_expired() {
        let mut machine = Machine::new(2, 1.0, 64);
        assert_eq!(machine.run(2.0).last(), Some(&1));
        assert_eq!(machine.loads.record_burst(10_000, machine.now), 1);
        let later = machine.now + MEASUREMENT_AGE_MAX + WINDOW;
        assert!(later < machine.loads.may_grow_at);
        assert_eq!(machine.loads.record_burst(10_000, later), 2);
    }

    #[test]
    fn thread_count_is_not_reduced_during_a_short_idle_period() {
        let mut machine = Machine::new(2, 2.0, 64);
        machine.run(2.0);
        let idle = machine.run(0.0);
        assert_eq!((idle[10], idle[30]), (2, 1));
    }

    #[test]
    fn second_thread_is_started_only_occasionally_while_no_core_is_free() {
        let mut machine = Machine::new(2, 1.0, 64);
        let with_two = machine
            .run(2.0)
            .iter()
            .filter(|threads| **threads == 2)
            .count();
        assert!((1..=25).contains(&with_two), "{with_two} of 200");
        machine.free_cores = 2.0;
        assert_eq!(machine.run(2.0)[100..], [2; 100]);
    }
}
