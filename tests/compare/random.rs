//! Generates random state changes from a seed. After each change, both agents must return the same state.
//!
//! Only a few names are used, so that changes affect the same objects. The values are accepted by both agents, unless the current
//! state makes them invalid. The tables cover other invalid input.

use ::tests::Random;
use serde_json::{Value, json};

use crate::table::{Group, Known, ROOT, Reason, Request, with_acls};

mod entries;
mod local;

/// Generates a group from a seed.
type Draw = fn(u64) -> Group;

/// The random groups, by name.
pub(crate) const GROUPS: [(&str, Draw); 2] = [("random", group), ("random-agent", local::group)];

const CHANGES: usize = 400;
const SERVICES: [&str; 5] = ["web", "more", "db", "api", "cache"];
const NODES: [&str; 4] = ["a", "B", "c.d", "e"];
/// The KV keys, URL-encoded for use in a path.
const KEYS: [&str; 9] = ["a", "a/", "a/b", "a/b/c", "ab", "b", "B", "%C3%A9", "a%20b"];

const DEFAULT: &str = "where Consul shows a default";

/// Fields that may differ after any change, each with a quotation from the compatibility page.
const KNOWN: [(&str, &str); 8] = [
    ("*/LockIndex", "`LockIndex` of a key only grows"),
    ("*/AutoVirtualIPs*", "A service has a virtual IP"),
    ("*/consul-virtual/Address", "A service has a virtual IP"),
    ("*/ManualVirtualIPs", DEFAULT),
    ("*/ParsedFromCheck", DEFAULT),
    ("*/Upstreams/*/Datacenter", DEFAULT),
    ("*/Upstreams/*/DestinationType", DEFAULT),
    ("*/Upstreams/*/MeshGateway", DEFAULT),
];

fn known(of: &[(&str, &str)]) -> Vec<Known> {
    let known = of.iter().map(|(field, words)| Known {
        field: (*field).to_owned(),
        reason: Reason::Page((*words).to_owned()),
    });
    known.collect()
}

/// Generates the changes for a seed, each followed by requests that read its effects.
fn group(seed: u64) -> Group {
    let mut random = Random::new(seed);
    // Locks need sessions.
    let mut requests: Vec<Request> = (0..3)
        .map(|number| new_session(number, "release"))
        .collect();
    for _ in 0..CHANGES {
        let (change, shown) = change(&mut random);
        requests.push(change);
        requests.extend(shown.iter().map(|path| shows(path)));
    }
    Group {
        settings: with_acls(),
        ends_early: true,
        known: known(&KNOWN),
        requests,
    }
}

/// Returns a random change, and the paths that read the state it affects.
fn change(random: &mut Random) -> (Request, Vec<String>) {
    match random.below(8) {
        0..2 => (key(random), paths(&["kv/?recurse", "session/list"])),
        2 => (session(random), paths(&["kv/?recurse", "session/list"])),
        3..5 => (catalog(random), catalog_paths()),
        5..7 => (entries::change(random), entries::paths()),
        _ => (
            acl(random),
            paths(&["acl/policies", "acl/roles", "acl/tokens"]),
        ),
    }
}

fn paths(of: &[&str]) -> Vec<String> {
    of.iter().map(|path| (*path).to_owned()).collect()
}

fn catalog_paths() -> Vec<String> {
    let mut all = paths(&[
        "catalog/nodes",
        "catalog/services",
        "health/state/any",
        "internal/ui/services",
    ]);
    for service in SERVICES {
        let of = ["catalog/service", "health/service", "health/connect"];
        all.extend(of.map(|path| format!("{path}/{service}")));
    }
    all.extend(NODES.map(|node| format!("catalog/node-services/{node}")));
    all
}

/// Builds a write request, for which any two error responses count as equal. A `Value::Null` body means no body.
fn writes(method: &str, path: &str, body: &Value) -> Request {
    let separator = if path.contains('?') { '&' } else { '?' };
    let body = match body {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        json => json.to_string(),
    };
    Request {
        method: method.to_owned(),
        path: format!("/v1/{path}{separator}token={ROOT}"),
        body,
        any_refusal: true,
        ..Request::default()
    }
}

fn shows(path: &str) -> Request {
    let of_built_in: &[(&str, &str)] = match path {
        "acl/policies" => &[
            ("/*/Datacenters", DEFAULT),
            (
                "/*/Description",
                "Built-in policies have other descriptions",
            ),
        ],
        "acl/tokens" => &[("/*/*Index", "can read the anonymous token")],
        _ => &[],
    };
    Request {
        known: known(of_built_in),
        only: vec!["status".to_owned(), "/*".to_owned()],
        unordered: true,
        any_refusal: false,
        ..writes("GET", path, &Value::Null)
    }
}

/// Adds a field to an object with a probability of 1 in `chances`.
fn sometimes(random: &mut Random, chances: u64, object: &mut Value, field: &str, value: Value) {
    if random.once_in(chances) {
        object[field] = value;
    }
}

fn new_session(number: u64, behavior: &str) -> Request {
    let body = json!({"Name": "l", "LockDelay": "0s", "Behavior": behavior, "NodeChecks": []});
    Request {
        keep: vec![(format!("s{number}"), "/ID".to_owned())],
        ..writes("PUT", "session/create", &body)
    }
}

fn session(random: &mut Random) -> Request {
    let number = random.below(3);
    if random.once_in(2) {
        new_session(number, random.pick::<&str>(&["release", "delete"]))
    } else {
        writes(
            "PUT",
            &format!("session/destroy/{{s{number}}}"),
            &Value::Null,
        )
    }
}

