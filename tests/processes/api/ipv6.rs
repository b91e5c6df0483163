//! Runs agents with the arguments of the operator's pods, on IPv6-only and dual-stack networks.
//!
//! Each pod has a network namespace of its own, as on Kubernetes. This needs `ip`, and root or unprivileged user namespaces.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use hickory_proto::rr::RecordType;
use serde::Deserialize as _;
use serde_json::Value;
use tempfile::TempDir;
use tests::{Http, Process, SmallDisk, binary, eventually, in_own_network, ip, resolve_at};

/// The objects that the operator creates for a cluster of three servers.
const OBJECTS: &str = include_str!("../../../operator/tests/golden/plain.yaml");

/// The DNS name under which Kubernetes publishes the servers' addresses. The servers join through this name.
const SERVICE: &str = "demo-server.prod.svc";

/// The network bridge that connects all pods and this test process.
const BRIDGE: &str = "pods";

/// The pod template of a server.
#[derive(Clone, Copy)]
enum Template {
    /// Template of the server that bootstraps the cluster.
    First,
    /// That template with `spec.dns`.
    FirstWithDns,
    /// Template of all later servers, with `spec.dns`.
    LaterWithDns,
}

impl Template {
    fn arguments(self) -> Vec<String> {
        let objects = serde_yaml::Deserializer::from_str(OBJECTS);
        let objects = objects.map(|object| Value::deserialize(object).expect("YAML"));
        let mut sets = objects.filter(|object| object["kind"] == "StatefulSet");
        let set = match self {
            Template::First | Template::FirstWithDns => sets.next(),
            Template::LaterWithDns => sets.nth(1),
        };
        let set = set.expect("a StatefulSet");
        let container = &set["spec"]["template"]["spec"]["containers"][0];
        let mut arguments: Vec<String> =
            serde_json::from_value(container["args"].clone()).expect("a list of texts");
        if !matches!(self, Template::First) {
            arguments.retain(|argument| !argument.starts_with("-hcl=addresses { dns"));
        }
        arguments
    }
}

/// The network of all pods, and a directory for their volumes. Both are removed on drop.
struct Pods {
    folder: TempDir,
    // Dropped last.
    _names: SmallDisk,
}

impl Pods {
    /// Creates a network namespace for each pod, whose interface has these addresses.
    fn new(addresses: &[&[IpAddr]]) -> Self {
        // The names of network namespaces are files in this directory.
        let names = SmallDisk::mount("/run".as_ref(), 1);
        let folder = tempfile::tempdir().expect("a temporary folder");
        ip(&format!("link add name {BRIDGE} type bridge"));
        ip(&format!("link set {BRIDGE} up"));
        add_address("", BRIDGE, [10, 9, 0, 9].into());
        add_address("", BRIDGE, [0xfd00, 0, 0, 0, 0, 0, 0, 9].into());

        let mut hosts = "127.0.0.1 localhost\n::1 localhost\n".to_owned();
        for (number, addresses) in addresses.iter().enumerate() {
            let pod = format!("-n {} ", namespace(number));
            ip(&format!("netns add {}", namespace(number)));
            ip(&format!(
                "link add name veth{number} type veth peer name eth0 netns {}",
                namespace(number)
            ));
            ip(&format!("link set veth{number} master {BRIDGE} up"));
            ip(&format!("{pod}link set lo up"));
            ip(&format!("{pod}link set eth0 up"));
            for address in *addresses {
                add_address(&pod, "eth0", *address);
                hosts += &format!("{address} {SERVICE}\n");
            }
        }

        let file = folder.path().join("hosts");
        fs::write(&file, hosts).expect("room");
        let mounted = Command::new("mount")
            .arg("--bind")
            .args([file.as_path(), Path::new("/etc/hosts")])
            .status();
        assert!(mounted.expect("mount runs").success());
        Self {
            folder,
            _names: names,
        }
    }

    /// Starts the agent of a server as the kubelet does. `config` is the file in its ConfigMap.
    fn start(&self, number: usize, template: Template, pod_ip: IpAddr, config: &str) -> Process {
        let volumes = self.folder.path().join(number.to_string());
        fs::create_dir_all(volumes.join("config")).expect("a folder");
        let revision = volumes.join("revision");
        fs::create_dir_all(&revision).expect("a directory");
        fs::write(revision.join(format!("{number}.json")), config).expect("room");
        fs::write(revision.join(format!("{number}-live.json")), "{}").expect("room");

        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", namespace(number)));
        command.arg(binary("agent"));
        for argument in template.arguments() {
            let argument = argument
                .replace("$(POD_IP)", &pod_ip.to_string())
                .replace("$(POD_NUMBER)", &number.to_string())
                .replace("/consul/", &format!("{}/", volumes.display()));
            // Another ConfigMap has the permit for the first server.
            let permit = argument.strip_prefix("-bootstrap-permit=");
            if let Some((name, value)) = permit.and_then(|permit| permit.split_once('=')) {
                command.env(name, value);
            }
            command.arg(argument);
        }
        Process::start(&namespace(number), command)
    }
}

