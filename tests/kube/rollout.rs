//! No edit of the spec causes a loss of quorum. With its version in `OPERATOR_TAG`, these tests use the last release.

use std::process::Command;

use serde_json::{Value, json};
use tests::{
    Kube, LAST_RELEASE, Options, Resource, TestEnv, binary, image, kubectl, testbed, wait_for,
};

use crate::backup::{has, put};
use crate::bad_days::{Disconnected, run, wait_reason};
use crate::limits::short_deadline;
use crate::plugin::stdout_or_stderr;

fn with_operator(name: &str, tag: Option<String>) -> TestEnv {
    let helm = tag
        .map(|tag| format!("--set=image.tag={tag}"))
        .into_iter()
        .collect();
    TestEnv::with(
        name,
        &Options {
            helm,
            ..Options::default()
        },
    )
}

/// A ready cluster of three servers.
pub(crate) fn start(name: &str, spec: &Value) -> TestEnv {
    let env = with_operator(name, std::env::var("OPERATOR_TAG").ok());
    env.apply("c", spec.clone());
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    env
}

fn wait_stalled(env: &TestEnv, cause: &str) {
    wait_for(&format!("Stalled because of {cause}"), || {
        let text = env
            .condition("c", "Stalled", "True")
            .unwrap_or_default()
            .to_string();
        text.contains(cause).then_some(()).ok_or(text)
    });
}

/// Waits until the `Stalled` condition, or otherwise the `Reconciling` condition, mentions `cause`.
pub(crate) fn wait_reported(env: &TestEnv, cause: &str) {
    wait_for(&format!("a report of {cause}"), || {
        let text = env
            .condition("c", "Stalled", "True")
            .or_else(|| env.condition("c", "Reconciling", "True"))
            .unwrap_or_default()
            .to_string();
        text.contains(cause).then_some(()).ok_or(text)
    });
}

/// Kills the agent, which the kubelet restarts in the same pod.
fn crash(env: &TestEnv, pod: &str) {
    testbed(&["kill", &env.namespace, pod]).expect("the agent is killed");
}

/// Applies `harm` to a ready server, and waits until a new container of that server accepts a write.
fn comes_back(env: &TestEnv, harm: impl Fn(&str)) {
    let agent = |pod: &Value| pod["status"]["containerStatuses"][0].clone();
    let servers = env.servers("c");
    let before = servers
        .iter()
        .find(|pod| agent(pod)["ready"] == true)
        .expect("a ready server");
    let name = before["metadata"]["name"].as_str().expect("a name");
    harm(name);
    wait_for(&format!("{name} is back in a quorum"), || {
        let now = agent(
            &env.kube
                .get(&Resource::PODS.one(&env.namespace, name))
                .unwrap_or_default(),
        );
        let path = Kube::agent_path(&env.namespace, name, "/v1/kv/back");
        let is_back = now["ready"] == true
            && now["containerID"] != agent(before)["containerID"]
            && env
                .kube
                .raw("PUT", &path, b"x")
                .is_ok_and(|reply| reply.status == 200);
        is_back.then_some(()).ok_or(now.to_string())
    });
}

/// Applies a faulty spec, crashes a second server and deletes its pod while no operator runs, and then reverts the spec.
fn survives(env: &TestEnv, mistake: Value, cause: &str) {
    env.apply("c", mistake);
    wait_reported(env, cause);
    run(
        env,
        "kubectl scale deployment consulcluster-operator --replicas=0",
    );
    wait_for("no operator runs", || {
        env.operators().is_empty().then_some(()).ok_or("one does")
    });
    comes_back(env, |pod| crash(env, pod));
    comes_back(env, |pod| {
        drop(run(env, &format!("kubectl delete pod {pod}")))
    });
    env.apply("c", json!({"servers": 3}));
    run(
        env,
        "kubectl scale deployment consulcluster-operator --replicas=1",
    );
    env.wait_ready("c");
}

