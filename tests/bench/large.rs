//! One server with a large catalog: what large reads cost, and what they do to small requests beside them.
//!
//! Most goals were set beside a figure of Consul 1.16. With `CONSUL`, they are the same ratios to its figures.

mod loads;
pub(crate) mod production;
mod scaling;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use tests::{Agent, Cluster, LargeCatalog, write_until_accepted};

use crate::servers::{consul, consul_config};
use crate::table::{Goal, Row, Who, median, row};
use crate::usage::memory;
use loads::{Load, Reader, beside};

/// The environment variable with another number of instances, for a quick trial.
pub(crate) const SIZE: &str = "BENCH_LARGE_INSTANCES";

const ALL_CHECKS: &str = "/v1/health/state/any";
const NAMES: &str = "/v1/catalog/services";
const SERVICES_PAGE: &str = "/v1/internal/ui/services";
const FILTERED: &str = "/v1/catalog/services?filter=ServiceMeta.version==%221.1%22";

/// A figure with its name and unit. The goal comes with the figure of Consul that it was set beside, if it is a ratio.
struct Measured {
    what: String,
    unit: &'static str,
    value: f64,
    goal: Option<(f64, Option<f64>)>,
}

pub(crate) fn measure() -> Vec<Row> {
    let ours = figures(&one_server(None, &[]));
    let theirs = consul().map(|program| figures(&one_server(Some(&program), &[])));
    let rows = ours.into_iter().enumerate().map(|(at, own)| {
        let consuls = theirs.as_ref().map(|theirs| theirs[at].value);
        let line = row(own.what, own.unit)
            .ours(own.value)
            .with(Who::Consul, consuls);
        match (own.goal, consuls) {
            (Some((goal, Some(then))), Some(_)) => {
                line.goal(Goal::TimesAtMost(goal / then, Who::Consul))
            }
            (Some((goal, _)), _) => line.goal(Goal::AtMost(goal)),
            (None, _) => line,
        }
    });
    rows.chain(scaling::measure()).collect()
}

fn catalog() -> LargeCatalog {
    let instances = crate::setting(SIZE, 100_000) as usize;
    assert!(instances >= 100, "{SIZE}={instances}: use 100 or more");
    LargeCatalog {
        nodes: instances / 10,
        services: 2003,
        instances,
    }
}

/// A cluster whose server A leads and has the catalog.
fn one_server(consul: Option<&str>, launcher: &[&str]) -> Cluster {
    let mut cluster = Cluster::new();
    let file = cluster.path("server.json");
    let config = consul.map_or("{}".to_owned(), |_| consul_config().to_string());
    std::fs::write(&file, config).expect("a file in a temporary folder");
    let server = &mut cluster["A"];
    server.start_through(&[launcher, consul.as_slice()].concat());
    if consul.is_some() {
        server.set_program(Path::new("agent"));
    }
    server.start(&[
        "-server",
        "-bootstrap",
        "-config-file",
        &file.display().to_string(),
    ]);
    write_until_accepted(&[server.http()], "small");
    catalog().register(server.http());
    cluster
}

fn figures(cluster: &Cluster) -> Vec<Measured> {
    let server = &cluster["A"];
    let mut all = Vec::new();
    let mut add = |what: &str, unit, value, goal| {
        all.push(Measured {
            what: what.to_owned(),
            unit,
            value,
            goal,
        })
    };
    add(
        "memory (RSS)",
        "MB",
        megabytes(server),
        Some((150.0, Some(1250.0))),
    );
    for (what, path, goal) in [
        (
            "`/v1/catalog/services` (67 KB)",
            NAMES,
            Some((3.0, Some(110.0))),
        ),
        (
            "the same with a filter",
            FILTERED,
            Some((80.0, Some(799.0))),
        ),
        (
            "`/v1/health/state/critical`, none is",
            "/v1/health/state/critical",
            Some((1.0, None)),
        ),
        (
            "`/v1/health/state/any` (29 MB)",
            ALL_CHECKS,
            Some((120.0, Some(750.0))),
        ),
        (
            "`/v1/health/service/NAME`, 5,000 instances",
            "/v1/health/service/big?passing",
            Some((20.0, Some(197.0))),
        ),
        (
            "the list of the Nodes page",
            "/v1/internal/ui/nodes?summary",
            None,
        ),
    ] {
        add(what, "ms", read_time(server, path), goal);
    }

    let seen = beside(server, &[Load::Reading(ALL_CHECKS)]);
    add(
        "beside a reader of all checks: longest small GET or DNS query",
        "ms",
        seen.longest_ms,
        Some((10.0, Some(33.0))),
    );
    let watching = |path, count| {
        [
            vec![Load::Watching(path); count],
            vec![Load::Changing(catalog())],
        ]
        .concat()
    };
    let seen = beside(server, &watching(NAMES, 10));
    add(
        "10 watchers of the services, 20 changes a second: mean small GET",
        "ms",
        seen.mean_ms,
        Some((2.0, Some(109.0))),
    );
    add("the same: CPU", "cores", seen.cores, Some((0.2, None)));
    let seen = beside(server, &watching(SERVICES_PAGE, 1));
    add(
        "a watcher of the Services page's list, and those changes: longest small GET",
        "ms",
        seen.longest_ms,
        Some((10.0, Some(29.0))),
    );
    add("the same: CPU", "cores", seen.cores, Some((0.2, None)));
    add(
        "more memory for 30 readers of 29 MB that stall",
        "MB",
        stalled_megabytes(server),
        Some((30.0, Some(1950.0))),
    );
    all
}

fn megabytes(server: &Agent) -> f64 {
    memory(server.pid()) as f64 / 1e6
}

/// The median time of a GET in milliseconds.
fn read_time(server: &Agent, path: &str) -> f64 {
    let mut reader = Reader::new(server.http());
    median((0..7).map(|_| {
        let begun = Instant::now();
        reader.get(path).expect("an answer");
        begun.elapsed().as_secs_f64() * 1e3
    }))
}

fn stalled_megabytes(server: &Agent) -> f64 {
    let before = megabytes(server);
    let ask = |_| {
        let mut stream = TcpStream::connect(server.http().address).expect("a connection");
        write!(stream, "GET {ALL_CHECKS} HTTP/1.1\r\nHost: a\r\n\r\n").expect("a request");
        stream
    };
    let mut stalled: Vec<_> = (0..30).map(ask).collect();
    for stream in &mut stalled {
        stream.read_exact(&mut [0]).expect("the start of an answer");
    }
    // By the end of another reader, these have filled their sockets.
    Reader::new(server.http())
        .get(ALL_CHECKS)
        .expect("an answer");
    megabytes(server) - before
}
