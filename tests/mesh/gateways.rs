//! Ingress, terminating and mesh gateways.

use serde_json::{Value, json};
use tests::{Backend, Client, Mesh, SdsServer};

use crate::common::{echo, self_signed, unless_consul, upstreams, wait_until};

#[test]
fn an_invalid_route_of_one_service_does_not_affect_others_on_an_ingress_listener() {
    if !unless_consul("lets Envoy reject the routes of all services") {
        return;
    }
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    agent
        .entry(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}));
    let _api = mesh.instance(&agent, "api", "api", json!({}));
    let set = |headers: Value| json!({"Destination": {"RequestHeaders": {"Set": headers}}});
    let router = |name: &str, routes: Value| json!({"Kind": "service-router", "Name": name, "Routes": routes});
    agent.entry(router(
        "api",
        json!([set(json!({"x-path": "%REQ(:PATH)%"}))]),
    ));
    let mistakes = json!([
        {"Match": {"HTTP": {"PathRegex": "*.json"}}},
        set(json!({"x-share": "50%", "Host": "files", "x-typo": "%TYPO%"})),
    ]);
    let written = agent.try_call("PUT", "config", &router("files", mistakes));
    assert!(
        written
            .expect("accepted")
            .header("x-consul-config-warning")
            .is_some()
    );
    let listener =
        json!({"Port": 7000, "Protocol": "http", "Services": [{"Name": "api"}, {"Name": "files"}]});
    agent.entry(json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]}));

    let (ip, mut gateway) = mesh.gateway(&agent, "ingress", "edge");
    // Allow rejections, because only Envoy can validate the names of header variables.
    gateway.allow_rejections();
    let api = Client::to((ip, 7000).into()).host("api.ingress.consul");
    api.wait_for("/", "api");
    assert_eq!(echo(&api, "/a")["headers"]["x-path"], "/a");
}

#[test]
fn an_ingress_gateway_serves_tcp_http_and_tls() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    agent.protocol("api", "http");
    agent.protocol("shop", "http");
    let _services = ["db", "api", "shop"].map(|name| mesh.instance(&agent, name, name, json!({})));
    let (ip, _gateway) = mesh.gateway(&agent, "ingress", "edge");
    let port = |port: u16| Client::to((ip, port).into());
    let shop = |host: &str| json!({"Name": "shop", "Hosts": [host], "RequestHeaders": {"Set": {"x-edge": "1"}}});
    let configure = |secure_host: &str| {
        agent.entry(json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [
            {"Port": 7000, "Protocol": "tcp", "Services": [{"Name": "db"}]},
            {"Port": 7001, "Protocol": "http", "Services": [{"Name": "api"}, shop("shop.example")]},
            {"Port": 7002, "Protocol": "http", "Services": [{"Name": "*"}]},
            {"Port": 7003, "Protocol": "http", "TLS": {"Enabled": true}, "Services": [{"Name": "api"}, shop(secure_host)]},
        ]}));
    };
    configure("secure.example");

    port(7000).wait_for("/", "db");
    port(7001).host("api.ingress.consul").wait_for("/", "api");
    let by_host = port(7001).host("shop.example:7001");
    by_host.wait_for("/", "shop");
    assert_eq!(echo(&by_host, "/")["headers"]["x-edge"], "1");
    assert_eq!(port(7001).host("other.example").outcome("/"), "404");
    for name in ["api", "shop"] {
        port(7002)
            .host(&format!("{name}.ingress.dc1.consul"))
            .wait_for("/", name);
    }
    assert_eq!(port(7002).host("db.ingress.consul").outcome("/"), "404");

    let roots = agent.roots();
    let https = |name: &str| port(7003).host(name).tls(name, &roots);
    https("secure.example").wait_for("/", "shop");
    if unless_consul("ends the wildcard names in the certificate with a dot, which rustls refuses")
    {
        https("api.ingress.consul").wait_for("/", "api");
    }
    let refused = https("renamed.example")
        .get("/")
        .expect_err("not in the certificate");
    assert!(refused.contains("NotValidForName"), "{refused}");
    assert_eq!(port(7003).host("secure.example").outcome("/"), "closed");
    configure("renamed.example");
    https("renamed.example").wait_for("/", "shop");

    agent.intentions("shop", json!([{"Name": "edge", "Action": "deny"}]));
    by_host.wait_for("/", "403");
    agent.delete_entry("ingress-gateway", "edge");
    port(7000).wait_for("/", "closed");
}

