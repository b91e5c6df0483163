//! Finds service mesh fields that Consul does not have, which are usually typos. Pure.

use serde_json::Value;

use super::mesh::is_known;
use agent_types::document::set_fields;

/// Path of the first unknown field in `connect` and `proxy` of a service, such as `proxy.Upstreams[0].destnation_name`.
pub fn first_in_mesh(service: &Value) -> Option<String> {
    let mut blocks = ["connect", "proxy"].into_iter();
    blocks.find_map(|block| first(service.get(block)?, block))
}

fn first(value: &Value, path: &str) -> Option<String> {
    match value {
        Value::Object(fields) => set_fields(fields).find_map(|(name, value)| {
            let path = format!("{path}.{name}");
            match name.as_str() {
                // The keys inside these fields are user-defined.
                "Arguments" | "Config" | "Meta" => None,
                // This field holds a nested service definition.
                "SidecarService" => first_in_mesh(value).map(|inside| format!("{path}.{inside}")),
                name if is_known(name) => first(value, &path),
                _ => Some(path),
            }
        }),
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(at, item)| first(item, &format!("{path}[{at}]")))
        }
        _ => None,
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
}
