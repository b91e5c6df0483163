//! API gateways.

use serde_json::{Value, json};
use tests::{Client, Mesh};

use crate::common::{echo, self_signed, unless_consul, wait_until};

fn http_route(name: &str, listener: &str, hostnames: &[&str], rules: Value) -> Value {
    let parents = json!([{"Kind": "api-gateway", "Name": "edge", "SectionName": listener}]);
    json!({"Kind": "http-route", "Name": name, "Parents": parents, "Hostnames": hostnames, "Rules": rules})
}

fn under(prefix: &str) -> Value {
    json!([{"Path": {"Match": "prefix", "Value": prefix}}])
}

#[test]
fn an_api_gateway_routes_connections_and_requests() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    agent.protocol("api", "http");
    agent.protocol("shop", "http");
    let [_db, api, _shop] =
        ["db", "api", "shop"].map(|name| mesh.instance(&agent, name, name, json!({})));
    agent.entry(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [
        {"Name": "raw", "Port": 7000, "Protocol": "tcp"},
        {"Name": "web", "Port": 7001, "Protocol": "http", "Hostname": "*.example"},
    ]}));
    let parents = json!([{"Kind": "api-gateway", "Name": "edge"}]);
    agent.entry(json!({"Kind": "tcp-route", "Name": "db", "Parents": parents, "Services": [{"Name": "db"}]}));

    let to_api = json!([{"Name": "api"}]);
    let set = |value: &str| json!([{"Set": {"x-edge": value}}]);
    let mut rules = vec![
        json!({"Services": [{"Name": "shop"}]}),
        json!({"Matches": under("/v1"), "Filters": {"Headers": set("rule"), "URLRewrite": {"Path": "/old"}},
               "Services": [{"Name": "api", "Filters": {"Headers": set("service")}}]}),
        json!({"Matches": under("/both"), "Services": [{"Name": "api"}, {"Name": "shop"}]}),
        json!({"Services": to_api, "Matches": [
            {"Headers": [{"Match": "exact", "Name": "x-to", "Value": "api"}]},
            {"Query": [{"Match": "regex", "Name": "to", "Value": "a.i"}]},
            {"Method": "DELETE", "Path": {"Match": "exact", "Value": "/item"}},
        ]}),
    ];

    let configure =
        |rules: &[Value]| agent.entry(http_route("web", "web", &["shop.example"], rules.into()));
    configure(&rules);
    let (ip, _gateway) = mesh.gateway(&agent, "api", "edge");
    let port = |port: u16| Client::to((ip, port).into());

    port(7000).wait_for("/", "db");
    let web = port(7001).host("shop.example:7001");
    web.wait_for("/", "shop");
    web.wait_for("/v1/users", "api");
    let seen = echo(&web, "/v1/users");
    assert_eq!(seen["path"], "/old/users");
    assert_eq!(seen["headers"]["x-edge"], "service");
    web.wait_for_all("/both", &["api", "shop"]);
    assert_eq!(web.header("x-to", "api").outcome("/"), "api");
    assert_eq!(web.outcome("/?to=api"), "api");
    assert_eq!(web.outcome("/item"), "shop");
    let deleted = web.request("DELETE", "/item", "").expect("a response");
    assert_eq!(deleted.header("x-backend"), Some("api"));
    assert_eq!(port(7001).host("other.example").outcome("/"), "404");

    if unless_consul("has no retries, timeouts, response filters and JWT in routes") {
        let filters = json!({"URLRewrite": {"Path": "/"}, "RetryFilter": {"NumRetries": 2, "RetryOnStatusCodes": [500]}});
        let jwt = json!({"JWT": {"Providers": [{"Name": "sso"}]}});
        rules.extend([
            json!({"Matches": under("/v2"), "Services": to_api, "Filters": filters,
                   "ResponseFilters": {"Headers": [{"Remove": ["x-internal"]}]}}),
            json!({"Matches": under("/slow"), "Services": to_api, "Filters": {"TimeoutFilter": {"RequestTimeout": "50ms"}}}),
            json!({"Matches": under("/admin"), "Services": to_api, "Filters": jwt}),
        ]);
        configure(&rules);
        web.wait_for("/admin", "403");
        assert_eq!(web.outcome("/v1/../admin"), "403");
        api.backend.fail_next(2);
        let retried = web.get("/v2/users").expect("a response");
        assert_eq!((retried.status, retried.header("x-internal")), (200, None));
        assert_eq!(retried.json()["path"], "/users");
        let timed_out = web.get("/slow/hang").expect("a response");
        assert_eq!(timed_out.status, 504);
    }

    if unless_consul("skips the router of a service") {
        let to_shop = |http: Value, rewrite: &str| json!({"Match": {"HTTP": http}, "Destination": {"Service": "shop", "PrefixRewrite": rewrite}});
        agent.entry(json!({"Kind": "service-router", "Name": "api", "Routes": [
            to_shop(json!({"PathRegex": "/.*\\.css"}), ""),
            to_shop(json!({"PathExact": "/cart", "CaseInsensitive": true}), "/basket"),
        ]}));
        web.wait_for("/v1/a.css", "shop");
        assert_eq!(echo(&web, "/v1/a.css")["path"], "/old/a.css");
        assert_eq!(web.outcome("/v1/a?b.css"), "api");
        assert_eq!(echo(&web, "/Cart?to=api")["path"], "/basket?to=api");
        assert_eq!(web.outcome("/cart/more?to=api"), "api");
        assert_eq!(echo(&web, "/cart")["path"], "/cart");
    }

    agent.intentions("shop", json!([{"Name": "edge", "Action": "deny"}]));
    web.wait_for("/", "403");
    wait_until("the status of the route says that it is served", || {
        let route = agent.get("config/tcp-route/db");
        let mut conditions = route["Status"]["Conditions"]
            .as_array()
            .into_iter()
            .flatten();
        conditions.any(|condition| condition["Type"] == "Bound" && condition["Status"] == "True")
    });
    agent.delete_entry("tcp-route", "db");
    port(7000).wait_for("/", "closed");
}

