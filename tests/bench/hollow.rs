//! Measures three real servers and two real clients among thousands of hollow (simulated) clients: at startup, when idle, and
//! during mass failures.
//!
//! `BENCH_HOLLOW` (default 20,000) is the number of clients. `BENCH_HOLLOW_STEPS` (default `rest,restart,outage`) lists the steps
//! that run after startup. `BENCH_HOLLOW_PERCENT` scales the duration of these steps.

mod clients;
mod datacenter;
mod rest;
mod storms;

use std::time::Duration;

use tests::Agent;

use crate::setting;
use crate::table::{Row, row};
use crate::usage::memory;
use datacenter::{Datacenter, Start};
use rest::Rest;

const STEPS: &str = "BENCH_HOLLOW_STEPS";
const PERCENT: &str = "BENCH_HOLLOW_PERCENT";

const MINUTE: Duration = Duration::from_secs(60);

pub(crate) fn measure() -> Vec<Row> {
    crate::namespace::run_inside("hollow")
}

/// Runs the measurement inside the network namespace.
pub(crate) fn inside() -> Vec<Row> {
    let size = setting("BENCH_HOLLOW", 20_000) as usize;
    let steps = std::env::var(STEPS).unwrap_or_else(|_| "rest,restart,outage".to_owned());
    let (mut datacenter, start) = Datacenter::start(size);
    let label = "all clients start, until the catalog has their services";
    let mut rows = vec![row(label, "s").ours(start.registered.as_secs_f64())];
    for step in steps.split_terminator(',') {
        eprintln!("  {step}");
        match step {
            "rest" => rows.extend(rest_rows(start, Rest::measure(&datacenter))),
            "restart" => rows.push(datacenter.restart()),
            "outage" => rows.extend(datacenter.outage()),
            _ => panic!("{STEPS}: {step:?} is not one of rest, restart, outage"),
        }
    }

    let failures = datacenter.hollow.false_failures() as f64;
    rows.push(row("running clients that were wrongly marked as failed", "").ours(failures));
    rows
}

fn rest_rows(start: Start, rest: Rest) -> [Row; 5] {
    [
        row("CPU of a server at rest", "cores").ours(rest.server_cores),
        row("memory of a server at rest", "MB").ours(rest.server_megabytes),
        row(
            "peak memory of a server while clients start, relative to its memory at rest",
            "times",
        )
        .ours(start.peak_megabytes / rest.server_megabytes),
        row("CPU time of a real client at rest, per minute", "ms").ours(rest.client_millis),
        row("memory of a real client at rest", "MB").ours(rest.client_megabytes),
    ]
}

fn shortened(time: Duration) -> Duration {
    time * setting(PERCENT, 100) as u32 / 100
}

/// The RSS of the largest of these agents.
fn largest_megabytes<'a>(agents: impl Iterator<Item = &'a Agent>) -> f64 {
    megabytes(agents.map(|agent| memory(agent.pid())).max().unwrap_or(0))
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
