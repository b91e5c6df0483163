//! Keys: speed, tail, processor time, memory and disk traffic of this project, etcd and Consul, measured in turns.
//!
//! `BENCH_CORE_ROUNDS` (default 3) is how often each load is put on, `BENCH_CORE_SECONDS` (default 2) for how long.
//! `BENCH_CORE_KEYS` (default 1000000) is how many keys there are in the end. Needs Go.

pub(crate) mod load;
mod peer;
mod requests;

use std::collections::BTreeMap;
use std::time::Instant;

use load::{Op, Plan, Reached, VALUE_BYTES};
use peer::{Agents, Peer, Peers};
use tests::SERVERS;

use crate::limit::{self, Answerer};
use crate::servers::servers;
use crate::table::{Figure, Goal, Row, Who, count, median, row};
use crate::usage::{Usage, memory, written_to_disk};
use crate::{setting, waiting};

pub(crate) use peer::etcd_version;

/// Connections of the loads that are about throughput.
const CONNECTIONS: usize = 64;

/// Keys that the loads go through, and that memory is measured with.
const KEYS: usize = 20_000;

/// Keys at first when the cost of a write is measured as they grow.
const FEW_KEYS: usize = 1000;

/// Clients that wait for one key.
const WAITERS: usize = 10_000;

/// Bytes of a large value: less than Consul's limit.
const LARGE: usize = 400_000;

/// One load on ours, and the one on etcd that it is compared with.
struct Subject {
    what: &'static str,
    op: Op,
    at_leader: bool,
    /// With one, it is about time, and otherwise about throughput.
    connections: usize,
    goal: Goal,
    /// Number of the subject whose figures of etcd count here, too.
    same_as: Option<usize>,
}

impl Subject {
    /// Its load, for rows with other figures of it.
    fn name(&self) -> &str {
        self.what.trim_end_matches(", median time")
    }
}

const fn subject(
    what: &'static str,
    (op, at_leader, connections): (Op, bool, usize),
    goal: Goal,
    same_as: Option<usize>,
) -> Subject {
    Subject {
        what,
        op,
        at_leader,
        connections,
        goal,
        same_as,
    }
}

/// At least so many times etcd's rate.
const fn rate(times: f64) -> Goal {
    Goal::TimesAtLeast(times, Who::Etcd)
}

#[rustfmt::skip]
const SUBJECTS: [Subject; 6] = [
    subject("PUT, 64 connections, leader", (Op::Put, true, CONNECTIONS), rate(8.0), None),
    subject("PUT, 64 connections, follower", (Op::Put, false, CONNECTIONS), rate(7.0), Some(0)),
    subject("PUT, 1 connection, leader, median time", (Op::Put, true, 1), Goal::TimesAtMost(0.4, Who::Etcd), None),
    subject("GET `default`, 64 connections, leader", (Op::Default, true, CONNECTIONS), rate(10.0), Some(4)),
    subject("GET `consistent`, 64 connections, leader", (Op::Consistent, true, CONNECTIONS), rate(8.0), None),
    subject("GET `stale`, 64 connections, follower", (Op::Stale, false, CONNECTIONS), rate(5.0), None),
];

/// Number of the subject that is compared with the time of its syncs.
const ONE_PUT: usize = 2;

/// Number of the subject that is compared with a server which only answers.
const GET: usize = 3;

/// A load and what the servers used meanwhile, the leader first.
struct Sample {
    reached: Reached,
    used: [Usage; 3],
    /// Bytes that went to the disk meanwhile.
    written: Option<u64>,
}

impl Sample {
    fn take(peer: &dyn Peer, at_leader: bool, plan: &Plan) -> Self {
        let before = peer.pids().map(Usage::of);
        let disk = written_to_disk();
        let reached = peer.load(at_leader, plan);
        let written = disk.and_then(|before| Some(written_to_disk()? - before));
        let after = peer.pids().map(Usage::of);
        let mut used = after;
        for (used, before) in used.iter_mut().zip(&before) {
            *used = std::mem::take(used) - before;
        }
        Self {
            reached,
            used,
            written,
        }
    }

    /// Microseconds on a processor for a request, all servers together.
    fn cpu(&self) -> f64 {
        let all: f64 = self.used.iter().map(|used| used.cpu().as_secs_f64()).sum();
        all * 1e6 / self.reached.requests as f64
    }

    fn rate(&self) -> f64 {
        self.reached.rate()
    }

    fn p50_ms(&self) -> f64 {
        self.reached.p50 / 1e3
    }

    fn p99_ms(&self) -> f64 {
        self.reached.p99 / 1e3
    }

