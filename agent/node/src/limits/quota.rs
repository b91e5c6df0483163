//! The state quota. The leader measures the state and refuses writes before they reach the log. The state machine does not depend
//! on the quota, so it stays deterministic.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::Operation;
use super::reserve::{PendingWrite, Reserve};
use crate::{Caller, Error, Gauge, Server};
use agent_acl::Resource;
use agent_config::Quota;
use agent_entries::{ConfigEntry, Kind, rate_limit};
use agent_rpc::StateUsage;
use agent_state::{Stamped, Store};

/// Memory that a server needs without any state: the log's cache, connections and requests.
const RESERVED_BYTES: u64 = 64 << 20;

/// Ratio of memory to quota. A restore holds the old state, two copies of the snapshot, and the new state, and the allocator
/// releases the memory of the previous restore only after a delay. In measurements, a series of restores takes 5 to 6 times the
/// quota.
const COPIES: u64 = 6;

/// Lower bound of the automatic quota, for servers with very little memory.
const QUOTA_BYTES_MIN: u64 = 8 << 20;

/// The window over which growth is reported.
const GROWTH_TIME: Duration = Duration::from_secs(600);

/// How long the list of the largest prefixes and services is cached. Computing it scans all keys.
const LARGEST_AGE_MAX: Duration = Duration::from_secs(2);

/// Assumed maximum ratio of a catalog row's memory to the size of its command.
const EXPANSION: u64 = 10;

/// Derives the ID of a new cluster from a random UUID. The ID is a version 8 UUID, which marks a cluster that enforces the quota
/// by default. A cluster with a version 4 ID does not.
pub(crate) fn new_cluster_id(random: Uuid) -> Uuid {
    uuid::Builder::from_custom_bytes(random.into_bytes()).into_uuid()
}

/// Returns the quota in bytes, and whether it is enforced. `memory` is the memory of the server that has the least.
fn choose(
    setting: Option<Quota>,
    cluster: Option<Uuid>,
    memory: Option<u64>,
) -> (Option<u64>, bool) {
    let share = |memory: u64| (memory.saturating_sub(RESERVED_BYTES) / COPIES).max(QUOTA_BYTES_MIN);
    match setting {
        Some(Quota::Bytes(bytes)) => (Some(bytes), true),
        Some(Quota::Auto) => (memory.map(share), true),
        Some(Quota::Warn) => (memory.map(share), false),
        None => (
            memory.map(share),
            cluster.is_some_and(|id| id.get_version_num() == 8),
        ),
    }
}

/// The leader's view of the state size and the quota.
#[derive(Default)]
pub(crate) struct StateQuota {
    /// The quota is full when the incrementally counted tables reach this size in bytes; 0 if the quota is not enforced.
    counted_bytes_max: AtomicU64,
    /// How many more bytes of non-KV commands may be proposed before the next measurement of the state is due.
    unmeasured_bytes_left: AtomicU64,
    /// Notified when a new measurement is due, and when the settings change.
    pub(crate) due: Notify,
    measured: Mutex<Measured>,
    reserve: Mutex<Reserve>,
    /// The cached report that includes the largest prefixes and services.
    detailed: tokio::sync::Mutex<Option<(Instant, StateUsage)>>,
}

#[derive(Default)]
struct Measured {
    /// The result of the last measurement. It excludes the incrementally counted tables, and the lists of the largest prefixes
    /// and services.
    usage: StateUsage,
    /// The state's index at earlier times, oldest first. Used to report recent growth.
    indexes: VecDeque<(Instant, u64)>,
}

impl StateQuota {
    /// Measures the state, and updates the quota. Scans all rows except the KV entries.
    pub(crate) fn measure(
        &self,
        store: &Store,
        setting: Option<Quota>,
        cluster: Option<Uuid>,
        server_memory: BTreeMap<String, u64>,
    ) {
        let (quota_bytes, is_enforced) =
            choose(setting, cluster, server_memory.values().min().copied());
        let tables = store.measured_bytes().into_iter();
        let tables: BTreeMap<_, _> = tables
            .map(|(name, bytes)| (name.to_owned(), bytes))
            .collect();
        let bytes = tables.values().sum();

        let counted_max = match quota_bytes {
            Some(quota) if is_enforced => quota.saturating_sub(bytes).max(1),
            _ => 0,
        };
        self.counted_bytes_max.store(counted_max, Relaxed);
        if !self.is_full(store) {
            *self.reserve.lock() = Reserve::default();
        }
        let left = quota_bytes.map_or(u64::MAX, |quota| quota / 16 / EXPANSION);
        self.unmeasured_bytes_left.store(left, Relaxed);

        let mut measured = self.measured.lock();
        let now = Instant::now();
        measured.indexes.retain(|(at, _)| now - *at <= GROWTH_TIME);
        measured.indexes.push_back((now, store.state_index()));
        measured.usage = StateUsage {
            bytes,
            quota_bytes,
            is_enforced,
            server_memory,
            tables,
            ..StateUsage::default()
        };
    }

    /// The size and the quota, without the largest prefixes and services. Cheap to call.
    pub(crate) fn usage(&self, store: &Store) -> StateUsage {
        let mut usage = self.measured.lock().usage.clone();
        for (name, bytes) in store.counted_bytes() {
            usage.bytes += bytes;
            usage.tables.insert(name.to_owned(), bytes);
        }
        usage.tables.retain(|_, bytes| *bytes > 0);
        usage.history_seconds = store
            .revision_settings()
            .map(|settings| settings.max_age.as_secs());
        let limits = store
            .entry(Kind::RateLimit.as_str(), rate_limit::NAME)
            .and_then(ConfigEntry::get);
        usage.limited_clients = limits.map_or(0, |entry| rate_limit::client_rates(entry).len());
        usage
    }

