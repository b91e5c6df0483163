//! The access log of Envoy's admin interface, for `connect envoy` and for dataplanes. Pure.

use serde_json::{Value, json};

use crate::parts::log_format;
use crate::values::non_empty;
use agent_entries::lenient;
use agent_entries::model::AccessLogs;

/// Why the access logger cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `JSONFormat` is not a JSON object.
    #[error("Invalid AccessLogs.JSONFormat in proxy-defaults: {0}")]
    JsonFormat(serde_json::Error),
}

/// Builds the access logger from `AccessLogs` if they are enabled, and otherwise a logger that writes to `path`. Settings that
/// Envoy may reject are ignored, because they would prevent Envoy from starting.
pub fn logger(logs: &Value, path: Option<&str>) -> Result<Option<Value>, Error> {
    let logs: AccessLogs = lenient::read(logs.clone()).0;
    if !logs.enabled || log_format::problem(&logs).is_some() {
        return Ok(path.map(|path| file(json!({"path": path}))));
    }

    let format = format(&logs)?;
    let stream = |name: &str, message: &str| {
        let message = format!("envoy.extensions.access_loggers.stream.v3.{message}");
        extension(name, &message, json!({"log_format": format}))
    };
    Ok(Some(match logs.r#type.as_str() {
        "file" => file(json!({"path": logs.path, "log_format": format})),
        "stderr" => stream("envoy.access_loggers.stderr", "StderrAccessLog"),
        _ => stream("envoy.access_loggers.stdout", "StdoutAccessLog"),
    }))
}

fn extension(name: &str, message: &str, mut fields: Value) -> Value {
    if let Some(fields) = fields.as_object_mut() {
        let url = format!("type.googleapis.com/{message}");
        fields.shift_insert(0, "@type".to_owned(), url.into());
    }
    json!({"name": name, "typed_config": fields})
}

fn file(fields: Value) -> Value {
    let message = "envoy.extensions.access_loggers.file.v3.FileAccessLog";
    extension("envoy.access_loggers.file", message, fields)
}

fn format(logs: &AccessLogs) -> Result<Value, Error> {
    if let Some(text) = non_empty(&logs.json_format) {
        let fields: serde_json::Map<String, Value> =
            serde_json::from_str(text).map_err(Error::JsonFormat)?;
        return Ok(json!({"json_format": fields}));
    }
    if let Some(text) = non_empty(&logs.text_format) {
        let line = format!("{}\n", text.strip_suffix('\n').unwrap_or(text));
        return Ok(json!({"text_format_source": {"inline_string": line}}));
    }
    // The default format is that of the listeners, without the fields that only apply to upstreams.
    Ok(json!({"json_format": {
        "start_time": "%START_TIME%",
        "method": "%REQ(:METHOD)%",
        "path": "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%",
        "protocol": "%PROTOCOL%",
        "authority": "%REQ(:AUTHORITY)%",
        "user_agent": "%REQ(USER-AGENT)%",
        "request_id": "%REQ(X-REQUEST-ID)%",
        "x_forwarded_for": "%REQ(X-FORWARDED-FOR)%",
        "response_code": "%RESPONSE_CODE%",
        "response_code_details": "%RESPONSE_CODE_DETAILS%",
        "response_flags": "%RESPONSE_FLAGS%",
        "bytes_received": "%BYTES_RECEIVED%",
        "bytes_sent": "%BYTES_SENT%",
        "duration": "%DURATION%",
        "downstream_local_address": "%DOWNSTREAM_LOCAL_ADDRESS%",
        "downstream_remote_address": "%DOWNSTREAM_REMOTE_ADDRESS%",
    }}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_settings_that_would_prevent_envoy_from_starting_are_ignored() {
        for (field, value) in [
            ("JSONFormat", r#"{"a": "%RESPONSE_COD%"}"#),
            ("JSONFormat", "[]"),
            ("TextFormat", "5%"),
            ("Type", "file"),
        ] {
            assert_eq!(
                logger(&json!({"Enabled": true, field: value}), None).unwrap(),
                None
            );
        }
    }
}
