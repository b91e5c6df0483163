//! Checks with random writes that a response body never changes without a higher index.

use std::collections::BTreeSet;

use super::*;
use agent_env::{Random as _, SeededRandom};
use agent_state::{RevisionCommand, RevisionSettings};

/// The reads of keys, catalog, sessions, queries and config entries that have an index.
const READS: &str = "kv/a/a kv/a/?recurse kv/?keys&separator=/
    history/kv/a/?recurse history/kv/a/?deleted history/config/?recurse undo/kv/a/?recurse
    catalog/nodes catalog/nodes?node-meta=k:a catalog/services catalog/services?node-meta=k:a
    catalog/services?filter=NodeMeta.k==a catalog/service/a catalog/service/out catalog/connect/a
    catalog/service/proxy?merge-central-config catalog/node/a catalog/node-services/a?merge-central-config
    catalog/node/00000000-0000-0000-0000-000000000001 catalog/gateway-services/out catalog/gateway-services/in
    health/node/a health/checks/a health/service/a health/service/a?passing
    health/service/proxy health/service/out health/connect/a health/ingress/a health/state/any
    health/state/critical health/state/any?node-meta=k:a
    session/list session/node/a query config/service-defaults config/service-defaults/a discovery-chain/a
    connect/intentions connect/intentions/match?by=destination&name=a exported-services operator/usage
    internal/ui/nodes internal/ui/node/a internal/ui/services internal/ui/catalog-overview
    internal/ui/service-topology/a?kind= internal/ui/gateway-services-nodes/out internal/ui/gateway-intentions/out";

/// Method, path and body of a write, which may be refused.
fn random_write(random: &SeededRandom) -> (&'static str, String, Value) {
    let pick = |all: &[&'static str]| all[random.below(all.len() as u64) as usize];
    let name = || pick(&["a", "a", "b"]);
    let put = |path: &str, body| ("PUT", path.to_owned(), body);
    let delete = |path: String| ("DELETE", path, Value::Null);
    let (service, kind) = [
        (name(), ""),
        (name(), ""),
        ("proxy", "connect-proxy"),
        ("out", "terminating-gateway"),
        ("in", "ingress-gateway"),
    ][random.below(5) as usize];
    let linked = json!([{"Name": pick(&["a", "b", "*"])}]);
    let entry = match random.below(7) {
        0 => json!({"Kind": "terminating-gateway", "Name": "out", "Services": linked}),
        1 => {
            json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [{"Port": 1, "Services": [{"Name": name()}]}]})
        }
        2 => {
            json!({"Kind": "service-defaults", "Name": name(), "MaxInboundConnections": random.below(3)})
        }
        3 => {
            json!({"Kind": "service-resolver", "Name": name(), "ConnectTimeout": pick(&["1s", "2s"])})
        }
        4 => json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"k": name()}}),
        5 => {
            json!({"Kind": "exported-services", "Name": "default", "Services": [{"Name": linked[0]["Name"], "Consumers": [{"Peer": "p"}]}]})
        }
        _ => {
            json!({"Kind": "service-intentions", "Name": linked[0]["Name"], "Sources": [{"Name": name(), "Action": pick(&["allow", "deny"])}]})
        }
    };
    let mut rows = json!({"Node": name(), "Address": "10.0.0.1", "SkipNodeUpdate": true});
    match random.below(21) {
        0..=4 => {
            rows["Service"] =
                json!({"Service": service, "Kind": kind, "Port": 1, "Tags": [name()]});
            if kind == "connect-proxy" {
                rows["Service"]["Proxy"] = json!({"DestinationServiceName": name()});
            }
            put("catalog/register", rows)
        }
        5..=7 => {
            rows["Check"] = json!({"Name": name(), "ServiceID": pick(&["", "a", service]), "Status": pick(&["passing", "critical"])});
            put("catalog/register", rows)
        }
        8 => put(
            "catalog/register",
            json!({"Node": name(), "Address": "10.0.0.2", "NodeMeta": {"k": name()}, "ID": Uuid::from_u128(1 + u128::from(random.below(2)))}),
        ),
        9 | 10 => put(
            "catalog/deregister",
            json!({"Node": name(), "ServiceID": pick(&["", service]), "CheckID": pick(&["", "a", "b"])}),
        ),
        11..=14 => put("config", entry),
        15 => delete(format!("config/{}/{}", entry["Kind"], entry["Name"]).replace('"', "")),
        16 | 17 => put(&format!("kv/{}/{}", name(), name()), json!(name())),
        18 => delete(format!(
            "{}/{}?recurse",
            pick(&["kv", "history/kv"]),
            name()
        )),
        19 => put("session/create", json!({"Node": name(), "NodeChecks": []})),
        _ => (
            "POST",
            "query".to_owned(),
            json!({"Name": name(), "Service": {"Service": name()}}),
        ),
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "make test-e2e"]
async fn index_increases_whenever_a_response_body_changes() {
    // The random writes use the node name `a` and the lowest node IDs.
    let config =
        json!({"node_name": "server", "node_id": Uuid::max(), "history": {"enabled": true}});
    let bench = TestServer::with(config).await;
    let random = SeededRandom::new(1);
    let history = RevisionSettings {
        max_age: Duration::from_secs(60),
        max_bytes: 2000,
        excluded: Vec::new(),
    };
    // No configuration file allows so small a history.
    let configure = RevisionCommand::Configure(Some(history));
    bench.apply(Command::Revisions(Box::new(configure))).await;
    let mut constant: BTreeSet<_> = READS.split_whitespace().collect();
    let mut last = BTreeMap::new();
    let mut faults = BTreeMap::new();
    for _ in 0..200 {
        let (method, write, body) = random_write(&random);
        bench
            .send(method, &format!("/v1/{write}"), body.to_string())
            .await;
        for path in READS.split_whitespace() {
            let got = bench.get(&format!("/v1/{path}")).await;
            assert_ne!(got.header("x-consul-index"), "", "{path}: {got:?}");
            if let Some((index, old)) = last.insert(path, (got.index(), got.body.clone()))
                && old != got.body
            {
                constant.remove(path);
                if got.index() <= index {
                    faults.insert(path, format!("{method} {write} {body}"));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    assert!(constant.is_empty(), "no write has changed {constant:?}");
}

#[tokio::test(start_paused = true)]
async fn changing_a_destination_of_a_wildcard_terminating_gateway_raises_the_health_index() {
    let bench = TestServer::new().await;
    let put = async |path: &str, body: Value| bench.send("PUT", path, body.to_string()).await;
    let gateway = json!({"Service": "out", "Kind": "terminating-gateway", "Port": 1});
    put(
        "/v1/catalog/register",
        json!({"Node": "n", "Address": "10.0.0.1", "Service": gateway}),
    )
    .await;
    put(
        "/v1/config",
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "*"}]}),
    )
    .await;

    let mut before = bench.get("/v1/health/connect/ext").await;
    for destination in [json!({"Addresses": ["10.9.9.9"], "Port": 443}), Value::Null] {
        put(
            "/v1/config",
            json!({"Kind": "service-defaults", "Name": "ext", "Destination": destination}),
        )
        .await;
        let after = bench.get("/v1/health/connect/ext").await;
        assert_ne!(after.body, before.body);
        assert!(after.index() > before.index(), "{destination}");
        before = after;
    }
}

