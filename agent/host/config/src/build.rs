//! Merges all sources into a validated [`Config`]. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use tracing::Level;
use uuid::Uuid;

use super::files::{self, Format, SourceFile};
use super::gossip::GossipTimes;
use super::keys::{Effect, Finding};
use super::layer::{Layer, Merge as _, Number};
use super::names;
use super::places::Places;
use super::raft::{check_quorum_recovery, check_raft, check_raft_clone, check_raft_set_aside};
use super::services;
use super::{Autopilot, Bootstrap, Config, Error, Limits, LogSettings, Machine, Ports, wan};
use crate::discovery;
use agent_types::duration::{self, GoDuration};

/// The settings from the command line, as parsed by `cli::flags`. Empty by default.
#[derive(Debug, Clone, Default)]
pub struct FlagSettings {
    /// The settings.
    pub layer: Layer,
    /// The deprecated, ignored or refused flags that must be reported to the user.
    pub findings: Vec<Finding>,
    /// `-hcl` fragments, which override everything else.
    pub hcl: Vec<String>,
}

/// A configuration and the warnings about it.
#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    /// The settings.
    pub config: Config,
    /// The warnings, one sentence each.
    pub warnings: Vec<String>,
}

/// Merges and validates all sources.
///
/// # Errors
/// The first error, with its position if it is in a file. Nothing is changed on disk.
pub fn load(
    files: &[SourceFile],
    flags: &FlagSettings,
    machine: &Machine,
) -> Result<Loaded, Error> {
    let fragments: Vec<_> = flags
        .hcl
        .iter()
        .enumerate()
        .map(|(i, text)| SourceFile {
            name: format!("-hcl (number {})", i + 1),
            format: Format::Hcl,
            text: text.clone(),
        })
        .collect();

    let mut warnings = Vec::new();
    let mut places = Places::default();
    let mut layer = Layer::default();
    for file in files {
        layer.overlay(read_layer(file, &mut places, &mut warnings)?);
    }

    for found in &flags.findings {
        report(found, found.name.clone(), &mut warnings)?;
    }
    let mut keys = Vec::new();
    flags.layer.list_keys("", &mut keys);
    for (key, _) in keys.iter().filter(|(_, is_set)| *is_set) {
        places.forget(key);
    }
    layer.overlay(flags.layer.clone());

    for fragment in &fragments {
        layer.overlay(read_layer(fragment, &mut places, &mut warnings)?);
    }

    let config = check(layer, machine, &mut warnings).map_err(|error| places.locate(error))?;
    Ok(Loaded { config, warnings })
}

fn read_layer(
    file: &SourceFile,
    places: &mut Places,
    warnings: &mut Vec<String>,
) -> Result<Layer, Error> {
    let (layer, findings) = files::parse(file, places)?;
    for found in &findings {
        let place = found.at.map_or_else(String::new, |at| format!(":{at}"));
        let setting = format!("{}{place}: {}", file.name, found.name);
        report(found, setting, warnings)?;
    }
    Ok(layer)
}

fn report(found: &Finding, setting: String, warnings: &mut Vec<String>) -> Result<(), Error> {
    match found.effect {
        Effect::Refused(why) => return Err(Error::Refused { setting, why }),
        Effect::Renamed(new) => warnings.push(format!("{setting} is deprecated: use {new}")),
        Effect::Warned(why) | Effect::Removed(why) | Effect::AlwaysOn(why) => {
            warnings.push(format!("{setting} has no effect here: {why}"));
        }
        Effect::Used | Effect::Ignored(_) => {}
    }
    Ok(())
}

pub(super) fn invalid<T>(message: impl Into<String>) -> Result<T, Error> {
    Err(Error::Invalid(message.into()))
}

