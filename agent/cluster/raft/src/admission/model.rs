//! A model checker for the rules: a breadth-first search of every state of three servers within some bounds.
//!
//! Each search starts with three voters, a leader and two committed entries. Responses may be late or lost. States are
//! compared by a 64-bit hash. `Violation` lists the properties.
//!
//! The model leaves out snapshots, configuration changes, pre-votes, leases, late requests, and responses that outlive the
//! rollback of a disk.

use std::collections::{HashSet, VecDeque};
use std::hash::BuildHasher as _;

use super::Rule;
use progress::Progress;
use rules::{FastHash, Rules};
use steps::{Bounds, State, Step};
use world::Violation;

mod log;
mod progress;
mod rules;
mod steps;
mod tests;
mod world;

/// Returns the number of states, or the shortest sequence of steps that leads to a violation.
fn explore(bounds: Bounds, without: Option<Rule>) -> Result<usize, (Violation, Vec<Step>)> {
    let rules = &mut Rules::new(without);
    let mut progress = Progress::default();
    let mut queue = VecDeque::from([(State::first(rules, bounds), None)]);
    let mut seen = HashSet::with_hasher(FastHash::default());
    // For each state: the number of its predecessor, and the step between them.
    let mut origins: Vec<(Option<usize>, Step)> = Vec::new();
    while let Some((state, number)) = queue.pop_front() {
        for step in state.steps() {
            let checked = state.after(rules, step).and_then(|next| match next {
                Some(next) if seen.insert(FastHash::default().hash_one(next)) => {
                    queue.push_back((next, Some(origins.len())));
                    origins.push((number, step));
                    progress.check(rules, &next.world)
                }
                _ => Ok(()),
            });
            if let Err(violation) = checked {
                let way = std::iter::successors(Some((number, step)), |(before, _)| {
                    Some(origins[(*before)?])
                });
                let mut steps: Vec<_> = way.map(|(_, step)| step).collect();
                steps.reverse();
                return Err((violation, steps));
            }
        }
    }
    Ok(seen.len() + 1)
}
