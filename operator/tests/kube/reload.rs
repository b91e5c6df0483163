//! Changes of `spec.config` that agents apply by a reload.

use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::{BAD_LEVEL, FakeKube, Operator};
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{pods, rounds, settled, unprotected};
use crate::support::rollout::is_rolled_back;
use crate::support::timeline::Timeline;

/// A steady cluster of three servers and two clients, and its operator.
async fn steady(config: Value) -> (FakeKube, Operator) {
    let mut spec = unprotected(3);
    spec["clients"] = json!(2);
    spec["config"] = config;
    let platform = settled(spec).await;
    let operator = platform.operator();
    (platform, operator)
}

/// Changes the configuration. Returns the settings with this key that the agents then use.
async fn configure(
    platform: &FakeKube,
    operator: &Operator,
    config: Value,
    key: &str,
) -> Vec<Value> {
    platform.world().change("config", config);
    assert!(platform.settle(operator).await, "{}", platform.why());
    platform.world().used(key)
}

#[tokio::test]
async fn a_new_log_level_reaches_every_agent_without_a_restart() {
    let (platform, operator) = steady(json!({})).await;
    let before = pods(&platform);
    platform
        .world()
        .change("config", json!({"log_level": "DEBUG"}));
    let first = Step::Reload {
        agents: vec!["demo-server-2".to_owned()],
    };
    run_until(&platform, "the first reload", |step| *step == first).await;
    let text = platform.world().condition("Reconciling");
    assert!(
        text.contains("the kubelet updates the mounted files"),
        "{text}"
    );
    for (config, used) in [
        (json!({"log_level": "DEBUG"}), json!("DEBUG")),
        (
            json!({"log_level": "WARN", "limits": {"rpc_rate": 5}}),
            json!("WARN"),
        ),
        (json!({}), Value::Null),
    ] {
        let found = configure(&platform, &operator, config, "log_level").await;
        assert_eq!(found, vec![used; 5]);
    }
    assert_eq!(pods(&platform), before);
}

#[tokio::test]
async fn a_setting_that_is_not_reloadable_restarts_every_agent() {
    let (platform, operator) = steady(json!({"log_level": "DEBUG"})).await;
    let before = pods(&platform);
    let config = json!({"log_level": "INFO", "raft_trailing_logs": 5000});
    let found = configure(&platform, &operator, config, "raft_trailing_logs").await;
    assert_eq!(found, vec![json!(5000); 5]);
    let after = pods(&platform);
    assert_eq!(after.len(), 5);
    assert!(after.iter().all(|pod| !before.contains(pod)), "{after:?}");
}

#[tokio::test]
async fn agents_keep_the_old_value_of_a_setting_that_they_refuse_to_reload() {
    let (platform, operator) = steady(json!({"log_level": "DEBUG"})).await;
    let before = pods(&platform);
    let policy = json!({"checkImage": false});
    platform.world().change("updatePolicy", policy);
    platform
        .world()
        .change("config", json!({"log_level": BAD_LEVEL}));
    Timeline::new(&platform)
        .until("the rollback", 120, is_rolled_back)
        .await;
    let text = platform.world().condition("Stalled");
    assert!(text.contains("Invalid log level"), "{text}");
    assert!(platform.world().condition("Available").starts_with("True"));
    assert_eq!(platform.world().used("log_level"), vec![json!("DEBUG"); 5]);
    let config = json!({"log_level": "INFO"});
    let found = configure(&platform, &operator, config, "log_level").await;
    assert_eq!(found, vec![json!("INFO"); 5]);
    assert_eq!(pods(&platform), before);
}

#[tokio::test]
#[ignore = "make test-all"]
async fn a_reload_is_completed_despite_a_fault_in_any_request() {
    let start = settled(unprotected(1)).await;
    let before = pods(&start);
    let config = json!({"log_level": "DEBUG"});
    start.world().change("config", config);
    with_a_fault_in_any_request(&start, async |platform, what| {
        let is_end = |step: &Step| {
            *step == Step::Steady && platform.world().used("log_level") == [json!("DEBUG")]
        };
        run_until(platform, what, is_end).await;
        assert_eq!(pods(platform), before, "{what}");
    })
    .await;
}

/// A log level is often changed because something is wrong.
#[tokio::test]
async fn agents_reload_although_a_server_is_missing() {
    let (platform, operator) = steady(json!({})).await;
    platform.world().agents.deafen("demo-server-0");
    platform
        .world()
        .change("config", json!({"log_level": "DEBUG"}));
    for _ in 0..60 {
        platform.round(&operator).await;
    }
    let used = platform.world().used("log_level");
    let changed = used.iter().filter(|level| **level == "DEBUG");
    assert_eq!(changed.count(), 4, "{used:?}: {}", platform.why());
}