#[test]
fn an_ingress_gateway_gets_its_certificate_from_an_sds_server() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    agent.protocol("shop", "http");
    let _shop = mesh.instance(&agent, "shop", "shop", json!({}));
    let ip = mesh.new_ip();
    let (certificate, both) = self_signed("shop.example");
    let key = &both[certificate.len()..];
    let _sds = SdsServer::start((ip, 9090).into(), "shop", &certificate, key);

    let endpoint =
        json!({"endpoint": {"address": {"socket_address": {"address": ip, "port_value": 9090}}}});
    let options = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    let http2 = json!({"@type": format!("type.googleapis.com/{options}"), "explicit_http_config": {"http2_protocol_options": {}}});
    let cluster = json!({
        "name": "sds", "connect_timeout": "5s", "typed_extension_protocol_options": {options: http2},
        "load_assignment": {"cluster_name": "sds", "endpoints": [{"lb_endpoints": [endpoint]}]},
    });

    let config = json!({"envoy_extra_static_clusters_json": cluster.to_string()});
    agent.register(json!({"Kind": "ingress-gateway", "Name": "edge", "Address": ip, "Port": 8443, "Proxy": {"Config": config}}));
    agent.entry(json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [{
        "Port": 7000, "Protocol": "http", "Services": [{"Name": "shop", "Hosts": ["shop.example"]}],
        "TLS": {"SDS": {"ClusterName": "sds", "CertResource": "shop"}},
    }]}));
    let ready = format!("-address={ip}:8443");
    let _gateway = mesh.envoy(&agent, ip, &["-gateway=ingress", "-proxy-id=edge", &ready]);

    let plain = Client::to((ip, 7000).into()).host("shop.example");
    plain
        .tls("shop.example", &certificate)
        .wait_for("/", "shop");
    assert_eq!(plain.outcome("/"), "closed");
}

#[test]
#[ignore = "make test-all"]
fn a_terminating_gateway_presents_a_client_certificate() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let write = |name: &str, pem: &str| {
        let path = mesh.cluster.path(name);
        std::fs::write(&path, pem).expect("room");
        path
    };
    let (ca, of_bank) = self_signed("bank.example");
    let (own, both) = self_signed("exit.example");
    let ip = mesh.new_ip();
    let _bank = Backend::start_tls("bank", (ip, 8080).into(), &of_bank, Some(&own));
    let service = json!({"Service": "bank", "Address": ip, "Port": 8080});
    let registration = json!({"Node": "outside", "Address": ip, "Service": service});
    agent.call("PUT", "catalog/register", &registration);

    let link = |service: &Value| {
        agent.entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [service]}));
    };
    let without = json!({"Name": "bank", "CAFile": write("ca.pem", &ca), "SNI": "bank.example"});
    let mut with = without.clone();
    with["CertFile"] = json!(write("own.pem", &own));
    with["KeyFile"] = json!(write("key.pem", &both[own.len()..]));
    link(&with);
    let _gateway = mesh.gateway(&agent, "terminating", "exit");
    let web = mesh.instance(&agent, "web", "web", upstreams(&["bank"]));

    web.port(9000).wait_for("/", "bank");
    link(&without);
    web.port(9000).wait_for_all("/", &["closed"]);
}

#[test]
fn a_terminating_gateway_without_sni_verifies_the_host_name() {
    if !unless_consul("accepts any certificate of the CA") {
        return;
    }
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let [right, wrong] = ["localhost", "other.example"].map(|name| {
        let (certificate, both) = self_signed(name);
        let ca = mesh.cluster.path(name);
        std::fs::write(&ca, certificate).expect("room");
        let backend = Backend::start_tls(name, ([127, 0, 0, 1], 0).into(), &both, None);
        (ca, backend)
    });
    let _gateway = mesh.gateway(&agent, "terminating", "exit");
    let web = mesh.instance(&agent, "web", "web", upstreams(&["bank"]));

    for (host, (ca, backend), outcome) in [
        ("localhost", &right, "localhost"),
        ("127.0.0.1", &wrong, "other.example"),
        ("localhost", &wrong, "closed"),
    ] {
        let services = json!([{"Name": "bank", "CAFile": ca}]);
        agent.entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}));
        let service = json!({"Service": "bank", "Address": host, "Port": backend.address.port()});
        let registration = json!({"Node": "outside", "Address": agent.ip, "Service": service});
        agent.call("PUT", "catalog/register", &registration);
        web.port(9000).wait_for_all("/", &[outcome]);
    }
}