/// Converts `number` to `T`, and checks that it is within `min..=max`.
pub(super) fn within<T>(
    key: &str,
    number: Option<Number>,
    default: T,
    min: i64,
    max: i64,
) -> Result<T, Error>
where
    T: TryFrom<i64>,
{
    let Some(Number(number)) = number else {
        return Ok(default);
    };
    match T::try_from(number) {
        Ok(value) if (min..=max).contains(&number) => Ok(value),
        _ if max == i64::MAX => {
            invalid(format!("{key} cannot be {number}. Must be at least {min}"))
        }
        _ => invalid(format!(
            "{key} cannot be {number}. Must be between {min} and {max}"
        )),
    }
}

pub(super) fn at_least(
    key: &str,
    value: Option<GoDuration>,
    default: Duration,
    min: Duration,
) -> Result<Duration, Error> {
    let value = value.map_or(default, |GoDuration(d)| d);
    if value < min {
        return invalid(format!("{key} must be >= {}", duration::print(min)));
    }
    Ok(value)
}

pub(super) fn parse_value<T: FromStr>(key: &str, text: &str, wanted: &str) -> Result<T, Error> {
    text.trim().parse().or_else(|_| {
        let hint = if text.contains("{{") {
            ": this setting takes no template"
        } else {
            ""
        };
        invalid(format!("{key} must be {wanted}, not {text:?}{hint}"))
    })
}

/// Parses an IP address. An IPv6 address may be in brackets, because Consul accepts `[::]`.
pub(super) fn parse_ip(key: &str, text: &str) -> Result<IpAddr, Error> {
    let bare = text.trim().strip_prefix('[');
    let bare = bare.and_then(|rest| rest.strip_suffix(']'));
    match bare.map(str::parse::<Ipv6Addr>) {
        Some(Ok(ip)) => Ok(ip.into()),
        _ => parse_value(key, text, "an ip address"),
    }
}

const ZERO: Duration = Duration::ZERO;
pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3600);

