//! Measures the time from a failed TTL update on client D until a watcher on client E sees it.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use tests::Cluster;

use super::{Watcher, call, connect, millis, name, register, start_client};
use crate::cores;
use crate::servers::{consul, consul_servers, servers, term};
use crate::table::{Figure, Row, Who, median, row};

const ROUNDS: usize = 5;
const FAILURES_PER_ROUND: usize = 60;

/// Time for the watcher's query to reach a server before the report is sent.
const PAUSE: Duration = Duration::from_millis(10);

/// The latencies of a round in milliseconds, and the CPU utilization of the load generator.
type Round = (Vec<f64>, f64);

pub(super) fn measure(services: usize) -> Vec<Row> {
    let mut ours = servers();
    start_client(&mut ours, "D", None, &[]);
    start_client(&mut ours, "E", None, &[]);
    register(&ours["D"], services);

    let consuls = consul_servers().map(|mut cluster| {
        for (client, streams) in [("D", true), ("E", true), ("F", false)] {
            let settings =
                format!("-hcl=disable_update_check = true use_streaming_backend = {streams}");
            start_client(&mut cluster, client, consul().as_deref(), &[&settings]);
        }
        register(&cluster["D"], services);
        cluster
    });

    let first_term = consuls.as_ref().map(term);
    let mut own = Vec::new();
    let mut streaming = Vec::new();
    let mut querying = Vec::new();
    for number in 0..ROUNDS {
        let service = name("D", number * services / ROUNDS);
        own.push(round(&ours, "E", &service));
        if let Some(cluster) = &consuls {
            streaming.push(round(cluster, "E", &service));
            querying.push(round(cluster, "F", &service));
        }
    }

    let is_overloaded = consuls.as_ref().map(term) != first_term;
    let row = |detail: &str, ours: Figure, consul: Figure| {
        row(format!("failed check reaches a watcher, {detail}"), "ms")
            .ours(ours)
            .with(Who::Consul, consul)
            .overloaded_if(Who::Consul, is_overloaded)
    };
    let mut rows = vec![
        row("median", medians(&own), medians(&streaming)),
        row("p99", p99(&own).into(), p99(&streaming).into()),
    ];
    if consuls.is_some() {
        // A stream may come from a follower, which learns of a commit only with the leader's next message.
        let detail = "median, Consul without streaming";
        rows.push(row(detail, medians(&own), medians(&querying)));
    }
    rows
}

/// Repeatedly fails and restores the check of a service, while a watcher on `client` waits for each change.
fn round(cluster: &Cluster, client: &str, service: &str) -> Round {
    let mut watcher = Watcher::new(&cluster[client], service);
    let mut reporter = connect(&cluster["D"]);
    let [fail, pass] = ["fail", "pass"].map(|result| format!("/v1/agent/check/{result}/{service}"));
    watcher.wait_for(1);
    let fail_once = |_| {
        let took = scope(|scope| {
            let known = scope.spawn(|| {
                watcher.wait_for(0);
                Instant::now()
            });
            sleep(PAUSE);
            let begun = Instant::now();
            call(&mut reporter, "PUT", &fail, "");
            known.join().expect("the watcher does not panic") - begun
        });
        call(&mut reporter, "PUT", &pass, "");
        watcher.wait_for(1);
        millis(took)
    };
    cores::generate(1, || (0..FAILURES_PER_ROUND).map(fail_once).collect())
}

fn medians(rounds: &[Round]) -> Figure {
    Figure::under_load(
        rounds
            .iter()
            .map(|(times, share)| (median(times.iter().copied()), *share)),
    )
}

/// Returns the 99th percentile over all rounds, because a single round has too few samples.
fn p99(rounds: &[Round]) -> Option<f64> {
    let mut times: Vec<f64> = rounds
        .iter()
        .flat_map(|(times, _)| times)
        .copied()
        .collect();
    times.sort_by(f64::total_cmp);
    times.get(times.len().checked_sub(1)? * 99 / 100).copied()
}
