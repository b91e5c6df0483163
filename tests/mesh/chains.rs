//! The discovery chain: resolvers, splitters and routers.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Api, Client, Instance, Mesh, eventually, merge};

use crate::common::{echo, upstreams, wait_until};

/// `web` calls `api`, which has the subsets `v1` and `v2`. There is also `backup`.
struct Services {
    agent: Api,
    client: Client,
    /// The upstream address that `client` connects to.
    upstream: SocketAddr,
    v1: Instance,
    _others: [Instance; 3],
    _mesh: Mesh,
}

impl Services {
    fn start() -> Self {
        let mut mesh = Mesh::new();
        let agent = mesh.start_server();
        agent.entry(
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        );
        let version = |id: &str| mesh.instance(&agent, "api", id, json!({"Meta": {"version": id}}));
        let v1 = version("v1");
        let v2 = version("v2");
        let backup = mesh.instance(&agent, "backup", "backup", json!({}));
        let web = mesh.instance(&agent, "web", "web", upstreams(&["api"]));
        let client = web.port(9000);
        client.wait_for_all("/", &["v1", "v2"]);
        backup.envoy.wait_until_ready();
        Self {
            agent,
            client,
            upstream: (web.ip, 9000).into(),
            v1,
            _others: [v2, backup, web],
            _mesh: mesh,
        }
    }

    fn resolver(&self, more: Value) {
        let mut entry = json!({"Kind": "service-resolver", "Name": "api", "Subsets": {
            "v1": {"Filter": "Service.Meta.version == v1", "OnlyPassing": true},
            "v2": {"Filter": "Service.Meta.version == v2"},
        }});
        merge(&mut entry, more);
        self.agent.entry(entry);
    }
}

#[test]
fn resolver_subsets_failover_load_balancing_and_redirects_apply_to_requests() {
    let services = Services::start();
    subsets_and_failover(&services);
    load_balancing(&services);
    least_requests(&services);
    passive_health_check(&services);

    services.resolver(json!({"DefaultSubset": "v2", "RequestTimeout": "500ms"}));
    services.client.wait_for_all("/", &["v2"]);
    assert_times_out(&services.client, "/hang");

    let redirect =
        json!({"Kind": "service-resolver", "Name": "api", "Redirect": {"Service": "backup"}});
    services.agent.entry(redirect);
    services.client.wait_for_all("/", &["backup"]);
    services.agent.delete_entry("service-resolver", "api");
    services.client.wait_for_all("/", &["v1", "v2"]);
}

fn subsets_and_failover(services: &Services) {
    let Services { agent, client, .. } = services;
    services.resolver(json!({"DefaultSubset": "v1"}));
    client.wait_for_all("/", &["v1"]);
    agent.set_health("v1", "warning");
    client.wait_for_all("/", &["503"]);

    let targets = json!([{"ServiceSubset": "v2"}, {"Service": "backup"}]);
    services.resolver(json!({"DefaultSubset": "v1", "Failover": {"v1": {"Targets": targets}}}));
    client.wait_for_all("/", &["v2"]);
    agent.set_health("v2", "critical");
    client.wait_for_all("/", &["backup"]);
    agent.set_health("v2", "passing");
    agent.set_health("v1", "passing");
    client.wait_for_all("/", &["v1"]);
}

fn load_balancing(services: &Services) {
    for (policy, field) in [
        ("ring_hash", "header"),
        ("maglev", "query_parameter"),
        ("ring_hash", "cookie"),
    ] {
        let hash = json!([{"Field": field, "FieldValue": "user"}]);
        services.resolver(json!({"LoadBalancer": {"Policy": policy, "HashPolicies": hash}}));
        eventually(
            &format!("{policy} keeps each user with one instance"),
            || {
                let mut used = BTreeSet::new();
                for user in 0..24 {
                    let tally = match field {
                        "header" => services
                            .client
                            .header("user", &user.to_string())
                            .tally("/", 3),
                        "cookie" => services
                            .client
                            .header("cookie", &format!("user={user}"))
                            .tally("/", 3),
                        _ => services.client.tally(&format!("/?user={user}"), 3),
                    };
                    if tally.len() > 1 {
                        return Err(format!("user {user}: {tally:?}"));
                    }
                    used.extend(tally.into_keys());
                }
                used.iter()
                    .eq(["v1", "v2"])
                    .then_some(())
                    .ok_or(format!("{used:?}"))
            },
        );
    }
}

fn least_requests(services: &Services) {
    let balancer = json!({"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": 30}});
    services.resolver(json!({"LoadBalancer": balancer}));
    eventually("the busy instance gets no requests", || {
        let mut busy = TcpStream::connect(services.upstream).expect("a listener");
        busy.write_all(b"GET /hang HTTP/1.1\r\nHost: test\r\n\r\n")
            .expect("a connection");
        let tally = services.client.tally("/", 20);
        let is_one = tally.keys().eq(["v1"]) || tally.keys().eq(["v2"]);
        is_one.then_some(()).ok_or(format!("{tally:?}"))
    });
}

