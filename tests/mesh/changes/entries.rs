//! Generates random config entries. With any combination of them, `api` and `db` have a healthy instance for each request.

use serde_json::{Value, json};
use tests::{Random, merge};

/// A change of a config entry.
#[derive(Debug)]
pub(super) enum Write {
    Set(Value),
    Delete(&'static str, &'static str),
}

/// The resolver of `api` or `db` without options. The subset `none` has no instances, so it always has a failover.
pub(super) fn plain_resolver(service: &str) -> Value {
    let version = |name: &str| json!({"Filter": format!("Service.Meta.version == {name}")});
    json!({
        "Kind": "service-resolver", "Name": service,
        "Subsets": {"v1": version("v1"), "v2": version("v2"), "none": version("none")},
        "Failover": {"none": {"ServiceSubset": "v1"}},
    })
}

pub(super) fn resolver(random: &mut Random) -> Write {
    let service = *random.pick(&["api", "api", "db"]);
    let targets = json!([{"ServiceSubset": "none"}, {"ServiceSubset": "v2"}]);
    let hashed = json!({"Policy": "ring_hash", "HashPolicies": [{"SourceIP": true}]});
    let options = [
        json!({"DefaultSubset": random.pick(&["v1", "none"])}),
        json!({"Failover": {"*": random.pick(&[json!({"ServiceSubset": "v1"}), json!({"Targets": targets})])}}),
        json!({"LoadBalancer": random.pick(&[json!({"Policy": "least_request"}), hashed])}),
        json!({"ConnectTimeout": "20s"}),
    ];
    let mut entry = plain_resolver(service);
    for option in options {
        if random.below(2) == 0 {
            merge(&mut entry, option);
        }
    }
    Write::Set(entry)
}

pub(super) fn router(random: &mut Random) -> Write {
    let matches = [
        json!({"PathPrefix": "/"}),
        json!({"PathRegex": "/.*", "Methods": ["GET"]}),
        json!({"PathExact": "/other"}),
    ];
    let routes = (0..random.below(3)).map(|_| {
        let destination = json!({"ServiceSubset": random.pick(&["", "v1", "v2", "none"])});
        json!({"Match": {"HTTP": random.pick(&matches)}, "Destination": destination})
    });
    match routes.collect::<Vec<_>>() {
        routes if routes.is_empty() => Write::Delete("service-router", "api"),
        routes => Write::Set(json!({"Kind": "service-router", "Name": "api", "Routes": routes})),
    }
}

pub(super) fn splitter(random: &mut Random) -> Write {
    let Some(weight) = *random.pick(&[None, Some(0), Some(50), Some(100)]) else {
        return Write::Delete("service-splitter", "api");
    };
    let splits = json!([
        {"Weight": weight, "ServiceSubset": random.pick(&["v1", "none"])},
        {"Weight": 100 - weight, "ServiceSubset": "v2"},
    ]);
    Write::Set(json!({"Kind": "service-splitter", "Name": "api", "Splits": splits}))
}

/// Changes the protocol of `db` only, because the protocol of `api` must match the gateway's listener.
pub(super) fn protocol(random: &mut Random) -> Write {
    let protocol = random.pick(&["tcp", "http", "http2", "grpc"]);
    Write::Set(json!({"Kind": "service-defaults", "Name": "db", "Protocol": protocol}))
}

pub(super) fn mistake(random: &mut Random) -> Write {
    let set = |headers: Value| json!({"Destination": {"RequestHeaders": {"Set": headers}}});
    let routes = [
        json!({"Match": {"HTTP": {"PathRegex": "*.json"}}}),
        set(json!({"x-share": "50%"})),
        set(json!({"Host": "files"})),
    ];
    Write::Set(json!({"Kind": "service-router", "Name": "files", "Routes": [random.pick(&routes)]}))
}

/// Sources that allow `web` and `edge`, deny `batch`, and treat `guest` as `action` says.
pub(super) fn sources(random: &mut Random, service: &str, action: &str) -> Value {
    let source = |name: &str, action: &str| json!({"Name": name, "Action": action});
    let under = |action: &str, path: &str| json!({"Action": action, "HTTP": {"PathPrefix": path}});
    let mut web = source("web", "allow");
    if service == "api" && random.below(2) == 0 {
        web = json!({"Name": "web", "Permissions": [under("deny", "/admin"), under("allow", "/")]});
    }
    let batch = source(random.pick::<&str>(&["batch", "*"]), "deny");
    json!([web, source("edge", "allow"), batch, source("guest", action)])
}
