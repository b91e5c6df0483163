//! Decodes JSON bodies. Syntax and letter case are as lenient as in Consul, and unknown fields are refused.

use std::fmt::Display;
use std::time::Duration;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_ignored::Path;
use serde_json::{Map, Value};

use super::error::Error;
use agent_config::service_definition::unknown_fields::has_effect;
use agent_env::text_file;
use agent_types::duration;

/// Objects whose keys are data, and therefore keep their case.
const DATA: [&str; 4] = ["meta", "nodemeta", "servicemeta", "taggedaddresses"];

/// Index fields that clients send back with an object that they have read.
const INDEXES: [&str; 3] = ["createindex", "modifyindex", "raftindex"];

/// Why a body cannot be decoded. The texts are Go's where Go has one.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error(transparent)]
    NotText(#[from] text_file::NotText),
    #[error("EOF")]
    Empty,
    #[error("unexpected EOF")]
    Truncated,
    /// Invalid syntax, or a value of the wrong type.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("json: unknown field {0:?}")]
    UnknownField(String),
}

/// Decodes an object with case-insensitive keys. `T` must have lower-case field names.
///
/// An unknown field is refused if it has a value, because it may be a misspelt value, check or restriction. `ignored` lists the
/// fields that clients send and that have no effect, as `field` or `parent.field`.
///
/// # Errors
/// 400 `Request decode failed: ...`.
pub(super) fn decode_strict<T: DeserializeOwned>(
    body: &[u8],
    ignored: &[&str],
) -> Result<T, Error> {
    parse_strict(body, ignored).map_err(undecodable)
}

/// Refuses the first of these unknown fields, if there is one.
///
/// # Errors
/// As [`decode_strict`].
pub(super) fn refuse_unknown(names: impl IntoIterator<Item = String>) -> Result<(), Error> {
    match names.into_iter().next() {
        Some(name) => Err(undecodable(DecodeError::UnknownField(name))),
        None => Ok(()),
    }
}

/// The error for a body that cannot be decoded for this reason.
pub(super) fn undecodable(reason: impl Display) -> Error {
    Error::bad_request(format!("Request decode failed: {reason}"))
}

/// Like [`undecodable`], in the wording of Consul's endpoints for config entries and discovery chains.
pub(super) fn decoding_failed(reason: impl Display) -> Error {
    Error::bad_request(format!("Request decoding failed: {reason}"))
}

/// As [`decode_strict`], but the error is only the reason.
pub(super) fn parse_strict<T: DeserializeOwned>(
    body: &[u8],
    ignored: &[&str],
) -> Result<T, DecodeError> {
    parse_refusing(body, |parent, key, value| {
        let is_named = |name: &&str| *name == key || name.split_once('.') == Some((parent, key));
        has_effect(key, value) && !ignored.iter().any(is_named)
    })
}

/// As [`parse_strict`], but also refuses unknown fields that are false, zero or empty. For settings whose defaults are not.
pub(super) fn parse_exact<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    parse_refusing(body, |_, _, _| true)
}

/// `is_refused` gets the key of an unknown field's parent, and the field's own key and value.
fn parse_refusing<T: DeserializeOwned>(
    body: &[u8],
    is_refused: impl Fn(&str, &str, &Value) -> bool,
) -> Result<T, DecodeError> {
    let value = folded(body)?;
    let mut refused = None;
    let decoded = serde_ignored::deserialize(&value, |path| {
        if let Path::Map { parent, key } = &path
            && refused.is_none()
            && !INDEXES.contains(&key.as_str())
            && find(&value, &path).is_some_and(|value| is_refused(last_key(parent), key, value))
        {
            refused = Some(key.clone());
        }
    });
    match refused {
        Some(key) => Err(DecodeError::UnknownField(as_sent(body, &key))),
        None => Ok(decoded?),
    }
}

fn last_key<'a>(path: &'a Path<'_>) -> &'a str {
    match path {
        Path::Root => "",
        Path::Map { key, .. } => key,
        Path::Seq { parent, .. }
        | Path::Some { parent }
        | Path::NewtypeStruct { parent }
        | Path::NewtypeVariant { parent } => last_key(parent),
    }
}

fn find<'a>(root: &'a Value, path: &Path<'_>) -> Option<&'a Value> {
    match path {
        Path::Root => Some(root),
        Path::Seq { parent, index } => find(root, parent)?.get(index),
        Path::Map { parent, key } => find(root, parent)?.get(key),
        Path::Some { parent }
        | Path::NewtypeStruct { parent }
        | Path::NewtypeVariant { parent } => find(root, parent),
    }
}

