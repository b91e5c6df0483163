//! Tests of agent shutdown under a supervisor or behind a load balancer.

use tests::{Cluster, SERVERS, Signal};

#[test]
fn a_server_that_lingers_after_leaving_exits_on_a_signal() {
    let mut cluster = Cluster::formed();
    cluster.make_leader("A", &SERVERS);
    let leave = |cluster: &Cluster| {
        let reply = cluster["C"].http().put("/v1/agent/leave?linger", "");
        reply.expect("a response").status
    };
    assert_eq!(leave(&cluster), 200);
    cluster.wait_for_voters(&["A", "B"]);
    // An operator that missed the response repeats the request.
    assert_eq!(leave(&cluster), 200);
    cluster["C"].signal(Signal::TERM);
    let (_, log) = cluster["C"].wait_for_exit();
    assert_eq!(log.count("Caught"), 1, "it ended before the signal");
}

#[test]
fn an_agent_serves_during_its_shutdown_delay_and_a_second_signal_ends_it() {
    let mut cluster = Cluster::new();
    cluster["A"].start_through(&["env", "AGENT_SHUTDOWN_DELAY=1h"]);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    cluster["A"].signal(Signal::TERM);
    for _ in 0..20 {
        cluster["A"].put("/v1/kv/key", "value");
    }
    assert_eq!(cluster["A"].count("Caught"), 0);
    cluster["A"].signal(Signal::TERM);
    assert_eq!(cluster["A"].wait_for_exit().0, Some(1));
}

#[test]
fn two_of_three_servers_elect_a_leader_after_ctrl_c_on_all() {
    let mut cluster = Cluster::formed();
    cluster["A"].put("/v1/kv/key", "value");
    for name in SERVERS {
        cluster[name].interrupt();
    }

    for name in ["A", "B"] {
        cluster[name].start(&["-server"]);
    }
    cluster["A"].wait_for_leader();
    let value = cluster["A"].value("key", "consistent");
    assert_eq!(value.as_deref(), Some("value"));
    assert_eq!(cluster["A"].voters().map(|voters| voters.len()), Ok(3));
}
