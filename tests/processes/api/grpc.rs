//! The gRPC server, and the services that `consul-dataplane` uses.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use agent_client::tls::{ClientTls, issue};
use hickory_proto::op::{Message as DnsMessage, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use serde_json::{Value, json};
use tests::{Agent, Cluster, DEADLINE, eventually};

pub(crate) mod client;

use client::{Client, Message, code};

pub(crate) const FEATURES: &str =
    "/hashicorp.consul.dataplane.DataplaneService/GetSupportedDataplaneFeatures";
const BOOTSTRAP: &str = "/hashicorp.consul.dataplane.DataplaneService/GetEnvoyBootstrapParams";
const WATCH_SERVERS: &str = "/hashicorp.consul.serverdiscovery.ServerDiscoveryService/WatchServers";
const WATCH_ROOTS: &str = "/hashicorp.consul.connectca.ConnectCAService/WatchRoots";
const SIGN: &str = "/hashicorp.consul.connectca.ConnectCAService/Sign";
const DNS: &str = "/hashicorp.consul.dns.DNSService/Query";

const MANAGEMENT: &str = "7c0d2f5a-41b8-4c56-8a3e-52f0a1d9e6b4";
const NODE_ID: &str = "0b6c3e1d-5a7f-4d28-9c41-e8f2a3b5c7d9";
const EMPTY: &Message = &Message(Vec::new());

/// Server A, with gRPC and `more` settings.
fn server(more: &str) -> Cluster {
    let mut cluster = Cluster::new();
    start(&mut cluster["A"], more);
    cluster
}

fn start(agent: &mut Agent, more: &str) {
    agent.start(&["-server", "-bootstrap", "-grpc-port=8502", "-hcl", more]);
    agent.wait_for_line("connect: initialized primary datacenter CA");
}

/// Server A with ACLs. Its default token must not apply to gRPC.
fn server_with_acls() -> Cluster {
    let cluster = server(&format!(
        r#"acl {{ enabled = true default_policy = "deny"
                  tokens {{ initial_management = "{MANAGEMENT}" default = "{MANAGEMENT}" dns = "anonymous" }} }}"#
    ));
    eventually("the management token exists", || {
        let status = cluster["A"].get("/v1/acl/tokens").status;
        (status == 200).then_some(()).ok_or(status)
    });
    cluster
}

fn put(agent: &Agent, path: &str, body: &Value) -> Value {
    let reply = agent
        .http()
        .put(path, body.to_string())
        .expect("a response");
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

/// Creates a token with these rules, and returns its accessor and secret.
fn token(agent: &Agent, name: &str, rules: &str) -> (String, String) {
    put(
        agent,
        "/v1/acl/policy",
        &json!({"Name": name, "Rules": rules}),
    );
    let token = put(
        agent,
        "/v1/acl/token",
        &json!({"Policies": [{"Name": name}]}),
    );
    let text = |field: &str| token[field].as_str().expect("an id").to_owned();
    (text("AccessorID"), text("SecretID"))
}

fn register_sidecar(agent: &Agent) {
    let proxy = json!({"DestinationServiceName": "web", "Config": {"own": [true, 1.5]}});
    let service = json!({"ID": "web-1-proxy", "Service": "web-proxy", "Kind": "connect-proxy", "Port": 20000, "Proxy": proxy});
    let body = json!({"Node": "pods", "ID": NODE_ID, "Address": "10.0.0.7", "Service": service});
    put(agent, "/v1/catalog/register", &body);
}

#[test]
fn envoy_bootstrap_params_include_proxy_defaults_and_need_only_service_read() {
    let cluster = server_with_acls();
    let agent = &cluster["A"];
    let client = Client::of(&cluster["A"]);
    register_sidecar(agent);
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"envoy_stats_bind_addr": "0.0.0.0:9102"},
        "AccessLogs": {"Enabled": true, "TextFormat": "%START_TIME%"}});
    put(agent, "/v1/config", &defaults);
    let (_, reader) = token(
        agent,
        "reader",
        r#"service "web-proxy" { policy = "read" }"#,
    );
    let (_, other) = token(agent, "other", r#"service "db" { policy = "write" }"#);
    let by_name = |node: &str, id: &str| Message::default().with(2, node).with(3, id);
    let request = by_name("pods", "web-1-proxy");

    let found = client
        .call(BOOTSTRAP, &reader, &request)
        .expect("parameters");
    let texts = [2, 3, 4, 5, 7, 8].map(|tag| found.text(tag));
    assert_eq!(texts, ["web", "default", "default", "dc1", NODE_ID, "pods"]);
    assert_eq!(found.number(1), 2, "a sidecar");
    let config = found.field(6).all(1);
    let value = |key: &str| {
        config
            .iter()
            .find(|pair| pair.text(1) == key)
            .expect(key)
            .field(2)
    };
    assert_eq!(value("envoy_stats_bind_addr").text(3), "0.0.0.0:9102");
    let own = value("own").field(6).all(1);
    assert_eq!(
        (own[0].number(4), own[1].field(2).0),
        (1, 1.5_f64.to_le_bytes().to_vec())
    );
    let log: Value = serde_json::from_str(&found.text(9)).expect("an access log");
    assert!(log.to_string().contains("%START_TIME%"), "{log}");
    let by_id = Message::default().with(1, NODE_ID).with(3, "web-1-proxy");
    assert_eq!(client.call(BOOTSTRAP, &reader, &by_id), Ok(found));

    for (token, request, wanted) in [
        (other.as_str(), request.clone(), code::PERMISSION_DENIED),
        ("", request.clone(), code::PERMISSION_DENIED),
        ("unknown", request.clone(), code::UNAUTHENTICATED),
        (&reader, by_name("pods", "other"), code::NOT_FOUND),
        (&reader, by_name("other", "web-1-proxy"), code::NOT_FOUND),
        (&reader, by_name("", "web-1-proxy"), code::INVALID_ARGUMENT),
        (&reader, request.with(5, "team"), code::INVALID_ARGUMENT),
    ] {
        assert_eq!(
            client.call(BOOTSTRAP, token, &request),
            Err(wanted),
            "{request:?}"
        );
    }
}

