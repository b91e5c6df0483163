//! All nodes are drained one after another under a write load. The PodDisruptionBudget alone keeps the quorum, and an
//! application behind the Service notices nothing.

use std::time::Instant;

use serde_json::{Value, json};
use tests::{
    Invariants, Options, Resource, TestEnv, Watch, Writers, kubectl, longest_gap, outages,
    unexpected_failures, wait_for,
};

/// Evicts a pod like `kubectl drain`: repeats the request until it is allowed. Returns the number of rejections.
fn evict(env: &TestEnv, pod: &Value) -> usize {
    let name = pod["metadata"]["name"].as_str().expect("a name");
    let body = json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": name, "namespace": env.namespace},
        "deleteOptions": {"preconditions": {"uid": pod["metadata"]["uid"]}},
    });
    let path = format!("{}/eviction", Resource::PODS.one(&env.namespace, name));
    let mut rejected = 0;
    wait_for(&format!("{name} is evicted"), || {
        env.kube
            .create(&path, &body)
            .map(drop)
            .inspect_err(|error| {
                assert_eq!(error.status, 429, "{error}");
                rejected += 1;
            })
    });
    rejected
}

#[test]
fn draining_all_nodes_keeps_the_quorum() {
    let nodes =
        kubectl(&["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"]).expect("nodes");
    let nodes: Vec<&str> = nodes.split_whitespace().collect();
    let options = Options {
        // With one node, only the pods of this test are evicted.
        exclusive: nodes.len() > 1,
        ..Default::default()
    };
    let env = TestEnv::with("drained", &options);
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    let before = env.server_uids("c");
    let watch = Watch::start(
        env.kube.address(),
        Resource::PODS.list(&env.namespace),
        |_| {},
    );
    let writers = Writers::start(&env.kube, &env.namespace, "c", 3);
    writers.wait_for_progress(100);
    let application = env.start_application("c");
    let mut rejected = 0;
    if nodes.len() == 1 {
        // The pods have no other node, so this one must stay schedulable.
        for pod in env.servers("c") {
            rejected += evict(&env, &pod);
        }
        assert!(rejected > 0, "the second eviction was not delayed");
    } else {
        for node in &nodes {
            let flags = [
                "--ignore-daemonsets",
                "--delete-emptydir-data",
                "--timeout=300s",
            ];
            let drained = kubectl(&[&["drain", node][..], &flags].concat());
            // Uncordon even after a failure, because other tests need this node.
            kubectl(&["uncordon", node]).unwrap_or_else(|error| panic!("{node}: {error}"));
            drained.unwrap_or_else(|error| panic!("{node}: {error}"));
        }
    }
    env.wait_replaced("c", &before);
    writers.wait_for_progress(100);
    if let Some(application) = application {
        application.assert_no_failure();
    }
    let attempts = writers.check(&env.kube, &env.namespace, "c-server-0");
    let events = watch.stop();
    let outages = outages(&events, "c");
    // Count only outages with an eviction: an overloaded machine also causes elections, during which no pod is ready.
    let mut times = Vec::new();
    for server in 0..3 {
        let since_eviction = |&(from, to): &(Instant, Instant)| {
            let mut during = events.iter().filter(|event| (from..to).contains(&event.at));
            let evicted = during.find(|event| {
                let metadata = &event.object["metadata"];
                metadata["name"] == format!("c-server-{server}")
                    && !metadata["deletionTimestamp"].is_null()
            });
            Some((evicted?.at, to))
        };
        let own: Vec<_> = outages[&server].iter().filter_map(since_eviction).collect();
        assert!(!own.is_empty(), "{server} was not evicted: {outages:?}");
        times.extend(own);
    }
    for (number, first) in times.iter().enumerate() {
        for second in &times[number + 1..] {
            let overlap = first.0 < second.1 && second.0 < first.1;
            assert!(
                !overlap,
                "two servers were evicted at the same time: {times:?}"
            );
        }
    }
    let failed = unexpected_failures(&attempts, &outages);
    assert!(failed.is_empty(), "{failed:#?}");
    println!(
        "{} nodes drained: {} writes, {rejected} evictions rejected first; longest time without an acknowledged write: {} ms",
        nodes.len(),
        attempts.len(),
        longest_gap(&attempts).as_millis()
    );
    rules.finish();
}
