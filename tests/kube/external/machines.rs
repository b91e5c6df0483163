//! Agents on virtual machines, which have no route to pod addresses.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tests::{Kube, Process, Resource, TestEnv, Writers, binary, kubectl, wait_for};

use super::network::{BALANCERS, LoadBalancers, Machine};
use super::{allow_host_access, forwarder, patch, plugin, put, ready_pod, text, wait_resolved};
use crate::secure::{get_with_token, secret_value};

/// Starts an agent with the files of `join-config` and the service `db`. Checks that pods find `db`, that the machine finds a
/// pod's service, and that the agent's token cannot register other services.
fn check_both_directions(env: &TestEnv, machine: &Machine, token: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    let config = format!("{}/config", directory.path().display());
    let data = format!("{}/data", directory.path().display());
    let arguments = format!(
        "join-config --node vm-1 --service db -o {config} --config-dir {config} --data-dir {data}"
    );
    let join_config = || {
        plugin(env, &arguments.split(' ').collect::<Vec<_>>())?;
        std::fs::read_to_string(format!("{config}/agent.json")).map_err(|error| error.to_string())
    };
    let files = wait_for("join-config", join_config);
    assert_eq!(
        wait_for("join-config", join_config),
        files,
        "the token is reused"
    );
    assert!(!files.contains(token));
    let services = r#"services { name = "db" port = 5432 } services { name = "bank" }"#;
    std::fs::write(format!("{config}/agent.hcl"), services).expect("the file is written");
    let mut command = machine.command(binary("agent"));
    let address = machine.address.to_string();
    command.args([
        "-config-dir",
        &config,
        "-bind",
        &address,
        "-client",
        &address,
    ]);
    let agent = Process::start("vm-1", command);

    let client = ready_pod(env, "client-agent");
    let pod = text(&client["metadata"]["name"]);
    let pod_ip = text(&client["status"]["podIP"]);
    assert!(!machine.has_route(pod_ip));
    wait_for("a pod finds the service of the machine", || {
        let command = format!(
            "-n {} exec {pod} -- /bin/agent catalog nodes -service=db -token={token}",
            env.namespace
        );
        let nodes = kubectl(&command.split(' ').collect::<Vec<_>>())?;
        nodes
            .contains(&address)
            .then_some(())
            .ok_or(format!("{nodes}\n{}", agent.stdout()))
    });
    wait_resolved(forwarder(env), "db.service.consul.", machine.address);

    let web = json!({"Name": "web", "Port": 80});
    put(env, pod, "/v1/agent/service/register", token, &web).expect("web is registered");
    let node = text(&client["status"]["hostIP"])
        .parse()
        .expect("an address");
    wait_resolved(
        SocketAddr::new(machine.address, 8600),
        "web.service.consul.",
        node,
    );

    wait_for("the machine has a route to every member", || {
        let members = get_with_token(env, pod, "/v1/agent/members", token)?;
        let is_reached =
            |member: &Value| member["Status"] == 1 && machine.has_route(text(&member["Addr"]));
        let mut all = members.as_array().expect("a list").iter();
        all.all(is_reached).then_some(()).ok_or(members.to_string())
    });
    // Retry, because a busy machine can briefly leave the cluster without a leader.
    let bank = wait_for("the catalog is read", || {
        get_with_token(env, pod, "/v1/catalog/service/bank", token)
    });
    assert_eq!(bank, json!([]));
    put(
        env,
        pod,
        "/v1/agent/service/deregister/web",
        token,
        &json!({}),
    )
    .expect("it is removed");
}

/// Waits until the Raft address of every server meets a condition, and the cluster is ready.
fn wait_advertised(env: &TestEnv, token: &str, is_expected: impl Fn(&str) -> bool) -> Value {
    let servers = wait_for("the servers advertise the expected addresses", || {
        let path = "/v1/operator/raft/configuration";
        let servers = get_with_token(env, "c-server-0", path, token)?["Servers"].take();
        let mut all = servers.as_array().into_iter().flatten();
        let is_done = all.all(|server| is_expected(text(&server["Address"])));
        is_done.then(|| servers.clone()).ok_or(servers.to_string())
    });
    env.wait_ready("c");
    servers
}

#[test]
#[ignore = "make test-all"]
fn a_machine_joins_through_host_ports() {
    let machine = Machine::start();
    let env = TestEnv::new("host-ports");
    allow_host_access(&env);
    let access = json!({"type": "HostPort", "certificateNames": ["consul.example", "10.0.0.1"]});
    let nodes = env.node_addresses();
    let servers = if nodes.len() >= 3 { 3 } else { 1 };
    let spec =
        json!({"servers": servers, "clientDaemonSet": true, "dns": {}, "externalAccess": access});
    env.apply("c", spec);
    env.wait_ready("c");
    let token = secret_value(&env, "c-security", "token").expect("a token");
    check_both_directions(&env, &machine, &token);

    // The servers keep their addresses when they restart.
    let before = env.server_uids("c");
    plugin(&env, &["restart"]).expect("a restart is requested");
    env.wait_replaced("c", &before);
    let is_node = |address: &str| nodes.iter().any(|node| address == format!("{node}:8300"));
    wait_advertised(&env, &token, is_node);
}