/// A sidecar that is ready immediately, and that its liveness probe kills after `seconds`. The image has no shell.
fn short_lived_sidecar(seconds: u32) -> Value {
    let ports = "-hcl=ports { http = 18500, server = 18300, serf_lan = 18301, serf_wan = -1, dns = -1, grpc = -1, grpc_tls = -1 }";
    json!({
        "name": "short-lived", "image": image("agent"), "args": ["agent", "-dev", ports],
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        "livenessProbe": {
            "exec": {"command": ["/usr/bin/agent", "no-such-command"]},
            "initialDelaySeconds": seconds, "periodSeconds": 1, "failureThreshold": 1, "terminationGracePeriodSeconds": 1,
        },
    })
}

/// Waits until the status reports a rollback for this cause, and three servers without a sidecar are ready.
fn wait_rolled_back(env: &TestEnv, cause: &str) {
    wait_reason(env, Resource::CLUSTERS, "c", "RolledBack");
    wait_stalled(env, cause);
    wait_for("no server has a sidecar", || {
        let servers = env.servers("c");
        let plain = servers
            .iter()
            .filter(|pod| pod["spec"]["containers"][1].is_null())
            .count();
        (plain == 3)
            .then_some(())
            .ok_or(format!("{plain} have none"))
    });
    env.wait_pods_ready("c", 3);
}

#[test]
fn a_refused_template_stops_no_server_and_a_sidecar_that_exits_is_rolled_back() {
    let env = start("bad-template", &json!({"servers": 3}));
    let before = env.server_uids("c");
    let term = json!({"matchExpressions": [{"key": "no-such-label", "operator": "Exists"}]});
    let nodes =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});

    // The missing object may still be created, so the cluster only becomes stalled at the deadline.
    for (field, missing) in [
        ("priorityClassName", "no-such-class"),
        ("serviceAccountName", "no-such-account"),
    ] {
        env.apply("c", json!({"servers": 3, field: missing}));
        wait_reported(&env, missing);
        assert_eq!(env.condition("c", "Stalled", "True"), None);
        assert_eq!(env.server_uids("c"), before, "{missing}");
    }
    env.apply(
        "c",
        json!({"servers": 3, "affinity": {"nodeAffinity": nodes}, "updatePolicy": short_deadline()}),
    );
    wait_stalled(&env, "node affinity");
    assert_eq!(env.server_uids("c"), before);

    // A longer trial gives a slow kubelet time to run the probe.
    let policy = json!({"minReadySeconds": 30});
    env.apply(
        "c",
        json!({"servers": 3, "sidecars": [short_lived_sidecar(5)], "updatePolicy": policy}),
    );
    wait_rolled_back(&env, "short-lived");
    assert_eq!(env.server_uids("c").intersection(&before).count(), 2);
    let events = env.events("c");
    let has_event = |wanted: &str| events.iter().any(|(reason, _)| reason == wanted);
    assert!(
        has_event("TrialFailed") && !has_event("CheckSkipped"),
        "{events:#?}"
    );
}

