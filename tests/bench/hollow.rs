//! Three servers and two clients that are real, among thousands of hollow clients: at their start, at rest and in storms.
//!
//! `BENCH_HOLLOW` (default `2000,20000`) has the numbers of clients. `BENCH_HOLLOW_STEPS` (default
//! `rest,restart,outage,churn`) is what follows their start; only `rest` runs with each number, the others with the last.
//! `BENCH_HOLLOW_PERCENT` shortens the times for which these go on.

pub(crate) mod calibration;
mod clients;
mod datacenter;
mod rest;
mod storms;

use std::time::Duration;

use tests::Agent;

use crate::fleet::{bring_up_loopback, run_inside};
use crate::setting;
use crate::table::{self, Goal, Row};
use crate::usage::memory;
use datacenter::{Datacenter, Start};
use rest::Rest;

/// The environment variables that change what is measured.
pub(crate) const SETTINGS: [&str; 3] = [SIZES, STEPS, PERCENT];
const SIZES: &str = "BENCH_HOLLOW";
const STEPS: &str = "BENCH_HOLLOW_STEPS";
const PERCENT: &str = "BENCH_HOLLOW_PERCENT";

const MINUTE: Duration = Duration::from_secs(60);

/// The figures of one number of clients, with which those of a larger one are compared.
#[derive(Clone, Copy)]
struct Figures {
    size: usize,
    start: Start,
    rest: Rest,
}

pub(crate) fn measure() -> Vec<Row> {
    run_inside("hollow")
}

/// The part that has a network of its own.
pub(crate) fn inside() -> Vec<Row> {
    bring_up_loopback();
    let text = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let (sizes, steps) = (
        text(SIZES, "2000,20000"),
        text(STEPS, "rest,restart,outage,churn"),
    );
    let number = |size: &str| {
        size.parse()
            .unwrap_or_else(|_| panic!("{SIZES}: {size:?} is no number"))
    };
    let sizes: Vec<usize> = sizes.split(',').map(number).collect();
    let mut rows = Vec::new();
    let mut add = |new: Vec<Row>| {
        let so_far = table::Part {
            title: "so far",
            rows: new.clone(),
        };
        eprintln!("{}", table::render(&[so_far]));
        rows.extend(new);
    };
    let mut smaller = None;
    for &size in &sizes {
        let (mut datacenter, start) = Datacenter::start(size);
        add(datacenter.start_rows(start));
        let is_last = Some(&size) == sizes.last();
        for step in steps
            .split_terminator(',')
            .filter(|step| is_last || *step == "rest")
        {
            add(match step {
                "rest" => {
                    let rest = Rest::measure(&datacenter.real, size);
                    let figures = Figures { size, start, rest };
                    datacenter.rest_rows(figures, smaller.replace(figures))
                }
                "restart" => datacenter.restart(),
                "outage" => datacenter.outage(),
                "churn" => datacenter.churn(),
                _ => panic!("{STEPS}: {step:?} is none of rest, restart, outage and churn"),
            });
        }
    }
    rows
}

impl Datacenter {
    fn start_rows(&self, start: Start) -> Vec<Row> {
        let registered = "mass start, until the catalog has their services";
        vec![
            self.row(registered, "s")
                .ours(start.registered.as_secs_f64()),
            self.row("the same, until every real agent lists all", "s")
                .ours(start.listed.as_secs_f64()),
            self.row("the same: CPU of all servers", "s")
                .ours(start.server_cpu.as_secs_f64()),
            self.failures("the same", 0),
        ]
    }

    fn rest_rows(&self, figures: Figures, smaller: Option<Figures>) -> Vec<Row> {
        let Figures { size, start, rest } = figures;
        let mut rows = vec![
            self.row("at rest, CPU of a server", "cores")
                .ours(rest.server_cores)
                .goal(Goal::AtMost(0.25)),
            self.row("at rest, memory of a server", "MB")
                .ours(rest.server_megabytes),
            self.row("its peak during the start, relative to that", "times")
                .ours(start.peak_megabytes / rest.server_megabytes)
                .goal(Goal::AtMost(2.0)),
            self.row("at rest, CPU of a real client in a minute", "ms")
                .ours(rest.client_millis),
            self.row("at rest, memory of a real client", "MB")
                .ours(rest.client_megabytes)
                .goal(Goal::AtMost(40.0)),
        ];
        let Some(smaller) = smaller else { return rows };
        let growth = size as f64 / smaller.size as f64;
        let relative = |what: &str, of: fn(Figures) -> f64, most: f64| {
            let what = format!("{what}, relative to {}", table::count(smaller.size));
            let row = self.row(&what, "times").ours(of(figures) / of(smaller));
            row.goal(Goal::AtMost(most))
        };
        rows.extend([
            relative(
                "time of the start",
                |of| of.start.registered.as_secs_f64(),
                growth * 1.2,
            ),
            relative("CPU of a server", |of| of.rest.server_cores, growth * 1.1),
            relative(
                "memory of a server",
                |of| of.rest.server_megabytes,
                growth * 1.1,
            ),
            relative("CPU of a real client", |of| of.rest.client_millis, 2.0),
        ]);
        rows
    }
}

fn shortened(time: Duration) -> Duration {
    time * setting(PERCENT, 100) as u32 / 100
}

/// The RSS of the largest of these agents.
fn largest_megabytes<'a>(agents: impl Iterator<Item = &'a Agent>) -> f64 {
    megabytes(agents.map(|one| memory(one.pid())).max().unwrap_or(0))
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
