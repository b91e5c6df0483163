//! Tests of how Envoy connects to its agent.

use std::process::Command;

use serde_json::json;
use tests::{Api, Client, Envoy, Mesh, consul_binary, envoy_binary, eventually};

use crate::common::{client_as, self_signed, upstreams};

#[test]
fn a_server_configures_an_agentless_proxy_over_tls() {
    let mut mesh = Mesh::with_acls();
    let write = |name: &str, pem: &str| {
        let path = mesh.cluster.path(name);
        std::fs::write(&path, pem).expect("room");
        path.display().to_string()
    };
    let (certificate, both) = self_signed("localhost");
    let ca = write("ca.pem", &certificate);
    let key = write("key.pem", &both[certificate.len()..]);
    let other_ca = write("other.pem", &self_signed("localhost").0);

    let agent = mesh.start_agent("A", json!({
        "server": true, "bootstrap": true, "ports": {"grpc_tls": 8503}, "tls": {"grpc": {"cert_file": ca, "key_file": key}},
    }));
    agent.leaf("first");
    agent.protocol("api", "http");
    let api = mesh.instance(&agent, "api", "api", json!({}));
    let ip = mesh.new_ip();
    let upstream = json!({"DestinationName": "api", "LocalBindAddress": ip, "LocalBindPort": 9000});
    agent.call("PUT", "catalog/register", &json!({"Node": "pod", "Address": ip, "Service": {
        "Kind": "connect-proxy", "ID": "web-proxy", "Service": "web-proxy", "Address": ip, "Port": 21000,
        "Proxy": {"DestinationServiceName": "web", "LocalServicePort": 8080, "Upstreams": [upstream]},
    }}));

    let address = format!("-grpc-addr=https://{}:8503", agent.ip);
    let start = |ip, ca: &str| {
        mesh.envoy(
            &agent,
            ip,
            &[
                "-proxy-id=web-proxy",
                "-node-name=pod",
                &address,
                "-grpc-ca-file",
                ca,
            ],
        )
    };

    let distrusting = start(mesh.new_ip(), &other_ca);
    let web = start(ip, &ca);
    let client = Client::to((ip, 9000).into());
    client.wait_for("/", "403");
    agent.intentions("api", json!([{"Name": "web", "Action": "allow"}]));
    client.wait_for("/", "api");
    assert_eq!(client_as(&agent, "batch", &api).outcome("/"), "403");
    assert!(web.stat(r"^cluster\.local_agent\.ssl\.handshake") > 0);
    eventually("another CA's agent is refused", || {
        let failures = distrusting.stat(r"^cluster\.local_agent\.ssl\.fail_verify_error");
        (failures > 0).then_some(()).ok_or("no failure")
    });
}

/// Nomad's sidecars use a Unix socket in bridge mode.
#[test]
#[ignore = "make test-all"]
fn envoy_connected_through_a_unix_socket_applies_the_tls_versions_of_the_mesh() {
    let mut mesh = Mesh::new();
    let socket = format!("unix://{}", mesh.cluster.path("grpc.sock").display());
    let agent = mesh.start_agent(
        "A",
        json!({"server": true, "bootstrap": true, "addresses": {"grpc": socket}}),
    );
    agent.leaf("first");
    let start = |name: &str, sidecar| {
        let (ip, backend) = mesh.register(&agent, name, name, sidecar);
        let envoy = mesh.envoy(&agent, ip, &["-sidecar-for", name, "-grpc-addr", &socket]);
        (Client::to((ip, 9000).into()), backend, envoy)
    };
    let _api = start("api", json!({}));
    let (client, _web, _envoy) = start("web", upstreams(&["api"]));
    client.wait_for("/", "api");

    let tls =
        json!({"Incoming": {"TLSMinVersion": "TLSv1_3"}, "Outgoing": {"TLSMaxVersion": "TLSv1_2"}});
    agent.entry(json!({"Kind": "mesh", "TLS": tls}));
    client.wait_for_all("/", &["closed"]);
    agent.delete_entry("mesh", "mesh");
    client.wait_for_all("/", &["api"]);
}

/// This is the only test that runs this project's agent even though `CONSUL` is set.
#[test]
#[ignore = "needs CONSUL=PATH"]
fn envoy_works_with_a_bootstrap_generated_by_consul() {
    consul_binary().expect("set CONSUL to the path of a Consul binary");
    let mut mesh = Mesh::new();
    let settings = "connect { enabled = true }\nports { grpc = 8502 }";
    mesh.cluster["A"].start(&["-server", "-bootstrap", "-hcl", settings]);
    let agent = Api {
        ip: mesh.cluster["A"].ip,
        token: String::new(),
    };
    agent.leaf("first");
    let start = |name: &str, sidecar| {
        let (ip, backend) = mesh.register(&agent, name, name, sidecar);
        let mut print = mesh.connect_command(&agent, "envoy");
        print.args([
            "-bootstrap",
            "-sidecar-for",
            name,
            &format!("-admin-bind={ip}:19000"),
        ]);
        let output = print.output().expect("Consul runs");
        assert!(output.status.success(), "{output:?}");
        let file = mesh.cluster.path(&format!("{name}.json"));
        std::fs::write(&file, output.stdout).expect("room");
        let mut envoy = Command::new(envoy_binary());
        envoy.arg("--config-path").arg(file);
        (Envoy::start(name, (ip, 19000).into(), envoy), backend, ip)
    };
    let _api = start("api", json!({}));
    let (_web, _, ip) = start("web", upstreams(&["api"]));
    Client::to((ip, 9000).into()).wait_for("/", "api");
}
