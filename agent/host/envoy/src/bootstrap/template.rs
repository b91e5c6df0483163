//! `envoy_bootstrap_json_tpl`: a user-supplied bootstrap template. Only the `{{ .Field }}` form of Go templates is supported.

use serde_json::Value;

use super::{AGENT_CLUSTER, Certificates, EnvoyAddress, Parts, Settings};
use crate::proxy_config::{InvalidKey, Problem, invalid};

pub(super) const KEY: &str = "envoy_bootstrap_json_tpl";

/// Replaces the fields in a template, and parses the result.
pub(super) fn render(
    template: &str,
    settings: &Settings,
    parts: &Parts,
) -> Result<Value, InvalidKey> {
    let mut rendered = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let unclosed = || invalid(KEY, Problem::UnclosedAction);
        let (action, after) = after.split_once("}}").ok_or_else(unclosed)?;
        // As in Go, `{{-` and `-}}` trim the adjacent whitespace.
        let trims_before = action.starts_with('-');
        let trims_after = action.ends_with('-');
        let action = action.trim_matches('-').trim();
        let name = action.strip_prefix(".GRPC").unwrap_or(action);
        let value = name.strip_prefix('.');
        let value = value.and_then(|name| field(name, settings, parts));
        let value =
            value.ok_or_else(|| invalid(KEY, Problem::UnsupportedAction(action.to_owned())))?;
        rendered.push_str(if trims_before {
            before.trim_end()
        } else {
            before
        });
        rendered.push_str(&value);
        rest = if trims_after {
            after.trim_start()
        } else {
            after
        };
    }
    rendered.push_str(rest);
    serde_json::from_str(&rendered).map_err(|error| invalid(KEY, Problem::RenderedNotJson(error)))
}

/// The value of a field: raw JSON if the field's name ends in `JSON`, and otherwise text that is escaped for a JSON string.
fn field(name: &str, settings: &Settings, parts: &Parts) -> Option<String> {
    let list = |items: &[Value]| {
        let items: Vec<String> = items.iter().map(Value::to_string).collect();
        items.join(",")
    };
    Some(match name {
        "StaticClustersJSON" => list(&parts.clusters),
        "StaticListenersJSON" => list(&parts.listeners),
        // Always empty, because certificates are configured inside their listener.
        "StaticSecretsJSON" => String::new(),
        "StatsSinksJSON" => list(&parts.stats_sinks),
        "StatsConfigJSON" => parts.stats_config.to_string(),
        "TracingConfigJSON" => list(parts.tracing.as_slice()),
        _ => {
            let text = text_field(name, settings, parts)?.unwrap_or_default();
            let quoted = Value::from(text).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        }
    })
}

/// The value of a field, which may be unset; `None` if there is no such field.
fn text_field(name: &str, settings: &Settings, parts: &Parts) -> Option<Option<String>> {
    let (socket, pipe) = match &settings.xds.address {
        EnvoyAddress::Socket(socket) => (Some(socket), None),
        EnvoyAddress::Pipe(path) => (None, Some(path)),
    };
    let prometheus = &settings.prometheus;
    let tls = settings.prometheus.tls.as_ref();
    Some(match name {
        "ProxyID" => Some(settings.proxy_id.clone()),
        "ProxyCluster" | "ProxySourceService" => Some(settings.service.clone()),
        "NodeName" => settings.node_name.clone(),
        "Datacenter" => Some(settings.datacenter.clone()),
        "Namespace" | "Partition" => Some("default".to_owned()),
        "Token" => Some(settings.token.clone()),
        "LocalAgentClusterName" => Some(AGENT_CLUSTER.to_owned()),
        "AgentAddress" => socket.map(|socket| socket.ip().to_string()),
        "AgentPort" => socket.map(|socket| socket.port().to_string()),
        "AgentSocket" => pipe.cloned(),
        "AgentTLS" => Some(settings.xds.ca_pem.is_some().to_string()),
        "AgentCAPEM" => settings.xds.ca_pem.clone(),
        "AdminBindAddress" => Some(settings.admin.ip().to_string()),
        "AdminBindPort" => Some(settings.admin.port().to_string()),
        "AdminAccessLogPath" => {
            let path = settings.admin_access_log_path.as_deref();
            Some(path.unwrap_or("/dev/null").to_owned())
        }
        "StatsFlushInterval" => parts.stats_flush_interval.clone(),
        "PrometheusScrapePath" => Some(prometheus.scrape_path.clone()),
        "PrometheusBackendPort" => prometheus.backend_port.map(|port| port.to_string()),
        "PrometheusCertFile" => tls.map(|tls| tls.cert_file.clone()),
        "PrometheusKeyFile" => tls.map(|tls| tls.key_file.clone()),
        "PrometheusCAFile" => tls.and_then(|tls| match &tls.ca {
            Certificates::File(path) => Some(path.clone()),
            Certificates::Pem(_) => None,
        }),
        _ => return None,
    })
}