fn check(layer: Layer, machine: &Machine, warnings: &mut Vec<String>) -> Result<Config, Error> {
    let mut layer = super::templates::expand(layer, &machine.network, warnings)?;
    super::fallbacks::apply(&mut layer, warnings);
    let dev = layer.dev == Some(true);
    let server = layer.server.unwrap_or(dev);
    let bootstrap = check_bootstrap(&layer, dev, server, warnings)?;
    let mut ports = check_ports(&layer)?;
    let (bind_addr, serf_lan_bind, advertise_addr) = check_addresses(&layer, dev, machine)?;
    let (default_query_time, max_query_time) = check_query_times(&layer, warnings);
    let (data_dir, data_dir_is_temporary) = check_data_dir(&layer, dev, machine)?;
    let (leave_drain_time, rpc_hold_timeout, raft_multiplier) = check_performance(&layer, dev)?;
    let reconnect = layer.reconnect_timeout;
    let session_ttl_min = layer.session_ttl_min;
    let datacenter = names::datacenter(&layer)?;
    let primary_datacenter = wan::primary(&layer, &datacenter)?;
    let is_secondary = primary_datacenter != datacenter;
    let serf_wan = ports.serf_wan;
    let auto_encrypt = super::auto_encrypt::check(&layer, server)?;
    let node_name = names::node_name(&layer, machine, warnings)?;
    let tls = super::tls::check(&layer, &node_name, &auto_encrypt, warnings)?;
    ports.grpc = super::grpc::plaintext_port(&layer, &ports, &auto_encrypt, warnings);

    Ok(Config {
        server,
        bootstrap,
        dev,
        node_name,
        node_id: match layer.node_id.as_deref().unwrap_or("") {
            "" => None,
            text => Some(parse_value::<Uuid>("node_id", text, "a UUID")?),
        },
        primary_datacenter,
        translate_wan_addrs: layer.translate_wan_addrs.unwrap_or(false),
        wan: wan::check(
            &layer,
            server,
            serf_wan,
            bind_addr,
            advertise_addr,
            warnings,
        )?,
        datacenter,
        domain: names::domain(&layer)?,
        data_dir,
        data_dir_is_temporary,
        bind_addr,
        serf_lan_bind,
        advertise_addr,
        http: super::http::addresses(&layer, "addresses.http", &layer.addresses.http, ports.http)?,
        http_config: super::http::check(&layer)?,
        unix_sockets: super::http::unix_sockets(&layer)?,
        enable_debug: layer.enable_debug.unwrap_or(false),
        https: super::http::https_addresses(&layer, ports.https, &tls, auto_encrypt.tls, warnings)?,
        grpc: super::grpc::check(&layer, &ports)?,
        expose_ports: services::expose_ports(&layer, warnings)?,
        auto_encrypt,
        tls,
        dns: super::dns::check(&layer, ports.dns)?,
        ports,
        retry_join: check_join("retry_join", &layer.retry_join, warnings)?,
        retry_interval: check_retry(&layer)?,
        retry_max: within("retry_max", layer.retry_max, 0, 0, u32::MAX.into())?,
        disable_remote_exec: layer.disable_remote_exec.unwrap_or(true),
        disable_coordinates: layer.disable_coordinates.unwrap_or(false),
        auto_reload_config: layer.auto_reload_config.unwrap_or(false),
        enable_central_service_config: layer.enable_central_service_config.unwrap_or(true),
        disable_kv_key_validation: layer.disable_kv_key_validation.unwrap_or(true),
        rejoin_after_leave: layer.rejoin_after_leave.unwrap_or(false),
        join_before_bootstrap: layer.join_before_bootstrap.unwrap_or(false),
        leave_on_terminate: layer.leave_on_terminate.unwrap_or(!server),
        skip_leave_on_interrupt: layer
            .skip_leave_on_interrupt
            .unwrap_or(server && !layer.bootstrap.unwrap_or(dev)),
        leave_drain_time,
        rpc_hold_timeout,
        raft_multiplier,
        request_threads: within(
            "performance.request_threads",
            layer.performance.request_threads,
            0,
            0,
            1024,
        )?,
        raft: check_raft(&layer)?,
        quorum_recovery: check_quorum_recovery(&layer)?,
        raft_set_aside: check_raft_set_aside(&layer)?,
        raft_clone: check_raft_clone(&layer)?,
        autopilot: check_autopilot(&layer)?,
        gossip_lan: GossipTimes::LAN.with("gossip_lan", &layer.gossip_lan, warnings)?,
        serf_lan_allowed_cidrs: super::http::networks(
            "serf_lan_allowed_cidrs",
            &layer.serf_lan_allowed_cidrs,
        )?,
        acl: super::acl::check(&layer, warnings)?,
        encryption: super::encrypt::check(&layer)?,
        connect: super::connect::check(&layer.connect, is_secondary, warnings)?,
        default_intention_policy: super::connect::intention_policy(&layer)?,
        reconnect_timeout: at_least("reconnect_timeout", reconnect, HOUR * 72, HOUR * 8)?,
        default_query_time,
        max_query_time,
        discovery_max_stale: check_discovery(&layer)?,
        session_ttl_min: at_least("session_ttl_min", session_ttl_min, SECOND * 10, MILLISECOND)?,
        limits: check_limits(&layer)?,
        state: super::state::check(&layer, dev)?,
        rates: super::rates::check(&layer.limits)?,
        telemetry: super::telemetry::check(&layer.telemetry, machine, warnings),
        log: check_log(&layer, dev, warnings)?,
        audit: super::audit::check(&layer)?,
        pid_file: path(layer.pid_file.as_deref()),
        tagged_addresses: layer.tagged_addresses.clone(),
        services: services::services(&layer, warnings)?,
        checks: services::checks(&layer, warnings)?,
        check_settings: services::settings(&layer)?,
        config_entries: layer.config_entries.clone(),
        watches: super::watches::check(&layer, warnings)?,
        ui_config: super::ui::check(&layer.ui_config, dev)?,
        node_meta: names::node_meta(layer)?,
    })
}

fn check_discovery(layer: &Layer) -> Result<Duration, Error> {
    let value = layer.discovery_max_stale;
    at_least("discovery_max_stale", value, ZERO, ZERO)
}

