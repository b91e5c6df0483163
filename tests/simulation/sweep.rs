//! Runs scenarios with many seeds, each in its own process, and prints how to reproduce a failure.

use std::ops::Range;
use std::process::{Command, ExitCode, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use parking_lot::Mutex;
use rand::SeedableRng as _;

use crate::{Scenario, services, swarm};

/// Number of seeds for each scenario; `SEEDS` overrides it. `make soak` runs many more.
const DEFAULT_SEEDS: u64 = 1;
/// Minimum number of seeds for the scenario `services`, whose runs are cheap.
const SERVICES_SEEDS_MIN: u64 = 20;

/// A scenario that must fail with one of a few seeds.
#[derive(Clone)]
pub(crate) struct ExpectedFailure {
    /// Name of the scenario.
    pub(crate) scenario: &'static str,
    /// The old bug to enable, for programs that contain the patches.
    pub(crate) bug: Option<&'static str>,
    /// Part of the expected failure message.
    pub(crate) message: &'static str,
    /// The seeds to try. At least one of them must fail.
    pub(crate) seeds: Range<u64>,
}

/// All scenarios and expected failures.
pub(crate) struct TestPlan {
    /// Scenarios that must pass.
    pub(crate) scenarios: &'static [(&'static str, Scenario)],
    /// The scenarios of a plain `cargo test`. The others count as `#[ignore]`, unless an argument names them.
    pub(crate) quick: &'static [&'static str],
    /// Scenarios that only run if their name and `SEED` are given.
    pub(crate) only_by_name: &'static [(&'static str, Scenario)],
    /// Scenarios that must fail.
    pub(crate) expected_failures: &'static [ExpectedFailure],
    /// Scenarios that must fail with an old bug.
    pub(crate) old_bugs: &'static [ExpectedFailure],
}

/// Runs the scenarios that the environment and the arguments select.
pub(crate) fn main(plan: &TestPlan) -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let filters: Vec<&str> = arguments
        .iter()
        .map(String::as_str)
        .filter(|a| !a.starts_with('-'))
        .collect();
    let all = plan.scenarios.iter().chain(plan.only_by_name);
    // A scenario's full name selects only that scenario, even if other names contain it.
    let is_whole_name = |part: &str| all.clone().any(|(name, _)| *name == part);
    let matches = |name: &str, part: &str| {
        if is_whole_name(part) {
            name == part
        } else {
            name.contains(part)
        }
    };
    let has_flag = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let is_skipped = |name: &str| {
        let mut parts = arguments.iter().filter_map(|a| a.strip_prefix("--skip="));
        parts.any(|part| format!("simulation::{name}").contains(part))
    };
    let is_selected = |name: &str| {
        let is_wanted = if filters.is_empty() {
            has_flag("--include-ignored") || plan.quick.contains(&name) != has_flag("--ignored")
        } else {
            filters.iter().any(|part| matches(name, part))
        };
        is_wanted && !is_skipped(name)
    };

    if has_flag("--list") {
        for (name, _) in plan.scenarios.iter().filter(|(name, _)| is_selected(name)) {
            println!("simulation::{name}: test");
        }
        return ExitCode::SUCCESS;
    }

    if let Some(seed) = number("SEED") {
        if has_flag("--plan") {
            swarm::print_plan(seed);
            return ExitCode::SUCCESS;
        }
        if has_flag("--shrink") {
            match filters[..] {
                ["services"] => services::shrink(seed),
                _ => swarm::shrink(seed),
            }
            return ExitCode::SUCCESS;
        }
        for (name, scenario) in all.clone().filter(|(name, _)| is_selected(name)) {
            let digest = run_here(*scenario, seed);
            println!("{name}: seed {seed}: digest {digest:016x}");
        }
        return ExitCode::SUCCESS;
    }

    tests::checker_self_test();
    if has_flag("--old-bugs") {
        println!("{} old bugs", plan.old_bugs.len());
        return run_jobs(plan.old_bugs.iter().cloned().map(Job::ExpectedFailure));
    }

    let seeds = number("SEEDS").unwrap_or(DEFAULT_SEEDS);
    let names = plan.scenarios.iter().map(|(name, _)| *name);
    let names: Vec<&str> = names.filter(|name| is_selected(name)).collect();
    let expected = plan.expected_failures.iter().cloned();
    let expected = expected.filter(|expected| is_selected(expected.scenario));
    let first = number("FIRST_SEED").unwrap_or(0);
    let must_pass = (first..first + seeds).flat_map(|seed| {
        // Some runs are repeated, because a failure can only be analysed if it is reproducible.
        let numbered = names.iter().zip(seed..);
        numbered.map(move |(name, turn)| Job::Seed {
            name,
            seed,
            runs_twice: turn.is_multiple_of(10),
        })
    });
    let services_end = if is_selected("services") {
        first + SERVICES_SEEDS_MIN
    } else {
        first
    };
    let more = first + seeds..services_end;
    let must_pass = must_pass.chain(more.map(|seed| Job::Seed {
        name: "services",
        seed,
        runs_twice: false,
    }));

    println!("{} scenarios, {seeds} seeds each", names.len());
    run_jobs(expected.map(Job::ExpectedFailure).chain(must_pass))
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} is not a number: {text}")),
    )
}

