//! Counters, gauges and samples in 10-second windows, as in Consul. There is no global registry, because a simulation
//! runs many nodes in one process.
//!
//! May use only other crates of the group `base`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;

use agent_env::Clock;

mod filter;
mod handles;
mod prometheus;
mod push;
mod statsd;
#[cfg(test)]
mod tests;
mod unsent;

pub use filter::Filter;
pub use handles::{Counter, Timer};
pub use push::{Sink, SinkAddress};
pub use statsd::Format;
use unsent::Unsent;

/// Prefix of the metric names in `/v1/agent/metrics`, and the default prefix of pushed metrics.
const PREFIX: &str = "consul";
/// Length of a window in milliseconds.
const WINDOW_MS: u64 = 10_000;
/// Number of values of each sample from which Prometheus quantiles are computed; new values replace the oldest.
const KEPT_VALUES: usize = 512;

/// Settings of the metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Host name in the names of gauges (`consul.HOST.x`), to distinguish hosts; `None` with `disable_hostname`.
    pub host: Option<String>,
    /// Whether `prometheus_retention_time` is positive.
    pub prometheus: bool,
    /// First part of the names that are pushed; may be empty. Key `metrics_prefix`. Default `consul`.
    pub prefix: String,
    /// Which metrics are pushed. Keys `prefix_filter` and `filter_default`. Default all.
    pub filter: Filter,
    /// Where metrics are pushed to. Default none.
    pub sinks: Vec<Sink>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            host: None,
            prometheus: false,
            prefix: PREFIX.to_owned(),
            filter: Filter::default(),
            sinks: Vec::new(),
        }
    }
}

impl Settings {
    fn prefixed(&self, name: &str) -> String {
        match self.prefix.as_str() {
            "" => name.to_owned(),
            prefix => format!("{prefix}.{name}"),
        }
    }

    /// The name that is pushed, and that the filter sees.
    fn full_name(&self, key: &Key) -> String {
        self.prefixed(&self.with_host(key))
    }

    /// The name in the JSON of `/v1/agent/metrics`.
    fn shown_name(&self, key: &Key) -> String {
        format!("{PREFIX}.{}", self.with_host(key))
    }

    fn with_host(&self, key: &Key) -> String {
        match &self.host {
            Some(host) if key.kind == Kind::Gauge => format!("{host}.{}", key.name),
            _ => key.name.clone(),
        }
    }
}

/// Once this many metrics exist, [`Metrics::count_bounded`] adds no new label values. They take about 1 MB of memory.
const LABELLED_METRICS_MAX: usize = 2048;

/// Maximum total size of the labels in [`Metrics::count_bounded`], in bytes.
const LABEL_BYTES_MAX: usize = 512;

/// All metrics of one agent.
pub struct Metrics {
    clock: Arc<dyn Clock>,
    settings: Settings,
    metrics: Mutex<BTreeMap<Key, Arc<Metric>>>,
    /// The names in the last call of [`Metrics::replace_gauges`].
    polled: Mutex<Vec<&'static str>>,
    /// The window in which the agent started.
    first_window: u64,
}

/// Type, name and labels of a metric.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: Kind,
    name: String,
    labels: Vec<(String, String)>,
}