    /// Bytes written to the disk, by all three servers, for each request.
    fn written(&self) -> f64 {
        let all = self.written.map_or(f64::NAN, |bytes| bytes as f64);
        all / self.reached.requests as f64
    }
}

/// Samples of one subject, one of each round.
type Samples = BTreeMap<Who, Vec<Sample>>;

pub(crate) fn measure() -> Vec<Row> {
    let rounds = setting("BENCH_CORE_ROUNDS", 3).max(1);
    let seconds = setting("BENCH_CORE_SECONDS", 2).max(1);
    let many = setting("BENCH_CORE_KEYS", 1_000_000) as usize;
    let mut peers = Peers::start();
    let few = write_costs(&peers, FEW_KEYS, seconds);
    for (_, peer) in peers.all() {
        peer.fill(0, KEYS);
    }
    let (samples, unavoidable) = put_loads_on(&peers, rounds, seconds);
    if std::env::var("BENCH").is_ok_and(|part| part == "core") {
        print_profile(&samples[0][&Who::Ours]);
    }
    let mut rows: Vec<Row> = (0..SUBJECTS.len())
        .flat_map(|number| load_rows(&samples, number, &unavoidable))
        .collect();
    rows.push(memory_after_load(&peers));
    rows.extend(disk_rows(&samples));
    rows.extend(waiting_rows(peers.consul.as_ref(), rounds));
    rows.push(fill_up(&peers, many));
    let grown = write_costs(&peers, many, seconds);
    let growth = |who: &Who| grown[who] / few[who];
    rows.push(
        row(
            format!(
                "CPU of a PUT with {} keys, relative to {}",
                count(many),
                count(FEW_KEYS)
            ),
            "times",
        )
        .ours(growth(&Who::Ours))
        .with(Who::Etcd, growth(&Who::Etcd))
        .goal(Goal::AtMost(2.0)),
    );
    rows.push(restarts(&mut peers, many, rounds));
    drop(peers);
    rows.extend(large_values(rounds, seconds));
    rows
}

/// What no server can leave out.
#[derive(Default)]
struct Unavoidable {
    /// What a write from one connection has to wait for, in milliseconds: two syncs.
    syncs_ms: Vec<f64>,
    /// The same with the way of its bytes through three servers.
    replicated_ms: Vec<f64>,
    /// Requests a second that get the same bytes for an answer, and the share of the load generator.
    answered: Vec<(f64, f64)>,
}

/// Every load in turns, so that what the machine does meanwhile counts for all; and beside two of them, what no server can leave
/// out.
fn put_loads_on(peers: &Peers, rounds: u64, seconds: u64) -> (Vec<Samples>, Unavoidable) {
    let mut all: Vec<Samples> = SUBJECTS.iter().map(|_| Samples::new()).collect();
    let mut unavoidable = Unavoidable::default();
    let answerer = Answerer::start(&[]);
    for _ in 0..rounds {
        for (number, subject) in SUBJECTS.iter().enumerate() {
            let plan = Plan {
                op: subject.op,
                connections: subject.connections,
                seconds,
                keys: KEYS,
                value_bytes: VALUE_BYTES,
            };
            for (who, peer) in peers.all() {
                if who == Who::Etcd && subject.same_as.is_some() {
                    continue;
                }
                let sample = Sample::take(peer, subject.at_leader, &plan);
                all[number].entry(who).or_default().push(sample);
            }
            if number == ONE_PUT {
                unavoidable.syncs_ms.push(limit::syncs(seconds));
                let replicated = limit::replicated(VALUE_BYTES, seconds);
                unavoidable.replicated_ms.push(replicated);
            }
            if number == GET {
                let reached = load::agent(answerer.address, &plan);
                let answered = (reached.rate(), reached.generator);
                unavoidable.answered.push(answered);
            }
        }
    }
    (all, unavoidable)
}

/// The samples of somebody that count for a subject.
fn samples_of(all: &[Samples], number: usize, who: Who) -> &[Sample] {
    let number = match SUBJECTS[number].same_as {
        Some(same) if who == Who::Etcd => same,
        _ => number,
    };
    all[number].get(&who).map(Vec::as_slice).unwrap_or_default()
}

/// Adds a figure of everybody's samples to a row.
fn with_all(row: Row, all: &[Samples], number: usize, figure: fn(&Sample) -> f64) -> Row {
    let everybody = [Who::Ours, Who::Etcd, Who::Consul];
    everybody.into_iter().fold(row, |row, who| {
        let samples = samples_of(all, number, who).iter();
        row.with(who, samples.map(figure).collect::<Vec<_>>())
    })
}

