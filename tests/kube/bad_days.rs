//! Outside interference with a cluster: recreated resources, refused pods, restarts and dead nodes. The tests run the commands
//! from the documentation.

use std::process::Command;

use serde_json::{Value, json};
use tests::{
    Kube, Options, Resource, TestEnv, kubectl, run_command, source_path, testbed, wait_for,
};

use crate::backup::{claim_destination, has, put};
use crate::limits::short_deadline;

/// The first fenced block under a heading of a page.
pub(crate) fn block(page: &str, heading: &str) -> String {
    nth_block(page, heading, 0)
}

/// A fenced block under a heading of a page, counted from 0.
pub(crate) fn nth_block(page: &str, heading: &str, number: usize) -> String {
    let text = std::fs::read_to_string(source_path(page)).expect("a page");
    let (_, section) = text.split_once(&format!("# {heading}\n")).expect(heading);
    let fenced = section.split("```").nth(2 * number + 1).expect("a block");
    fenced.split_once('\n').expect("lines").1.to_owned()
}

/// Applies a manifest in the test's namespace.
pub(crate) fn apply(env: &TestEnv, manifest: &str) {
    run(env, &format!("kubectl apply -f - <<'EOF'\n{manifest}EOF"));
}

/// Runs commands in the test's namespace, and returns their output.
pub(crate) fn run(env: &TestEnv, commands: &str) -> String {
    let script = format!(
        "kubectl() {{ command kubectl --namespace {} \"$@\"; }}\n{commands}",
        env.namespace
    );
    run_command(Command::new("bash").args(["-ec", &script]))
        .unwrap_or_else(|output| panic!("{commands}: {output}"))
}

/// Waits until a condition of an object has this reason, and returns the object.
pub(crate) fn wait_reason(env: &TestEnv, kind: Resource, name: &str, reason: &str) -> Value {
    wait_for(&format!("{name} has the reason {reason}"), || {
        let object = env
            .kube
            .get(&kind.one(&env.namespace, name))
            .map_err(|e| e.to_string())?;
        let mut conditions = object["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        if conditions.any(|condition| condition["reason"] == reason) {
            Ok(object)
        } else {
            Err(object["status"].to_string())
        }
    })
}

/// Runs the documented Argo CD health check on an object, and returns its status.
fn health(object: &Value) -> String {
    fn lua(value: &Value) -> String {
        let table = |entries: Vec<String>| format!("{{{}}}", entries.join(","));
        match value {
            Value::Null => "nil".to_owned(),
            Value::Array(items) => table(items.iter().map(lua).collect()),
            Value::Object(fields) => table(
                fields
                    .iter()
                    .map(|(key, field)| format!("[{key:?}]={}", lua(field)))
                    .collect(),
            ),
            other => other.to_string(),
        }
    }
    let settings = block("docs/kubernetes/gitops.md", "Argo CD");
    let (_, check) = settings.split_once("health.lua: |").expect("a script");
    let script = format!(
        "obj = {}\nprint((function() {check} end)().status)",
        lua(object)
    );
    let printed = run_command(Command::new("lua5.1").args(["-e", &script]));
    printed.expect("the script runs").trim().to_owned()
}

/// Deletes an object, and creates it again with its annotations and without its status.
fn create_again(env: &TestEnv, kind: Resource, name: &str) {
    let path = kind.one(&env.namespace, name);
    let mut object = env.kube.get(&path).expect(name);
    env.kube.delete(&path).expect("deleted");
    object["metadata"] = json!({"name": name, "annotations": object["metadata"]["annotations"]});
    object["status"] = Value::Null;
    wait_for("it is created", || {
        env.kube.create(&kind.list(&env.namespace), &object)
    });
}

#[test]
#[ignore = "make test-all"]
fn recreated_snapshots_and_restores_do_not_run_again() {
    let env = TestEnv::new("again");
    env.apply("c", json!({"servers": 1}));
    env.claim("keep");
    assert_eq!(
        health(&json!({"metadata": {"generation": 1}})),
        "Progressing"
    );
    assert_eq!(health(&env.wait_ready("c")), "Healthy");
    let spec = json!({"cluster": "c", "destination": claim_destination(), "encryption": {"disabled": true}});
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "now", &spec);
    let taken = env.wait_phase_of(Resource::SNAPSHOTS, "now", "Completed");
    let name = "after-the-accident";
    let spec = json!({"cluster": "c", "source": {"snapshot": "now"}});
    env.make(Resource::RESTORES, "ConsulRestore", name, &spec);
    env.wait_phase_of(Resource::RESTORES, name, "Completed");
    put(&env, "c-server-0", "newer");

    create_again(&env, Resource::SNAPSHOTS, "now");
    let again = env.wait_phase_of(Resource::SNAPSHOTS, "now", "Completed");
    assert_eq!(
        (&again["file"], &again["index"]),
        (&taken["file"], &taken["index"])
    );
    create_again(&env, Resource::RESTORES, name);
    let waiting = wait_reason(&env, Resource::RESTORES, name, "ConfirmationNeeded");
    assert_eq!(health(&waiting), "Degraded");
    assert!(has(&env, "c-server-0", "newer"));
    run(
        &env,
        &block("docs/kubernetes/gitops.md", "Run a restore again"),
    );
    assert!(!has(&env, "c-server-0", "newer"));

    let claim = env
        .kube
        .get(&Resource::CLAIMS.one(&env.namespace, "data-c-server-0"))
        .expect("a claim");
    let options = &claim["metadata"]["annotations"]["argocd.argoproj.io/sync-options"];
    assert_eq!(options, "Prune=false,Delete=false");
}

