//! Prometheus' text format 0.0.4.

use std::fmt::{self, Write as _};

use super::{Key, Kind, Metrics, PREFIX, State};

/// The quantiles that Consul's summaries have, with their labels.
const QUANTILES: [(f64, &str); 3] = [
    (0.5, r#"quantile="0.5""#),
    (0.9, r#"quantile="0.9""#),
    (0.99, r#"quantile="0.99""#),
];

impl Metrics {
    /// All metrics in Prometheus' text format; `None` if Prometheus is disabled.
    pub fn prometheus(&self) -> Option<String> {
        if !self.settings.prometheus {
            return None;
        }
        let window = self.window();
        let mut page = Page::default();
        for (key, metric) in self.metrics.lock().iter() {
            page.add(key, &mut metric.state.lock(), window);
        }
        Some(page.text)
    }
}

#[derive(Default)]
struct Page {
    text: String,
    /// The name and the labels of the current metric, as they are printed.
    name: String,
    labels: String,
}

impl Page {
    fn add(&mut self, key: &Key, state: &mut State, window: u64) {
        self.set_name(key);
        self.set_labels(key);
        match key.kind {
            Kind::Gauge => self.line("", "", state.gauge),
            Kind::Counter => self.line("", "", state.total.sum),
            Kind::Sample => {
                let mut values = state.recent_values(window);
                for (quantile, label) in QUANTILES {
                    self.line("", label, at_quantile(&mut values, quantile));
                }
                self.line("_sum", "", state.total.sum);
                self.line("_count", "", state.total.count);
            }
        }
    }

    /// Prints the header of a metric whose name differs from the previous one.
    fn set_name(&mut self, key: &Key) {
        let safe = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
        let name = || {
            PREFIX
                .chars()
                .chain(['_'])
                .chain(key.name.chars().map(safe))
        };
        if self.name.chars().eq(name()) {
            return;
        }
        self.name.clear();
        self.name.extend(name());

        let name = self.name.as_str();
        let kind = match key.kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Sample => "summary",
        };
        self.text.extend([
            "# HELP ",
            name,
            " ",
            name,
            "\n# TYPE ",
            name,
            " ",
            kind,
            "\n",
        ]);
    }

    fn set_labels(&mut self, key: &Key) {
        self.labels.clear();
        for (name, value) in &key.labels {
            let comma = if self.labels.is_empty() { "" } else { "," };
            self.labels.extend([comma, name, "=\""]);
            for c in value.chars() {
                match c {
                    '\\' | '"' => self.labels.extend(['\\', c]),
                    '\n' => self.labels.push_str("\\n"),
                    _ => self.labels.push(c),
                }
            }
            self.labels.push('"');
        }
    }

    /// Prints a value of the current metric. `suffix` extends its name, and `label` its labels.
    fn line(&mut self, suffix: &str, label: &str, value: impl fmt::Display) {
        self.text.extend([&self.name, suffix]);
        match (self.labels.as_str(), label) {
            ("", "") => {}
            (only, "") | ("", only) => self.text.extend(["{", only, "}"]),
            (labels, label) => self.text.extend(["{", labels, ",", label, "}"]),
        }
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, " {value}");
    }
}

/// The nearest-rank quantile; `NaN` without values, as in Prometheus' own libraries.
fn at_quantile(values: &mut [f64], quantile: f64) -> f64 {
    if values.is_empty() {
        return f64::NAN;
    }
    let rank = (quantile * values.len() as f64).ceil() as usize;
    *values
        .select_nth_unstable_by(rank.saturating_sub(1), f64::total_cmp)
        .1
}
