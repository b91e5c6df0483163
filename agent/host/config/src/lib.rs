//! Settings: flags and files, merged into one [`Config`]. Pure, except for [`files`] and [`machine`], which read the
//! system.
//!
//! Precedence, lowest first: defaults, files in the order of the command line (a directory's files in lexical order),
//! flags, `-hcl` fragments. A later scalar replaces an earlier one, lists are appended, blocks are merged key by key.
//! Spellings, defaults and error texts are Consul's. The `keys` module defines how each key is handled.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use uuid::Uuid;

use crate::service_definition::RawDefinition;
use agent_acl::DefaultPolicy;
use agent_metrics as metrics;
use agent_state::ConfigEntry;
use agent_types::cidr::IpNet;

mod acl;
mod audit;
mod auto_encrypt;
mod build;
mod connect;
pub mod discovery;
mod dns;
mod encrypt;
mod entries;
mod fallbacks;
pub mod files;
mod gossip;
mod grpc;
mod http;
pub mod keys;
pub mod layer;
mod log;
pub mod machine;
mod names;
mod options;
mod places;
mod raft;
mod rates;
mod reload;
pub mod service_definition;
mod services;
pub mod sockaddr;
mod state;
mod telemetry;
mod templates;
pub mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod ui;
mod wan;
pub mod watch;
mod watches;

pub use acl::{Acl, AclReplication, DownPolicy, Tokens};
pub use audit::AuditSink;
pub use auto_encrypt::AutoEncrypt;
pub use build::{FlagSettings, Loaded, load};
pub use connect::Connect;
pub use dns::{Dns, Soa};
pub use encrypt::GossipEncryption;
pub use files::{Format, SourceFile};
pub use gossip::GossipTimes;
pub use grpc::Grpc;
pub use log::LogRotation;
pub use machine::Machine;
pub use options::Options;
pub use rates::{CallLimit, Rates, RequestLimits, RequestMode};
pub use reload::Diff;
pub use state::{Quota, StateLimits};
pub use tls::{Tls, TlsInterface, TlsVersion};
pub use ui::UiConfig;
pub use wan::Wan;
pub use watches::{HttpHandler, Watch, WatchHandler};