fn key(random: &mut Random) -> Request {
    let key = *random.pick(&KEYS);
    let value = json!(*random.pick(&["", "1", "a long value", "{\"a\": 1}"]));
    let session = random.below(3);
    match random.below(8) {
        0 => writes("DELETE", &format!("kv/{key}"), &Value::Null),
        1 => writes("DELETE", &format!("kv/{key}?recurse"), &Value::Null),
        2 => writes("PUT", &format!("kv/{key}?cas=0"), &value),
        3 => writes("PUT", &format!("kv/{key}?acquire={{s{session}}}"), &value),
        4 => writes("PUT", &format!("kv/{key}?release={{s{session}}}"), &value),
        5 => writes(
            "PUT",
            &format!("kv/{key}?flags={}", random.below(5)),
            &value,
        ),
        6 => writes("PUT", &format!("kv/{key}"), &value),
        _ => {
            let verbs = [
                "set",
                "get",
                "delete",
                "delete-tree",
                "get-tree",
                "check-not-exists",
                "lock",
                "unlock",
            ];
            let operations: Vec<Value> = (0..=random.below(4))
                .map(|_| {
                    let verb = *random.pick(&verbs);
let key = *random.pick(&["a", "a/b", "b"]);
                    json!({"KV": {"Verb": verb, "Key": key, "Value": "eA==", "Session": format!("{{s{session}}}")}})
                })
                .collect();
            writes("PUT", "txn", &operations.into())
        }
    }
}

fn catalog(random: &mut Random) -> Request {
    let node = *random.pick(&NODES);
    let service = *random.pick(&SERVICES);
    if random.once_in(4) {
        let mut gone = json!({"Node": node});
        sometimes(random, 2, &mut gone, "ServiceID", json!(service));
        return writes("PUT", "catalog/deregister", &gone);
    }
    let address = *random.pick(&["10.0.1.1", "10.0.1.2", "host"]);
    let mut new = json!({"Node": node, "Address": address});
    sometimes(random, 4, &mut new, "NodeMeta", json!({"rack": "1"}));
    sometimes(
        random,
        4,
        &mut new,
        "TaggedAddresses",
        json!({"lan": "10.9.9.9"}),
    );
    sometimes(random, 8, &mut new, "SkipNodeUpdate", json!(true));
    if random.once_in(2) {
        new["Service"] = instance(random, service);
    }
    let status = *random.pick(&["passing", "warning", "critical"]);
    let mut check = json!({"Name": "c", "Status": status});
    sometimes(random, 2, &mut check, "CheckID", json!("x"));
    sometimes(random, 3, &mut check, "Output", json!("o"));
    sometimes(
        random,
        4,
        &mut check,
        "Definition",
        json!({"TCP": "x", "Interval": "10s", "Timeout": "1s"}),
    );
    if let Some(id) = new["Service"]["ID"].as_str() {
        let id = json!(id);
        sometimes(random, 2, &mut check, "ServiceID", id);
    }
    sometimes(random, 2, &mut new, "Check", check);
    writes("PUT", "catalog/register", &new)
}

fn instance(random: &mut Random, service: &str) -> Value {
    let mut new = json!({"Service": service, "Port": 1 + random.below(9)});
    let id = format!("{service}{}", random.below(2));
    sometimes(random, 2, &mut new, "ID", json!(id));
    sometimes(random, 2, &mut new, "Tags", json!(["v2", "v1", "a b"]));
    sometimes(random, 3, &mut new, "Meta", json!({"m": "1"}));
    let address = *random.pick(&["10.0.0.1", "::1", "host"]);
    sometimes(random, 3, &mut new, "Address", json!(address));
    let weights = json!({"Passing": random.below(3), "Warning": 1});
    sometimes(random, 4, &mut new, "Weights", weights);
    sometimes(random, 5, &mut new, "EnableTagOverride", json!(true));
    match random.below(8) {
        0 => new["Connect"] = json!({"Native": true}),
        1 => {
            let upstream = *random.pick(&SERVICES);
            new["Service"] = json!(format!("{service}-proxy"));
            new["Kind"] = json!("connect-proxy");
            new["Proxy"] = json!({
                "DestinationServiceName": service,
                "Upstreams": [{"DestinationName": upstream, "LocalBindPort": 9}],
            });
        }
        _ => {}
    }
    new
}

fn acl(random: &mut Random) -> Request {
    let [first, second] = [random.below(3), random.below(3)];
    let rules = *random.pick(&["", "key \"a\" { policy = \"read\" }", "operator = \"read\""]);
    let policies = json!([{"Name": format!("p{first}")}, {"Name": format!("p{second}")}]);
    let services = json!([{"ServiceName": *random.pick(&SERVICES)}]);
    let kind = random.below(3);
    let mut new = match kind {
        0 => json!({"Name": format!("p{first}"), "Rules": rules}),
        1 => json!({"Name": format!("r{first}")}),
        _ => json!({"Description": "t", "Local": random.once_in(4)}),
    };
    if kind > 0 {
        sometimes(random, 2, &mut new, "Policies", policies);
        sometimes(random, 2, &mut new, "ServiceIdentities", services);
    }
    if kind > 1 {
        sometimes(
            random,
            2,
            &mut new,
            "Roles",
            json!([{"Name": format!("r{second}")}]),
        );
    }
    writes(
        "PUT",
        ["acl/policy", "acl/role", "acl/token"][kind as usize],
        &new,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_generates_the_same_random_changes() {
        for (_, draw) in GROUPS {
            assert_eq!(draw(1), draw(1));
            assert_ne!(draw(1), draw(2));
        }
    }
}
