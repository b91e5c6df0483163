//! Rolling changes under a constant write load: which writes fail, how long no write is acknowledged, and that no
//! acknowledged write is lost. An application behind the Service must notice nothing.

use std::time::Instant;

use serde_json::{Value, json};
use tests::{
    Invariants, KubeLoad, LAST_RELEASE, Options, Resource, TestEnv, Watch, Writers, longest_gap,
    outages, unexpected_failures,
};

use crate::limits::short_deadline;

/// Creates a cluster of three servers, with invariant checks and a watch of its pods.
fn start_three_servers(name: &str) -> (TestEnv, Invariants, Watch) {
    let env = TestEnv::new(name);
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    let pods = Resource::PODS.list(&env.namespace);
    let watch = Watch::start(env.kube.address(), pods, |_| {});
    (env, rules, watch)
}

/// Every pod is replaced, one at a time, and the leader transfers its leadership first. A later change to a nonexistent image
/// replaces no pod.
#[test]
fn writes_fail_only_at_the_server_that_is_replaced() {
    let (env, rules, watch) = start_three_servers("rolling");
    let writers = Writers::start(&env.kube, &env.namespace, "c", 3);
    writers.wait_for_progress(100);
    let application = env.start_application("c");
    let before = env.server_uids("c");

    let begun = Instant::now();
    let spec = json!({"servers": 3, "podMetadata": {"annotations": {"changed": "once"}}});
    env.apply("c", spec.clone());
    env.wait_replaced("c", &before);
    let took = begun.elapsed();
    writers.wait_for_progress(100);
    if let Some(application) = application {
        application.assert_no_failure();
    }

    let updated = env.server_uids("c");
    let mut refused = spec.clone();
    refused["image"] = json!("localhost/agent:no-such-tag");
    refused["updatePolicy"] = short_deadline();
    env.apply("c", refused);
    env.wait_condition("c", "Stalled", "True");
    let stalled = env.condition("c", "Stalled", "True").unwrap_or_default();
    assert_eq!(stalled["reason"], "ImageRefused", "{stalled:#}");
    assert!(stalled.to_string().contains("no-such-tag"), "{stalled:#}");
    writers.wait_for_progress(100);
    env.apply("c", spec);
    env.wait_ready("c");
    assert_eq!(env.server_uids("c"), updated, "a server was replaced");

    let attempts = writers.check(&env.kube, &env.namespace, "c-server-0");
    let outages = outages(&watch.stop(), "c");
    assert_eq!(outages.len(), 3, "every server was replaced: {outages:?}");
    let failed = unexpected_failures(&attempts, &outages);
    assert!(failed.is_empty(), "{failed:#?}");

    println!(
        "rolling change of 3 servers: {:.1} s, {} writes; longest time without an acknowledged write: {} ms; a pod was unavailable for {:.1?}",
        took.as_secs_f64(),
        attempts.len(),
        longest_gap(&attempts).as_millis(),
        outages
            .values()
            .flatten()
            .map(|(from, to)| (*to - *from).as_secs_f64())
            .collect::<Vec<_>>(),
    );
    rules.finish();
}

/// Forms a cluster with the agents of the last release, and lets the operator upgrade them to the current build under load.
/// Returns the new spec and the writers.
fn upgrade_agents(env: &TestEnv) -> (Value, Writers) {
    let mut spec = json!({"servers": 3, "image": format!("localhost/agent:{LAST_RELEASE}")});
    env.apply("c", spec.clone());
    env.wait_ready("c");
    let writers = Writers::start(&env.kube, &env.namespace, "c", 3);
    writers.wait_for_progress(100);
    let application = env.start_application("c");
    let before = env.server_uids("c");
    spec["image"] = json!("localhost/agent:test");
    env.apply("c", spec.clone());
    env.wait_replaced("c", &before);

    if let Some(application) = application {
        application.assert_no_failure();
    }
    (spec, writers)
}

#[test]
fn agents_of_the_previous_release_are_upgraded() {
    let env = TestEnv::new("upgrade");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let (_, writers) = upgrade_agents(&env);
    let status = env.wait_ready("c")["status"].clone();
    assert_eq!(status["version"], env!("CARGO_PKG_VERSION"), "{status:#}");
    writers.wait_for_progress(100);
    writers.check(&env.kube, &env.namespace, "c-server-0");
    rules.finish();
}

