//! The `Proxy` of a registration, with the fields that proxies apply.
//!
//! `Proxy.Config` is free-form and not validated. A value of the wrong type counts as unset, and does not affect other fields.

use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::values;
use agent_entries::lenient::{self, optional};
use agent_entries::model::{
    AccessLogs, Block, Expose, Extension, Limits, Map, MeshGateway, PassiveHealthCheck,
    TransparentProxy,
};
use agent_state::{Service, topology};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Proxy {
    pub(crate) mode: String,
    pub(crate) mutual_tls_mode: String,
    #[serde(deserialize_with = "text")]
    pub(crate) local_service_address: Option<String>,
    #[serde(deserialize_with = "port")]
    pub(crate) local_service_port: u32,
    #[serde(deserialize_with = "text")]
    pub(crate) local_service_socket_path: Option<String>,
    pub(crate) config: Settings,
    pub(crate) upstreams: Vec<Upstream>,
    pub(crate) mesh_gateway: MeshGateway,
    pub(crate) transparent_proxy: TransparentProxy,
    pub(crate) expose: Expose,
    pub(crate) access_logs: AccessLogs,
    pub(crate) envoy_extensions: Vec<Extension>,
}

/// `Proxy.Config`, without the keys of Envoy's bootstrap.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Settings {
    #[serde(deserialize_with = "positive")]
    pub(crate) max_request_headers_kb: Option<NonZeroU32>,
    #[serde(deserialize_with = "millis")]
    pub(crate) xds_fetch_timeout_ms: Option<Duration>,
    #[serde(deserialize_with = "text")]
    pub(crate) envoy_listener_tracing_json: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(crate) envoy_dns_discovery_type: String,

    // Sidecar settings.
    #[serde(deserialize_with = "text")]
    pub(crate) protocol: String,
    #[serde(deserialize_with = "text")]
    pub(crate) bind_address: Option<String>,
    #[serde(deserialize_with = "positive")]
    pub(crate) bind_port: Option<NonZeroU32>,
    #[serde(deserialize_with = "millis")]
    pub(crate) local_connect_timeout_ms: Option<Duration>,
    #[serde(deserialize_with = "millis")]
    pub(crate) local_request_timeout_ms: Option<Duration>,
    #[serde(deserialize_with = "millis")]
    pub(crate) local_idle_timeout_ms: Option<Duration>,
    #[serde(deserialize_with = "positive")]
    pub(crate) max_inbound_connections: Option<NonZeroU32>,
    #[serde(deserialize_with = "text")]
    pub(crate) balance_inbound_connections: String,
    #[serde(deserialize_with = "text")]
    pub(crate) envoy_public_listener_json: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(crate) envoy_local_cluster_json: Option<String>,

    // Gateway settings.
    #[serde(deserialize_with = "millis")]
    pub(crate) connect_timeout_ms: Option<Duration>,
    pub(crate) limits: Limits,
    pub(crate) passive_health_check: Block<PassiveHealthCheck>,
    #[serde(deserialize_with = "optional")]
    pub(crate) envoy_gateway_no_default_bind: Option<bool>,
    #[serde(deserialize_with = "optional")]
    pub(crate) envoy_gateway_bind_tagged_addresses: Option<bool>,
    #[serde(deserialize_with = "addresses")]
    pub(crate) envoy_gateway_bind_addresses: Option<Map<Address>>,
    pub(crate) envoy_gateway_remote_tcp_enable_keepalive: bool,
    #[serde(deserialize_with = "positive")]
    pub(crate) envoy_gateway_remote_tcp_keepalive_time: Option<NonZeroU32>,
    #[serde(deserialize_with = "positive")]
    pub(crate) envoy_gateway_remote_tcp_keepalive_interval: Option<NonZeroU32>,
    #[serde(deserialize_with = "positive")]
    pub(crate) envoy_gateway_remote_tcp_keepalive_probes: Option<NonZeroU32>,

    // Older names of three gateway settings.
    pub(crate) envoy_mesh_gateway_no_default_bind: bool,
    pub(crate) envoy_mesh_gateway_bind_tagged_addresses: bool,
    #[serde(deserialize_with = "addresses")]
    pub(crate) envoy_mesh_gateway_bind_addresses: Option<Map<Address>>,
}

/// A further address that a gateway listens on.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    #[serde(deserialize_with = "text")]
    pub(crate) address: String,
    #[serde(deserialize_with = "port")]
    pub(crate) port: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Upstream {
    pub(crate) destination_type: String,
    pub(crate) destination_name: String,
    pub(crate) destination_namespace: String,
    pub(crate) destination_partition: String,
    #[serde(deserialize_with = "text")]
    pub(crate) destination_peer: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(crate) destination_port: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(crate) datacenter: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(crate) local_bind_address: Option<String>,
    #[serde(deserialize_with = "port")]
    pub(crate) local_bind_port: u32,
    #[serde(deserialize_with = "text")]
    pub(crate) local_bind_socket_path: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(crate) local_bind_socket_mode: Option<String>,
    pub(crate) mesh_gateway: MeshGateway,
    pub(crate) config: UpstreamSettings,
}

