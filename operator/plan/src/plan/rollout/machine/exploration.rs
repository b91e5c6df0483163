//! Explores every state that the machine can reach in a small cluster.
//!
//! Between two reconciles, one thing happens: an agent stops, starts or loses its node, a check ends, a minute passes, or the
//! user edits the spec or pauses the update. `world.rs` is that model, with a small planner and driver. `rules.rs` has the
//! invariants that hold in every reconcile.

mod group;
mod rules;
mod world;

use std::collections::{HashMap, VecDeque};

use crate::plan::rollout::Role;
use group::Edit;
use world::{Faults, World};

/// The edits of the spec that differ for the servers.
const CHANGES: [Edit; 4] = [
    Edit::GoodTemplate,
    Edit::BadTemplate,
    Edit::GoodSettings,
    Edit::BadSettings,
];

const CLIENT_ROLES: [Role; 2] = [Role::Clients, Role::NodeAgents];

/// Visits every reachable state, and checks that the rollout terminates from each one once faults stop.
fn explore(start: World) {
    let mut is_known_to_end = HashMap::from([(start.clone(), false)]);
    let mut queue = VecDeque::from([start.clone()]);

    while let Some(world) = queue.pop_front() {
        if world.is_rolled_out() {
            continue;
        }
        for event in world.events() {
            let next = world.after(event);
            if !is_known_to_end.contains_key(&next) {
                is_known_to_end.insert(next.clone(), false);
                queue.push_back(next);
            }
        }
    }

    let worlds: Vec<World> = is_known_to_end.keys().cloned().collect();
    for start in &worlds {
        let mut path = Vec::new();
        let mut world = start.clone();
        while !world.has_ended() && is_known_to_end.get(&world) != Some(&true) {
            assert!(path.len() < 100, "the rollout does not end: {world:#?}");
            let next = world.after(world.calm_event());
            path.push(std::mem::replace(&mut world, next));
        }
        is_known_to_end.extend(path.into_iter().map(|world| (world, true)));
    }
    println!("{start}: {} states", worlds.len());
}

/// Each of these edits, with each other edit or a revert after it.
fn pairs(edits: &[Edit]) -> Vec<(Edit, Edit)> {
    let mut pairs = Vec::new();
    for &first in edits {
        let others = edits.iter().copied().filter(|edit| *edit != first);
        pairs.extend(others.chain([Edit::Original]).map(|second| (first, second)));
    }
    pairs
}

fn client_changes() -> Vec<Edit> {
    [&CHANGES[..], &[Edit::BadClientTemplate]].concat()
}

#[test]
#[ignore = "make test-e2e"]
fn every_good_change_completes_and_every_bad_change_is_rolled_back() {
    for edit in CHANGES {
        explore(World::of_servers(edit, Faults::Unlimited));
    }
}

#[test]
#[ignore = "make test-e2e"]
fn a_pause_at_any_moment_only_delays_the_servers() {
    for edit in CHANGES {
        explore(World::of_servers(edit, Faults::AtMost(0)).with_pauses());
    }
}

#[test]
#[ignore = "make test-e2e"]
fn clients_and_node_agents_only_get_changes_that_work_on_the_servers() {
    for role in CLIENT_ROLES {
        for edit in client_changes() {
            explore(World::with_clients(role, edit, Faults::AtMost(1)).with_pauses());
        }
    }
}

#[test]
#[ignore = "make test-e2e"]
fn rollouts_of_clients_terminate_after_a_second_edit_at_any_moment() {
    for role in CLIENT_ROLES {
        for (first, second) in pairs(&client_changes()) {
            explore(World::with_clients(role, first, Faults::AtMost(0)).with_second_edit(second));
        }
    }
}

mod nightly {
    use super::*;

    #[test]
    #[ignore = "make test-all"]
    fn rollouts_terminate_after_a_second_edit_at_any_moment() {
        for (first, second) in pairs(&CHANGES) {
            explore(World::of_servers(first, Faults::Unlimited).with_second_edit(second));
        }
    }

    #[test]
    #[ignore = "make test-all"]
    fn rollouts_of_clients_terminate_after_a_second_edit_a_fault_and_pauses() {
        for role in CLIENT_ROLES {
            for (first, second) in pairs(&client_changes()) {
                let world = World::with_clients(role, first, Faults::AtMost(1));
                explore(world.with_pauses().with_second_edit(second));
            }
        }
    }
}
