//! The life of a cluster: forming, failing over, staying led under load.
//!
//! `BENCH_ROUNDS` (default 5) is how often each is tried; the median counts. `BENCH_LOAD_SECONDS` (default 30) is how long the
//! cluster is kept under full load while elections are counted; 600 for the whole claim.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use tests::{Cluster, Connection, SERVERS, eventually, run, write_until_accepted};

use crate::servers::{consul, consul_config, start};
use crate::table::{Figure, Goal, Row, Who, row};
use crate::usage::{memory, private_memory};
use crate::value::{VALUE, changed};
use crate::{REQUEST_LIMIT, cores, setting};

/// Connections that write at once under full load, spread over the three servers.
const WRITERS: usize = 64;

/// How long servers are left alone before their memory counts.
const SETTLE: Duration = Duration::from_secs(3);

/// Rounds of Consul, which takes many times longer.
const CONSUL_ROUNDS: usize = 3;

pub(crate) fn measure() -> Vec<Row> {
    let rounds = setting("BENCH_ROUNDS", 5).max(1) as usize;
    let load = Duration::from_secs(setting("BENCH_LOAD_SECONDS", 30).max(1));
    let times = |measure: fn() -> f64| -> Vec<f64> { (0..rounds).map(|_| measure()).collect() };
    let mut ours = Lives::default();
    let mut consuls = Lives::default();
    for round in 0..rounds {
        ours.add(None);
        if let Some(program) = consul().filter(|_| round < CONSUL_ROUNDS) {
            consuls.add(Some(&program));
        }
    }
    let (elections, writes) = under_load(load);
    vec![
        row(
            "manual bootstrap by hand, until the first server votes again",
            "s",
        )
        .ours(times(by_hand))
        .goal(Goal::AtMost(2.0)),
        row("the same by `operator local`", "s")
            .ours(times(by_operator))
            .goal(Goal::AtMost(2.0)),
        row(
            "`-bootstrap-expect=3`, from the start to the first write",
            "s",
        )
        .ours(ours.formed)
        .with(Who::Consul, consuls.formed)
        .goal(Goal::AtMost(1.0)),
        row("leader killed (`kill -9`), until the next write", "s")
            .ours(ours.failed_over)
            .with(Who::Consul, consuls.failed_over)
            .goal(Goal::AtMost(1.0)),
        row("leadership handed over, longest write meanwhile", "s")
            .ours(times(hand_over))
            .goal(Goal::AtMost(0.05)),
        row("memory of an idle server (RSS, largest of three)", "MB")
            .ours(ours.memory)
            .with(Who::Consul, consuls.memory)
            .goal(Goal::AtMost(20.0)),
        row("of that, private memory", "MB")
            .ours(ours.private_memory)
            .with(Who::Consul, consuls.private_memory)
            .goal(Goal::AtMost(3.0)),
        row(
            format!(
                "elections without a fault in {} s, {WRITERS} writers ({} PUTs a second)",
                load.as_secs(),
                writes / load.as_secs()
            ),
            "",
        )
        .ours(elections)
        .goal(Goal::AtMost(0.0)),
    ]
}

/// Clusters from their start to the death of their leader.
#[derive(Default)]
struct Lives {
    /// Seconds to the first write.
    formed: Vec<f64>,
    /// Seconds from the leader's death to the next write.
    failed_over: Vec<f64>,
    /// Of the largest server, in MB.
    memory: Vec<f64>,
    private_memory: Vec<f64>,
}

impl Lives {
    fn add(&mut self, consul: Option<&str>) {
        let config = consul.map_or_else(|| json!({}), |_| consul_config());
        let begun = Instant::now();
        let mut cluster = start(consul, &config);
        self.formed.push(begun.elapsed().as_secs_f64());
        cluster.wait_for_voters(&SERVERS);
        if self.memory.is_empty() {
            std::thread::sleep(SETTLE);
            let largest = |measure: fn(u32) -> u64| {
                let bytes = SERVERS.map(|name| measure(cluster[name].pid()));
                bytes.into_iter().max().unwrap_or_default() as f64 / f64::from(1 << 20)
            };
            self.memory.push(largest(memory));
            self.private_memory.push(largest(private_memory));
        }
        let leader = cluster.leader_among(&SERVERS);
        let others: Vec<&str> = SERVERS.into_iter().filter(|name| *name != leader).collect();
        let others = cluster.http_clients(&others);
        let begun = Instant::now();
        cluster[&leader].kill();
        write_until_accepted(&others, "after");
        self.failed_over.push(begun.elapsed().as_secs_f64());
    }
}

