//! Metrics of the operator, in Prometheus' text format.

pub mod catalog_sync;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::{
    Counter, GaugeVec, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts,
    Registry, TextEncoder,
};
use serde::Serialize;
use serde_json::Value;

use catalog_sync::SyncMetrics;
use operator_api::crd::{
    ConsulClusterStatus, ConsulSnapshotSchedule, ConsulSnapshotScheduleStatus, condition,
};
use operator_kube::Error;
use operator_plan::plan::Step;

/// Reads a gauge from the status and the number of servers in the spec. None omits its series.
type ClusterValue = fn(&ConsulClusterStatus, i32) -> Option<f64>;
type ScheduleValue = fn(&ConsulSnapshotScheduleStatus) -> Option<f64>;

/// Name, help text and value of the gauges of a cluster.
const CLUSTER_GAUGES: [(&str, &str, ClusterValue); 14] = [
    (
        "operator_cluster_ready",
        "Whether the condition Ready is True.",
        |status, _| Some(holds(status, condition::READY)),
    ),
    (
        "operator_cluster_available",
        "Whether the cluster has a leader with a quorum (condition Available).",
        |status, _| Some(holds(status, condition::AVAILABLE)),
    ),
    (
        "operator_cluster_stalled",
        "Whether the operator needs manual intervention (condition Stalled).",
        |status, _| Some(holds(status, condition::STALLED)),
    ),
    (
        "operator_cluster_objects_applied",
        "Whether all objects were applied (condition ObjectsApplied). Absent while that is not known.",
        |status, _| {
            let name = condition::OBJECTS_APPLIED;
            let is_known = status.conditions.iter().any(|found| found.type_ == name);
            is_known.then(|| holds(status, name))
        },
    ),
    (
        "operator_cluster_hibernated",
        "Whether the agents are stopped because spec.hibernate is true.",
        |status, _| Some(status.is_hibernated().into()),
    ),
    (
        "operator_cluster_servers",
        "Number of servers in the spec.",
        |_, wanted| Some(wanted.into()),
    ),
    (
        "operator_cluster_ready_servers",
        "Number of servers that are caught-up voters.",
        |status, _| Some(status.ready_servers.into()),
    ),
    (
        "operator_cluster_voters",
        "Number of voters in the Raft configuration.",
        |status, _| Some(status.voters.into()),
    ),
    (
        "operator_cluster_failure_tolerance",
        "Number of Kubernetes nodes that can fail without a loss of the quorum; 0 without a leader.",
        |status, _| Some(status.failure_tolerance.unwrap_or(0).into()),
    ),
    (
        "operator_cluster_quorum_on_one_node",
        "Whether one Kubernetes node holds a majority of several servers (condition Spread).",
        |status, _| Some(lacks_spread(status, condition::QUORUM_ON_ONE_NODE)),
    ),
    (
        "operator_cluster_quorum_in_one_zone",
        "Whether one zone, but no node, holds a majority of several servers (condition Spread).",
        |status, _| Some(lacks_spread(status, condition::QUORUM_IN_ONE_ZONE)),
    ),
    (
        "operator_cluster_foreign_servers",
        "Number of servers of other clusters in the gossip pool.",
        |status, _| Some(status.foreign.len() as f64),
    ),
    (
        "operator_cluster_certificates_end_timestamp_seconds",
        "Earliest expiry of the agents' certificates. Absent without TLS.",
        |status, _| {
            let end = &status.security.as_ref()?.certificates_end;
            end.is_some().then(|| seconds(end))
        },
    ),
    (
        "operator_backup_size_bytes",
        "Size of a cluster's latest verified snapshot.",
        |status, _| Some(status.last_backup.as_ref()?.size_bytes as f64),
    ),
];