/// The validated configuration of an agent.
///
/// Each field's comment names its configuration key and flag, unless they are spelled like the field.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Whether this agent is a server, which takes part in Raft and holds the state, or a client. Key and flag
    /// `server`. Default false.
    pub server: bool,
    /// Whether, and how, this server may form a new cluster. Keys `bootstrap` and `bootstrap_expect`. Default never.
    pub bootstrap: Bootstrap,
    /// Development mode (only the flag `-dev`): a single server on loopback with a temporary data directory. Default
    /// false.
    pub dev: bool,
    /// Name of this node, unique in the cluster, case-insensitive. Key `node_name`, flag `-node`. Default: the host's
    /// name.
    pub node_name: String,
    /// Node id. Default none: read from `DATA/node-id`, generated there at the first start.
    pub node_id: Option<Uuid>,
    /// User-defined metadata of this node, at most 64 pairs. Keys have up to 128 characters from `A-Z a-z 0-9 _ -`, and values up
    /// to 512 characters. Key `node_meta`, flag `-node-meta key:value`. Default none.
    pub node_meta: BTreeMap<String, String>,
    /// Datacenter: lower-case letters, digits, `-` and `_`. Members of other datacenters are rejected. Default `dc1`.
    pub datacenter: String,
    /// Domain of DNS names, with a final dot. Default `consul.`. Also flag `-domain`.
    pub domain: String,
    /// Directory for all persistent data. Key `data_dir`. Required, except with `-dev`.
    pub data_dir: PathBuf,
    /// Whether `data_dir` is temporary, and removed when the process ends (`-dev` without `-data-dir`).
    pub data_dir_is_temporary: bool,
    /// Bind address of the servers' RPC and, unless `serf_lan_bind` differs, of gossip. Key `bind_addr`, flag `-bind`.
    /// Default 0.0.0.0.
    pub bind_addr: IpAddr,
    /// Bind address of gossip. Key `serf_lan`, flag `-serf-lan-bind`. Default `bind_addr`.
    pub serf_lan_bind: IpAddr,
    /// Address advertised to other agents. Key `advertise_addr`, flag `-advertise`. Default: `bind_addr`. If that is 0.0.0.0, the
    /// default is the machine's only private IPv4 address, or its only IPv6 address if it has no IPv4 address.
    pub advertise_addr: IpAddr,
    /// Listen addresses of the HTTP API. Keys `client_addr` (several separated by spaces), `addresses.http`,
    /// `ports.http`. Default 127.0.0.1:8500; empty if the port is -1.
    pub http: Vec<HttpAddress>,
    /// Settings of the HTTP API. Block `http_config`.
    pub http_config: HttpConfig,
    /// Owner and mode of the Unix sockets of the HTTP API and of gRPC.
    pub unix_sockets: UnixSockets,
    /// Whether `/debug/pprof/` is served. Default false.
    pub enable_debug: bool,
    /// Listen addresses of the HTTPS API. Keys `client_addr`, `addresses.https`, `ports.https`. Default none, because
    /// the port is -1. Needs a certificate in `tls`.
    pub https: Vec<HttpAddress>,
    /// Settings of the gRPC server.
    pub grpc: Grpc,
    /// TLS settings. Reloadable.
    pub tls: Tls,
    /// Automatic certificates for client agents.
    pub auto_encrypt: AutoEncrypt,
    /// Settings of the DNS server.
    pub dns: Dns,
    /// Port numbers.
    pub ports: Ports,
    /// First and last port on which proxies expose health checks. Keys `ports.expose_min_port` and
    /// `ports.expose_max_port`. 1 to 65535 each; 0 or less (`None`) disables the assignment. Default 21500 to 21755.
    pub expose_ports: Option<(u16, u16)>,
    /// Addresses to join at start, retried until one succeeds. Each entry is `HOST` or `HOST:PORT` (with an IPv6 address in
    /// brackets), or the arguments of an auto-join provider, which may contain secrets. Default none.
    pub retry_join: Vec<String>,
    /// Pause between two attempts of `retry_join`; the first pauses are shorter unless `retry_max` is set. At least 1 ms. Default 30s.
    pub retry_interval: Duration,
    /// Number of failed `retry_join` attempts after which the agent exits with code 1; 0 means unlimited. Default 0.
    pub retry_max: u32,
    /// Whether the agent contacts known members at start even after a graceful leave. Flag `-rejoin`. Default false.
    pub rejoin_after_leave: bool,
    /// Whether this node neither measures nor sends network coordinates. Default false.
    pub disable_coordinates: bool,
    /// Whether the agent reloads when its configuration files or TLS files change. Default false.
    pub auto_reload_config: bool,
    /// Whether `/v1/agent/service/ID` merges `proxy-defaults` and `service-defaults` into proxies. Default true.
    pub enable_central_service_config: bool,
    /// Whether to allow the KV key names that Consul rejects since version 1.22. Default true.
    ///
    /// Consul's default is false. It is true here, so that existing keys stay usable (`docs/operate/configuration.md`).
    pub disable_kv_key_validation: bool,
    /// Whether remote commands (`exec`) are disabled. If they are enabled, anyone who may write keys and fire events can run any
    /// command on this machine. Default true.
    pub disable_remote_exec: bool,
    /// Whether `-bootstrap` forms a cluster only after one of the join addresses has responded. Set by `-join`. Default false.
    pub join_before_bootstrap: bool,
    /// Whether SIGTERM triggers a graceful leave. Default true on clients, false on servers. Reloadable.
    pub leave_on_terminate: bool,
    /// Whether SIGINT stops the agent without a graceful leave. Reloadable. Default false on clients, true on servers.
    ///
    /// Unlike in Consul, the default is false on a server with `-bootstrap`, because the manual bootstrap ends with its leave.
    pub skip_leave_on_interrupt: bool,
    /// How long a leaving server continues to answer requests of other nodes. Key `performance.leave_drain_time`.
    /// Default 5s.
    pub leave_drain_time: Duration,
    /// How long a request waits for a leader before it fails. Key `performance.rpc_hold_timeout`. Default 7s.
    pub rpc_hold_timeout: Duration,
    /// Multiplier for Raft's timeouts, 1 (fastest) to 10. Key `performance.raft_multiplier`. Default 5, with `-dev` 1.
    pub raft_multiplier: u32,
    /// Maximum number of threads for requests, up to 1024. Key `performance.request_threads`, not in Consul. Default 0: one for
    /// each core available to the process.
    pub request_threads: usize,
    /// Raft snapshots and log retention.
    pub raft: RaftSettings,
    /// Allows one server to continue alone after the loss of a quorum. Block `quorum_recovery`, not in Consul; the
    /// operator writes it.
    pub quorum_recovery: Option<QuorumRecovery>,
    /// Moves the `raft/` directory of one server aside before it starts. Block `raft_set_aside`, not in Consul; the
    /// operator writes it.
    pub raft_set_aside: Option<RaftSetAside>,
    /// Converts data copied from another cluster into the data of a new cluster before the server starts. Block `raft_clone`, not
    /// in Consul; the operator writes it.
    pub raft_clone: Option<RaftClone>,
    /// How the leader manages the set of servers. Block `autopilot`.
    pub autopilot: Autopilot,
    /// Access control. Block `acl`.
    pub acl: Acl,
    /// Encryption of gossip.
    pub encryption: GossipEncryption,
    /// The CA of the service mesh. Block `connect`.
    pub connect: Connect,
    /// Whether services may connect when no intention matches; see [`Config::intentions_allow_by_default`]. Default none.
    pub default_intention_policy: Option<DefaultPolicy>,
    /// Timing of gossip. Block `gossip_lan`.
    pub gossip_lan: GossipTimes,
    /// Networks from which members of the LAN pool are accepted. Default: private networks, and all with a gossip key or
    /// verified TLS.
    pub serf_lan_allowed_cidrs: Vec<IpNet>,
    /// How long a failed member is kept before it is removed. At least 8h. Default 72h.
    pub reconnect_timeout: Duration,
    /// Duration of a blocking query without `wait`. At most `max_query_time`. Default 300s.
    pub default_query_time: Duration,
    /// Maximum `wait` of a blocking query; a longer one is reduced to this. Default 600s.
    pub max_query_time: Duration,
    /// Maximum staleness of `/v1/catalog` and `/v1/health` responses to requests that set no consistency mode. With 0, such
    /// requests are not stale reads. Key `discovery_max_stale`. Default 0s.
    pub discovery_max_stale: Duration,
    /// Minimum TTL of a session. Default 10s.
    pub session_ttl_min: Duration,
    /// Limits for clients of the HTTP API and for connections of other agents. Block `limits`.
    pub limits: Limits,
    /// Rate limits for incoming and outgoing requests. Reloadable.
    pub rates: Rates,
    /// Names, filter and sinks of metrics. Block `telemetry`.
    pub telemetry: metrics::Settings,
    /// Log output.
    pub log: LogSettings,
    /// The size quota of the state, and the history settings.
    pub state: StateLimits,
    /// Files of the audit log; none if it is disabled, which is the default. Block `audit`.
    pub audit: Vec<AuditSink>,
    /// File that contains the process id while the agent runs. Default none.
    pub pid_file: Option<PathBuf>,
    /// Additional tagged addresses. `lan`, `lan_ipv4` and so on are derived from `advertise_addr`. Default none.
    pub tagged_addresses: BTreeMap<String, String>,
    /// Services of this agent. Keys `service` and `services`. Reloadable. Default none.
    pub services: Vec<RawDefinition>,
    /// Checks outside service definitions. Keys `check` and `checks`. Reloadable. Default none.
    pub checks: Vec<RawDefinition>,
    /// Config entries that the leader writes unless an entry with the same kind and name exists. Servers only. Key
    /// `config_entries.bootstrap`; field names may be in CamelCase or snake_case. Default none.
    pub config_entries: Vec<ConfigEntry>,
    /// Settings that apply to all checks.
    pub check_settings: CheckSettings,
    /// The WAN pool, which connects the servers of all datacenters.
    pub wan: Wan,
    /// The primary datacenter: config entries are written there and replicated to the others, and all datacenters use its CA
    /// roots. Default: this datacenter.
    pub primary_datacenter: String,
    /// Whether answers about nodes in other datacenters contain their `wan` address if they have one. Default false.
    pub translate_wan_addrs: bool,
    /// Watches, which run a handler when data in the cluster changes. Reloadable. Default none.
    pub watches: Vec<Watch>,
    /// The web interface.
    pub ui_config: UiConfig,
}

