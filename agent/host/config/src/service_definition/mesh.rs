//! Fields of the service mesh: stored as configured, under the names of Consul's API.

use serde_json::{Map, Value};

use super::FieldError;
use super::form::Form;
use super::unknown_fields::first_in_block;
use agent_state::Mesh;
use agent_types::document::normalize_key;

/// The API names and types of the mesh fields. Files spell these names in snake_case.
const FIELDS: &[(&str, Form)] = &[
    ("AccessLogs", Form::Object),
    ("Address", Form::Text),
    ("Arguments", Form::Object),
    ("CentrallyConfigured", Form::Switch),
    ("Checks", Form::Switch),
    ("Config", Form::Object),
    ("ConsulVersion", Form::Text),
    ("Datacenter", Form::Text),
    ("Default", Form::Switch),
    ("DestinationName", Form::Text),
    ("DestinationNamespace", Form::Text),
    ("DestinationPartition", Form::Text),
    ("DestinationPeer", Form::Text),
    ("DestinationPort", Form::Text),
    ("DestinationServiceID", Form::Text),
    ("DestinationServiceName", Form::Text),
    ("DestinationType", Form::Text),
    ("DialedDirectly", Form::Switch),
    ("DisableListenerLogs", Form::Switch),
    ("Enabled", Form::Switch),
    ("EnvoyExtensions", Form::Objects),
    ("EnvoyVersion", Form::Text),
    ("Expose", Form::Object),
    ("IngressHosts", Form::Texts),
    ("JSONFormat", Form::Text),
    ("ListenerPort", Form::Number),
    ("LocalBindAddress", Form::Text),
    ("LocalBindPort", Form::Number),
    ("LocalBindSocketMode", Form::Text),
    ("LocalBindSocketPath", Form::Text),
    ("LocalPathPort", Form::Number),
    ("LocalServiceAddress", Form::Text),
    ("LocalServicePort", Form::Number),
    ("LocalServicePorts", Form::Objects),
    ("LocalServiceSocketPath", Form::Text),
    ("MeshGateway", Form::Object),
    ("Meta", Form::Object),
    ("Mode", Form::Text),
    ("MutualTLSMode", Form::Text),
    ("Name", Form::Text),
    ("Native", Form::Switch),
    ("OutboundListenerPort", Form::Number),
    ("ParsedFromCheck", Form::Switch),
    ("Path", Form::Text),
    ("Paths", Form::Objects),
    ("Port", Form::Number),
    ("Protocol", Form::Text),
    ("Proxy", Form::Object),
    ("Required", Form::Switch),
    ("SidecarService", Form::Object),
    ("Tags", Form::Texts),
    ("TextFormat", Form::Text),
    ("TransparentProxy", Form::Object),
    ("Type", Form::Text),
    ("Upstreams", Form::Objects),
];

/// Renames known fields to their API names, and converts their values to the API's types. Unknown fields and everything below
/// `Config` stay unchanged.
///
/// # Errors
/// The first value that has the wrong type.
pub(super) fn with_api_names(value: Value) -> Result<Value, FieldError> {
    match value {
        Value::Object(object) => {
            let fields = object.into_iter().map(|(key, value)| {
                let wanted = normalize_key(&key);
                let known = FIELDS.iter().find(|(n, _)| n.eq_ignore_ascii_case(&wanted));
                let Some((name, form)) = known else {
                    return Ok((key, with_api_names(value)?));
                };
                let value = form.fit(value).and_then(|value| match *name {
                    "Config" | "Arguments" | "Meta" => Ok(value),
                    // A service definition, which is normalized separately.
                    "SidecarService" => Ok(value),
                    _ => with_api_names(value),
                });
                let value = value.map_err(|error| error.under(name))?;
                Ok(((*name).to_owned(), value))
            });
            let fields = fields.collect::<Result<Map<_, _>, FieldError>>()?;
            Ok(Value::Object(fields))
        }
        Value::Array(list) => {
            let list = list.into_iter().map(with_api_names);
            Ok(Value::Array(list.collect::<Result<_, _>>()?))
        }
        value => Ok(value),
    }
}

/// Creates the mesh fields from a service's `Proxy` and `Connect`, which must have the API's names.
pub(crate) fn from_fields(proxy: Option<&Value>, connect: Option<&Value>) -> Option<Box<Mesh>> {
    let to_text = |value: Option<&Value>| match value {
        Some(value @ Value::Object(fields)) if !fields.is_empty() => value.to_string(),
        _ => String::new(),
    };
    let proxy_text = to_text(proxy);
    let connect_text = to_text(connect);
    if proxy_text.is_empty() && connect_text.is_empty() {
        return None;
    }
    let destination = proxy.and_then(|p| p["DestinationServiceName"].as_str());
    Some(Box::new(Mesh {
        destination: destination.unwrap_or_default().to_owned(),
        native: connect.is_some_and(|c| c["Native"] == true),
        proxy: proxy_text,
        connect: connect_text,
    }))
}

/// Like `from_fields`, for fields with any spelling, from the catalog's API.
///
/// # Errors
/// The first value whose type differs from that in Consul's API, or the first unknown field.
pub fn parse(
    proxy: Option<Value>,
    connect: Option<Value>,
) -> Result<Option<Box<Mesh>>, FieldError> {
    let proxy = proxy.map(with_api_names).transpose()?;
    let connect = connect.map(with_api_names).transpose()?;
    for (block, value) in [("proxy", &proxy), ("connect", &connect)] {
        if let Some(path) = value
            .as_ref()
            .and_then(|value| first_in_block(block, value))
        {
            return Err(FieldError::UnknownField(path));
        }
    }
    Ok(from_fields(proxy.as_ref(), connect.as_ref()))
}
