//! The size of the state and the activity of servers, as agents exchange them and as the API shows them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::size;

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

/// A part of the state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatePart {
    /// A prefix of keys, or the name of a service.
    pub name: String,
    /// Number of keys or instances.
    pub count: u64,
    /// The memory that the keys or instances use.
    pub bytes: u64,
    /// The memory that the recently created keys or instances use.
    pub added_bytes: u64,
}

/// A server's counters since it started. The difference between two readings gives rates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServerActivity {
    /// Node name.
    pub name: String,
    /// Time since the start, by a monotonic clock.
    pub uptime_milliseconds: u64,
    /// Completed requests, counted as for `agent top`.
    pub requests: u64,
    /// Writes that the server has committed as the leader.
    pub commits: u64,
    /// The sum of the commit times of these writes.
    pub commit_microseconds: u64,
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

impl StatePart {
    /// Counts a key or an instance. `is_added` says whether it was created recently.
    pub fn add(&mut self, bytes: u64, is_added: bool) {
        self.count += 1;
        self.bytes += bytes;
        self.added_bytes += if is_added { bytes } else { 0 };
    }

    /// Sets the name.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        let name = name.to_owned();
        Self { name, ..self }
    }
}
