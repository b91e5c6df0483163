//! The settings of one source (a file, or the flags): each one optional, with Consul's spelling.
//!
//! The meaning, unit, range and default of each setting are documented at [`super::Config`].

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};
use serde_json::Value;

use super::places::Place;
use crate::audit::SinkParseError;
use crate::service_definition::RawDefinition;
use agent_ca::settings::name_of;
use agent_state::ConfigEntry;
use agent_types::duration::GoDuration;

/// Merges a later source into an earlier one: scalars are replaced, lists appended, maps and blocks merged key by key.
pub(crate) trait Merge {
    fn overlay(&mut self, later: Self);

    /// Lists the keys at and below `path`, each with whether it is set.
    fn list_keys(&self, path: &str, found: &mut Vec<(String, bool)>);
}

impl<T> Merge for Option<T> {
    fn overlay(&mut self, later: Self) {
        if later.is_some() {
            *self = later;
        }
    }

    fn list_keys(&self, path: &str, found: &mut Vec<(String, bool)>) {
        found.push((path.to_owned(), self.is_some()));
    }
}

impl<T> Merge for Vec<T> {
    fn overlay(&mut self, later: Self) {
        self.extend(later);
    }

    fn list_keys(&self, path: &str, found: &mut Vec<(String, bool)>) {
        found.push((path.to_owned(), !self.is_empty()));
    }
}

impl<T> Merge for BTreeMap<String, T> {
    fn overlay(&mut self, later: Self) {
        self.extend(later);
    }

    fn list_keys(&self, path: &str, found: &mut Vec<(String, bool)>) {
        found.push((path.to_owned(), !self.is_empty()));
    }
}

