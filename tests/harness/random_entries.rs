//! Random config entries that refer to each other, because all kinds share a few names.

use serde_json::{Map, Value, json};

use crate::wait::Random;

/// Each kind that users can write, with its name if only one is valid.
pub const ENTRY_KINDS: [(&str, Option<&str>); 18] = [
    ("service-defaults", None),
    ("service-resolver", None),
    ("service-router", None),
    ("service-splitter", None),
    ("service-intentions", None),
    ("proxy-defaults", Some("global")),
    ("mesh", Some("mesh")),
    ("exported-services", Some("default")),
    ("ingress-gateway", None),
    ("terminating-gateway", None),
    ("api-gateway", None),
    ("http-route", None),
    ("tcp-route", None),
    ("inline-certificate", None),
    ("file-system-certificate", None),
    ("jwt-provider", None),
    ("control-plane-request-limit", None),
    ("rate-limit", Some("global")),
];

const PEM: &str = "-----BEGIN X-----\n-----END X-----";

/// An entry that refers to some of `names`. Other entries may make it inconsistent. Its rate limits refuse no request.
///
/// # Panics
/// If `kind` is not in [`ENTRY_KINDS`].
pub fn random_entry(random: &mut Random, kind: &str, name: &str, names: &[&str]) -> Value {
    let other = *random.pick(names);
    let mut entry = match kind {
        "service-defaults" => defaults(random, other),
        "service-resolver" => resolver(random, other),
        "service-router" => router(random, other),
        "service-splitter" => splitter(random, other),
        "service-intentions" => intentions(random, other),
        "proxy-defaults" => json!({
            "Config": {"protocol": random.pick(&["http", "http", "tcp"])},
            "MutualTLSMode": random.pick(&["", "strict", "permissive"]),
        }),
        "mesh" => json!({"AllowEnablingPermissiveMutualTLS": random.once_in(2)}),
        "exported-services" => {
            json!({"Services": [{"Name": random.pick(&[other, "*"]), "Consumers": [{"Peer": "east"}]}]})
        }
        "ingress-gateway" => {
            let (protocol, service) =
                *random.pick(&[("tcp", other), ("http", other), ("http", "*")]);
            json!({"Listeners": [{"Port": 80, "Protocol": protocol, "Services": [{"Name": service}]}]})
        }
        "terminating-gateway" => json!({"Services": [{"Name": random.pick(&[other, other, "*"])}]}),
        "api-gateway" => json!({"Listeners": [
            {"Name": "a", "Port": 80, "Protocol": random.pick(&["http", "tcp"])},
            {"Name": "b", "Port": 443, "Protocol": "http", "TLS": {"Certificates": [{"Name": other}]}},
        ]}),
        "http-route" => json!({
            "Parents": [{"Name": random.pick(names), "SectionName": random.pick(&["", "a", "b"])}],
            "Rules": [{"Services": [{"Name": other}]}],
        }),
        "tcp-route" => {
            json!({"Parents": [{"Name": random.pick(names)}], "Services": [{"Name": other}]})
        }
        "inline-certificate" => {
            json!({"Certificate": PEM, "PrivateKey": PEM, "Meta": {"of": other}})
        }
        "file-system-certificate" => json!({"Certificate": other, "PrivateKey": other}),
        "jwt-provider" => json!({"JSONWebKeySet": {"Local": {"Filename": other}}}),
        "control-plane-request-limit" => {
            json!({"Mode": "permissive", "ReadRate": random.below(100)})
        }
        "rate-limit" => json!({"Config": {"Priority": false, "ReadRate": random.below(100)}}),
        _ => panic!("{kind} is no kind of config entry"),
    };
    entry["Kind"] = json!(kind);
    entry["Name"] = json!(name);
    entry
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
    if random.once_in(3) {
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
    if random.once_in(2) {
        json!({"Splits": [{"Weight": 100, "Service": other}]})
    } else {
        json!({"Splits": [{"Weight": 99.5}, {"Weight": 0.5, "Service": other}]})
    }
}

fn intentions(random: &mut Random, other: &str) -> Value {
    let action = *random.pick(&["allow", "deny"]);
    let mut sources = vec![json!({"Name": other, "Action": action})];
    if random.once_in(2) {
        sources.push(json!({"Name": "*", "Action": "deny", "Description": "d"}));
    }
    if random.once_in(4) {
        let permission =
            json!({"Action": "allow", "HTTP": {"PathPrefix": "/a", "Methods": ["GET"]}});
        sources[0] = json!({"Name": other, "Permissions": [permission]});
    }
    json!({"Sources": sources})
}

/// Returns `value` with a probability of 1 in `chances`, and null otherwise.
fn maybe(random: &mut Random, chances: u64, value: Value) -> Value {
    if random.once_in(chances) {
        value
    } else {
        Value::Null
    }
}

/// Builds an object from these fields, omitting null values.
fn object(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    Value::Object(fields.collect::<Map<_, _>>())
}
