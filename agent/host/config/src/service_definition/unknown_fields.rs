//! Finds service mesh fields that Consul does not have, which are usually typos. Pure.

use serde_json::Value;

use agent_entries::central_config::is_empty;
use agent_types::document::set_fields;

/// The fields of each block of the mesh, by the block's name.
#[rustfmt::skip]
const BLOCKS: [(&str, &[&str]); 10] = [
    ("connect", &["Native", "SidecarService"]),
    ("proxy", &[
        "AccessLogs", "Config", "DestinationServiceID", "DestinationServiceName", "EnvoyExtensions", "Expose",
        "LocalServiceAddress", "LocalServicePort", "LocalServicePorts", "LocalServiceSocketPath", "MeshGateway", "Mode",
        "MutualTLSMode", "TransparentProxy", "Upstreams",
    ]),
    ("AccessLogs", &["DisableListenerLogs", "Enabled", "JSONFormat", "Path", "TextFormat", "Type"]),
    ("EnvoyExtensions", &["Arguments", "ConsulVersion", "EnvoyVersion", "Name", "Required"]),
    ("Expose", &["Checks", "Paths"]),
    ("LocalServicePorts", &["Default", "Name", "Port"]),
    ("MeshGateway", &["Mode"]),
    ("Paths", &["ListenerPort", "LocalPathPort", "ParsedFromCheck", "Path", "Protocol"]),
    ("TransparentProxy", &["DialedDirectly", "OutboundListenerPort"]),
    ("Upstreams", &[
        "CentrallyConfigured", "Config", "Datacenter", "DestinationName", "DestinationNamespace", "DestinationPartition",
        "DestinationPeer", "DestinationPort", "DestinationType", "IngressHosts", "LocalBindAddress", "LocalBindPort",
        "LocalBindSocketMode", "LocalBindSocketPath", "MeshGateway",
    ]),
];

/// Whether an unknown field with this lower-case key has a meaningful value. Consul's Go client sends zero values for the fields
/// that only newer versions know.
pub fn has_effect(key: &str, value: &Value) -> bool {
    match value {
        Value::String(text) if text == "default" => {
            !(key.ends_with("namespace") || key.ends_with("partition"))
        }
        Value::Object(fields) => fields.iter().any(|(key, value)| has_effect(key, value)),
        value => !is_empty(value),
    }
}

/// Path of the first unknown or misplaced field in `connect` and `proxy` of a service, such as
/// `proxy.Upstreams[0].destnation_name`.
pub fn first_in_mesh(service: &Value) -> Option<String> {
    let mut blocks = ["connect", "proxy"].into_iter();
    blocks.find_map(|block| first_in_block(block, service.get(block)?))
}

/// As [`first_in_mesh`], for one block. The path starts with the block's name.
pub(super) fn first_in_block(block: &str, value: &Value) -> Option<String> {
    // The other fields hold no object, or one with user-defined keys.
    let (_, known) = BLOCKS.iter().find(|(name, _)| *name == block)?;
    let first_in = |item: &Value| {
        set_fields(item.as_object()?).find_map(|(name, value)| match name.as_str() {
            // This field holds a nested service definition.
            "SidecarService" if block == "connect" => {
                first_in_mesh(value).map(|inside| format!("{name}.{inside}"))
            }
            name if known.contains(&name) => first_in_block(name, value),
            name => has_effect(&name.to_lowercase(), value).then(|| name.to_owned()),
        })
    };
    match value {
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(at, item)| Some(format!("{block}[{at}].{}", first_in(item)?)))
        }
        value => Some(format!("{block}.{}", first_in(value)?)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_proxy_fields_are_reported_except_inside_free_form_maps() {
        let extension = json!({"Name": "builtin/lua", "Arguments": {"ProxyType": "x", "a_b": 1}});
        let proxy = json!({"Config": {"a": 1}, "EnvoyExtensions": [extension], "Upstreams": [{"newer": null}, {"prot": 1}]});
        let known = json!({"proxy": {"Config": {"a": 1}, "EnvoyExtensions": [extension]}, "zz": 1});
        assert_eq!(first_in_mesh(&known), None);
        let sidecar = json!({"connect": {"SidecarService": {"proxy": proxy}}});
        assert_eq!(
            first_in_mesh(&sidecar).as_deref(),
            Some("connect.SidecarService.proxy.Upstreams[1].prot")
        );
    }

    #[test]
    fn misplaced_mesh_fields_are_reported_and_empty_ones_are_not() {
        let misplaced = json!({"connect": {"Upstreams": [{"DestinationName": "db"}]}});
        assert_eq!(
            first_in_mesh(&misplaced).as_deref(),
            Some("connect.Upstreams")
        );
        let newer = json!({"proxy": {"Newer": {"Mode": ""}, "Namespace": "default"}});
        assert_eq!(first_in_mesh(&newer), None);
    }
}