/// Declares the layer structs and generates their deserialization and merging, so that neither can miss a field.
macro_rules! layers {
    ($($name:ident { $($(#[$note:meta])* $field:ident: $kind:ty,)* })*) => {$(
        #[derive(Debug, Clone, Default, PartialEq, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        #[allow(missing_docs, reason = "`keys/table.rs` describes the keys")]
        pub struct $name {
            $($(#[$note])* pub $field: $kind,)*
        }

        impl Merge for $name {
            fn overlay(&mut self, later: Self) {
                $(self.$field.overlay(later.$field);)*
            }

            fn list_keys(&self, path: &str, found: &mut Vec<(String, bool)>) {
                let below = match path {
                    "" => String::new(),
                    path => format!("{path}."),
                };
                $(self.$field.list_keys(&format!("{below}{}", stringify!($field)), found);)*
            }
        }
    )*};
}

layers! {
    Layer {
        acl: AclLayer,
        addresses: AddressesLayer,
        advertise_addr: Option<String>,
        advertise_addr_wan: Option<String>,
        alt_domain: Option<String>,
        audit: AuditLayer,
        auto_encrypt: AutoEncryptLayer,
        auto_reload_config: Option<bool>,
        autopilot: AutopilotLayer,
        bind_addr: Option<String>,
        bootstrap: Option<bool>,
        bootstrap_expect: Option<Number>,
        check: Vec<CheckDefinition>,
        check_output_max_size: Option<Number>,
        check_update_interval: Option<GoDuration>,
        checks: Vec<CheckDefinition>,
        client_addr: Option<String>,
        // Config entries are parsed separately, because each kind of entry has its own fields.
        #[serde(skip)]
        config_entries: Vec<ConfigEntry>,
        connect: ConnectLayer,
        data_dir: Option<String>,
        datacenter: Option<String>,
        default_intention_policy: Option<String>,
        default_query_time: Option<GoDuration>,
        disable_coordinates: Option<bool>,
        enable_agent_tls_for_checks: Option<bool>,
        enable_central_service_config: Option<bool>,
        disable_keyring_file: Option<bool>,
        disable_kv_key_validation: Option<bool>,
        disable_remote_exec: Option<bool>,
        // `dev` can only be set as a flag. In a file it is an unknown key.
        #[serde(skip)]
        dev: Option<bool>,
        dns_config: DnsLayer,
        discard_check_output: Option<bool>,
        discovery_max_stale: Option<GoDuration>,
        domain: Option<String>,
        enable_debug: Option<bool>,
        encrypt: Option<String>,
        encrypt_verify_incoming: Option<bool>,
        history: HistoryLayer,
        encrypt_verify_outgoing: Option<bool>,
        enable_local_script_checks: Option<bool>,
        enable_script_checks: Option<bool>,
        gossip_lan: GossipLayer,
        gossip_wan: GossipLayer,
        http_config: HttpLayer,
        join_before_bootstrap: Option<bool>,
        leave_on_terminate: Option<bool>,
        limits: LimitsLayer,
        log_file: Option<String>,
        log_json: Option<bool>,
        enable_syslog: Option<bool>,
        syslog_facility: Option<String>,
        log_level: Option<String>,
        log_rotate_bytes: Option<Number>,
        log_rotate_duration: Option<GoDuration>,
        log_rotate_max_files: Option<Number>,
        max_query_time: Option<GoDuration>,
        node_id: Option<String>,
        node_meta: BTreeMap<String, String>,
        node_name: Option<String>,
        performance: PerformanceLayer,
        pid_file: Option<String>,
        ports: PortsLayer,
        primary_datacenter: Option<String>,
        quorum_recovery: QuorumRecoveryLayer,
        raft_clone: RaftCloneLayer,
        raft_self_heal: Option<bool>,
        raft_set_aside: RaftSetAsideLayer,
        raft_snapshot_threshold: Option<Number>,
        raft_trailing_logs: Option<Number>,
        reconnect_timeout: Option<GoDuration>,
        reconnect_timeout_wan: Option<GoDuration>,
        recursors: Vec<String>,
        rejoin_after_leave: Option<bool>,
        retry_interval: Option<GoDuration>,
        retry_interval_wan: Option<GoDuration>,
        retry_join: Vec<String>,
        retry_join_wan: Vec<String>,
        retry_max: Option<Number>,
        retry_max_wan: Option<Number>,
        serf_lan: Option<String>,
        serf_lan_allowed_cidrs: Vec<String>,
        serf_wan: Option<String>,
        serf_wan_allowed_cidrs: Vec<String>,
        server: Option<bool>,
        server_name: Option<String>,
        service: Vec<ServiceDefinition>,
        services: Vec<ServiceDefinition>,
        session_ttl_min: Option<GoDuration>,
        skip_leave_on_interrupt: Option<bool>,
        telemetry: TelemetryLayer,
        tagged_addresses: BTreeMap<String, String>,
        translate_wan_addrs: Option<bool>,
        tls: TlsLayer,
        ui_config: UiLayer,
        unix_sockets: UnixSocketsLayer,
        watches: Vec<WatchLayer>,
    }
    AclLayer {
        default_policy: Option<String>,
        down_policy: Option<String>,
        enable_insecure_jwks: Option<bool>,
        enable_key_list_policy: Option<bool>,
        enable_token_persistence: Option<bool>,
        enable_token_replication: Option<bool>,
        enabled: Option<bool>,
        policy_ttl: Option<GoDuration>,
        role_ttl: Option<GoDuration>,
        token_ttl: Option<GoDuration>,
        tokens: AclTokensLayer,
    }
    AclTokensLayer {
        agent: Option<String>,
        agent_recovery: Option<String>,
        config_file_service_registration: Option<String>,
        default: Option<String>,
        dns: Option<String>,
        initial_management: Option<String>,
        replication: Option<String>,
    }
    AddressesLayer {
        dns: Option<String>,
        grpc: Option<String>,
        grpc_tls: Option<String>,
        http: Option<String>,
        https: Option<String>,
    }
    AuditLayer {
        enabled: Option<bool>,
        // Each sink block with its label: the parsed settings, or the parse error. See `audit::extract`.
        #[serde(skip)]
        sink: Vec<(String, Result<AuditSinkLayer, SinkParseError>)>,
    }
    AuditSinkLayer {
        delivery_guarantee: Option<String>,
        format: Option<String>,
        #[serde(rename = "type")]
        kind: Option<String>,
        mode: Option<String>,
        path: Option<String>,
        rotate_bytes: Option<Number>,
        rotate_duration: Option<GoDuration>,
        rotate_max_files: Option<Number>,
    }
    AutoEncryptLayer {
        allow_tls: Option<bool>,
        dns_san: Vec<String>,
        ip_san: Vec<String>,
        tls: Option<bool>,
    }
    AutopilotLayer {
        cleanup_dead_servers: Option<bool>,
        last_contact_threshold: Option<GoDuration>,
        max_trailing_logs: Option<Number>,
        min_quorum: Option<Number>,
        server_stabilization_time: Option<GoDuration>,
    }
    ConnectLayer {
        ca_config: CaSettings,
        ca_provider: Option<String>,
        enabled: Option<bool>,
    }
    DnsLayer {
        a_record_limit: Option<Number>,
        allow_stale: Option<bool>,
        cache_max_age: Option<GoDuration>,
        disable_compression: Option<bool>,
        enable_additional_node_meta_txt: Option<bool>,
        enable_truncate: Option<bool>,
        max_stale: Option<GoDuration>,
        node_ttl: Option<GoDuration>,
        only_passing: Option<bool>,
        recursor_strategy: Option<String>,
        recursor_timeout: Option<GoDuration>,
        service_ttl: BTreeMap<String, GoDuration>,
        soa: SoaLayer,
        udp_answer_limit: Option<Number>,
        use_cache: Option<bool>,
    }
    TelemetryLayer {
        disable_hostname: Option<bool>,
        dogstatsd_addr: Option<String>,
        dogstatsd_tags: Vec<String>,
        filter_default: Option<bool>,
        metrics_prefix: Option<String>,
        prefix_filter: Vec<String>,
        prometheus_retention_time: Option<GoDuration>,
        statsd_address: Option<String>,
        statsite_address: Option<String>,
    }
    QuorumRecoveryLayer {
        cluster_id: Option<String>,
        last_log_index: Option<Number>,
        last_log_term: Option<Number>,
        raft_id: Option<String>,
    }
    RaftCloneLayer {
        cluster_id: Option<String>,
        node_name: Option<String>,
        owner: Option<String>,
    }
    RaftSetAsideLayer {
        node_name: Option<String>,
        token: Option<String>,
    }
    SoaLayer {
        expire: Option<Number>,
        min_ttl: Option<Number>,
        refresh: Option<Number>,
        retry: Option<Number>,
    }
    GossipLayer {
        gossip_interval: Option<GoDuration>,
        probe_interval: Option<GoDuration>,
        probe_timeout: Option<GoDuration>,
        suspicion_mult: Option<Number>,
    }
    HistoryLayer {
        enabled: Option<bool>,
        exclude_prefixes: Vec<String>,
        max_age: Option<GoDuration>,
        max_size: Option<String>,
    }
    HttpLayer {
        allow_write_http_from: Vec<String>,
        allowed_hosts: Vec<String>,
        block_endpoints: Vec<String>,
        max_header_bytes: Option<Number>,
        response_headers: BTreeMap<String, String>,
        use_cache: Option<bool>,
    }
    UnixSocketsLayer {
        group: Option<String>,
        mode: Option<String>,
        user: Option<String>,
    }
    LimitsLayer {
        http_max_conns_per_client: Option<Number>,
        http_max_request_body_size: Option<Number>,
        https_handshake_timeout: Option<GoDuration>,
        kv_max_value_size: Option<Number>,
        request_limits: RequestLimitsLayer,
        rpc_handshake_timeout: Option<GoDuration>,
        rpc_max_burst: Option<Number>,
        rpc_max_conns_per_client: Option<Number>,
        rpc_rate: Option<Rate>,
        state_quota: Option<String>,
        txn_max_req_len: Option<Number>,
    }
    RequestLimitsLayer {
        mode: Option<String>,
        read_rate: Option<Rate>,
        write_rate: Option<Rate>,
    }
    PerformanceLayer {
        grpc_keepalive_interval: Option<GoDuration>,
        grpc_keepalive_timeout: Option<GoDuration>,
        leave_drain_time: Option<GoDuration>,
        raft_multiplier: Option<Number>,
        request_threads: Option<Number>,
        rpc_hold_timeout: Option<GoDuration>,
    }
    PortsLayer {
        dns: Option<Number>,
        expose_max_port: Option<Number>,
        expose_min_port: Option<Number>,
        grpc: Option<Number>,
        grpc_tls: Option<Number>,
        http: Option<Number>,
        https: Option<Number>,
        serf_lan: Option<Number>,
        serf_wan: Option<Number>,
        server: Option<Number>,
        sidecar_max_port: Option<Number>,
        sidecar_min_port: Option<Number>,
    }
    TlsLayer {
        defaults: TlsInterfaceLayer,
        grpc: TlsInterfaceLayer,
        https: TlsInterfaceLayer,
        internal_rpc: TlsInterfaceLayer,
    }
    TlsInterfaceLayer {
        ca_file: Option<String>,
        ca_path: Option<String>,
        cert_file: Option<String>,
        key_file: Option<String>,
        tls_cipher_suites: Option<String>,
        tls_min_version: Option<String>,
        use_auto_cert: Option<bool>,
        verify_incoming: Option<bool>,
        verify_outgoing: Option<bool>,
        verify_server_hostname: Option<bool>,
    }
    UiLayer {
        content_path: Option<String>,
        dashboard_url_templates: BTreeMap<String, String>,
        dir: Option<String>,
        enabled: Option<bool>,
    }
    WatchLayer {
        args: Vec<String>,
        datacenter: Option<String>,
        filter: Option<String>,
        handler: Option<String>,
        handler_type: Option<String>,
        http_handler_config: HttpHandlerLayer,
        key: Option<String>,
        #[serde(rename = "type")]
        kind: Option<String>,
        name: Option<String>,
        passingonly: Option<bool>,
        prefix: Option<String>,
        service: Option<String>,
        service_id: Option<String>,
        stale: Option<bool>,
        state: Option<String>,
        tag: Vec<String>,
        token: Option<String>,
    }
    HttpHandlerLayer {
        header: BTreeMap<String, Vec<String>>,
        method: Option<String>,
        path: Option<String>,
        timeout: Option<GoDuration>,
        tls_skip_verify: Option<bool>,
    }
}

/// CA settings under Consul's canonical names, regardless of their spelling in the file.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CaSettings(pub serde_json::Map<String, Value>);

impl<'de> Deserialize<'de> for CaSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let settings = BTreeMap::<String, Value>::deserialize(deserializer)?;
        let named = settings
            .into_iter()
            .map(|(key, value)| (name_of(&key).to_owned(), value));
        Ok(Self(named.collect()))
    }
}

impl Merge for CaSettings {
    fn overlay(&mut self, later: Self) {
        self.0.extend(later.0);
    }

    fn list_keys(&self, path: &str, found: &mut Vec<(String, bool)>) {
        found.push((path.to_owned(), !self.0.is_empty()));
    }
}

/// A service definition.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceDefinition {
    /// The definition as it is written.
    pub raw: RawDefinition,
    /// Position in the file; set once the whole file has been parsed.
    pub place: Option<Place>,
}

impl<'de> Deserialize<'de> for ServiceDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let name = name(&value);
        let raw = RawDefinition::service_in_file(value);
        let raw = raw.map_err(|error| D::Error::custom(format!("{name}{error}")))?;
        Ok(Self { raw, place: None })
    }
}