/// Name, help text and value of the gauges of a schedule.
const SCHEDULE_GAUGES: [(&str, &str, ScheduleValue); 7] = [
    (
        "operator_backup_last_success_timestamp_seconds",
        "Time of a schedule's latest verified snapshot; 0 before the first one.",
        |status| Some(seconds(&status.last_success_time)),
    ),
    (
        "operator_backup_next_timestamp_seconds",
        "Time of a schedule's next snapshot; 0 if there is none.",
        |status| Some(seconds(&status.next_time)),
    ),
    (
        "operator_backup_failures",
        "Failed snapshots of a schedule since the latest successful one.",
        |status| Some(status.failures.into()),
    ),
    (
        "operator_backup_kept",
        "Number of verified snapshots of a schedule.",
        |status| Some(status.kept.into()),
    ),
    (
        "operator_backup_encryption_chosen",
        "Whether a schedule has recipients or disables encryption (condition EncryptionChosen).",
        |status| {
            Some(
                u8::from(condition::is_true(
                    &status.conditions,
                    condition::ENCRYPTION_CHOSEN,
                ))
                .into(),
            )
        },
    ),
    (
        "operator_backup_restore_test_last_success_timestamp_seconds",
        "Time of the latest successful restore test of a schedule that has tests; 0 before the first one.",
        |status| Some(seconds(&status.restore_test.as_ref()?.last_success_time)),
    ),
    (
        "operator_backup_restore_test_failures",
        "Failed restore tests of a schedule since the latest successful one.",
        |status| Some(status.restore_test.as_ref()?.failures.into()),
    ),
];

/// Upper bounds of the histogram buckets, in seconds.
const BUCKETS: [f64; 8] = [0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// Gauges of one resource.
type Gauges = Vec<(&'static str, Option<f64>)>;
/// Namespace and name.
type Place = (String, String);

/// Values of all metrics.
#[derive(Debug)]
pub struct Metrics {
    /// Number of reconciliations.
    pub reconciles: IntCounter,
    /// Number of status updates.
    pub status_writes: IntCounter,
    /// Number of known clusters.
    pub clusters: IntGauge,
    /// Total seconds between a reconcile that had to wait and the next one that made progress.
    pub waited: Counter,
    /// Metrics of the catalog syncs.
    pub catalog_sync: SyncMetrics,
    pub(crate) watch_failures: IntCounterVec,
    leader: IntGauge,
    durations: Histogram,
    errors: IntCounterVec,
    steps: IntCounterVec,
    waits: IntCounterVec,
    backups: IntCounterVec,
    /// Filled from `resources` for each scrape, so that no series outlives its resource.
    gauges: BTreeMap<&'static str, GaugeVec>,
    resources: Mutex<Resources>,
    registry: Registry,
}

#[derive(Debug, Default)]
struct Resources {
    clusters: BTreeMap<Place, Gauges>,
    /// Name of the schedule's cluster, and the gauges.
    schedules: BTreeMap<Place, (String, Gauges)>,
}

impl Default for Metrics {
    fn default() -> Self {
        let registry = Registry::new();
        let r = &registry;
        let gauge = |name, help, labels: &[&str]| {
            let gauge = GaugeVec::new(Opts::new(name, help), labels);
            (name, register(r, gauge))
        };
        let clusters =
            CLUSTER_GAUGES.map(|(name, help, _)| gauge(name, help, &["namespace", "cluster"]));
        let schedules = SCHEDULE_GAUGES
            .map(|(name, help, _)| gauge(name, help, &["namespace", "schedule", "cluster"]));
        let durations = HistogramOpts::new(
            "operator_reconcile_seconds",
            "Duration of a reconciliation, including the queries of the agents.",
        );
        let waited = Counter::new(
            "operator_wait_seconds_total",
            "Time from a reconcile that had to wait to the next one that made progress: an upper bound for the delay that the operator adds.",
        );
        let counter = |name, help| register(r, IntCounter::new(name, help));
        let counters =
            |name, label, help| register(r, IntCounterVec::new(Opts::new(name, help), &[label]));
        let int_gauge = |name, help| register(r, IntGauge::new(name, help));
        Self {
            reconciles: counter("operator_reconciles_total", "Reconciliations of clusters."),
            status_writes: counter(
                "operator_status_writes_total",
                "Updates of a cluster's status.",
            ),
            clusters: int_gauge("operator_clusters", "Number of clusters."),
            waited: register(r, waited),
            catalog_sync: SyncMetrics::new(r),
            watch_failures: counters(
                "operator_watch_failures_total",
                "kind",
                "Failed attempts to restore a broken watch, by the kind of its objects.",
            ),
            leader: int_gauge("operator_leader", "Whether this replica is the leader."),
            durations: register(r, Histogram::with_opts(durations.buckets(BUCKETS.into()))),
            errors: counters(
                "operator_reconcile_errors_total",
                "reason",
                "Failed reconciliations, by reason.",
            ),
            steps: counters("operator_steps_total", "step", "Steps executed, by name."),
            waits: counters(
                "operator_waits_total",
                "for",
                "Reconciliations that had to wait, by what they waited for.",
            ),
            backups: counters(
                "operator_backups_total",
                "result",
                "Completed snapshots, by result: verified or failed.",
            ),
            gauges: clusters.into_iter().chain(schedules).collect(),
            resources: Mutex::default(),
            registry,
        }
    }
}

fn register<M: Collector + Clone + 'static>(
    registry: &Registry,
    metric: prometheus::Result<M>,
) -> M {
    let metric = metric.expect("names and labels are valid");
    let registered = registry.register(Box::new(metric.clone()));
    registered.expect("names are unique");
    metric
}

/// Serialized name of an enum variant.
fn variant(value: &impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(Value::String(name)) => name,
        Ok(Value::Object(object)) => object.keys().next().cloned().unwrap_or_default(),
        _ => String::new(),
    }
}