fn check_retry(layer: &Layer) -> Result<Duration, Error> {
    let value = layer.retry_interval;
    at_least("retry_interval", value, SECOND * 30, MILLISECOND)
}

/// The data directory, and whether it is temporary.
fn check_data_dir(layer: &Layer, dev: bool, machine: &Machine) -> Result<(PathBuf, bool), Error> {
    match layer.data_dir.as_deref().unwrap_or("") {
        "" if dev => Ok((machine.temporary_dir.clone(), true)),
        "" => invalid(
            "data_dir cannot be empty: set -data-dir, or pass a configuration that has it with -config-dir",
        ),
        path => Ok((path.into(), false)),
    }
}

/// Validates and returns `leave_drain_time`, `rpc_hold_timeout` and `raft_multiplier`, in this order.
fn check_performance(layer: &Layer, dev: bool) -> Result<(Duration, Duration, u32), Error> {
    let performance = &layer.performance;
    let time = |key, value, default| at_least(key, value, default, ZERO);
    let multiplier = performance.raft_multiplier;
    let default = if dev { 1 } else { 5 };
    Ok((
        time(
            "performance.leave_drain_time",
            performance.leave_drain_time,
            SECOND * 5,
        )?,
        time(
            "performance.rpc_hold_timeout",
            performance.rpc_hold_timeout,
            SECOND * 7,
        )?,
        within("performance.raft_multiplier", multiplier, default, 1, 10)?,
    ))
}

/// Consul's default for the size of a request body, in bytes.
const DEFAULT_BODY_SIZE: usize = 512 << 10;

/// Upper bound for the configurable size limits of request bodies and KV values, in bytes.
pub(super) const REQUEST_BYTES_MAX: i64 = 16 << 20;

fn check_limits(layer: &Layer) -> Result<Limits, Error> {
    let connections = layer.limits.http_max_conns_per_client;
    let max = i64::from(u32::MAX);
    let size = |key: &str, value, default: usize| within(key, value, default, 1, REQUEST_BYTES_MAX);
    let value_size = size(
        "limits.kv_max_value_size",
        layer.limits.kv_max_value_size,
        DEFAULT_BODY_SIZE,
    )?;
    Ok(Limits {
        http_max_conns_per_client: within(
            "limits.http_max_conns_per_client",
            connections,
            200,
            0,
            max,
        )?,
        rpc_max_conns_per_client: within(
            "limits.rpc_max_conns_per_client",
            layer.limits.rpc_max_conns_per_client,
            100,
            0,
            max,
        )?,
        rpc_handshake_timeout: at_least(
            "limits.rpc_handshake_timeout",
            layer.limits.rpc_handshake_timeout,
            agent_raft::transport::HANDSHAKE_TIMEOUT,
            Duration::from_millis(1),
        )?,
        kv_max_value_size: value_size,
        txn_max_req_len: size(
            "limits.txn_max_req_len",
            layer.limits.txn_max_req_len,
            DEFAULT_BODY_SIZE,
        )?,
        http_max_request_body_size: size(
            "limits.http_max_request_body_size",
            layer.limits.http_max_request_body_size,
            // Default to at least `kv_max_value_size`, so that raising that limit alone allows larger bodies everywhere.
            value_size.max(DEFAULT_BODY_SIZE),
        )?,
    })
}

/// A path; `None` if it is empty.
pub(super) fn path(text: Option<&str>) -> Option<PathBuf> {
    text.filter(|text| !text.is_empty()).map(PathBuf::from)
}

