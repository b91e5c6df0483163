//! Generates Envoy's bootstrap configuration from the flags and `Proxy.Config`. Pure.

mod admin_listeners;
mod stats;
mod template;

use std::fmt;
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::proxy_config::{InvalidKey, ProxyConfig};

/// Name of the static Envoy cluster that points to the xDS server. Source: Consul.
const AGENT_CLUSTER: &str = "local_agent";

/// Maximum program size of a compiled regular expression. Envoy's default of 100 is too small for SPIFFE IDs.
const REGEX_PROGRAM_SIZE_MAX: u32 = 1 << 20;

/// The inputs of the bootstrap other than `Proxy.Config`.
pub struct Settings {
    /// The service ID of the proxy.
    pub proxy_id: String,
    /// The service that a sidecar proxies, or the name of a gateway.
    pub service: String,
    /// The proxy's datacenter.
    pub datacenter: String,
    /// The proxy's node, if it is not the agent's.
    pub node_name: Option<String>,
    /// The ACL token; may be empty.
    pub token: String,
    /// The server from which Envoy gets its configuration.
    pub xds: XdsServer,
    /// The address of Envoy's admin interface.
    pub admin: SocketAddr,
    /// The file for the access log of the admin interface.
    pub admin_access_log_path: Option<String>,
    /// `AccessLogs` of the proxy, or null.
    pub access_logs: Value,
    /// The address on which `/ready` is served.
    pub ready: Option<SocketAddr>,
    /// Settings of the Prometheus listener.
    pub prometheus: Prometheus,
    /// Whether metrics also get Consul's deprecated tags.
    pub has_deprecated_tags: bool,
}

/// The agent's gRPC port.
pub struct XdsServer {
    /// The address that Envoy connects to.
    pub address: EnvoyAddress,
    /// The CA certificates that verify the server; `None` without TLS.
    pub ca_pem: Option<String>,
}

/// Settings of the Prometheus listener, from the flags.
pub struct Prometheus {
    /// The path at which metrics are served.
    pub scrape_path: String,
    /// The port to which scrapes are routed instead of the admin interface.
    pub backend_port: Option<u16>,
    /// `None` serves metrics without TLS.
    pub tls: Option<PrometheusTls>,
}

impl Prometheus {
    fn is_customized(&self) -> bool {
        self.scrape_path != "/metrics" || self.backend_port.is_some() || self.tls.is_some()
    }
}

/// TLS on the Prometheus listener. Envoy reads the files.
pub struct PrometheusTls {
    /// The CA that verifies clients.
    pub ca: Certificates,
    /// The listener's certificate.
    pub cert_file: String,
    /// The certificate's private key.
    pub key_file: String,
}

/// CA certificates.
pub enum Certificates {
    /// The path of a PEM file.
    File(String),
    /// The certificates themselves.
    Pem(String),
}

/// An address that Envoy connects to or listens on.
pub enum EnvoyAddress {
    /// An IP address and a port.
    Socket(SocketAddr),
    /// The path of a Unix socket.
    Pipe(String),
}

impl EnvoyAddress {
    fn to_json(&self) -> Value {
        match self {
            Self::Socket(address) => {
                json!({"socket_address": {"address": address.ip(), "port_value": address.port()}})
            }
            Self::Pipe(path) => json!({"pipe": {"path": path}}),
        }
    }
}

impl fmt::Display for EnvoyAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(address) => address.fmt(f),
            Self::Pipe(path) => write!(f, "unix://{path}"),
        }
    }
}

/// Why no bootstrap can be generated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A key of `Proxy.Config` is invalid.
    #[error(transparent)]
    Config(#[from] InvalidKey),
    /// A listener would forward to port 0.
    #[error(
        "Metrics and /ready need a port other than 0 in -admin-bind and -prometheus-backend-port"
    )]
    NoBackendPort,
    /// The access log's settings are invalid.
    #[error(transparent)]
    AccessLog(#[from] agent_xds::admin_log::Error),
}

/// The parts of a bootstrap that come from `Proxy.Config`.
struct Parts {
    clusters: Vec<Value>,
    listeners: Vec<Value>,
    stats_sinks: Vec<Value>,
    stats_config: Value,
    stats_flush_interval: Option<String>,
    tracing: Option<Value>,
}

/// Generates the bootstrap. `env` looks up the environment variables that stats sink URLs may refer to.
///
/// # Errors
/// The first setting with an invalid value.
pub fn generate(
    settings: &Settings,
    config: ProxyConfig<'_>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Value, Error> {
    let mut parts = Parts {
        clusters: config.objects("envoy_extra_static_clusters_json")?,
        listeners: config.objects("envoy_extra_static_listeners_json")?,
        stats_sinks: stats::sinks(config, env)?,
        stats_config: stats::config(settings, config)?,
        stats_flush_interval: stats::flush_interval(config)?,
        tracing: config.object("envoy_tracing_json")?,
    };
    admin_listeners::add(&mut parts, settings, config)?;
    match config.text(template::KEY)? {
        Some(text) => Ok(template::render(text, settings, &parts)?),
        None => assemble(settings, parts),
    }
}