/// Settings that apply to all checks. Top-level keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckSettings {
    /// Maximum length of a check's output, in bytes. Key and flag `check_output_max_size`. At least 1. Default 4096.
    pub output_max_size: usize,
    /// How long the agent may delay writing a check's new output to the catalog while the check's status is unchanged. Key
    /// `check_update_interval`. 0 writes immediately. Default 5m.
    pub update_interval: Duration,
    /// Whether outputs are discarded. Key `discard_check_output`. Default false.
    pub discard_output: bool,
    /// Whether script checks are allowed, including those registered through the API. Anyone with access to the API can then run
    /// any command. Default false.
    pub enable_script_checks: bool,
    /// Whether script checks from configuration files are allowed. Default false.
    pub enable_local_script_checks: bool,
}

/// Whether and how a server may form a new cluster. A server whose data directory contains Raft state never bootstraps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bootstrap {
    /// The server waits to join an existing cluster.
    Never,
    /// The server bootstraps immediately and alone (`-bootstrap`). At most one server of a cluster may ever do this.
    Alone,
    /// The cluster forms once this many servers with the same `-bootstrap-expect` value have found each other. At least 2.
    Expect(NonZeroU32),
}

/// Port numbers. Key block `ports`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// Servers' RPC (Raft and forwarded requests). Flag `-server-port`. 1 to 65535. Default 8300.
    pub server: u16,
    /// Gossip, UDP and TCP. Flag `-serf-lan-port`. 1 to 65535. Default 8301.
    pub serf_lan: u16,
    /// Gossip in the WAN pool, UDP and TCP. Flag `-serf-wan-port`. -1 (`None`) disables it. Default 8302.
    pub serf_wan: Option<u16>,
    /// HTTP API. Flag `-http-port`. -1 (`None`) disables it. Default 8500.
    pub http: Option<u16>,
    /// HTTPS API. Flag `-https-port`. Default -1 (`None`): disabled.
    pub https: Option<u16>,
    /// gRPC without TLS. Flag `-grpc-port`. Default -1 (`None`): disabled. With `-dev` 8502, unless `http` is set.
    pub grpc: Option<u16>,
    /// gRPC with TLS. Flag `-grpc-tls-port`. Default -1 (`None`): disabled.
    pub grpc_tls: Option<u16>,
    /// DNS, UDP and TCP. Flag `-dns-port`. -1 (`None`) disables it. Default 8600.
    pub dns: Option<u16>,
    /// First and last port for sidecars without a configured port. Keys `sidecar_min_port` and `sidecar_max_port`. 1 to
    /// 65535 each; 0 or less (`None`) disables the assignment. Default 21000 to 21255.
    pub sidecar: Option<(u16, u16)>,
}

