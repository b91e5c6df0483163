//! Tests intentions with clients that present the certificates of different services.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};
use tests::{Api, Client, DEADLINE, Instance, Mesh, eventually};

use crate::common::{client_as, echo, hanging_request, unless_consul, upstreams, wait_until};

fn allow(name: &str) -> Value {
    json!({"Name": name, "Action": "allow"})
}

fn deny(name: &str) -> Value {
    json!({"Name": name, "Action": "deny"})
}

fn path_rule(action: &str, prefix: &str) -> Value {
    json!({"Action": action, "HTTP": {"PathPrefix": prefix}})
}

/// Starts the HTTP service `api`, and returns a client with the identity of `web`.
fn http_service(mesh: &mut Mesh) -> (Api, Instance, Client) {
    let agent = mesh.start_server();
    agent.protocol("api", "http");
    let api = mesh.instance(&agent, "api", "api", json!({}));
    let web = client_as(&agent, "web", &api);
    api.envoy.wait_until_ready();
    (agent, api, web)
}

#[test]
fn the_most_specific_intention_applies_to_a_connection() {
    for (mut mesh, by_default) in [(Mesh::new(), "api"), (Mesh::with_acls(), "closed")] {
        let agent = mesh.start_server();
        let api = mesh.instance(&agent, "api", "api", json!({}));
        let clients = ["web", "batch"].map(|source| client_as(&agent, source, &api));
        api.envoy.wait_until_ready();
        let wait_for = |wanted: [&str; 2]| {
            eventually(&format!("web and batch get {wanted:?}"), || {
                let seen = clients.each_ref().map(|client| client.outcome("/"));
                (seen == wanted).then_some(()).ok_or(format!("{seen:?}"))
            });
        };
        wait_for([by_default; 2]);
        agent.intentions("*", json!([deny("*"), allow("web")]));
        wait_for(["api", "closed"]);
        if by_default == "api"
            || unless_consul("lets web -> * allow what * -> api denies, if the default denies")
        {
            agent.intentions("api", json!([deny("*"), allow("batch")]));
            wait_for(["closed", "api"]);
        }
        agent.intentions("api", json!([allow("*")]));
        wait_for(["api", "api"]);
        agent.intentions("api", json!([allow("*"), deny("web")]));
        wait_for(["closed", "api"]);
        agent.delete_entry("service-intentions", "api");
        wait_for(["api", "closed"]);
        agent.delete_entry("service-intentions", "*");
        wait_for([by_default; 2]);
    }
}

#[test]
fn only_an_allowed_service_receives_what_the_destination_sends_first() {
    if !unless_consul("checks a connection only when the client sends data") {
        return;
    }
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let application = TcpListener::bind((mesh.new_ip(), 0)).expect("a free port");
    let address = application.local_addr().expect("an address");
    std::thread::spawn(move || {
        for mut stream in application.incoming().flatten() {
            let _ = stream.write_all(b"hello");
        }
    });
    let proxy = json!({"LocalServiceAddress": address.ip(), "LocalServicePort": address.port()});
    let _db = mesh.instance(&agent, "db", "db", json!({"Proxy": proxy}));
    let web = mesh.instance(&agent, "web", "web", upstreams(&["db"]));
    web.envoy.wait_until_ready();

    for (sources, wanted) in [
        (json!([deny("web2")]), "hello"),
        (json!([deny("web")]), ""),
        (json!([deny("*"), allow("web")]), "hello"),
        (json!([deny("*")]), ""),
    ] {
        agent.intentions("db", sources);
        wait_until(&format!("web receives {wanted:?}"), || {
            let mut received = String::new();
            if let Ok(mut stream) = TcpStream::connect((web.ip, 9000)) {
                stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
                let _ = stream.read_to_string(&mut received);
            }
            received == wanted
        });
    }
}