#[test]
#[ignore = "make test-all"]
fn load_balancers_are_turned_on_and_off_without_losing_a_write() {
    let machine = Machine::start();
    let env = TestEnv::new("balancers");
    allow_host_access(&env);
    let spec = json!({"servers": 3, "clientDaemonSet": true, "dns": {}});
    env.apply("c", spec);
    env.wait_ready("c");
    let token = secret_value(&env, "c-security", "token").expect("a token");
    let refusal = plugin(&env, &["join-config", "--node", "vm-1"]).expect_err("it is refused");
    assert!(refusal.contains("set spec.externalAccess"), "{refusal}");
    let namespace = env.namespace.clone();
    let own = token.clone();
    let writers = Writers::with_paths(&env.kube, 3, move |server, path| {
        vec![Kube::secure_path(
            &namespace,
            &format!("c-server-{server}"),
            path,
            &own,
        )]
    });

    // No server restarts before the load balancers have addresses.
    let before = env.server_uids("c");
    let access = json!({"type": "LoadBalancer", "clientGossipPort": 8304});
    patch(&env, &json!({"spec": {"externalAccess": access}}));
    wait_for("the operator waits for an address", || {
        let found = env
            .condition("c", "ObjectsApplied", "False")
            .unwrap_or_default();
        (found["reason"] == "NoAddress").then_some(()).ok_or(found)
    });
    assert_eq!(env.server_uids("c"), before);
    let _balancers = LoadBalancers::start(&env);
    let servers = wait_advertised(&env, &token, |address| address.starts_with(BALANCERS));
    wait_for("the clients advertise their nodes", || {
        let pods = env.kube.list(
            Resource::PODS,
            &env.namespace,
            "consulcluster.dev/role=client-agent",
        );
        let is_done = pods
            .iter()
            .all(|pod| pod["spec"].to_string().contains("hostPort"));
        is_done.then_some(()).ok_or("not all")
    });
    check_both_directions(&env, &machine, &token);

    // A Service that is created again has another address.
    let name = text(&servers[0]["Node"]);
    let deleted = env
        .kube
        .delete(&Resource::SERVICES.one(&env.namespace, name));
    deleted.expect("the Service is deleted");
    wait_advertised(&env, &token, |address| servers[0]["Address"] != address);

    // Delete all load balancers at once.
    let servers = wait_advertised(&env, &token, |_| true).to_string();
    for number in 0..3 {
        let service = Resource::SERVICES.one(&env.namespace, &format!("c-server-{number}"));
        env.kube.delete(&service).expect("the Service is deleted");
    }
    wait_advertised(&env, &token, |address| !servers.contains(address));

    patch(&env, &json!({"spec": {"externalAccess": null}}));
    wait_advertised(&env, &token, |address| !address.starts_with(BALANCERS));
    wait_for("the load balancers are deleted", || {
        let services = env.kube.list(Resource::SERVICES, &env.namespace, "");
        let left = services
            .iter()
            .filter(|service| service["spec"]["type"] == "LoadBalancer")
            .count();
        (left == 0).then_some(()).ok_or(left)
    });
    writers.check_at(&env.kube, |path| {
        Kube::secure_path(&env.namespace, "c-server-0", path, &token)
    });
}

#[test]
#[ignore = "make test-all"]
fn a_load_balancer_carries_hundreds_of_connections_from_one_address() {
    let machine = Machine::start();
    let env = TestEnv::new("one-address");
    let _balancers = LoadBalancers::start(&env);
    let access = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local"});
    // The connections of this test send no data, so extend the handshake timeout.
    let config = json!({"limits": {"rpc_handshake_timeout": "10m"}});
    let spec = json!({"servers": 1, "externalAccess": access, "config": config});
    env.apply("c", spec);
    env.wait_ready("c");
    let service = env
        .kube
        .get(&Resource::SERVICES.one(&env.namespace, "c-server-0"));
    let service = service.expect("a Service");
    assert_eq!(service["spec"]["externalTrafficPolicy"], "Local");

    // The machine's route leads to one node, which need not be the server's.
    patch(
        &env,
        &json!({"spec": {"externalAccess": {"externalTrafficPolicy": "Cluster"}}}),
    );
    let address = text(&service["status"]["loadBalancer"]["ingress"][0]["ip"]);
    // `read` fails with a code above 128 while a connection is open and silent.
    let script = format!(
        "for _ in {{1..200}}; do exec {{last}}<>/dev/tcp/{address}/8300 || exit; done; read -t 2 -u $last; (($? > 128))"
    );
    wait_for("the last connection stays open", || {
        tests::run_command(
            machine
                .command("timeout")
                .args(["60", "bash", "-c", &script]),
        )
    });
}
