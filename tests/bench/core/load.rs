//! Loads on one server: HTTP requests for ours and Consul's, etcd's own client for etcd.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio_rustls::rustls::ClientConfig;

use super::requests::{Answers, Load};
use crate::cores;

/// Bytes of a value, as in the figures of the goals.
pub(crate) const VALUE_BYTES: usize = 128;

/// What is asked for over and over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    Put,
    /// From the leader under its lease; etcd has no such read, its linearizable one stands against it.
    Default,
    /// Linearizable, by asking a quorum.
    Consistent,
    /// From whoever is asked; etcd calls it serializable.
    Stale,
}

/// Who asks, for how long, for which keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) op: Op,
    pub(crate) connections: usize,
    pub(crate) seconds: u64,
    pub(crate) keys: usize,
    pub(crate) value_bytes: usize,
}

/// What came of it; times in microseconds.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub(crate) struct Reached {
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) seconds: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    /// Share of its processor time that the load generator used.
    #[serde(skip)]
    pub(crate) generator: f64,
}

impl Reached {
    pub(crate) fn rate(&self) -> f64 {
        self.requests as f64 / self.seconds
    }
}

/// Puts the load on an agent's API.
pub(crate) fn agent(address: SocketAddr, plan: &Plan) -> Reached {
    let query = match plan.op {
        Op::Put | Op::Default => "",
        Op::Consistent => "?consistent",
        Op::Stale => "?stale",
    };
    agent_as(address, None, plan, |_| query.to_owned())
}

/// The same with connections of another kind, and a query of its own for each key.
pub(crate) fn agent_as(
    address: SocketAddr,
    tls: Option<&Arc<ClientConfig>>,
    plan: &Plan,
    query: impl Fn(usize) -> String,
) -> Reached {
    let (method, body) = match plan.op {
        Op::Put => ("PUT", "x".repeat(plan.value_bytes)),
        Op::Default | Op::Consistent | Op::Stale => ("GET", String::new()),
    };
    let requests = (0..plan.keys).map(|key| {
        let (query, length) = (query(key), body.len());
        let head = format!(
            "{method} /v1/kv/bench/{key:07}{query} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n"
        );
        (head + &body).into_bytes()
    });
    let load = Load {
        address,
        tls,
        requests: requests.collect(),
        connections: plan.connections,
        threads: cores::generator_threads(plan.connections.min(plan.keys)),
        time: Duration::from_secs(plan.seconds),
    };
    let (answers, generator) = cores::generate(load.threads, || load.run());
    let Answers { mut taken, time } =
        answers.unwrap_or_else(|e| panic!("{method} at {address}: {e}"));
    taken.sort_unstable();
    let at_most = |part: usize| taken[taken.len() * part / 100].as_secs_f64() * 1e6;
    Reached {
        requests: taken.len() as u64,
        errors: 0,
        seconds: time.as_secs_f64(),
        p50: at_most(50),
        p99: at_most(99),
        generator,
    }
}

/// Runs etcd's client against an etcd server.
pub(crate) fn etcd(program: &Path, address: &str, plan: &Plan) -> Reached {
    let op = match plan.op {
        Op::Put => "put",
        Op::Default | Op::Consistent => "get",
        Op::Stale => "serializable",
    };
    let mut command = Command::new(program);
    command
        .args(["load", "-endpoint", address, "-op", op])
        .args(["-connections", &plan.connections.to_string()])
        .args(["-seconds", &plan.seconds.to_string()])
        .args(["-keys", &plan.keys.to_string()])
        .args(["-size", &plan.value_bytes.to_string()]);
    // It has a thread for each core.
    reached(&mut command, usize::MAX)
}

/// The figures are the last line of the output, as JSON.
fn reached(command: &mut Command, threads: usize) -> Reached {
    let (output, generator) = cores::generate(threads, || command.output());
    let output = output.unwrap_or_else(|e| panic!("cannot run {command:?}: {e}"));
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.trim_end().lines().next_back().unwrap_or_default();
    let mut reached: Reached = serde_json::from_str(last).unwrap_or_else(|e| {
        let errors = String::from_utf8_lossy(&output.stderr);
        panic!("{command:?} said no figures ({e}): {text}{errors}")
    });
    assert!(
        output.status.success() && reached.requests > 0 && reached.errors == 0,
        "{command:?}: {reached:?}"
    );
    reached.generator = generator;
    reached
}
