//! Normalizes responses and finds the differences between two of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;

use ::tests::Reply;
use serde_json::{Map, Value};
use uuid::Uuid;

/// Headers that describe the connection rather than the response.
const IGNORED_HEADERS: [&str; 4] = ["connection", "content-length", "date", "transfer-encoding"];

/// Fields whose values depend on a server's other writes or on how long it has run.
const COUNTERS: [&str; 8] = [
    "AppliedIndex",
    "CreateIndex",
    "Index",
    "LTime",
    "LastIndex",
    "LastTerm",
    "ModifyIndex",
    "RaftIndex",
];
const COUNTING_HEADERS: [&str; 3] = ["age", "x-consul-index", "x-consul-lastcontact"];

/// Name suffixes of maps whose keys are chosen by users.
const FREE_MAPS: [&str; 2] = ["Meta", "/Config"];

/// The maximum number of characters of a value that are printed.
const SHOWN: usize = 400;

/// A field whose value differs between Consul and the agent. `None` means that the field is missing.
#[derive(Debug, PartialEq)]
pub(crate) struct Difference {
    /// `status`, `header NAME`, or the JSON pointer of a part of the body. A body that is not JSON is `/`.
    pub(crate) field: String,
    pub(crate) consul: Option<Value>,
    pub(crate) agent: Option<Value>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |value: &Option<Value>| match value {
            None => "(missing)".to_owned(),
            Some(value) => value.to_string().chars().take(SHOWN).collect(),
        };
        writeln!(f, "    {}", self.field)?;
        writeln!(f, "      consul: {}", show(&self.consul))?;
        write!(f, "      agent:  {}", show(&self.agent))
    }
}

/// The sentences of the compatibility page that describe the differences this module ignores. A test checks that the page
/// contains them.
#[cfg(test)]
pub(crate) const IGNORED: [&str; 2] = [
    "Empty lists and maps are `[]` and `{}`, where Consul sometimes has `null`.",
    "Responses can have more of the `X-Consul-` headers than in Consul, but errors have no index.",
];

/// The headers of blocking queries.
const READ_HEADERS: [&str; 5] = [
    "x-consul-effective-consistency",
    "x-consul-index",
    "x-consul-knownleader",
    "x-consul-lastcontact",
    "x-consul-query-backend",
];

/// An agent's own address and version, which always differ between two agents.
pub(crate) struct Identity {
    pub(crate) ip: Ipv4Addr,
    pub(crate) version: String,
}

/// A normalized response. Addresses, versions, IDs, times and indexes are replaced by placeholders, because they differ between
/// any two agents.
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: Map<String, Value>,
    pub(crate) body: Value,
}

impl Answer {
    /// Normalizes an HTTP response. If `unordered` is set, the order of lists is ignored.
    pub(crate) fn new(reply: &Reply, from: &Identity, unordered: bool) -> Self {
        let headers = reply.headers.iter();
        let headers = headers.filter(|(name, _)| !IGNORED_HEADERS.contains(&name.as_str()));
        let headers = headers.map(|(name, value)| {
            let is_counter = COUNTING_HEADERS.contains(&name.as_str());
            let value = match value.parse::<u64>() {
                Ok(1..) if is_counter => "NUMBER".to_owned(),
                _ => neutral_text(value, from),
            };
            (name.clone(), Value::String(value))
        });
        let body = match serde_json::from_slice(&reply.body) {
            Ok(json) => neutral(json, from),
            // Consul ends some error messages with a newline.
            Err(_) if reply.status >= 400 => neutral_text(reply.text().trim_end(), from).into(),
            Err(_) => neutral_text(&reply.text(), from).into(),
        };
        Self {
            headers: headers.collect(),
            ..Self::without_headers(reply.status, body, unordered)
        }
    }

    /// Builds a non-HTTP response. `status` is an exit code, and `body` must already be normalized.
    pub(crate) fn without_headers(status: u16, mut body: Value, unordered: bool) -> Self {
        if unordered {
            sort(&mut body);
        }
        Self {
            status,
            headers: Map::new(),
            body,
        }
    }

    /// Returns whether this is an HTTP error response.
    pub(crate) fn is_error(&self) -> bool {
        self.status >= 400
    }

