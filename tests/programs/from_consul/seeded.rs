//! Repeats, skips, reorders and interrupts the steps of a takeover, while every host accepts writes.
//!
//! Afterwards, the commands of the guide must bring all hosts to the same product (Consul or this agent), with every acknowledged
//! write preserved. `SEEDS` sets the number of seeds (default 1), and `SEED=N` runs a single seed. A seed determines the steps
//! and faults, but not their exact timing.

use std::thread;
use std::time::Duration;

use tests::Random;

use super::hosts::{Hosts, Product};
use super::writer::Writer;

const VERBS: [&str; 5] = ["prepare", "arm", "swap", "cancel", "back"];

/// A step can fail while Consul elects a leader. It then asks the user to run it again.
const ATTEMPTS_MAX: usize = 5;

#[test]
#[ignore = "make test-all"]
fn takeover_with_random_faults_converges_and_keeps_every_write() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect("a number"))
    };
    let seeds = number("SEED").map_or(0..number("SEEDS").unwrap_or(1), |seed| seed..seed + 1);
    for seed in seeds {
        println!("seed {seed}: run it again with SEED={seed}");
        run(&mut Random::new(seed));
    }
}

fn run(random: &mut Random) {
    let mut hosts = Hosts::start(*random.pick(&[1, 3, 3, 3, 5]), 2);
    let writer = Writer::through(&hosts, "seeded");

    disturb(&hosts, random, "prepare");
    disturb(&hosts, random, "arm");
    hosts.wait_for_agents();
    arm(&hosts);
    for verbs in [
        &["swap"][..],
        &["swap", "cancel"],
        &["swap", "cancel", "back", "back"],
    ] {
        let verb = random.pick(verbs);
        disturb(&hosts, random, verb);
    }

    let product = *random.pick(&[Product::Agent, Product::Consul]);
    if product == Product::Consul {
        if hosts.servers.len() > 1 && random.below(3) > 0 {
            let lost = *random.pick(&hosts.servers);
            println!("host{lost} is lost");
            hosts.on(lost, "systemctl poweroff").success();
            hosts.servers.retain(|host| *host != lost);
        }
        return_to_consul(&hosts);
    } else if step(&hosts, "servers", "swap -ignore-clients -wait=15s") {
        repeat(|| step(&hosts, "clients", "swap"));
    } else {
        return_to_consul(&hosts);
        hosts.wait_for_agents();
        arm(&hosts);
        repeat(|| step(&hosts, "servers", "swap -wait=30s"));
    }

    println!("the run ends with {product:?}");
    hosts.wait_for_product(product);
    writer.stop().assert_in(&hosts.secure);
}

fn arm(hosts: &Hosts) {
    repeat(|| step(hosts, "servers,clients", "prepare") && step(hosts, "servers,clients", "arm"));
}

/// Runs a step on most hosts. Some run another step instead, start late, are interrupted, or reboot.
fn disturb(hosts: &Hosts, random: &mut Random, verb: &str) {
    let seconds =
        |random: &mut Random| random.time_up_to(Duration::from_secs(3)).as_secs_f32() + 0.01;
    let command = |verb: &str| match verb {
        "prepare" => "agent takeover prepare".to_owned(),
        _ => format!("agent takeover {verb} -wait=8s"),
    };
    thread::scope(|scope| {
        for host in hosts.all() {
            let own = command(verb);
            let interrupted = match random.below(3) {
                0 => format!("timeout -s KILL {} {own}", seconds(random)),
                _ => format!(
                    "KILL_AT={} {own}",
                    1 + random.below(if verb == "swap" { 4 } else { 10 })
                ),
            };
            let script = match random.below(16) {
                0 => continue,
                1 => command(random.pick::<&str>(&VERBS)),
                2 => format!("{own} & {own}; wait"),
                3 => format!("sleep {}; {own}", seconds(random)),
                4 | 5 => interrupted,
                6 => format!("{interrupted}; {own}"),
                7 => format!("{interrupted}; systemctl poweroff; systemctl boot"),
                _ => own,
            };
            scope.spawn(move || {
                let output = hosts.on(host, &script);
                println!("host{host}: {script}\n{}{}", output.stdout, output.stderr);
            });
        }
    });
}

/// Tries `cancel`, and follows its advice if the new cluster may have writes.
fn return_to_consul(hosts: &Hosts) {
    if !step(hosts, "servers", "cancel -wait=15s") {
        for client in &hosts.clients {
            if hosts.product(*client) != Ok(Product::Agent) {
                hosts.on(*client, "systemctl kill consul").success();
            }
        }
        repeat(|| step(hosts, "servers", "back -wait=30s"));
    }
    repeat(|| step(hosts, "clients", "back -wait=30s"));
}

fn step(hosts: &Hosts, group: &str, arguments: &str) -> bool {
    let output = hosts.run(&format!("ansible {group} -a 'agent takeover {arguments}'"));
    println!("{group}: {arguments}\n{}{}", output.stdout, output.stderr);
    output.code == Some(0)
}

#[track_caller]
fn repeat(mut steps: impl FnMut() -> bool) {
    assert!((0..ATTEMPTS_MAX).any(|_| steps()), "the step keeps failing");
}