fn by_hand() -> f64 {
    let start = Instant::now();
    let cluster = Cluster::formed();
    let took = start.elapsed().as_secs_f64();
    drop(cluster);
    took
}

fn by_operator() -> f64 {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let block = tests::AddressBlock::take();
    let dir = folder.path().join("data").display().to_string();
    let file = folder.path().join("cluster.yaml");
    let text = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata:\n  name: bench\nspec:\n  servers: 3\n";
    fs::write(&file, text).expect("a file in a temporary folder");
    let (file, first) = (file.display().to_string(), block.ip(1).to_string());
    let start = Instant::now();
    run(
        "operator",
        &[
            "local",
            "up",
            &file,
            "--dir",
            &dir,
            "--detach",
            "--bind-base",
            &first,
        ],
    )
    .success();
    let took = start.elapsed().as_secs_f64();
    run("operator", &["local", "destroy", "--dir", &dir, "--yes"]).success();
    took
}

/// The longest that a write takes, through whichever server, while another one takes over.
fn hand_over() -> f64 {
    let cluster = Cluster::formed();
    write_until_accepted(&cluster.http_clients(&SERVERS), "before");
    let leader = cluster.leader_among(&SERVERS);
    let writer = cluster["C"].http().address;
    let (stop, writes) = (AtomicBool::new(false), AtomicU64::new(0));
    let until = |done: u64| {
        eventually("writes go on", || match writes.load(Ordering::Relaxed) {
            written if written >= done => Ok(written),
            written => Err(written),
        })
    };
    let write = || {
        std::thread::scope(|scope| {
            let longest = scope.spawn(|| {
                let mut connection = Connection::open(writer, REQUEST_LIMIT).expect("it runs");
                let (mut longest, mut value) = (Duration::ZERO, VALUE);
                while !stop.load(Ordering::Relaxed) {
                    let begun = Instant::now();
                    let reply = connection.request("PUT", "/v1/kv/handed", changed(&mut value));
                    assert_eq!(reply.expect("an answer").status, 200);
                    longest = longest.max(begun.elapsed());
                    writes.fetch_add(1, Ordering::Relaxed);
                }
                longest
            });
            let before = until(100);
            let path = "/v1/operator/raft/transfer-leader";
            let reply = cluster[&leader].http().request("POST", path, b"");
            assert_eq!(reply.expect("an answer").status, 200);
            until(before + 100);
            stop.store(true, Ordering::Relaxed);
            longest
                .join()
                .expect("the writer does not panic")
                .as_secs_f64()
        })
    };
    cores::generate(1, write).0
}

/// Elections while [`WRITERS`] write as fast as they can, with the share of the load generator, and how many writes there were.
fn under_load(time: Duration) -> (Figure, u64) {
    let cluster = Cluster::formed();
    write_until_accepted(&cluster.http_clients(&SERVERS), "before");
    let term = |name| eventually("a term", || cluster[name].info("raft", "term"));
    let before: u64 = term("B").parse().expect("a term is a number");
    let (stop, writes) = (AtomicBool::new(false), AtomicU64::new(0));
    let load = || {
        std::thread::scope(|scope| {
            for writer in 0..WRITERS {
                let address = cluster
                    .block
                    .socket((writer % SERVERS.len() + 1) as u8, 8500);
                let (stop, writes) = (&stop, &writes);
                scope.spawn(move || {
                    let mut connection =
                        Connection::open(address, REQUEST_LIMIT).expect("a server that runs");
                    let (path, mut value) = (format!("/v1/kv/load/{writer}"), VALUE);
                    while !stop.load(Ordering::Relaxed) {
                        let reply = connection.request("PUT", &path, changed(&mut value));
                        let reply = reply.expect("an answer");
                        assert_eq!(reply.status, 200, "{}", reply.text());
                        writes.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            std::thread::sleep(time);
            stop.store(true, Ordering::Relaxed);
        })
    };
    let ((), generator) = cores::generate(WRITERS, load);
    let after: u64 = term("B").parse().expect("a term is a number");
    let elections = (after - before) as f64;
    (
        Figure::under_load([(elections, generator)]),
        writes.into_inner(),
    )
}
