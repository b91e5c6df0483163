//! The block `audit`. Pure.
//!
//! Errors in this block only cause warnings, for compatibility with release 0.2.0, whose agents start regardless of the block's
//! content.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize as _;

use super::LogRotation;
use super::build::{HOUR, path, within};
use super::entries::items;
use super::keys::{Effect, Finding};
use super::layer::{AuditLayer, AuditSinkLayer, Layer, Merge as _, Number};
use agent_types::document::{Entry, Node, Position, Value};
use agent_types::duration::GoDuration;

/// Maximum number of sinks. Each sink has a thread and a queue.
const SINKS_MAX: usize = 8;

/// A file that receives all records of the audit log. Block `audit.sink "NAME"`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditSink {
    /// The label of the block.
    pub name: String,
    /// The file; `/dev/stdout` for the standard output.
    pub path: PathBuf,
    /// Permissions of the files. Default 0600.
    pub mode: u32,
    /// Keys `rotate_bytes`, `rotate_duration` and `rotate_max_files`. Default: no rotation, or daily rotation if only
    /// `rotate_max_files` is set.
    pub rotation: LogRotation,
}

/// A sink block that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{at}: {message}")]
pub struct SinkParseError {
    file: String,
    at: Position,
    /// The deserializer's message.
    message: String,
}

/// Why a sink is ignored.
#[derive(Debug, thiserror::Error)]
enum SinkError {
    #[error(transparent)]
    Parse(SinkParseError),
    #[error("{key} must be {only:?}, not {found:?}")]
    UnsupportedValue {
        key: &'static str,
        only: &'static str,
        found: String,
    },
    #[error("path must name a file, such as \"/var/log/consulcluster-agent/audit.json\"")]
    NoFile,
    #[error("mode must be octal permissions that let the owner write, such as \"0640\", not {0:?}")]
    InvalidMode(String),
    #[error(transparent)]
    RotateBytes(super::Error),
    #[error("the agent's log or another sink has the same path: give this sink a file of its own")]
    DuplicatePath,
    #[error("at most {SINKS_MAX} sinks are allowed")]
    TooMany,
}

/// Removes the `audit` blocks from a file's tree and parses them. Invalid keys are added to `found`.
pub(super) fn extract(root: &mut Node, file: &str, found: &mut Vec<Finding>) -> AuditLayer {
    let mut layer = AuditLayer::default();
    let Value::Object(keys) = &mut root.value else {
        return layer;
    };
    let blocks = keys.extract_if(.., |entry| entry.key.eq_ignore_ascii_case("audit"));
    for block in blocks.collect::<Vec<_>>() {
        for entry in entries_of(block.node, "audit", found) {
            let name = format!("audit.{}", entry.key.to_ascii_lowercase());
            match (name.as_str(), &entry.node.value) {
                (_, Value::Null) => {}
                ("audit.enabled", Value::Bool(enabled)) => layer.enabled = Some(*enabled),
                ("audit.enabled", _) => found.push(ignored(
                    &name,
                    entry.at,
                    "the value must be true or false, without quotes",
                )),
                ("audit.sink", _) => {
                    for sink in entries_of(entry.node, &name, found) {
                        let read = AuditSinkLayer::deserialize(&sink.node).map_err(|error| {
                            SinkParseError {
                                file: file.to_owned(),
                                at: error.at.unwrap_or(sink.at),
                                message: error.to_string(),
                            }
                        });
                        layer.sink.push((sink.key, read));
                    }
                }
                _ => found.push(ignored(
                    &name,
                    entry.at,
                    "the audit block accepts only the keys 'enabled' and 'sink'",
                )),
            }
        }
    }
    layer
}

/// The entries of a block, or of a list of blocks.
fn entries_of(node: Node, name: &str, found: &mut Vec<Finding>) -> Vec<Entry> {
    let mut all = Vec::new();
    for block in items(node) {
        match block.value {
            Value::Object(entries) => all.extend(entries),
            Value::Null => {}
            _ => found.push(ignored(name, block.at, "it must be a block")),
        }
    }
    all
}

fn ignored(name: &str, at: Position, why: &'static str) -> Finding {
    Finding {
        name: name.to_owned(),
        at: Some(at),
        effect: Effect::Warned(why),
    }
}

