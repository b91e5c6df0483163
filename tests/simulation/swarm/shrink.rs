//! Minimizes a failing plan until no further simplification reproduces the failure.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use parking_lot::Mutex;

use super::plan::Plan;
use super::topology::{Disks, Formation};
use super::{PLAN, plan_of};

/// Precedes the name of the broken rule in the message of a failure.
pub(crate) const MARK: &str = "broken: ";

/// Durations below this are not halved.
const DURATION_MIN: Duration = Duration::from_secs(8);

/// The kinds of failure for which this process has already minimized a plan. One bug may fail hundreds of seeds, and minimizing
/// each costs dozens of runs.
static SHRUNK: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// How a run has failed.
pub(crate) struct Failure {
    /// The broken rule, or the source location of any other panic.
    pub(crate) kind: String,
    pub(crate) output: String,
}

/// Prints the shortest plan that fails as the one of `seed` does, and how to run it.
pub(crate) fn shrink(seed: u64) {
    let mut plan = plan_of(seed);
    let Some(mut failure) = run(seed, &plan) else {
        return println!("swarm: seed {seed} passes");
    };

    let kind = failure.kind.clone();
    if !SHRUNK.lock().insert(kind.clone()) {
        return println!("swarm: seed {seed}: add --shrink to minimize its plan");
    }

    let mut next = 0;
    let mut has_shrunk = false;
    let mut tried = BTreeSet::new();
    loop {
        let Some(candidate) = simpler(&plan).into_iter().nth(next) else {
            if !std::mem::take(&mut has_shrunk) {
                break;
            }
            next = 0;
            continue;
        };
        let is_new = tried.insert(candidate.to_string());
        match is_new.then(|| run(seed, &candidate)).flatten() {
            Some(same) if same.kind == kind => {
                plan = candidate;
                failure = same;
                has_shrunk = true;
            }
            _ => next += 1,
        }
    }

    println!(
        "{}swarm: seed {seed}, minimized:\n    {PLAN}='{plan}' SEED={seed} cargo test --workspace --test simulation -- swarm",
        failure.output
    );
}

/// The plans that are one step simpler than `plan`, with the largest simplifications first.
fn simpler(plan: &Plan) -> Vec<Plan> {
    let mut plans = Vec::new();
    let mut add = |change: &dyn Fn(&mut Plan)| {
        let mut changed = plan.clone();
        change(&mut changed);
        plans.extend((changed != *plan).then_some(changed));
    };
    add(&|plan| plan.topology.remote = 0);
    add(&|plan| plan.topology.clients = 0);
    for index in (0..plan.events.len()).rev() {
        add(&|plan| drop(plan.events.remove(index)));
    }
    add(&|plan| plan.topology.acls = false);
    add(&|plan| plan.topology.short_log = false);
    add(&|plan| plan.topology.disks = Disks::Empty);
    add(&|plan| plan.topology.formation = Formation::Expect);
    for (index, event) in plan.events.iter().enumerate() {
        if event.lasts >= DURATION_MIN {
            add(&|plan| plan.events[index].lasts /= 2);
        }
    }
    plans
}

fn run(seed: u64, plan: &Plan) -> Option<Failure> {
    Failure::of("swarm", seed, (PLAN, plan.to_string()))
}

impl Failure {
    /// Runs a seed in another process, with an environment variable. `None` if it passes.
    pub(crate) fn of(scenario: &str, seed: u64, variable: (&str, String)) -> Option<Self> {
        let output = Command::new(std::env::current_exe().expect("this program has a path"))
            .arg(scenario)
            .env("SEED", seed.to_string())
            .envs([variable])
            .env("RUST_BACKTRACE", "0")
            .output()
            .expect("this program can be started");
        if output.status.success() {
            return None;
        }
        let output = String::from_utf8_lossy(&output.stderr).into_owned();
        let after = |mark: &str| output.split_once(mark)?.1.split_whitespace().next();
        let kind = after(MARK).or_else(|| after("panicked at "));
        let kind = kind.unwrap_or_default().to_owned();
        Some(Self { kind, output })
    }
}