/// Messages about settings that have no effect on the bootstrap.
pub fn warnings(settings: &Settings, config: ProxyConfig<'_>) -> Vec<&'static str> {
    let has = |key: &str| config.get(key).is_some();
    let rules = [
        (
            has("envoy_telemetry_collector_bind_socket_dir"),
            "envoy_telemetry_collector_bind_socket_dir is not supported, and has no effect: add a sink with envoy_extra_stats_sinks_json.",
        ),
        (
            has("envoy_stats_tags") && has("envoy_stats_config_json"),
            "envoy_stats_tags has no effect, because envoy_stats_config_json replaces all tags.",
        ),
        (
            settings.prometheus.is_customized() && !has(admin_listeners::PROMETHEUS_KEY),
            "The -prometheus flags have no effect without envoy_prometheus_bind_addr in Proxy.Config.",
        ),
    ];
    let applying = rules.into_iter().filter(|(applies, _)| *applies);
    applying.map(|(_, message)| message).collect()
}

fn assemble(settings: &Settings, mut parts: Parts) -> Result<Value, Error> {
    parts.clusters.insert(0, agent_cluster(&settings.xds));
    let over_ads = json!({"ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3"});
    let mut bootstrap = json!({
        "admin": {"address": EnvoyAddress::Socket(settings.admin).to_json()},
        "node": {
            "cluster": settings.service,
            "id": settings.proxy_id,
            "metadata": {"namespace": "default", "partition": "default"},
        },
        "layered_runtime": {"layers": [{
            "name": "base",
            "static_layer": {"re2.max_program_size.error_level": REGEX_PROGRAM_SIZE_MAX},
        }]},
        "static_resources": {"clusters": parts.clusters},
        "dynamic_resources": {
            "lds_config": over_ads,
            "cds_config": over_ads,
            "ads_config": {
                "api_type": "DELTA_GRPC",
                "transport_api_version": "V3",
                "grpc_services": [{
                    "initial_metadata": [{"key": "x-consul-token", "value": settings.token}],
                    "envoy_grpc": {"cluster_name": AGENT_CLUSTER},
                }],
            },
        },
        "stats_config": parts.stats_config,
    });

    let path = settings.admin_access_log_path.as_deref();
    if let Some(log) = agent_xds::admin_log::logger(&settings.access_logs, path)? {
        bootstrap["admin"]["access_log"] = json!([log]);
    }
    if let Some(name) = &settings.node_name {
        bootstrap["node"]["metadata"]["node_name"] = json!(name);
    }
    if !parts.listeners.is_empty() {
        bootstrap["static_resources"]["listeners"] = parts.listeners.into();
    }
    if !parts.stats_sinks.is_empty() {
        bootstrap["stats_sinks"] = parts.stats_sinks.into();
    }
    if let Some(interval) = parts.stats_flush_interval {
        bootstrap["stats_flush_interval"] = interval.into();
    }
    if let Some(tracing) = parts.tracing {
        bootstrap["tracing"] = tracing;
    }
    Ok(bootstrap)
}

fn agent_cluster(xds: &XdsServer) -> Value {
    const OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    let mut cluster = static_cluster(AGENT_CLUSTER, &xds.address, "1s");
    // Without keepalive pings, Envoy never notices a dead connection, and misses new intentions.
    let options = json!({"connection_keepalive": {"interval": "30s", "timeout": "20s"}});
    let http2 = json!({"explicit_http_config": {"http2_protocol_options": options}});
    cluster["typed_extension_protocol_options"][OPTIONS] = typed(OPTIONS, http2);
    if let Some(pem) = &xds.ca_pem {
        let context = json!({
            // Allow TLS 1.3. Envoy's default maximum is TLS 1.2; with that version, Envoy does not accept P-384 keys, and the
            // agent may refuse the connection.
            "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
            "validation_context": {"trusted_ca": {"inline_string": pem}},
        });
        cluster["transport_socket"] = tls_socket("UpstreamTlsContext", context);
    }
    cluster
}

/// A cluster of one endpoint.
fn static_cluster(name: &str, address: &EnvoyAddress, connect_timeout: &str) -> Value {
    json!({
        "name": name,
        "type": "STATIC",
        "connect_timeout": connect_timeout,
        "load_assignment": {
            "cluster_name": name,
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address.to_json()}}]}],
        },
    })
}

fn tls_socket(message: &str, common_context: Value) -> Value {
    let message = format!("envoy.extensions.transport_sockets.tls.v3.{message}");
    let fields = json!({"common_tls_context": common_context});
    extension("tls", &message, fields)
}

/// An extension with its configuration.
fn extension(name: &str, message: &str, fields: Value) -> Value {
    json!({"name": name, "typed_config": typed(message, fields)})
}

/// Wraps a message in a protobuf `Any`.
fn typed(message: &str, fields: Value) -> Value {
    let mut any = json!({"@type": format!("type.googleapis.com/{message}")});
    if let (Value::Object(any), Value::Object(fields)) = (&mut any, fields) {
        any.extend(fields);
    }
    any
}
