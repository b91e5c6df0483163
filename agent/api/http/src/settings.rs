//! The part of the agent's configuration that the API uses.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use agent_acl::DefaultPolicy;
use agent_config::discovery;
use agent_config::{Bootstrap, Config, HttpAddress, UiConfig};
use agent_types::cidr::IpNet;
use agent_types::duration;

/// The part of the agent's configuration that the API uses.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Node name.
    pub node_name: String,
    /// Consul node id.
    pub node_id: Uuid,
    /// Datacenter.
    pub datacenter: String,
    /// The primary datacenter, from which the others replicate config entries.
    pub primary_datacenter: String,
    /// Whether responses about other datacenters show the `wan` addresses of nodes.
    pub translate_wan_addrs: bool,
    /// Whether config entries are merged into this agent's proxies.
    pub central_config: bool,
    /// Whether this agent is a server.
    pub server: bool,
    /// Version and build date of the binary.
    pub build: Build,
    /// Largest KV value in bytes. Default 524288.
    pub kv_max_value_size: usize,
    /// Largest body of a transaction in bytes, if that is more than `kv_max_value_size`. Default 524288.
    pub txn_max_req_len: usize,
    /// Largest body of any other request in bytes. Default 524288.
    pub http_max_request_body_size: usize,
    /// Whether to refuse new keys whose names Consul refuses since 1.22. Default false.
    pub validate_kv_keys: bool,
    /// How long a blocking query without `wait` is held. Default 300 s.
    pub default_query_time: Duration,
    /// Maximum `wait` of a blocking query; larger values are capped. Default 600 s.
    pub max_query_time: Duration,
    /// Maximum age of catalog reads without a consistency mode. 0 reads from the leader. Default 0.
    pub discovery_max_stale: Duration,
    /// Shortest TTL of a session. Default 10 s.
    pub session_ttl_min: Duration,
    /// Maximum number of open connections from one IP address; more are refused with 429. 0 is unlimited. Default 200.
    pub http_max_conns_per_client: u32,
    /// Whether the service mesh has a certificate authority. Default true.
    pub connect: bool,
    /// Whether ACLs are enabled. Default false.
    pub acl: bool,
    /// The ACL default policy, for requests that no rule matches: `allow` or `deny`. Default allow.
    pub default_policy: &'static str,
    /// `acl.down_policy`.
    pub down_policy: &'static str,
    /// Whether services may connect where no intention matches. Default true.
    pub intentions_allow_by_default: bool,
    /// Whether `intentions_allow_by_default` comes from `default_intention_policy` rather than the ACL default policy. Default
    /// false.
    pub has_intention_policy: bool,
    /// Port of gRPC without TLS. Default none.
    pub grpc_port: Option<u16>,
    /// Port of gRPC with TLS. Default none.
    pub grpc_tls_port: Option<u16>,
    /// Domains of DNS names, each with a final dot.
    pub dns_domains: Vec<String>,
    /// Further host names under which browsers may use the API. `*.` matches every name below a domain.
    pub allowed_hosts: Vec<String>,
    /// Networks from which writes are allowed; empty for all.
    pub allow_write_http_from: Vec<IpNet>,
    /// Path prefixes that are refused with 403.
    pub block_endpoints: Vec<String>,
    /// Maximum size of a request's head, in bytes. Default 65536.
    pub header_bytes_max: usize,
    /// Headers that are added to every response which does not set them itself.
    pub response_headers: Vec<(String, String)>,
    /// Whether `?cached` has an effect. Default true.
    pub use_cache: bool,
    /// Whether `/debug/pprof/` is enabled. Default false.
    pub enable_debug: bool,
    /// Whether every JSON response is indented, as in development mode.
    pub pretty: bool,
    /// The web interface. Disabled by default.
    pub ui: UiConfig,
}

/// Version and build date of the binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Build {
    /// The version of Consul that the agent reports, for compatibility.
    pub version: &'static str,
    /// The commit; may be empty.
    pub revision: &'static str,
    /// RFC 3339; may be empty.
    pub date: &'static str,
}

