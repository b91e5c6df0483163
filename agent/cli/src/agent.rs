//! `agent agent`: translates its flags into configuration settings.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::{Failure, flags};
use agent_config::keys::{Finding, FlagKind};
use agent_config::layer::{Layer, Number};
use agent_config::{FlagSettings, Options, keys};
use agent_types::duration::GoDuration;

/// Runs an agent as a server or a client until it leaves or is stopped. All flags except -config-*, -hcl, -dev and
/// -bootstrap-permit are also settings in configuration files; flags take precedence.
#[derive(Debug, Default, Args)]
pub(crate) struct Flags {
    /// Address that other agents use to reach this one [default: -bind]
    #[arg(long)]
    advertise: Option<String>,
    /// Address that servers in other datacenters use to reach this one [default: -advertise]
    #[arg(long)]
    advertise_wan: Option<String>,
    /// Network (CIDR) from which the HTTP API accepts writes, such as 10.0.0.0/8; may be repeated [default: all]
    #[arg(long)]
    allow_write_http_from: Vec<String>,
    /// Reload when configuration files or TLS files change
    #[arg(long)]
    auto_reload_config: Option<bool>,
    /// Address on which gossip and server RPC listen [default: 0.0.0.0]
    #[arg(long)]
    bind: Option<String>,
    /// Bootstrap a new cluster as its first server if there is no Raft data; set it on one server only
    #[arg(long)]
    bootstrap: Option<bool>,
    /// Ignore -bootstrap unless an environment variable has this value: NAME=VALUE
    #[arg(long)]
    bootstrap_permit: Option<String>,
    /// Bootstrap a new cluster when this number of servers with the same value have joined
    #[arg(long, allow_negative_numbers = true)]
    bootstrap_expect: Option<i64>,
    /// Maximum size of a stored check output in bytes [default: 4096]
    #[arg(long = "check_output_max_size")]
    check_output_max_size: Option<i64>,
    /// Addresses on which HTTP, HTTPS and DNS listen, separated by spaces [default: 127.0.0.1]
    #[arg(long)]
    client: Option<String>,
    /// Configuration file or directory of configuration files, also as -config-dir; may be repeated
    #[arg(long, alias = "config-dir")]
    config_file: Vec<PathBuf>,
    /// Format of all configuration files: json or hcl [default: by file extension]
    #[arg(long)]
    config_format: Option<String>,
    /// Directory for persistent data
    #[arg(long)]
    data_dir: Option<String>,
    /// Name of the datacenter [default: dc1]
    #[arg(long)]
    datacenter: Option<String>,
    /// Wait time of a blocking query without the wait parameter [default: 300s]
    #[arg(long)]
    default_query_time: Option<GoDuration>,
    /// Development mode: a single server on the loopback address, with a temporary data directory
    #[arg(long)]
    dev: Option<bool>,
    /// Do not store gossip encryption keys in the data directory
    #[arg(long)]
    disable_keyring_file: Option<bool>,
    /// Gossip encryption key: 16, 24 or 32 bytes in base64
    #[arg(long)]
    encrypt: Option<String>,
    /// Alternate DNS domain, in addition to -domain
    #[arg(long)]
    alt_domain: Option<String>,
    /// DNS port, UDP and TCP; -1 disables DNS [default: 8600]
    #[arg(long)]
    dns_port: Option<i64>,
    /// DNS domain of the cluster [default: consul.]
    #[arg(long)]
    domain: Option<String>,
    /// Enable script checks from configuration files
    #[arg(long)]
    enable_local_script_checks: Option<bool>,
    /// Enable script checks from configuration files and the HTTP API
    #[arg(long)]
    enable_script_checks: Option<bool>,
    /// Port of gRPC without TLS, for Envoy proxies; -1 disables it [default: -1, with -dev 8502]
    #[arg(long)]
    grpc_port: Option<i64>,
    /// Port of gRPC with TLS, which needs a certificate; -1 disables it [default: -1]
    #[arg(long)]
    grpc_tls_port: Option<i64>,
    /// Whether services may connect where no intention matches: allow or deny [default: the default policy of ACLs]
    #[arg(long)]
    default_intention_policy: Option<String>,
    /// Configuration in HCL, which overrides configuration files; may be repeated
    #[arg(long)]
    hcl: Vec<String>,
    /// Port of the HTTP API; -1 disables it [default: 8500]
    #[arg(long)]
    http_port: Option<i64>,
    /// Port of the HTTPS API, which needs a certificate; -1 disables it [default: -1]
    #[arg(long)]
    https_port: Option<i64>,
    /// Deprecated name of -retry-join
    #[arg(long)]
    join: Vec<String>,
    /// Deprecated name of -retry-join-wan
    #[arg(long)]
    join_wan: Vec<String>,
    /// File to write the log to, in addition to standard output
    #[arg(long)]
    log_file: Option<String>,
    /// Write the log as JSON
    #[arg(long)]
    log_json: Option<bool>,
    /// Also send the log to syslog
    #[arg(long)]
    syslog: Option<bool>,
    /// Minimum level of log messages: trace, debug, info, warn or error [default: info]
    #[arg(long)]
    log_level: Option<String>,
    /// Size in bytes at which the log file is rotated; 0 is unlimited [default: 0]
    #[arg(long)]
    log_rotate_bytes: Option<i64>,
    /// Age at which the log file is rotated [default: 24h if another -log-rotate flag is set]
    #[arg(long)]
    log_rotate_duration: Option<GoDuration>,
    /// Number of old log files to keep; 0 keeps all, -1 none [default: 0]
    #[arg(long, allow_negative_numbers = true)]
    log_rotate_max_files: Option<i64>,
    /// Maximum wait time of a blocking query [default: 600s]
    #[arg(long)]
    max_query_time: Option<GoDuration>,
    /// Name of this node [default: the host name]
    #[arg(long)]
    node: Option<String>,
    /// ID of this node, a UUID [default: generated at the first start]
    #[arg(long)]
    node_id: Option<String>,
    /// Metadata of this node: KEY:VALUE; may be repeated
    #[arg(long)]
    node_meta: Vec<String>,
    /// File to write the process ID to
    #[arg(long)]
    pid_file: Option<String>,
    /// Address of an upstream DNS server for names outside the cluster's domain; may be repeated
    #[arg(long)]
    recursor: Vec<String>,
    /// Rejoin the known members at startup even after a graceful leave
    #[arg(long)]
    rejoin: Option<bool>,
    /// Time between attempts of -retry-join [default: 30s]
    #[arg(long)]
    retry_interval: Option<GoDuration>,
    /// Time between attempts of -retry-join-wan [default: 30s]
    #[arg(long)]
    retry_interval_wan: Option<GoDuration>,
    /// Address of an agent to join at startup, with retries; may be repeated
    #[arg(long)]
    retry_join: Vec<String>,
    /// Address of a server in another datacenter to join at startup, with retries; may be repeated
    #[arg(long)]
    retry_join_wan: Vec<String>,
    /// Maximum number of attempts of -retry-join before the agent exits; 0 is unlimited [default: 0]
    #[arg(long)]
    retry_max: Option<i64>,
    /// Maximum number of attempts of -retry-join-wan before the agent exits; 0 is unlimited [default: 0]
    #[arg(long)]
    retry_max_wan: Option<i64>,
    /// Address on which LAN gossip listens [default: -bind]
    #[arg(long)]
    serf_lan_bind: Option<String>,
    /// Port of LAN gossip, UDP and TCP [default: 8301]
    #[arg(long)]
    serf_lan_port: Option<i64>,
    /// Network (CIDR) in which members of the LAN pool must be; may be repeated [default: private networks; all with a
    /// gossip key or verified TLS]
    #[arg(long)]
    serf_lan_allowed_cidrs: Vec<String>,
    /// Network (CIDR) in which members of the WAN pool must be; may be repeated [default: as for the LAN pool]
    #[arg(long)]
    serf_wan_allowed_cidrs: Vec<String>,
    /// Address on which WAN gossip, between the servers of all datacenters, listens [default: -bind]
    #[arg(long)]
    serf_wan_bind: Option<String>,
    /// Port of WAN gossip, UDP and TCP; -1 disables it [default: 8302]
    #[arg(long, allow_negative_numbers = true)]
    serf_wan_port: Option<i64>,
    /// Run as a server; without it the agent is a client
    #[arg(long)]
    server: Option<bool>,
    /// Port of server RPC [default: 8300]
    #[arg(long)]
    server_port: Option<i64>,
    /// Serve the built-in web interface on the HTTP port
    #[arg(long)]
    ui: Option<bool>,
    /// Path of the web interface [default: /ui/]
    #[arg(long)]
    ui_content_path: Option<String>,
    /// Serve the files of this directory as the web interface, instead of the built-in one
    #[arg(long)]
    ui_dir: Option<String>,
    #[command(flatten)]
    unsupported: UnsupportedFlags,
    /// Positional arguments. They are collected only to reject them with a clearer message than clap's
    #[arg(hide = true)]
    arguments: Vec<String>,
}