#[test]
fn the_first_matching_permission_applies_to_a_request() {
    for (mut mesh, by_default) in [(Mesh::new(), "api"), (Mesh::with_acls(), "403")] {
        let (agent, api, web) = http_service(&mut mesh);
        let staff = json!({"PathPrefix": "/admin", "Methods": ["GET"], "Header": [{"Name": "x-role", "Exact": "staff"}]});
        agent.intentions(
            "api",
            json!([{"Name": "web", "Permissions": [
                {"Action": "allow", "HTTP": staff},
                path_rule("deny", "/admin"),
                {"Action": "deny", "HTTP": {"PathRegex": "/shop/[0-9]+"}},
                path_rule("allow", "/shop"),
            ]}]),
        );
        web.wait_for("/admin", "403");
        web.wait_for("/shop", "api");
        assert_eq!(web.outcome("/shop/7?a=b"), "403");
        assert_eq!(web.outcome("/other"), by_default);
        let staff = web.header("x-role", "staff");
        assert_eq!(staff.outcome("/admin"), "api");
        assert_eq!(
            staff
                .request("POST", "/admin", "")
                .expect("a response")
                .status,
            403
        );
        assert_eq!(
            client_as(&agent, "batch", &api).outcome("/admin"),
            by_default
        );
    }
}

#[test]
fn paths_are_normalised_before_permissions_apply() {
    if !unless_consul("does not normalise paths") {
        return;
    }
    let mut mesh = Mesh::new();
    let (agent, _api, web) = http_service(&mut mesh);
    agent.intentions(
        "api",
        json!([{"Name": "web", "Permissions": [path_rule("deny", "/admin")]}]),
    );
    web.wait_for("/admin", "403");
    for path in ["/a/../admin", "/./admin", "/a/%2e%2e/admin", "/%61dmin"] {
        assert_eq!(web.outcome(path), "403", "{path}");
    }
    for path in ["//admin", "/%2Fadmin", "/a/..%2Fadmin"] {
        assert_eq!(web.outcome(path), "403", "{path}");
    }
    assert_eq!(echo(&web, "/a/../b")["path"], "/b");
    assert_eq!(echo(&web, "/a//b%2Fc")["path"], "/a//b%2Fc");
    let incoming = json!({"RequestNormalization": {"MergeSlashes": true}});
    agent.entry(json!({"Kind": "mesh", "HTTP": {"Incoming": incoming}}));
    wait_until("slashes are merged", || {
        web.get("/a//b")
            .is_ok_and(|reply| reply.json()["path"] == "/a/b")
    });
}

#[test]
fn a_dot_in_a_name_matches_only_a_dot() {
    if !unless_consul("does not escape names in regular expressions") {
        return;
    }
    let mut mesh = Mesh::new();
    let (agent, api, web) = http_service(&mut mesh);
    agent.intentions("api", json!([deny("*"), allow("web.v2")]));
    web.wait_for("/", "403");
    assert_eq!(client_as(&agent, "web.v2", &api).outcome("/"), "api");
    assert_eq!(client_as(&agent, "web-v2", &api).outcome("/"), "403");
}

#[test]
fn a_new_intention_applies_to_an_open_connection() {
    if !unless_consul("keeps the old intentions on a connection until Envoy has drained it") {
        return;
    }
    let mut mesh = Mesh::new();
    let (agent, _api, web) = http_service(&mut mesh);
    for (source, before, outcome) in [(deny("web"), "api", "403"), (allow("web"), "403", "api")] {
        // Open a new connection each round, because Envoy may close a draining connection after any response.
        let mut open = web.connect().expect("a connection");
        assert_eq!(open.outcome("/"), before);
        agent.intentions("api", json!([source]));
        web.wait_for("/", outcome);
        assert_eq!(open.outcome("/"), outcome);
    }
}

#[test]
fn deny_intention_closes_an_open_stream_after_the_drain_time() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    agent.protocol("api", "http");
    // Disable the request timeout, so that only the denial can end the stream.
    let unlimited = json!({"Proxy": {"Config": {"local_request_timeout_ms": 0}}});
    let (ip, backend) = mesh.register(&agent, "api", "api", unlimited);
    let _api = mesh.envoy(
        &agent,
        ip,
        &[
            "-sidecar-for",
            "api",
            "--",
            "--drain-time-s",
            "1",
            "--disable-hot-restart",
        ],
    );
    let mut sidecar = upstreams(&["api"]);
    sidecar["Proxy"]["Upstreams"][0]["Config"] = json!({"protocol": "tcp"});
    let web = mesh.instance(&agent, "web", "web", sidecar);
    web.port(9000).wait_for("/", "api");

    let mut stream = hanging_request((web.ip, 9000).into(), &backend);
    agent.intentions("api", json!([deny("web")]));
    stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
    let end = stream.read(&mut [0]).map_err(|error| error.kind());
    assert!(
        matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)),
        "{end:?}"
    );
}