impl Settings {
    /// Takes the API's settings from the agent's configuration.
    pub fn new(config: &Config, node_id: Uuid, build: Build) -> Self {
        Self {
            node_name: config.node_name.clone(),
            node_id,
            datacenter: config.datacenter.clone(),
            primary_datacenter: config.primary_datacenter.clone(),
            translate_wan_addrs: config.translate_wan_addrs,
            central_config: config.enable_central_service_config,
            server: config.server,
            build,
            kv_max_value_size: config.limits.kv_max_value_size,
            txn_max_req_len: config.limits.txn_max_req_len,
            http_max_request_body_size: config.limits.http_max_request_body_size,
            validate_kv_keys: !config.disable_kv_key_validation,
            default_query_time: config.default_query_time,
            max_query_time: config.max_query_time,
            discovery_max_stale: config.discovery_max_stale,
            session_ttl_min: config.session_ttl_min,
            http_max_conns_per_client: config.limits.http_max_conns_per_client,
            connect: config.connect.enabled,
            acl: config.acl.enabled,
            default_policy: config.acl.default_policy.name(),
            down_policy: config.acl.down_policy.name(),
            intentions_allow_by_default: config.intentions_allow_by_default(),
            has_intention_policy: config.default_intention_policy.is_some(),
            grpc_port: config.ports.grpc,
            grpc_tls_port: config.ports.grpc_tls,
            dns_domains: [config.domain.clone()]
                .into_iter()
                .chain(config.dns.alt_domain.clone())
                .collect(),
            allowed_hosts: config.http_config.allowed_hosts.clone(),
            allow_write_http_from: config.http_config.allow_write_http_from.clone(),
            block_endpoints: config.http_config.block_endpoints.clone(),
            header_bytes_max: config.http_config.header_bytes_max,
            response_headers: config
                .http_config
                .response_headers
                .clone()
                .into_iter()
                .collect(),
            use_cache: config.http_config.use_cache,
            enable_debug: config.enable_debug,
            pretty: config.dev,
            ui: config.ui_config.clone(),
        }
    }
}

