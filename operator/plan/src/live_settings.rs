//! Splits `spec.config` and the roles' own `config` into reloadable ("live") settings and settings that need a restart. Pure.
//!
//! Node metadata is reloadable and visible in the agent's API. The operator therefore adds a hash of the live settings to it, and
//! reads the hash back to learn which settings each agent uses.

use agent_types::live_keys::{LIVE_KEYS, is_live};
use serde_json::{Map, Value, json};

use crate::agent_config::{self, role_config};
use crate::plan::Mode;
use crate::security::{self, AgentAcl};
use operator_api::crd::{ConsulCluster, Stage};

/// The operator only adds to `node_meta` if it has at most this many pairs. Agents refuse more than 64, and arguments may add some.
const NODE_META_PAIRS_MAX: usize = 32;

/// A configuration, split into settings that need a restart and reloadable settings.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Settings {
    /// Settings that an agent only reads at its start, as they are in the spec.
    pub restart: Map<String, Value>,
    /// Settings that an agent applies on a reload, by key path.
    pub live: Map<String, Value>,
}

impl Settings {
    /// Splits `spec.config`. A key with a deprecated name always needs a restart.
    pub fn of(cluster: &ConsulCluster) -> Self {
        let config = &agent_config::file(&cluster.spec);
        let mut live = Map::new();
        let restart = without_live(config, "", &mut live);
        let has_room = live.get("node_meta").map_or(0, pairs) <= NODE_META_PAIRS_MAX;
        if live.is_empty() || (has_room && accepts_reloads(cluster)) {
            return Settings { restart, live };
        }
        Settings {
            restart: config.clone(),
            live: Map::new(),
        }
    }

    /// Splits the role's own `config`.
    pub fn of_role(cluster: &ConsulCluster, mode: Mode) -> Self {
        let mut settings = Settings::default();
        let Some(config) = role_config(&cluster.spec, mode) else {
            return settings;
        };

        // The agents of all roles get the same hash, so all need room for it.
        let has_room = [Mode::Server, Mode::Client]
            .into_iter()
            .all(|mode| has_room_in_node_meta(cluster, mode));
        settings.restart = if has_room && accepts_reloads(cluster) {
            without_live(config, "", &mut settings.live)
        } else {
            config.clone()
        };
        settings
    }

    /// Hash of the live settings. Empty if there are none.
    pub fn live_hash(&self) -> String {
        if self.live.is_empty() {
            return String::new();
        }
        let mut live = Value::Object(self.live.clone());
        live.sort_all_objects();
        crate::plan::hash(&live.to_string())
    }
}

/// Hash of the live settings of all roles. Empty if there are none.
///
/// All agents report this one hash, so a change for one role is checked and rolled out like a change of `spec.config`. The agents
/// of the other role reload unchanged settings.
pub fn hash(cluster: &ConsulCluster) -> String {
    let mut all = Settings::of(cluster);
    for (field, mode) in [("serverPods", Mode::Server), ("clientPods", Mode::Client)] {
        let own = Settings::of_role(cluster, mode).live;
        if !own.is_empty() {
            all.live.insert(field.to_owned(), json!(own));
        }
    }
    all.live_hash()
}

/// Whether the operator may add its keys to the node metadata of this role.
pub fn has_room_in_node_meta(cluster: &ConsulCluster, mode: Mode) -> bool {
    let spec = &cluster.spec;
    let configs = [Some(&spec.config), role_config(spec, mode)];
    let entries = configs.into_iter().flatten().flatten();
    let metas = entries.filter(|(key, _)| key.eq_ignore_ascii_case("node_meta"));
    metas.map(|(_, meta)| pairs(meta)).sum::<usize>() <= NODE_META_PAIRS_MAX
}

/// Whether a reload can add the mark of a node agent to the node metadata.
pub fn can_mark_node_agents(cluster: &ConsulCluster) -> bool {
    has_room_in_node_meta(cluster, Mode::Client) && accepts_reloads(cluster)
}

/// Whether agents accept the operator's reload requests. The operator has no token if ACLs are enabled through `spec.config`.
fn accepts_reloads(cluster: &ConsulCluster) -> bool {
    let own = AgentAcl::of(&cluster.spec);
    security::stages(cluster).acl > Stage::Disabled || !own.enabled || !own.is_closed
}

/// Whether the operator applies a change of this key by a reload.
///
/// Settings that the operator needs to reach the agents are excluded: after loading a wrong value, an agent could not be told to
/// load the right one. A rolling restart, in contrast, stops at the first agent that does not come back.
fn is_reloaded(path: &str) -> bool {
    is_live(path) && !path.starts_with("tls.") && path != "limits.https_handshake_timeout"
}

/// Moves the live settings of a block to `live`, and returns the others.
fn without_live(
    block: &Map<String, Value>,
    prefix: &str,
    live: &mut Map<String, Value>,
) -> Map<String, Value> {
    let mut others = Map::new();
    for (key, value) in block {
        // Agents ignore the case of keys.
        let path = format!("{prefix}{}", key.to_ascii_lowercase());
        if is_reloaded(&path) {
            live.insert(path, value.clone());
            continue;
        }
        let below = format!("{path}.");
        let has_live = |key: &&str| key.starts_with(&below) && is_reloaded(key);
        match value {
            Value::Object(inner) if LIVE_KEYS.iter().any(has_live) => {
                let left = without_live(inner, &below, live);
                // Drop empty blocks, so that adding or removing a block of live settings causes no restart.
                if !left.is_empty() {
                    others.insert(key.clone(), Value::Object(left));
                }
            }
            _ => {
                others.insert(key.clone(), value.clone());
            }
        }
    }
    others
}

