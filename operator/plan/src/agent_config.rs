//! The configuration that a spec gives to agents: `spec.config`, the role's own `config`, and `-hcl` in `spec.extraArgs`. Pure.

use agent_types::document;
use serde_json::{Map, Value, json};

use crate::plan::Mode;
use operator_api::crd::ConsulClusterSpec;

/// Returns `spec.config` plus the spec fields that map to a configuration key.
pub fn file(spec: &ConsulClusterSpec) -> Map<String, Value> {
    with_quota(spec.config.clone(), spec)
}

/// Like [`file()`], but with the role's own configuration merged in.
pub fn role_file(spec: &ConsulClusterSpec, mode: Mode) -> Map<String, Value> {
    with_quota(merged(spec, mode), spec)
}

/// The role's own configuration, unless it is empty.
pub fn role_config(spec: &ConsulClusterSpec, mode: Mode) -> Option<&Map<String, Value>> {
    let config = match mode {
        Mode::Server => &spec.server_pods.as_ref()?.config,
        Mode::Client => &spec.client_pods.as_ref()?.config,
    };
    (!config.is_empty()).then_some(config)
}

/// The [`revision_text`] of the role's whole own configuration, including its reloadable keys.
pub fn role_revision(spec: &ConsulClusterSpec, mode: Mode) -> String {
    role_config(spec, mode).map_or_else(String::new, revision_text)
}

/// The text that these settings of a role add to the role's revision hash.
pub fn revision_text(config: &Map<String, Value>) -> String {
    if config.is_empty() {
        return String::new();
    }
    let mut config = json!(config);
    config.sort_all_objects();
    format!("\n{config}")
}

/// `spec.config` with the role's own configuration merged over it.
pub(crate) fn merged(spec: &ConsulClusterSpec, mode: Mode) -> Map<String, Value> {
    let mut config = spec.config.clone();
    if let Some(own) = role_config(spec, mode) {
        merge(&mut config, own);
    }
    config
}

/// Merges objects key by key, in any letter case, and replaces all other values.
fn merge(base: &mut Map<String, Value>, over: &Map<String, Value>) {
    for (key, value) in over {
        let known = base.keys().find(|known| known.eq_ignore_ascii_case(key));
        let key = known.unwrap_or(key).clone();
        match (base.entry(key).or_insert(Value::Null), value) {
            (Value::Object(base), Value::Object(over)) => merge(base, over),
            (base, _) => base.clone_from(value),
        }
    }
}

fn with_quota(mut config: Map<String, Value>, spec: &ConsulClusterSpec) -> Map<String, Value> {
    if let Some(quota) = &spec.state_quota {
        let limits = config.entry("limits").or_insert(json!({}));
        let block = match limits {
            Value::Array(blocks) => blocks.first_mut(),
            block => Some(block),
        };
        // If `limits` is not an object, leave it for the agent to reject.
        if let Some(Value::Object(block)) = block {
            block.insert("state_quota".to_owned(), json!(quota));
        }
    }
    config
}

/// The configurations of the servers. Later ones have precedence.
pub fn configurations(spec: &ConsulClusterSpec) -> Vec<Value> {
    // Skip fragments that do not parse: the agent reports their errors.
    let fragments = fragments(&spec.extra_args).filter_map(|text| document::parse(text).ok());
    let mut all = vec![Value::Object(merged(spec, Mode::Server))];
    all.extend(fragments.map(document::to_json));
    all
}

/// The values of the flag `-hcl`.
fn fragments(args: &[String]) -> impl Iterator<Item = &str> {
    args.iter().enumerate().filter_map(move |(index, arg)| {
        let flag = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-'))?;
        match flag.strip_prefix("hcl")? {
            "" => args.get(index + 1).map(String::as_str),
            value => value.strip_prefix('='),
        }
    })
}

/// Looks up a field of a block, ignoring case. An HCL block is represented as a list of one object.
pub fn field<'a>(block: &'a Value, name: &str) -> Option<&'a Value> {
    match block {
        Value::Object(fields) => {
            let mut fields = fields.iter();
            let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
            found
                .map(|(_, value)| value)
                .filter(|value| !value.is_null())
        }
        Value::Array(blocks) => field(blocks.first()?, name),
        _ => None,
    }
}