/// The configuration with the field names of Consul's `DebugConfig`.
pub fn debug_config(config: &Config, node_id: Uuid, build: Build) -> Value {
    let print = duration::print;
    let expect = match config.bootstrap {
        Bootstrap::Expect(servers) => servers.get(),
        Bootstrap::Never | Bootstrap::Alone => 0,
    };
    let tcp = |address: SocketAddr| format!("tcp://{address}");
    let or_none = |address: Option<SocketAddr>| address.map(tcp).unwrap_or_default();
    let http = |addresses: &[HttpAddress]| -> Vec<String> {
        let shown = addresses.iter().map(|address| match address {
            HttpAddress::Tcp(address) => tcp(*address),
            HttpAddress::Unix(_) => address.to_string(),
        });
        shown.collect()
    };
    let dns = config.dns.addresses.iter();
    let dns = dns.flat_map(|address| [tcp(*address), format!("udp://{address}")]);
    #[rustfmt::skip]
    let fields = [
        ("AdvertiseAddrLAN", json!(config.advertise_addr)),
        ("AdvertiseAddrWAN", json!(config.wan.advertise)),
        ("AutopilotCleanupDeadServers", json!(config.autopilot.cleanup_dead_servers)),
        ("AutopilotLastContactThreshold", json!(print(config.autopilot.last_contact_threshold))),
        ("AutopilotMaxTrailingLogs", json!(config.autopilot.max_trailing_logs)),
        ("AutopilotMinQuorum", json!(config.autopilot.min_quorum)),
        ("AutopilotServerStabilizationTime", json!(print(config.autopilot.server_stabilization_time))),
        ("BindAddr", json!(config.bind_addr)),
        ("Bootstrap", json!(config.bootstrap == Bootstrap::Alone)),
        ("BootstrapExpect", json!(expect)),
        ("BuildDate", json!(build.date)),
        ("ConnectCAProvider", json!(agent_ca::settings::PROVIDER)),
        ("ConnectEnabled", json!(config.connect.enabled)),
        ("DataDir", json!(config.data_dir.display().to_string())),
        ("Datacenter", json!(config.datacenter)),
        ("DNSAddrs", json!(dns.collect::<Vec<_>>())),
        ("DNSPort", json!(config.ports.dns.map_or(-1, i32::from))),
        ("DefaultIntentionPolicy", json!(config.default_intention_policy.map_or("", DefaultPolicy::name))),
        ("DefaultQueryTime", json!(print(config.default_query_time))),
        ("DevMode", json!(config.dev)),
        ("AllowWriteHTTPFrom", json!(config.http_config.allow_write_http_from.iter().map(ToString::to_string).collect::<Vec<_>>())),
        ("DisableKVKeyValidation", json!(config.disable_kv_key_validation)),
        ("DisableRemoteExec", json!(config.disable_remote_exec)),
        ("EnableDebug", json!(config.enable_debug)),
        ("ExposeMaxPort", json!(config.expose_ports.map_or(-1, |(_, max)| i32::from(max)))),
        ("ExposeMinPort", json!(config.expose_ports.map_or(-1, |(min, _)| i32::from(min)))),
        ("HTTPBlockEndpoints", json!(config.http_config.block_endpoints)),
        ("HTTPResponseHeaders", json!(config.http_config.response_headers)),
        ("GossipLANGossipInterval", json!(print(config.gossip_lan.gossip_interval))),
        ("GossipLANProbeInterval", json!(print(config.gossip_lan.probe_interval))),
        ("GossipLANProbeTimeout", json!(print(config.gossip_lan.probe_timeout))),
        ("GossipLANSuspicionMult", json!(config.gossip_lan.suspicion_mult)),
        ("GossipWANGossipInterval", json!(print(config.wan.gossip.gossip_interval))),
        ("GossipWANProbeInterval", json!(print(config.wan.gossip.probe_interval))),
        ("GossipWANProbeTimeout", json!(print(config.wan.gossip.probe_timeout))),
        ("GossipWANSuspicionMult", json!(config.wan.gossip.suspicion_mult)),
        ("GRPCAddrs", json!(http(&config.grpc.addresses))),
        ("GRPCKeepaliveInterval", json!(print(config.grpc.keepalive_interval))),
        ("GRPCKeepaliveTimeout", json!(print(config.grpc.keepalive_timeout))),
        ("GRPCPort", json!(config.ports.grpc.map_or(-1, i32::from))),
        ("GRPCTLSAddrs", json!(http(&config.grpc.tls_addresses))),
        ("GRPCTLSPort", json!(config.ports.grpc_tls.map_or(-1, i32::from))),
        ("HTTPAddrs", json!(http(&config.http))),
        ("HTTPSAddrs", json!(http(&config.https))),
        ("HTTPSHandshakeTimeout", json!(print(config.tls.https_handshake_timeout))),
        ("HTTPSPort", json!(config.ports.https.map_or(-1, i32::from))),
        ("HTTPMaxConnsPerClient", json!(config.limits.http_max_conns_per_client)),
        ("HTTPPort", json!(config.ports.http.map_or(-1, i32::from))),
        ("KVMaxValueSize", json!(config.limits.kv_max_value_size)),
        ("LeaveDrainTime", json!(print(config.leave_drain_time))),
        ("LeaveOnTerm", json!(config.leave_on_terminate)),
        ("Logging", json!({"LogJSON": config.log.json, "LogLevel": config.log.level.as_str()})),
        ("MaxQueryTime", json!(print(config.max_query_time))),
        ("NodeID", json!(node_id)),
        ("NodeMeta", json!(config.node_meta)),
        ("NodeName", json!(config.node_name)),
        ("PidFile", json!(config.pid_file.as_ref().map(|path| path.display().to_string()))),
        ("PrimaryDatacenter", json!(config.primary_datacenter)),
        ("RPCAdvertiseAddr", json!(tcp(config.rpc_advertise()))),
        ("RPCBindAddr", json!(tcp(config.rpc_bind()))),
        ("RPCHoldTimeout", json!(print(config.rpc_hold_timeout))),
        ("RPCMaxBurst", json!(config.rates.calls.max_burst)),
        ("RPCRateLimit", json!(config.rates.calls.rate.unwrap_or(f64::MAX))),
        ("RaftSnapshotInterval", json!("30s")),
        ("RaftSnapshotThreshold", json!(config.raft.snapshot_threshold)),
        ("RaftTrailingLogs", json!(config.raft.trailing_logs)),
        ("RejoinAfterLeave", json!(config.rejoin_after_leave)),
        ("RequestLimitsMode", json!(config.rates.requests.mode as u8)),
        ("RequestLimitsReadRate", json!(config.rates.requests.read_rate.unwrap_or(f64::MAX))),
        ("RequestLimitsWriteRate", json!(config.rates.requests.write_rate.unwrap_or(f64::MAX))),
        ("RetryJoinIntervalLAN", json!(print(config.retry_interval))),
        ("RetryJoinIntervalWAN", json!(print(config.wan.retry_interval))),
        ("RetryJoinLAN", json!(discovery::redacted(&config.retry_join))),
        ("RetryJoinMaxAttemptsLAN", json!(config.retry_max)),
        ("RetryJoinMaxAttemptsWAN", json!(config.wan.retry_max)),
        ("RetryJoinWAN", json!(discovery::redacted(&config.wan.retry_join))),
        ("Revision", json!(build.revision)),
        ("SerfAdvertiseAddrLAN", json!(tcp(config.gossip_advertise()))),
        ("SerfAdvertiseAddrWAN", json!(or_none(config.wan_advertise()))),
        ("SerfBindAddrLAN", json!(tcp(config.gossip_bind()))),
        ("SerfBindAddrWAN", json!(or_none(config.wan_bind()))),
        ("SerfPortLAN", json!(config.ports.serf_lan)),
        ("SerfPortWAN", json!(config.ports.serf_wan.map_or(-1, i32::from))),
        ("ServerMode", json!(config.server)),
        ("ServerPort", json!(config.ports.server)),
        ("SkipLeaveOnInt", json!(config.skip_leave_on_interrupt)),
        ("StartJoinAddrsLAN", json!([])),
        ("StartJoinAddrsWAN", json!([])),
        ("TranslateWANAddrs", json!(config.translate_wan_addrs)),
        ("UIConfig", json!({
            "ContentPath": config.ui_config.content_path,
            "DashboardURLTemplates": config.ui_config.dashboard_url_templates,
            "Dir": config.ui_config.dir.as_ref().map(|path| path.display().to_string()),
            "Enabled": config.ui_config.enabled,
        })),
        ("Version", json!(build.version)),
    ];
    fields
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_config::testing::load_text;

    #[test]
    fn http_settings_and_debug_config_have_the_configured_values() {
        let text = r#"{"server": true, "bootstrap_expect": 3, "node_name": "x", "data_dir": "/data", "bind_addr": "127.0.0.1",
            "max_query_time": "90s", "limits": {"kv_max_value_size": 1000, "http_max_conns_per_client": 7},
            "node_meta": {"rack": "1"}, "ports": {"http": -1, "serf_wan": -1}}"#;
        let config = load_text("agent.json", text).unwrap().config;
        let build = Build {
            version: "1.19.0",
            revision: "r",
            date: "d",
        };
        let settings = Settings::new(&config, Uuid::nil(), build);
        assert_eq!(settings.node_name, "x");
        assert_eq!(settings.kv_max_value_size, 1000);
        assert_eq!(settings.http_max_conns_per_client, 7);
        assert_eq!(settings.max_query_time, Duration::from_secs(90));
        assert!(settings.server && !settings.pretty);
        let debug = &debug_config(&config, Uuid::nil(), build);
        for (name, value) in [
            ("BindAddr", json!("127.0.0.1")),
            ("Bootstrap", json!(false)),
            ("BootstrapExpect", json!(3)),
            ("DataDir", json!("/data")),
            ("GRPCPort", json!(-1)),
            ("HTTPPort", json!(-1)),
            ("MaxQueryTime", json!("1m30s")),
            ("NodeMeta", json!({"rack": "1"})),
            ("PidFile", json!(null)),
            (
                "DNSAddrs",
                json!(["tcp://127.0.0.1:8600", "udp://127.0.0.1:8600"]),
            ),
            ("RPCAdvertiseAddr", json!("tcp://127.0.0.1:8300")),
            ("SerfAdvertiseAddrLAN", json!("tcp://127.0.0.1:8301")),
            ("SerfBindAddrWAN", json!("")),
            ("Version", json!("1.19.0")),
        ] {
            assert_eq!(debug[name], value, "{name}");
        }
    }
}
