//! The lists that clients watch.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tests::Agent;

use crate::table::count;

/// Operations in a transaction.
const BATCH: usize = 64;

/// A list with this number of rows.
#[derive(Clone, Copy)]
pub(super) enum List {
    /// The instances of a service, each on its own node.
    Instances(usize),
    /// The keys under a prefix.
    Keys(usize),
}

impl List {
    /// The name of the service, or the key prefix.
    pub(super) fn name(self) -> String {
        format!("list{}", self.rows())
    }

    pub(super) fn rows(self) -> usize {
        let (Self::Instances(rows) | Self::Keys(rows)) = self;
        rows
    }

    /// The path of a blocking query that waits for an index above this one.
    pub(super) fn path(self, index: u64) -> String {
        let name = self.name();
        match self {
            Self::Instances(_) => format!("/v1/health/service/{name}?stale&index={index}"),
            Self::Keys(_) => format!("/v1/kv/{name}/?recurse&stale&index={index}"),
        }
    }

    /// Creates all rows.
    pub(super) fn fill(self, server: &Agent) {
        let mut operations = Vec::new();
        for number in 0..self.rows() {
            if let Self::Instances(_) = self {
                let address = format!("10.0.{}.{}", number / 250, number % 250 + 1);
                let node = json!({"Node": self.node(number), "Address": address});
                operations.push(json!({"Node": {"Verb": "set", "Node": node}}));
            }
            operations.push(self.set_row(number, "first"));
        }
        for batch in operations.chunks(BATCH) {
            commit(server, batch);
        }
    }

    /// Changes one row, and returns the index of that write. Each change must have a different `number`.
    pub(super) fn change(self, server: &Agent, number: usize) -> u64 {
        let operation = self.set_row(number % self.rows(), &format!("change{number}"));
        let results = commit(server, &[operation]);
        let kind = match self {
            Self::Instances(_) => "Service",
            Self::Keys(_) => "KV",
        };
        let index = results["Results"][0][kind]["ModifyIndex"].as_u64();
        index.unwrap_or_else(|| panic!("no index in {results}"))
    }

    fn node(self, number: usize) -> String {
        format!("{}-{number}", self.name())
    }

    fn set_row(self, number: usize, mark: &str) -> Value {
        match self {
            Self::Instances(_) => json!({"Service": {
                "Verb": "set",
                "Node": self.node(number),
                "Service": {
                    "ID": "web",
                    "Service": self.name(),
                    "Port": 80,
                    "Tags": ["v1"],
                    "Meta": {"mark": mark},
                },
            }}),
            Self::Keys(_) => json!({"KV": {
                "Verb": "set",
                "Key": format!("{}/{number:05}", self.name()),
                "Value": BASE64_STANDARD.encode(format!("{mark:128}")),
            }}),
        }
    }
}

impl fmt::Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Instances(rows) => write!(f, "{} instances", count(rows)),
            Self::Keys(rows) => write!(f, "{} keys", count(rows)),
        }
    }
}

fn commit(server: &Agent, operations: &[Value]) -> Value {
    let reply = server.http().put("/v1/txn", json!(operations).to_string());
    let reply = reply.expect("a response");
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}