/// Value of the label `reason`.
fn reason(error: &Error) -> String {
    match error {
        Error::Api(error) => match &**error {
            kube::Error::Api(status) if !status.reason.is_empty() => status.reason.clone(),
            kube::Error::Api(status) => format!("status{}", status.code),
            _ => "ApiServerSilent".to_owned(),
        },
        Error::Agent(_) => "AgentRefused".to_owned(),
        Error::Changed(_) => "Changed".to_owned(),
        Error::Gone => "Gone".to_owned(),
        Error::Incomplete(_) | Error::NotYet(_) => "Incomplete".to_owned(),
        Error::Impossible(problem) => problem.kind.reason().to_owned(),
        Error::Deposed => "Deposed".to_owned(),
    }
}

fn holds(status: &ConsulClusterStatus, name: &str) -> f64 {
    condition::is_true(&status.conditions, name).into()
}

fn lacks_spread(status: &ConsulClusterStatus, reason: &str) -> f64 {
    let found = status.condition(condition::SPREAD);
    found.is_some_and(|found| found.reason == reason).into()
}

fn seconds(time: &Option<k8s_openapi::apimachinery::pkg::apis::meta::v1::Time>) -> f64 {
    // The conversion to `f64` is exact, because a Unix time in seconds is far below 2^53.
    time.as_ref().map_or(0.0, |time| time.0.as_second() as f64)
}

impl Metrics {
    /// Records the duration of a reconciliation.
    pub fn reconciled(&self, took: Duration) {
        self.durations.observe(took.as_secs_f64());
    }

    /// Records a step or wait.
    pub fn step(&self, step: &Step) {
        match step {
            Step::Wait(waiting) => self.waits.with_label_values(&[variant(waiting)]).inc(),
            Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => {}
            other => self.steps.with_label_values(&[variant(other)]).inc(),
        }
    }

    /// Records a failed reconciliation.
    pub fn failed(&self, error: &Error) {
        self.errors.with_label_values(&[reason(error)]).inc();
    }