fn load_rows(all: &[Samples], number: usize, unavoidable: &Unavoidable) -> Vec<Row> {
    let subject = &SUBJECTS[number];
    let is_about_time = subject.connections == 1;
    let unit = if is_about_time { "ms" } else { "/s" };
    let figure: fn(&Sample) -> f64 = if is_about_time {
        Sample::p50_ms
    } else {
        Sample::rate
    };
    let mut first = row(subject.what, unit).goal(subject.goal);
    for who in [Who::Ours, Who::Etcd, Who::Consul] {
        let samples = samples_of(all, number, who).iter();
        let rounds = samples.map(|sample| (figure(sample), sample.reached.generator));
        first = first.with(who, Figure::under_load(rounds));
    }
    if number == GET {
        let answered = unavoidable.answered.iter().copied();
        first = first.with(Who::Limit, Figure::under_load(answered));
    }
    let mut rows = Vec::new();
    if number == ONE_PUT {
        let ours = samples_of(all, number, Who::Ours).iter().map(figure);
        rows.extend([
            first,
            row("the same beside two syncs at once, over loopback", "ms")
                .ours(ours.collect::<Vec<_>>())
                .with(Who::Limit, unavoidable.syncs_ms.clone())
                .goal(Goal::TimesAtMost(2.0, Who::Limit)),
            row("as many bytes, only passed on and synced", "ms")
                .with(Who::Limit, unavoidable.replicated_ms.clone()),
        ]);
    } else {
        rows.push(first);
    }
    let what = subject.name();
    rows.push(with_all(
        row(format!("{what}: p99 latency"), "ms"),
        all,
        number,
        Sample::p99_ms,
    ));
    rows.push(with_all(
        row(format!("{what}: CPU of all servers per request"), "us"),
        all,
        number,
        Sample::cpu,
    ));
    rows
}

fn disk_rows(all: &[Samples]) -> impl Iterator<Item = Row> {
    // Without a disk of its own behind the folder, there is nothing to tell.
    let known = samples_of(all, 0, Who::Ours)
        .iter()
        .all(|sample| sample.written.is_some());
    let subjects = [0, ONE_PUT].into_iter().filter(move |_| known);
    subjects.map(move |number| {
        let what = format!(
            "{}: bytes on the disks per request",
            SUBJECTS[number].name()
        );
        with_all(row(what, "B"), all, number, Sample::written)
    })
}

fn memory_after_load(peers: &Peers) -> Row {
    let what = format!(
        "memory after {} keys and these loads (RSS, largest of three)",
        count(KEYS)
    );
    let row = row(what, "MB").goal(Goal::AtMost(40.0));
    peers.all().into_iter().fold(row, |row, (who, peer)| {
        let largest = peer.pids().map(memory).into_iter().max();
        row.with(who, largest.map(|bytes| bytes as f64 / f64::from(1 << 20)))
    })
}

/// Only the rows of blocking queries, with more rounds: a single one varies by a third.
pub(crate) fn measure_watchers() -> Vec<Row> {
    waiting_rows(None, setting("BENCH_CORE_ROUNDS", 11).max(1)).into()
}

/// Many blocking queries on one key, in turns with the physical limit. Ours are at new servers, which have no memory left from
/// other work that they could use.
fn waiting_rows(consul: Option<&Agents>, rounds: u64) -> [Row; 2] {
    let cluster = servers();
    let ours = &cluster[&cluster.leader_among(&SERVERS)];
    let leaders = [
        (Who::Ours, Some(ours)),
        (Who::Consul, consul.map(Agents::leader)),
    ];
    let mut memory = row(
        format!(
            "{} blocking queries on one key: memory of each",
            count(WAITERS)
        ),
        "KB",
    );
    let mut awake: BTreeMap<Who, Vec<(f64, f64)>> = BTreeMap::new();
    for round in 0..rounds {
        for (who, leader) in leaders {
            let Some(leader) = leader else { continue };
            let waited = waiting::for_a_key(leader, WAITERS);
            awake.entry(who).or_default().push(waited.awake);
            // Later rounds use what the first one has freed.
            if round == 0 {
                memory = memory.with(who, waited.bytes_each / 1024.0);
            }
        }
        let reply = ours.get("/v1/kv/watched");
        let waited = waiting::limit(&reply, WAITERS);
        awake.entry(Who::Limit).or_default().push(waited.awake);
    }
    let last = row("the same: until the last one is awake after a write", "ms");
    let last = awake.into_iter().fold(last, |row, (who, rounds)| {
        row.with(who, Figure::under_load(rounds))
    });
    [memory.goal(Goal::AtMost(4.0)), last.goal(waiting::GOAL)]
}

