//! A server with a damaged volume or a lost node becomes a voter again without manual intervention (safety rule 26).

use serde_json::json;
use tests::{Invariants, Options, Resource, TestEnv, Writers, testbed, wait_for};

use crate::backup::{has, put};
use crate::bad_days::{Disconnected, run, server_alone_on_its_node};

fn wait_for_event(env: &TestEnv, reason: &str) -> String {
    wait_for(&format!("the Event {reason}"), || {
        let events = env.events("c");
        let found = events.iter().find(|(found, _)| found == reason);
        found
            .map(|(_, message)| message.clone())
            .ok_or(format!("{events:?}"))
    })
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
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");

    let (server, node) = server_alone_on_its_node(&env);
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
}
