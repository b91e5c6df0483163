//! Applies random changes to a mesh under steady traffic.
//!
//! No request to a healthy, allowed upstream may fail, no denied request may pass, and each proxy must end with the same
//! configuration as a newly started one. The test runs `SEEDS` seeds (default 1), starting at `FIRST_SEED`. `SEED=N` runs a
//! single seed. A seed fixes the changes and their order, but not their timing.

mod config_dump;
mod entries;
mod traffic;
mod world;

use tests::Random;

use crate::common::unless_consul;
use world::World;

#[derive(Debug, Clone, Copy)]
enum Change {
    Router,
    Splitter,
    Resolver,
    Protocol,
    Intentions,
    /// A router that Envoy would reject, for another service of the gateway's listener.
    Mistake,
    Health,
    HostName,
    ReplaceInstance,
    RotateCa,
    RestartProxy,
    RestartAgent,
}

/// How often each change occurs in a plan. Changes that start processes are rare, because they are slow.
const CHANGES: [(Change, usize); 12] = [
    (Change::Router, 4),
    (Change::Splitter, 4),
    (Change::Resolver, 8),
    (Change::Protocol, 4),
    (Change::Intentions, 4),
    (Change::Mistake, 2),
    (Change::Health, 4),
    (Change::HostName, 4),
    (Change::ReplaceInstance, 1),
    (Change::RotateCa, 2),
    (Change::RestartProxy, 3),
    (Change::RestartAgent, 1),
];

/// Seed 0 includes every kind of change. Other seeds include about half of the kinds, each twice as often, so that rare
/// combinations occur.
fn plan(seed: u64, random: &mut Random) -> Vec<Change> {
    let mut plan = Vec::new();
    for (change, count) in CHANGES {
        let factor = if seed == 0 { 1 } else { 2 * random.below(2) };
        for _ in 0..count * factor as usize {
            plan.insert(random.below(plan.len() as u64 + 1) as usize, change);
        }
    }
    plan
}

fn run(seed: u64) {
    println!("seed {seed}: run it again with SEED={seed}");
    let random = &mut Random::new(seed);
    let plan = plan(seed, random);
    let mut world = World::start(seed.is_multiple_of(2));
    for change in plan {
        println!("{change:?}");
        match change {
            Change::Router => world.write(entries::router(random)),
            Change::Splitter => world.write(entries::splitter(random)),
            Change::Resolver => world.write(entries::resolver(random)),
            Change::Protocol => world.write(entries::protocol(random)),
            Change::Mistake => world.write(entries::mistake(random)),
            Change::Intentions => world.change_intentions(random),
            Change::Health => world.change_health(random),
            Change::HostName => world.change_host_name(),
            Change::ReplaceInstance => world.replace_instance(),
            Change::RotateCa => world.rotate_ca(),
            Change::RestartProxy => world.restart_proxy(random),
            Change::RestartAgent => world.restart_agent(random),
        }
        // Often wait for no requests, so that the next change reaches proxies that are still applying this one.
        world.traffic.wait_for(*random.pick(&[0, 0, 1, 5]));
    }
    world.finish();
}

#[test]
fn random_changes_fail_no_request_and_leave_no_stale_configuration() {
    if !unless_consul("fails requests during changes") {
        return;
    }
    let number = |name: &str| Some(std::env::var(name).ok()?.parse::<u64>().expect("a number"));
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (
            number("FIRST_SEED").unwrap_or(0),
            number("SEEDS").unwrap_or(1),
        ),
    };
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(*seed)).is_err();
    let failed: Vec<u64> = (first..first + count).filter(fails).collect();
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

#[test]
fn a_warming_cluster_gets_endpoints_even_if_it_now_uses_a_host_name() {
    if unless_consul("sends no endpoints then") {
        assert_eq!(World::start(false).end_stream_while_a_cluster_warms(), 0);
    }
}
