//! The manual bootstrap sequence on Kubernetes, checked from outside.

use serde_json::{Value, json};
use tests::{Invariants, KubeLoad, Resource, TestEnv, wait_for};

fn check_bootstrap(servers: usize) {
    let env = TestEnv::new(&format!("forms-{servers}"));
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", servers);
    env.apply("c", json!({ "servers": servers }));
    let ready = env.wait_ready("c");

    let status = &ready["status"];
    assert_eq!(
        status["ready"],
        format!("{servers}/{servers}"),
        "{status:#}"
    );
    assert_eq!(status["voters"], servers, "{status:#}");
    assert_eq!(status["phase"], "Running", "{status:#}");
    assert_eq!(status["flagged"], json!(null), "{status:#}");
    assert_eq!(
        rules.flagged_now(),
        Vec::<String>::new(),
        "a pod still has -bootstrap"
    );
    assert_eq!(
        rules.flagged_pod_count(),
        1,
        "exactly one pod must have had -bootstrap"
    );
    assert_eq!(rules.cluster().as_deref(), status["clusterID"].as_str());

    check_status(&env, status, servers);

    let events = env.events("c");
    let has_event = |wanted: &str| events.iter().any(|(reason, _)| reason == wanted);
    assert!(!has_event("Stalled"), "{events:#?}");
    // An overloaded machine can delay heartbeats until the first server loses an election. The steps after that differ.
    let mut steps = events.iter().map(|(reason, _)| reason.as_str());
    let led_to_the_end = steps
        .find(|reason| ["LeaderChanged", "RestartWithoutBootstrap"].contains(reason))
        == Some("RestartWithoutBootstrap");
    if led_to_the_end {
        // No Event may report a problem, because there was none.
        assert!(!has_event("Unavailable"), "{events:#?}");
        for sequence in expected_events(servers) {
            env.assert_events_in_order("c", &sequence);
        }
    } else {
        println!("another server led before the bootstrap was over: {events:#?}");
    }

    // The permit is deleted after the bootstrap, and no template revision with `-bootstrap` is left for a rollback.
    let permit = Resource::CONFIG_MAPS.one(&env.namespace, "c-bootstrap-permit");
    assert_eq!(
        env.kube
            .get(&permit)
            .expect_err("the permit is gone")
            .status,
        404
    );

    load.wait_for_progress(10);
    load.check(&env.kube, "c-server-0");
    rules.finish();
}

/// Checks what users see of a stable cluster: the columns of `kubectl get`, and the servers in its status.
fn check_status(env: &TestEnv, status: &Value, servers: usize) {
    let members = status["members"].as_array().expect("members are listed");
    assert_eq!(members.len(), servers, "{status:#}");
    for (number, member) in members.iter().enumerate() {
        let name = format!("c-server-{number}");
        for (field, expected) in [("name", json!(name)), ("pod", json!(name))] {
            assert_eq!(member[field], expected, "{field} of {member:#}");
        }
        assert_ne!(member["bootstrapFlag"], json!(true), "{member:#}");
        assert!(member["nodeID"].is_string(), "{member:#}");
        let role = member["role"].as_str();
        assert!(matches!(role, Some("leader" | "voter")), "{member:#}");
        assert!(member["lastLogIndex"].as_i64() > Some(0), "{member:#}");
    }
    let table = tests::kubectl(&["get", "consulclusters", "--namespace", &env.namespace])
        .expect("kubectl answers");
    let lines: Vec<Vec<&str>> = table
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    let columns = [
        "NAME",
        "READY",
        "PHASE",
        "LEADER",
        "VOTERS",
        "VERSION",
        "AVAILABLE",
        "AGE",
        "QUOTA",
        "OBSERVED",
        "REASON",
    ];
    assert_eq!(lines[0], columns, "{table}");
    let ready = format!("{servers}/{servers}");
    assert_eq!(lines[1][..3], ["c", &ready, "Running"], "{table}");
    assert!(lines[1][3].starts_with("c-server-"), "{table}");
    assert_eq!(lines[1][4], servers.to_string(), "{table}");
    assert_eq!(lines[1][6], "True", "{table}");
}