/// A listen address of the HTTP API or of gRPC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HttpAddress {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A Unix socket, written `unix://PATH`.
    Unix(PathBuf),
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HttpAddress::Tcp(address) => address.fmt(f),
            HttpAddress::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Owner and mode of Unix sockets. Key block `unix_sockets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixSockets {
    /// Name or ID of the owner. Default the agent's user.
    pub user: Option<String>,
    /// Name or ID of the group. Default the agent's group.
    pub group: Option<String>,
    /// Permission bits, written in octal. Default 0600, or 0660 if `group` is set.
    pub mode: u32,
}

/// Settings of the HTTP API. Key block `http_config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpConfig {
    /// Networks that may send writes; empty for all. Flag `-allow-write-http-from`. Default all.
    pub allow_write_http_from: Vec<IpNet>,
    /// Public host names under which browsers may use the API without HTTPS. `*.example.com` matches every name below that
    /// domain. Default none.
    pub allowed_hosts: Vec<String>,
    /// Path prefixes that are answered with 403. Default none.
    pub block_endpoints: Vec<String>,
    /// Maximum size of a request's headers, in bytes: the key `max_header_bytes` plus 4096, as in Go's HTTP server. At most 1
    /// MiB. Default 64 KiB.
    pub header_bytes_max: usize,
    /// Headers that are added to every response that does not already have them. Default none.
    pub response_headers: BTreeMap<String, String>,
    /// Whether `?cached` has an effect. Default true.
    pub use_cache: bool,
}