#[tokio::test(start_paused = true)]
async fn index_increases_whenever_an_acl_ca_or_coordinate_response_changes() {
    let bench = TestServer::with_acls().await;
    bench.register("n").await;
    let method = |text: &str| json!({"Name": "m", "Type": "jwt", "Description": text, "Config": {"JWKSURL": "https://127.0.0.1:1"}});
    let rule = |name: &str| json!({"AuthMethod": "m", "BindType": "service", "BindName": name});
    let ca = |config: Value| json!({"Provider": "consul", "Config": config});
    let place =
        |x: u8| json!({"Node": "n", "Coord": {"Vec": [x, 0, 0, 0, 0, 0, 0, 0], "Error": 0.5}});
    let mut rows = Vec::new();
    for (kind, id, body) in [
        ("policy", "ID", json!({"Name": "p"})),
        (
            "role",
            "ID",
            json!({"Name": "r", "Policies": [{"Name": "p"}]}),
        ),
        (
            "token",
            "AccessorID",
            json!({"Policies": [{"Name": "p"}], "Roles": [{"Name": "r"}]}),
        ),
        ("auth-method", "Name", method("a")),
        ("binding-rule", "ID", rule("a")),
    ] {
        let created = bench
            .put(&format!("/v1/acl/{kind}"), body.to_string())
            .await
            .json();
        rows.push(format!("acl/{kind}/{}", created[id].as_str().unwrap()));
    }
    let reads = format!(
        "{} {}?expanded=true acl/policies acl/roles acl/tokens acl/auth-methods acl/binding-rules
        connect/ca/roots coordinate/nodes coordinate/node/n",
        rows.join(" "),
        rows[2]
    );
    let mut last = BTreeMap::new();
    let mut constant: BTreeSet<_> = reads.split_whitespace().collect();
    for (method, write, body) in [
        ("PUT", "coordinate/update", place(1)),
        ("PUT", "coordinate/update", place(2)),
        ("PUT", "catalog/deregister", json!({"Node": "n"})),
        (
            "PUT",
            "connect/ca/configuration",
            ca(json!({"LeafCertTTL": "80h"})),
        ),
        (
            "PUT",
            "connect/ca/configuration",
            ca(json!({"PrivateKeyType": "ec", "PrivateKeyBits": 384})),
        ),
        ("PUT", rows[0].as_str(), json!({"Name": "q"})),
        (
            "PUT",
            rows[1].as_str(),
            json!({"Name": "s", "Policies": [{"Name": "q"}]}),
        ),
        ("PUT", rows[3].as_str(), method("b")),
        ("PUT", rows[4].as_str(), rule("b")),
    ]
    .into_iter()
    .chain(
        rows[..4]
            .iter()
            .map(|row| ("DELETE", row.as_str(), Value::Null)),
    ) {
        let written = bench
            .send(method, &format!("/v1/{write}"), body.to_string())
            .await;
        assert_eq!(written.status, 200, "{write}: {written:?}");
        if write == "coordinate/update" {
            bench.until_placed().await;
        }
        for path in reads.split_whitespace() {
            let got = bench.get(&format!("/v1/{path}")).await;
            // A deleted ACL object is an error, which has no index.
            if got.status == 200
                && let Some((index, old)) = last.insert(path, (got.index(), got.body.clone()))
                && old != got.body
            {
                assert!(got.index() > index, "{path} after {method} {write}");
                constant.remove(path);
            }
        }
    }
    assert!(constant.is_empty(), "no write has changed {constant:?}");
}