    /// Records a completed snapshot.
    pub fn backup_ended(&self, good: bool) {
        let result = if good { "verified" } else { "failed" };
        self.backups.with_label_values(&[result]).inc();
    }

    /// Updates the gauges of a cluster.
    pub fn cluster(&self, place: &Place, wanted: i32, status: &ConsulClusterStatus) {
        let all = Vec::from(CLUSTER_GAUGES.map(|(name, _, value)| (name, value(status, wanted))));
        self.resources.lock().clusters.insert(place.clone(), all);
    }

    /// Removes the gauges of a deleted cluster.
    pub fn forget_cluster(&self, place: &Place) {
        self.resources.lock().clusters.remove(place);
    }

    /// Removes the gauges of the clusters that are not in `known`.
    pub fn retain_clusters(&self, known: &BTreeSet<Place>) {
        let mut resources = self.resources.lock();
        resources.clusters.retain(|place, _| known.contains(place));
    }

    /// Updates the gauges of a schedule.
    pub fn schedule(
        &self,
        namespace: &str,
        schedule: &ConsulSnapshotSchedule,
        status: &ConsulSnapshotScheduleStatus,
    ) {
        let name = schedule.metadata.name.clone().unwrap_or_default();
        let all = Vec::from(SCHEDULE_GAUGES.map(|(name, _, value)| (name, value(status))));
        let cluster = schedule.spec.cluster.clone();
        let place = (namespace.to_owned(), name);
        self.resources
            .lock()
            .schedules
            .insert(place, (cluster, all));
    }

    /// Removes the gauges of a deleted schedule.
    pub fn forget_schedule(&self, namespace: &str, name: &str) {
        let place = (namespace.to_owned(), name.to_owned());
        self.resources.lock().schedules.remove(&place);
    }

    /// Removes the gauges of the schedules that are not in `known`.
    pub fn retain_schedules(&self, known: &BTreeSet<Place>) {
        let mut resources = self.resources.lock();
        resources.schedules.retain(|place, _| known.contains(place));
    }

    /// Names of all metrics, as Prometheus stores them.
    pub fn names() -> Vec<String> {
        let metrics = Self::default();
        // A metric with labels is only printed if it has a series.
        for counter in [
            &metrics.errors,
            &metrics.steps,
            &metrics.waits,
            &metrics.backups,
            &metrics.watch_failures,
        ] {
            counter.with_label_values(&[""]).inc();
        }

        let text = metrics.text(false);
        let series = text.lines().filter(|line| !line.starts_with('#'));
        let names = series.filter_map(|line| line.split(['{', ' ']).next());
        names
            .chain(metrics.gauges.into_keys())
            .chain(SyncMetrics::NAMES)
            .map(str::to_owned)
            .collect()
    }