/// Raft snapshots and log retention. Top-level keys `raft_*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftSettings {
    /// A snapshot is taken after this many entries have been committed since the last one, or earlier if the entries are large.
    /// Key `raft_snapshot_threshold`. At least 1. Default 16384.
    pub snapshot_threshold: u64,
    /// Log entries kept after a snapshot, so that a slow follower does not need the whole snapshot. Key
    /// `raft_trailing_logs`. At least 1. Default 10240.
    pub trailing_logs: u64,
    /// Whether `raft_trailing_logs` is set explicitly. If so, that many entries are kept regardless of their total size.
    pub trailing_logs_set: bool,
    /// Whether a server that finds damaged data at startup moves it aside and rejoins, provided that a leader can commit without
    /// this server. Key `raft_self_heal`, not in Consul. Default true.
    pub self_heal: bool,
}

/// Allows one server to continue alone after a loss of quorum. The block identifies that server's exact Raft log by `cluster_id`,
/// `raft_id`, `last_log_term` and `last_log_index`, as `info` shows them. All four are required. A server with any other log
/// ignores the block. The matching server also ignores it once it has been leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumRecovery {
    /// Cluster id in the `raft/` directory.
    pub cluster_id: Uuid,
    /// Raft id in the `raft/` directory. Configuration files give it as a string, because JSON numbers are not precise enough.
    pub raft_id: u64,
    /// Term of the last log entry.
    pub last_log_term: u64,
    /// Index of the last log entry. At least 1.
    pub last_log_index: u64,
}

/// Runs the equivalent of `agent clone` on the server pods of one ConsulCluster. Data that already belongs to the new cluster is
/// not changed, so the clone happens only once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftClone {
    /// `NAMESPACE/NAME` of the ConsulCluster. All other agents ignore the block.
    pub owner: String,
    /// Id of the new cluster.
    pub cluster_id: Uuid,
    /// Node name of the server that keeps its data and becomes the only voter.
    pub node_name: String,
}

/// Makes one server move its `raft/` directory aside, once for each value of `token`. The token becomes part of the moved
/// directory's name, so the server can tell that it has already done the move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftSetAside {
    /// Node name of the server. All others ignore the block.
    pub node_name: String,
    /// Suffix of the moved directory's name: 1 to 64 characters from `A-Z a-z 0-9 . _ -`.
    pub token: String,
}

/// Initial autopilot settings: how the leader manages the set of servers. The first leader of a cluster writes them into the
/// replicated state; after that, change them with `operator autopilot set-config`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Autopilot {
    /// Whether failed servers are removed once they are replaced and a quorum remains. Default true.
    pub cleanup_dead_servers: bool,
    /// A server is unhealthy if its last contact with the leader is older than this. Default 200ms.
    pub last_contact_threshold: Duration,
    /// A server is unhealthy if it lags behind the leader by more than this many entries. Default 250.
    pub max_trailing_logs: u64,
    /// Minimum number of servers: dead servers are not removed if fewer would remain. Default 0.
    pub min_quorum: u32,
    /// How long a new server must be healthy before it becomes a voter. Default 0s.
    ///
    /// Consul's default is 10s. Here a server votes as soon as it has caught up and is alive (`docs/operate/configuration.md`).
    pub server_stabilization_time: Duration,
}

