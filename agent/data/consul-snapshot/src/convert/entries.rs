//! Config entries, and the intentions of Consul before 1.9, which had their own table.

use std::collections::BTreeMap;

use rmpv::Value;
use serde_json::{Value as Json, json};

use super::fields::{is_unset, number, remove, set, text};
use super::{Refused, UNREADABLE};
use crate::left_out::{INTERNAL, LeftOut};
use crate::record::{CONFIG_ENTRY, INTENTION, type_name};
use crate::value::{decode, into_bytes, into_json, take};
use agent_entries::{self as entries, Kind};
use agent_state::ConfigEntry;

/// A field that Consul derives from `Config`.
const DERIVED: (&str, &str) = (Kind::ProxyDefaults.as_str(), "Protocol");

const INVALID: &str = "this version rejects it";

/// Converts a config entry.
pub(super) fn entry(value: Value, left_out: &mut LeftOut) -> Result<ConfigEntry, Refused> {
    let fields = unpack(value).ok_or_else(|| Refused(UNREADABLE, String::new()))?;
    if *text(&fields, "Kind") == Kind::BoundApiGateway {
        return Err(Refused(INTERNAL, name_of(&fields)));
    }
    read(fields, left_out)
}

fn read(fields: Json, left_out: &mut LeftOut) -> Result<ConfigEntry, Refused> {
    let name = name_of(&fields);
    let mut ignored = Vec::new();
    let entry = entries::read_stored(fields.clone(), &mut ignored)
        .map_err(|error| Refused(INVALID, format!("{name}: {error}")))?;
    let is_lost = |path: &&String| {
        let is_derived = (entry.kind.as_str(), path.as_str()) == DERIVED;
        !is_derived && !find(&fields, path).is_some_and(is_unset)
    };
    for path in ignored.iter().filter(is_lost) {
        left_out.add_field(&type_name(CONFIG_ENTRY), path, &name);
    }
    Ok(ConfigEntry {
        create_index: number(&fields, "CreateIndex"),
        modify_index: number(&fields, "ModifyIndex"),
        ..entry
    })
}

fn name_of(fields: &Json) -> String {
    format!("{}/{}", text(fields, "Kind"), text(fields, "Name"))
}

/// Decodes a stored entry: a byte string with two values, the kind and the request that wrote the entry. The entry in the request
/// may itself be an encoded byte string.
fn unpack(value: Value) -> Option<Json> {
    let bytes = into_bytes(value)?;
    let mut rest = bytes.as_slice();
    let kind = into_json(decode(&mut rest).ok()?);
    let entry = take(decode(&mut rest).ok()?, "Entry")?;
    let entry = match entry {
        Value::Map(_) => entry,
        packed => {
            let bytes = into_bytes(packed)?;
            decode(&mut bytes.as_slice()).ok()?
        }
    };
    let mut fields = into_json(entry);
    set(&mut fields, "Kind", kind);
    // Consul's leader computes the status of gateways and routes.
    remove(&mut fields, "Status");
    fields.is_object().then_some(fields)
}

/// The value at a path such as `Routes[0].Match`.
fn find<'a>(fields: &'a Json, path: &str) -> Option<&'a Json> {
    let steps = path
        .split(['.', '['])
        .map(|step| step.trim_end_matches(']'));
    steps
        .filter(|step| !step.is_empty())
        .try_fold(fields, |value, step| match value {
            Json::Array(items) => items.get(step.parse::<usize>().ok()?),
            value => value.get(step),
        })
}

/// Intentions of the old table, by destination.
#[derive(Default)]
pub(super) struct Intentions(BTreeMap<String, Vec<Json>>);

impl Intentions {
    pub(super) fn add(&mut self, intention: Json) {
        let destination = text(&intention, "DestinationName").to_owned();
        self.0.entry(destination).or_default().push(intention);
    }

    /// Turns the intentions into config entries, as Consul 1.9 does at its first start.
    pub(super) fn add_to(self, entries: &mut Vec<ConfigEntry>, left_out: &mut LeftOut) {
        for (destination, old) in self.0 {
            let is_same = |entry: &ConfigEntry| {
                entry.kind == Kind::ServiceIntentions
                    && entry.name.eq_ignore_ascii_case(&destination)
            };
            let added = if entries.iter().any(is_same) {
                Err(Refused(
                    "the intention's destination already has a config entry",
                    destination,
                ))
            } else {
                read(combined(&destination, old), left_out)
            };
            match added {
                Ok(entry) => entries.push(entry),
                Err(Refused(reason, name)) => left_out.add(&type_name(INTENTION), reason, &name),
            }
        }
    }
}

/// The config entry of a destination.
fn combined(destination: &str, intentions: Vec<Json>) -> Json {
    let index = |name: &str, of: &[Json]| of.iter().map(|old| number(old, name)).max();
    let created = index("CreateIndex", &intentions);
    let modified = index("ModifyIndex", &intentions);
    let sources = intentions.into_iter().map(|mut old| {
        json!({
            "Name": remove(&mut old, "SourceName"),
            "Type": "consul",
            "Action": remove(&mut old, "Action"),
            "Permissions": remove(&mut old, "Permissions"),
            "Description": remove(&mut old, "Description"),
            "LegacyID": remove(&mut old, "ID"),
            "LegacyMeta": remove(&mut old, "Meta"),
            "LegacyCreateTime": remove(&mut old, "CreatedAt"),
            "LegacyUpdateTime": remove(&mut old, "UpdatedAt"),
        })
    });
    json!({
        "Kind": Kind::ServiceIntentions.as_str(),
        "Name": destination,
        "Sources": sources.collect::<Vec<_>>(),
        "CreateIndex": created,
        "ModifyIndex": modified,
    })
}
