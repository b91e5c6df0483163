//! Checks the variables in access log formats. An unknown variable makes Envoy reject the listener, or exit if it is in the
//! bootstrap.

use serde_json::Value;

use super::listener::NO_LOG_FIELDS;
use super::mistakes;
use crate::values::non_empty;
use agent_entries::envoy_syntax::variables;
use agent_entries::lenient;
use agent_entries::model::AccessLogs;

/// Variables without an argument that every supported Envoy version knows. The list may be incomplete, so a listener is sent even
/// if its format has other variables.
const PLAIN: &str = "\
    ACCESS_LOG_TYPE BYTES_RECEIVED BYTES_RETRANSMITTED BYTES_SENT CONNECTION_ID CONNECTION_TERMINATION_DETAILS \
    CUSTOM_FLAGS DURATION EMIT_TIME EMIT_TIME_LOCAL FILTER_CHAIN_NAME GRPC_STATUS GRPC_STATUS_NUMBER HOSTNAME \
    LOCAL_REPLY_BODY PACKETS_RETRANSMITTED PATH PROTOCOL REQUESTED_SERVER_NAME REQUEST_DURATION \
    REQUEST_HEADERS_BYTES REQUEST_TX_DURATION RESPONSE_CODE RESPONSE_CODE_DETAILS RESPONSE_DURATION RESPONSE_FLAGS \
    RESPONSE_FLAGS_LONG RESPONSE_HEADERS_BYTES RESPONSE_TRAILERS_BYTES RESPONSE_TX_DURATION ROUNDTRIP_DURATION \
    ROUTE_NAME START_TIME START_TIME_LOCAL STREAM_ID TLS_JA3_FINGERPRINT TLS_JA4_FINGERPRINT TRACE_ID UNIQUE_ID \
    VIRTUAL_CLUSTER_NAME";
/// Variables without an argument that exist with both prefixes, `DOWNSTREAM_` and `UPSTREAM_`.
const OF_BOTH_SIDES: &str = "\
    HEADER_BYTES_RECEIVED HEADER_BYTES_SENT LOCAL_ADDRESS LOCAL_ADDRESS_WITHOUT_PORT LOCAL_DNS_SAN LOCAL_IP_SAN \
    LOCAL_PORT LOCAL_URI_SAN PEER_CERT PEER_CERT_V_END PEER_CERT_V_START PEER_DNS_SAN PEER_IP_SAN PEER_ISSUER \
    PEER_SUBJECT PEER_URI_SAN REMOTE_ADDRESS REMOTE_ADDRESS_WITHOUT_PORT REMOTE_PORT TLS_CIPHER TLS_SESSION_ID \
    TLS_VERSION TRANSPORT_FAILURE_REASON WIRE_BYTES_RECEIVED WIRE_BYTES_SENT";
const OF_DOWNSTREAM: &str = "\
    DIRECT_LOCAL_ADDRESS DIRECT_LOCAL_ADDRESS_WITHOUT_PORT DIRECT_LOCAL_PORT DIRECT_REMOTE_ADDRESS \
    DIRECT_REMOTE_ADDRESS_WITHOUT_PORT DIRECT_REMOTE_PORT HANDSHAKE_DURATION LOCAL_SUBJECT PEER_FINGERPRINT_1 \
    PEER_FINGERPRINT_256 PEER_SERIAL";
const OF_UPSTREAM: &str = "\
    CLUSTER CLUSTER_RAW CONNECTION_ID CONNECTION_POOL_READY_DURATION HOST HOST_NAME HOST_NAME_WITHOUT_PORT \
    PROTOCOL REQUEST_ATTEMPT_COUNT";

/// Variables with an argument.
const OF_HEADERS: &str = "REQ RESP TRAILER";
const WITH_ARGUMENT: &str = "\
    CLUSTER_METADATA DYNAMIC_METADATA EMIT_TIME EMIT_TIME_LOCAL ENVIRONMENT FILTER_STATE GRPC_STATUS QUERY_PARAM \
    START_TIME START_TIME_LOCAL UPSTREAM_FILTER_STATE UPSTREAM_METADATA";

/// The reason why Envoy may reject the `AccessLogs` of a proxy, if there is one.
pub fn access_log_problem(logs: &Value) -> Option<String> {
    problem(&lenient::read(logs.clone()).0)
}

pub(crate) fn problem(logs: &AccessLogs) -> Option<String> {
    if let Some(mistake) = mistakes::in_logs(logs) {
        return Some(mistake.to_owned());
    }
    let (field, format) = match (non_empty(&logs.json_format), non_empty(&logs.text_format)) {
        _ if !logs.enabled => return None,
        (Some(json), _) => match serde_json::from_str(json) {
            Ok(fields @ Value::Object(_)) => ("JSONFormat", fields),
            _ => return Some(NO_LOG_FIELDS.to_owned()),
        },
        (None, text) => ("TextFormat", text?.into()),
    };
    let unknown = find_unknown(&format)?;
    Some(format!(
        "AccessLogs.{field} contains {unknown}, which Envoy may not know: if Envoy rejects the format, nothing is logged"
    ))
}

fn find_unknown(format: &Value) -> Option<String> {
    match format {
        Value::Object(fields) => fields.values().find_map(find_unknown),
        Value::Array(items) => items.iter().find_map(find_unknown),
        Value::String(text) => match variables(text) {
            Some(all) => all
                .into_iter()
                .find(|variable| !is_known(variable))
                .map(|variable| format!("%{variable}%")),
            None => Some("a single `%`".to_owned()),
        },
        _ => None,
    }
}

fn is_known(variable: &str) -> bool {
    let has = |list: &str, name: &str| list.split(' ').any(|known| known == name);
    if let Some((name, rest)) = variable.split_once('(') {
        let (argument, length) = rest.rsplit_once(')').unwrap_or_default();
        return !argument.is_empty()
            && (has(OF_HEADERS, name) && argument.matches('?').count() < 2
                || has(WITH_ARGUMENT, name) && length.is_empty());
    }
    match variable.split_once('_') {
        Some(("DOWNSTREAM", name)) => has(OF_BOTH_SIDES, name) || has(OF_DOWNSTREAM, name),
        Some(("UPSTREAM", name)) => has(OF_BOTH_SIDES, name) || has(OF_UPSTREAM, name),
        _ => has(PLAIN, variable),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn unknown_variables_in_a_nested_json_log_format_produce_a_warning() {
        let problem = |text: &str| {
            let format = json!({"a": [{"b": text}], "c": 1}).to_string();
            super::access_log_problem(&json!({"Enabled": true, "JSONFormat": format}))
        };
        let good = "%RESPONSE_CODE% %REQ(A?B):9% %START_TIME(%s)% %UPSTREAM_HOST% 5%%";
        assert_eq!(problem(good), None);
        for bad in [
            "%RESPONSE_COD%",
            "%REQ%",
            "%PROTOCOL(a)%",
            "%DOWNSTREAM_HOST%",
            "5%",
        ] {
            assert!(problem(bad).is_some(), "{bad}");
        }
    }
}
