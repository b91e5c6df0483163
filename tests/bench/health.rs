//! Measures how soon a failed check on one client is visible on another.
//!
//! `BENCH_SERVICES` (default 200) is the number of services on a client.

mod dead_leader;
mod failure;

use std::time::Duration;

use serde_json::json;
use tests::{Agent, Cluster, Connection, Reply};

use crate::servers::choose_program;
use crate::table::Row;
use crate::{REQUEST_LIMIT, setting};

/// The setting for the number of services.
const SIZE: &str = "BENCH_SERVICES";

pub(crate) fn measure() -> Vec<Row> {
    let services = setting(SIZE, 200).max(2) as usize;
    let mut rows = failure::measure(services);
    rows.extend(dead_leader::measure());
    rows
}

/// Returns the name of a client's service, which is also the ID of its check. Names sort in numeric order.
fn name(client: &str, number: usize) -> String {
    format!("{client}-{number:06}")
}

/// Registers `services` services, each with a TTL check that has been updated once.
fn register(client: &Agent, services: usize) {
    let connection = &mut connect(client);
    for name in (0..services).map(|number| name(&client.name, number)) {
        let service = json!({"Name": name, "Port": 80, "Check": {"CheckID": name, "TTL": "1h"}});
        call(
            connection,
            "PUT",
            "/v1/agent/service/register",
            &service.to_string(),
        );
        call(
            connection,
            "PUT",
            &format!("/v1/agent/check/pass/{name}"),
            "",
        );
    }
}

pub(crate) fn start_client(
    cluster: &mut Cluster,
    name: &str,
    consul: Option<&str>,
    flags: &[&str],
) {
    let server = cluster.address("A");
    choose_program(&mut cluster[name], consul);
    cluster[name].start(&[&["-retry-join", &server], flags].concat());
    cluster[name].wait_for_leader();
}

fn connect(agent: &Agent) -> Connection {
    Connection::open(agent.http().address, REQUEST_LIMIT).expect("an agent that runs")
}

/// Sends a request that must succeed.
fn call(connection: &mut Connection, method: &str, path: &str, body: &str) -> Reply {
    let reply = connection.request(method, path, body.as_bytes());
    let reply = reply.unwrap_or_else(|error| panic!("{path}: {error}"));
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply
}

/// Blocking queries for the passing instances of a service.
struct Watcher {
    connection: Connection,
    service: String,
    /// The index of the last response.
    index: u64,
}

impl Watcher {
    fn new(agent: &Agent, service: &str) -> Self {
        Self {
            connection: connect(agent),
            service: service.to_owned(),
            index: 0,
        }
    }

    /// Waits for a new response that has `instances` instances, which must be 0 or 1.
    fn wait_for(&mut self, instances: usize) {
        loop {
            let path = format!(
                "/v1/health/service/{}?passing&index={}",
                self.service, self.index
            );
            let reply = call(&mut self.connection, "GET", &path, "");
            self.index = reply.index();
            if reply.body.starts_with(b"[]") == (instances == 0) {
                return;
            }
        }
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