/// The DaemonSet's template stays the same, so that Kubernetes does not replace its pods.
#[tokio::test]
async fn agents_of_the_daemon_set_reload_too() {
    let config = json!({"log_level": "DEBUG"});
    let used = reload_with_a_node_agent("config", config.clone()).await;
    assert_eq!(used, [json!("DEBUG"), json!("DEBUG")]);

    let used = reload_with_a_node_agent("clientPods", json!({"config": config})).await;
    assert_eq!(used, [json!("DEBUG"), Value::Null]);
}

#[tokio::test]
async fn reloadable_settings_of_a_role_reach_only_that_role_and_restart_nothing() {
    let (platform, operator) = steady(json!({})).await;
    let before = pods(&platform);
    for (field, level, used) in [
        (
            "clientPods",
            "WARN",
            json!(["WARN", "WARN", null, null, null]),
        ),
        (
            "serverPods",
            "INFO",
            json!(["WARN", "WARN", "INFO", "INFO", "INFO"]),
        ),
    ] {
        let own = json!({"config": {"log_level": level}});
        platform.world().change(field, own);
        assert!(platform.settle(&operator).await, "{}", platform.why());
        assert_eq!(json!(platform.world().used("log_level")), used);
    }
    assert_eq!(pods(&platform), before);

    // No server tries the clients' settings, so the check must keep a wrong value out of their files.
    let wrong = json!({"config": {"log_level": BAD_LEVEL}});
    platform.world().change("clientPods", wrong);
    rounds(&platform, 20).await;
    let world = platform.world();
    let text = world.condition("Stalled");
    assert!(text.contains("for clients: Invalid log level"), "{text}");
    let client = world.get("pods", "demo-client-0").unwrap();
    assert_eq!(world.start_refusal(client), None);
}

#[tokio::test]
async fn one_node_agent_loads_changed_settings_before_the_others() {
    let (platform, operator) = with_daemon_set().await;
    for node in ["a", "b", "c"] {
        add_node_agent(&platform, node);
    }
    platform.world().skip(20);
    let own = json!({"config": {"log_level": "DEBUG"}});
    platform.world().change("clientPods", own);

    let mut counts = Vec::new();
    for _ in 0..40 {
        platform.round(&operator).await;
        let used = platform.world().used("log_level");
        counts.push(used.iter().filter(|level| **level == "DEBUG").count());
    }
    counts.dedup();
    assert_eq!(counts, [0, 1, 3]);
}

#[tokio::test]
async fn node_agent_without_its_mark_loads_it_while_the_cluster_stays_ready() {
    const MARK: &str = "operator-node-agent";
    let (platform, operator) = with_daemon_set().await;
    let is_marked = || {
        let world = platform.world();
        let pod = world.get("pods", "demo-client-worker").unwrap();
        world.loaded_files(pod).unwrap().to_string().contains(MARK)
    };
    {
        let mut world = platform.world();
        let map = world
            .list("configmaps")
            .find(|map| map["data"].to_string().contains(MARK));
        let name = map.unwrap()["metadata"]["name"]
            .as_str()
            .unwrap()
            .to_owned();
        world.edit("configmaps", &name)["data"]["agent-live.json"] = json!("{}");
    }
    add_node_agent(&platform, "worker");
    platform.world().skip(20);
    assert!(!is_marked());

    for _ in 0..20 {
        platform.round(&operator).await;
        assert!(platform.world().condition("Ready").starts_with("True"));
    }
    assert!(is_marked());
}

/// A steady cluster with one server and a DaemonSet, and its operator.
async fn with_daemon_set() -> (FakeKube, Operator) {
    let mut spec = unprotected(1);
    spec["clientDaemonSet"] = json!(true);
    let platform = settled(spec).await;
    let operator = platform.operator();
    (platform, operator)
}

/// Adds a pod with the DaemonSet's template, in which an agent runs.
fn add_node_agent(platform: &FakeKube, node: &str) {
    let mut world = platform.world();
    let name = format!("demo-client-{node}");
    let mut pod = world.get("daemonsets", "demo-client-agent").unwrap()["spec"]["template"].clone();
    pod["metadata"]["name"] = json!(name);
    pod["spec"]["nodeName"] = json!(node);
    world.store("pods", &name, pod);
}

/// Changes a field of the spec, and returns the log levels that the node agent and the server then use.
async fn reload_with_a_node_agent(field: &str, value: Value) -> Vec<Value> {
    let (platform, operator) = with_daemon_set().await;
    let template = |platform: &FakeKube| {
        let world = platform.world();
        let set = world.get("daemonsets", "demo-client-agent").unwrap();
        set["spec"]["template"].clone()
    };
    let before = template(&platform);
    add_node_agent(&platform, "worker");
    platform.round(&operator).await;
    platform.world().change(field, value);
    let mut awaited = false;
    for _ in 0..40 {
        platform.round(&operator).await;
        let text = platform.world().condition("Reconciling");
        awaited |= text.contains("client agents have not loaded");
    }
    assert!(awaited, "{}", platform.why());
    let text = platform.world().condition("Reconciling");
    assert!(text.ends_with("the cluster matches the spec"), "{text}");
    assert_eq!(template(&platform), before);
    platform.world().used("log_level")
}