#[test]
#[ignore = "make test-all"]
fn an_api_gateway_serves_each_certificate_and_an_invalid_one_closes_only_its_listener() {
    if !unless_consul("has no file-system-certificate") {
        return;
    }
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    agent.protocol("api", "http");
    let _api = mesh.instance(&agent, "api", "api", json!({}));
    let inline = |name: &str, host: &str| {
        let (certificate, both) = self_signed(host);
        let key = &both[certificate.len()..];
        agent.entry(json!({"Kind": "inline-certificate", "Name": name, "Certificate": certificate, "PrivateKey": key}));
        certificate
    };
    let in_file = |name: &str| {
        let path = mesh.cluster.path(name);
        agent.entry(json!({"Kind": "file-system-certificate", "Name": name, "Certificate": path, "PrivateKey": path}));
        json!({"Kind": "file-system-certificate", "Name": name})
    };

    let first = inline("a", "a.example");
    let (second, both) = self_signed("b.example");
    std::fs::write(mesh.cluster.path("b"), both).expect("room");
    let garbage = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    agent.entry(json!({"Kind": "inline-certificate", "Name": "garbage", "Certificate": garbage, "PrivateKey": garbage}));

    let listener = |port: u16, tls: Value| json!({"Name": port.to_string(), "Port": port, "Protocol": "http", "TLS": tls});
    agent.entry(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [
        listener(7000, json!({"Certificates": [{"Name": "a"}, in_file("b")]})),
        listener(7001, json!({"MinVersion": "TLSv1_3"})),
        listener(7002, json!({"Certificates": [{"Name": "missing"}]})),
        listener(7003, json!({"Certificates": [in_file("absent")]})),
        listener(7004, json!({"Certificates": [{"Name": "garbage"}]})),
    ]}));
    let hosts = ["a.example", "b.example", "api.api-gateway.consul"];
    agent.entry(http_route(
        "all",
        "",
        &hosts,
        json!([{"Services": [{"Name": "api"}]}]),
    ));
    let (ip, mut gateway) = mesh.gateway(&agent, "api", "edge");
    gateway.allow_rejections();
    let plain = |port: u16| Client::to((ip, port).into()).host("a.example");
    let https = |port: u16, name: &str, roots: &str| plain(port).host(name).tls(name, roots);

    https(7000, "a.example", &first).wait_for("/", "api");
    https(7000, "b.example", &second).wait_for("/", "api");
    for name in hosts {
        https(7001, name, &agent.roots()).wait_for("/", "api");
    }
    for port in 7000..=7004 {
        assert_eq!(plain(port).outcome("/"), "closed", "{port}");
    }
    for (port, name) in [(7000, "a"), (7002, "missing"), (7004, "garbage")] {
        https(port, "a.example", &inline(name, "a.example")).wait_for("/", "api");
    }
}

#[test]
#[ignore = "make test-all"]
fn an_api_gateway_needs_mesh_read_for_its_routes() {
    if !unless_consul("logs nothing about routes that a token cannot read") {
        return;
    }
    let mut mesh = Mesh::with_acls();
    let agent = mesh.start_server();
    let _db = mesh.instance(&agent, "db", "db", json!({}));
    agent.intentions("db", json!([{"Name": "edge", "Action": "allow"}]));
    agent.entry(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [{"Name": "l", "Port": 7000, "Protocol": "tcp"}]}));
    agent.entry(json!({"Kind": "tcp-route", "Name": "db", "Parents": [{"Name": "edge"}], "Services": [{"Name": "db"}]}));
    let rules = r#"service "edge" { policy = "write" }
        service_prefix "" { policy = "read" }
        node_prefix "" { policy = "read" }"#;
    let token = agent.new_token("edge", rules);
    let own = agent.with_token(token["SecretID"].as_str().expect("a secret"));
    let (ip, _gateway) = mesh.gateway(&own, "api", "edge");
    wait_until("the agent names the permission", || {
        mesh.cluster["A"].count("tcp-route entries: give the token the permission mesh:read") > 0
    });
    let client = Client::to((ip, 7000).into());
    assert_eq!(client.outcome("/"), "closed");
    let policy = format!(
        "acl/policy/{}",
        token["Policies"][0]["ID"].as_str().expect("an ID")
    );
    agent.call(
        "PUT",
        &policy,
        &json!({"Name": "edge", "Rules": format!("{rules}\nmesh = \"read\"")}),
    );
    client.wait_for("/", "db");
    agent.call("PUT", &policy, &json!({"Name": "edge", "Rules": rules}));
    client.wait_for("/", "closed");
}