    /// Returns all fields that differ.
    pub(crate) fn differences(consul: &Self, agent: &Self) -> Vec<Difference> {
        let mut found = Vec::new();
        if consul.status != agent.status {
            found.push(Difference {
                field: "status".to_owned(),
                consul: Some(consul.status.into()),
                agent: Some(agent.status.into()),
            });
        }
        compare_maps("header ", &consul.headers, &agent.headers, &mut found);
        // A 404 is not treated as an error, because a blocking query can wait for a missing key.
        let is_error = consul.status >= 400 && consul.status != 404;
        found.retain(|difference| {
            let name = difference.field.strip_prefix("header ").unwrap_or_default();
            let may_be_added = READ_HEADERS.contains(&name) || name == "x-consul-query-warning";
            !may_be_added || (difference.consul.is_some() && !is_error)
        });
        compare("", Some(&consul.body), Some(&agent.body), &mut found);
        found
    }
}

fn compare(
    field: &str,
    consul: Option<&Value>,
    agent: Option<&Value>,
    found: &mut Vec<Difference>,
) {
    match (consul, agent) {
        (Some(Value::Object(consul)), Some(Value::Object(agent))) => {
            compare_maps(&format!("{field}/"), consul, agent, found);
        }
        (Some(Value::Array(consul)), Some(Value::Array(agent))) => {
            for at in 0..consul.len().max(agent.len()) {
                compare(
                    &format!("{field}/{at}"),
                    consul.get(at),
                    agent.get(at),
                    found,
                );
            }
        }
        _ if means_the_same(field, consul, agent) => {}
        _ => found.push(Difference {
            field: if field.is_empty() { "/" } else { field }.to_owned(),
            consul: consul.cloned(),
            agent: agent.cloned(),
        }),
    }
}

fn compare_maps(
    prefix: &str,
    consul: &Map<String, Value>,
    agent: &Map<String, Value>,
    found: &mut Vec<Difference>,
) {
    let names: BTreeSet<&String> = consul.keys().chain(agent.keys()).collect();
    for name in names {
        compare(
            &format!("{prefix}{name}"),
            consul.get(name),
            agent.get(name),
            found,
        );
    }
}

/// Sorts all lists.
fn sort(value: &mut Value) {
    match value {
        Value::Array(elements) => {
            elements.iter_mut().for_each(sort);
            elements.sort_by_cached_key(|element| essence(element).to_string());
        }
        Value::Object(fields) => fields.values_mut().for_each(sort),
        _ => {}
    }
}

/// Returns the sort key of a value: the value without empty fields and hashes, and with its fields sorted by name. Otherwise,
/// permitted differences would sort equal elements differently.
fn essence(value: &Value) -> Value {
    let is_empty = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(elements) => elements.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    };
    match value {
        Value::Array(elements) => elements.iter().map(essence).collect(),
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| (name.clone(), essence(value)));
            let fields = fields.filter(|(name, value)| name != "Hash" && !is_empty(value));
            let by_name: BTreeMap<String, Value> = fields.collect();
            Value::Object(by_name.into_iter().collect())
        }
        other => other.clone(),
    }
}

/// Returns whether two values are equivalent. Numbers can be written in several ways, and Consul's `null` equals an empty list or
/// an empty map from [`FREE_MAPS`]. It does not equal any other empty object, because a typed client may require certain keys
/// there.
fn means_the_same(field: &str, consul: Option<&Value>, agent: Option<&Value>) -> bool {
    match (consul, agent) {
        (Some(Value::Null), Some(Value::Array(elements))) => elements.is_empty(),
        (Some(Value::Null), Some(Value::Object(fields))) => {
            fields.is_empty() && FREE_MAPS.iter().any(|name| field.ends_with(name))
        }
        (Some(Value::Number(consul)), Some(Value::Number(agent))) => {
            consul == agent
                || (consul.is_f64() != agent.is_f64() && consul.as_f64() == agent.as_f64())
        }
        _ => consul == agent,
    }
}

/// Normalizes a value by replacing the parts that differ between any two agents.
pub(crate) fn neutral(value: Value, from: &Identity) -> Value {
    match value {
        Value::String(text) => Value::String(neutral_text(&text, from)),
        Value::Array(elements) => elements.into_iter().map(|of| neutral(of, from)).collect(),
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(name, value)| {
                let is_counter = COUNTERS.contains(&name.as_str());
                let value = match value.as_u64() {
                    Some(1..) if is_counter => Value::from("NUMBER"),
                    _ => neutral(value, from),
                };
                (neutral_text(&name, from), value)
            });
            Value::Object(fields.collect())
        }
        other => other,
    }
}