/// The flags of Consul that this agent does not support, with a finding for each one that the user gave.
#[derive(Debug, Default)]
struct UnsupportedFlags(Vec<Finding>);

/// Parses the command line of the agent.
pub fn parse(args: &[String]) -> Result<Options, Failure> {
    flags::parse::<Flags>(args)?.options()
}

/// The definition of the `agent` command with its flags, independent of the command tree.
pub(super) fn definition() -> Command {
    Flags::augment_args(Command::new("agent"))
}

/// The agent's flags, for use in another command. That command only collects their values, and then passes them to [`parse`].
pub(super) fn collected_flags() -> Vec<Arg> {
    let command = definition();
    let args = command.get_arguments().filter(|arg| !arg.is_positional());
    let collected = args.map(|flag| {
        let kind = if flags::is_switch(flag) {
            FlagKind::Switch
        } else {
            FlagKind::WithValue
        };
        flags::collected(flag.clone(), kind)
    });
    collected.collect()
}

impl Flags {
    /// The options with which the agent starts.
    pub(super) fn options(mut self) -> Result<Options, Failure> {
        if let Some(extra) = self.arguments.first() {
            return Err(Failure::Usage(format!(
                "unexpected argument {extra:?}: flags start with a dash"
            )));
        }

        let format = self
            .config_format
            .as_deref()
            .filter(|text| !text.is_empty());
        let format = format.map(str::parse).transpose().map_err(Failure::Usage)?;
        let paths = self.config_file.clone();
        let hcl = self.hcl.clone();
        let permit = self.bootstrap_permit.as_deref().map(permit).transpose()?;
        let findings = std::mem::take(&mut self.unsupported.0);
        let layer = layer(self)?;
        Ok(Options {
            paths,
            format,
            settings: FlagSettings {
                layer,
                findings,
                hcl,
            },
            permit,
            ..Options::default()
        })
    }
}