#[test]
fn unenforceable_jwt_requirements_and_required_extensions_deny_requests() {
    let mut mesh = Mesh::new();
    let (agent, _api, web) = http_service(&mut mesh);
    web.wait_for("/", "api");
    let keys = json!({"Local": {"JWKS": "eyJrZXlzIjpbeyJrdHkiOiJvY3QiLCJrIjoiYzJWamNtVjAifV19"}});
    agent.entry(
        json!({"Kind": "jwt-provider", "Name": "sso", "Issuer": "sso", "JSONWebKeySet": keys}),
    );
    let jwt = json!({"Providers": [{"Name": "sso"}]});
    let mut private = path_rule("allow", "/private");
    private["JWT"] = jwt.clone();
    if unless_consul("verifies JWTs, and supports extensions") {
        agent.intentions(
            "api",
            json!([{"Name": "web", "Permissions": [private, path_rule("allow", "/")]}]),
        );
        web.wait_for("/private", "403");
        assert_eq!(web.outcome("/"), "api");
        agent.entry(json!({"Kind": "service-intentions", "Name": "api", "JWT": jwt, "Sources": [allow("web")]}));
        web.wait_for("/", "403");
        agent.delete_entry("service-intentions", "api");
        web.wait_for("/", "api");

        for (is_required, outcome) in [(true, "403"), (false, "api")] {
            let script = json!({"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "function envoy_on_request(r) end"});
            let lua = json!({"Name": "builtin/lua", "Required": is_required, "Arguments": script});
            agent.entry(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": [lua]}));
            web.wait_for("/", outcome);
        }
    }
}

#[test]
fn a_permission_that_envoy_rejects_denies_requests() {
    if !unless_consul("leaves the old intentions in force when Envoy rejects new ones") {
        return;
    }
    let mut mesh = Mesh::new();
    let (agent, mut api, web) = http_service(&mut mesh);
    api.envoy.allow_rejections();
    web.wait_for("/", "api");
    // Only Envoy can validate the names of Unicode classes, so the agent accepts this pattern.
    let invalid = json!({"Action": "deny", "HTTP": {"PathRegex": r"/\p{Typo}"}});
    agent.intentions("api", json!([{"Name": "web", "Permissions": [invalid]}]));
    web.wait_for("/", "403");
    assert_eq!(client_as(&agent, "batch", &api).outcome("/"), "api");
    mesh.cluster["A"].wait_for_line("Envoy has rejected");

    agent.intentions(
        "api",
        json!([{"Name": "web", "Permissions": [path_rule("deny", "/a")]}]),
    );
    web.wait_for("/", "api");
    assert_eq!(web.outcome("/a"), "403");
}

#[test]
fn a_cluster_that_envoy_rejects_does_not_block_intention_updates() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let _db = mesh.instance(&agent, "db", "db", json!({}));
    let mut api = mesh.instance(&agent, "api", "api", upstreams(&["db", "cache"]));
    api.envoy.allow_rejections();
    let web = client_as(&agent, "web", &api);
    web.wait_for("/", "api");
    api.port(9000).wait_for("/", "db");

    // Envoy's largest ring has 8 Mi entries.
    let balancer = json!({"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 1 << 24, "MaximumRingSize": 1 << 24}});
    agent.protocol("cache", "http");
    agent.entry(json!({"Kind": "service-resolver", "Name": "cache", "LoadBalancer": balancer}));
    wait_until("Envoy rejects the cluster", || {
        api.envoy.stat("cds.update_rejected") > 0
    });
    assert_eq!(api.port(9000).outcome("/"), "db");
    if unless_consul("sends no listener while Envoy rejects a cluster") {
        agent.intentions("api", json!([deny("web")]));
        web.wait_for("/", "closed");
        agent.set_health("db", "critical");
        api.port(9000).wait_for("/", "closed");
    }
}