/// Replaces the agent's address and version, random IDs and times with placeholders. IDs that start with eight zeros are fixed,
/// and are kept.
pub(crate) fn neutral_text(text: &str, from: &Identity) -> String {
    const ID: usize = 36;
    if is_time(text) {
        return "TIME".to_owned();
    }
    let text = text.replace(&from.ip.to_string(), "IP");
    let text = text.replace(&from.version, "VERSION");
    let mut rest = text.as_str();
    let mut neutral = String::new();
    while let Some(next) = rest.chars().next() {
        let id = rest.get(..ID).filter(|id| Uuid::try_parse(id).is_ok());
        if id.is_some_and(|id| !id.starts_with("00000000")) {
            neutral.push_str("UUID");
            rest = &rest[ID..];
        } else {
            neutral.push(next);
            rest = &rest[next.len_utf8()..];
        }
    }
    neutral
}

/// Returns whether `text` is a timestamp such as `2024-05-01T10:00:00.5Z`. The year 1 means "unset" and does not count.
fn is_time(text: &str) -> bool {
    let has = |at: usize, wanted: u8| text.as_bytes().get(at) == Some(&wanted);
    let starts_with_year = text
        .get(..4)
        .is_some_and(|year| year.parse::<u16>().is_ok());
    starts_with_year && has(4, b'-') && has(10, b'T') && has(13, b':') && !text.starts_with("0001")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn identity() -> Identity {
        Identity {
            ip: Ipv4Addr::new(127, 70, 0, 1),
            version: "1.19.0".to_owned(),
        }
    }

    fn answer(status: u16, header: (&str, &str), body: &str) -> Answer {
        let reply = Reply {
            status,
            headers: vec![(header.0.to_owned(), header.1.to_owned())],
            body: body.as_bytes().to_vec(),
        };
        Answer::new(&reply, &identity(), true)
    }

    #[test]
    fn field_order_does_not_affect_the_sorting_of_elements() {
        let body = |fields: &str| answer(200, ("a", "b"), &format!(r#"[{{"B":1}},{fields}]"#));
        let first = body(r#"{"A":1,"B":1}"#);
        let second = body(r#"{"B":1,"A":1}"#);
        assert!(Answer::differences(&first, &second).is_empty());
    }

    #[test]
    fn ids_indexes_times_and_addresses_are_ignored() {
        let first = answer(
            200,
            ("x-consul-index", "7"),
            r#"["127.70.0.1:8300", {"ID": "40e4a748-2192-161a-0510-9bf59fe950b5", "CreateIndex": 3}, "2024-05-01T10:00:00Z"]"#,
        );
        let second = answer(
            200,
            ("x-consul-index", "12"),
            r#"[{"ID": "b1f8a1c2-1111-4000-8000-00000000cafe", "CreateIndex": 9}, "127.70.0.1:8300", "2025-05-01T11:00:00.5+01:00"]"#,
        );
        assert_eq!(
            Answer::differences(&first, &second),
            Vec::<Difference>::new()
        );
    }

    #[test]
    fn empty_fields_and_hashes_do_not_change_the_order() {
        let first = answer(
            200,
            ("age", "0"),
            r#"[{"A": null, "Hash": "x", "N": 1}, {"B": 1, "N": 2}]"#,
        );
        let second = answer(
            200,
            ("age", "0"),
            r#"[{"B": 1, "N": 2}, {"A": [], "Hash": "x", "N": 1}]"#,
        );
        assert_eq!(
            Answer::differences(&first, &second),
            Vec::<Difference>::new()
        );
    }

    #[test]
    fn each_difference_names_its_field() {
        let first = answer(
            200,
            ("x-consul-index", "7"),
            r#"{"a": [1, 2], "b": null, "c": null, "d": 0}"#,
        );
        let second = answer(
            404,
            ("x-consul-index", "0"),
            r#"{"a": [1], "b": 5, "c": [], "d": 0.0}"#,
        );
        let found = Answer::differences(&first, &second);
        let fields: Vec<_> = found
            .iter()
            .map(|difference| difference.field.as_str())
            .collect();
        assert_eq!(fields, ["status", "header x-consul-index", "/a/1", "/b"]);
        assert_eq!(
            (&found[2].consul, &found[2].agent),
            (&Some(json!(2)), &None)
        );
    }

    #[test]
    fn null_equals_an_empty_object_only_for_maps_with_user_defined_keys() {
        let is_same = |field| means_the_same(field, Some(&Value::Null), Some(&json!({})));
        assert!(is_same("/0/NodeMeta") && !is_same("/0/TaggedAddresses"));
    }

    #[test]
    fn well_known_ids_are_kept_by_normalization_and_random_ones_are_not() {
        let text =
            "token 00000000-0000-0000-0000-000000000002 of 40e4a748-2192-161a-0510-9bf59fe950b5";
        let neutral = neutral_text(text, &identity());
        assert_eq!(
            neutral,
            "token 00000000-0000-0000-0000-000000000002 of UUID"
        );
    }
}
