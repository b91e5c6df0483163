//! Listeners, their network filters, and access logs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::{Value, json};

use super::{Protocol, custom, extension, mistakes, socket_address};
use crate::config::Builder;
use crate::fields::extend;
use crate::values::non_empty;

pub(crate) const CONNECTION_MANAGER: &str = "envoy.filters.network.http_connection_manager";

pub(crate) const NO_LOG_FIELDS: &str =
    "AccessLogs.JSONFormat is not a JSON object: the default format is used";

/// The fields of the default access log format, each with its Envoy command operator. An empty operator means the field name in
/// upper case.
const LOG_FIELDS: [(&str, &str); 24] = [
    ("authority", "REQ(:AUTHORITY)"),
    ("bytes_received", ""),
    ("bytes_sent", ""),
    ("connection_termination_details", ""),
    ("downstream_local_address", ""),
    ("downstream_remote_address", ""),
    ("duration", ""),
    ("method", "REQ(:METHOD)"),
    ("path", "REQ(X-ENVOY-ORIGINAL-PATH?:PATH)"),
    ("protocol", ""),
    ("request_id", "REQ(X-REQUEST-ID)"),
    ("requested_server_name", ""),
    ("response_code", ""),
    ("response_code_details", ""),
    ("response_flags", ""),
    ("route_name", ""),
    ("start_time", ""),
    ("upstream_cluster", ""),
    ("upstream_host", ""),
    ("upstream_local_address", ""),
    (
        "upstream_service_time",
        "RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)",
    ),
    ("upstream_transport_failure_reason", ""),
    ("user_agent", "REQ(USER-AGENT)"),
    ("x_forwarded_for", "REQ(X-FORWARDED-FOR)"),
];

/// Whether a listener handles inbound connections to the proxy's service, or outbound connections to other services.
#[derive(Clone, Copy, serde::Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Direction {
    Inbound,
    Outbound,
    Unspecified,
}

/// An address that a gateway listens on.
pub(crate) struct BindAddress<'a> {
    pub(crate) name: &'a str,
    pub(crate) host: &'a str,
    pub(crate) port: u32,
}

impl<'a> Builder<'a> {
    /// Builds a listener with these filter chains. Envoy cannot change a listener's address, so the name includes the address.
    pub(crate) fn listener(
        &self,
        name: &str,
        (host, port): (&str, u32),
        direction: Direction,
        mut chains: Vec<Value>,
    ) -> Value {
        // Drop duplicate server names, ignoring case, because Envoy rejects a listener that has a name twice.
        let mut matches = BTreeSet::new();
        chains.retain(|chain| {
            let matcher = &chain["filter_chain_match"];
            let mut names = matcher["server_names"].as_array().into_iter().flatten();
            if let Some(name) =
                names.find(|name| name.as_str().is_some_and(mistakes::has_partial_wildcard))
            {
                self.view.warn(format!(
                    "the server name {name} is not served: remove the `*` from it"
                ));
                return false;
            }
            matcher["server_names"].is_null() || matches.insert(matcher.to_string().to_lowercase())
        });

        let mut listener = json!({
            "name": format!("{name}:{host}:{port}"),
            "address": socket_address(host, port),
            "traffic_direction": direction,
        });
        if !self.proxy.access_logs.disable_listener_logs {
            // Log only unmatched connections here, because a filter chain logs its own connections.
            let unmatched = json!({"response_flag_filter": {"flags": ["NR"]}});
            let log = self.access_log("Consul Listener Log", &unmatched);
            extend(&mut listener, json!({"access_log": log}));
        }

        // Envoy rejects a listener without filter chains. A chain without filters closes each connection.
        listener["filter_chains"] = if chains.is_empty() {
            json!([{"filters": []}])
        } else {
            chains.into()
        };
        listener
    }

    /// A filter that proxies connections to a cluster. `more` contains additional fields for the filter.
    pub(crate) fn tcp_proxy(&self, stat_prefix: &str, cluster: &str, more: Value) -> Value {
        let mut fields = json!({
            "stat_prefix": stat_prefix.replace(':', "_"),
            "cluster": cluster,
            "access_log": self.access_log("Consul Listener Filter Log", &Value::Null),
        });
        extend(&mut fields, more);
        extension(
            "envoy.filters.network.tcp_proxy",
            "filters.network.tcp_proxy.v3.TcpProxy",
            fields,
        )
    }

    /// A filter that routes HTTP requests by the route configuration with this name.
    pub(crate) fn http_proxy(&self, stat_prefix: &str, routes: &str, protocol: Protocol) -> Value {
        let mut filters = Vec::new();
        if protocol == Protocol::Grpc {
            let stats = json!({"stats_for_all_methods": true});
            filters.push(http_filter("grpc_stats", "FilterConfig", stats));
            filters.push(http_filter("grpc_http1_bridge", "Config", Value::Null));
        }
        filters.push(http_filter("router", "Router", Value::Null));

        let settings = self.settings();
        let tracing = custom::tracing(self.view, settings);
        let fields = json!({
            "stat_prefix": stat_prefix.replace(':', "_"),
            "rds": {"route_config_name": routes, "config_source": self.source_of_routes()},
            "http_filters": filters,
            "upgrade_configs": [{"upgrade_type": "websocket"}],
            "max_request_headers_kb": settings.max_request_headers_kb,
            "access_log": self.access_log("Consul Listener Filter Log", &Value::Null),
            // By default, continue traces that an application started, but start no new ones.
            "tracing": tracing.unwrap_or_else(|| json!({"random_sampling": {"value": 0}})),
        });
        let message = "filters.network.http_connection_manager.v3.HttpConnectionManager";
        extension(CONNECTION_MANAGER, message, fields)
    }

