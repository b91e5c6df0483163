//! The definition of a check that an external monitor runs, as it is registered in the catalog.

use serde_json::{Map, Value};

use agent_config::service_definition::FieldError;
use agent_config::service_definition::form::Form;
use agent_entries::central_config::is_empty;

/// The fields of Consul's check definition, with their value types.
const FIELDS: [(&str, Form); 26] = [
    ("AliasNode", Form::Text),
    ("AliasService", Form::Text),
    ("Body", Form::Text),
    ("DeregisterCriticalServiceAfter", Form::Time),
    ("DisableRedirects", Form::Switch),
    ("DockerContainerID", Form::Text),
    ("GRPC", Form::Text),
    ("GRPCUseTLS", Form::Switch),
    ("H2PING", Form::Text),
    ("H2PingUseTLS", Form::Switch),
    ("HTTP", Form::Text),
    ("Header", Form::Header),
    ("Interval", Form::Time),
    ("Method", Form::Text),
    ("OSService", Form::Text),
    ("OutputMaxSize", Form::Number),
    ("ScriptArgs", Form::Texts),
    ("SessionName", Form::Text),
    ("Shell", Form::Text),
    ("TCP", Form::Text),
    ("TCPUseTLS", Form::Switch),
    ("TLSServerName", Form::Text),
    ("TLSSkipVerify", Form::Switch),
    ("TTL", Form::Time),
    ("Timeout", Form::Time),
    ("UDP", Form::Text),
];

/// Old Go clients repeat each duration in one of these fields.
const IGNORED: [&str; 3] = [
    "DeregisterCriticalServiceAfterDuration",
    "IntervalDuration",
    "TimeoutDuration",
];

/// The unknown fields that have a value.
pub(super) fn unknown_fields(definition: &Value) -> impl Iterator<Item = String> {
    let is_known = |key: &str| {
        let mut names = FIELDS.iter().map(|(name, _)| name).chain(&IGNORED);
        names.any(|name| name.eq_ignore_ascii_case(key))
    };
    let fields = definition.as_object().into_iter().flatten();
    fields
        .filter(move |(key, value)| !is_known(key) && !is_empty(value))
        .map(|(key, _)| key.clone())
}

/// Returns the fields that are set, under Consul's names.
///
/// # Errors
/// Names the first field whose value has the wrong type. Storing it would make every response that contains this check
/// undecodable for clients.
pub(super) fn normalize(definition: Map<String, Value>) -> Result<Map<String, Value>, FieldError> {
    let mut fields = Map::new();
    for (key, value) in definition {
        let known = FIELDS.iter().find(|(n, _)| n.eq_ignore_ascii_case(&key));
        let Some((name, form)) = known else {
            continue;
        };
        let value = form.fit(value);
        let value = value.map_err(|error| error.under(&format!("Definition.{name}")))?;
        let is_zero_time = *form == Form::Time && value == "0s";
        // Many clients send every field.
        if !is_empty(&value) && !is_zero_time {
            fields.insert((*name).to_owned(), value);
        }
    }
    Ok(fields)
}