    /// Accounts for a command that is about to be proposed, and triggers a new measurement when one is due. Returns whether the
    /// quota is full.
    pub(crate) fn note(&self, store: &Store, command: &bytes::Bytes) -> bool {
        let len = command.len() as u64;
        let spend = |left: u64| left.checked_sub(len);
        if !Stamped::is_kv(command)
            && self
                .unmeasured_bytes_left
                .try_update(Relaxed, Relaxed, spend)
                .is_err()
        {
            self.due.notify_one();
        }
        self.is_full(store)
    }

    fn is_full(&self, store: &Store) -> bool {
        let counted: u64 = store.counted_bytes().iter().map(|(_, bytes)| bytes).sum();
        let max = self.counted_bytes_max.load(Relaxed);
        // A maximum of 1 means that the measured tables alone have reached the quota.
        max == 1 || (max > 0 && counted >= max)
    }
}

impl Server {
    /// Checks a command against the reserve while the quota is full; `None` if the command is refused.
    pub(crate) fn admit_at_quota(
        &self,
        store: &Store,
        caller: &Caller,
        command: &bytes::Bytes,
    ) -> Option<PendingWrite> {
        let rows = match Stamped::decode_shared(command) {
            Ok(Stamped { command, .. })
                if Operation::of_write(&command, store).rules().needs_room
                    || store.adds_redundant_check(&command) =>
            {
                store.growth(&command)
            }
            _ => return Some(PendingWrite::default()),
        };

        let token = self
            .permissions(store, caller)
            .ok()
            .and_then(|permissions| permissions.accessor());
        let quota = self
            .leader
            .quota
            .measured
            .lock()
            .usage
            .quota_bytes
            .unwrap_or(0);
        let mut reserve = self.leader.quota.reserve.lock();
        reserve.admit(&rows, token, quota, Instant::now(), || self.shared.load())
    }

    /// The usage, with the largest prefixes and services that the caller may read.
    pub(crate) async fn detailed_usage(&self, caller: &Caller) -> Result<StateUsage, Error> {
        let mut last = self.leader.quota.detailed.lock().await;
        let store = self.shared.load();
        let permissions = self.permissions(&store, caller)?;
        let mut usage = self.leader.quota.usage(&store);
        let is_current = |(at, old): &&(Instant, StateUsage)| {
            at.elapsed() < LARGEST_AGE_MAX && old.bytes.abs_diff(usage.bytes) <= usage.bytes / 100
        };

        let found = match last.as_ref().filter(is_current) {
            Some((_, found)) => found.clone(),
            None => {
                let first = self.leader.quota.measured.lock().indexes.front().copied();
                let (at, since) = first.unwrap_or((Instant::now(), store.state_index()));
                let found = self.env.threads.pooled(async move {
                    agent_env::move_to_pool().await;
                    (store.largest_prefixes(since), store.largest_services(since))
                });
                let (prefixes, services) = found.await;
                let found = StateUsage {
                    prefixes,
                    services,
                    added_within_seconds: at.elapsed().as_secs(),
                    ..usage.clone()
                };
                last.insert((Instant::now(), found)).1.clone()
            }
        };

        usage.prefixes = permissions
            .filter(found.prefixes, |part| (Resource::Key, &part.name))
            .rows;
        usage.services = permissions
            .filter(found.services, |part| (Resource::Service, &part.name))
            .rows;
        usage.added_within_seconds = found.added_within_seconds;
        Ok(usage)
    }

    /// Builds the error for a write that is refused because the quota is full.
    pub(crate) async fn quota_refusal(&self, caller: &Caller) -> Error {
        self.detailed_usage(caller).await.map_or_else(|error| error, |usage| {
            Error::quota_exceeded(&format!(
                "nothing was written. {} Delete what is not needed, or raise the quota: 'agent status' says how",
                usage.summary()
            ))
        })
    }

    /// The quota gauges, which only the leader reports.
    pub(crate) fn quota_gauges(&self) -> Vec<Gauge> {
        let usage = self.leader.quota.usage(&self.shared.load());
        let mut gauges = vec![("state.bytes", usage.bytes as f64)];
        if let Some(quota) = usage.quota_bytes {
            gauges.push(("state.quota_bytes", quota as f64));
            let enforced = f64::from(u8::from(usage.is_enforced));
            gauges.push(("state.quota_enforced", enforced));
        }
        gauges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newly_formed_cluster_enforces_the_quota_by_default() {
        let old = uuid::Builder::from_random_bytes([7; 16]).into_uuid();
        let new = new_cluster_id(old);
        let memory = Some(256 << 20);
        let share = Some(32 << 20);
        for (setting, cluster, wanted) in [
            (None, new, (share, true)),
            (None, old, (share, false)),
            (Some(Quota::Auto), old, (share, true)),
            (Some(Quota::Warn), new, (share, false)),
            (Some(Quota::Bytes(5)), old, (Some(5), true)),
        ] {
            assert_eq!(choose(setting, Some(cluster), memory), wanted);
        }
    }
}
