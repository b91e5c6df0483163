//! Traffic and state size reports, as agents exchange them and as the API shows them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use agent_state::StatePart;
use agent_types::size;

/// Percentage of the quota at which warnings start.
const NEAR_PERCENT: u64 = 75;

/// The size of the state, and its quota. Sizes are estimates of memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StateUsage {
    /// The sum of `tables`.
    pub bytes: u64,
    /// The quota. `None` if none is set, and no server knows its memory limit.
    pub quota_bytes: Option<u64>,
    /// Whether writes are refused above the quota.
    pub is_enforced: bool,
    /// The memory that each server may use, by node name.
    pub server_memory: BTreeMap<String, u64>,
    /// Bytes by table.
    pub tables: BTreeMap<String, u64>,
    /// The largest prefixes of keys that the token may read.
    pub prefixes: Vec<StatePart>,
    /// The largest services that the token may read.
    pub services: Vec<StatePart>,
    /// The time window to which [`StatePart::added_bytes`] refers.
    pub added_within_seconds: u64,
    /// How long the history keeps a change. `None` if the history is disabled.
    pub history_seconds: Option<u64>,
    /// The number of tokens and addresses that have a limit.
    pub limited_clients: usize,
}

/// The limits and settings that each server reports to the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerLimits {
    /// The memory that the server may use, if known.
    pub memory_bytes: Option<u64>,
    /// Whether the server's configuration enables the history.
    pub has_history: bool,
}

/// A server's counters since it started. The difference between two readings gives rates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServerActivity {
    /// Node name.
    pub name: String,
    /// Time since the start, by a monotonic clock.
    pub uptime_milliseconds: u64,
    /// Completed requests, counted as for a [`TrafficReport`].
    pub requests: u64,
    /// Writes that the server has committed as the leader.
    pub commits: u64,
    /// The sum of the commit times of these writes.
    pub commit_microseconds: u64,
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

impl StateUsage {
    /// Whether the state has reached its quota.
    pub fn is_full(&self) -> bool {
        self.quota_bytes.is_some_and(|quota| self.bytes >= quota)
    }

    /// Whether the state is close enough to its quota for a warning.
    pub fn is_near_quota(&self) -> bool {
        let near = |quota: u64| quota / 100 * NEAR_PERCENT;
        self.quota_bytes
            .is_some_and(|quota| self.bytes >= near(quota))
    }

    /// The quota, and whether it is enforced, in words.
    pub fn quota_text(&self) -> String {
        match (self.quota_bytes.map(size::print), self.is_enforced) {
            (None, _) => "none".to_owned(),
            (Some(quota), true) => quota,
            (Some(quota), false) => format!("{quota}, with warnings only"),
        }
    }

    /// Says how large the state and its largest known part are, in two sentences.
    pub fn summary(&self) -> String {
        let quota = size::print(self.quota_bytes.unwrap_or(0));
        let prefixes = self
            .prefixes
            .iter()
            .map(|prefix| (prefix, "the prefix", "keys"));
        let services = self
            .services
            .iter()
            .map(|service| (service, "the service", "instances"));
        let table = self.tables.iter().max_by_key(|(_, bytes)| **bytes);
        let (table, table_bytes) = table.map_or(("", 0), |(name, bytes)| (name, *bytes));
        let part = prefixes.chain(services).max_by_key(|(part, ..)| part.bytes);
        let largest = match part.filter(|(part, ..)| part.bytes >= table_bytes / 10) {
            Some((part, kind, rows)) => format!(
                "{kind} {:?}, with {} in {} {rows}, of which {} were added in the last {} s",
                part.name,
                size::print(part.bytes),
                part.count,
                size::print(part.added_bytes),
                self.added_within_seconds
            ),
            None => format!("the table {table}, with {}", size::print(table_bytes)),
        };
        let bytes = size::print(self.bytes);
        format!("The state has {bytes}, and its quota is {quota}. Its largest part is {largest}.")
    }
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