/// Runs one seed in this process. The seed determines all random numbers of the process.
fn run_here(scenario: Scenario, seed: u64) -> u64 {
    crate::logs::init();
    // Seed the generator after the logger has drawn its random numbers, so that logging does not change the run.
    mad_turmoil::rand::set_rng(rand::rngs::StdRng::seed_from_u64(seed));
    // tokio catches panics in tasks, but here every panic must fail the run.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    // Use a new thread, because hash maps keep their seed in a thread local that is already initialized in this thread.
    thread::spawn(move || scenario(seed))
        .join()
        .expect("a panic exits the process")
}

/// A unit of work.
enum Job {
    Seed {
        name: &'static str,
        seed: u64,
        runs_twice: bool,
    },
    ExpectedFailure(ExpectedFailure),
}

/// Runs all jobs in parallel, with one worker per processor.
fn run_jobs(jobs: impl Iterator<Item = Job> + Send) -> ExitCode {
    let queue = Mutex::new(jobs);
    let failed = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let job = queue.lock().next();
                    let passed = match job {
                        None => break,
                        Some(Job::Seed {
                            name,
                            seed,
                            runs_twice,
                        }) => passes(name, seed, runs_twice),
                        Some(Job::ExpectedFailure(expected)) => fails_as_expected(expected),
                    };
                    if !passed {
                        failed.store(true, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    if failed.into_inner() {
        return ExitCode::FAILURE;
    }
    println!("all passed");
    ExitCode::SUCCESS
}

fn run_in_child(name: &str, seed: u64, bug: Option<&str>) -> Output {
    Command::new(std::env::current_exe().expect("this program has a path"))
        .arg(name)
        .env("SEED", seed.to_string())
        .envs(bug.map(|bug| ("OLD_BUG", bug)))
        .output()
        .expect("this program can be started")
}

fn all_output(output: &Output) -> String {
    let stdout = &output.stdout;
    let stderr = &output.stderr;
    format!(
        "{}{}",
        String::from_utf8_lossy(stdout),
        String::from_utf8_lossy(stderr)
    )
}

/// Runs one seed and returns whether it passed. Prints the output if it failed.
fn passes(name: &str, seed: u64, runs_twice: bool) -> bool {
    let output = run_in_child(name, seed, None);
    if !output.status.success() {
        println!(
            "{}{name}: seed {seed} FAILED ({}): run it again with\n    SEED={seed} cargo test --workspace --test simulation -- {name}",
            all_output(&output),
            output.status,
        );
        if name == "swarm" {
            swarm::shrink(seed);
        }
        return false;
    }
    if runs_twice && run_in_child(name, seed, None).stdout != output.stdout {
        println!("{name}: seed {seed} ran differently the second time");
        return false;
    }
    true
}

/// Whether one of the seeds fails with the expected message.
fn fails_as_expected(expected: ExpectedFailure) -> bool {
    let ExpectedFailure {
        scenario,
        bug,
        message,
        seeds,
    } = expected;
    let name = bug.unwrap_or(scenario);
    for seed in seeds.clone() {
        let output = run_in_child(scenario, seed, bug);
        if output.status.success() {
            continue;
        }
        let output_text = all_output(&output);
        if output_text.contains(message) {
            println!("{name}: found by seed {seed} of {scenario}");
            return true;
        }
        println!("{output_text}{name}: seed {seed} FAILED, but not because {message:?}");
        return false;
    }
    println!("{name}: NOT FOUND by the seeds {seeds:?} of {scenario}");
    false
}
