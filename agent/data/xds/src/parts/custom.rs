//! Listeners, clusters and tracers that users write in Envoy's JSON form (`envoy_*_json`).

use prost_reflect::DynamicMessage;
use serde_json::{Value, json};

use crate::encode::{self, Error, Kind, TYPE_PREFIX};
use crate::facts::View;
use crate::fields::Fields as _;
use crate::registration::Settings;

const TRACING: &str = "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing";

/// Parses the resource in the value of the setting `key`, normalized to the field names of Envoy's documentation. Returns `None`
/// and warns if it is invalid.
pub(crate) fn resource(view: &View<'_>, key: &str, text: &str, kind: Kind) -> Option<Value> {
    let resource = parse(view, key, text, kind.type_url())?;
    if resource.text("name").is_empty() {
        view.warn(format!("{key} is not applied: give it a name"));
        return None;
    }
    Some(resource)
}

/// The user-defined tracing configuration for HTTP connection managers, if it is set and valid.
pub(crate) fn tracing(view: &View<'_>, settings: &Settings) -> Option<Value> {
    let text = settings.envoy_listener_tracing_json.as_ref()?;
    parse(view, "envoy_listener_tracing_json", text, TRACING)
}

fn parse(view: &View<'_>, key: &str, text: &str, type_url: &str) -> Option<Value> {
    let descriptor = encode::descriptor(type_url)?;
    let parse = || -> Result<Value, Error> {
        let mut json: Value = serde_json::from_str(text)?;
        if let Some(fields) = json.as_object_mut() {
            fields.shift_remove("@type");
        }
        wrap_unknown_types(&mut json);
        encode::to_json(&DynamicMessage::deserialize(descriptor, json)?)
    };
    let warn = |error: &Error| view.warn(format!("{key} is invalid and is not applied: {error}"));
    parse().inspect_err(warn).ok()
}

/// Wraps extensions without a descriptor in a `TypedStruct`, so that Envoy converts their JSON itself.
fn wrap_unknown_types(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(wrap_unknown_types),
        Value::Object(fields) => match fields.get("@type").and_then(Value::as_str) {
            Some(type_url) if type_url.ends_with(".TypedStruct") => {
                fields.insert("@type".to_owned(), typed_struct());
            }
            Some(type_url) if encode::descriptor(type_url).is_none() => {
                let type_url = fields.shift_remove("@type");
                *value = json!({"@type": typed_struct(), "type_url": type_url, "value": fields});
            }
            _ => fields.values_mut().for_each(wrap_unknown_types),
        },
        _ => {}
    }
}

fn typed_struct() -> Value {
    format!("{TYPE_PREFIX}xds.type.v3.TypedStruct").into()
}
