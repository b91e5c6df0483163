//! Connections between sidecars: mutual TLS, upstreams and health.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};
use tests::{Client, DEADLINE, Instance, Mesh, eventually};

use crate::common::{client_as, echo, self_signed, upstreams, wait_until};

#[test]
fn connections_need_mutual_tls_and_the_right_identity() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let api = mesh.instance(&agent, "api", "api-1", json!({}));
    // Register the sidecar of `api` as a proxy of `billing`, so that its certificate has the wrong identity.
    agent.register(json!({
        "Kind": "connect-proxy", "Name": "billing-proxy", "Address": api.ip, "Port": 21000,
        "Proxy": {"DestinationServiceName": "billing"},
    }));
    let socket = mesh.cluster.path("api.sock");
    agent.entry(
        json!({"Kind": "service-resolver", "Name": "alias", "Redirect": {"Service": "api"}}),
    );
    let mut sidecar = upstreams(&["api", "billing", "alias"]);
    sidecar["Proxy"]["Upstreams"][2] = json!({
        "DestinationName": "alias", "LocalBindSocketPath": socket, "LocalBindSocketMode": "0640",
    });
    let web = mesh.instance(&agent, "web", "web-1", sidecar);

    web.port(9000).wait_for("/", "api-1");
    Client::to_socket(&socket).wait_for("/", "api-1");
    let mode = socket.metadata().expect("a socket").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);

    let mut stream = TcpStream::connect((web.ip, 9000)).expect("a listener");
    stream.set_read_timeout(Some(DEADLINE)).expect("not zero");
    stream.write_all(b"~\0\xff").expect("a connection");
    let mut answer = [0; 8];
    stream.read_exact(&mut answer).expect("an echo");
    assert_eq!(&answer, b"api-1~\0\xff");

    assert_eq!(client_as(&agent, "web", &api).outcome("/"), "api-1");
    let requests = api.backend.requests();
    let public = api.port(21000);
    let roots = agent.roots();
    assert_eq!(public.outcome("/"), "closed");
    assert_eq!(public.mutual_tls(&roots, None).outcome("/"), "closed");
    let (_, foreign) = self_signed("web");
    assert_eq!(
        public.mutual_tls(&roots, Some(&foreign)).outcome("/"),
        "closed"
    );
    wait_until("the identity is refused", || {
        assert_eq!(web.port(9001).outcome("/"), "closed");
        web.envoy.stat(r"^cluster\.billing.*fail_verify_san") > 0
    });
    assert_eq!(api.backend.requests(), requests);
}

#[test]
fn traffic_is_routed_by_health_weights_and_prepared_queries() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let heavy = json!({"Weights": {"Passing": 3, "Warning": 1}});
    let _one = mesh.instance(&agent, "api", "api-1", heavy);
    let _two = mesh.instance(&agent, "api", "api-2", json!({"Tags": ["near"]}));
    let query = json!({"Name": "nearby", "Service": {"Service": "api", "Tags": ["near"]}});
    agent.call("POST", "query", &query);
    let mut sidecar = upstreams(&["api", "nearby"]);
    sidecar["Proxy"]["Upstreams"][1]["DestinationType"] = "prepared_query".into();
    let web = mesh.instance(&agent, "web", "web-1", sidecar);
    let client = web.port(9000);
    let by_query = web.port(9001);
    let wait_for_share = |of_40: usize| {
        eventually(&format!("api-1 gets {of_40} of 40 connections"), || {
            let tally = client.tally("/", 40);
            let is_near = |name: &str, wanted: usize| {
                tally.get(name).is_some_and(|n| n.abs_diff(wanted) <= 1)
            };
            let is_right = is_near("api-1", of_40) && is_near("api-2", 40 - of_40);
            is_right.then_some(()).ok_or(format!("{tally:?}"))
        });
    };

    wait_for_share(30);
    by_query.wait_for_all("/", &["api-2"]);
    agent.set_health("api-1", "warning");
    wait_for_share(20);
    agent.set_health("api-1", "critical");
    client.wait_for_all("/", &["api-2"]);
    agent.set_health("api-2", "critical");
    client.wait_for_all("/", &["closed"]);
    by_query.wait_for_all("/", &["closed"]);
    agent.set_health("api-1", "passing");
    client.wait_for_all("/", &["api-1"]);
    agent.call("PUT", "agent/service/deregister/api-1", &Value::Null);
    client.wait_for_all("/", &["closed"]);
}

#[test]
fn the_protocol_of_a_service_can_change_while_its_sidecars_run() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    // Connections between the sidecars keep the old protocol until they are drained, by default for 10 minutes.
    let (ip, backend) = mesh.register(&agent, "api", "api-1", json!({}));
    let envoy = mesh.envoy(
        &agent,
        ip,
        &["-sidecar-for=api-1", "--", "--drain-time-s", "1"],
    );
    let api = Instance { envoy, backend, ip };
    let web = mesh.instance(&agent, "web", "web-1", upstreams(&["api"]));
    let client = web.port(9000);
    let wait_for_version = |version: &str| {
        eventually(
            &format!("the backend gets {version} from its sidecar"),
            || {
                let reply = client.get("/")?;
                let seen: Value = serde_json::from_slice(&reply.body).map_err(|_| reply.text())?;
                let is_proxied = seen["headers"]["x-request-id"].is_string();
                (is_proxied && seen["version"] == version)
                    .then_some(())
                    .ok_or(reply.text())
            },
        );
    };
    client.wait_for("/", "api-1");
    assert_eq!(echo(&client, "/")["headers"]["x-request-id"], Value::Null);

    agent.protocol("api", "http");
    wait_for_version("HTTP/1.1");
    wait_until("the backend learns who calls", || {
        let caller = client.get("/").ok().filter(|reply| reply.status == 200);
        caller.is_some_and(|reply| reply.text().contains("/dc/dc1/svc/web"))
    });

    agent.protocol("api", "http2");
    wait_for_version("HTTP/2.0");
    client.http2().wait_for("/", "api-1");

    agent.protocol("api", "grpc");
    let grpc = client.http2().header("content-type", "application/grpc");
    eventually("both sidecars count gRPC calls", || {
        let reply = grpc.request("POST", "/shop.Cart/Add", "")?;
        let counts =
            [&web, &api].map(|instance| instance.envoy.stat(r"grpc\.shop\.Cart\.Add\.success"));
        let is_done = reply.header("grpc-status") == Some("0") && !counts.contains(&0);
        is_done.then_some(()).ok_or(format!("{counts:?} {reply:?}"))
    });
}
