use std::fmt::Display;
use std::io::Write as _;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

/// Time limit for every condition. It only ends a test that hangs: everything that is waited for takes far less on any
/// machine.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// Minimum pause between two checks of a condition.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Maximum pause between two checks of a condition.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Waits until `condition` returns `Ok`. An `Err` describes what is still missing.
///
/// # Panics
/// After [`DEADLINE`], with the last `Err`.
#[track_caller]
pub fn eventually<T, E: Display>(what: &str, condition: impl FnMut() -> Result<T, E>) -> T {
    poll(DEADLINE, pause, what, condition)
}

/// Like [`eventually`], for a `condition` that also asserts what must hold meanwhile. It is checked as often as by [`holds`], so
/// that a short fault is seen.
#[track_caller]
pub fn watch_until<T, E: Display>(what: &str, condition: impl FnMut() -> Result<T, E>) -> T {
    within(DEADLINE, PAUSE_MIN, what, condition)
}

/// Like [`eventually`], with another time limit and a fixed interval.
#[track_caller]
pub(crate) fn within<T, E: Display>(
    deadline: Duration,
    interval: Duration,
    what: &str,
    condition: impl FnMut() -> Result<T, E>,
) -> T {
    poll(deadline, |_, _| interval, what, condition)
}

/// The pause after a check. It grows with the duration of the check, which may have started a process, and with the time waited
/// so far, so that polling takes little CPU time from the agents.
fn pause(check: Duration, waited: Duration) -> Duration {
    // Benchmarks, which are optimised, measure how long some waits take.
    if !cfg!(debug_assertions) {
        return PAUSE_MIN;
    }
    (check * 4).max(waited / 20).clamp(PAUSE_MIN, PAUSE_MAX)
}

#[track_caller]
fn poll<T, E: Display>(
    deadline: Duration,
    pause: impl Fn(Duration, Duration) -> Duration,
    what: &str,
    mut condition: impl FnMut() -> Result<T, E>,
) -> T {
    let start = Instant::now();
    loop {
        let check = Instant::now();
        match condition() {
            Ok(value) => return value,
            Err(missing) if start.elapsed() > deadline => {
                panic!("{what}: not within {deadline:?}; last seen: {missing}")
            }
            Err(_) => std::thread::sleep(pause(check.elapsed(), start.elapsed())),
        }
    }
}

/// Checks repeatedly during `time` that `condition` holds: for events that must not happen.
///
/// # Panics
/// As soon as it does not hold.
#[track_caller]
pub fn holds<E: Display>(what: &str, time: Duration, mut condition: impl FnMut() -> Result<(), E>) {
    let start = Instant::now();
    while start.elapsed() < time {
        if let Err(broken) = condition() {
            panic!("{what}: broken after {:?}: {broken}", start.elapsed());
        }
        std::thread::sleep(PAUSE_MIN);
    }
}

/// Reports that a test of a third-party suite failed and is being retried. The message is printed even if the retry passes.
pub fn report_second_run(tests: &str) {
    // `eprintln!` would be captured.
    let _ = writeln!(std::io::stderr(), "failed, and run a second time: {tests}");
}

/// The seed of a randomised test: the environment variable `SEED`, or a new one. It is printed, so that a failure can
/// be reproduced.
///
/// # Panics
/// If `SEED` is not a number.
pub fn seed() -> u64 {
    let seed = match std::env::var("SEED") {
        Ok(text) => text.parse().expect("SEED is a number"),
        Err(_) => rand::random::<u32>().into(),
    };
    println!("seed {seed}: run again with SEED={seed}");
    seed
}

/// Random number generator of a test.
pub struct Random(StdRng);

impl Random {
    /// A generator that is seeded with `seed`.
    pub fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    /// A random number in `0..bound`. `bound` must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    /// True with a probability of 1 in `chances`.
    pub fn once_in(&mut self, chances: u64) -> bool {
        self.below(chances) == 0
    }

    /// A random element of `items`, which must not be empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    /// A random duration up to `max`.
    pub fn time_up_to(&mut self, max: Duration) -> Duration {
        Duration::from_micros(self.below(max.as_micros() as u64 + 1))
    }

    /// `len` random bytes.
    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.0.fill_bytes(&mut bytes);
        bytes
    }
}
