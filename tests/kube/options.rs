//! Additions of the spec to the Services and pods of a cluster, and their removal when the spec changes.

use std::process::Command;

use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use tests::{AddressBlock, Process, Resource, TestEnv, image, kubectl, source_path, wait_for};

/// The environment of a command that reads from a server.
fn access() -> Value {
    json!([
        {"name": "CONSUL_CACERT", "value": ""},
        {"name": "CONSUL_HTTP_SSL_VERIFY", "value": "false"},
        {"name": "CONSUL_HTTP_TOKEN", "valueFrom": {"secretKeyRef": {"name": "c-security", "key": "token"}}},
    ])
}

/// A sidecar that reads the log of its server. It fails until the server answers. It contains numbers, `false` and empty strings
/// because the API server normalizes those.
fn log_reader() -> Value {
    json!({
        "name": "log", "image": image("agent"), "args": ["monitor", "-http-addr=https://127.0.0.1:8501"], "env": access(),
        "resources": {"limits": {"memory": 134_217_728}},
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "shared", "mountPath": "/shared", "readOnly": false}],
    })
}

/// How many times the operator has found a StatefulSet different from the spec.
fn set_updates(env: &TestEnv) -> usize {
    let log = kubectl(&[
        "logs",
        "--selector=app.kubernetes.io/instance=consulcluster-operator",
        "--tail=-1",
        "--namespace",
        &env.namespace,
    ]);
    let log = log.expect("the operator has a log");
    let updates = log.lines().filter(|line| {
        line.contains("differed from the spec") && line.contains("set=\"c-server\"")
    });
    updates.count()
}

/// Runs a pod whose only name server is `address`, and waits until it has reached a server by its DNS name.
fn use_dns_in_pod(env: &TestEnv, address: &str) {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "asks"},
        "spec": {
            "restartPolicy": "OnFailure",
            "dnsPolicy": "None",
            "dnsConfig": {"nameservers": [address]},
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "agent", "image": image("agent"), "args": ["members", "-http-addr=https://consul.service.consul:8501"],
                "env": access(),
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    });
    let list = Resource::PODS.list(&env.namespace);
    env.kube.create(&list, &pod).expect("a pod");
    env.wait_phase_of(Resource::PODS, "asks", "Succeeded");
}

/// Ports that the NetworkPolicy opens.
fn open_ports(policy: &Value) -> Vec<i64> {
    let rules = policy["spec"]["ingress"].as_array().into_iter().flatten();
    rules
        .flat_map(|rule| rule["ports"].as_array().cloned().unwrap_or_default())
        .filter_map(|port| port["port"].as_i64())
        .collect()
}

/// Changes the CPU request of the only server. The pod is resized in place if the node supports that, and replaced otherwise.
fn change_cpu_request(env: &TestEnv, mut spec: Value) {
    let before = env.server_uids("c");
    spec["resources"] = json!({"requests": {"cpu": "0.02"}});
    env.apply("c", spec);
    env.wait_ready("c");
    env.wait_pods_ready("c", 1);
    let server = env.servers("c").remove(0);
    let containers = server["spec"]["containers"].as_array();
    let mut containers = containers.expect("a list").iter();
    let agent = containers.find(|container| container["name"] == "agent");
    let resources = &agent.expect("an agent")["resources"];
    assert_eq!(resources["requests"]["cpu"], "20m", "{resources}");
    let events = env.events("c");
    let has_event = |reason: &str| events.iter().any(|(found, _)| found == reason);
    assert!(has_event("Resize"), "the API server refused: {events:#?}");
    if env.server_uids("c") == before {
        println!("the server has its new CPU request without a restart");
        // Otherwise the usual alert KubeStatefulSetUpdateNotRolledOut fires.
        wait_for("the StatefulSet counts the pod as updated", || {
            let set = env
                .kube
                .get(&Resource::STATEFUL_SETS.one(&env.namespace, "c-server"));
            let status = set.map_err(|e| e.to_string())?["status"].take();
            (status["updatedReplicas"] == 1)
                .then_some(())
                .ok_or(status.to_string())
        });
    } else {
        println!("this node cannot change a running pod: the server restarted");
        assert!(has_event("ReplaceServer"), "{events:#?}");
    }
}

