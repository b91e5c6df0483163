//! Registrations and lookups of services over HTTP.
//!
//! `BENCH_CATALOG_SERVICES` (default 10,000) is the number of instances, and `BENCH_CATALOG_READS` (default 20,000) the number
//! of lookups in all rounds.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use serde_json::json;
use tests::{Cluster, Connection, Http, SERVERS};

use crate::servers::System;
use crate::table::{Figure, Row, count, row};
use crate::{REQUEST_LIMIT, cores, setting};

/// The number of nodes that register services, each over its own connection.
const NODES: usize = 100;

/// Instances of each service.
const INSTANCES: usize = 10;

/// The number of clients that read concurrently.
const READERS: usize = 4;

const ROUNDS: usize = 5;

pub(crate) fn measure() -> Vec<Row> {
    let per_node = (setting("BENCH_CATALOG_SERVICES", 10_000) as usize / NODES).max(2);
    let reads = setting("BENCH_CATALOG_READS", 20_000) as usize / ROUNDS;
    let systems = System::start_all();

    let label = format!(
        "registration of {} service instances",
        count(per_node * NODES)
    );
    let registrations = systems.iter().fold(row(label, "/s"), |row, system| {
        system.record(row, register(&system.cluster, per_node))
    });

    let label = format!("HTTP lookups of a service with {INSTANCES} instances");
    let mut lookups = row(label, "/s");
    for system in (0..ROUNDS).flat_map(|_| &systems) {
        let rate = read(system.leader().http(), reads, per_node * NODES / INSTANCES);
        lookups = system.record(lookups, rate);
    }
    vec![lookups, registrations]
}

fn body(node: usize, service: &str) -> String {
    json!({
        "Node": format!("n{node}"),
        "Address": format!("10.0.0.{node}"),
        "Service": {
            "ID": format!("{service}-{node}"),
            "Service": service,
            "Tags": ["v1"],
            "Port": 8000,
        },
        "Check": {
            "CheckID": format!("service:{service}-{node}"),
            "Name": format!("Service '{service}' check"),
            "ServiceID": format!("{service}-{node}"),
            "Status": "passing",
        },
    })
    .to_string()
}

/// Measures the registration rate. Each node sends its registrations sequentially to one of the servers.
fn register(cluster: &Cluster, per_node: usize) -> Figure {
    let servers = cluster.http_clients(&SERVERS);
    rate(&servers, NODES, per_node * NODES, |node, connection| {
        for slot in 0..per_node {
            let body = body(node, &format!("s{}", (slot * NODES + node) / INSTANCES));
            let reply = connection.request("PUT", "/v1/catalog/register", body.as_bytes());
            let reply = reply.expect("a response");
            assert_eq!(reply.status, 200, "{}", reply.text());
        }
    })
}

/// Reads the passing instances of each service in turn.
fn read(leader: Http, reads: usize, services: usize) -> Figure {
    let next = AtomicUsize::new(0);
    rate(&[leader], READERS, reads, |_, connection| {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for number in numbers.take_while(|number| *number < reads) {
            let path = format!("/v1/health/service/s{}?passing", number % services);
            let reply = connection.request("GET", &path, b"").expect("a response");
            assert!(reply.status == 200 && reply.body.len() > 1000, "{path}");
        }
    })
}

/// Returns the requests per second of `clients` threads that send `requests` requests in total.
fn rate(
    servers: &[Http],
    clients: usize,
    requests: usize,
    client: impl Fn(usize, &mut Connection) + Sync,
) -> Figure {
    let run = |number: usize| {
        let connection = Connection::open(servers[number % servers.len()].address, REQUEST_LIMIT);
        client(number, &mut connection.expect("a server"));
    };
    let begun = Instant::now();
    let ((), generator) = cores::generate(clients, || {
        std::thread::scope(|scope| {
            for number in 0..clients {
                scope.spawn(move || run(number));
            }
        });
    });
    Figure::under_load([(requests as f64 / begun.elapsed().as_secs_f64(), generator)])
}