    /// The addresses that a gateway listens on, without duplicates.
    pub(crate) fn bind_addresses(&self) -> Vec<BindAddress<'a>> {
        let service = self.service;
        let settings = self.settings();
        let mut all = Vec::new();
        let no_default = settings.envoy_gateway_no_default_bind;
        if !no_default.unwrap_or(settings.envoy_mesh_gateway_no_default_bind) {
            all.push(("default", service.address.as_str(), service.port.into()));
        }
        let binds_tagged = settings.envoy_gateway_bind_tagged_addresses;
        if binds_tagged.unwrap_or(settings.envoy_mesh_gateway_bind_tagged_addresses) {
            let tagged = service.tagged_addresses.iter();
            all.extend(
                tagged.map(|(name, tagged)| (&**name, &*tagged.address, tagged.port.into())),
            );
        }
        let named = settings.envoy_gateway_bind_addresses.as_ref();
        let named = named.or(settings.envoy_mesh_gateway_bind_addresses.as_ref());
        for (name, bind) in named.into_iter().flat_map(|named| named.iter()) {
            all.push((name, &bind.address, bind.port));
        }

        let mut unique = BTreeMap::new();
        for (name, host, port) in all {
            let host = if name == "default" {
                self.bind_host(host)
            } else {
                exact_host(host)
            };
            let address = BindAddress { name, host, port };
            unique.entry((host, port)).or_insert(address);
        }
        unique.into_values().collect()
    }

    /// Converts a registered address to an address to listen on. Envoy cannot listen on a host name.
    pub(crate) fn bind_host<'h>(&self, registered: &'h str) -> &'h str {
        match registered.parse::<IpAddr>() {
            Ok(_) => registered,
            Err(_) if registered == "localhost" => "127.0.0.1",
            Err(_) if registered.is_empty() => "0.0.0.0",
            Err(_) => {
                self.view.warn(format!("the proxy listens on all addresses, because {registered:?} is not an IP address"));
                "0.0.0.0"
            }
        }
    }

    fn access_log(&self, name: &str, filter: &Value) -> Option<[Value; 1]> {
        let logs = &self.proxy.access_logs;
        if !logs.enabled {
            return None;
        }
        if let Some(warning) = mistakes::in_logs(logs) {
            self.view.warn(warning);
            return None;
        }

        let format = match (non_empty(&logs.json_format), non_empty(&logs.text_format)) {
            (None, Some(text)) => {
                let line = format!("{}\n", text.strip_suffix('\n').unwrap_or(text));
                json!({"text_format_source": {"inline_string": line}})
            }
            (json, _) => json!({"json_format": self.log_fields(json)}),
        };

        let (message, path) = match logs.r#type.as_str() {
            "file" => ("file.v3.FileAccessLog", non_empty(&logs.path)),
            "stderr" => ("stream.v3.StderrAccessLog", None),
            _ => ("stream.v3.StdoutAccessLog", None),
        };
        let fields = json!({"path": path, "log_format": format});
        let mut log = extension(name, &format!("access_loggers.{message}"), fields);
        extend(&mut log, json!({"filter": filter}));
        Some([log])
    }

    fn log_fields(&self, format: Option<&str>) -> Value {
        match format.map(serde_json::from_str::<Value>) {
            Some(Ok(fields)) if fields.is_object() => return fields,
            Some(_) => self.view.warn(NO_LOG_FIELDS),
            None => {}
        }
        let fields = LOG_FIELDS.iter().map(|(name, operator)| match *operator {
            "" => (*name, format!("%{}%", name.to_uppercase())),
            operator => (*name, format!("%{operator}%")),
        });
        fields.collect()
    }
}

/// Normalizes an explicitly configured bind address. If the result is not an IP address, Envoy rejects the listener.
pub(crate) fn exact_host(configured: &str) -> &str {
    match configured {
        "" => "0.0.0.0",
        "localhost" => "127.0.0.1",
        other => other.trim_matches(['[', ']']),
    }
}

/// One of Envoy's HTTP filters.
pub(crate) fn http_filter(name: &str, message: &str, fields: Value) -> Value {
    let message = format!("filters.http.{name}.v3.{message}");
    extension(&format!("envoy.filters.http.{name}"), &message, fields)
}

/// The listener filter that reads the server name of a TLS connection.
pub(crate) fn tls_inspector() -> Value {
    let message = "filters.listener.tls_inspector.v3.TlsInspector";
    extension("envoy.filters.listener.tls_inspector", message, Value::Null)
}

/// The listener filter that restores the address of a connection that iptables has redirected.
pub(crate) fn original_destination() -> Value {
    let message = "filters.listener.original_dst.v3.OriginalDst";
    extension("envoy.filters.listener.original_dst", message, Value::Null)
}

/// Applies `balance_inbound_connections` or `balance_outbound_connections`.
pub(crate) fn balance(listener: &mut Value, setting: &str) {
    if setting == "exact_balance" {
        listener["connection_balance_config"] = json!({"exact_balance": {}});
    }
}