/// Limits for clients of the HTTP API and for connections of other agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of open HTTP connections from one IP address; further ones get a 429. 0 means unlimited. Default 200.
    pub http_max_conns_per_client: u32,
    /// Maximum number of open connections to the server port from one IP address; further ones are closed. 0 means unlimited.
    /// Default 100.
    pub rpc_max_conns_per_client: u32,
    /// Time limit for a new connection to the server port to complete the TLS handshake and identify its protocol.
    /// Default 5s.
    pub rpc_handshake_timeout: Duration,
    /// Maximum size of a KV value, in bytes. 1 to 16777216. Default 524288.
    pub kv_max_value_size: usize,
    /// Maximum size of a transaction's body, in bytes. If `kv_max_value_size` is larger, that limit applies instead. 1 to
    /// 16777216. Default 524288.
    pub txn_max_req_len: usize,
    /// Maximum size of the body of any other request, in bytes. 1 to 16777216. Default 524288, or `kv_max_value_size` if
    /// that is more.
    pub http_max_request_body_size: usize,
}

/// Log output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSettings {
    /// Minimum level of the lines that are written: `TRACE DEBUG INFO WARN ERROR`. Key `log_level`. Reloadable.
    /// Default INFO, with `-dev` DEBUG.
    pub level: tracing::Level,
    /// Whether lines are JSON objects. Key `log_json`. Default false.
    pub json: bool,
    /// File to which all lines are appended as well, reopened on SIGHUP. If the path ends in `/`, the file is
    /// `consul.log` there. Key `log_file`. Default none.
    pub file: Option<PathBuf>,
    /// Rotation of the file.
    pub rotation: LogRotation,
    /// Syslog facility number, if all lines are also sent to syslog. Keys `enable_syslog` and `syslog_facility`. Default none.
    pub syslog: Option<u8>,
}

impl Config {
    /// Whether services may connect when no intention matches: `default_intention_policy`, or else
    /// `acl.default_policy`.
    pub fn intentions_allow_by_default(&self) -> bool {
        let policy = self.default_intention_policy;
        policy.unwrap_or(self.acl.default_policy) == DefaultPolicy::Allow
    }

    /// Listen address of gossip.
    pub fn gossip_bind(&self) -> SocketAddr {
        SocketAddr::new(self.serf_lan_bind, self.ports.serf_lan)
    }

    /// Address at which other agents reach this node's gossip.
    pub fn gossip_advertise(&self) -> SocketAddr {
        SocketAddr::new(self.advertise_addr, self.ports.serf_lan)
    }

    /// Listen address of a server's RPC.
    pub fn rpc_bind(&self) -> SocketAddr {
        SocketAddr::new(self.bind_addr, self.ports.server)
    }

    /// Address at which other agents reach this server's RPC.
    pub fn rpc_advertise(&self) -> SocketAddr {
        SocketAddr::new(self.advertise_addr, self.ports.server)
    }
}

/// Why the configuration is invalid. The texts are printed unchanged.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory that cannot be read, or a file that is not text.
    #[error(transparent)]
    Text(#[from] agent_env::text_file::Error),
    /// A file without a known extension.
    #[error("{}: configuration files end in .json or .hcl; other names need -config-format", path.display())]
    UnknownFormat {
        /// The path as given.
        path: PathBuf,
    },
    /// A file with an error in its syntax, in a key or in the type of a value.
    #[error("{file}:{place}: {message}")]
    File {
        /// Name of the file.
        file: String,
        /// `LINE:COLUMN`, both from 1.
        place: String,
        /// Description of the error.
        message: String,
    },
    /// An unsupported setting that cannot be ignored, because the agent would be less safe than the user asked for.
    #[error("{setting} is not supported: {why}")]
    Refused {
        /// The key with its file and position, or the flag.
        setting: String,
        /// The protection that would be missing.
        why: &'static str,
    },
    /// A value out of range, or contradictory settings.
    #[error("{0}")]
    Invalid(String),
}

#[cfg(test)]
impl Error {
    /// The error message without the file position.
    fn message(&self) -> String {
        match self {
            Error::File { message, .. } => message.clone(),
            other => other.to_string(),
        }
    }
}