/// The usable sinks; none if the audit log is disabled.
pub(super) fn check(layer: &Layer, warnings: &mut Vec<String>) -> Vec<AuditSink> {
    if layer.audit.enabled != Some(true) {
        return Vec::new();
    }

    let mut merged = BTreeMap::<&str, Result<AuditSinkLayer, SinkParseError>>::new();
    for (name, later) in &layer.audit.sink {
        let earlier = merged
            .entry(name)
            .or_insert_with(|| Ok(AuditSinkLayer::default()));
        match (earlier, later.clone()) {
            (Ok(earlier), Ok(later)) => earlier.overlay(later),
            (earlier, Err(why)) => *earlier = Err(why),
            (Err(_), Ok(_)) => {}
        }
    }

    let mut paths = Vec::from_iter(path(layer.log_file.as_deref()));
    let mut sinks = Vec::new();
    for (name, sink) in merged {
        let sink = sink.map_err(SinkError::Parse);
        let why = match sink.and_then(|sink| check_sink(name, &sink)) {
            Err(why) => why,
            Ok(sink) if paths.contains(&sink.path) => SinkError::DuplicatePath,
            Ok(_) if sinks.len() == SINKS_MAX => SinkError::TooMany,
            Ok(sink) => {
                paths.push(sink.path.clone());
                sinks.push(sink);
                continue;
            }
        };
        warnings.push(format!(
            "audit.sink {name:?} is ignored, and gets no records: {why}"
        ));
    }

    if sinks.is_empty() {
        warnings.push(
            "audit.enabled has no effect here, and no request is recorded: add a valid block sink \"NAME\" { path = \"FILE\" }"
                .into(),
        );
    }
    sinks
}

fn check_sink(name: &str, sink: &AuditSinkLayer) -> Result<AuditSink, SinkError> {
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
            return Err(SinkError::UnsupportedValue {
                key,
                only,
                found: other.to_owned(),
            });
        }
    }
    let Some(path) = path(sink.path.as_deref().filter(|text| !text.ends_with('/'))) else {
        return Err(SinkError::NoFile);
    };

    let mode = sink.mode.as_deref().unwrap_or("0600");
    // Require write permission for the owner, because the agent must be able to reopen the file.
    let is_usable = |mode: &u32| *mode <= 0o777 && mode & 0o200 != 0;
    let Some(mode) = u32::from_str_radix(mode, 8).ok().filter(is_usable) else {
        return Err(SinkError::InvalidMode(mode.to_owned()));
    };

    let max_bytes = within("rotate_bytes", sink.rotate_bytes, 0, 0, i64::MAX)
        .map_err(SinkError::RotateBytes)?;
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
    use super::*;
    use crate::testing::load_text;
    use crate::tests::load_with;

    #[test]
    fn sinks_are_parsed_identically_from_hcl_and_json() {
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
    fn invalid_sink_is_skipped_with_a_warning_that_explains_the_fix() {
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
            (r#""path": "/a", "nme": 1"#, "invalid config key nme"),
            (r#""path": "/a", "mode": 600"#, "mode: expected a string"),
            (r#""path": "/a", "mode": "rw""#, "mode must be octal"),
            (r#""path": "/a", "mode": "0400""#, "mode must be octal"),
            (
                r#""path": "/a", "rotate_bytes": -1"#,
                "rotate_bytes cannot be -1",
            ),
            (
                r#""path": "/log""#,
                "the agent's log or another sink has the same path",
            ),
        ] {
            let more = format!(
                r#", "log_file": "/log", "audit": {{"enabled": true, "sink": {{"s": {{{settings}}}, "t": {{"path": "/t"}}}}}}"#
            );
            let loaded = load_with(&more).unwrap();
            assert_eq!(loaded.config.audit.len(), 1, "{settings}");
            let [warning] = &loaded.warnings[..] else {
                panic!("{settings}: {:?}", loaded.warnings)
            };
            assert!(
                warning.starts_with("audit.sink \"s\" is ignored"),
                "{warning}"
            );
            assert!(warning.contains(wanted), "{warning}");
            let disabled = load_with(&more.replace("true", "false")).unwrap();
            assert_eq!(
                (disabled.config.audit.len(), disabled.warnings.len()),
                (0, 0)
            );
        }
    }

    #[test]
    fn invalid_audit_block_only_causes_warnings() {
        let sinks = (0..9).map(|n| format!("sink \"{n}\" {{ path = \"/{n}\" }}\n"));
        let nine = format!(
            "audit {{\n enabled = true\n {} }}",
            sinks.collect::<String>()
        );
        for (block, sinks, wanted) in [
            ("audit = true", 0, "it must be a block"),
            ("audit { sink = 1 }", 0, "it must be a block"),
            ("audit { enabled = \"true\" }", 0, "true or false"),
            ("audit { enabled = false, other = 1 }", 0, "audit.other"),
            (
                "audit { enabled = false }\naudit { enabled = true }",
                0,
                "no request is recorded",
            ),
            (nine.as_str(), 8, "at most 8 sinks"),
        ] {
            let loaded = load_text("a.hcl", &format!("data_dir = \"/d\"\n{block}")).unwrap();
            assert_eq!(loaded.config.audit.len(), sinks, "{block}");
            assert!(
                loaded.warnings.concat().contains(wanted),
                "{:?}",
                loaded.warnings
            );
        }
    }
}
