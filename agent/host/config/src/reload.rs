//! Effects of a reload: which changed settings apply to the running agent, and which need a restart. Pure.
//!
//! [`agent_types::live_keys`] lists the reloadable keys for the documentation and the operator.

use std::collections::BTreeMap;

use agent_types::Secret;

use super::{Acl, CheckSettings, Config, Dns, LogSettings, RaftSettings, Tokens, UiConfig};

/// Keys of the settings that differ between two configurations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diff {
    /// Changed keys that take effect immediately.
    pub live: Vec<&'static str>,
    /// Changed keys that take effect only after a restart.
    pub restart: Vec<&'static str>,
}

/// Compares two configurations field by field, each with its key.
///
/// The macro destructures the old configuration without `..`, so a new field does not compile until it is listed in one of the
/// groups.
macro_rules! compare {
    ($old:expr, $new:expr,
     live { $($live:ident: $live_key:literal,)* }
     restart { $($restart:ident: $restart_key:literal,)* }
     separate { $($separate:ident,)* }) => {{
        let Config { $($live,)* $($restart,)* $($separate: _,)* } = $old;
        let live = [$((*$live == $new.$live, $live_key),)*];
        let restart = [$((*$restart == $new.$restart, $restart_key),)*];
        let changed = |pairs: &[(bool, &'static str)]| -> Vec<&'static str> {
            pairs.iter().filter(|(same, _)| !same).map(|(_, key)| *key).collect()
        };
        Diff { live: changed(&live), restart: changed(&restart) }
    }};
}

impl Config {
    /// The settings that differ between `old` and `new`.
    pub fn reloadable_diff(old: &Config, new: &Config) -> Diff {
        let mut diff = compare!(old, new,
            live {
                node_meta: "node_meta",
                services: "services",
                checks: "checks",
                tls: "tls",
                rates: "limits.request_limits and limits.rpc_rate",
                leave_on_terminate: "leave_on_terminate",
                skip_leave_on_interrupt: "skip_leave_on_interrupt",
                watches: "watches",
                state: "history and limits.state_quota",
            }
            restart {
                server: "server",
                bootstrap: "bootstrap",
                dev: "dev",
                node_name: "node_name",
                node_id: "node_id",
                datacenter: "datacenter",
                domain: "domain",
                data_dir_is_temporary: "data_dir",
                bind_addr: "bind_addr",
                serf_lan_bind: "serf_lan",
                advertise_addr: "advertise_addr",
                http: "addresses.http",
                http_config: "http_config",
                unix_sockets: "unix_sockets",
                enable_debug: "enable_debug",
                https: "addresses.https",
                grpc: "addresses.grpc and related settings",
                expose_ports: "ports.expose_min_port and ports.expose_max_port",
                default_intention_policy: "default_intention_policy",
                ports: "ports",
                join_before_bootstrap: "join_before_bootstrap",
                retry_join: "retry_join",
                retry_interval: "retry_interval",
                retry_max: "retry_max",
                rejoin_after_leave: "rejoin_after_leave",
                disable_coordinates: "disable_coordinates",
                enable_central_service_config: "enable_central_service_config",
                disable_kv_key_validation: "disable_kv_key_validation",
                disable_remote_exec: "disable_remote_exec",
                leave_drain_time: "performance.leave_drain_time",
                rpc_hold_timeout: "performance.rpc_hold_timeout",
                raft_multiplier: "performance.raft_multiplier",
                request_threads: "performance.request_threads",
                auto_encrypt: "auto_encrypt",
                auto_reload_config: "auto_reload_config",
                autopilot: "autopilot",
                connect: "connect",
                encryption: "encrypt and related settings",
                quorum_recovery: "quorum_recovery",
                raft_set_aside: "raft_set_aside",
                raft_clone: "raft_clone",
                gossip_lan: "gossip_lan",
                serf_lan_allowed_cidrs: "serf_lan_allowed_cidrs",
                reconnect_timeout: "reconnect_timeout",
                default_query_time: "default_query_time",
                max_query_time: "max_query_time",
                discovery_max_stale: "discovery_max_stale",
                session_ttl_min: "session_ttl_min",
                limits: "limits",
                telemetry: "telemetry",
                audit: "audit",
                pid_file: "pid_file",
                tagged_addresses: "tagged_addresses",
                config_entries: "config_entries",
                wan: "retry_join_wan and related settings",
                primary_datacenter: "primary_datacenter",
                translate_wan_addrs: "translate_wan_addrs",
            }
            separate { data_dir, raft, log, acl, ui_config, dns, check_settings, }
        );
        diff.add_separate(old, new);
        diff
    }

    /// The configuration that the agent uses after a reload: this one, with all reloadable settings taken from `new`.
    #[must_use]
    pub fn reloaded(&self, new: &Config) -> Config {
        let mut config = self.clone();
        config.leave_on_terminate = new.leave_on_terminate;
        config.skip_leave_on_interrupt = new.skip_leave_on_interrupt;
        config.log.level = new.log.level;
        config.node_meta.clone_from(&new.node_meta);
        config.services.clone_from(&new.services);
        config.checks.clone_from(&new.checks);
        config.watches.clone_from(&new.watches);
        config.tls.clone_from(&new.tls);
        config.rates = new.rates;
        config.state.clone_from(&new.state);
        config.dns = reloaded_dns(&self.dns, &new.dns);
        let dashboards = &new.ui_config.dashboard_url_templates;
        config
            .ui_config
            .dashboard_url_templates
            .clone_from(dashboards);
        config.acl.tokens = Tokens {
            initial_management: self.acl.tokens.initial_management.clone(),
            ..new.acl.tokens.clone()
        };
        config
    }
}

/// The new DNS settings, except for the listen addresses and `alt_domain`, which need a restart.
fn reloaded_dns(old: &Dns, new: &Dns) -> Dns {
    Dns {
        addresses: old.addresses.clone(),
        alt_domain: old.alt_domain.clone(),
        ..new.clone()
    }
}

impl Diff {
    /// Compares the fields that do not correspond to exactly one key.
    fn add_separate(&mut self, old: &Config, new: &Config) {
        // Each load picks a new temporary directory, so compare `data_dir` only if it is configured.
        let both_permanent = !old.data_dir_is_temporary && !new.data_dir_is_temporary;
        let RaftSettings {
            snapshot_threshold,
            trailing_logs,
            trailing_logs_set,
            self_heal,
        } = old.raft;

        let without_tokens = |config: &Config| Acl {
            tokens: Tokens::default(),
            ..config.acl.clone()
        };
        // Exclude the initial management token, which is not reloadable: the leader creates it from the settings that it had at
        // startup.
        let live_tokens = |config: &Config| Tokens {
            initial_management: Secret::default(),
            ..config.acl.tokens.clone()
        };
        if live_tokens(old) != live_tokens(new) {
            self.live.push("acl.tokens");
        }

        let without_dashboards = |config: &Config| UiConfig {
            dashboard_url_templates: BTreeMap::new(),
            ..config.ui_config.clone()
        };
        if old.ui_config.dashboard_url_templates != new.ui_config.dashboard_url_templates {
            self.live.push("ui_config.dashboard_url_templates");
        }
        if reloaded_dns(&old.dns, &new.dns) != old.dns {
            self.live.push("dns_config and recursors");
        }

        let LogSettings {
            level,
            json,
            file,
            rotation,
            syslog,
        } = &old.log;
        if *level != new.log.level {
            self.live.push("log_level");
        }

        let CheckSettings {
            output_max_size,
            update_interval,
            discard_output,
            enable_script_checks,
            enable_local_script_checks,
        } = old.check_settings;
        let checks = new.check_settings;
        for (same, key) in [
            (
                output_max_size == checks.output_max_size,
                "check_output_max_size",
            ),
            (
                update_interval == checks.update_interval,
                "check_update_interval",
            ),
            (
                discard_output == checks.discard_output,
                "discard_check_output",
            ),
            (
                enable_script_checks == checks.enable_script_checks,
                "enable_script_checks",
            ),
            (
                enable_local_script_checks == checks.enable_local_script_checks,
                "enable_local_script_checks",
            ),
            (!both_permanent || old.data_dir == new.data_dir, "data_dir"),
            (
                snapshot_threshold == new.raft.snapshot_threshold,
                "raft_snapshot_threshold",
            ),
            (
                trailing_logs == new.raft.trailing_logs
                    && trailing_logs_set == new.raft.trailing_logs_set,
                "raft_trailing_logs",
            ),
            (self_heal == new.raft.self_heal, "raft_self_heal"),
            (without_tokens(old) == without_tokens(new), "acl"),
            (
                old.acl.tokens.initial_management == new.acl.tokens.initial_management,
                "acl.tokens.initial_management",
            ),
            (
                without_dashboards(old) == without_dashboards(new),
                "ui_config",
            ),
            (old.dns.addresses == new.dns.addresses, "addresses.dns"),
            (old.dns.alt_domain == new.dns.alt_domain, "alt_domain"),
            (*json == new.log.json, "log_json"),
            (
                syslog.is_some() == new.log.syslog.is_some(),
                "enable_syslog",
            ),
            (
                syslog
                    .zip(new.log.syslog)
                    .is_none_or(|(old, new)| old == new),
                "syslog_facility",
            ),
            (*file == new.log.file, "log_file"),
            (
                *rotation == new.log.rotation,
                "log_rotate_bytes and related settings",
            ),
        ] {
            if !same {
                self.restart.push(key);
            }
        }
    }
}
