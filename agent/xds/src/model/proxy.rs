//! The `Proxy` of a registration, after the merge with central configuration.

use std::num::NonZeroU32;
use std::time::Duration;

use super::read::{Millis, Pairs, records};

/// The extension of Consul that authorizes requests.
const EXTERNAL_AUTHORIZATION: &str = "builtin/ext-authz";

records! {
    pub(crate) struct Proxy {
        mode: String,
        mutual_tls_mode: String,
        local_service_address: Option<String>,
        local_service_port: u32,
        local_service_socket_path: Option<String>,
        config: Settings,
        upstreams: Vec<Upstream>,
        mesh_gateway: MeshGateway,
        transparent_proxy: TransparentProxy,
        expose: Expose,
        access_logs: AccessLogs,
        envoy_extensions: Vec<Extension>,
    }

    /// `Proxy.Config`, without the keys of Envoy's bootstrap.
    pub(crate) struct Settings {
        max_request_headers_kb: Option<NonZeroU32>,
        xds_fetch_timeout_ms: Option<Millis>,
        envoy_listener_tracing_json: Option<String>,
        envoy_dns_discovery_type: String,

        // Sidecar settings.
        protocol: String,
        bind_address: Option<String>,
        bind_port: Option<NonZeroU32>,
        local_connect_timeout_ms: Option<Millis>,
        local_request_timeout_ms: Option<Millis>,
        local_idle_timeout_ms: Option<Millis>,
        max_inbound_connections: Option<NonZeroU32>,
        balance_inbound_connections: String,
        envoy_public_listener_json: Option<String>,
        envoy_local_cluster_json: Option<String>,

        // Gateway settings.
        connect_timeout_ms: Option<Millis>,
        limits: Limits,
        passive_health_check: Option<PassiveHealthCheck>,
        envoy_gateway_no_default_bind: Option<bool>,
        envoy_gateway_bind_tagged_addresses: Option<bool>,
        envoy_gateway_bind_addresses: Option<Pairs<Address>>,
        envoy_gateway_remote_tcp_enable_keepalive: bool,
        envoy_gateway_remote_tcp_keepalive_time: Option<NonZeroU32>,
        envoy_gateway_remote_tcp_keepalive_interval: Option<NonZeroU32>,
        envoy_gateway_remote_tcp_keepalive_probes: Option<NonZeroU32>,

        // Older names of three gateway settings.
        envoy_mesh_gateway_no_default_bind: bool,
        envoy_mesh_gateway_bind_tagged_addresses: bool,
        envoy_mesh_gateway_bind_addresses: Pairs<Address>,
    }

    pub(crate) struct Address {
        address: String,
        port: u32,
    }

    pub(crate) struct Upstream {
        destination_type: String,
        destination_name: String,
        destination_namespace: String,
        destination_partition: String,
        destination_peer: Option<String>,
        destination_port: Option<String>,
        datacenter: Option<String>,
        local_bind_address: Option<String>,
        local_bind_port: u32,
        local_bind_socket_path: Option<String>,
        local_bind_socket_mode: Option<String>,
        mesh_gateway: MeshGateway,
        config: UpstreamSettings,
    }

    /// The `Config` of an upstream.
    pub(crate) struct UpstreamSettings {
        protocol: String,
        connect_timeout_ms: Option<Millis>,
        limits: Limits,
        passive_health_check: Option<PassiveHealthCheck>,
        balance_outbound_connections: String,
        envoy_listener_json: Option<String>,
        envoy_cluster_json: Option<String>,
    }

    pub(crate) struct Limits {
        max_connections: Option<u32>,
        max_pending_requests: Option<u32>,
        max_concurrent_requests: Option<u32>,
    }

    pub(crate) struct PassiveHealthCheck {
        interval: Option<Duration>,
        max_failures: Option<NonZeroU32>,
        consecutive_5xx: Option<NonZeroU32>,
        enforcing_consecutive_5xx: Option<u32>,
        consecutive_gateway_failure: Option<NonZeroU32>,
        enforcing_consecutive_gateway_failure: Option<u32>,
        max_ejection_percent: Option<u32>,
        base_ejection_time: Option<Duration>,
    }

    pub(crate) struct MeshGateway {
        mode: Option<String>,
    }

    pub(crate) struct TransparentProxy {
        outbound_listener_port: Option<NonZeroU32>,
        dialed_directly: bool,
    }

    pub(crate) struct Expose {
        checks: bool,
        paths: Vec<ExposedPath>,
    }

    /// A path of the application that a sidecar serves without TLS and intentions.
    pub struct ExposedPath {
        listener_port: u32,
        path: String,
        local_path_port: u32,
        protocol: String,
        parsed_from_check: bool,
    }

    pub(crate) struct AccessLogs {
        enabled: bool,
        disable_listener_logs: bool,
        r#type: String,
        path: Option<String>,
        json_format: Option<String>,
        text_format: Option<String>,
    }

    pub(crate) struct Extension {
        name: String,
        required: bool,
    }
}

impl Proxy {
    pub(crate) fn is_transparent(&self) -> bool {
        self.mode == "transparent"
    }
}

impl Upstream {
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

impl Limits {
    /// Combines limits. Each limit is the lowest non-zero value in `own`, or the value in `defaults` if there is none.
    pub(crate) fn lowest(own: &[&Self], defaults: &Self) -> Self {
        let lowest = |limit: fn(&Self) -> Option<u32>| {
            let set = |of: &Self| limit(of).filter(|most| *most > 0);
            let own = own.iter().filter_map(|limits| set(limits));
            own.min().or(set(defaults))
        };
        Self {
            max_connections: lowest(|of| of.max_connections),
            max_pending_requests: lowest(|of| of.max_pending_requests),
            max_concurrent_requests: lowest(|of| of.max_concurrent_requests),
        }
    }
}

impl PassiveHealthCheck {
    /// Returns these settings, with unset fields taken from `defaults`.
    pub(crate) fn or(&self, defaults: &Self) -> Self {
        Self {
            interval: self.interval.or(defaults.interval),
            max_failures: self.max_failures.or(defaults.max_failures),
            consecutive_5xx: self.consecutive_5xx.or(defaults.consecutive_5xx),
            enforcing_consecutive_5xx: (self.enforcing_consecutive_5xx)
                .or(defaults.enforcing_consecutive_5xx),
            consecutive_gateway_failure: (self.consecutive_gateway_failure)
                .or(defaults.consecutive_gateway_failure),
            enforcing_consecutive_gateway_failure: (self.enforcing_consecutive_gateway_failure)
                .or(defaults.enforcing_consecutive_gateway_failure),
            max_ejection_percent: self.max_ejection_percent.or(defaults.max_ejection_percent),
            base_ejection_time: self.base_ejection_time.or(defaults.base_ejection_time),
        }
    }
}

impl ExposedPath {
    /// The exposed path for a health check. Only the agent may connect to it. `protocol` is `http` or `http2`.
    pub fn of_check(listener_port: u16, path: &str, local_port: u16, protocol: &str) -> Self {
        Self {
            listener_port: listener_port.into(),
            path: path.to_owned(),
            local_path_port: local_port.into(),
            protocol: protocol.to_owned(),
            parsed_from_check: true,
        }
    }
}

impl Extension {
    /// Whether this extension is mandatory, so that the service must not accept connections without it.
    pub(crate) fn is_needed(&self) -> bool {
        self.required || self.name == EXTERNAL_AUTHORIZATION
    }
}
