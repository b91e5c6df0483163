//! The line formats of statsd and DogStatsD, with the same metric names as go-metrics. Pure.

use std::fmt::Write as _;

use super::unsent::Unsent;
use super::{Key, Kind, Settings};

/// The label that [`Format::Plain`] omits. The `serf.member.*` metrics were released without this label, and their names must not
/// change.
const UNLISTED_LABEL: &str = "network";

/// How labels are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Format {
    /// statsd and statsite: the values of labels are appended to the name.
    Plain,
    /// DogStatsD: labels are sent as tags, after the global tags in this variant. Gauge names do not include the host.
    Tagged(Vec<String>),
}

/// Appends the lines of one metric, each with its newline.
pub(super) fn encode(
    text: &mut String,
    format: &Format,
    settings: &Settings,
    key: &Key,
    unsent: &Unsent,
) {
    let (name, tags) = match format {
        Format::Plain => {
            let mut name = settings.full_name(key);
            let labels = key.labels.iter().filter(|(name, _)| name != UNLISTED_LABEL);
            for (_, value) in labels {
                name.push('.');
                name.push_str(value);
            }
            (name, String::new())
        }
        Format::Tagged(global) => (settings.prefixed(&key.name), tags(global, &key.labels)),
    };
    let name = sanitize(&name);
    // Writing to a string cannot fail.
    let mut line = |value: &dyn std::fmt::Display, kind: &str| {
        let _ = writeln!(text, "{name}:{value}|{kind}{tags}");
    };
    match key.kind {
        Kind::Counter => line(&unsent.value, "c"),
        Kind::Gauge => {
            // statsd interprets a signed value as a delta, so reset the gauge to 0 first.
            if unsent.value < 0.0 && *format == Format::Plain {
                line(&0, "g");
            }
            line(&unsent.value, "g");
        }
        Kind::Sample => {
            let kind = match unsent.samples.len() as u64 {
                sent if sent == unsent.count => "ms".to_owned(),
                sent => format!("ms|@{:.6}", sent as f64 / unsent.count as f64),
            };
            unsent.samples.iter().for_each(|value| line(value, &kind));
        }
    }
}

fn tags(global: &[String], labels: &[(String, String)]) -> String {
    let own = labels.iter().map(|(name, value)| {
        if value.is_empty() {
            sanitize(name)
        } else {
            format!("{}:{}", sanitize(name), sanitize(value))
        }
    });
    let all: Vec<String> = global.iter().cloned().chain(own).collect();
    if all.is_empty() {
        String::new()
    } else {
        format!("|#{}", all.join(","))
    }
}

/// Replaces the formats' separator characters with `_`, because label values may come from requests.
fn sanitize(text: &str) -> String {
    text.replace(|c: char| c.is_control() || " :|,#@".contains(c), "_")
}

/// Splits lines into datagrams of at most `bytes_max` bytes. A longer line gets a datagram of its own.
pub(super) fn datagrams(mut text: &str, bytes_max: usize) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut lines = text.split_inclusive('\n');
        let mut end = lines.next()?.len();
        while let Some(line) = lines.next().filter(|line| end + line.len() <= bytes_max) {
            end += line.len();
        }
        let (datagram, rest) = text.split_at(end);
        text = rest;
        Some(datagram)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(format: &Format, kind: Kind, labels: &[(&str, &str)], values: &[f64]) -> String {
        let settings = Settings {
            host: Some("vm1".into()),
            ..Settings::default()
        };
        let mut unsent = Unsent::default();
        let mut text = String::new();
        values.iter().for_each(|value| unsent.record(kind, *value));
        let key = Key::new(kind, "a.b", labels);
        encode(&mut text, format, &settings, &key, &unsent);
        text
    }

    #[test]
    fn labels_are_part_of_the_name_for_statsd_and_tags_for_dogstatsd() {
        let plain = Format::Plain;
        let tagged = Format::Tagged(vec!["env:prod".into()]);
        let labels = [("method", "GET"), ("flag", "")];
        for (format, kind, labels, wanted) in [
            (
                &plain,
                Kind::Counter,
                &labels[..1],
                "consul.a.b.GET:3.5|c\n",
            ),
            (
                &plain,
                Kind::Counter,
                &[("network", "lan")],
                "consul.a.b:3.5|c\n",
            ),
            (&plain, Kind::Gauge, &[], "consul.vm1.a.b:2.5|g\n"),
            (
                &plain,
                Kind::Sample,
                &[],
                "consul.a.b:1|ms\nconsul.a.b:2.5|ms\n",
            ),
            (&tagged, Kind::Gauge, &[], "consul.a.b:2.5|g|#env:prod\n"),
            (
                &tagged,
                Kind::Counter,
                &labels,
                "consul.a.b:3.5|c|#env:prod,method:GET,flag\n",
            ),
        ] {
            assert_eq!(lines(format, kind, labels, &[1.0, 2.5]), wanted);
        }
    }

    #[test]
    fn label_values_cannot_add_lines_or_tags() {
        let labels = [("service", "x:1|c\ny,z #@")];
        let plain = lines(&Format::Plain, Kind::Counter, &labels, &[1.0]);
        assert_eq!(plain, "consul.a.b.x_1_c_y_z___:1|c\n");
        let tagged = lines(&Format::Tagged(Vec::new()), Kind::Counter, &labels, &[1.0]);
        assert_eq!(tagged, "consul.a.b:1|c|#service:x_1_c_y_z___\n");
    }

    #[test]
    fn negative_gauge_is_not_sent_as_a_delta() {
        let text = lines(&Format::Plain, Kind::Gauge, &[], &[-5.0]);
        assert_eq!(text, "consul.vm1.a.b:0|g\nconsul.vm1.a.b:-5|g\n");
    }

    #[test]
    fn downsampled_values_carry_their_sample_rate() {
        let text = lines(&Format::Plain, Kind::Sample, &[], &[1.0; 1024]);
        assert_eq!(text, "consul.a.b:1|ms|@0.500000\n".repeat(512));
    }

    #[test]
    fn datagrams_are_split_only_at_line_ends() {
        let found: Vec<&str> = datagrams("a\nb\ncc\ntoo long\nd\n", 5).collect();
        assert_eq!(found, ["a\nb\n", "cc\n", "too long\n", "d\n"]);
    }
}