fn check_bootstrap(
    layer: &Layer,
    dev: bool,
    server: bool,
    warnings: &mut Vec<String>,
) -> Result<Bootstrap, Error> {
    let expect = layer.bootstrap_expect.map_or(0, |Number(n)| n);
    if expect < 0 {
        return invalid(format!(
            "bootstrap_expect cannot be {expect}. Must be greater than or equal to zero"
        ));
    }
    if expect > 0 && dev {
        return invalid("'bootstrap_expect > 0' not allowed in dev mode");
    }

    let bootstrap = layer.bootstrap.unwrap_or(dev && server);
    if bootstrap && !server {
        return invalid("'bootstrap = true' requires 'server = true'");
    }
    if expect > 0 && !server {
        return invalid("'bootstrap_expect > 0' requires 'server = true'");
    }
    if expect > 0 && bootstrap {
        return invalid("'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive");
    }
    if expect == 1 {
        warnings.push("BootstrapExpect is set to 1; this is the same as Bootstrap mode.".into());
    }
    if bootstrap || expect == 1 {
        if !dev {
            warnings.push("bootstrap = true: do not enable unless necessary".into());
        }
        return Ok(Bootstrap::Alone);
    }

    let Some(number) = NonZeroU32::new(within(
        "bootstrap_expect",
        Some(Number(expect)),
        0,
        0,
        1000,
    )?) else {
        return Ok(Bootstrap::Never);
    };
    if expect == 2 {
        warnings.push(
            "bootstrap_expect = 2: A cluster with 2 servers will provide no failure tolerance."
                .into(),
        );
    } else if expect % 2 == 0 {
        warnings.push(
            "bootstrap_expect is even number: A cluster with an even number of servers does not achieve optimum fault tolerance."
                .into(),
        );
    }
    warnings.push(format!("bootstrap_expect > 0: expecting {expect} servers"));
    Ok(Bootstrap::Expect(number))
}

fn check_ports(layer: &Layer) -> Result<Ports, Error> {
    // As in Consul, both 0 and -1 disable a port.
    let optional = |key, value: Option<Number>, default: u16| match value {
        Some(Number(number)) if number <= 0 => Ok(None),
        value => within(key, value, default, 1, 65535).map(Some),
    };
    Ok(Ports {
        server: within("ports.server", layer.ports.server, 8300, 1, 65535)?,
        serf_lan: within("ports.serf_lan", layer.ports.serf_lan, 8301, 1, 65535)?,
        serf_wan: optional("ports.serf_wan", layer.ports.serf_wan, 8302)?,
        http: optional("ports.http", layer.ports.http, 8500)?,
        https: optional("ports.https", layer.ports.https.or(Some(Number(-1))), 0)?,
        grpc: optional("ports.grpc", layer.ports.grpc.or(Some(Number(-1))), 0)?,
        grpc_tls: optional(
            "ports.grpc_tls",
            layer.ports.grpc_tls.or(Some(Number(-1))),
            0,
        )?,
        dns: optional("ports.dns", layer.ports.dns, 8600)?,
        sidecar: services::sidecar_ports(layer)?,
    })
}

/// The bind address, the bind address of gossip, and the advertised address.
fn check_addresses(
    layer: &Layer,
    dev: bool,
    machine: &Machine,
) -> Result<(IpAddr, IpAddr, IpAddr), Error> {
    let address = |key, text: &Option<String>| match text.as_deref().unwrap_or("") {
        "" => Ok(None),
        text => parse_ip(key, text).map(Some),
    };
    let default = if dev {
        Ipv4Addr::LOCALHOST
    } else {
        Ipv4Addr::UNSPECIFIED
    };
    let bind = address("bind_addr", &layer.bind_addr)?.unwrap_or(default.into());
    let serf = address("serf_lan", &layer.serf_lan)?.unwrap_or(bind);
    let advertise = match address("advertise_addr", &layer.advertise_addr)? {
        Some(address) if address.is_unspecified() => {
            return invalid("advertise_addr: Advertise address cannot be 0.0.0.0, :: or [::]");
        }
        Some(address) => address,
        None if !bind.is_unspecified() => bind,
        None if bind == IpAddr::from(Ipv6Addr::UNSPECIFIED) || machine.has_only_ipv6() => {
            own_ipv6(machine)?.into()
        }
        None => single_address("private IPv4", &machine.private_ipv4)?.into(),
    };
    Ok((bind, serf, advertise))
}