#[test]
#[ignore = "make test-all"]
fn unschedulable_server_is_rolled_back_when_the_node_of_another_server_dies() {
    let first = kubectl(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    let control_plane = first.expect("a node");
    let mut helm = vec![format!(
        "--set=nodeSelector.kubernetes\\.io/hostname={control_plane}"
    )];
    helm.extend(std::env::var("OPERATOR_TAG").map(|tag| format!("--set=image.tag={tag}")));
    let env = TestEnv::with(
        "trial-dead-node",
        &Options {
            helm,
            exclusive: true,
            ..Options::default()
        },
    );
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    put(&env, "c-server-0", "before");

    // The progress deadline is longer than the timeout of the test.
    let policy = json!({"progressDeadlineSeconds": 3600});
    env.apply(
        "c",
        json!({"servers": 3, "resources": {"requests": {"cpu": "1000"}}, "updatePolicy": policy}),
    );
    let waiting = wait_for("a server that no node fits", || {
        let is_unschedulable =
            |pod: &Value| pod["status"]["conditions"][0]["reason"] == "Unschedulable";
        env.servers("c")
            .into_iter()
            .find(is_unschedulable)
            .ok_or("none")
    });
    let waiting = waiting["metadata"]["name"].as_str().expect("a name");
    let servers = env.servers("c");
    let mut nodes = servers
        .iter()
        .filter_map(|pod| pod["spec"]["nodeName"].as_str());
    let node = nodes
        .find(|node| *node != control_plane)
        .expect("three nodes, with a server on each");

    testbed(&["disconnect", node]).expect("disconnected");
    let disconnected = Disconnected(node.to_owned());
    let path = Kube::agent_path(&env.namespace, waiting, "/v1/kv/back");
    wait_for("the quorum is back", || {
        let status = env.kube.raw("PUT", &path, b"x").map(|reply| reply.status);
        matches!(status, Ok(200))
            .then_some(())
            .ok_or(format!("{status:?}"))
    });
    assert!(has(&env, waiting, "before"));

    // There is no evidence that the change is bad, so the operator retries it automatically.
    drop(disconnected);
    wait_reported(&env, "Insufficient cpu");
    assert_eq!(env.condition("c", "Stalled", "True"), None);
    let events = env.events("c");
    let is_postponed = events
        .iter()
        .any(|(reason, message)| reason == "TrialFailed" && message.contains("was down too"));
    assert!(is_postponed, "{events:#?}");

    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
}

#[test]
#[ignore = "make test-all"]
fn an_upgrade_of_the_operator_in_a_rollout_restarts_no_server_twice() {
    let env = with_operator("upgrade-in-trial", Some(LAST_RELEASE.to_owned()));
    let mut spec = json!({"servers": 3});
    env.apply("c", spec.clone());
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    let before = env.server_uids("c");

    // The first changed pod is not ready until this Secret exists, so the rollout waits.
    let mut sidecar = short_lived_sidecar(86_400);
    sidecar["envFrom"] = json!([{"secretRef": {"name": "go-on"}}]);
    spec["sidecars"] = json!([sidecar]);
    env.apply("c", spec.clone());
    wait_for("a server has the sidecar", || {
        let has_sidecar = |pod: &Value| !pod["spec"]["containers"][1].is_null();
        env.servers("c").into_iter().find(has_sidecar).ok_or("none")
    });
    spec["updatePolicy"] = json!({"minReadySeconds": 3600});
    env.apply("c", spec.clone());
    run(&env, "kubectl create secret generic go-on");
    env.wait_pods_ready("c", 3);
    let half_way = env.server_uids("c");
    assert_eq!(half_way.difference(&before).count(), 1);

    env.helm("upgrade", &[]);
    // Create a new generation, which only the new operator can have observed.
    spec["updatePolicy"]["progressDeadlineSeconds"] = json!(3600);
    env.apply("c", spec.clone());
    wait_for("the new operator has reconciled", || {
        let cluster = env
            .kube
            .get(&Resource::CLUSTERS.one(&env.namespace, "c"))
            .unwrap_or_default();
        let observed = &cluster["status"]["observedGeneration"];
        (observed.is_number() && *observed == cluster["metadata"]["generation"])
            .then_some(())
            .ok_or(observed.to_string())
    });
    assert_eq!(
        env.server_uids("c"),
        half_way,
        "the upgrade restarted a server"
    );

    spec["updatePolicy"]["minReadySeconds"] = json!(2);
    env.apply("c", spec);
    env.wait_replaced("c", &before);
    assert_eq!(
        env.server_uids("c").intersection(&half_way).count(),
        1,
        "the first server restarted again"
    );
}

#[test]
#[ignore = "make test-all"]
fn servers_that_restart_during_a_bad_rollout_keep_the_previous_template() {
    let env = start("on-trial", &json!({"servers": 3}));
    survives(&env, unchecked_image(), "no-such-tag");
}

/// A spec whose trial does not finish, because the pod waits for its image.
fn unchecked_image() -> Value {
    json!({"servers": 3, "image": "localhost/agent:no-such-tag", "updatePolicy": {"checkImage": false}})
}

#[test]
#[ignore = "make test-all"]
fn servers_scaled_to_0_during_a_rollout_come_back_with_the_previous_template() {
    let env = start("scaled-trial", &json!({"servers": 3}));
    env.apply("c", unchecked_image());
    wait_reported(&env, "no-such-tag");
    comes_back(&env, |_| {
        drop(run(&env, "kubectl scale statefulset c-server --replicas=0"))
    });
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
}

#[test]
#[ignore = "make test-all"]
fn a_configuration_that_passes_the_check_but_fails_to_start_reaches_only_one_server() {
    let env = start("bad-file", &json!({"servers": 3}));
    survives(
        &env,
        json!({"servers": 3, "config": {"log_file": "/usr/agent.log"}}),
        "RolledBack",
    );
}

#[test]
#[ignore = "make test-all"]
fn check_job_detects_bad_pod_settings_in_a_namespace_with_a_limit_range() {
    let spec = json!({"servers": 3});
    let env = start("limit-range", &spec);
    let before = env.server_uids("c");
    let range = json!({
        "apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "cpu"},
        "spec": {"limits": [{"type": "Container", "min": {"cpu": "50m"}}]},
    });
    let ranges = Resource::new("api/v1", "limitranges").list(&env.namespace);
    env.kube.create(&ranges, &range).expect("a LimitRange");
    let from = json!({"secretKeyRef": {"name": "no-such-secret", "key": "a"}});
    let volume = json!({
        "volumes": [{"name": "a", "configMap": {"name": "no-such-map"}}],
        "volumeMounts": [{"name": "a", "mountPath": "/a"}],
    });
    for (mut mistake, cause) in [
        (json!({"config": {"log_levle": "DEBUG"}}), "log_levle"),
        (
            json!({"env": [{"name": "A", "valueFrom": from}]}),
            "no-such-secret",
        ),
        (volume, "no-such-map"),
    ] {
        mistake["updatePolicy"] = short_deadline();
        env.apply("c", mistake);
        wait_stalled(&env, cause);
        assert_eq!(env.server_uids("c"), before, "{cause}");
    }
    comes_back(&env, |pod| crash(&env, pod));
    env.apply("c", spec);
    env.wait_ready("c");
}

#[test]
#[ignore = "make test-all"]
fn only_one_of_three_concurrent_replace_commands_deletes_its_volume() {
    let env = start("replace-all", &json!({"servers": 3}));
    put(&env, "c-server-0", "kept");
    let before = env.server_uids("c");
    let plugin = match std::env::var("OPERATOR_TAG") {
        Ok(tag) => tests::source_path(&format!("target/release-{tag}/operator")),
        Err(_) => binary("operator"),
    };
    let replace = |server: &str| {
        let arguments = [
            "kubectl",
            "replace",
            "c",
            "--delete-volume",
            "--server",
            server,
            "--namespace",
            &env.namespace,
        ];
        stdout_or_stderr(Command::new(&plugin).args(arguments))
    };
    let results = wait_for("the commands find a leader", || {
        let results = std::thread::scope(|scope| {
            ["0", "1", "2"]
                .map(|server| scope.spawn(move || replace(server)))
                .map(|command| command.join().expect("no panic"))
        });
        // During an election, all commands refuse before they compete.
        let is_leaderless = results.iter().all(|result| {
            result
                .as_ref()
                .is_err_and(|error| error.contains("there is no leader"))
        });
        if is_leaderless {
            Err(format!("{results:?}"))
        } else {
            Ok(results)
        }
    });
    assert_eq!(results.iter().flatten().count(), 1, "{results:#?}");
    env.wait_one_replaced("c", &before);
    assert!(has(&env, "c-server-0", "kept"));
}