/// Name of a pod's network namespace.
fn namespace(number: usize) -> String {
    format!("pod{number}")
}

/// Adds an address to an interface. `netns_option` is `-n NAME `, or empty for the network of this process.
fn add_address(netns_option: &str, interface: &str, address: IpAddr) {
    let (length, option) = match address {
        IpAddr::V4(_) => (24, ""),
        // Without `nodad`, the address only becomes usable after a second.
        IpAddr::V6(_) => (64, " nodad"),
    };
    ip(&format!(
        "{netns_option}addr add {address}/{length} dev {interface}{option}"
    ));
}

fn http(ip: IpAddr) -> Http {
    Http {
        address: SocketAddr::new(ip, 8500),
    }
}

#[test]
fn servers_on_an_ipv6_only_network_form_a_cluster() {
    if !in_own_network("api::ipv6::servers_on_an_ipv6_only_network_form_a_cluster") {
        return;
    }
    let ips = [1, 2, 3].map(|last| IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, last]));
    let pods = Pods::new(&[&ips[..1], &ips[1..2], &ips[2..]]);
    for number in 0..ips.len() {
        ip(&format!("-n {} -4 addr flush dev lo", namespace(number)));
    }

    let start = |number: usize, template| {
        let config = r#"{"log_level": "debug"}"#;
        pods.start(number, template, ips[number], config)
    };
    let first = start(0, Template::First);
    first.wait_for_line("consul: cluster leadership acquired");
    let servers = [
        first,
        start(1, Template::LaterWithDns),
        start(2, Template::LaterWithDns),
    ];

    let voters = ips.map(|ip| format!("[{ip}]:8300"));
    for ip in ips {
        eventually(&format!("{ip} knows three voters"), || {
            let reply = http(ip)
                .get("/v1/status/peers")
                .map_err(|e| e.to_string())?;
            let peers = serde_json::from_slice::<Vec<String>>(&reply.body);
            let mut peers = peers.map_err(|_| reply.text())?;
            peers.sort();
            if peers == voters {
                Ok(())
            } else {
                Err(format!("{peers:?}"))
            }
        });
    }

    let written = http(ips[1]).put("/v1/kv/a", "b").expect("an answer");
    assert_eq!(written.text().trim(), "true");
    for ip in ips {
        let read = http(ip).get("/v1/kv/a?raw").expect("an answer");
        assert_eq!(read.text(), "b");
    }
    let closed = TcpStream::connect((ips[0], 8600)).expect_err("no DNS without spec.dns");
    assert_eq!(closed.kind(), ErrorKind::ConnectionRefused);
    for ip in &ips[1..] {
        let server = SocketAddr::new(*ip, 8600);
        eventually(&format!("{ip} finds a server by its name"), || {
            let found = resolve_at(server, "demo-server-1.node.consul.", RecordType::AAAA);
            let found = found.answers.first().map(|record| record.data.to_string());
            if found == Some(ips[1].to_string()) {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
    }
    for server in servers {
        assert_eq!(server.count("cannot send: to="), 0, "gossip over UDP works");
    }
}

/// IPv4 and IPv6 clients query an agent that listens on 0.0.0.0, first alone and then together with `::1`.
#[test]
fn clients_of_both_families_reach_one_wildcard_address() {
    if !in_own_network("api::ipv6::clients_of_both_families_reach_one_wildcard_address") {
        return;
    }
    let ips = [
        IpAddr::from([10, 9, 0, 1]),
        IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 1]),
    ];
    let pods = Pods::new(&[&ips]);
    for (addresses, includes_ipv6) in [
        ("{}", true),
        (r#"{"http": "0.0.0.0 ::1", "dns": "0.0.0.0 ::1"}"#, false),
    ] {
        let config = format!(r#"{{"log_level": "debug", "addresses": {addresses}}}"#);
        let agent = pods.start(0, Template::FirstWithDns, ips[0], &config);
        agent.wait_for_line("consul: cluster leadership acquired");
        for ip in ips {
            let reply = http(ip).get("/v1/status/leader");
            if ip.is_ipv6() && !includes_ipv6 {
                let error = reply.expect_err("only ::1 is in the list");
                assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
                continue;
            }
            assert_eq!(reply.expect("an answer").text().trim(), "\"10.9.0.1:8300\"");
            let server = SocketAddr::new(ip, 8600);
            eventually(&format!("{ip} finds the server by its name"), || {
                let found = resolve_at(server, "demo-server-0.node.consul.", RecordType::A);
                let found = found.answers.first().map(|record| record.data.to_string());
                match found.as_deref() {
                    Some("10.9.0.1") => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
        // The log shows each client's address as the client itself sees it.
        for ip in ips {
            let mut stream = TcpStream::connect((ip, 8300)).expect("accepted");
            stream.write_all(b"garbage").expect("received");
            let from = stream.local_addr().expect("connected");
            agent.wait_for_line(&format!("dropped a connection from {from}: "));
        }
    }
}
