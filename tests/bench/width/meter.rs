//! Measures the CPU time that agents spend on an operation, without the time that they would have used anyway.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::table::median;
use crate::usage::{CpuMark, cpu_with_ended_threads};

/// The idle load is the median of this many periods, so that a garbage collection or a periodic job does not raise it.
const IDLE_PERIODS: usize = 7;
const IDLE_PERIOD: Duration = Duration::from_millis(300);

/// Agents that use less than this share of a core have finished an operation.
const QUIET_LOAD: f64 = 0.05;

/// Maximum wait for agents to become quiet.
const QUIET_WAIT_MAX: Duration = Duration::from_millis(500);

/// Maximum error of a difference of [`cpu_with_ended_threads`], which adds two counters with steps of 10 ms.
const TICKS_ERROR: Duration = Duration::from_millis(20);

/// The process of an agent.
pub(super) struct Meter {
    pub(super) pid: u32,
    /// The share of a core that the agent uses without requests.
    idle_load: f64,
}

/// A running measurement of some agents.
pub(super) struct Stopwatch<'a> {
    begun: Instant,
    marks: Vec<(&'a Meter, CpuMark, Duration)>,
}

impl Meter {
    pub(super) fn new(pid: u32) -> Self {
        Self {
            pid,
            idle_load: 0.0,
        }
    }
}

/// Measures the idle load of agents.
pub(super) fn calibrate<'a>(meters: impl Iterator<Item = &'a mut Meter>) {
    std::thread::scope(|scope| {
        for meter in meters {
            scope.spawn(|| {
                meter.idle_load = median((0..IDLE_PERIODS).map(|_| {
                    let mark = CpuMark::of(meter.pid);
                    sleep(IDLE_PERIOD);
                    mark.used_since().div_duration_f64(IDLE_PERIOD)
                }));
            });
        }
    });
}

impl<'a> Stopwatch<'a> {
    pub(super) fn start(meters: &'a [Meter]) -> Self {
        let marks = meters.iter().map(|meter| {
            let total = cpu_with_ended_threads(meter.pid);
            (meter, CpuMark::of(meter.pid), total)
        });
        Self {
            marks: marks.collect(),
            begun: Instant::now(),
        }
    }

    /// Waits until the agents were quiet for `period`, and returns their CPU time above the idle load. So the result includes the
    /// work that follows an answer, such as a sync with the catalog or the rest of a garbage collection.
    pub(super) fn stop_when_quiet(self, period: Duration) -> Duration {
        let deadline = Instant::now() + QUIET_WAIT_MAX;
        let mut used = self.used();
        loop {
            sleep(period);
            let before = std::mem::replace(&mut used, self.used());
            let is_quiet = used.saturating_sub(before) < period.mul_f64(QUIET_LOAD);
            if is_quiet || Instant::now() > deadline {
                break;
            }
        }

        let idle_load: f64 = self.marks.iter().map(|(meter, ..)| meter.idle_load).sum();
        used.saturating_sub(self.begun.elapsed().mul_f64(idle_load))
    }

    fn used(&self) -> Duration {
        let times = self.marks.iter().map(|(meter, mark, total)| {
            // The clocks of threads are exact, but a thread that has exited has none.
            let of_process = cpu_with_ended_threads(meter.pid).saturating_sub(*total + TICKS_ERROR);
            mark.used_since().max(of_process)
        });
        times.sum()
    }
}