/// A check definition.
#[derive(Debug, Clone, PartialEq)]
pub struct CheckDefinition {
    /// The definition as it is written.
    pub raw: RawDefinition,
    /// Position in the file; set once the whole file has been parsed.
    pub place: Option<Place>,
}

impl<'de> Deserialize<'de> for CheckDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let name = name(&value);
        let raw = RawDefinition::check_in_file(value);
        let raw = raw.map_err(|error| D::Error::custom(format!("{name}{error}")))?;
        Ok(Self { raw, place: None })
    }
}

/// The name of a definition as a prefix for error messages; empty if it has no name.
fn name(definition: &Value) -> String {
    let fields = definition.as_object().into_iter().flatten();
    let mut names = fields.filter(|(key, _)| key.eq_ignore_ascii_case("name"));
    let name = names.next().and_then(|(_, name)| name.as_str());
    name.map_or_else(String::new, |name| format!("{name:?}: "))
}

/// An integer from the configuration. Its range is checked later, by the validation of each setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Number(pub i64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Whole;
        impl Visitor<'_> for Whole {
            type Value = Number;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a whole number")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Number, E> {
                Ok(Number(number))
            }
        }
        deserializer.deserialize_i64(Whole)
    }
}

/// An integer or decimal number from the configuration.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rate(pub f64);

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;
        impl Visitor<'_> for Any {
            type Value = Rate;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Rate, E> {
                Ok(Rate(number as f64))
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Rate, E> {
                Ok(Rate(number))
            }
        }
        deserializer.deserialize_f64(Any)
    }
}