    /// All metrics in Prometheus' text format.
    pub fn text(&self, leads: bool) -> String {
        self.leader.set(leads.into());
        let resources = self.resources.lock();
        self.gauges.values().for_each(GaugeVec::reset);

        let set = |gauges: &Gauges, labels: &[&String]| {
            for (name, value) in gauges {
                if let Some(value) = value {
                    self.gauges[name].with_label_values(labels).set(*value);
                }
            }
        };

        for ((namespace, cluster), gauges) in &resources.clusters {
            set(gauges, &[namespace, cluster]);
        }
        for ((namespace, schedule), (cluster, gauges)) in &resources.schedules {
            set(gauges, &[namespace, schedule, cluster]);
        }

        let text = TextEncoder::new().encode_to_string(&self.registry.gather());
        text.expect("gathered metrics have a name and a series")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use operator_plan::plan::Waiting;

    #[test]
    fn recorded_values_appear_in_the_prometheus_output() {
        let metrics = Metrics::default();
        metrics.step(&Step::Join {
            agent: "b".into(),
            to: "a".into(),
            address: "10.0.0.1".into(),
        });
        metrics.step(&Step::Wait(Waiting::Leader));
        metrics.failed(&Error::Changed("x".into()));
        metrics.reconciled(Duration::from_millis(60));
        let status = ConsulClusterStatus {
            voters: 3,
            failure_tolerance: Some(1),
            conditions: condition::with_reason(
                [(condition::SPREAD, false)],
                condition::QUORUM_IN_ONE_ZONE,
                "",
                &[],
                None,
                Default::default(),
            ),
            ..ConsulClusterStatus::default()
        };
        let place = ("prod".to_owned(), "de\"mo".to_owned());
        metrics.cluster(&place, 3, &status);
        let text = metrics.text(true);
        for wanted in [
            "# TYPE operator_leader gauge\noperator_leader 1\n",
            "# TYPE operator_steps_total counter\noperator_steps_total{step=\"join\"} 1\n",
            "operator_waits_total{for=\"leader\"} 1\n",
            "operator_reconcile_errors_total{reason=\"Changed\"} 1\n",
            "operator_reconcile_seconds_bucket{le=\"0.05\"} 0\n",
            "operator_reconcile_seconds_bucket{le=\"0.1\"} 1\n",
            "operator_reconcile_seconds_count 1\n",
            "operator_cluster_voters{cluster=\"de\\\"mo\",namespace=\"prod\"} 3\n",
            "operator_cluster_failure_tolerance{cluster=\"de\\\"mo\",namespace=\"prod\"} 1\n",
            "operator_cluster_quorum_in_one_zone{cluster=\"de\\\"mo\",namespace=\"prod\"} 1\n",
            "operator_cluster_quorum_on_one_node{cluster=\"de\\\"mo\",namespace=\"prod\"} 0\n",
        ] {
            assert!(text.contains(wanted), "{wanted}\n{text}");
        }
        metrics.forget_cluster(&place);
        assert!(!metrics.text(true).contains("prod"));
    }

    #[test]
    fn objects_applied_gauge_is_absent_until_the_condition_exists() {
        let metrics = Metrics::default();
        let place = ("prod".to_owned(), "demo".to_owned());
        let value = |conditions: Value| -> Option<i32> {
            let status = serde_json::json!({ "conditions": conditions });
            metrics.cluster(&place, 3, &serde_json::from_value(status).unwrap());
            let text = metrics.text(true);
            let series = "\noperator_cluster_objects_applied{cluster=\"demo\",namespace=\"prod\"} ";
            text.split_once(series)?.1.lines().next()?.parse().ok()
        };
        assert_eq!(value(serde_json::json!([])), None);
        for (status, expected) in [("False", 0), ("True", 1)] {
            let conditions = serde_json::json!([{
                "type": "ObjectsApplied", "status": status, "reason": "x", "message": "",
                "lastTransitionTime": "2026-11-23T12:00:00Z",
            }]);
            assert_eq!(value(conditions), Some(expected), "{status}");
        }
    }

    #[test]
    fn list_of_metric_names_includes_every_exported_metric() {
        let metrics = Metrics::default();
        let spec = serde_json::json!({"cluster": "c", "schedule": "* * * * *", "destination": {}});
        let schedule = ConsulSnapshotSchedule::new("s", serde_json::from_value(spec).unwrap());
        let mut status = ConsulSnapshotScheduleStatus::default();
        status.restore_test.get_or_insert_default();
        metrics.schedule("n", &schedule, &status);
        metrics.backup_ended(true);
        let text = metrics.text(false);
        let known = Metrics::names();
        let named = text
            .lines()
            .filter(|line| !line.starts_with('#'))
            .map(|line| line.split(['{', ' ']).next().unwrap());
        let named: std::collections::BTreeSet<_> = named.collect();
        assert!(named.contains("operator_backup_kept"));
        assert!(named.contains("operator_backup_restore_test_failures"));
        assert!(named.contains("operator_backups_total"));
        for name in named {
            assert!(known.iter().any(|known| known == name), "{name}");
        }
    }
}