/// Number of pairs in a map. HCL's form, a list of maps, is valid, too.
fn pairs(value: &Value) -> usize {
    match value {
        Value::Object(map) => map.len(),
        Value::Array(maps) => maps.iter().map(pairs).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(config: &Value) -> ConsulCluster {
        let spec = serde_json::from_value(json!({"config": config})).unwrap();
        ConsulCluster::new("demo", spec)
    }

    fn settings(config: &Value) -> Settings {
        Settings::of(&cluster(config))
    }

    #[test]
    fn reloadable_settings_are_split_from_the_others_in_nested_blocks() {
        let found = settings(&json!({
            "Log_Level": "DEBUG",
            "limits": {"kv_max_value_size": 1, "rpc_rate": 5, "request_limits": {"mode": "enforcing"}},
            "acl": {"tokens": {"agent": "a", "initial_management": "b"}},
            "services": [{"name": "web"}],
            "raft_trailing_logs": 5000,
            // A deprecated key, and a block that is not an object.
            "acl_token": "c",
            "telemetry": [{"disable_hostname": true}],
        }));
        assert_eq!(
            Value::Object(found.restart),
            json!({
                "limits": {"kv_max_value_size": 1},
                "acl": {"tokens": {"initial_management": "b"}},
                "raft_trailing_logs": 5000,
                "acl_token": "c",
                "telemetry": [{"disable_hostname": true}],
            })
        );
        assert_eq!(
            Value::Object(found.live),
            json!({
                "log_level": "DEBUG",
                "limits.rpc_rate": 5,
                "limits.request_limits.mode": "enforcing",
                "acl.tokens.agent": "a",
                "services": [{"name": "web"}],
            })
        );
    }

    #[test]
    fn settings_needed_to_reach_agents_require_a_restart() {
        let config = json!({
            "tls": {"https": {"tls_min_version": "TLSv1_3"}},
            "limits": {"https_handshake_timeout": "1s"},
        });
        let found = settings(&config);
        assert_eq!(Value::Object(found.restart.clone()), config);
        assert_eq!(found.live_hash(), "");
    }

    #[test]
    fn settings_hash_depends_only_on_the_reloadable_settings() {
        let hash = |config: Value| settings(&config).live_hash();
        let debug = hash(json!({"log_level": "DEBUG"}));
        assert_eq!(debug.len(), 10, "{debug}");
        assert_eq!(
            hash(json!({"log_level": "DEBUG", "enable_debug": true})),
            debug
        );
        assert_ne!(hash(json!({"log_level": "INFO"})), debug);
        assert_eq!(hash(json!({"enable_debug": true, "limits": {}})), "");
        let ordered = hash(json!({"node_meta": {"a": "1", "b": "2"}, "log_level": "INFO"}));
        let other = hash(json!({"log_level": "INFO", "node_meta": {"b": "2", "a": "1"}}));
        assert_eq!(ordered, other);
    }

    #[test]
    fn live_settings_of_a_role_change_the_hash_unless_a_role_has_no_room_for_it() {
        let with = |spec: Value| ConsulCluster::new("demo", serde_json::from_value(spec).unwrap());
        let own = json!({"config": {"log_level": "WARN", "enable_debug": true}});
        let clients = with(json!({"clientPods": own}));
        let servers = with(json!({"serverPods": own}));
        let restart = Settings::of_role(&clients, Mode::Client).restart;
        assert_eq!(json!(restart), json!({"enable_debug": true}));
        assert_ne!(hash(&clients), "");
        assert_ne!(hash(&clients), hash(&servers));

        let meta: Map<_, _> = (0..64).map(|key| (key.to_string(), json!("v"))).collect();
        let full = with(json!({"clientPods": own, "serverPods": {"config": {"node_meta": meta}}}));
        let restart = Settings::of_role(&full, Mode::Client).restart;
        assert_eq!(json!(restart), own["config"]);
        assert_eq!(hash(&full), "");
    }

    #[test]
    fn an_empty_block_equals_a_missing_block() {
        let rate = settings(&json!({"limits": {"request_limits": {"read_rate": 5}}}));
        for without in [json!({}), json!({"limits": {}})] {
            assert_eq!(settings(&without).restart, rate.restart);
        }
    }

    #[test]
    fn all_settings_need_a_restart_if_node_meta_has_no_room_for_the_hash() {
        let meta = |pairs: usize| {
            let pairs = (0..pairs).map(|number| (format!("k{number}"), json!("v")));
            json!({"node_meta": pairs.collect::<Map<String, Value>>(), "log_level": "INFO"})
        };
        assert!(settings(&meta(NODE_META_PAIRS_MAX)).restart.is_empty());
        let full = meta(64);
        assert_eq!(Value::Object(settings(&full).restart), full);
        assert_eq!(settings(&full).live_hash(), "");
    }

    #[test]
    fn all_settings_need_a_restart_if_agents_deny_reload_requests() {
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"default": "t"}});
        let config = json!({"acl": acl, "log_level": "INFO"});
        assert_eq!(Value::Object(settings(&config).restart), config);
        let mut secured = cluster(&config);
        let status = secured.status.get_or_insert_default();
        status.security.get_or_insert_default().acl = Stage::Full;
        assert_ne!(Settings::of(&secured).live_hash(), "");
        let open = json!({"acl": {"enabled": true}, "log_level": "INFO"});
        assert_ne!(settings(&open).live_hash(), "");
    }
}
