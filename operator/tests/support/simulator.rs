//! What the seeded simulators share: the choice of seeds, their threads, and the report of a failure.
//!
//! `SEEDS=N` runs N seeds, from `FIRST` on. `SEED=N` runs one seed and prints its log.

pub(crate) mod copies;
mod random;
mod runner;
mod site;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;

pub(crate) use random::Random;
pub(crate) use runner::{Counts, Runner};
pub(crate) use site::Site;

/// A simulation in which a seed decides everything.
pub(crate) trait Simulator: Sized {
    /// The name of the test that runs a chosen seed.
    const TEST: &'static str;

    /// Sets up the cluster that the seed starts from.
    async fn draw(seed: u64) -> Self;

    /// Plays the seed to its end. Panics if a rule is broken.
    async fn play(&mut self);

    fn runner(&self) -> &Runner;
}

/// The value of a numeric environment variable.
pub(crate) fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} must be a number, not {text:?}")),
    )
}

/// The seeds that the environment asks for. By default these are the first `count` seeds, and the `regressions`.
pub(crate) fn seeds(count: u64, regressions: &[u64]) -> Vec<u64> {
    if let Some(seed) = number("SEED") {
        return vec![seed];
    }
    let count = number("SEEDS").unwrap_or(count);
    match number("FIRST") {
        Some(first) => (first..first + count).collect(),
        None => {
            let later = regressions.iter().copied().filter(|seed| *seed >= count);
            (0..count).chain(later).collect()
        }
    }
}

/// Plays the seeds on all cores, and returns the sum of their counts. Panics at the end if any seed has failed.
pub(crate) fn run<S: Simulator>(seeds: &[u64]) -> Counts {
    let next = AtomicUsize::new(0);
    let totals = Mutex::new(Counts::default());
    let broken = Mutex::new(Vec::new());
    let work = || {
        while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            match play(seed, |simulator: &S| simulator.runner().counts().clone()) {
                Some(counts) => totals.lock().add_all(&counts),
                None => broken.lock().push(seed),
            }
        }
    };

    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..cores.min(seeds.len()) {
            scope.spawn(work);
        }
    });

    let mut broken = broken.into_inner();
    broken.sort_unstable();
    let totals = totals.into_inner();
    println!("{} seeds: {totals}", seeds.len());
    assert_eq!(broken, [0; 0], "seeds that break a rule");
    totals
}

/// Plays one seed, and returns what `summary` takes from its final state. If it fails, prints its log and returns None.
pub(crate) fn play<S: Simulator, T>(seed: u64, summary: impl FnOnce(&S) -> T) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut simulator = None;
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let drawn = runtime.block_on(Box::pin(S::draw(seed)));
        runtime.block_on(Box::pin(simulator.insert(drawn).play()));
    }));

    let log = || simulator.as_ref().map(|played| played.runner().log());
    if let Err(panic) = ended {
        let why = panic.downcast_ref::<String>().map(String::as_str);
        let why = why.or_else(|| panic.downcast_ref::<&str>().copied());
        // One call, so that the lines of other threads do not interleave. `tests/simulation/bugs/run` looks for the last line.
        println!(
            "{}\nseed {seed} failed: {}\nseed {seed}; again: SEED={seed} cargo test -p operator --test in_memory {}\n",
            log().unwrap_or_default(),
            why.unwrap_or_default(),
            S::TEST
        );
        return None;
    }
    if number("SEED").is_some() {
        println!("{}", log().unwrap_or_default());
    }
    simulator.as_ref().map(summary)
}
