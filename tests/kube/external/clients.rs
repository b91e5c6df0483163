//! Client agents with a host port and persistent data.

use std::process::Command;

use serde_json::{Value, json};
use tests::{Kube, Resource, TestEnv, binary, run_command, wait_for};

use super::{allow_host_access, patch, plugin, ready_pod, text};
use crate::secure::secret_value;

/// Registers a service with the agent of a pod, replaces the pod, and returns the services of the new agent.
fn services_after_replacement(env: &TestEnv, role: &str, service: &str) -> Value {
    let old = ready_pod(env, role);
    let name = text(&old["metadata"]["name"]);
    let path = Kube::agent_path(&env.namespace, name, "/v1/agent/service/register");
    let body = json!({"Name": service, "Port": 80}).to_string();
    let reply = env.kube.raw("PUT", &path, body.as_bytes());
    assert_eq!(reply.expect("an answer").status, 200);
    let deleted = env.kube.delete(&Resource::PODS.one(&env.namespace, name));
    deleted.expect("the pod is deleted");
    wait_for("a new pod on the same node answers", || {
        let selector = format!("consulcluster.dev/role={role}");
        let pods = env.kube.list(Resource::PODS, &env.namespace, &selector);
        let is_new = |pod: &&Value| {
            let is_successor =
                role == "client" || pod["spec"]["nodeName"] == old["spec"]["nodeName"];
            is_successor && pod["metadata"]["uid"] != old["metadata"]["uid"]
        };
        let new = pods.iter().find(is_new).ok_or("there is none")?;
        let name = text(&new["metadata"]["name"]);
        let services = env.kube.agent(&env.namespace, name, "/v1/agent/services");
        services.map_err(|error| error.to_string())
    })
}

#[test]
#[ignore = "make test-all"]
fn clients_with_persistent_data_keep_their_services_when_their_pods_are_replaced() {
    let env = TestEnv::new("client-data");
    allow_host_access(&env);
    let directory = tempfile::tempdir().expect("a directory");
    // The nodes of the provider `bare` share their files.
    let nodes = env.kube.get("/api/v1/nodes").expect("nodes");
    let node = json!({"kubernetes.io/hostname": nodes["items"][0]["metadata"]["name"]});
    let pods = json!({"hostPorts": true, "hostPath": directory.path()});
    env.apply(
        "c",
        json!({"servers": 1, "clients": 1, "clientDaemonSet": true, "clientPods": pods, "nodeSelector": node}),
    );
    env.wait_ready("c");
    let refusal = plugin(&env, &["dns"]).expect_err("there is no Service for DNS");
    assert!(
        refusal.contains(r#"{"spec":{"dns":{"enabled":true}}}"#),
        "{refusal}"
    );

    assert_eq!(
        services_after_replacement(&env, "client", "lost"),
        json!({})
    );
    patch(&env, &json!({"spec": {"clients": 0}}));
    patch(
        &env,
        &json!({"spec": {"clients": 1, "clientPods": {"storage": {}}}}),
    );
    wait_for("the client has a volume", || {
        let pod = ready_pod(&env, "client");
        let has_claim = pod["spec"]["volumes"]
            .to_string()
            .contains("data-c-client-0");
        has_claim.then_some(()).ok_or("it has none")
    });

    for (role, service) in [("client-agent", "web"), ("client", "db")] {
        let services = services_after_replacement(&env, role, service);
        assert_eq!(services[service]["Port"], 80, "{role}: {services}");
    }
    let node = ready_pod(&env, "client-agent")["status"]["hostIP"].take();
    let token = secret_value(&env, "c-security", "token").expect("a token");
    for service in ["web", "db"] {
        wait_for(&format!("{service} is found through the host port"), || {
            let mut command = Command::new(binary("agent"));
            command.args(["catalog", "nodes", "-service", service, "-token", &token]);
            command.env("CONSUL_HTTP_ADDR", format!("https://{}:8501", text(&node)));
            let found = run_command(command.env("CONSUL_HTTP_SSL_VERIFY", "false"))?;
            found.contains("c-client-").then_some(()).ok_or(found)
        });
    }
    env.wait_ready("c");
}
