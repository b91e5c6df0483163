//! The block `audit`. Pure.
//!
//! An error in an enabled audit log is fatal, because requests would go unrecorded. The sinks of a disabled one are not checked.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize as _;

use super::build::{HOUR, invalid, path, within};
use super::entries::items;
use super::layer::{AuditLayer, AuditSinkLayer, Layer, Merge as _, Number};
use super::{Error, LogRotation};
use agent_types::document::{Entry, Node, Position, TreeError, Value};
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

/// Why a sink cannot be used.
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
    RotateBytes(Error),
    #[error("the agent's log or another sink has the same path: give this sink a file of its own")]
    DuplicatePath,
    #[error("at most {SINKS_MAX} sinks are allowed")]
    TooMany,
}

/// Removes the `audit` blocks from a file's tree and parses them.
pub(super) fn extract(root: &mut Node, file: &str) -> Result<AuditLayer, TreeError> {
    let mut layer = AuditLayer::default();
    let Value::Object(keys) = &mut root.value else {
        return Ok(layer);
    };
    let blocks = keys.extract_if(.., |entry| entry.key.eq_ignore_ascii_case("audit"));
    for block in blocks.collect::<Vec<_>>() {
        for entry in entries_of(block.node, "audit")? {
            let name = format!("audit.{}", entry.key.to_ascii_lowercase());
            match (name.as_str(), &entry.node.value) {
                (_, Value::Null) => {}
                ("audit.enabled", Value::Bool(enabled)) => layer.enabled = Some(*enabled),
                ("audit.enabled", _) => {
                    let text = "audit.enabled must be true or false, without quotes";
                    return Err(TreeError::new(entry.at, text));
                }
                ("audit.sink", _) => {
                    for sink in entries_of(entry.node, &name)? {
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
                _ => {
                    let text = format!("invalid config key {name}: expected enabled or sink");
                    return Err(TreeError::new(entry.at, text));
                }
            }
        }
    }
    Ok(layer)
}

/// The entries of a block, or of a list of blocks.
fn entries_of(node: Node, name: &str) -> Result<Vec<Entry>, TreeError> {
    let mut all = Vec::new();
    for block in items(node) {
        match block.value {
            Value::Object(entries) => all.extend(entries),
            Value::Null => {}
            _ => return Err(TreeError::new(block.at, format!("{name} must be a block"))),
        }
    }
    Ok(all)
}

/// The sinks; none if the audit log is disabled.
pub(super) fn check(layer: &Layer) -> Result<Vec<AuditSink>, Error> {
    if layer.audit.enabled.is_none() && !layer.audit.sink.is_empty() {
        return invalid(
            "audit has a sink, but would record nothing: set audit.enabled to true or false",
        );
    }
    if layer.audit.enabled != Some(true) {
        return Ok(Vec::new());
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
        return invalid(format!("audit.sink {name:?}: {why}"));
    }

    if sinks.is_empty() {
        return invalid(
            "audit.enabled is true, but no sink would record the requests: add a block sink \"NAME\" { path = \"FILE\" }",
        );
    }
    Ok(sinks)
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
    fn invalid_sink_is_refused_unless_the_audit_log_is_disabled() {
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
            let error = load_with(&more).unwrap_err().to_string();
            assert!(
                error.contains("audit.sink \"s\"") && error.contains(wanted),
                "{error}"
            );
            let disabled = load_with(&more.replace("true", "false")).unwrap();
            assert_eq!(
                (disabled.config.audit.len(), disabled.warnings.len()),
                (0, 0)
            );
        }
    }

    #[test]
    fn invalid_audit_block_is_refused() {
        let sinks = (0..9).map(|n| format!("sink \"{n}\" {{ path = \"/{n}\" }}\n"));
        let nine = format!(
            "audit {{\n enabled = true\n {} }}",
            sinks.collect::<String>()
        );
        for (block, wanted) in [
            (
                "audit { sink \"a\" { path = \"/a\" } }",
                "set audit.enabled",
            ),
            ("audit = true", "audit must be a block"),
            ("audit { sink = 1 }", "audit.sink must be a block"),
            ("audit { enabled = \"true\" }", "true or false"),
            ("audit { enable = true }", "invalid config key audit.enable"),
            (
                "audit { enabled = false }\naudit { enabled = true }",
                "no sink would record",
            ),
            (nine.as_str(), "at most 8 sinks"),
        ] {
            let loaded = load_text("a.hcl", &format!("data_dir = \"/d\"\n{block}"));
            let error = loaded.unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
        }
    }
}