#[test]
#[ignore = "make test-all"]
fn rollout_restart_replaces_the_servers_and_quota_errors_appear_in_the_status() {
    let env = TestEnv::new("refused-pods");
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    let before = env.server_uids("c");
    run(&env, "kubectl rollout restart statefulset c-server");
    env.wait_replaced("c", &before);
    env.wait_ready("c");

    run(
        &env,
        "kubectl create quota pods --hard=pods=1\nkubectl wait quota/pods --for=jsonpath={.status.hard.pods}=1 --timeout=10m",
    );
    let spec = json!({"cluster": "c", "destination": claim_destination(), "encryption": {"disabled": true}});
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "now", &spec);
    env.apply(
        "c",
        json!({"servers": 1, "clientDaemonSet": true, "updatePolicy": short_deadline()}),
    );
    for (kind, name, reason) in [
        (Resource::SNAPSHOTS, "now", "PodProblem"),
        (Resource::CLUSTERS, "c", "Refused"),
    ] {
        let status = wait_reason(&env, kind, name, reason)["status"].to_string();
        assert!(status.contains("exceeded quota"), "{status}");
    }
}

#[test]
#[ignore = "make test-all"]
fn cluster_with_a_misspelt_storage_class_recovers_with_the_reported_remedy() {
    let env = TestEnv::new("misspelt");
    env.apply(
        "c",
        json!({"servers": 1, "storage": {"storageClassName": "standart"}, "updatePolicy": short_deadline()}),
    );
    assert_eq!(
        health(&wait_reason(&env, Resource::CLUSTERS, "c", "Stuck")),
        "Degraded"
    );
    run(&env, "kubectl delete consulcluster c --cascade=foreground");
    let spec =
        |retention: &str| json!({"servers": 1, "storage": {"retain": {"whenDeleted": retention}}});
    env.apply("c", spec("Delete"));
    let status = wait_reason(&env, Resource::CLUSTERS, "c", "ForeignObject")["status"].to_string();
    let remedy = format!(
        "kubectl --namespace {} delete pvc data-c-server-0",
        env.namespace
    );
    assert!(status.contains(&remedy), "{status}");
    // Do not wait: if the claim is recreated between two of kubectl's requests, kubectl would wait for the new claim's deletion.
    run(&env, &format!("{remedy} --wait=false"));
    env.wait_ready("c");

    for (retention, is_owned) in [("Delete", true), ("Retain", false), ("Delete", true)] {
        env.apply("c", spec(retention));
        wait_for(&format!("the Secret follows {retention}"), || {
            let secret = env
                .kube
                .get(&Resource::SECRETS.one(&env.namespace, "c-security"));
            let owners = secret.map_err(|e| e.to_string())?["metadata"]["ownerReferences"].clone();
            (owners.is_array() == is_owned)
                .then_some(())
                .ok_or(owners.to_string())
        });
    }
}

/// A node that is disconnected from the network until this guard is dropped.
pub(crate) struct Disconnected(pub(crate) String);

impl Drop for Disconnected {
    fn drop(&mut self) {
        let ready = [
            "wait",
            "--for=condition=Ready",
            "--timeout=10m",
            &format!("node/{}", self.0),
        ];
        let back = testbed(&["connect", &self.0]).and_then(|_| kubectl(&ready));
        assert!(back.is_ok() || std::thread::panicking(), "{back:?}");
    }
}

/// A server of the cluster `c` and its node, which runs no other server, no operator and no control plane.
pub(crate) fn server_alone_on_its_node(env: &TestEnv) -> (String, String) {
    let node_of = |pod: &Value| pod["spec"]["nodeName"].as_str().expect("a node").to_owned();
    let control_plane =
        env.kube.get("/api/v1/nodes").expect("nodes")["items"][0]["metadata"]["name"].clone();
    let servers = env.servers("c");
    let others: Vec<_> = servers
        .iter()
        .chain(&env.operators())
        .map(node_of)
        .collect();
    let is_alone = |node: String| {
        control_plane != node && others.iter().filter(|other| **other == node).count() == 1
    };

    let server = servers
        .iter()
        .find(|pod| is_alone(node_of(pod)))
        .expect("three nodes, with a server on each");
    let name = server["metadata"]["name"].as_str().expect("a name");
    (name.to_owned(), node_of(server))
}

