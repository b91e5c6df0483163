//! Traffic reports and the limits of servers, as agents exchange them and as the API shows them.

use serde::{Deserialize, Serialize};

/// The limits and settings that each server reports to the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerLimits {
    /// The memory that the server may use, if known.
    pub memory_bytes: Option<u64>,
    /// Whether the server's configuration enables the history.
    pub has_history: bool,
}

/// The requests of about the last minute. Each list has its busiest rows, the busiest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TrafficReport {
    /// The time span that the report covers.
    pub seconds: u64,
    /// By accessor ID. Empty without ACLs.
    pub tokens: Vec<TrafficRow>,
    /// By IP address.
    pub addresses: Vec<TrafficRow>,
    /// By HTTP route, RPC or DNS.
    pub routes: Vec<TrafficRow>,
    /// By prefix of keys.
    pub keys: Vec<TrafficRow>,
    /// By service.
    pub services: Vec<TrafficRow>,
    /// Servers whose requests are missing.
    pub silent_servers: Vec<String>,
}

/// One row of a report: the requests with the same token, address, route, key prefix or service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TrafficRow {
    /// The token, address, route, key prefix or service. In parentheses if it is a placeholder for a name that cannot be shown.
    pub name: String,
    /// For a token, its description. For an address, the node that has it.
    pub description: String,
    /// The counters of these requests.
    pub counts: TrafficCounts,
}

/// Counters for a group of requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TrafficCounts {
    /// Requests that have ended.
    pub requests: u64,
    /// Completed requests that were writes.
    pub writes: u64,
    /// Requests that were refused by a limit for their token or address.
    pub refused: u64,
    /// Total bytes of request bodies and responses.
    pub bytes: u64,
    /// Total response time, excluding blocking queries.
    pub microseconds: u64,
    /// Blocking queries that are currently waiting.
    pub waiting: u64,
}

impl TrafficCounts {
    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.refused += other.refused;
        self.bytes += other.bytes;
        self.microseconds += other.microseconds;
        self.waiting += other.waiting;
    }

    /// The sort key of a row. It combines all counters, so that a few large or slow requests rank high too.
    pub fn weight(&self) -> u64 {
        self.requests + self.bytes / 4096 + self.microseconds / 10_000 + self.waiting
    }
}

impl TrafficReport {
    /// Maximum number of rows in each list.
    const ROWS_MAX: usize = 100;

    /// All lists, in the order of the fields.
    pub fn lists_mut(&mut self) -> [&mut Vec<TrafficRow>; 5] {
        let Self {
            tokens,
            addresses,
            routes,
            keys,
            services,
            ..
        } = self;
        [tokens, addresses, routes, keys, services]
    }

    /// Sums up the rows with the same name, and keeps the busiest.
    pub fn condense(&mut self) {
        for list in self.lists_mut() {
            list.sort_by(|a, b| a.name.cmp(&b.name));
            list.dedup_by(|later, kept| {
                let is_same = later.name == kept.name;
                if is_same {
                    kept.counts.add(&later.counts);
                }
                is_same
            });
            list.sort_by_key(|row| std::cmp::Reverse(row.counts.weight()));
            list.truncate(Self::ROWS_MAX);
        }
    }
}
