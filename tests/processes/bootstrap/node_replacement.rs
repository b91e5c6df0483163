//! When a node returns under its old name with a new node ID, the catalog is updated and the Raft log does not keep growing.

use std::fs;

use tests::{Agent, Cluster, SERVERS, eventually};

/// Number of writes used to measure the growth of the log.
const WRITES: u64 = 200;

/// Checks that nearly all new log entries are the test's own writes. A leader that keeps retrying a rejected change would add at
/// least as many entries again.
#[track_caller]
fn assert_only_writes_are_logged(agent: &Agent) {
    let index = || -> u64 {
        let index = agent.info("raft", "last_log_index").expect("an answer");
        index.parse().expect("a number")
    };
    let before = index();
    for number in 0..WRITES {
        agent.put("/v1/kv/number", &number.to_string());
    }
    let entries = index() - before;
    assert!(
        entries < WRITES * 3 / 2,
        "{entries} log entries for {WRITES} writes"
    );
}

/// Waits until the catalog has a passing node `name` with this id.
#[track_caller]
fn wait_for_node(observer: &Agent, name: &str, id: &str) {
    eventually(&format!("{name} is registered as {id}"), || {
        let health = observer.get(&format!("/v1/health/node/{name}")).json();
        let node = observer.get(&format!("/v1/catalog/node/{name}")).json();
        let mut checks = health.as_array().into_iter().flatten();
        let is_passing =
            checks.any(|check| check["CheckID"] == "serfHealth" && check["Status"] == "passing");
        if is_passing && node["Node"]["ID"] == id {
            Ok(())
        } else {
            Err(format!("{node} {health}"))
        }
    });
}

fn one_server() -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let id = cluster["A"].node_id();
    wait_for_node(&cluster["A"], "A", &id);
    cluster
}

#[test]
fn restoring_a_snapshot_with_the_same_node_names_causes_no_log_churn() {
    let former = one_server();
    former["A"].put("/v1/kv/kept", "yes");
    let file = former.path("state.snap").display().to_string();
    former["A"].cli(&["snapshot", "save", &file]).success();

    let mut cluster = one_server();
    let id = cluster["A"].node_id();
    assert_ne!(id, former["A"].node_id());
    cluster["A"].cli(&["snapshot", "restore", &file]).success();
    assert_eq!(cluster["A"].value("kept", "").as_deref(), Some("yes"));
    wait_for_node(&cluster["A"], "A", &id);
    assert_only_writes_are_logged(&cluster["A"]);

    // Members that join later are registered.
    let a = cluster.address("A");
    cluster["B"].start(&["-retry-join", &a]);
    cluster["B"].wait_until_up();
    wait_for_node(&cluster["A"], "B", &cluster["B"].node_id());
}

#[test]
#[ignore = "make test-all"]
fn a_server_without_its_data_directory_is_registered_under_its_new_id() {
    let mut cluster = Cluster::formed();
    let former = cluster["C"].node_id();
    wait_for_node(&cluster["A"], "C", &former);
    cluster["C"].kill();
    fs::remove_dir_all(&cluster["C"].data).expect("C has stopped");
    let a = cluster.address("A");
    cluster["C"].start(&["-server", "-retry-join", &a]);
    cluster.wait_for_voters(&SERVERS);
    let id = cluster["C"].node_id();
    assert_ne!(id, former);
    wait_for_node(&cluster["A"], "C", &id);
    assert_only_writes_are_logged(&cluster["A"]);
}