impl Key {
    fn new(kind: Kind, name: &str, labels: &[(&str, &str)]) -> Self {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Self {
            kind,
            name: name.to_owned(),
            labels: labels.iter().map(owned).collect(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Gauge,
    Counter,
    Sample,
}

/// One metric.
struct Metric {
    keeps_values: bool,
    /// The metric's kind if the metric is pushed to a sink, otherwise `None`.
    pushed_as: Option<Kind>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    window: u64,
    current: Aggregate,
    previous: Aggregate,
    /// All values since the start, for Prometheus.
    total: Aggregate,
    gauge: f64,
    /// The last values, for quantiles.
    values: VecDeque<f64>,
    /// Whether quantiles cover the current and the previous window only.
    expires: bool,
    /// The records since the last push, if there are any.
    unsent: Option<Box<Unsent>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Aggregate {
    count: u64,
    sum: f64,
    squares: f64,
    min: f64,
    max: f64,
}

impl Aggregate {
    fn add(&mut self, value: f64) {
        self.min = if self.count == 0 {
            value
        } else {
            self.min.min(value)
        };
        self.max = if self.count == 0 {
            value
        } else {
            self.max.max(value)
        };
        self.count += 1;
        self.sum += value;
        self.squares += value * value;
    }

    fn mean(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        self.sum / self.count as f64
    }

    /// The sample standard deviation, with the divisor n - 1.
    fn deviation(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let count = self.count as f64;
        let spread = count * self.squares - self.sum * self.sum;
        // Rounding can make `spread` slightly negative.
        (spread.max(0.0) / (count * (count - 1.0))).sqrt()
    }
}

impl Metric {
    fn record(&self, window: u64, value: f64) {
        self.record_times(window, value, 1);
    }

    #[inline]
    fn record_times(&self, window: u64, value: f64, times: usize) {
        let mut state = self.state.lock();
        state.advance(window);
        for _ in 0..times {
            state.current.add(value);
            state.total.add(value);
            self.keep_for_push(&mut state, value);
            if self.keeps_values {
                if state.values.len() == KEPT_VALUES {
                    state.values.pop_front();
                }
                state.values.push_back(value);
            }
        }
    }

    fn keep_for_push(&self, state: &mut State, value: f64) {
        if let Some(kind) = self.pushed_as {
            state.unsent.get_or_insert_default().record(kind, value);
        }
    }
}

impl State {
    /// Advances to a window. If the clock goes back, the current window continues.
    fn advance(&mut self, window: u64) {
        if window <= self.window {
            return;
        }
        let current = std::mem::take(&mut self.current);
        self.previous = if window == self.window + 1 {
            current
        } else {
            Aggregate::default()
        };
        self.window = window;
    }

    /// The values for quantiles.
    fn recent_values(&mut self, window: u64) -> Vec<f64> {
        self.advance(window);
        let count = if self.expires {
            (self.current.count + self.previous.count) as usize
        } else {
            KEPT_VALUES
        };
        self.values.iter().rev().take(count).copied().collect()
    }
}

impl Metrics {
    /// Creates an empty set of metrics.
    pub fn new(clock: Arc<dyn Clock>, settings: Settings) -> Self {
        Self {
            first_window: clock.unix_ms() / WINDOW_MS,
            clock,
            settings,
            metrics: Mutex::default(),
            polled: Mutex::default(),
        }
    }

    /// Increments a counter by one. Names have no prefix: `rpc.request`.
    pub fn count(&self, name: &str, labels: &[(&str, &str)]) {
        self.add(name, labels, 1.0);
    }

    /// Increments a counter by `by`.
    pub fn add(&self, name: &str, labels: &[(&str, &str)], by: f64) {
        let metric = self.metric(Kind::Counter, name, labels);
        metric.record(self.window(), by);
    }

    /// Increments a counter whose labels come from requests.
    ///
    /// Requests cannot make the metrics grow without limit: once there are 2048 metrics, or if the labels exceed 512 bytes, new
    /// label values are counted together in one counter without labels.
    pub fn count_bounded(&self, name: &str, labels: &[(&str, &str)]) {
        let bytes: usize = labels
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        let is_new = |metrics: &BTreeMap<_, _>| {
            !metrics.contains_key(&Key::new(Kind::Counter, name, labels))
        };
        let metrics = self.metrics.lock();
        let is_refused =
            bytes > LABEL_BYTES_MAX || (metrics.len() >= LABELLED_METRICS_MAX && is_new(&metrics));
        drop(metrics);
        self.count(name, if is_refused { &[] } else { labels });
    }

    /// Sets the value of a gauge.
    pub fn gauge(&self, name: &str, labels: &[(&str, &str)], value: f64) {
        let metric = self.metric(Kind::Gauge, name, labels);
        let mut state = metric.state.lock();
        state.gauge = value;
        metric.keep_for_push(&mut state, value);
    }

    /// Sets the gauges that are polled together. Removes gauges that the previous call set and this call does not, such as the
    /// leader gauges on a former leader.
    pub fn replace_gauges(&self, gauges: impl IntoIterator<Item = (&'static str, f64)>) {
        let mut polled = self.polled.lock();
        let previous = std::mem::take(&mut *polled);
        for (name, value) in gauges {
            self.gauge(name, &[], value);
            polled.push(name);
        }
        for name in previous.into_iter().filter(|name| !polled.contains(name)) {
            self.metrics
                .lock()
                .remove(&Key::new(Kind::Gauge, name, &[]));
        }
    }

    /// Adds a value to a sample; durations are in milliseconds.
    pub fn sample(&self, name: &str, labels: &[(&str, &str)], value: f64) {
        let metric = self.metric(Kind::Sample, name, labels);
        metric.record(self.window(), value);
    }

    /// Returns a handle to a sample of durations, for frequent use.
    pub fn timer(&self, name: &str, labels: &[(&str, &str)]) -> Timer {
        Timer {
            metric: self.metric(Kind::Sample, name, labels),
            clock: self.clock.clone(),
        }
    }

    /// Like [`Self::timer`], but the quantiles cover only the last 10 to 20 seconds. An alert on them therefore resolves when no
    /// more values are recorded, as on a former leader.
    pub fn recent_timer(&self, name: &str, labels: &[(&str, &str)]) -> Timer {
        let timer = self.timer(name, labels);
        timer.metric.state.lock().expires = true;
        timer
    }

    /// Returns a handle to a counter. Prometheus sees it at 0, so that `rate` and `increase` notice the first event.
    pub fn counter(&self, name: &str, labels: &[(&str, &str)]) -> Counter {
        Counter {
            metric: self.metric(Kind::Counter, name, labels),
            clock: self.clock.clone(),
        }
    }

    /// The last complete window for `/v1/agent/metrics`; during the first window, its values so far.
    pub fn summary(&self) -> Summary {
        let now = self.window();
        let shown = now.saturating_sub(1).max(self.first_window);
        let mut summary = Summary {
            timestamp: timestamp(shown * WINDOW_MS / 1000),
            gauges: Vec::new(),
            points: Vec::new(),
            counters: Vec::new(),
            samples: Vec::new(),
        };

        for (key, metric) in self.metrics.lock().iter() {
            let mut state = metric.state.lock();
            if key.kind == Kind::Gauge {
                summary.gauges.push(Gauge {
                    name: self.settings.shown_name(key),
                    value: state.gauge,
                    labels: key.labels.iter().cloned().collect(),
                });
                continue;
            }

            state.advance(now);
            let found = if state.window == shown {
                state.current
            } else {
                state.previous
            };
            if found.count == 0 {
                continue;
            }

            let aggregated = Aggregated {
                name: self.settings.shown_name(key),
                count: found.count,
                rate: found.sum / (WINDOW_MS as f64 / 1000.0),
                sum: found.sum,
                min: found.min,
                max: found.max,
                mean: found.mean(),
                stddev: found.deviation(),
                labels: key.labels.iter().cloned().collect(),
            };
            match key.kind {
                Kind::Sample => summary.samples.push(aggregated),
                Kind::Counter | Kind::Gauge => summary.counters.push(aggregated),
            }
        }
        summary
    }

    /// Time until the current window is complete.
    pub fn until_next_window(&self) -> Duration {
        Duration::from_millis(WINDOW_MS - self.clock.unix_ms() % WINDOW_MS)
    }

    fn window(&self) -> u64 {
        self.clock.unix_ms() / WINDOW_MS
    }

    fn metric(&self, kind: Kind, name: &str, labels: &[(&str, &str)]) -> Arc<Metric> {
        let key = Key::new(kind, name, labels);
        let mut metrics = self.metrics.lock();
        let metric = metrics.entry(key).or_insert_with_key(|key| {
            let is_pushed = !self.settings.sinks.is_empty()
                && self.settings.filter.allows(&self.settings.full_name(key));
            Arc::new(Metric {
                pushed_as: is_pushed.then_some(kind),
                keeps_values: kind == Kind::Sample && self.settings.prometheus,
                state: Mutex::default(),
            })
        });
        metric.clone()
    }

    /// Takes the values that the metrics have recorded since the last call.
    fn take_unsent(&self) -> Vec<(Key, Box<Unsent>)> {
        let take = |(key, metric): (&Key, &Arc<Metric>)| {
            let unsent = metric.state.lock().unsent.take()?;
            Some((key.clone(), unsent))
        };
        self.metrics.lock().iter().filter_map(take).collect()
    }
}

/// Response of `/v1/agent/metrics`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    timestamp: String,
    gauges: Vec<Gauge>,
    points: Vec<()>,
    counters: Vec<Aggregated>,
    samples: Vec<Aggregated>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Gauge {
    name: String,
    value: f64,
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Aggregated {
    name: String,
    count: u64,
    rate: f64,
    sum: f64,
    min: f64,
    max: f64,
    mean: f64,
    stddev: f64,
    labels: BTreeMap<String, String>,
}

/// Formats a time as Go does: `2026-11-23 10:40:30 +0000 UTC`.
fn timestamp(unix_seconds: u64) -> String {
    let seconds = i64::try_from(unix_seconds).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()
}
