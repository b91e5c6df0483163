//! The catalog shows the true health of every instance.

use serde_json::{Value, json};
use tests::{Agent, Cluster, Signal, eventually};

/// The status of a node's `serfHealth` check; null if the catalog has no such node.
fn node_health(server: &Agent, node: &str) -> Value {
    server.json(&format!("/v1/health/node/{node}"))[0]["Status"].clone()
}

#[test]
fn restarted_server_marks_a_dead_client_as_failed_and_keeps_the_sessions_of_a_live_one() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    let server = cluster.address("A");
    for name in ["D", "E"] {
        cluster[name].start(&["-retry-join", &server]);
        eventually("the client is in the catalog", || {
            let health = node_health(&cluster["A"], name);
            (health == "passing").then_some(()).ok_or(health)
        });
    }
    let session = json!({"Node": "E"}).to_string();
    let created = cluster["A"].http().put("/v1/session/create", &session);
    assert_eq!(created.expect("an answer").status, 200);

    // A graceful stop writes the gossip snapshot. E is frozen, so that it cannot report the failure of D.
    cluster["A"].signal(Signal::TERM);
    cluster["A"].wait_for_exit();
    cluster["D"].kill();
    cluster["E"].signal(Signal::STOP);
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_leader();

    eventually("the dead client has failed", || {
        let health = node_health(&cluster["A"], "D");
        (health == "critical").then_some(()).ok_or(health)
    });
    assert_eq!(node_health(&cluster["A"], "E"), "passing");
    assert_eq!(cluster["A"].json("/v1/session/list")[0]["Node"], "E");
    cluster["E"].signal(Signal::CONT);

    let overview = cluster["A"].json("/v1/internal/ui/cluster");
    let mut events = overview["Timeline"].as_array().expect("a list").iter();
    assert!(events.any(|event| event["Event"] == "outage"), "{overview}");
}
