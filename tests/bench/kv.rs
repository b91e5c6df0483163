//! The key-value store of this project, etcd and Consul: throughput, latency and memory.
//!
//! `BENCH_KV_ROUNDS` (default 3) is how often each load runs, and `BENCH_KV_SECONDS` (default 2) for how long. `BENCH_KV_KEYS`
//! (default 1000000) is the final number of keys. Requires Go.

mod load;
mod peer;
mod requests;

use std::time::Instant;

use load::{Op, Plan, VALUE_BYTES};
use peer::{Agents, Peer};

use crate::secure::Certificates;
use crate::servers::{consul, consul_servers, servers};
use crate::setting;
use crate::table::{Figure, Row, Who, count, row};
use crate::usage::memory;

pub(crate) use peer::{Etcd, build_etcd, etcd_version};

/// The number of keys that the loads cycle through.
const KEYS: usize = 20_000;

/// A label, an operation and a number of connections. With one connection the figure is the latency, otherwise the throughput.
type Load = (&'static str, Op, usize);

const LOADS: [Load; 6] = [
    ("KV writes, 64 connections", Op::Put, 64),
    (
        "KV writes through a follower, 64 connections",
        Op::ForwardedPut,
        64,
    ),
    ("KV write latency, 1 connection, median", Op::Put, 1),
    ("KV reads, 64 connections", Op::Default, 64),
    ("consistent KV reads, 64 connections", Op::Consistent, 64),
    (
        "stale KV reads from a follower, 64 connections",
        Op::Stale,
        64,
    ),
];

const SECURE_LOADS: [Load; 2] = [
    ("KV writes with TLS and ACLs, 64 connections", Op::Put, 64),
    (
        "KV reads with TLS and ACLs, 64 connections",
        Op::Default,
        64,
    ),
];

type Peers = Vec<(Who, Box<dyn Peer>)>;

pub(crate) fn measure() -> Vec<Row> {
    let mut peers: Peers = vec![
        (Who::Etcd, Box::new(Etcd::start())),
        (Who::Ours, Box::new(Agents::new(servers()))),
    ];
    if let Some(cluster) = consul_servers() {
        peers.push((Who::Consul, Box::new(Agents::new(cluster))));
    }
    let mut rows = compare(&peers, &LOADS);

    peers.retain(|(who, _)| *who != Who::Consul);
    let keys = setting("BENCH_KV_KEYS", 1_000_000) as usize;
    rows.push(memory_per_key(&peers, keys));
    rows.push(restart(&mut peers, keys));
    rows
}

/// Reads and writes with TLS and ACLs.
pub(crate) fn measure_secure() -> Vec<Row> {
    let certificates = Certificates::create();
    let mut peers: Peers = vec![(Who::Ours, Box::new(Agents::secure(None, &certificates)))];
    if let Some(program) = consul() {
        let agents = Agents::secure(Some(&program), &certificates);
        peers.push((Who::Consul, Box::new(agents)));
    }
    compare(&peers, &SECURE_LOADS)
}

fn rounds() -> u64 {
    setting("BENCH_KV_ROUNDS", 3).max(1)
}

fn compare(peers: &Peers, loads: &[Load]) -> Vec<Row> {
    for (_, peer) in peers {
        peer.fill(0, KEYS);
    }
    loads.iter().map(|load| take_turns(peers, *load)).collect()
}

/// Puts a load on each system in turn, so that the machine's changing speed affects all of them.
fn take_turns(peers: &Peers, (label, op, connections): Load) -> Row {
    let plan = Plan {
        op,
        connections,
        seconds: setting("BENCH_KV_SECONDS", 2).max(1),
        keys: KEYS,
    };
    let is_latency = connections == 1;
    let mut row = row(label, if is_latency { "ms" } else { "/s" });
    for _ in 0..rounds() {
        for (who, peer) in peers {
            let Some(reached) = peer.load(&plan) else {
                continue;
            };
            let value = if is_latency {
                reached.p50 / 1e3
            } else {
                reached.rate()
            };
            row = row
                .with(*who, Figure::under_load([(value, reached.generator)]))
                .overloaded_if(*who, peer.has_lost_leader());
        }
    }
    row
}

/// Adds keys until there are `keys`, and measures the growth of the leader's memory.
fn memory_per_key(peers: &Peers, keys: usize) -> Row {
    let label = format!("memory per key of {VALUE_BYTES} B, at {} keys", count(keys));
    peers.iter().fold(row(label, "B"), |row, (who, peer)| {
        let before = memory(peer.leader_pid());
        peer.fill(KEYS, keys);
        let growth = memory(peer.leader_pid()).saturating_sub(before);
        row.with(
            *who,
            growth as f64 / keys.saturating_sub(KEYS).max(1) as f64,
        )
        .overloaded_if(*who, peer.has_lost_leader())
    })
}

fn restart(peers: &mut Peers, keys: usize) -> Row {
    let label = format!(
        "restart of a server with {} keys, until it answers reads",
        count(keys)
    );
    let mut row = row(label, "s");
    for _ in 0..rounds() {
        for (who, peer) in peers.iter_mut() {
            let begun = Instant::now();
            peer.restart(keys);
            row = row.with(*who, begun.elapsed().as_secs_f64());
        }
    }
    row
}
