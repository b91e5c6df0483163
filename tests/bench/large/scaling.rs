//! A server with two cores against the same server with one, on reads whose answers cost the load generator little.
//!
//! The limit is what two servers with one core each reach together: cores share caches and memory.

use std::time::{Duration, Instant};

use tests::Cluster;

use super::loads::{Load, during};
use super::one_server;
use crate::cores;
use crate::table::{Goal, Row, Who, row};

const CLIENTS: usize = 16;
const ROUNDS: usize = 9;
const TIME: Duration = Duration::from_millis(1500);

/// Each filter leaves nothing of the list. The first has 50 rows, so that it stays on the request threads.
const READS: [(&str, &str); 2] = [
    (
        "small reads",
        "/v1/health/service/svc-1?filter=Checks.Output%20matches%20%22.*.*x%22%20or%20Node.Node==n",
    ),
    ("large reads", "/v1/catalog/nodes?filter=Node==n"),
];

pub(super) fn measure() -> Vec<Row> {
    let [first, second, ..] = cores::of_servers() else {
        return Vec::new();
    };
    let cores = [
        first.to_string(),
        second.to_string(),
        format!("{first},{second}"),
    ];
    let [one, other, two] = cores.map(|cores| one_server(None, &["taskset", "--cpu-list", &cores]));
    let rows = READS.map(|(what, path)| {
        let round = |_| {
            let alone = rate(&[&one], path);
            (
                rate(&[&two], path) / alone,
                rate(&[&one, &other], path) / alone,
            )
        };
        let (ours, limit): (Vec<_>, Vec<_>) = (0..ROUNDS).map(round).unzip();
        let line = row(format!("two cores, relative to one: {what}"), "times");
        line.ours(ours)
            .with(Who::Limit, limit)
            .goal(Goal::AtLeast(1.7))
    });
    rows.into()
}

/// Answers a second of these servers together. Each client ends the filter with its own number, so that none share an
/// answer.
fn rate(clusters: &[&Cluster], path: &str) -> f64 {
    let paths: Vec<_> = (0..CLIENTS)
        .map(|client| format!("{path}{client}"))
        .collect();
    let clients = clusters.iter().cycle().zip(&paths);
    let loads: Vec<_> = clients
        .map(|(cluster, path)| (cluster["A"].http(), Load::Reading(path)))
        .collect();
    let begun = Instant::now();
    let ((), answers) = during(&loads, || std::thread::sleep(TIME));
    assert!(
        !answers.contains(&0),
        "a client has got no answer to {path}"
    );
    answers.iter().sum::<usize>() as f64 / begun.elapsed().as_secs_f64()
}
