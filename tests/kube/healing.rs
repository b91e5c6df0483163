//! A server with a damaged volume or a lost node becomes a voter again without manual intervention (safety rule 26).

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tests::{Invariants, Options, Resource, TestEnv, Writers, binary, testbed, wait_for};

use crate::backup::{has, put};
use crate::bad_days::{Disconnected, run, server_alone_on_its_node};
use crate::production::CleanUp;

fn wait_for_event(env: &TestEnv, reason: &str) -> String {
    wait_for(&format!("the Event {reason}"), || {
        let events = env.events("c");
        let found = events.iter().find(|(found, _)| found == reason);
        found
            .map(|(_, message)| message.clone())
            .ok_or(format!("{events:?}"))
    })
}

fn plugin(env: &TestEnv, arguments: &str) {
    let operator = binary("operator");
    let namespace = &env.namespace;
    run(
        env,
        &format!("{} kubectl -n {namespace} {arguments}", operator.display()),
    );
}

/// The nodes of the servers of the cluster `c`, by pod name.
fn server_nodes(env: &TestEnv) -> BTreeMap<String, String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let node = |pod: &Value| {
        (
            text(&pod["metadata"]["name"]),
            text(&pod["spec"]["nodeName"]),
        )
    };
    env.servers("c").iter().map(node).collect()
}

/// Moves one of the other two servers to the node of the third, and returns the node that it has left.
fn vacate_a_node(env: &TestEnv, untouched: &str) -> String {
    let mut others = server_nodes(env);
    let own = others.remove(untouched).expect("a server");
    let (moved, vacated) = others.pop_last().expect("another server");

    let _uncordon = CleanUp(format!("kubectl uncordon {own} {vacated}"));
    run(env, &format!("kubectl cordon {own} {vacated}"));
    plugin(env, &format!("replace --server {moved} --delete-volume"));
    env.wait_condition("c", "Spread", "False");
    env.wait_pods_ready("c", 3);
    assert_eq!(env.wait_ready("c")["status"]["failureTolerance"], 0);
    vacated
}

fn assert_never_stalled(env: &TestEnv) {
    let events = env.events("c");
    let is_stalled = events.iter().any(|(reason, _)| reason == "Stalled");
    assert!(!is_stalled, "{events:#?}");
}

#[test]
#[ignore = "make test-all"]
fn a_server_that_starts_on_a_damaged_volume_repairs_it() {
    let env = TestEnv::new("damaged").without_security();
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    put(&env, "c-server-0", "before");

    // Use `snapshot save` to corrupt the file, because the image has no other way to overwrite one.
    run(
        &env,
        "kubectl exec c-server-2 -- consul snapshot save /consul/data/raft/identity.json",
    );
    env.kill_pod("c-server-2");

    let message = wait_for_event(&env, "DataRepaired");
    assert!(message.contains("c-server-2"), "{message}");
    assert!(message.contains("identity.json"), "{message}");
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    assert!(has(&env, "c-server-2", "before"));
    assert_never_stalled(&env);
}

#[test]
#[ignore = "make test-all"]
fn server_on_a_lost_node_is_replaced_and_no_write_is_lost_when_the_node_returns() {
    let options = Options {
        helm: vec!["--set".to_owned(), "readNodes=true".to_owned()],
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with("lost-node", &options);
    let recovery = json!({"replaceLostServerAfterSeconds": 30});
    env.apply("c", json!({"servers": 3, "recovery": recovery}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    let (server, node) = server_alone_on_its_node(&env);
    let spare = vacate_a_node(&env, &server);
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");

    let claim = Resource::CLAIMS.one(&env.namespace, &format!("data-{server}"));
    let volume = env.kube.get(&claim).expect("a claim")["spec"]["volumeName"].clone();
    let writers = Writers::start(&env.kube, &env.namespace, "c", 3);
    writers.wait_for_progress(100);

    // The old server keeps running behind the partition.
    testbed(&["disconnect", &node]).expect("disconnected");
    let partition = Disconnected(node.clone());
    wait_for_event(&env, "ReplaceLostServer");
    env.wait_pods_ready("c", 3);
    let cluster = env.wait_ready("c");
    let record = &cluster["status"]["replacedServers"][0];
    assert_eq!(record["node"], node, "{record}");
    assert_eq!(record["discardedVolume"], volume, "{record}");
    assert_eq!(server_nodes(&env)[&server], spare);
    writers.wait_for_progress(100);

    let pods = env.server_uids("c");
    drop(partition);
    writers.wait_for_progress(300);
    writers.check(&env.kube, &env.namespace, &server);
    env.wait_ready("c");
    env.wait_condition("c", "Consistent", "True");
    assert_eq!(env.server_uids("c"), pods);
    assert_never_stalled(&env);
    rules.finish();

    plugin(&env, "spread");
    env.wait_condition("c", "Spread", "True");
    assert_eq!(env.wait_ready("c")["status"]["failureTolerance"], 1);
}
