//! The network around the Kubernetes cluster: load balancers, and machines without a route to pod addresses.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::json;
use tests::{Resource, TestEnv, testbed};

/// Addresses of load balancers start with this.
pub(super) const BALANCERS: &str = "10.199.0.";

/// Gives every Service of type `LoadBalancer` in a namespace a new address, as a cloud does. kube-proxy does the rest.
pub(super) struct LoadBalancers {
    stops: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl LoadBalancers {
    pub(super) fn start(env: &TestEnv) -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let kube = Arc::clone(&env.kube);
        let namespace = env.namespace.clone();
        let stops = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&stops);
        let thread = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                for service in kube.list(Resource::SERVICES, &namespace, "") {
                    let has_address = service["status"]["loadBalancer"]["ingress"].is_array();
                    if service["spec"]["type"] != "LoadBalancer" || has_address {
                        continue;
                    }
                    let ip = format!("{BALANCERS}{}", NEXT.fetch_add(1, Ordering::Relaxed));
                    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
                    let name = super::text(&service["metadata"]["name"]);
                    let path = format!("{}/status", Resource::SERVICES.one(&namespace, name));
                    // Ignore errors: the Service may have been deleted, and otherwise the next round tries again.
                    let _ = kube.patch(&path, &status);
                }
                std::thread::sleep(Duration::from_millis(300));
            }
        });
        let thread = Some(thread);
        Self { stops, thread }
    }
}

impl Drop for LoadBalancers {
    fn drop(&mut self) {
        self.stops.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// A network namespace in the network of the nodes. It reaches them and the load balancers, and nothing else.
pub(super) struct Machine {
    pub(super) address: IpAddr,
    namespace: String,
}

impl Machine {
    /// Panics with the provider `kind`, whose network belongs to Docker.
    pub(super) fn start() -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(200);
        crate::require_bare_provider();
        let logs = PathBuf::from(testbed(&["logs"]).expect("a directory").trim());
        let name = logs.parent().and_then(Path::file_name).expect("a name");
        let name = name.to_string_lossy();
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let address = IpAddr::from(Ipv4Addr::new(10, 123, 0, number));
        // `testbed down` deletes namespaces with this prefix, too.
        let namespace = format!("{name}-vm{number}");
        run(&format!("ip netns add {namespace}"));
        let machine = Self { address, namespace };
        let inside = format!("nsenter --net=/run/netns/{}", machine.namespace);
        for command in [
            format!(
                "ip link add vm{number} type veth peer name eth0 netns {}",
                machine.namespace
            ),
            format!("ip link set vm{number} master nodes up"),
            format!("{inside} ip link set lo up"),
            format!("{inside} ip link set eth0 up"),
            format!("{inside} ip address add {address}/24 dev eth0"),
            format!("{inside} ip route add {BALANCERS}0/24 via 10.123.0.1"),
        ] {
            run(&command);
        }
        // As in a cloud, pods reach the outside with the address of their node.
        let nodes = (1..).map(|node| format!("/run/netns/{name}-{node}"));
        for node in nodes.take_while(|node| Path::new(node).exists()) {
            run(&format!(
                "nsenter --net={node} iptables -w -t nat -A POSTROUTING -s 10.244.0.0/16 -d {address} -j MASQUERADE"
            ));
        }
        machine
    }

    /// A command that runs on this machine.
    pub(super) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.namespace));
        command.arg(program);
        command
    }

    pub(super) fn has_route(&self, address: &str) -> bool {
        let output = self.command("ip").args(["route", "get", address]).output();
        output.expect("ip starts").status.success()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let mut delete = Command::new("ip");
        drop(delete.args(["netns", "delete", &self.namespace]).output());
    }
}

#[track_caller]
fn run(line: &str) {
    let (program, arguments) = line.split_once(' ').expect("arguments");
    let output = Command::new(program).args(arguments.split(' ')).output();
    let output = output.unwrap_or_else(|error| panic!("{line}: {error}"));
    assert!(output.status.success(), "{line}: {output:?}");
}
