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

/// A load, with the labels of its rows.
struct Load {
    label: &'static str,
    /// The label with TLS and ACLs, if the load also runs that way.
    secure_label: Option<&'static str>,
    op: Op,
    /// With one connection the figure is the latency, otherwise the throughput.
    connections: usize,
}

impl Load {
    const fn throughput(label: &'static str, op: Op) -> Self {
        Self {
            label,
            secure_label: None,
            op,
            connections: 64,
        }
    }
}

const LOADS: [Load; 6] = [
    Load {
        secure_label: Some("KV writes with TLS and ACLs, 64 connections"),
        ..Load::throughput("KV writes, 64 connections", Op::Put)
    },
    Load::throughput(
        "KV writes through a follower, 64 connections",
        Op::ForwardedPut,
    ),
    Load {
        label: "KV write latency, 1 connection, median",
        secure_label: None,
        op: Op::Put,
        connections: 1,
    },
    Load {
        secure_label: Some("KV reads with TLS and ACLs, 64 connections"),
        ..Load::throughput("KV reads, 64 connections", Op::Default)
    },
    Load::throughput("consistent KV reads, 64 connections", Op::Consistent),
    Load::throughput("stale KV reads from a follower, 64 connections", Op::Stale),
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
    let mut rows = compare(&peers);

    peers.retain(|(who, _)| *who != Who::Consul);
    let keys = setting("BENCH_KV_KEYS", 1_000_000) as usize;
    rows.push(memory_per_key(&peers, keys));
    rows.push(restart(&mut peers, keys));
    rows
}

fn rounds() -> u64 {
    setting("BENCH_KV_ROUNDS", 3).max(1)
}

/// Runs all loads on `plain`, and some also on clusters with TLS and ACLs.
fn compare(plain: &Peers) -> Vec<Row> {
    let certificates = Certificates::create();
    let mut secure: Peers = vec![(Who::Ours, Box::new(Agents::secure(None, &certificates)))];
    if let Some(program) = consul() {
        let agents = Agents::secure(Some(&program), &certificates);
        secure.push((Who::Consul, Box::new(agents)));
    }
    for (_, peer) in plain.iter().chain(&secure) {
        peer.fill(0, KEYS);
    }
    LOADS
        .iter()
        .flat_map(|load| take_turns(plain, &secure, load))
        .collect()
}

/// Puts a load on each cluster in turn, so that the machine's changing speed affects all of them.
fn take_turns(plain: &Peers, secure: &Peers, load: &Load) -> Vec<Row> {
    let plan = Plan {
        op: load.op,
        connections: load.connections,
        seconds: setting("BENCH_KV_SECONDS", 2).max(1),
        keys: KEYS,
    };
    let unit = if load.connections == 1 { "ms" } else { "/s" };
    let mut plain_row = row(load.label, unit);
    let mut secure_row = load.secure_label.map(|label| row(label, unit));
    for _ in 0..rounds() {
        plain_row = add_round(plain_row, plain, &plan);
        secure_row = secure_row.map(|row| add_round(row, secure, &plan));
    }
    [plain_row].into_iter().chain(secure_row).collect()
}

fn add_round(mut row: Row, peers: &Peers, plan: &Plan) -> Row {
    for (who, peer) in peers {
        let Some(reached) = peer.load(plan) else {
            continue;
        };
        let value = if plan.connections == 1 {
            reached.p50 / 1e3
        } else {
            reached.rate()
        };
        row = row
            .with(*who, Figure::under_load([(value, reached.generator)]))
            .overloaded_if(*who, peer.has_lost_leader());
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