#[test]
#[ignore = "make test-all"]
fn services_policies_and_sidecars_match_the_spec() {
    let env = TestEnv::new("options");
    let service = |name: &str| Resource::SERVICES.one(&env.namespace, name);
    let policy = Resource::NETWORK_POLICIES.one(&env.namespace, "c-server");
    let mut spec = json!({
        "servers": 1, "networkPolicy": true, "dns": {}, "resources": {"requests": {"cpu": "0.01"}},
        "service": {"type": "NodePort", "externalTrafficPolicy": "Local", "annotations": {"example.com/a": ""}},
        "volumes": [{"name": "shared", "emptyDir": {}}],
        "volumeMounts": [{"name": "shared", "mountPath": "/shared", "readOnly": false}],
        "sidecars": [log_reader()],
    });
    env.apply("c", spec.clone());
    env.wait_ready("c");
    env.wait_pods_ready("c", 1);
    let updates = set_updates(&env);
    let open = env.kube.get(&service("c")).expect("the Service");
    assert!(open["spec"]["ports"][0]["nodePort"].is_i64(), "{open:#}");
    assert_eq!(open["metadata"]["annotations"]["example.com/a"], "");
    let ports = open_ports(&env.kube.get(&policy).expect("the policy"));
    for port in [8300, 8301, 8302, 8501, 8600] {
        assert!(ports.contains(&port), "no rule for {port}: {ports:?}");
    }

    // Kubernetes reserves the lowest Service addresses for manual assignment.
    let first = env
        .kube
        .get("/api/v1/namespaces/default/services/kubernetes")
        .expect("it always exists");
    let first = first["spec"]["clusterIP"].as_str().expect("an address");
    let (network, _) = first.rsplit_once('.').expect("an IPv4 address");
    let address = format!("{network}.53");
    spec["dns"] = json!({"clusterIP": address});
    env.apply("c", spec.clone());
    wait_for("the Service for DNS has the address", || {
        let dns = env.kube.get(&service("c-dns")).map_err(|e| e.to_string())?;
        let found = dns["spec"]["clusterIP"] == address.as_str();
        found.then_some(()).ok_or_else(|| dns["spec"].to_string())
    });
    use_dns_in_pod(&env, &address);

    let patch = json!({"metadata": {"annotations": {"example.com/cloud": "1"}}});
    env.kube.patch(&service("c"), &patch).expect("annotated");
    let fields = spec.as_object_mut().expect("an object");
    fields.remove("service");
    env.apply("c", spec.clone());
    let closed = wait_for("the Service is closed", || {
        let service = env.kube.get(&service("c")).map_err(|e| e.to_string())?;
        let found = service["spec"]["type"] == "ClusterIP";
        found.then(|| service.clone()).ok_or(service.to_string())
    });
    assert!(closed["spec"]["ports"][0]["nodePort"].is_null());
    assert!(closed["spec"]["externalTrafficPolicy"].is_null());
    assert_eq!(closed["spec"]["sessionAffinity"], "ClientIP");
    let annotations = &closed["metadata"]["annotations"];
    assert_eq!(*annotations, json!({"example.com/cloud": "1"}));

    let budget = Resource::BUDGETS.one(&env.namespace, "c-server");
    env.kube.get(&budget).expect("the budget");
    spec["disruptionBudget"] = json!(false);
    spec["networkPolicy"] = json!(false);
    env.apply("c", spec.clone());
    let wait_deleted = |path: &str| {
        wait_for(&format!("{path} is deleted"), || match env.kube.get(path) {
            Ok(_) => Err("it still exists".to_owned()),
            Err(error) if error.status == 404 => Ok(()),
            Err(error) => Err(error.to_string()),
        });
    };
    wait_deleted(&policy);
    wait_deleted(&budget);
    assert_eq!(
        set_updates(&env),
        updates,
        "the pods were updated although nothing changed for them"
    );
    change_cpu_request(&env, spec.clone());

    // The server restarts to close its DNS port.
    let before = env.server_uids("c");
    spec["dns"] = json!({"enabled": false});
    env.apply("c", spec);
    wait_deleted(&service("c-dns"));
    env.wait_replaced("c", &before);
}

/// Service addresses are only reachable from a node. With the provider `bare`, the tests run on a node, and CoreDNS is installed.
#[test]
#[ignore = "make test-all"]
fn coredns_with_the_documented_configuration_resolves_services() {
    crate::require_bare_provider();
    let env = TestEnv::new("coredns");
    env.apply("c", json!({"servers": 1, "dns": {}}));
    env.wait_ready("c");
    let service = Resource::SERVICES.one(&env.namespace, "c-dns");
    let service = env.kube.get(&service).expect("the Service for DNS");
    let address = service["spec"]["clusterIP"].as_str().expect("an address");

    let page =
        std::fs::read_to_string(source_path("docs/kubernetes/networking.md")).expect("a page");
    let start = page.find("consul:53 {").expect("a server block");
    let length = page[start..].find("\n}").expect("its end") + 2;
    let addresses = AddressBlock::take();
    let server = addresses.socket(1, 5300);
    let ip = server.ip();
    let port = server.port();
    let block = page[start..start + length]
        .replace(":53 {", &format!(":{port} {{\n    bind {ip}"))
        .replace("10.96.0.53", address);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("Corefile");
    std::fs::write(&file, block).expect("written");
    let mut command = Command::new("coredns");
    command.arg("-conf").arg(&file);
    let _coredns = Process::start("coredns", command);
    wait_for("CoreDNS has an answer", || {
        let answer = tests::resolve_at(server, "consul.service.consul.", RecordType::A);
        let found = !answer.answers.is_empty();
        found.then_some(()).ok_or(format!("{answer:?}"))
    });
}