#[test]
fn a_terminating_gateway_connects_to_services_outside_the_mesh() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let register = |name: &str, id: &str, host: &str, backend: Backend| {
        let service = json!({"Service": name, "ID": id, "Address": host, "Port": backend.address.port(), "Meta": {"id": id}});
        agent.call(
            "PUT",
            "catalog/register",
            &json!({"Node": "outside", "Address": agent.ip, "Service": service}),
        );
        backend
    };
    let _legacy = ["old", "new"].map(|id| {
        let ip = mesh.new_ip();
        register(
            "legacy",
            id,
            &ip.to_string(),
            Backend::start(id, (ip, 8080).into()),
        )
    });
    let _named = register(
        "named",
        "named",
        "localhost",
        Backend::start("named", ([127, 0, 0, 1], 0).into()),
    );
    let ip = mesh.new_ip();
    let ca = mesh.cluster.path("ca.pem");
    let (certificate, both) = self_signed("bank.example");
    std::fs::write(&ca, certificate).expect("room");
    let _bank = register(
        "bank",
        "bank",
        &ip.to_string(),
        Backend::start_tls("bank", (ip, 8080).into(), &both, None),
    );

    agent.protocol("legacy", "http");
    let link = |sni: &str| {
        let services = json!([{"Name": "legacy"}, {"Name": "named"}, {"Name": "bank", "CAFile": ca, "SNI": sni}]);
        agent.entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}));
    };
    link("bank.example");
    // Sidecars apply the filter of a subset to the gateway, and the gateway applies it to the instances.
    let ip = mesh.new_ip();
    agent.register(json!({"Kind": "terminating-gateway", "Name": "exit", "Address": ip, "Port": 8443, "Meta": {"id": "new"}}));
    let _gateway = mesh.envoy(&agent, ip, &["-gateway=terminating", "-proxy-id=exit"]);
    let web = mesh.instance(
        &agent,
        "web",
        "web",
        upstreams(&["legacy", "named", "bank"]),
    );
    let [legacy, named, bank] = [9000, 9001, 9002].map(|port| web.port(port));

    legacy.wait_for_all("/", &["new", "old"]);
    named.wait_for("/", "named");
    bank.wait_for("/", "bank");
    link("other.example");
    bank.wait_for_all("/", &["closed"]);

    let subsets = json!({"new": {"Filter": "Service.Meta.id == new"}});
    agent.entry(json!({"Kind": "service-resolver", "Name": "legacy", "DefaultSubset": "new", "Subsets": subsets}));
    legacy.wait_for_all("/", &["new"]);

    agent.intentions("named", json!([{"Name": "web", "Action": "deny"}]));
    named.wait_for_all("/", &["closed"]);
    let permissions = json!([{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]);
    agent.intentions(
        "legacy",
        json!([{"Name": "web", "Permissions": permissions}]),
    );
    legacy.wait_for("/admin", "403");
    assert_eq!(legacy.outcome("/"), "new");
}

#[test]
fn mesh_gateways_connect_datacenters() {
    let mut mesh = Mesh::new();
    let server = |datacenter: &str, join: Value| json!({"server": true, "bootstrap": true, "datacenter": datacenter, "primary_datacenter": "dc1", "retry_join_wan": join});
    let east = mesh.start_agent("A", server("dc1", json!([])));
    east.leaf("first");
    let west = mesh.start_agent("B", server("dc2", json!([east.ip])));
    west.leaf("first");
    let [(_, near), (_, far)] = [&east, &west].map(|agent| mesh.gateway(agent, "mesh", "gateway"));
    let _api = mesh.instance(&west, "api", "api-west", json!({}));
    let start = |mode: &str| {
        let mut sidecar = upstreams(&["api"]);
        sidecar["Proxy"]["Upstreams"][0]["Datacenter"] = "dc2".into();
        sidecar["Proxy"]["Upstreams"][0]["MeshGateway"] = json!({"Mode": mode});
        mesh.instance(&east, "web", mode, sidecar)
    };
    let [direct, remote, local] = ["none", "remote", "local"].map(start);
    let connections =
        || [&near, &far].map(|gateway| gateway.stat(r"^tcp\.mesh_gateway.*downstream_cx_total"));

    for (web, passed) in [(&direct, [0, 0]), (&remote, [0, 1]), (&local, [1, 1])] {
        web.port(9000).wait_for("/", "api-west");
        let before = connections();
        assert_eq!(web.port(9000).outcome("/"), "api-west");
        let after = connections();
        assert_eq!([after[0] - before[0], after[1] - before[1]], passed);
    }

    // A service without local instances fails over to the other datacenter.
    east.entry(json!({"Kind": "service-resolver", "Name": "api", "Failover": {"*": {"Datacenters": ["dc2"]}}}));
    let mut sidecar = upstreams(&["api"]);
    sidecar["Proxy"]["MeshGateway"] = json!({"Mode": "local"});
    let web = mesh.instance(&east, "web", "failover", sidecar);
    let before = connections();
    web.port(9000).wait_for("/", "api-west");
    wait_until("it has passed the gateways", || {
        connections()[0] > before[0]
    });

    east.intentions("api", json!([{"Name": "web", "Action": "deny"}]));
    local.port(9000).wait_for_all("/", &["closed"]);
}
