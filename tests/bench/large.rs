//! Measures one server with a large catalog: the cost of large reads, and their effect on concurrent small requests.

mod loads;
pub(crate) mod production;

use std::time::Instant;

use tests::{Agent, Cluster, LargeCatalog, write_until_accepted};

use crate::reader::Reader;
use crate::servers::{choose_program, consul, consul_config};
use crate::table::{Row, Who, median, row};
use crate::usage::memory;
use loads::{Load, beside};

/// The environment variable that overrides the number of instances, for a quick trial.
const SIZE: &str = "BENCH_LARGE_INSTANCES";

const ALL_CHECKS: &str = "/v1/health/state/any";
const NAMES: &str = "/v1/catalog/services";
const SERVICES_PAGE: &str = "/v1/internal/ui/services";
const FILTERED: &str = "/v1/catalog/services?filter=ServiceMeta.version==%221.1%22";

/// Labels and paths of the reads that are timed.
const READS: [(&str, &str); 5] = [
    ("`/v1/catalog/services` (67 KB)", NAMES),
    ("`/v1/catalog/services` with a filter", FILTERED),
    (
        "`/v1/health/state/critical`, empty result",
        "/v1/health/state/critical",
    ),
    ("`/v1/health/state/any` (29 MB)", ALL_CHECKS),
    (
        "`/v1/health/service/NAME`, 5,000 instances",
        "/v1/health/service/big?passing",
    ),
];

pub(crate) fn measure() -> Vec<Row> {
    let mut memory = row("memory of the server", "MB");
    let mut reads = READS.map(|(label, path)| (row(label, "ms"), path));
    let mut latency = row(
        "mean KV read latency with 10 watchers of the service list",
        "ms",
    );
    let mut cpu = row("CPU with 10 watchers of the service list", "cores");
    let mut loads = vec![Load::Watching(NAMES); 10];
    loads.push(Load::Changing(catalog()));

    let consul = consul().map(|program| (Who::Consul, Some(program)));
    for (who, program) in [(Who::Ours, None)].into_iter().chain(consul) {
        let cluster = one_server(program.as_deref());
        let server = &cluster["A"];
        memory = memory.with(who, megabytes(server));
        reads = reads.map(|(row, path)| (row.with(who, read_time(server, path)), path));

        let seen = beside(server, &loads);
        let is_overloaded = crate::cores::are_saturated(seen.cores);
        latency = latency
            .with(who, seen.mean_ms)
            .overloaded_if(who, is_overloaded);
        cpu = cpu.with(who, seen.cores).overloaded_if(who, is_overloaded);
    }
    let reads = reads.map(|(row, _)| row);
    [memory]
        .into_iter()
        .chain(reads)
        .chain([latency, cpu])
        .collect()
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

/// Starts a cluster with the single server A, and registers the catalog.
fn one_server(consul: Option<&str>) -> Cluster {
    let mut cluster = Cluster::new();
    let file = cluster.path("server.json");
    let config = consul.map_or("{}".to_owned(), |_| consul_config().to_string());
    std::fs::write(&file, config).expect("a file in a temporary folder");
    let server = &mut cluster["A"];
    choose_program(server, consul);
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