/// The expected Events in the order of the manual: start of the first server, start and join of the others, the check
/// of the replication, and the restart without `-bootstrap`.
fn expected_events(servers: usize) -> Vec<Vec<String>> {
    let text =
        |list: &[&str]| -> Vec<String> { list.iter().map(|text| text.to_string()).collect() };
    let first = text(&[
        "BootstrapReserved: reserve the bootstrap for c-server-0",
        "FirstServerStarted: c-server-0 runs with -server -bootstrap",
        "LeadershipAcquired: c-server-0 is the leader",
    ]);
    let verified = format!(
        "ReplicationVerified: c-server-0: raft.num_peers = {}",
        servers - 1
    );
    let end = text(&[
        "RestartWithoutBootstrap: c-server-0",
        "Bootstrapped: no server runs with -bootstrap",
        "Ready: ",
    ]);
    let mut sequences = vec![[first.clone(), end.clone()].concat()];
    for other in 1..servers {
        let steps = vec![
            "StartServers: ".to_owned(),
            format!(
                "ServerStarted: c-server-{other} runs with -server, without -bootstrap, and is not the leader"
            ),
            format!("ServerJoined: c-server-{other} joined, seen by c-server-0"),
            format!("PeerAdded: c-server-0 added c-server-{other} as a voter"),
            verified.clone(),
        ];
        sequences.push([first.clone(), steps, end.clone()].concat());
    }
    sequences
}

#[test]
#[ignore = "make test-all"]
fn one_server_forms_a_cluster() {
    check_bootstrap(1);
}

#[test]
fn three_servers_form_a_cluster() {
    check_bootstrap(3);
}

#[test]
#[ignore = "make test-all"]
fn five_servers_form_a_cluster() {
    check_bootstrap(5);
}

#[test]
#[ignore = "make test-all"]
fn two_clusters_in_one_namespace_stay_separate() {
    let env = TestEnv::new("two-clusters");
    let left = Invariants::watch(&env.kube, &env.namespace, "left");
    let right = Invariants::watch(&env.kube, &env.namespace, "right");
    env.apply("left", json!({"servers": 1}));
    env.apply("right", json!({"servers": 1}));
    env.wait_ready("left");
    env.wait_ready("right");
    assert_ne!(left.cluster(), right.cluster());
    left.finish();
    right.finish();
}

/// The bootstrap continues after the operator was killed at any step. The test kills it after every new Event: each
/// step and each result of a step has one.
#[test]
fn a_bootstrap_survives_killing_the_operator_at_every_step() {
    let env = TestEnv::new("operator-killed");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    env.apply("c", json!({"servers": 3}));
    let mut killed_at = std::collections::BTreeSet::new();
    wait_for("the cluster is Ready though the operator is killed", || {
        let events = env.events("c");
        let new: Vec<_> = events
            .into_iter()
            .filter(|(reason, _)| reason != "Ready")
            .filter(|event| !killed_at.contains(event))
            .collect();
        if !new.is_empty() {
            killed_at.extend(new);
            env.kill_operators();
        }
        let object = env.get("c").map_err(|e| e.to_string())?;
        let status = &object["status"];
        env.ready_now("c")
            .then_some(())
            .ok_or(format!("{}: {}", status["phase"], status["message"]))
    });

    let was_killed_at = |wanted: &str| killed_at.iter().any(|(reason, _)| reason == wanted);
    assert!(was_killed_at("BootstrapReserved"), "{killed_at:?}");
    // After that first kill, another can fall between a step and its Event. The next operator then reports the step's result.
    for (step, result) in [
        ("StartServers", "ServerStarted"),
        ("RestartWithoutBootstrap", "Bootstrapped"),
    ] {
        assert!(
            was_killed_at(step) || was_killed_at(result),
            "not killed after {step}: {killed_at:?}"
        );
    }
    load.check(&env.kube, "c-server-1");
    rules.finish();
}

/// A second operator takes over when the leading one is killed.
#[test]
#[ignore = "make test-all"]
fn a_second_operator_continues_the_bootstrap() {
    let env = TestEnv::with(
        "two-operators",
        &tests::Options {
            helm: vec![
                "--set".into(),
                "replicas=2,podDisruptionBudget.enabled=true".into(),
            ],
            ..Default::default()
        },
    );
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    let holder = |not: &str| {
        wait_for("an operator holds the Lease", || {
            let leases = env.kube.list(Resource::LEASES, &env.namespace, "");
            let holders = leases
                .iter()
                .filter_map(|lease| lease["spec"]["holderIdentity"].as_str());
            holders
                .map(str::to_owned)
                .find(|holder| !holder.is_empty() && holder != not)
                .ok_or("no Lease is held by another operator")
        })
    };
    let first = holder("");
    env.apply("c", json!({"servers": 3}));
    wait_for("the first server is there", || {
        env.kube
            .get(&Resource::PODS.one(&env.namespace, "c-server-0"))
    });
    env.kill_pod(&first);
    let second = holder(&first);
    assert_ne!(first, second);
    env.wait_ready("c");
    load.wait_for_progress(5);
    load.check(&env.kube, "c-server-0");
    rules.finish();
}