/// The machine's public IPv6 address, or its private one if it has no public IPv6 address.
fn own_ipv6(machine: &Machine) -> Result<Ipv6Addr, Error> {
    let private = machine.unique_local_ipv6();
    if machine.public_ipv6.is_empty() && !private.is_empty() {
        single_address("private IPv6", &private)
    } else {
        single_address("public IPv6", &machine.public_ipv6)
    }
}

fn single_address<T: Copy>(kind: &str, found: &[T]) -> Result<T, Error> {
    let advice = "Please configure one with 'bind' and/or 'advertise'.";
    match found {
        [address] => Ok(*address),
        [] => invalid(format!("No {kind} address found. {advice}")),
        _ => invalid(format!("Multiple {kind} addresses found. {advice}")),
    }
}

pub(super) fn check_join(
    key: &str,
    addresses: &[String],
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, Error> {
    let mut usable = Vec::new();
    for address in addresses {
        if address.trim().is_empty() {
            warnings.push(format!("{key} has an empty address, which is skipped"));
            continue;
        }
        usable.push(address.clone());
        if !discovery::has_provider(address) {
            continue;
        }
        if let Err(why) = discovery::check(address) {
            return invalid(format!("{key}: {why}"));
        }
        warnings.extend(
            discovery::warnings(address)
                .iter()
                .map(|why| format!("{key}: {why}")),
        );
    }
    Ok(usable)
}

/// The default and the maximum duration of blocking queries.
fn check_query_times(layer: &Layer, warnings: &mut Vec<String>) -> (Duration, Duration) {
    let max = layer.max_query_time.map_or(SECOND * 600, |time| time.0);
    let default = layer.default_query_time.map(|time| time.0);
    if default.is_some_and(|default| default > max) {
        warnings.push(
            "default_query_time is longer than max_query_time, so max_query_time is used".into(),
        );
    }
    (default.unwrap_or(SECOND * 300).min(max), max)
}

fn check_autopilot(layer: &Layer) -> Result<Autopilot, Error> {
    let autopilot = &layer.autopilot;
    let max = i64::from(u32::MAX);
    Ok(Autopilot {
        cleanup_dead_servers: autopilot.cleanup_dead_servers.unwrap_or(true),
        last_contact_threshold: at_least(
            "autopilot.last_contact_threshold",
            autopilot.last_contact_threshold,
            MILLISECOND * 200,
            MILLISECOND,
        )?,
        max_trailing_logs: within(
            "autopilot.max_trailing_logs",
            autopilot.max_trailing_logs,
            250,
            0,
            i64::MAX,
        )?,
        min_quorum: within("autopilot.min_quorum", autopilot.min_quorum, 0, 0, max)?,
        server_stabilization_time: at_least(
            "autopilot.server_stabilization_time",
            autopilot.server_stabilization_time,
            ZERO,
            ZERO,
        )?,
    })
}

fn check_log(layer: &Layer, dev: bool, warnings: &mut Vec<String>) -> Result<LogSettings, Error> {
    let level = layer.log_level.as_deref();
    let level = level.map_or(if dev { "DEBUG" } else { "INFO" }, str::trim);
    Ok(LogSettings {
        level: parse_level(level).ok_or_else(|| {
            Error::Invalid(format!(
                "log_level: Invalid log level: {level}. Valid log levels are: [TRACE DEBUG INFO WARN ERROR]"
            ))
        })?,
        json: layer.log_json.unwrap_or(false),
        file: path(layer.log_file.as_deref()),
        rotation: super::log::check_rotation(layer)?,
        syslog: super::log::syslog_facility(layer, warnings),
    })
}

/// Parses a log level in any case. `ERR` is a legacy spelling of `ERROR`.
pub(crate) fn parse_level(text: &str) -> Option<Level> {
    match text.to_ascii_lowercase().as_str() {
        "trace" => Some(Level::TRACE),
        "debug" => Some(Level::DEBUG),
        "info" => Some(Level::INFO),
        "warn" => Some(Level::WARN),
        "err" | "error" => Some(Level::ERROR),
        _ => None,
    }
}
