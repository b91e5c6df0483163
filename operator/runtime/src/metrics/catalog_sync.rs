//! Metrics of the catalog syncs.

use prometheus::{GaugeVec, IntCounterVec, Opts, Registry};

use super::register;
use operator_api::watch::Key;

/// Values of the label `direction`.
pub const DIRECTIONS: [&str; 2] = ["toConsul", "toKubernetes"];

/// Metrics of the catalog syncs. Each has one series per sync and direction.
#[derive(Debug)]
pub struct SyncMetrics {
    /// Seconds since the sync was last up to date.
    pub lag: GaugeVec,
    /// Number of synced instances or Services.
    pub objects: GaugeVec,
    /// Number of Services that are not synced.
    pub failed: GaugeVec,
    /// Number of write requests.
    pub writes: IntCounterVec,
    /// Number of failed attempts and refused writes.
    pub errors: IntCounterVec,
}

impl SyncMetrics {
    /// Names of the metrics, in the order of the fields.
    pub(super) const NAMES: [&str; 5] = [
        "operator_catalog_sync_lag_seconds",
        "operator_catalog_sync_objects",
        "operator_catalog_sync_failed_services",
        "operator_catalog_sync_writes_total",
        "operator_catalog_sync_errors_total",
    ];

    pub(super) fn new(registry: &Registry) -> Self {
        let labels = &["namespace", "sync", "direction"];
        let gauge = |name: &str, help: &str| {
            register(registry, GaugeVec::new(Opts::new(name, help), labels))
        };
        let counter = |name: &str, help: &str| {
            register(registry, IntCounterVec::new(Opts::new(name, help), labels))
        };
        let [lag, objects, failed, writes, errors] = Self::NAMES;
        Self {
            lag: gauge(
                lag,
                "Time since a catalog sync was last up to date; 0 while it is.",
            ),
            objects: gauge(
                objects,
                "Instances that a sync has in the catalog, or Services that it has in Kubernetes.",
            ),
            failed: gauge(failed, "Services that could not be fully synced."),
            writes: counter(
                writes,
                "Transactions sent to Consul, or write requests sent to the API server.",
            ),
            errors: counter(
                errors,
                "Failed attempts of a catalog sync, and refused writes.",
            ),
        }
    }

    /// Removes the series of a deleted sync.
    pub fn forget(&self, sync: &Key) {
        for direction in DIRECTIONS {
            self.forget_direction(sync, direction);
        }
    }

    /// Removes the series of a direction that is off.
    pub fn forget_direction(&self, sync: &Key, direction: &str) {
        let labels = [sync.namespace.as_str(), &sync.name, direction];
        // Ignore errors: removal only fails if the series does not exist.
        for gauge in [&self.lag, &self.objects, &self.failed] {
            let _ = gauge.remove_label_values(&labels);
        }
        for counter in [&self.writes, &self.errors] {
            let _ = counter.remove_label_values(&labels);
        }
    }
}