/// Returns the spelling that the body uses for a lower-case key.
fn as_sent(body: &[u8], key: &str) -> String {
    let body = String::from_utf8_lossy(body);
    let at = body.to_ascii_lowercase().find(&format!("\"{key}\""));
    at.map_or(key, |at| &body[at + 1..=at + key.len()])
        .to_owned()
}

/// The longest duration that Go clients can read, in nanoseconds.
pub(super) const NANOSECONDS_MAX: u64 = i64::MAX as u64;

/// A duration as Go writes it: a text with units, or a number of nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct JsonDuration(pub(super) Duration);

impl<'de> Deserialize<'de> for JsonDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parsed = match Value::deserialize(deserializer)? {
            Value::String(text) if text.is_empty() => Ok(Duration::ZERO),
            Value::String(text) => duration::parse(&text).map_err(|error| error.to_string()),
            other => match other.as_f64() {
                Some(number) if number > 0.0 && number < 1e6 => Err(format!(
                    "{other} has no unit, and would be read as nanoseconds: write \"{other}s\" for seconds"
                )),
                Some(number) if number >= 0.0 => Ok(Duration::from_nanos(number as u64)),
                _ => Err(format!("{other} is not a duration, like \"30s\"")),
            },
        };
        parsed.map(Self).map_err(D::Error::custom)
    }
}

/// Parses JSON without changing keys.
///
/// # Errors
/// The body is not JSON.
pub(super) fn value(body: &[u8]) -> Result<Value, DecodeError> {
    // Clients send files as they are. Some editors begin one with a byte-order mark, and PowerShell writes UTF-16.
    let decoded;
    let body = match body {
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            decoded = text_file::decode(body)?;
            decoded.as_bytes()
        }
        _ => body,
    };
    if body.trim_ascii().is_empty() {
        return Err(DecodeError::Empty);
    }
    let parsed = serde_json::from_slice(body).or_else(|error| repaired(body).ok_or(error));
    parsed.map_err(|error| {
        if error.is_eof() {
            DecodeError::Truncated
        } else {
            DecodeError::Json(error)
        }
    })
}

/// Parses invalid JSON that Go accepts: text that is not Unicode becomes U+FFFD, and bytes after the value are ignored.
fn repaired(body: &[u8]) -> Option<Value> {
    let mut text = String::from_utf8_lossy(body).into_owned();
    let mut at = 0;
    while let Some(found) = text
        .as_bytes()
        .get(at..)?
        .iter()
        .position(|byte| *byte == b'\\')
    {
        at += found;
        let unit = |at| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
        at += match (unit(at), unit(at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => 12,
            (Some(0xd800..0xe000), _) => {
                text.replace_range(at..at + 6, "\\ufffd");
                6
            }
            _ => 2,
        };
    }
    let mut values = serde_json::Deserializer::from_str(&text).into_iter();
    let value = values.next()?.ok()?;
    // Unlike Go, reject trailing strings, so that fields after a misplaced brace are not silently dropped.
    (!text[values.byte_offset()..].contains('"')).then_some(value)
}

/// Parses JSON, with its keys in lower case. As in Go, `null` sets no field.
fn folded(body: &[u8]) -> Result<Value, DecodeError> {
    let mut value = match value(body)? {
        Value::Null => Map::new().into(),
        value => value,
    };
    fold(&mut value);
    Ok(value)
}

/// Fields whose values are passed through unchanged, without lower-casing their keys.
const OPAQUE: [&str; 4] = ["arguments", "config", "definition", "state"];

fn fold(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(fold),
        Value::Object(fields) => {
            let folded = std::mem::take(fields)
                .into_iter()
                .filter_map(|(key, mut value)| {
                    // In Go, `null` leaves a field unchanged.
                    if value.is_null() {
                        return None;
                    }
                    let key = key.to_lowercase();
                    if OPAQUE.contains(&key.as_str()) {
                        return Some((key, value));
                    }
                    if DATA.contains(&key.as_str()) || key == "tags" {
                        fold_values(&mut value);
                    } else {
                        fold(&mut value);
                    }
                    Some((key, value))
                });
            *fields = folded.collect::<Map<_, _>>();
        }
        _ => {}
    }
}

