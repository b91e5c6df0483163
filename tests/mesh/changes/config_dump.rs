//! Compares the active configuration of two Envoys.

use std::collections::BTreeMap;

use serde_json::Value;
use tests::Envoy;

/// The lists in `/config_dump`, each with the JSON pointer of an item's resource and the field that holds its name.
const LISTS: [(&str, &str, &str); 7] = [
    ("dynamic_active_clusters", "/cluster", "name"),
    ("dynamic_warming_clusters", "/cluster", "name"),
    ("dynamic_listeners", "/active_state/listener", "name"),
    ("dynamic_listeners", "/warming_state/listener", "name"),
    (
        "dynamic_endpoint_configs",
        "/endpoint_config",
        "cluster_name",
    ),
    (ROUTES, "/route_config", "name"),
    ("dynamic_active_secrets", "/secret", "name"),
];
const ROUTES: &str = "dynamic_route_configs";

/// The first difference between the resources of two Envoys, as an error.
pub(super) fn compare(old: &Envoy, fresh: &Envoy) -> Result<(), String> {
    let mut old = resources(old);
    let fresh = resources(fresh);
    for (key, wanted) in &fresh {
        match old.remove(key) {
            Some(found) if found == *wanted => {}
            found => {
                return Err(format!(
                    "{key:?} is {}, not {wanted}",
                    found.unwrap_or_default()
                ));
            }
        }
    }
    // Ignore leftover routes, because a draining listener keeps its routes.
    match old.keys().find(|(list, ..)| *list != ROUTES) {
        Some(key) => Err(format!("{key:?} is left over")),
        None => Ok(()),
    }
}

fn resources(envoy: &Envoy) -> BTreeMap<(&'static str, &'static str, String), Value> {
    let dump = envoy.admin_json("/config_dump?include_eds");
    let mut found = BTreeMap::new();
    for (list, place, name) in LISTS {
        let parts = dump["configs"].as_array().into_iter().flatten();
        let items = parts.filter_map(|part| part[list].as_array()).flatten();
        for mut resource in items.filter_map(|item| item.pointer(place).cloned()) {
            // Sort the endpoints, because Envoy lists them in the order in which it received them.
            if let Some(Value::Array(localities)) = resource.get_mut("endpoints") {
                for locality in localities.iter_mut() {
                    let endpoints = locality
                        .get_mut("lb_endpoints")
                        .and_then(Value::as_array_mut);
                    endpoints
                        .into_iter()
                        .for_each(|all| all.sort_by_key(Value::to_string));
                }
                localities.sort_by_key(Value::to_string);
            }
            found.insert((list, place, resource[name].to_string()), resource);
        }
    }
    found
}
