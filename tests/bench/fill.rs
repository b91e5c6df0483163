//! Fills the KV store using transactions, which is much faster than single writes.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use tests::Connection;

use crate::REQUEST_LIMIT;
use crate::value::VALUE;

/// Keys per transaction. Consul allows twice as many, but smaller transactions leave more entries in the log, which is closer to
/// single writes.
const BATCH: usize = 64;

/// Connections that write at the same time.
const WRITERS: usize = 8;

/// Writes keys that consist of `prefix` and seven digits. `path` is the agent's transaction endpoint: `/v1/txn`, with a proxy
/// prefix if one is needed.
pub(crate) fn fill(server: SocketAddr, path: &str, prefix: &str, keys: Range<usize>) {
    let next = AtomicUsize::new(keys.start);
    std::thread::scope(|scope| {
        for _ in 0..WRITERS {
            scope.spawn(|| {
                let mut connection = Connection::open(server, REQUEST_LIMIT).expect("it listens");
                loop {
                    let from = next.fetch_add(BATCH, Ordering::Relaxed);
                    if from >= keys.end {
                        break;
                    }
                    let body = transaction(prefix, from..keys.end.min(from + BATCH), &VALUE);
                    let reply = connection.request("PUT", path, body.as_bytes());
                    let reply = reply.expect("an answer");
                    assert_eq!(reply.status, 200, "{}", reply.text());
                }
            });
        }
    });
}

fn transaction(prefix: &str, keys: Range<usize>, value: &[u8]) -> String {
    let value = BASE64_STANDARD.encode(value);
    let operation = |key: usize| {
        format!(r#"{{"KV":{{"Verb":"set","Key":"{prefix}{key:07}","Value":"{value}"}}}}"#)
    };
    let operations: Vec<String> = keys.map(operation).collect();
    format!("[{}]", operations.join(","))
}

// Not named `tests`, because that is the name of the harness crate.
#[cfg(test)]
mod unit_tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_transaction_sets_each_key_to_the_value() {
        let body: Value = serde_json::from_str(&transaction("m/", 8..10, &VALUE)).expect("JSON");
        let operations = body.as_array().expect("a list");
        assert_eq!(operations.len(), 2);
        assert_eq!(operations[1]["KV"]["Key"], "m/0000009");
        let value = operations[1]["KV"]["Value"].as_str().expect("a text");
        let decoded = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, value);
        assert_eq!(decoded.expect("base64"), VALUE);
    }
}