fn passive_health_check(services: &Services) {
    let Services {
        agent, client, v1, ..
    } = services;
    services.resolver(json!({}));
    let check =
        json!({"MaxFailures": 2, "MaxEjectionPercent": 100, "EnforcingConsecutive5xx": 100});
    agent.entry(json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {"Defaults": {"PassiveHealthCheck": check}}}));
    v1.backend.fail_next(usize::MAX);
    client.wait_for_all("/", &["v2"]);
    v1.backend.fail_next(0);
    agent.delete_entry("service-defaults", "web");
    client.wait_for_all("/", &["v1", "v2"]);
}

#[test]
fn requests_follow_the_weights_of_splitters_and_the_matches_of_routers() {
    let services = Services::start();
    services.resolver(json!({"DefaultSubset": "v1"}));
    splitter(&services);
    services.agent.delete_entry("service-splitter", "api");
    matches(&services);
    timeouts_retries_and_headers(&services);
}

fn splitter(Services { agent, client, .. }: &Services) {
    agent.entry(
        json!({"Kind": "service-splitter", "Name": "api", "Splits": [
            {"Weight": 80, "ServiceSubset": "v1"},
            {"Weight": 20, "ServiceSubset": "v2", "ResponseHeaders": {"Set": {"x-canary": "yes"}}},
            {"Weight": 0, "Service": "backup"},
        ]}),
    );
    wait_until("the canary is marked", || {
        client
            .get("/")
            .is_ok_and(|reply| reply.status == 200 && reply.header("x-canary") == Some("yes"))
    });
    let tally = client.tally("/", 400);
    assert!(tally.keys().eq(["v1", "v2"]), "{tally:?}");
    // Allow six standard deviations around the expected 80.
    assert!((32..=128).contains(&tally["v2"]), "{tally:?}");
}

fn matches(Services { agent, client, .. }: &Services) {
    let to_v2 =
        |http: Value| json!({"Match": {"HTTP": http}, "Destination": {"ServiceSubset": "v2"}});
    agent.entry(json!({"Kind": "service-router", "Name": "api", "Routes": [
        to_v2(json!({"PathExact": "/old/exact"})),
        {"Match": {"HTTP": {"PathPrefix": "/old/"}}, "Destination": {"Service": "backup", "PrefixRewrite": "/new/"}},
        to_v2(json!({"PathRegex": "/items/[0-9]+"})),
        to_v2(json!({"Header": [{"Name": "x-group", "Prefix": "beta"}, {"Name": "x-stay", "Present": true, "Invert": true}]})),
        to_v2(json!({"QueryParam": [{"Name": "debug", "Exact": "1"}]})),
        to_v2(json!({"Methods": ["PUT", "DELETE"]})),
    ]}));
    client.wait_for("/old/page", "backup");
    assert_eq!(echo(client, "/old/page?a=b")["path"], "/new/page?a=b");
    for (path, backend) in [
        ("/", "v1"),
        ("/old/exact", "v2"),
        ("/items/17", "v2"),
        ("/items/17/x", "v1"),
        ("/?debug=1", "v2"),
        ("/?debug=2", "v1"),
    ] {
        assert_eq!(client.outcome(path), backend, "{path}");
    }
    let beta = client.header("x-group", "beta-7");
    assert_eq!(beta.outcome("/"), "v2");
    assert_eq!(beta.header("x-stay", "1").outcome("/"), "v1");
    let reply = client.request("PUT", "/", "body").expect("a response");
    assert_eq!(reply.header("x-backend"), Some("v2"));
}

fn timeouts_retries_and_headers(
    Services {
        agent, client, v1, ..
    }: &Services,
) {
    let route = |prefix: &str, to: Value| json!({"Match": {"HTTP": {"PathPrefix": prefix}}, "Destination": to});
    agent.entry(json!({"Kind": "service-router", "Name": "api", "Routes": [
        route("/marker", json!({"ServiceSubset": "v2"})),
        route("/slow", json!({"RequestTimeout": "100ms"})),
        route("/retry", json!({"NumRetries": 2, "RetryOnStatusCodes": [500]})),
        route("/headers", json!({
            "RequestHeaders": {"Add": {"x-add": "2"}, "Set": {"x-set": "2"}, "Remove": ["x-remove"]},
            "ResponseHeaders": {"Set": {"x-served": "mesh"}, "Remove": ["x-internal"]},
        })),
    ]}));
    client.wait_for("/marker", "v2");

    assert_times_out(client, "/slow/hang");

    v1.backend.fail_next(1);
    assert_eq!(client.outcome("/"), "500");
    v1.backend.fail_next(2);
    assert_eq!(client.outcome("/retry"), "v1");
    v1.backend.fail_next(3);
    assert_eq!(client.outcome("/retry"), "500");

    let client = client
        .header("x-add", "1")
        .header("x-set", "1")
        .header("x-remove", "1");
    let reply = client.get("/headers").expect("a response");
    let seen = ["x-add", "x-set", "x-remove"].map(|name| reply.json()["headers"][name].clone());
    assert_eq!(json!(seen), json!(["1,2", "2", null]));
    assert_eq!(
        (reply.header("x-served"), reply.header("x-internal")),
        (Some("mesh"), None)
    );
}

/// Asserts a 504 within 15 s. The time is checked because Envoy's default timeout would give the same status.
#[track_caller]
fn assert_times_out(client: &Client, path: &str) {
    let start = Instant::now();
    assert_eq!(client.outcome(path), "504");
    assert!(start.elapsed() < Duration::from_secs(15));
}