#[test]
fn grpc_calls_need_a_token_and_watch_streams_end_when_the_token_is_deleted() {
    let cluster = server_with_acls();
    let agent = &cluster["A"];
    let client = Client::of(&cluster["A"]);
    for method in [FEATURES, WATCH_SERVERS, WATCH_ROOTS] {
        for token in ["", "anonymous", "unknown"] {
            let refused = client.open(method, token, EMPTY).next();
            assert_eq!(refused, Err(code::UNAUTHENTICATED), "{method} {token}");
        }
    }
    let (accessor, secret) = token(agent, "weak", r#"key "a" { policy = "read" }"#);
    let features = client
        .call(FEATURES, &secret, EMPTY)
        .expect("features")
        .all(1);
    let features: Vec<_> = features
        .iter()
        .map(|feature| (feature.number(1), feature.number(2)))
        .collect();
    assert_eq!(features, [(1, 1), (2, 1), (3, 1), (4, 0)]);
    let top = agent.json("/v1/operator/top").to_string();
    assert!(
        top.contains("gRPC DataplaneService/GetSupported") && top.contains(&accessor),
        "{top}"
    );

    let mut roots = client.open(WATCH_ROOTS, &secret, EMPTY);
    assert_eq!(roots.next().expect("roots").all(3).len(), 1);
    let mut servers = client.open(WATCH_SERVERS, &secret, EMPTY);
    while servers.next().expect("servers").all(1).is_empty() {}
    let deleted = agent.http().delete(&format!("/v1/acl/token/{accessor}"));
    assert_eq!(deleted.expect("a response").status, 200);
    assert_eq!(roots.next(), Err(code::UNAUTHENTICATED));
    assert_eq!(servers.next(), Err(code::UNAUTHENTICATED));
}

#[test]
fn signing_needs_service_write_and_root_rotations_are_streamed() {
    let cluster = server_with_acls();
    let agent = &cluster["A"];
    let client = Client::of(&cluster["A"]);
    let (_, web) = token(agent, "web", r#"service "web" { policy = "write" }"#);
    let mut roots = client.open(WATCH_ROOTS, &web, EMPTY);
    let first = roots.next().expect("roots");
    let shown = agent.json("/v1/connect/ca/roots");
    assert_eq!(first.text(1), shown["ActiveRootID"]);
    assert_eq!(first.text(2), shown["TrustDomain"]);
    assert_eq!(first.field(3).text(5), shown["Roots"][0]["RootCert"]);

    let sign = |datacenter: &str, service: &str| {
        let uri = format!(
            "spiffe://{}/ns/default/dc/{datacenter}/svc/{service}",
            first.text(2)
        );
        let mut params = rcgen::CertificateParams::default();
        params.subject_alt_names = vec![rcgen::SanType::URI(uri.try_into().expect("ASCII"))];
        let csr = params.serialize_request(&rcgen::KeyPair::generate().expect("a key"));
        let pem = csr.and_then(|csr| csr.pem()).expect("a request");
        client.call(SIGN, &web, &Message::default().with(1, pem))
    };
    let certificate = sign("dc1", "web").expect("a certificate").text(2);
    assert!(
        certificate.starts_with("-----BEGIN CERTIFICATE-----"),
        "{certificate}"
    );
    assert_eq!(sign("dc1", "db"), Err(code::PERMISSION_DENIED));
    assert_eq!(sign("dc2", "web"), Err(code::INVALID_ARGUMENT));
    assert_eq!(client.call(SIGN, &web, EMPTY), Err(code::INVALID_ARGUMENT));

    let mut config = agent.json("/v1/connect/ca/configuration");
    config["Config"]["PrivateKeyBits"] = 384.into();
    put(agent, "/v1/connect/ca/configuration", &config);
    let second = roots.next().expect("new roots");
    assert_ne!(second.text(1), first.text(1));
    let states = second.all(3).into_iter();
    let states: Vec<_> = states
        .map(|root| (root.number(7), root.all(8).len()))
        .collect();
    assert_eq!(states, [(1, 0), (0, 1)], "active, and rotated out");
}

#[test]
fn dns_over_grpc_has_the_permissions_of_its_token() {
    let cluster = server_with_acls();
    let agent = &cluster["A"];
    let client = Client::of(&cluster["A"]);
    register_sidecar(agent);
    let name = "web-proxy.service.consul.";
    let mut query = DnsMessage::query();
    query.add_query(Query::query(
        Name::from_ascii(name).expect("a name"),
        RecordType::A,
    ));
    let query = Message::default().with(1, query.to_vec().expect("a short query"));
    let resolve = |token: &str, protocol: u64| {
        let response = client.call(DNS, token, &query.clone().with_number(2, protocol))?;
        let response = DnsMessage::from_vec(&response.field(1).0).expect("a DNS message");
        Ok((response.metadata.response_code, response.answers.len()))
    };
    for protocol in [1, 2] {
        assert_eq!(
            resolve(MANAGEMENT, protocol),
            Ok((ResponseCode::NoError, 1))
        );
        assert_eq!(resolve("", protocol), Ok((ResponseCode::NXDomain, 0)));
    }
    assert_eq!(
        tests::resolve(agent, name, RecordType::A).answers.len(),
        0,
        "not cached"
    );
    assert_eq!(resolve(MANAGEMENT, 0), Err(code::INVALID_ARGUMENT));
    let garbage = Message::default().with(1, "x").with_number(2, 2);
    assert_eq!(client.call(DNS, "", &garbage), Err(code::INVALID_ARGUMENT));
}

#[test]
fn watch_servers_follows_membership_and_ends_when_its_server_leaves() {
    let mut cluster = server(r#"advertise_addr_wan = "127.0.0.99" ports { serf_wan = -1 }"#);
    let a = cluster.address("A");
    let a_ip = cluster["A"].ip.to_string();
    let b_ip = cluster["B"].ip.to_string();
    let addresses = |list: Message| -> Vec<String> {
        list.all(1).iter().map(|server| server.text(2)).collect()
    };
    let at_a = Client::of(&cluster["A"]);
    let mut watch = at_a.open(WATCH_SERVERS, "", EMPTY);
    while addresses(watch.next().expect("servers")) != [a_ip.clone()] {}
    let mut wan = at_a.open(WATCH_SERVERS, "", &Message::default().with_number(1, 1));
    while addresses(wan.next().expect("servers")) != ["127.0.0.99"] {}

    cluster["B"].start(&["-server", "-grpc-port=8502", "-retry-join", &a]);
    let both = watch.next().expect("servers");
    assert_eq!(addresses(both.clone()), [a_ip.clone(), b_ip]);
    cluster.wait_for_voters(&["A", "B"]);
    let own = cluster["B"].json("/v1/agent/self");
    assert_eq!(both.field(1).text(1), own["Config"]["NodeID"]);
    assert_eq!(both.field(1).text(3), own["Config"]["Version"]);
    let instances = cluster["A"].json("/v1/catalog/service/consul");
    assert_eq!(instances[1]["ServiceMeta"]["grpc_port"], "8502");

    let at_b = Client::of(&cluster["B"]);
    let mut leaving = at_b.open(WATCH_SERVERS, "", EMPTY);
    leaving.next().expect("servers");
    assert_eq!(cluster["B"].leave().0, Some(0));
    assert_eq!(leaving.next(), Err(code::UNAVAILABLE));
    assert_eq!(addresses(watch.next().expect("servers")), [a_ip]);
    cluster["A"].signal(tests::Signal::TERM);
    assert_eq!(watch.next(), Err(code::UNAVAILABLE));
}

#[test]
fn bad_grpc_calls_are_refused_and_the_connection_stays_usable() {
    let cluster = server("");
    let client = Client::of(&cluster["A"]);
    let xds = "/envoy.service.discovery.v3.AggregatedDiscoveryService";
    let large = |bytes: usize| Message::default().with(99, vec![0; bytes]);
    for (method, request, wanted) in [
        ("/unknown.Service/Method", EMPTY, code::UNIMPLEMENTED),
        (
            &format!("{xds}/StreamAggregatedResources"),
            EMPTY,
            code::UNIMPLEMENTED,
        ),
        (
            "/hashicorp.consul.acl.ACLService/Login",
            EMPTY,
            code::FAILED_PRECONDITION,
        ),
        (FEATURES, &large(128 << 10), code::OUT_OF_RANGE),
    ] {
        assert_eq!(client.call(method, "", request), Err(wanted), "{method}");
    }
    client
        .call(FEATURES, "", &large(127 << 10))
        .expect("within the limit");

    let mut http1 = TcpStream::connect((cluster["A"].ip, 8502)).expect("a connection");
    http1
        .write_all(b"GET /v1/agent/self HTTP/1.1\r\n\r\n")
        .expect("an open connection");
    let mut response = String::new();
    http1.read_to_string(&mut response).expect("a response");
    assert!(response.contains("This is a gRPC port"), "{response}");
}

#[test]
fn a_rate_limited_server_returns_resource_exhausted_to_dataplanes() {
    let cluster = server(r#"limits { request_limits { mode = "enforcing" read_rate = 0 } }"#);
    let client = Client::of(&cluster["A"]);
    for method in [FEATURES, WATCH_SERVERS, WATCH_ROOTS] {
        assert_eq!(
            client.call(method, "", EMPTY),
            Err(code::RESOURCE_EXHAUSTED),
            "{method}"
        );
    }
}

#[test]
fn grpc_over_tls_verifies_clients_and_disconnects_them_when_their_ca_is_removed() {
    let mut cluster = Cluster::new();
    let lifetime = Duration::from_secs(86_400);
    let write = |name: &str, text: &str| fs::write(cluster.path(name), text).expect("room");
    let [ca, other] = ["first", "second"].map(|name| {
        let options = issue::Authority {
            common_name: name.to_owned(),
            lifetime,
            ..issue::Authority::default()
        };
        issue::authority(&options).expect("a CA")
    });
    let names = issue::Names {
        common_name: "server.dc1.consul".to_owned(),
        dns: vec!["server.dc1.consul".to_owned()],
        ips: vec![cluster["A"].ip.into()],
        server: true,
    };
    let pair = issue::certificate(&ca, &names, lifetime).expect("a certificate");

    write("ca.pem", &ca.cert);
    write("clients.pem", &ca.cert);
    write("cert.pem", &pair.cert);
    write("key.pem", &pair.key);
    let folder = cluster.folder().display().to_string();
    let settings = format!(
        r#"ports {{ grpc_tls = 8503 }} addresses {{ grpc = "unix://{folder}/grpc.sock" }}
           tls {{ grpc {{ ca_file = "{folder}/clients.pem" cert_file = "{folder}/cert.pem" key_file = "{folder}/key.pem"
                          verify_incoming = true }} }}"#
    );
    start(&mut cluster["A"], &settings);

    let own = cluster["A"].json("/v1/agent/self");
    assert_eq!(own["xDS"]["Port"], 8503);
    assert_eq!(own["xDS"]["Ports"], json!({"Plaintext": 8502, "TLS": 8503}));
    assert_eq!(
        own["xDS"]["SupportedProxies"]["envoy"][0],
        agent_xds::ENVOY_VERSIONS[0]
    );
    assert_eq!(
        own["DebugConfig"]["GRPCAddrs"],
        json!([format!("unix://{folder}/grpc.sock")])
    );

    let anonymous = ClientTls {
        ca_file: Some(cluster.path("ca.pem")),
        ..ClientTls::default()
    };
    let identified = ClientTls {
        cert_file: Some(cluster.path("cert.pem")),
        key_file: Some(cluster.path("key.pem")),
        ..anonymous.clone()
    };
    let connect = |tls: &ClientTls| Client::tls(&cluster["A"], tls.load().expect("files"));
    assert!(connect(&anonymous).is_err());
    let secured = connect(&identified).expect("accepted");
    let local = Client::unix(&cluster.path("grpc.sock"));
    let [mut secured, mut local] =
        [&secured, &local].map(|client| client.open(WATCH_ROOTS, "", EMPTY));
    assert_eq!(secured.next().expect("roots"), local.next().expect("roots"));

    fs::write(cluster.path("clients.pem"), &other.cert).expect("room");
    cluster["A"].cli(&["reload"]).success();
    assert_eq!(secured.next(), Err(code::UNAVAILABLE));
    assert!(connect(&identified).is_err());
    let mut config = cluster["A"].json("/v1/connect/ca/configuration");
    config["Config"]["PrivateKeyBits"] = 384.into();
    put(&cluster["A"], "/v1/connect/ca/configuration", &config);
    local.next().expect("connections without TLS stay");
}

#[test]
fn an_old_envoy_is_served_with_a_warning() {
    let cluster = server("");
    let gateway = json!({"Kind": "mesh-gateway", "Name": "gate", "Port": 8443});
    put(&cluster["A"], "/v1/agent/service/register", &gateway);
    let version = Message::default()
        .with_number(1, 1)
        .with_number(2, 35)
        .with_number(3, 4);
    let build = Message::default().with(1, version.0);
    let node = Message::default().with(1, "gate").with(8, build.0);
    let request = Message::default()
        .with(1, node.0)
        .with(2, agent_xds::Kind::Cluster.type_url());
    let client = Client::of(&cluster["A"]);
    let mut responses = client.open(agent_xds::discovery::METHOD, "", &request);
    assert_ne!(responses.next(), Err(code::INVALID_ARGUMENT));
    cluster["A"].wait_for_line("Envoy 1.35.4 is older than the tested versions");
}

#[test]
fn dev_mode_opens_the_grpc_port_if_it_is_free() {
    let mut cluster = Cluster::new();
    let _taken = TcpListener::bind((cluster["B"].ip, 8502)).expect("a free port");
    for name in ["A", "B"] {
        cluster[name].start(&["-dev"]);
        cluster[name].wait_until_up();
    }
    assert_eq!(cluster["A"].json("/v1/agent/self")["xDS"]["Port"], 8502);
    cluster["B"].wait_for_line("gRPC is disabled");
    let own = cluster["B"].json("/v1/agent/self");
    assert_eq!(
        (own.get("xDS"), &own["DebugConfig"]["GRPCPort"]),
        (None, &json!(-1))
    );
}

#[test]
fn default_intention_policy_applies_if_no_intention_matches() {
    let cluster = server(r#"default_intention_policy = "deny""#);
    let check = cluster["A"].json("/v1/connect/intentions/check?source=web&destination=db");
    assert_eq!(check["Allowed"], false);
    let body =
        json!({"Target": "db", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/web"});
    let http = cluster["A"].http();
    let reply = http.request(
        "POST",
        "/v1/agent/connect/authorize",
        body.to_string().as_bytes(),
    );
    let wanted = json!({"Authorized": false, "Reason": "Default intention policy"});
    assert_eq!(reply.expect("a response").json(), wanted);
}

#[test]
#[ignore = "make test-all"]
fn unresponsive_grpc_connections_are_closed() {
    let cluster =
        server(r#"performance { grpc_keepalive_interval = "1s" grpc_keepalive_timeout = "1s" }"#);
    let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let silent = [&b""[..], preface_and_settings].map(|start| {
        let mut stream = TcpStream::connect((cluster["A"].ip, 8502)).expect("a connection");
        stream.write_all(start).expect("an open connection");
        stream
    });
    for mut stream in silent {
        stream
            .set_read_timeout(Some(DEADLINE))
            .expect("a time limit");
        stream
            .read_to_end(&mut Vec::new())
            .expect("closed by the agent");
    }
}

#[test]
fn default_token_does_not_apply_to_xds_on_a_client_without_acls() {
    let mut cluster = server_with_acls();
    let join = format!("-retry-join={}", cluster.address("A"));
    let acl = format!(r#"-hcl=acl {{ tokens {{ default = "{MANAGEMENT}" }} }}"#);
    cluster["D"].start(&[&join, "-grpc-port=8502", &acl]);
    cluster["D"].wait_until_up();
    cluster["D"].wait_for_line("applying the stricter ACL settings");
    let proxy = json!({"Name": "proxy", "Kind": "connect-proxy", "Port": 81, "Proxy": {"DestinationServiceName": "web"}});
    put(&cluster["D"], "/v1/agent/service/register", &proxy);

    let method = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
    let request = Message::default()
        .with(1, Message::default().with(1, "proxy").0)
        .with(2, "type.googleapis.com/envoy.config.cluster.v3.Cluster");
    let client = Client::of(&cluster["D"]);
    let response = client.open(method, "", &request).next();
    assert_eq!(response, Err(code::PERMISSION_DENIED));
}
