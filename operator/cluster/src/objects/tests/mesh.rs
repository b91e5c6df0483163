//! What `spec.mesh` adds to the objects.

use super::*;

const CLIENTS: &str =
    "clients: 1, clientDaemonSet: true, clientPods: {hostPorts: true}, networkPolicy: true";

fn with_tls(spec: &str, tls: Stage) -> Vec<Value> {
    let cluster = at(cluster(spec), Stage::Full, tls, Stage::Full);
    all(&cluster)
}

fn agent(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]["containers"][0]
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
fn a_disabled_mesh_changes_no_object() {
    let disabled = format!("{{{CLIENTS}, mesh: {{enabled: false}}}}");
    assert_eq!(
        with_tls(&disabled, Stage::Full),
        with_tls(&format!("{{{CLIENTS}}}"), Stage::Full)
    );
}

#[test]
fn agents_with_certificates_have_no_plain_grpc_port() {
    let spec = format!("{{{CLIENTS}, mesh: {{}}, tls: {{httpsOnly: false}}}}");
    let tls = ("tls-grpc", "-hcl=ports { grpc_tls = 8502 }");
    for (stage, (name, argument)) in [
        (Stage::Disabled, ("grpc", "-hcl=ports { grpc = 8502 }")),
        (Stage::Prepared, tls),
        (Stage::Outgoing, tls),
        (Stage::Full, tls),
    ] {
        let objects = with_tls(&spec, stage);
        let agents = objects.iter().map(agent).filter(|agent| !agent.is_null());
        // The first server, the servers, and both kinds of client.
        assert_eq!(agents.clone().count(), 4);
        for agent in agents {
            let args = elements(&agent["args"]).filter(|arg| arg.to_string().contains("grpc"));
            assert_eq!(args.collect::<Vec<_>>(), [argument], "{stage:?}");
            let mut ports = elements(&agent["ports"]);
            let port = ports.find(|port| port["containerPort"] == 8502).unwrap();
            assert_eq!(port["name"], name, "{stage:?}");
        }
    }
}

#[test]
fn the_grpc_port_is_reachable_wherever_the_http_api_is() {
    let objects = with_tls(
        &format!("{{{CLIENTS}, mesh: {{}}, dns: {{}}}}"),
        Stage::Full,
    );
    let reaching = |number: u16| -> Vec<String> {
        let has = |ports: &Value, key: &str| elements(ports).any(|port| port[key] == number);
        let reaches = |object: &&Value| {
            let mut rules = elements(&object["spec"]["ingress"]);
            has(&object["spec"]["ports"], "targetPort")
                || has(&agent(object)["ports"], "hostPort")
                || rules.any(|rule| rule["from"].is_null() && has(&rule["ports"], "port"))
        };
        let name = |object: &Value| format!("{} {}", object["kind"], object["metadata"]["name"]);
        objects.iter().filter(reaches).map(name).collect()
    };
    // Three Services, two NetworkPolicies and the DaemonSet.
    assert_eq!(reaching(8502).len(), 6);
    assert_eq!(reaching(8502), reaching(8501));
}

#[test]
fn the_external_addresses_of_servers_have_no_grpc_port() {
    // A gRPC host port would also keep the DaemonSet's agents, which use that host port, off the servers' nodes.
    let objects = with_tls("{mesh: {}, externalAccess: {type: HostPort}}", Stage::Full);
    let ports = objects
        .iter()
        .flat_map(|object| elements(&agent(object)["ports"]));
    let host_ports: Vec<_> = ports.filter_map(|port| port["hostPort"].as_u64()).collect();
    assert!(host_ports.contains(&8300) && !host_ports.contains(&8502));
}