/// Writes `many` keys to ours and etcd, and compares what one takes in the leader's memory.
fn fill_up(peers: &Peers, many: usize) -> Row {
    let row = row(
        format!(
            "memory of a key of {VALUE_BYTES} B, at {} keys (RSS)",
            count(many)
        ),
        "B",
    )
    .goal(Goal::TimesAtMost(0.5, Who::Etcd));
    peers.all().into_iter().fold(row, |row, (who, peer)| {
        if who == Who::Consul {
            return row;
        }
        let leader = peer.pids()[0];
        let before = memory(leader);
        peer.fill(KEYS, many);
        let more = memory(leader).saturating_sub(before);
        row.with(who, more as f64 / many.saturating_sub(KEYS).max(1) as f64)
    })
}

/// Processor time of a PUT while `keys` exist, of ours and etcd.
fn write_costs(peers: &Peers, keys: usize, seconds: u64) -> BTreeMap<Who, f64> {
    let plan = Plan {
        op: Op::Put,
        connections: CONNECTIONS,
        seconds: seconds * 2,
        keys,
        value_bytes: VALUE_BYTES,
    };
    let all = peers.all().into_iter();
    all.filter(|(who, _)| *who != Who::Consul)
        .map(|(who, peer)| (who, Sample::take(peer, true, &plan).cpu()))
        .collect()
}

fn restarts(peers: &mut Peers, keys: usize, rounds: u64) -> Row {
    let (mut ours, mut etcd) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        ours.push(restart(&mut peers.ours, keys));
        etcd.push(restart(&mut peers.etcd, keys));
    }
    row(
        format!(
            "a server restarts with {} keys, until it answers reads",
            count(keys)
        ),
        "s",
    )
    .goal(Goal::AtMost(1.0))
    .ours(ours)
    .with(Who::Etcd, etcd)
}

fn restart(peer: &mut dyn Peer, keys: usize) -> f64 {
    let begun = Instant::now();
    peer.restart(keys);
    begun.elapsed().as_secs_f64()
}

/// Large values from one connection, against a disk that gets each of them three times. The servers are new: with a
/// million keys, a snapshot would take as much of the disk as the values.
fn large_values(rounds: u64, seconds: u64) -> [Row; 2] {
    let peers = Peers::start();
    let plan = Plan {
        op: Op::Put,
        connections: 1,
        seconds,
        keys: 8,
        value_bytes: LARGE,
    };
    // Until their logs have stopped growing, because the program of the limit overwrites its files, too.
    for (_, peer) in peers.all() {
        let seconds = seconds * rounds;
        peer.load(true, &Plan { seconds, ..plan });
    }
    let megabytes = |values: f64| values * LARGE as f64 / 1e6;
    let mut found: BTreeMap<Who, Vec<(f64, f64)>> = BTreeMap::new();
    let (mut disk, mut replicated) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        for (who, peer) in peers.all() {
            let reached = peer.load(true, &plan);
            let rate = megabytes(reached.rate());
            found
                .entry(who)
                .or_default()
                .push((rate, reached.generator));
        }
        disk.push(megabytes(limit::writes(LARGE, seconds)));
        replicated.push(megabytes(1e3 / limit::replicated(LARGE, seconds)));
    }
    let values = row(format!("PUT of {} KB, 1 connection", LARGE / 1000), "MB/s");
    let values = found.into_iter().fold(values, |row, (who, rounds)| {
        row.with(who, Figure::under_load(rounds))
    });
    [
        values
            .with(Who::Limit, disk)
            .goal(Goal::TimesAtLeast(0.6, Who::Limit)),
        row("as many bytes, only passed on and synced", "MB/s").with(Who::Limit, replicated),
    ]
}

/// Prints where the time of a PUT at the leader goes, by server and thread.
fn print_profile(puts: &[Sample]) {
    eprintln!("a PUT at the leader, microseconds on a processor by thread");
    let mut times: BTreeMap<(usize, &str), Vec<f64>> = BTreeMap::new();
    for sample in puts {
        for (server, used) in sample.used.iter().enumerate() {
            for (thread, time) in &used.threads {
                let each = time.as_secs_f64() * 1e6 / sample.reached.requests as f64;
                times.entry((server, thread)).or_default().push(each);
            }
        }
    }
    for ((server, thread), times) in times {
        let name = ["leader", "follower 1", "follower 2"][server];
        eprintln!(
            "{:<40}  {:>10.1}",
            format!("{name}, {thread}"),
            median(times)
        );
    }
}