/// Whether the new spec adds a gossip key and enforces it at once. Restarted agents could then not gossip with the others.
pub fn splits_gossip(before: &ConsulClusterSpec, now: &ConsulClusterSpec) -> bool {
    let last = |spec, key| {
        configurations(spec)
            .iter()
            .rev()
            .find_map(|config| field(config, key).cloned())
    };
    let has_key = |spec| last(spec, "encrypt").is_some_and(|key| key != "");
    let is_off = |key| last(now, key) == Some(Value::Bool(false));
    let is_staged = is_off("encrypt_verify_incoming") && is_off("encrypt_verify_outgoing");
    before.servers > 1 && !has_key(before) && has_key(now) && !is_staged
}

/// Path at which the servers serve the web interface. None if the spec does not turn it on.
pub fn web_interface(spec: &ConsulClusterSpec) -> Option<String> {
    let flags = ["-ui", "--ui", "-ui=true", "--ui=true"];
    let mut args = spec.extra_args.iter();
    let has_flag = args.any(|arg| flags.contains(&arg.as_str()));
    let mut is_on = false;
    let mut path = "ui".to_owned();
    for config in configurations(spec) {
        let block = field(&config, "ui_config").unwrap_or(&Value::Null);
        if let Some(enabled) = field(block, "enabled").or_else(|| field(&config, "ui")) {
            is_on = *enabled == Value::Bool(true);
        }
        let own_path = field(block, "content_path").or_else(|| field(&config, "ui_content_path"));
        if let Some(Value::String(text)) = own_path
            && !text.is_empty()
        {
            path.clone_from(text);
        }
    }
    // Agents refuse other paths.
    let is_path = |b: u8| b.is_ascii_alphanumeric() || b"-_/".contains(&b);
    let path = path.trim_matches('/');
    let is_served = (is_on || has_flag) && path.bytes().all(is_path);
    is_served.then(|| format!("/{path}/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gossip_key_can_only_be_added_in_stages() {
        let spec = |config: Value| serde_json::from_value(json!({"config": config})).unwrap();
        let staged = json!({"encrypt": "k", "encrypt_verify_incoming": false, "encrypt_verify_outgoing": false});
        let [plain, staged, full] = [json!({}), staged, json!({"encrypt": "k"})].map(spec);
        assert!(splits_gossip(&plain, &full));
        assert!(!splits_gossip(&plain, &staged) && !splits_gossip(&staged, &full));
    }

    #[test]
    fn state_quota_is_merged_into_limits() {
        let spec = json!({"stateQuota": "1Gi", "config": {"limits": {"rpc_rate": 5}}});
        let config = file(&serde_json::from_value(spec).unwrap());
        assert_eq!(
            config["limits"],
            json!({"rpc_rate": 5, "state_quota": "1Gi"})
        );
    }

    #[test]
    fn detects_every_way_to_enable_the_web_interface() {
        let of = |spec: Value| web_interface(&serde_json::from_value(spec).unwrap());
        let consul = Some("/consul/".to_owned());
        let plain = Some("/ui/".to_owned());
        for (spec, expected) in [
            (json!({"config": {"ui_config": {"enabled": true}}}), &plain),
            (
                json!({"config": {"UI_config": [{"enabled": true}]}}),
                &plain,
            ),
            (json!({"config": {"ui": true}}), &plain),
            (json!({"extraArgs": ["-ui"]}), &plain),
            (
                json!({"extraArgs": ["-hcl", "ui_config { enabled = true content_path = \"/consul\" }"]}),
                &consul,
            ),
            (
                json!({"config": {"ui_config": {"enabled": true, "content_path": "/a b/"}}}),
                &None,
            ),
            (
                json!({"config": {"ui": true}, "extraArgs": ["-hcl=ui = false"]}),
                &None,
            ),
            (json!({"config": {"ui_config": {"dir": "/page"}}}), &None),
            (json!({}), &None),
        ] {
            assert_eq!(of(spec.clone()), *expected, "{spec}");
        }
    }
}