#[test]
#[ignore = "make test-all"]
fn a_server_on_a_dead_node_is_reported_and_can_be_replaced_as_documented() {
    let options = Options {
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with("dead-node", &options);
    env.apply("c", json!({"servers": 3, "updatePolicy": short_deadline()}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    put(&env, "c-server-0", "before");
    let (server, node) = server_alone_on_its_node(&env);
    let server = server.as_str();
    let follow = |heading: &str| {
        let commands =
            block("docs/kubernetes/recovery.md", heading).replace("three-servers-server-2", server);
        run(&env, &commands.replace("three-servers", "c"))
    };

    testbed(&["disconnect", &node]).expect("disconnected");
    let _until_the_end = Disconnected(node.clone());
    wait_reason(&env, Resource::CLUSTERS, "c", "NodeLost");
    let said = follow("A Kubernetes node is dead");
    assert!(
        said.contains(&format!("its node {node} has not reported")),
        "{said}"
    );
    assert!(
        said.contains(&format!("delete pod {server} --force")),
        "{said}"
    );
    follow("Move the server");
    wait_reason(&env, Resource::CLUSTERS, "c", "Stuck");
    follow("Replace a local volume");
    assert!(has(&env, server, "before"));
}

#[test]
#[ignore = "make test-all"]
fn two_dead_nodes_of_three_are_reported_and_the_survivor_recovers_the_quorum() {
    let first = kubectl(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    let control_plane = first.expect("a node");
    let selector = format!("nodeSelector.kubernetes\\.io/hostname={control_plane}");
    let options = Options {
        helm: vec!["--set".to_owned(), selector],
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with("dead-nodes", &options);
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let place = |pod: &Value| {
        (
            text(&pod["metadata"]["name"]),
            text(&pod["spec"]["nodeName"]),
        )
    };
    let (survivors, victims): (Vec<_>, Vec<_>) =
        (env.servers("c").iter().map(place)).partition(|(_, node)| *node == control_plane);
    let [(survivor, _)] = &survivors[..] else {
        panic!("three nodes, with a server on each: {victims:?}");
    };
    // Make the survivor the leader. That is the harder case, because a leader without followers still reports that it leads.
    let own = env.kube.agent(&env.namespace, survivor, "/v1/agent/self");
    let id = text(&own.expect("an answer")["Config"]["NodeID"]);
    let transfer = format!("/v1/operator/raft/transfer-leader?id={id}");
    let transfer = Kube::agent_path(&env.namespace, survivor, &transfer);
    wait_for("the survivor leads", || match env.leader("c", 3) {
        Some(leader) if leader == *survivor => Ok(()),
        _ => Err(format!(
            "{:?}",
            env.kube
                .raw("POST", &transfer, b"")
                .map(|reply| reply.status)
        )),
    });
    put(&env, survivor, "before");

    let disconnect = |(_, node): &(String, String)| {
        testbed(&["disconnect", node]).expect("disconnected");
        Disconnected(node.clone())
    };
    let _until_the_end: Vec<_> = victims.iter().map(disconnect).collect();
    let named = format!(
        "the nodes of {}, {} are not reporting",
        victims[0].0, victims[1].0
    );
    wait_for("both servers are named", || {
        let stalled = env.condition("c", "Stalled", "True").unwrap_or_default();
        let is_named = stalled["message"].to_string().contains(&named);
        (is_named && stalled["reason"] == "QuorumLost")
            .then_some(())
            .ok_or(stalled.to_string())
    });
    env.wait_condition("c", "Available", "False");

    for (server, _) in &victims {
        for heading in ["Move the server", "Replace a local volume"] {
            // Without a majority, the cluster is neither Available nor Ready.
            let commands = block("docs/kubernetes/recovery.md", heading);
            for command in commands
                .lines()
                .filter(|line| !line.contains("kubectl wait"))
            {
                // The StatefulSet creates a deleted pod again.
                wait_for("the pod exists", || {
                    env.kube.get(&Resource::PODS.one(&env.namespace, server))
                });
                run(&env, &command.replace("three-servers-server-2", server));
            }
        }
    }
    let token = wait_for("a recovery is offered", || {
        // The code changes when no server is on a dead node any longer.
        let stalled = env.condition("c", "Stalled", "True").unwrap_or_default();
        let message = stalled["message"].to_string();
        if stalled["reason"] == "QuorumLost" && !message.contains("not reporting") {
            env.recovery_token("c")
        } else {
            Err(message)
        }
    });
    env.apply("c", json!({"servers": 3, "recovery": {"token": token}}));
    env.wait_ready("c");
    for (server, _) in &victims {
        assert!(has(&env, server, "before"));
    }
}