impl Args for UnsupportedFlags {
    fn augment_args(command: Command) -> Command {
        command.args(
            keys::flags().map(|(name, kind)| flags::collected(Arg::new(name).long(name), kind)),
        )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for UnsupportedFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let findings = keys::flags().flat_map(|(name, _)| {
            flags::given(matches, name).filter_map(|value| keys::check_flag(name, value))
        });
        Ok(Self(findings.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Parses the value of `-bootstrap-permit`.
fn permit(text: &str) -> Result<(String, String), Failure> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(Failure::Usage(format!(
            "-bootstrap-permit must be NAME=VALUE, not {text:?}"
        ))),
    }
}

/// Converts the flags into a layer of the configuration.
fn layer(flags: Flags) -> Result<Layer, Failure> {
    // Destructured without `..`, so that the compiler reports a flag that is not used.
    let Flags {
        advertise,
        advertise_wan,
        allow_write_http_from,
        auto_reload_config,
        bind,
        bootstrap,
        bootstrap_permit: _,
        bootstrap_expect,
        check_output_max_size,
        client,
        config_file: _,
        config_format: _,
        data_dir,
        datacenter,
        default_query_time,
        dev,
        disable_keyring_file,
        encrypt,
        alt_domain,
        dns_port,
        domain,
        enable_local_script_checks,
        enable_script_checks,
        grpc_port,
        grpc_tls_port,
        default_intention_policy,
        hcl: _,
        http_port,
        https_port,
        join,
        join_wan,
        log_file,
        log_json,
        syslog,
        log_level,
        log_rotate_bytes,
        log_rotate_duration,
        log_rotate_max_files,
        max_query_time,
        node,
        node_id,
        node_meta,
        pid_file,
        recursor,
        rejoin,
        retry_interval,
        retry_interval_wan,
        retry_join,
        retry_join_wan,
        retry_max,
        retry_max_wan,
        serf_lan_bind,
        serf_lan_port,
        serf_lan_allowed_cidrs,
        serf_wan_allowed_cidrs,
        serf_wan_bind,
        serf_wan_port,
        server,
        server_port,
        ui,
        ui_content_path,
        ui_dir,
        unsupported: _,
        arguments: _,
    } = flags;
    let mut layer = Layer {
        advertise_addr: advertise,
        advertise_addr_wan: advertise_wan,
        alt_domain,
        auto_reload_config,
        bind_addr: bind,
        bootstrap,
        bootstrap_expect: bootstrap_expect.map(Number),
        check_output_max_size: check_output_max_size.map(Number),
        client_addr: client,
        data_dir,
        datacenter,
        default_query_time,
        dev,
        disable_keyring_file,
        domain,
        encrypt,
        enable_local_script_checks,
        enable_script_checks,
        log_file,
        log_json,
        enable_syslog: syslog,
        log_level,
        log_rotate_bytes: log_rotate_bytes.map(Number),
        log_rotate_duration,
        log_rotate_max_files: log_rotate_max_files.map(Number),
        max_query_time,
        node_id,
        node_name: node,
        pid_file,
        recursors: recursor,
        rejoin_after_leave: rejoin,
        retry_interval,
        retry_interval_wan,
        retry_join,
        retry_join_wan,
        retry_max: retry_max.map(Number),
        retry_max_wan: retry_max_wan.map(Number),
        serf_lan: serf_lan_bind,
        serf_lan_allowed_cidrs,
        serf_wan: serf_wan_bind,
        serf_wan_allowed_cidrs,
        server,
        ..Layer::default()
    };
    layer.join_before_bootstrap = (!join.is_empty()).then_some(true);
    layer.retry_join.extend(join);
    layer.retry_join_wan.extend(join_wan);
    layer.http_config.allow_write_http_from = allow_write_http_from;
    layer.ports.dns = dns_port.map(Number);
    layer.default_intention_policy = default_intention_policy;
    layer.ports.grpc = grpc_port.map(Number);
    layer.ports.grpc_tls = grpc_tls_port.map(Number);
    layer.ports.http = http_port.map(Number);
    layer.ports.https = https_port.map(Number);
    layer.ports.serf_lan = serf_lan_port.map(Number);
    layer.ports.serf_wan = serf_wan_port.map(Number);
    layer.ports.server = server_port.map(Number);
    layer.ui_config.enabled = ui;
    layer.ui_config.content_path = ui_content_path;
    layer.ui_config.dir = ui_dir;
    for pair in node_meta {
        let (key, value) = pair.split_once(':').unwrap_or((&pair, ""));
        layer.node_meta.insert(key.to_owned(), value.to_owned());
    }
    Ok(layer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_config::{Bootstrap, Config, Machine};

    fn parse(line: &str) -> Result<Options, Failure> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        super::parse(&args)
    }

    fn config(line: &str) -> Config {
        let parsed = parse(line).expect("valid flags");
        let machine = Machine {
            hostname: "host".into(),
            private_ipv4: Vec::new(),
            public_ipv6: Vec::new(),
            network: Default::default(),
            temporary_dir: "/tmp/x".into(),
        };
        agent_config::load(&[], &parsed.settings, &machine)
            .expect("valid")
            .config
    }

    #[test]
    fn command_line_from_the_manual_is_parsed() {
        let config = config(
            "-server -bootstrap -node A -bind 127.0.0.1 -client 127.0.0.2 -data-dir /d --http-port=81 \
             -node-meta rack:r:1 -retry-join a -retry-join=b -retry-interval 100ms -log-level warn",
        );
        assert!(config.server);
        assert_eq!(config.bootstrap, Bootstrap::Alone);
        assert_eq!(
            (config.node_name.as_str(), config.data_dir.to_str()),
            ("A", Some("/d"))
        );
        assert_eq!(config.http[0].to_string(), "127.0.0.2:81");
        assert_eq!(config.node_meta["rack"], "r:1");
        assert_eq!(config.retry_join, ["a", "b"]);
        assert_eq!(config.retry_interval.as_millis(), 100);
    }

    #[test]
    fn every_agent_flag_sets_its_configuration_value() {
        let given = config(
            "-server -bootstrap-expect 3 -node n -node-id 3e1ab0e5-2ed7-4d10-b2b6-d9cbb0a2ab31 -datacenter dc9 \
             -data-dir /d -bind 127.0.0.3 -advertise 127.0.0.4 -client 127.0.0.5 -http-port 1 -server-port 2 \
             -serf-lan-port 3 -serf-lan-bind 127.0.0.6 -dns-port 4 -join j -retry-join r -retry-interval 1s \
             -retry-max 5 -join-wan w -retry-join-wan w -retry-interval-wan 1s -retry-max-wan 2 -serf-wan-bind 127.0.0.7 \
             -serf-wan-port 9 -advertise-wan 127.0.0.8 -rejoin -auto-reload-config -hcl raft_trailing_logs=7 -log-level debug -log-json -log-file /l -pid-file /p \
             -log-rotate-bytes 1 -log-rotate-duration 2h -log-rotate-max-files -1 \
             -node-meta a:b -allow-write-http-from 10.0.0.0/8 -check_output_max_size 9 -enable-script-checks -domain d -alt-domain e -recursor 9.9.9.9 -default-query-time 1s -max-query-time 2s \
             -encrypt pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s= -disable-keyring-file -ui-dir /w -ui-content-path consul",
        );
        let plain = config("-data-dir /x -bind 127.0.0.1");
        let diff = Config::reloadable_diff(&plain, &given);
        for key in [
            "server",
            "bootstrap",
            "node_name",
            "node_id",
            "datacenter",
            "data_dir",
            "bind_addr",
            "advertise_addr",
            "addresses.http",
            "http_config",
            "ports",
            "serf_lan",
            "retry_join",
            "retry_interval",
            "retry_max",
            "rejoin_after_leave",
            "auto_reload_config",
            "log_json",
            "log_file",
            "log_rotate_bytes and related settings",
            "pid_file",
            "domain",
            "addresses.dns",
            "alt_domain",
            "default_query_time",
            "max_query_time",
            "raft_trailing_logs",
            "check_output_max_size",
            "enable_script_checks",
            "retry_join_wan and related settings",
            "ui_config",
        ] {
            assert!(diff.restart.contains(&key), "{key}");
        }
        // A server does not leave on a signal by default.
        assert_eq!(
            diff.live,
            [
                "node_meta",
                "leave_on_terminate",
                "skip_leave_on_interrupt",
                "dns_config and recursors",
                "log_level"
            ]
        );
        assert_eq!(
            (given.ports.server, given.ports.serf_lan, given.ports.dns),
            (2, 3, Some(4))
        );
        let rotation = given.log.rotation;
        assert_eq!((rotation.max_bytes, rotation.max_files), (1, -1));
        assert_eq!(rotation.interval.map(|age| age.as_secs()), Some(7200));
        let wan = &given.wan;
        let default = &plain.wan;
        assert_eq!(given.ports.serf_wan, Some(9));
        assert_ne!((wan.bind, wan.advertise), (default.bind, default.advertise));
        assert_eq!(given.retry_join, ["r", "j"]);
        assert_eq!(wan.retry_join, ["w", "w"]);
        assert_eq!((wan.retry_interval.as_secs(), wan.retry_max), (1, 2));
        assert_eq!(given.ui_config.dir, Some("/w".into()));
        assert_eq!(given.ui_config.content_path, "/consul/");
        assert!(config("-data-dir /x -bind 127.0.0.1 -ui").ui_config.enabled);
    }

    #[test]
    fn configuration_files_are_loaded_in_command_line_order() {
        let parsed =
            parse("-config-dir b -config-file a -config-dir=c -config-format hcl").expect("valid");
        assert_eq!(parsed.paths, ["b", "a", "c"].map(PathBuf::from));
        assert_eq!(parsed.format, Some(agent_config::Format::Hcl));
    }

    #[test]
    fn invalid_command_lines_are_refused_with_a_usage_error() {
        for (line, wanted) in [
            ("-zz", "flag provided but not defined: -zz"),
            (
                "-server false",
                "unexpected argument \"false\": flags start with a dash",
            ),
            (
                "-http-port x",
                "invalid value \"x\" for flag -http-port: invalid digit found in string",
            ),
            (
                "-retry-interval 5",
                "invalid value \"5\" for flag -retry-interval: time: missing unit in duration \"5\": units are h, m, s, ms, us and ns",
            ),
            (
                "-config-format yaml",
                "-config-format must be json or hcl, not \"yaml\"",
            ),
        ] {
            match parse(line) {
                Err(Failure::Usage(text)) => assert_eq!(text, wanted),
                other => panic!("{line}: {other:?}"),
            }
        }
        let parsed =
            parse("-segment abc -read-replica").expect("unsupported flags are checked later");
        assert_eq!(parsed.settings.findings.len(), 2);
    }

    /// The flags of `consul agent`.
    const FLAGS: &str = "advertise advertise-wan allow-write-http-from alt-domain auto-reload-config bind bootstrap \
        bootstrap-expect check_output_max_size client config-dir config-file config-format data-dir datacenter \
        default-query-time dev disable-host-node-id disable-keyring-file dns-port domain enable-local-script-checks \
        enable-script-checks encrypt grpc-port grpc-tls-port hcl http-port https-port join join-wan log-file log-json \
        log-level log-rotate-bytes log-rotate-duration log-rotate-max-files max-query-time node node-id node-meta \
        non-voting-server pid-file primary-gateway protocol raft-protocol read-replica recursor rejoin retry-interval \
        retry-interval-wan retry-join retry-join-wan retry-max retry-max-wan segment serf-lan-allowed-cidrs serf-lan-bind \
        serf-lan-port serf-wan-allowed-cidrs serf-wan-bind serf-wan-port server server-port syslog ui ui-content-path \
        ui-dir default-intention-policy";

    #[test]
    fn every_flag_of_consul_agent_is_recognized() {
        let command = definition();
        for flag in FLAGS.split_whitespace() {
            assert!(flags::find(&command, flag).is_some(), "-{flag}");
        }
    }
}