/// Normalizes the values of a user-defined map or list, and keeps the map's own keys. As in Go, `null` becomes an empty string.
fn fold_values(value: &mut Value) {
    let fold_one = |item: &mut Value| match item {
        Value::Null => *item = "".into(),
        _ => fold(item),
    };
    match value {
        Value::Object(fields) => fields.values_mut().for_each(fold_one),
        Value::Array(items) => items.iter_mut().for_each(fold_one),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, Deserialize, PartialEq)]
    struct Sample {
        #[serde(default)]
        node: String,
        #[serde(default)]
        nodemeta: BTreeMap<String, String>,
    }

    fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
        decode_strict(body, &["unknown"])
    }

    fn failure(body: &str) -> String {
        let error = decode::<Sample>(body.as_bytes()).unwrap_err();
        assert_eq!(error.status, hyper::StatusCode::BAD_REQUEST);
        error.text.into_owned()
    }

    #[test]
    fn field_names_are_case_insensitive_but_data_keys_keep_their_case() {
        let body = br#"{"NODE":"n","NodeMeta":{"Rack":"A"},"Unknown":{"x":1},"Node":null}"#;
        let expected = Sample {
            node: "n".into(),
            nodemeta: BTreeMap::from([("Rack".into(), "A".into())]),
        };
        assert_eq!(decode::<Sample>(body).unwrap(), expected);
        let marked = [b"\xef\xbb\xbf".as_slice(), body].concat();
        assert_eq!(decode::<Sample>(&marked).unwrap(), expected);
        let marked = String::from_utf8(marked).unwrap();
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode::<Sample>(&utf16).unwrap(), expected);
    }

    #[test]
    fn invalid_unicode_and_trailing_bytes_are_handled_as_in_go() {
        for (body, node) in [
            (b"null".as_slice(), ""),
            (b"{\"Node\": \"a\"}\0", "a"),
            (b"{\"Node\": \"\xe4\"}", "\u{fffd}"),
            (
                br#"{"Node": "\ud83d\ud83d\ude00\ude00\\ud83d"}"#,
                "\u{fffd}\u{1f600}\u{fffd}\\ud83d",
            ),
        ] {
            assert_eq!(decode::<Sample>(body).unwrap().node, node);
        }
        assert!(failure(r#"{"NodeMeta": {}}, "Node": "a"}"#).contains("trailing characters"));
        assert!(failure(r#"{"Node": "\"#).contains("EOF"));
    }

    #[test]
    fn decode_errors_describe_the_problem() {
        assert_eq!(failure(""), "Request decode failed: EOF");
        assert_eq!(failure("  \n"), "Request decode failed: EOF");
        assert_eq!(
            failure(r#"{"node":"#),
            "Request decode failed: unexpected EOF"
        );
        assert_eq!(
            failure("{]"),
            "Request decode failed: key must be a string at line 1 column 2"
        );
        assert_eq!(
            failure(r#"{"node":5}"#),
            "Request decode failed: invalid type: integer `5`, expected a string"
        );
    }

    #[test]
    fn strict_decoding_refuses_unknown_fields_that_have_a_value() {
        let strict = |body: &str| decode_strict::<Vec<Sample>>(body.as_bytes(), &["hash"]);
        let harmless = r#"[{"Node": "n", "Hash": "x", "ModifyIndex": 4, "Namespace": "default",
            "New": {"Mode": "", "List": []}, "NodeMeta": {"Any": "x"}}]"#;
        assert_eq!(strict(harmless).unwrap()[0].node, "n");
        for (body, name) in [
            (r#"[{}, {"ValidDatacenters": ["dc2"]}]"#, "ValidDatacenters"),
            (r#"[{"Namespace": "team"}]"#, "Namespace"),
        ] {
            let reason = format!("json: unknown field {name:?}");
            assert_eq!(strict(body), Err(undecodable(reason)));
        }
    }

    #[test]
    fn duration_is_parsed_from_a_string_or_from_nanoseconds() {
        let seconds = |body: &str| {
            parse_strict::<JsonDuration>(body.as_bytes(), &[])
                .map(|parsed| parsed.0.as_secs())
                .map_err(|error| error.to_string())
        };
        for body in ["\"1h\"", "3600000000000", "3.6e12"] {
            assert_eq!(seconds(body), Ok(3600), "{body}");
        }
        assert_eq!((seconds("0"), seconds("\"\"")), (Ok(0), Ok(0)));
        assert!(seconds("3600").unwrap_err().contains("write \"3600s\""));
        assert!(seconds("-1").is_err());
    }

    #[test]
    fn json_nesting_depth_is_limited() {
        let deep = "[".repeat(100_000);
        assert!(
            failure(&deep).contains("recursion limit"),
            "{}",
            failure(&deep)
        );
    }
}
