//! Generates load on one server: HTTP requests for this agent and Consul, and etcd's own client for etcd.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio_rustls::rustls::ClientConfig;

use super::requests::{Answers, Load};
use crate::{cores, secure};

/// Size of a value.
pub(crate) const VALUE_BYTES: usize = crate::value::VALUE.len();

/// The operation that a load repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    Put,
    /// A write that a follower forwards to the leader.
    ForwardedPut,
    /// A read from the leader under its lease. etcd has no such read.
    Default,
    /// A linearizable read, confirmed by a quorum.
    Consistent,
    /// A read from a follower, which etcd calls serializable.
    Stale,
}

impl Op {
    /// The position of the server that gets the requests. The leader is first.
    pub(crate) fn server(self) -> usize {
        usize::from(matches!(self, Self::ForwardedPut | Self::Stale))
    }
}

/// The operation, concurrency, duration and key count of a load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) op: Op,
    pub(crate) connections: usize,
    pub(crate) seconds: u64,
    pub(crate) keys: usize,
}

/// The results of a load. Latencies are in microseconds.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub(crate) struct Reached {
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) seconds: f64,
    pub(crate) p50: f64,
    /// The CPU utilization of the load generator.
    #[serde(skip)]
    pub(crate) generator: f64,
}

impl Reached {
    pub(crate) fn rate(&self) -> f64 {
        self.requests as f64 / self.seconds
    }
}

/// Runs the load against an agent's API. With TLS, requests also carry a token.
pub(crate) fn agent(address: SocketAddr, tls: Option<&Arc<ClientConfig>>, plan: &Plan) -> Reached {
    let query = match plan.op {
        Op::Put | Op::ForwardedPut | Op::Default => "",
        Op::Consistent => "?consistent",
        Op::Stale => "?stale",
    };
    // Send the token in a header, because Consul logs a warning for each token in a query string.
    let token = tls.map_or_else(String::new, |_| {
        format!("X-Consul-Token: {}\r\n", secure::TOKEN)
    });
    let (method, body) = match plan.op {
        Op::Put | Op::ForwardedPut => ("PUT", "x".repeat(VALUE_BYTES)),
        Op::Default | Op::Consistent | Op::Stale => ("GET", String::new()),
    };
    let requests = (0..plan.keys).map(|key| {
        let length = body.len();
        let head = format!(
            "{method} /v1/kv/bench/{key:07}{query} HTTP/1.1\r\nHost: {address}\r\n{token}Content-Length: {length}\r\n\r\n"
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
        generator,
    }
}

/// Runs etcd's client against an etcd server, if etcd has the operation.
pub(crate) fn etcd(program: &Path, address: &str, plan: &Plan) -> Option<Reached> {
    let op = match plan.op {
        Op::Put | Op::ForwardedPut => "put",
        Op::Default => return None,
        Op::Consistent => "get",
        Op::Stale => "serializable",
    };
    let mut command = Command::new(program);
    command
        .args(["load", "-endpoint", address, "-op", op])
        .args(["-connections", &plan.connections.to_string()])
        .args(["-seconds", &plan.seconds.to_string()])
        .args(["-keys", &plan.keys.to_string()])
        .args(["-size", &VALUE_BYTES.to_string()]);
    // The etcd client uses one thread per core.
    Some(reached(&mut command, usize::MAX))
}

/// Runs the load tool, and parses the results from the last line of its output, which is JSON.
fn reached(command: &mut Command, threads: usize) -> Reached {
    let (output, generator) = cores::generate(threads, || command.output());
    let output = output.unwrap_or_else(|e| panic!("cannot run {command:?}: {e}"));
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.trim_end().lines().next_back().unwrap_or_default();
    let mut reached: Reached = serde_json::from_str(last).unwrap_or_else(|e| {
        let errors = String::from_utf8_lossy(&output.stderr);
        panic!("{command:?} printed no results ({e}): {text}{errors}")
    });
    assert!(
        output.status.success() && reached.requests > 0 && reached.errors == 0,
        "{command:?}: {reached:?}"
    );
    reached.generator = generator;
    reached
}
