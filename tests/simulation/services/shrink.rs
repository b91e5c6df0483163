//! Minimizes a failing plan to the steps that are needed to reproduce the failure.

use super::draw;
use crate::swarm::Failure;

/// Environment variable with the numbers of the steps to run, separated by commas.
const STEPS: &str = "STEPS";

/// The numbers of the steps to run, for a plan with `count` steps.
pub(super) fn selected(count: usize) -> Vec<usize> {
    let Ok(text) = std::env::var(STEPS) else {
        return (1..=count).collect();
    };
    let numbers = text.split_terminator(',').map(str::parse);
    numbers
        .collect::<Result<_, _>>()
        .expect("STEPS has numbers")
}

/// Prints a short run that breaks the same rule as the seed, and how to repeat it.
pub(crate) fn shrink(seed: u64) {
    let list = |steps: &[usize]| Vec::from_iter(steps.iter().map(usize::to_string)).join(",");
    let run = |steps: &[usize]| Failure::of("services", seed, (STEPS, list(steps)));
    let mut steps = selected(draw::plan(seed).1.len());
    let Some(mut failure) = run(&steps) else {
        return println!("services: seed {seed} passes");
    };

    for size in [8, 3, 1] {
        for chunk in steps.clone().rchunks(size) {
            let mut fewer = steps.clone();
            fewer.retain(|step| !chunk.contains(step));
            if let Some(same) = run(&fewer).filter(|new| new.kind == failure.kind) {
                steps = fewer;
                failure = same;
            }
        }
    }

    println!(
        "{}services: seed {seed}, minimized:\n    {STEPS}={} SEED={seed} cargo test --workspace --test simulation -- services",
        failure.output,
        list(&steps)
    );
}
