//! Random config entries.

use serde_json::{Value, json};
use tests::Random;

use super::{SERVICES, object, once_in, writes};
use crate::table::Request;

const KINDS: [&str; 5] = [
    "service-defaults",
    "service-resolver",
    "service-router",
    "service-splitter",
    "service-intentions",
];

/// Returns the paths that read all config entries and their effects.
pub(super) fn paths() -> Vec<String> {
    let mut all: Vec<String> = KINDS.map(|kind| format!("config/{kind}")).into();
    all.push("connect/intentions".to_owned());
    all.extend(SERVICES.map(|service| format!("discovery-chain/{service}")));
    all
}

/// Writes or deletes an entry.
pub(super) fn change(random: &mut Random) -> Request {
    let kind = *random.pick(&KINDS);
    let name = *random.pick(&SERVICES);
    if once_in(random, 8) {
        return writes("DELETE", &format!("config/{kind}/{name}"), &Value::Null);
    }
    let other = *random.pick(&SERVICES);
    let mut entry = match kind {
        "service-defaults" => defaults(random, other),
        "service-resolver" => resolver(random, other),
        "service-router" => router(random, other),
        "service-splitter" => splitter(random, other),
        _ => intentions(random, other),
    };
    entry["Kind"] = json!(kind);
    entry["Name"] = json!(name);
    writes("PUT", "config", &entry)
}

/// Returns `value` with a probability of 1 in `chances`, and null otherwise.
fn maybe(random: &mut Random, chances: u64, value: Value) -> Value {
    if once_in(random, chances) {
        value
    } else {
        Value::Null
    }
}

fn defaults(random: &mut Random, other: &str) -> Value {
    let protocol = *random.pick(&["tcp", "http", "grpc"]);
    let mode = *random.pick(&["local", "remote", "none"]);
    let connections = random.below(3);
    object([
        ("Protocol", json!(protocol)),
        ("Meta", maybe(random, 4, json!({"a": "b"}))),
        ("MeshGateway", maybe(random, 4, json!({"Mode": mode}))),
        ("MaxInboundConnections", maybe(random, 4, json!(3))),
        ("ExternalSNI", maybe(random, 5, json!("x"))),
        (
            "UpstreamConfig",
            maybe(
                random,
                4,
                json!({
                    "Defaults": {"ConnectTimeoutMs": 5, "Limits": {"MaxConnections": connections}},
                    "Overrides": [{"Name": other, "Protocol": "http"}],
                }),
            ),
        ),
        (
            "Expose",
            maybe(
                random,
                5,
                json!({"Checks": true, "Paths": [{"Path": "/a", "LocalPathPort": 1, "ListenerPort": 2}]}),
            ),
        ),
    ])
}

fn resolver(random: &mut Random, other: &str) -> Value {
    let timeout = maybe(random, 3, json!("1m30s"));
    if once_in(random, 3) {
        return object([
            ("ConnectTimeout", timeout),
            ("Redirect", json!({"Service": other})),
        ]);
    }
    let subsets = json!({"v1": {"Filter": "Service.Meta.m == 1", "OnlyPassing": true}});
    object([
        ("ConnectTimeout", timeout),
        ("Subsets", maybe(random, 2, subsets)),
        (
            "Failover",
            maybe(random, 4, json!({"*": {"Service": other}})),
        ),
        (
            "LoadBalancer",
            maybe(random, 5, json!({"Policy": "maglev"})),
        ),
    ])
}

fn router(random: &mut Random, other: &str) -> Value {
    let condition = [
        json!({"PathPrefix": "/a"}),
        json!({"PathExact": "/b"}),
        json!({"Header": [{"Name": "x", "Exact": "1"}]}),
        json!({"Methods": ["GET"]}),
    ];
    let retries = maybe(random, 2, json!(2));
    let destination = object([("Service", json!(other)), ("NumRetries", retries)]);
    let condition = random.pick(&condition).clone();
    json!({"Routes": [{"Match": {"HTTP": condition}, "Destination": destination}]})
}

fn splitter(random: &mut Random, other: &str) -> Value {
    if once_in(random, 2) {
        json!({"Splits": [{"Weight": 100, "Service": other}]})
    } else {
        json!({"Splits": [{"Weight": 99.5}, {"Weight": 0.5, "Service": other}]})
    }
}

fn intentions(random: &mut Random, other: &str) -> Value {
    let action = *random.pick(&["allow", "deny"]);
    let mut sources = vec![json!({"Name": other, "Action": action})];
    if once_in(random, 2) {
        sources.push(json!({"Name": "*", "Action": "deny", "Description": "d"}));
    }
    if once_in(random, 4) {
        let permission =
            json!({"Action": "allow", "HTTP": {"PathPrefix": "/a", "Methods": ["GET"]}});
        sources[0] = json!({"Name": other, "Permissions": [permission]});
    }
    json!({"Sources": sources})
}
