//! A transparent proxy behind the rules of `connect redirect-traffic`.
//!
//! The test runs in the network namespace of the service `web`. Agent, proxies and backends run as the proxy's user, whose
//! traffic is not redirected. The application is curl, running as another user.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Api, Backend, Mesh, eventually, in_own_network, ip};

use crate::common::unless_consul;

const NOBODY: u32 = 65534;

/// The address of `web` as seen from the namespace `outside`.
const POD: &str = "10.0.0.1";

#[test]
fn applications_reach_the_mesh_without_upstreams() {
    let is_root = rustix::process::geteuid().is_root();
    assert!(
        is_root,
        "only root can run the application as a second user"
    );
    if !in_own_network("transparent::applications_reach_the_mesh_without_upstreams") {
        return;
    }
    connect_outside();
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let direct = json!({"DialedDirectly": true, "OutboundListenerPort": 15002});
    let api = mesh.instance(
        &agent,
        "api",
        "api",
        json!({"Proxy": {"Mode": "transparent", "TransparentProxy": direct}}),
    );
    let _web = mesh.instance(
        &agent,
        "web",
        "web",
        json!({"Proxy": {"Mode": "transparent", "Config": {"bind_address": POD}}}),
    );
    let mut redirect = mesh.connect_command(&agent, "redirect-traffic");
    let output = redirect
        .args(["-proxy-id=web-sidecar-proxy", "-proxy-uid=0"])
        .output();
    let output = output.expect("the command runs");
    assert!(output.status.success(), "{output:?}");

    let virtual_ip = eventually("api has a virtual IP", || {
        let found = agent.get("catalog/connect/api");
        let address = found[0]["ServiceTaggedAddresses"]["consul-virtual"]["Address"].as_str();
        address.map(str::to_owned).ok_or(found.to_string())
    });
    wait_for(application, &virtual_ip, "api");
    // The sidecar adds the TLS that this port needs.
    wait_for(application, &format!("{}:21000", api.ip), "api");

    let plain = Backend::start("plain", (mesh.new_ip(), 8080).into());
    wait_for(application, &plain.address.to_string(), "plain");
    let only_mesh = json!({"MeshDestinationsOnly": true});
    agent.entry(json!({"Kind": "mesh", "TransparentProxy": only_mesh, "AllowEnablingPermissiveMutualTLS": true}));
    wait_for(application, &plain.address.to_string(), "");
    wait_for(application, &virtual_ip, "api");

    destinations(&mesh, &agent, &plain);
    wait_for(application, &virtual_ip, "api");
    agent.intentions("api", json!([{"Name": "web", "Action": "deny"}]));
    wait_for(application, &virtual_ip, "");

    // Nothing listens on this address and port, so only the redirect can reach the application.
    let inbound = format!("{POD}:8080");
    for (mode, backend) in [("permissive", "web"), ("strict", "")] {
        agent.entry(json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": mode}));
        wait_for(outsider, &inbound, backend);
    }
}

fn destinations(mesh: &Mesh, agent: &Api, plain: &Backend) {
    let site = Backend::start("site", (mesh.new_ip(), 8081).into());
    let all = [("plain", "tcp", plain), ("site", "http", &site)];
    for (name, protocol, backend) in all {
        let destination =
            json!({"Addresses": [backend.address.ip()], "Port": backend.address.port()});
        agent.entry(json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol, "Destination": destination}));
    }
    let services: Vec<Value> = all.iter().map(|(name, ..)| json!({"Name": name})).collect();
    agent.entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}));
    let _gateway = mesh.gateway(agent, "terminating", "exit");
    for (name, protocol, backend) in all {
        if protocol == "http"
            && !unless_consul("finds no destination for a Host header with a port")
        {
            continue;
        }
        wait_for(application, &backend.address.to_string(), name);
        agent.intentions(name, json!([{"Name": "web", "Action": "deny"}]));
        wait_for(application, &backend.address.to_string(), "");
    }
}

/// Adds the namespace `outside`, and the default route to it.
fn connect_outside() {
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "tmpfs", "/run"])
        .status();
    assert!(mounted.expect("mount runs").success());
    ip("netns add outside");
    ip("link add pod type veth peer name host netns outside");
    ip(&format!("address add {POD}/24 dev pod"));
    ip("link set pod up");
    ip("-n outside address add 10.0.0.2/24 dev host");
    ip("-n outside link set host up");
    ip("route add default via 10.0.0.2");
}

fn application() -> Command {
    let mut curl = Command::new("curl");
    curl.uid(NOBODY);
    curl
}

fn outsider() -> Command {
    let mut curl = Command::new("ip");
    curl.args(["netns", "exec", "outside", "curl"]);
    curl
}

/// Waits until this backend answers at an address. If `backend` is empty, waits until no backend answers.
#[track_caller]
fn wait_for(curl: fn() -> Command, address: &str, backend: &str) {
    eventually(&format!("{address} leads to {backend:?}"), || {
        let flags = [
            "--silent",
            "--show-error",
            "--include",
            "--noproxy",
            "*",
            "--max-time",
            "30",
        ];
        let output = curl()
            .args(flags)
            .arg(format!("http://{address}/"))
            .output();
        let output = output.expect("curl runs");
        let text = String::from_utf8_lossy(&output.stdout);
        let seen = text
            .lines()
            .find_map(|line| line.strip_prefix("x-backend: "));
        (seen.unwrap_or_default() == backend)
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
}
