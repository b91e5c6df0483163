//! Access from outside of the pod network: virtual machines, other datacenters, and applications that use the agent of their
//! node.

mod admission;
mod clients;
mod federation;
mod machines;
mod network;

use std::net::{IpAddr, SocketAddr};
use std::process::Command;

use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use tests::{Kube, Resource, TestEnv, binary, resolve_at, wait_for};

use crate::plugin::stdout_or_stderr;

/// Lets the pods of the namespace have host ports and host paths.
fn allow_host_access(env: &TestEnv) {
    let labels = json!({"pod-security.kubernetes.io/enforce": "privileged"});
    let path = format!("/api/v1/namespaces/{}", env.namespace);
    let patched = env
        .kube
        .patch(&path, &json!({"metadata": {"labels": labels}}));
    patched.expect("the namespace is labelled");
}

/// Changes the ConsulCluster `c`.
#[track_caller]
fn patch(env: &TestEnv, patch: &Value) {
    let path = Resource::CLUSTERS.one(&env.namespace, "c");
    env.kube
        .patch(&path, patch)
        .expect("the change is accepted");
}

/// Runs the kubectl plugin. Returns its stdout, or its stderr if it failed.
fn plugin(env: &TestEnv, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary("operator"));
    command.arg("kubectl").args(arguments);
    stdout_or_stderr(command.args(["--namespace", &env.namespace]))
}

/// A ready pod of the cluster `c` with this role.
fn ready_pod(env: &TestEnv, role: &str) -> Value {
    wait_for(&format!("a {role} pod is ready"), || {
        let selector = format!("consulcluster.dev/role={role}");
        let pods = env.kube.list(Resource::PODS, &env.namespace, &selector);
        let is_ready = |pod: &Value| {
            pod["status"]["containerStatuses"][0]["ready"] == true
                && pod["metadata"]["deletionTimestamp"].is_null()
        };
        pods.into_iter().find(is_ready).ok_or("none is")
    })
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Sends a PUT to the agent in a pod over HTTPS.
fn put(env: &TestEnv, pod: &str, path: &str, token: &str, body: &Value) -> Result<(), String> {
    let path = Kube::secure_path(&env.namespace, pod, path, token);
    let reply = env.kube.raw("PUT", &path, body.to_string().as_bytes());
    let reply = reply.map_err(|error| error.to_string())?;
    (reply.status == 200).then_some(()).ok_or(reply.text())
}

/// Waits until a DNS server has this address for a name.
#[track_caller]
fn wait_resolved(server: SocketAddr, name: &str, expected: IpAddr) {
    wait_for(&format!("{name} is {expected} at {server}"), || {
        let answers = resolve_at(server, name, RecordType::A).answers;
        let found = answers
            .iter()
            .any(|record| record.data.ip_addr() == Some(expected));
        found.then_some(()).ok_or(format!("{answers:?}"))
    });
}

/// The DNS server to which the block of `kubectl consulcluster dns` forwards.
fn forwarder(env: &TestEnv) -> SocketAddr {
    let block = wait_for("the block for CoreDNS", || plugin(env, &["dns"]));
    assert!(block.starts_with("consul:53 {\n"), "{block}");
    let mut lines = block.lines();
    let address = lines.find_map(|line| line.trim().strip_prefix("forward . "));
    SocketAddr::new(address.expect(&block).parse().expect("an address"), 53)
}
