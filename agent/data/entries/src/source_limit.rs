//! `control-plane-request-limit` config entries, which limit the requests of each client agent.

use std::sync::Arc;

use crate::ConfigEntry;
use crate::model::{Float, RequestLimit};

/// A limit on requests from each address.
#[derive(Debug, Clone, PartialEq)]
pub struct SourceLimit {
    /// Whether requests over the limit are refused. Otherwise they are only counted.
    pub is_enforced: bool,
    /// The prefix of the operation names that the limit applies to, such as `KVS`; empty for all.
    pub category: String,
    /// Reads per second; `None` for unlimited.
    pub read_rate: Option<f64>,
    /// Writes per second; `None` for unlimited.
    pub write_rate: Option<f64>,
}

/// The limits of all entries. Each applies independently, so the lowest one decides.
pub fn source_limits(entries: &[Arc<ConfigEntry>]) -> Vec<SourceLimit> {
    let mut limits = Vec::new();
    for entry in entries
        .iter()
        .filter_map(|entry| entry.get::<RequestLimit>())
    {
        let is_enforced = match entry.mode.as_str() {
            "enforcing" => true,
            "permissive" => false,
            _ => continue,
        };
        let mut add = |category: &str, read_rate: &Float, write_rate: &Float| {
            // Clients send 0 for a rate that is not set.
            let [read_rate, write_rate] =
                [read_rate, write_rate].map(|rate| Some(rate.get()).filter(|rate| *rate > 0.0));
            if read_rate.is_some() || write_rate.is_some() {
                limits.push(SourceLimit {
                    is_enforced,
                    category: category.to_owned(),
                    read_rate,
                    write_rate,
                });
            }
        };
        add("", &entry.read_rate, &entry.write_rate);
        for (category, rates) in entry.categories() {
            add(category, &rates.read_rate, &rates.write_rate);
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::super::read;
    use super::*;
    use serde_json::json;

    #[test]
    fn entry_yields_one_overall_limit_and_one_limit_per_category() {
        let limits = |mode: &str| {
            let entry = read(
                json!({"Kind": "control-plane-request-limit", "Name": "l", "Mode": mode, "ReadRate": 10, "Meta": {"ReadRate": "5"},
                "KV": {"WriteRate": 2.5}, "Health": {"ReadRate": 0}}),
            );
            source_limits(&[Arc::new(entry.unwrap())])
        };
        let limit = |category: &str, read_rate, write_rate| SourceLimit {
            is_enforced: true,
            category: category.to_owned(),
            read_rate,
            write_rate,
        };
        assert_eq!(
            limits("enforcing"),
            [limit("", Some(10.0), None), limit("KVS", None, Some(2.5))]
        );
        assert!(limits("permissive").iter().all(|limit| !limit.is_enforced));
        assert_eq!(limits("permissive").len(), 2);
        assert_eq!(limits("disabled"), []);
    }
}
