//! Fault injection on real servers in network namespaces, while clients read and write.
//!
//! In each round, up to three faults overlap: servers are killed, frozen or partitioned in one or both directions, or their disks
//! are full, slow or stalled, also during a leadership transfer. Then the faults end, either all at once or first for a majority.
//! Writes must resume, and `agent status` must eventually report no problem. Throughout, no liveness probe may fail, and a ready
//! server must accept writes. The clients' results must be linearizable, and all servers must end with the same state.
//!
//! `ROUNDS` is the number of rounds (default 3), and `FAULT_SECONDS` how long their faults last (default: up to 3 s).
//! `SEED` chooses the faults, but not their exact times. Needs `ip`, `strace`, and root or user namespaces.

mod clients;
mod cluster;
mod faults;
mod net;
mod probes;

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clients::Clients;
use cluster::TestCluster;
use faults::Round;
use tests::{Agent, Random, SmallDisk, eventually, holds, seed};

/// Environment variable that is set in the process with its own network and mounts.
const IN_NAMESPACE_VARIABLE: &str = "CHAOS_INSIDE";

const SERVERS: usize = 3;

const CLIENTS: u64 = 6;

/// Maximum time between the starts of two faults.
const FAULT_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Default maximum duration of the faults. A fault may or may not last long enough for an election.
const SHORT_FAULT_TIME_MAX: Duration = Duration::from_secs(3);

fn main() {
    if std::env::args().any(|argument| argument == "--list") {
        // Answer `--list` like libtest does for a test that is not ignored.
        if !std::env::args().any(|argument| argument == "--ignored") {
            println!("chaos: test");
        }
        return;
    }

    if std::env::var_os(IN_NAMESPACE_VARIABLE).is_none() {
        let program = std::env::current_exe().expect("this program has a path");
        let mut command = Command::new("unshare");
        if !rustix::process::geteuid().is_root() {
            command.args(["--user", "--map-root-user"]);
        }
        let error = command
            .args(["--net", "--mount", "--"])
            .arg(program)
            .env(IN_NAMESPACE_VARIABLE, "1")
            .exec();
        panic!("cannot run unshare (Debian: util-linux): {error}");
    }

    // Mount a private /run, because the names of network namespaces are files in /run/netns.
    let _names = SmallDisk::mount("/run".as_ref(), 1);
    tests::checker_self_test();
    net::create(SERVERS);

    let number = |name| Some(std::env::var(name).ok()?.parse().expect("a number"));
    let rounds = number("ROUNDS").unwrap_or(3);
    let fault_time = number("FAULT_SECONDS").map(Duration::from_secs);
    let mut random = Random::new(seed());

    let mut cluster = TestCluster::form();
    let clients = Clients::new(cluster.agents.iter().map(Agent::http).collect());
    let probes = Arc::clone(&cluster.probes);
    std::thread::scope(|scope| {
        for probes in probes.iter() {
            scope.spawn(|| probes.check_liveness(|| clients.is_running()));
            scope.spawn(|| probes.check_readiness(|| clients.is_running()));
        }
        for number in 0..CLIENTS {
            let clients = &clients;
            let seed = random.below(1 << 40) + number;
            scope.spawn(move || clients.run(seed));
        }
        let filler = random.below(1 << 40);
        let filling = &clients;
        scope.spawn(move || filling.fill(filler));
        // Also stops the clients after a panic, or they would run forever.
        let stop = StopOnDrop(&clients);
        wait_for_progress(&clients, 50);
        for number in 1..=rounds {
            let round = Round::draw(&mut random);
            println!("round {number}: {round:?}");
            // Draw this even if `FAULT_SECONDS` is set, so that a seed produces the same faults for any duration.
            let short = random.time_up_to(SHORT_FAULT_TIME_MAX);
            inject(&mut cluster, &round, &mut random);
            holds("the probes pass", fault_time.unwrap_or(short), || {
                cluster.check_probes()
            });
            heal(&mut cluster, &round);
            wait_for_progress(&clients, 100);
        }
        drop(stop);
    });

    cluster.check_probes().expect("the probes pass");
    cluster.check_servers_are_equal();
    clients.registers().check();
    println!("{} operations answered, linearizable", clients.answered());
}

/// Starts the faults of a round, one after the other.
fn inject(cluster: &mut TestCluster, round: &Round, random: &mut Random) {
    for fault in &round.faults {
        let effects = cluster.effects.iter().chain(&fault.effects);
        cluster.set_effects(effects.copied().collect());
        if fault.with_transfer {
            cluster.transfer_leadership();
        }
        let pause = random.time_up_to(FAULT_INTERVAL_MAX);
        holds("the probes pass", pause, || cluster.check_probes());
    }
}

/// Ends the faults, first those of a majority if the round has a minority. Every server that can reach the leader must accept
/// writes.
fn heal(cluster: &mut TestCluster, round: &Round) {
    for minority in round.minority.map(Some).into_iter().chain([None]) {
        let mut effects = cluster.effects.clone();
        effects.retain(|effect| minority.is_some_and(|server| effect.concerns(server)));
        cluster.set_effects(effects);
        let healed = Instant::now();
        let majority = (1..=SERVERS).filter(|server| Some(*server) != minority);
        // The minority server may still be the leader, and a server that is partitioned from it cannot forward writes.
        let (cut_off, linked): (Vec<_>, Vec<_>) = majority.partition(|server| {
            let mut effects = cluster.effects.iter();
            effects.any(|effect| effect.concerns(*server))
        });
        let mut groups: Vec<&[usize]> = linked.chunks(1).collect();
        if groups.is_empty() {
            groups.push(&cut_off);
        }
        for group in groups {
            let what = format!("one of {group:?} takes writes with {:?}", cluster.effects);
            eventually(&what, || {
                let writes = group
                    .iter()
                    .map(|server| cluster.probes[server - 1].write());
                writes.reduce(Result::or).expect("no group is empty")
            });
        }
        let time = healed.elapsed();
        let effects = &cluster.effects;
        println!("    writable after {time:.1?} with {effects:?}");
    }
    cluster.wait_until_healthy();
}

/// Stops the clients when dropped.
struct StopOnDrop<'c>(&'c Clients);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

fn wait_for_progress(clients: &Clients, more: usize) {
    let from = clients.answered();
    eventually(&format!("{more} more operations are answered"), || {
        let done = clients.answered() - from;
        if done >= more { Ok(()) } else { Err(done) }
    });
}
