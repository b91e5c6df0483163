//! Bootstrap, failover and the memory of an idle server.
//!
//! `BENCH_ROUNDS` (default 5) is the number of clusters that are measured.

use std::time::{Duration, Instant};

use serde_json::json;
use tests::{Cluster, SERVERS, write_until_accepted};

use crate::servers::{consul, consul_config, start};
use crate::setting;
use crate::table::{Row, Who, row};
use crate::usage::memory;

/// How long the servers are idle before their memory is measured.
const SETTLE: Duration = Duration::from_secs(3);

/// The maximum number of rounds for Consul, whose rounds take much longer.
const CONSUL_ROUNDS: usize = 3;

pub(crate) fn measure() -> Vec<Row> {
    let rounds = setting("BENCH_ROUNDS", 5).max(1) as usize;
    let mut ours = Lives::default();
    let mut consuls = Lives::default();
    for round in 0..rounds {
        ours.add(None);
        if let Some(program) = consul()
            && round < CONSUL_ROUNDS
        {
            consuls.add(Some(&program));
        }
    }
    let manual: Vec<f64> = (0..rounds).map(|_| by_hand()).collect();
    vec![
        row("manual bootstrap of three servers", "s").ours(manual),
        row(
            "bootstrap with `-bootstrap-expect=3`, until the first write",
            "s",
        )
        .ours(ours.formed)
        .with(Who::Consul, consuls.formed),
        row("failover: leader killed, until the next write", "s")
            .ours(ours.failed_over)
            .with(Who::Consul, consuls.failed_over),
        row("memory of an idle server", "MB")
            .ours(ours.memory)
            .with(Who::Consul, consuls.memory),
    ]
}

/// Measurements of clusters, each from its start until the failover after its leader is killed.
#[derive(Default)]
struct Lives {
    /// Seconds to the first write.
    formed: Vec<f64>,
    /// Seconds from the leader's death to the next write.
    failed_over: Vec<f64>,
    /// The memory of the largest server, in MB.
    memory: Vec<f64>,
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
            let bytes = SERVERS.map(|name| memory(cluster[name].pid()));
            self.memory
                .push(bytes.into_iter().max().unwrap_or_default() as f64 / 1e6);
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
