//! Deleting, recreating and scaling a `ConsulCluster`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::{Invariants, KubeLoad, Resource, TestEnv, find_condition, wait_for};

fn wait_until_deleted(env: &TestEnv, name: &str) {
    wait_for("all objects of the cluster are deleted", || {
        let mut left = Vec::new();
        for kind in [
            Resource::CLUSTERS,
            Resource::STATEFUL_SETS,
            Resource::PODS,
            Resource::SERVICES,
            Resource::BUDGETS,
            Resource::CONFIG_MAPS,
            Resource::SERVICE_ACCOUNTS,
            Resource::NETWORK_POLICIES,
            Resource::DAEMON_SETS,
        ] {
            for object in env.kube.list(kind, &env.namespace, "") {
                let object = object["metadata"]["name"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned();
                if object == name || object.starts_with(&format!("{name}-")) {
                    left.push(object);
                }
            }
        }
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
}

#[test]
#[ignore = "make test-all"]
fn ephemeral_server_becomes_ready_in_its_first_pod_and_can_be_created_again() {
    let env = TestEnv::new("ephemeral");
    let spec = json!({"servers": 1, "ephemeral": true, "clients": 1});
    env.apply("c", spec.clone());
    let cluster = env.wait_ready("c");
    let first_pod = &cluster["status"]["bootstrapServer"]["podUID"];
    assert_eq!(env.servers("c")[0]["metadata"]["uid"], *first_pod);
    crate::backup::put(&env, "c-client-0", "key");

    env.kill_pod("c-server-0");
    let stalled = env.wait_condition("c", "Stalled", "True");
    assert_eq!(
        find_condition(&stalled, "Stalled")["reason"],
        "BootstrapDataLost"
    );

    env.kube
        .delete(&Resource::CLUSTERS.one(&env.namespace, "c"))
        .expect("deleted");
    wait_until_deleted(&env, "c");
    env.apply("c", spec);
    env.wait_ready("c");
}

#[test]
#[ignore = "make test-all"]
fn a_recreated_cluster_adopts_its_volumes() {
    let env = TestEnv::new("adopted");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    env.apply("c", json!({"servers": 3}));
    let before = env.wait_ready("c");
    load.wait_for_progress(20);
    env.kube
        .delete(&Resource::CLUSTERS.one(&env.namespace, "c"))
        .expect("deleted");
    wait_until_deleted(&env, "c");
    assert_eq!(
        env.kube.list(Resource::CLAIMS, &env.namespace, "").len(),
        3,
        "the volumes are kept"
    );
    env.apply("c", json!({"servers": 3}));
    let after = env.wait_ready("c");
    assert_eq!(before["status"]["clusterID"], after["status"]["clusterID"]);
    assert_eq!(
        rules.flagged_pod_count(),
        1,
        "there was no second bootstrap"
    );
    load.wait_for_progress(5);
    load.check(&env.kube, "c-server-0");
    rules.finish();
}

/// Deletes a cluster in `phase` or shortly after. All its objects must be deleted except the volumes.
fn delete_in_phase(phase: &str) {
    let env = TestEnv::new(&format!("deleted-{}", phase.to_lowercase()));
    env.apply("c", json!({"servers": 3, "networkPolicy": true}));
    env.wait_phase("c", phase);
    env.kube
        .delete(&Resource::CLUSTERS.one(&env.namespace, "c"))
        .expect("deleted");
    wait_until_deleted(&env, "c");
    assert!(
        !env.kube
            .list(Resource::CLAIMS, &env.namespace, "")
            .is_empty(),
        "the volumes are kept"
    );
}

#[test]
#[ignore = "make test-all"]
fn a_cluster_deleted_while_it_forms_leaves_only_its_volumes() {
    delete_in_phase("Bootstrapping");
}

#[test]
#[ignore = "make test-all"]
fn a_cluster_deleted_while_others_join_leaves_only_its_volumes() {
    delete_in_phase("Joining");
}

#[test]
#[ignore = "make test-all"]
fn a_cluster_deleted_while_its_first_server_is_replaced_leaves_only_its_volumes() {
    delete_in_phase("Rotating");
}

#[test]
#[ignore = "make test-all"]
fn volumes_are_deleted_with_the_cluster_if_the_spec_says_so() {
    let env = TestEnv::new("volumes-go");
    env.apply(
        "c",
        json!({"servers": 1, "storage": {"retain": {"whenDeleted": "Delete"}}}),
    );
    env.wait_ready("c");
    env.kube
        .delete(&Resource::CLUSTERS.one(&env.namespace, "c"))
        .expect("deleted");
    wait_until_deleted(&env, "c");
    wait_for("no claim is left", || {
        let left = env.kube.list(Resource::CLAIMS, &env.namespace, "").len();
        (left == 0).then_some(()).ok_or(left)
    });
}

/// Hibernates a cluster of three servers and wakes it. The retention policy deletes the volumes of scaled-down pods, but a
/// hibernation must keep them.
fn hibernate_and_wake(env: &TestEnv) {
    let volumes = || {
        let claims = env.kube.list(Resource::CLAIMS, &env.namespace, "");
        let uid = |claim: &Value| claim["metadata"]["uid"].to_string();
        claims.iter().map(uid).collect::<BTreeSet<_>>()
    };
    let before = volumes();
    let storage = json!({"retain": {"whenScaled": "Delete"}});
    env.apply(
        "c",
        json!({"servers": 3, "storage": storage, "hibernate": true}),
    );
    wait_for("the cluster is hibernated", || {
        let object = env.get("c").map_err(|e| e.to_string())?;
        let pods = env.servers("c").len();
        let done = pods == 0 && object["status"]["phase"] == "Hibernated";
        done.then_some(())
            .ok_or_else(|| format!("{pods} pods: {}", object["status"]["message"]))
    });
    assert_eq!(volumes(), before, "the volumes are kept");
    env.apply("c", json!({"servers": 3, "storage": storage}));
    let object = env.wait_ready("c");
    assert_eq!(object["status"]["voters"], 3, "{object:#}");
    assert_eq!(volumes(), before, "the volumes are kept");
}

#[test]
#[ignore = "make test-all"]
fn a_cluster_scales_from_three_to_five_servers_and_back_and_hibernates() {
    let env = TestEnv::new("scaled");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    for servers in [5, 3] {
        env.apply("c", json!({"servers": servers}));
        let object = env.wait_ready("c");
        assert_eq!(object["status"]["voters"], servers, "{object:#}");
        load.wait_for_progress(10);
    }
    hibernate_and_wake(&env);
    load.wait_for_progress(10);
    load.check(&env.kube, "c-server-0");
    rules.finish();
}

/// The UID and the restart count of each agent's pod that also matches `selector`, which is empty or starts with a comma.
fn agent_starts(env: &TestEnv, selector: &str) -> BTreeSet<String> {
    let selector =
        format!("consulcluster.dev/cluster%3Dc,consulcluster.dev/role!%3Dimage-check{selector}");
    let pods = env.kube.list(Resource::PODS, &env.namespace, &selector);
    let started = pods.iter().map(|pod| {
        let agent = &pod["status"]["containerStatuses"][0];
        format!("{} {}", pod["metadata"]["uid"], agent["restartCount"])
    });
    started.collect()
}

/// Changes settings that need no restart, and waits until all agents use them. That takes a minute or two, until the
/// kubelet has updated the files of the pods.
fn reload_all(env: &TestEnv, config: &Value, agents: usize) {
    let before = agent_starts(env, "");
    assert_eq!(before.len(), agents, "{before:?}");
    env.apply(
        "c",
        json!({"servers": 1, "clients": 2, "clientDaemonSet": true, "config": config}),
    );
    wait_for("all agents use the new settings", || {
        let path = "/v1/catalog/nodes?node-meta=rack:r1";
        let found = env.kube.agent(&env.namespace, "c-server-0", path);
        let found = found.map_err(|e| e.to_string())?;
        let count = found.as_array().map_or(0, Vec::len);
        let why = || {
            env.get("c")
                .map_or_else(|e| e.to_string(), |c| c["status"].to_string())
        };
        (count == agents).then_some(()).ok_or_else(why)
    });
    env.wait_ready("c");
    assert_eq!(agent_starts(env, ""), before, "an agent was restarted");
}

/// Adds a common label and `maxUnavailable` to the spec. No agent restarts, and Kubernetes counts all pods as updated,
/// so that its usual rollout alerts do not fire.
fn label_all(env: &TestEnv, spec: &mut Value, nodes: usize) {
    let before = agent_starts(env, "");
    spec["commonMetadata"] = json!({"labels": {"team": "a"}});
    spec["clientPods"] = json!({"maxUnavailable": "25%"});
    env.apply("c", spec.clone());

    for (kind, name, field, pods) in [
        (Resource::STATEFUL_SETS, "c-server", "updatedReplicas", 1),
        (Resource::STATEFUL_SETS, "c-client", "updatedReplicas", 2),
        (
            Resource::DAEMON_SETS,
            "c-client-agent",
            "updatedNumberScheduled",
            nodes,
        ),
    ] {
        wait_for(&format!("{name} counts its pods as updated"), || {
            let set = env.kube.get(&kind.one(&env.namespace, name)).expect(name);
            let is_updated = set["spec"]["template"]["metadata"]["labels"]["team"] == "a"
                && set["status"]["observedGeneration"] == set["metadata"]["generation"]
                && set["status"][field] == pods;
            is_updated.then_some(()).ok_or(set)
        });
    }

    wait_for("the DaemonSet has its rolling update again", || {
        let path = Resource::DAEMON_SETS.one(&env.namespace, "c-client-agent");
        let set = env.kube.get(&path).expect("the DaemonSet");
        let strategy = &set["spec"]["updateStrategy"];
        let is_resumed = strategy["type"] == "RollingUpdate"
            && strategy["rollingUpdate"]["maxUnavailable"] == "25%"
            && set["status"]["observedGeneration"] == set["metadata"]["generation"];
        is_resumed.then_some(()).ok_or(strategy.to_string())
    });
    env.wait_ready("c");
    assert_eq!(
        agent_starts(env, ",team"),
        before,
        "an agent was restarted or lacks the label"
    );
}

/// Clients of the StatefulSet and of the DaemonSet join, reload, get a label, and leave when the spec removes them.
#[test]
fn clients_join_and_leave_with_the_spec() {
    let env = TestEnv::new("clients");
    let wait_for_clients = |wanted: usize| {
        wait_for(&format!("{wanted} clients are members"), || {
            let members = env
                .kube
                .agent(&env.namespace, "c-server-0", "/v1/agent/members")
                .map_err(|e| e.to_string())?;
            let all = members.as_array().cloned().unwrap_or_default();
            let clients = all
                .iter()
                .filter(|member| member["Tags"]["role"] == "node" && member["Status"] == 1);
            let found = clients.count();
            (found == wanted).then_some(()).ok_or(members.to_string())
        });
    };
    env.apply(
        "c",
        json!({"servers": 1, "clients": 2, "clientDaemonSet": true}),
    );
    env.wait_ready("c");
    let nodes = env.kube.get("/api/v1/nodes").expect("nodes")["items"]
        .as_array()
        .map_or(0, Vec::len);
    wait_for_clients(2 + nodes);
    // This Service routes applications to the agent on their own node.
    let service = Resource::SERVICES.one(&env.namespace, "c-client-agent");
    let spec = env.kube.get(&service).expect("the Service")["spec"].clone();
    assert_eq!(spec["internalTrafficPolicy"], "Local");
    let token = crate::secure::secret_value(&env, "c-security", "token").expect("a token");
    let https = Resource::SERVICES.one(&env.namespace, "https:c-client-agent:https");
    let path = format!("{https}/proxy/v1/agent/self?token={token}");
    wait_for("an agent answers through the Service", || {
        let own = env.kube.get(&path).map_err(|e| e.to_string())?;
        let name = own["Config"]["NodeName"].as_str().unwrap_or_default();
        let host = name.strip_prefix("c-client-").unwrap_or_default();
        // Not one of the StatefulSet's clients, whose names end in a number.
        let found = !host.is_empty() && host.parse::<u32>().is_err();
        found.then_some(()).ok_or_else(|| name.to_owned())
    });
    // A misspelt key must not reach any agent's configuration file.
    let config = json!({"log_levle": "DEBUG"});
    env.apply(
        "c",
        json!({"servers": 1, "clients": 2, "clientDaemonSet": true, "config": config}),
    );
    let cluster = env.wait_condition("c", "Stalled", "True");
    assert_eq!(cluster["status"]["reason"], "Refused", "{cluster:#}");
    let stalled = find_condition(&cluster, "Stalled")["message"].to_string();
    assert!(
        stalled.contains("failed its check") && stalled.contains("log_levle"),
        "{stalled}"
    );
    let of_servers = "consulcluster.dev/role=server";
    let files = env
        .kube
        .list(Resource::CONFIG_MAPS, &env.namespace, of_servers);
    assert_eq!(files.len(), 1, "{files:#?}");
    assert_eq!(files[0]["data"]["agent.json"], "{}");
    let config = json!({"log_level": "DEBUG", "node_meta": {"rack": "r1"}});
    reload_all(&env, &config, 3 + nodes);
    // Keep the same configuration, or the agents would have to wait for their files again.
    let mut spec = json!({"servers": 1, "clients": 2, "clientDaemonSet": true, "config": config});
    label_all(&env, &mut spec, nodes);
    spec["clients"] = json!(1);
    spec["clientDaemonSet"] = json!(false);
    env.apply("c", spec);
    env.wait_ready("c");
    wait_for_clients(1);
    wait_for("the Service of the DaemonSet's clients is deleted", || {
        let left = env.kube.get(&service).err().map(|error| error.status);
        (left == Some(404)).then_some(()).ok_or("it still exists")
    });
}

/// Two of three volumes are lost. Nothing happens until the recovery of the remaining server is confirmed with the
/// token.
#[test]
fn lost_quorum_is_recovered_with_the_token_from_the_stalled_condition() {
    let env = TestEnv::new("quorum");
    env.apply("c", json!({"servers": 3}));
    let before = env.wait_ready("c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    load.wait_for_progress(20);
    for number in [1, 2] {
        let claim = Resource::CLAIMS.one(&env.namespace, &format!("data-c-server-{number}"));
        env.kube.delete(&claim).expect("deleted");
    }
    // The claims are deleted as soon as no pod uses them.
    for number in [1, 2] {
        env.kill_pod(&format!("c-server-{number}"));
    }
    let token = wait_for("a recovery token", || env.recovery_token("c"));
    let stalled = env.condition("c", "Stalled", "True").unwrap_or_default();
    let text = stalled["message"].as_str().unwrap_or_default();
    assert!(text.contains("c-server-0, which has the longest"), "{text}");
    env.apply("c", json!({"servers": 3, "recovery": {"token": token}}));
    let after = env.wait_ready("c");
    assert_eq!(before["status"]["clusterID"], after["status"]["clusterID"]);
    load.wait_for_progress(5);
}