/// The `Config` of an upstream.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct UpstreamSettings {
    #[serde(deserialize_with = "text")]
    pub(crate) protocol: String,
    #[serde(deserialize_with = "millis")]
    pub(crate) connect_timeout_ms: Option<Duration>,
    pub(crate) limits: Limits,
    pub(crate) passive_health_check: Block<PassiveHealthCheck>,
    #[serde(deserialize_with = "text")]
    pub(crate) balance_outbound_connections: String,
    #[serde(deserialize_with = "text")]
    pub(crate) envoy_listener_json: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(crate) envoy_cluster_json: Option<String>,
}

impl Proxy {
    pub(crate) fn read(json: Value) -> Self {
        lenient::read(json).0
    }

    /// The `Proxy` of a service as it is registered, without central configuration.
    pub(crate) fn registered(service: &Service) -> Self {
        Self::read(topology::proxy(service))
    }

    pub(crate) fn is_transparent(&self) -> bool {
        self.mode == "transparent"
    }
}

impl Upstream {
    pub(crate) fn read(json: Value) -> Self {
        lenient::read(json).0
    }

    /// An upstream to this service, with default settings.
    pub(crate) fn to(service: &str) -> Self {
        Self {
            destination_name: service.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn is_prepared_query(&self) -> bool {
        self.destination_type == "prepared_query"
    }
}

/// Reads a `String` or an `Option<String>`. An empty string counts as unset, and so does a number.
fn text<'de, D: Deserializer<'de>, T: From<String> + Default>(from: D) -> Result<T, D::Error> {
    Ok(match Value::deserialize(from)? {
        Value::String(text) if !text.is_empty() => text.into(),
        _ => T::default(),
    })
}

fn port<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    i64::deserialize(from).map(values::or_zero)
}

fn positive<'de, D: Deserializer<'de>>(from: D) -> Result<Option<NonZeroU32>, D::Error> {
    i64::deserialize(from).map(values::positive)
}

/// Reads a number of milliseconds. Zero counts as set, because it disables a timeout.
fn millis<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let millis = optional(from)?.and_then(values::unsigned);
    Ok(millis.map(|millis| Duration::from_millis(millis.into())))
}

/// Reads addresses by name from an object, or from the first block of a list.
fn addresses<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Map<Address>>, D::Error> {
    let given = Value::deserialize(from)?;
    let block = given.get(0).unwrap_or(&given);
    Ok(block.is_object().then(|| lenient::read(block.clone()).0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use agent_entries::model::Nanos;

    fn settings(config: Value) -> Settings {
        Proxy::read(json!({"Config": config})).config
    }

    #[test]
    fn config_accepts_go_booleans_fractions_huge_numbers_and_lists_of_blocks() {
        let read = settings(json!({
            "envoy_gateway_no_default_bind": "T",
            "local_request_timeout_ms": "2.5",
            "max_inbound_connections": 1e30,
            "limits": [{"max_connections": 1.5}, {"max_connections": 2}],
            "passive_health_check": {"interval": 1e9},
        }));
        assert_eq!(read.envoy_gateway_no_default_bind, Some(true));
        assert_eq!(
            read.local_request_timeout_ms,
            Some(Duration::from_millis(2))
        );
        assert_eq!(read.max_inbound_connections, Some(NonZeroU32::MAX));
        assert_eq!(read.limits.max_connections, Some(1));
        assert_eq!(read.passive_health_check.interval, Nanos(1_000_000_000));
    }

    #[test]
    fn a_wrong_value_in_config_counts_as_unset_and_not_as_zero() {
        for wrong in [
            json!("x"),
            json!("NaN"),
            json!(-0.5),
            json!([1, 2]),
            Value::Null,
        ] {
            let read = settings(json!({
                "local_request_timeout_ms": wrong,
                "envoy_gateway_no_default_bind": wrong,
                "envoy_gateway_bind_addresses": wrong,
                "limits": {"max_connections": wrong},
                "bind_address": 1,
                "protocol": "http",
            }));
            assert_eq!(read.local_request_timeout_ms, None, "{wrong}");
            assert_eq!(read.envoy_gateway_no_default_bind, None, "{wrong}");
            assert!(read.envoy_gateway_bind_addresses.is_none(), "{wrong}");
            assert_eq!(
                read.limits.max_connections.and_then(values::unsigned),
                None,
                "{wrong}"
            );
            assert_eq!(read.bind_address, None);
            assert_eq!(read.protocol, "http");
        }
    }
}
