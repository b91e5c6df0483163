//! The block `audit`. Pure.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::build::{HOUR, invalid, path, within};
use super::entries::items;
use super::layer::{AuditSinkLayer, Layer, Merge as _, Number};
use super::{Error, LogRotation};
use agent_types::document::{Entry, Node, Value};
use agent_types::duration::GoDuration;

/// Most sinks. Each has a thread and a queue.
const SINKS_MAX: usize = 8;

/// A file that gets all records of the audit log. Block `audit.sink "NAME"`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditSink {
    /// The label of the block.
    pub name: String,
    /// The file; `/dev/stdout` for the standard output.
    pub path: PathBuf,
    /// Permissions of the files. Default 0600.
    pub mode: u32,
    /// Keys `rotate_bytes`, `rotate_duration` and `rotate_max_files`. Default none; daily with only the last key.
    pub rotation: LogRotation,
}

/// Makes one list of the `sink` blocks of a file, because the parser refuses a repeated key.
pub(super) fn join_sink_blocks(root: &mut Node) {
    let Value::Object(keys) = &mut root.value else {
        return;
    };
    for audit in keys
        .iter_mut()
        .filter(|entry| entry.key.eq_ignore_ascii_case("audit"))
    {
        let Value::Object(entries) = &mut audit.node.value else {
            continue;
        };
        let sinks: Vec<Entry> = entries
            .extract_if(.., |entry| entry.key.eq_ignore_ascii_case("sink"))
            .collect();
        let Some((key, at)) = sinks.first().map(|first| (first.key.clone(), first.at)) else {
            continue;
        };
        let value = Value::List(
            sinks
                .into_iter()
                .flat_map(|sink| items(sink.node))
                .collect(),
        );
        entries.push(Entry {
            key,
            at,
            node: Node { at, value },
        });
    }
}

/// The sinks; none if the audit log is disabled.
pub(super) fn check(layer: &Layer, warnings: &mut Vec<String>) -> Result<Vec<AuditSink>, Error> {
    if layer.audit.enabled != Some(true) {
        return Ok(Vec::new());
    }
    let mut merged = BTreeMap::<&str, AuditSinkLayer>::new();
    for (name, sink) in layer.audit.sink.iter().flatten() {
        merged.entry(name).or_default().overlay(sink.clone());
    }
    if merged.is_empty() {
        warnings.push(
            "audit.enabled has no effect here: add a block sink \"NAME\" { path = \"FILE\" }"
                .into(),
        );
    }
    if merged.len() > SINKS_MAX {
        return invalid(format!("audit.sink: at most {SINKS_MAX} sinks are allowed"));
    }
    let mut paths = Vec::from_iter(path(layer.log_file.as_deref()));
    let mut sinks = Vec::new();
    for (name, sink) in merged {
        let sink = check_sink(name, &sink)?;
        if paths.contains(&sink.path) {
            return invalid(format!(
                "audit.sink {name:?}: the log or another sink has the same path: give it a file of its own"
            ));
        }
        paths.push(sink.path.clone());
        sinks.push(sink);
    }
    Ok(sinks)
}

fn check_sink(name: &str, sink: &AuditSinkLayer) -> Result<AuditSink, Error> {
    let place = format!("audit.sink {name:?}");
    for (key, value, only) in [
        ("type", &sink.kind, "file"),
        ("format", &sink.format, "json"),
        (
            "delivery_guarantee",
            &sink.delivery_guarantee,
            "best-effort",
        ),
    ] {
        if let Some(other) = value.as_deref().filter(|value| *value != only) {
            return invalid(format!("{place}: {key} must be {only:?}, not {other:?}"));
        }
    }
    let Some(path) = path(sink.path.as_deref().filter(|text| !text.ends_with('/'))) else {
        return invalid(format!(
            "{place}: path must name a file, such as \"/var/log/consul/audit.json\""
        ));
    };
    let mode = sink.mode.as_deref().unwrap_or("0600");
    // The agent must be able to open the file again.
    let is_usable = |mode: &u32| *mode <= 0o777 && mode & 0o200 != 0;
    let Some(mode) = u32::from_str_radix(mode, 8).ok().filter(is_usable) else {
        return invalid(format!(
            "{place}: mode must be octal permissions that let the owner write, such as \"0640\", not {mode:?}"
        ));
    };
    let max_bytes = within(
        &format!("{place}: rotate_bytes"),
        sink.rotate_bytes,
        0,
        0,
        i64::MAX,
    )?;
    let max_files = sink.rotate_max_files.map_or(0, |Number(files)| files);
    let interval = match sink.rotate_duration {
        Some(GoDuration(interval)) if !interval.is_zero() => Some(interval),
        _ => (max_bytes == 0 && max_files != 0).then_some(HOUR * 24),
    };
    Ok(AuditSink {
        name: name.to_owned(),
        path,
        mode,
        rotation: LogRotation {
            max_bytes,
            interval,
            max_files,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{load_text, load_with};
    use super::*;

    #[test]
    fn hcl_and_json_have_the_same_sinks() {
        let hcl = r#"
            data_dir = "/d"
            audit {
              enabled = true
              sink "My sink" {
                type = "file"
                format = "json"
                path = "/a.json"
                delivery_guarantee = "best-effort"
                rotate_bytes = 5
                mode = "0640"
              }
              sink "other" {
                path = "/b.json"
                rotate_max_files = 3
              }
            }"#;
        let sinks = load_text("a.hcl", hcl).unwrap().config.audit;
        let found = sinks.iter().map(|sink| {
            (
                &*sink.name,
                sink.mode,
                sink.rotation.max_bytes,
                sink.rotation.interval,
            )
        });
        let wanted = [
            ("My sink", 0o640, 5, None),
            ("other", 0o600, 0, Some(HOUR * 24)),
        ];
        assert_eq!(found.collect::<Vec<_>>(), wanted);
        let json = r#", "audit": {"enabled": true, "sink": {"other": {"path": "/b.json", "rotate_max_files": 3},
            "My sink": {"path": "/a.json", "rotate_bytes": 5, "mode": "640"}}}"#;
        assert_eq!(load_with(json).unwrap().config.audit, sinks);
        let disabled = json.replace("true", "false");
        assert_eq!(load_with(&disabled).unwrap().config.audit, []);
    }

    #[test]
    fn errors_name_the_sink_and_the_remedy() {
        for (settings, wanted) in [
            (
                r#""path": "/a", "type": "tcp""#,
                r#"type must be "file", not "tcp""#,
            ),
            (
                r#""path": "/a", "delivery_guarantee": "enforced""#,
                "delivery_guarantee must be \"best-effort\"",
            ),
            (r#""path": "/a/""#, "path must name a file"),
            ("", "path must name a file"),
            (r#""path": "/a", "mode": "rw""#, "mode must be octal"),
            (r#""path": "/a", "mode": "0400""#, "mode must be octal"),
            (
                r#""path": "/a", "rotate_bytes": -1"#,
                "rotate_bytes cannot be -1",
            ),
            (
                r#""path": "/log""#,
                "the log or another sink has the same path",
            ),
        ] {
            let more = format!(
                r#", "log_file": "/log", "audit": {{"enabled": true, "sink": {{"s": {{{settings}}}}}}}"#
            );
            let error = load_with(&more).unwrap_err().to_string();
            assert!(error.starts_with("a.json:1:"), "{error}");
            assert!(
                error.contains(&format!("audit.sink \"s\": {wanted}")),
                "{error}"
            );
        }
    }
}
