//! Times every endpoint, DNS name and command, at a usual size and at ten times that size.
//!
//! The operations are the rows of the files in `width/rows`, and [`operation`] describes their format. Each system has one
//! datacenter of each size. All of them run at once and take turns, so that a slow phase of the machine affects them alike.
//!
//! `BENCH_WIDTH=TEXT` measures only the operations whose label contains the text; `|` separates alternatives.
//! `BENCH_WIDTH_AGENT=PATH` measures another agent binary.

#[cfg(test)]
mod coverage;
mod credentials;
mod datacenter;
mod meter;
mod operation;
mod report;
mod sample;
mod step;
mod template;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, Result};

use crate::servers::consul;
use crate::table::{Row, Who};
use datacenter::{Datacenter, Route};
use operation::{Kind, Operation};
use report::{Costs, Line, Size};
use sample::Series;

/// The rows that fill the datacenters.
const FILL: &str = include_str!("width/rows/fill.txt");

/// The rows that run on the filled datacenters, in this order.
const ROWS: [&str; 5] = [
    include_str!("width/rows/reads.txt"),
    include_str!("width/rows/dns.txt"),
    include_str!("width/rows/writes.txt"),
    include_str!("width/rows/commands.txt"),
    include_str!("width/rows/last.txt"),
];

/// Prints the whole table, and returns the rows for the manual.
pub(crate) fn measure() -> Vec<Row> {
    let filter = std::env::var("BENCH_WIDTH").unwrap_or_default();
    let mut run = Run {
        datacenters: start_datacenters(),
        filter: filter.split('|').collect(),
        lines: Vec::new(),
        failures: Vec::new(),
    };

    run.rows(FILL);
    meter::calibrate(run.datacenters.iter_mut().flat_map(Datacenter::meters_mut));
    for rows in ROWS {
        run.rows(rows);
    }

    println!("{}", report::whole_table(&run.lines));
    drop(run.datacenters);
    assert!(run.failures.is_empty(), "{}", run.failures.join("\n"));
    assert!(!run.lines.is_empty(), "no label contains {filter:?}");
    report::summary(&run.lines)
}

fn start_datacenters() -> Vec<Datacenter> {
    let agent = std::env::var_os("BENCH_WIDTH_AGENT");
    let agent = agent.map_or_else(|| tests::binary("agent"), PathBuf::from);
    let mut systems = vec![(Who::Ours, agent)];
    systems.extend(consul().map(|program| (Who::Consul, program.into())));

    let variables = credentials::variables();
    let mut datacenters = Vec::new();
    for size in [Size::Usual, Size::Large] {
        for (who, program) in &systems {
            datacenters.push(Datacenter::start(*who, size, program, variables.clone()));
        }
    }
    datacenters
}

/// A run of the benchmark, with its results so far.
struct Run<'a> {
    datacenters: Vec<Datacenter>,
    filter: Vec<&'a str>,
    lines: Vec<Line>,
    /// Operations that have failed. The run continues without them, and fails at its end.
    failures: Vec<String>,
}

impl Run<'_> {
    fn rows(&mut self, text: &'static str) {
        let begun = Instant::now();
        for operation in operation::parse(text) {
            for &route in operation.routes {
                self.operation(&operation, route);
            }
        }
        let seconds = begun.elapsed().as_secs();
        eprintln!(
            "{} operations so far, after another {seconds} s",
            self.lines.len()
        );
    }

    fn operation(&mut self, operation: &Operation, route: Route) {
        let label = operation.label(route);
        let is_selected = self.filter.iter().any(|text| label.contains(text));
        let is_needed = matches!(operation.kind, Kind::Setup | Kind::Fill(_));
        if !is_selected && !is_needed {
            return;
        }

        match self.costs(operation, route) {
            Ok(costs) if is_selected && operation.kind != Kind::Setup => self.lines.push(Line {
                label,
                is_lookup: operation.kind == Kind::Lookup,
                costs,
            }),
            Ok(_) => {}
            Err(error) if is_needed => panic!("{label}: {error:#}"),
            Err(error) => self.failures.push(format!("{label}: {error:#}")),
        }
    }

    fn costs(&mut self, operation: &Operation, route: Route) -> Result<Costs> {
        let datacenters = self.datacenters.iter_mut();
        let mut all: Vec<Series> = datacenters
            .filter(|datacenter| datacenter.who == Who::Ours || !operation.is_only_ours)
            .map(|datacenter| Series::new(datacenter, operation, route))
            .collect();
        while !all.iter().all(Series::is_complete) {
            for series in all.iter_mut().filter(|series| !series.is_complete()) {
                let (who, size) = series.column();
                series
                    .take_sample()
                    .with_context(|| format!("{} at the size {size:?}", who.name()))?;
            }
        }
        let costs = all.iter().map(|series| (series.column(), series.cost()));
        Ok(costs.collect())
    }
}