/// The operator of the last release upgrades the agents. After that, the current operator takes over.
#[test]
#[ignore = "make test-all"]
fn the_operator_of_the_previous_release_is_upgraded_after_the_agents() {
    let options = Options {
        helm: vec!["--set".into(), format!("image.tag={LAST_RELEASE}")],
        ..Default::default()
    };
    let env = TestEnv::with("operator-last", &options);
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let (mut spec, writers) = upgrade_agents(&env);
    let upgraded = env.server_uids("c");

    env.helm("upgrade", &[]);
    // Make a change that restarts no server. Once the cluster is Ready, an operator has reconciled since the upgrade.
    spec["service"] = json!({"labels": {"team": "a"}});
    env.apply("c", spec);
    let status = env.wait_ready("c")["status"].take();
    assert_eq!(status["version"], env!("CARGO_PKG_VERSION"), "{status:#}");
    assert_eq!(env.server_uids("c"), upgraded, "a server was restarted");
    writers.wait_for_progress(100);
    writers.check(&env.kube, &env.namespace, "c-server-0");
    rules.finish();
}

/// The restart of a follower only fails writes that were sent to that follower.
#[test]
#[ignore = "make test-all"]
fn a_follower_restart_fails_no_write_at_other_servers() {
    let (env, rules, watch) = start_three_servers("follower");
    let leader = env.leader("c", 3).expect("there is a leader");
    let follower = (0..3)
        .map(|number| format!("c-server-{number}"))
        .find(|name| *name != leader)
        .expect("there are two followers");

    let writers = Writers::start(&env.kube, &env.namespace, "c", 3);
    writers.wait_for_progress(100);
    let uids = env.server_uids("c");
    let path = Resource::PODS.one(&env.namespace, &follower);
    env.kube.delete(&path).expect("deleted");
    env.wait_one_replaced("c", &uids);
    writers.wait_for_progress(100);

    let attempts = writers.check(&env.kube, &env.namespace, &follower);
    let outages = outages(&watch.stop(), "c");
    let failed = unexpected_failures(&attempts, &outages);
    assert!(failed.is_empty(), "{failed:#?}");
    assert_eq!(
        outages.len(),
        1,
        "only the follower was unavailable: {outages:?}"
    );
    println!(
        "a follower's restart: {} writes; longest time without an acknowledged write: {} ms",
        attempts.len(),
        longest_gap(&attempts).as_millis()
    );
    rules.finish();
}

/// `kubectl scale` changes `spec.servers` and is subject to its validation. `lifecycle.rs` tests larger clusters and scaling
/// down.
#[test]
#[ignore = "make test-all"]
fn kubectl_scale_changes_the_number_of_servers() {
    let env = TestEnv::new("kubectl-scale");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 1);
    load.wait_for_progress(20);

    let scale = |servers: usize| {
        let replicas = format!("--replicas={servers}");
        tests::kubectl(&[
            "scale",
            "consulcluster/c",
            &replicas,
            "--namespace",
            &env.namespace,
        ])
    };
    scale(3).expect("it is accepted");
    let object = env.wait_ready("c");
    assert_eq!(object["status"]["voters"], 3, "{object:#}");

    // `kubectl scale` and autoscalers read this subresource.
    let path = format!("{}/scale", Resource::CLUSTERS.one(&env.namespace, "c"));
    let read = env.kube.get(&path).expect("the subresource");
    assert_eq!(read["status"]["replicas"], 3, "{read:#}");
    let selector = read["status"]["selector"].as_str().expect("a selector");
    let selected: Vec<Value> = env.kube.list(
        Resource::PODS,
        &env.namespace,
        &selector.replace('=', "%3D"),
    );
    assert_eq!(selected.len(), 3, "{selector}");
    load.wait_for_progress(10);

    for (invalid, expected) in [(4, "must be 1, 3, 5 or 7"), (7, "at most two at a time")] {
        let message = scale(invalid).expect_err("it is accepted");
        assert!(message.contains(expected), "{invalid}: {message}");
    }
    load.check(&env.kube, "c-server-0");
    rules.finish();
}

/// Set `ROUNDS=100` to repeat the scaling 100 times.
#[test]
#[ignore = "make test-all"]
fn scaling_between_three_servers_and_one_loses_no_write_and_needs_no_repair() {
    let rounds =
        std::env::var("ROUNDS").map_or(2, |text| text.parse().expect("ROUNDS is a number"));
    let env = TestEnv::new("three-and-one");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 1);
    for servers in [3, 1].repeat(rounds) {
        env.apply("c", json!({"servers": servers}));
        assert_eq!(env.wait_ready("c")["status"]["voters"], servers);
        load.wait_for_progress(2);
    }
    let events = env.events("c");
    let repairs = events.iter().filter(|(reason, _)| {
        ["StartWithData", "ForgetServer", "Stalled"].contains(&reason.as_str())
    });
    assert_eq!(repairs.count(), 0, "{events:#?}");
    load.check(&env.kube, "c-server-0");
    rules.finish();
}
