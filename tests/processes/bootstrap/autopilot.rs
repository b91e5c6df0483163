//! Autopilot: its settings are replicated, the leader reports health, and the cleanup of dead servers keeps the quorum.

use serde_json::Value;
use tests::{Agent, Cluster, Load, SERVERS, Signal, eventually};

fn health(agent: &Agent) -> Result<(u16, Value), String> {
    let reply = agent
        .http()
        .get("/v1/operator/autopilot/health")
        .map_err(|e| e.to_string())?;
    match reply.status {
        200 | 429 => Ok((reply.status, reply.json())),
        other => Err(format!("{other} {}", reply.text())),
    }
}

fn wait_until_healthy(agent: &Agent) {
    eventually("all servers are healthy", || {
        let (status, shown) = health(agent)?;
        if status == 200 && shown["Healthy"] == true {
            Ok(())
        } else {
            Err(shown.to_string())
        }
    });
}

#[test]
fn autopilot_settings_are_replicated_and_applied_and_health_is_reported() {
    let mut cluster = Cluster::formed();
    for name in ["D", "E"] {
        let a = cluster.address("A");
        cluster[name].start(&["-server", "-retry-join", &a]);
    }
    let all = ["A", "B", "C", "D", "E"];
    cluster.wait_for_voters(&all);
    wait_until_healthy(&cluster["B"]);
    let (_, shown) = health(&cluster["C"]).expect("an answer");
    assert_eq!(shown["FailureTolerance"], 2);
    assert_eq!(shown["Servers"].as_array().map(Vec::len), Some(5));

    // With the cleanup off no server is removed, under any leader.
    let output = cluster["B"].cli(&[
        "operator",
        "autopilot",
        "set-config",
        "-cleanup-dead-servers=false",
    ]);
    assert_eq!(output.success(), "Configuration updated!\n");
    let leader = cluster.leader_among(&all);
    let dead: Vec<&str> = all
        .into_iter()
        .filter(|name| *name != leader)
        .take(2)
        .collect();
    let alive: Vec<&str> = all
        .into_iter()
        .filter(|name| !dead.contains(name))
        .collect();
    for name in &dead {
        cluster[*name].kill();
    }
    for name in &dead {
        cluster[alive[0]].wait_for_line(&format!("serf: EventMemberFailed: {name}"));
    }
    eventually("the dead are unhealthy", || {
        let (status, shown) = health(&cluster[alive[0]])?;
        if status == 429 && shown["FailureTolerance"] == 0 {
            Ok(())
        } else {
            Err(shown.to_string())
        }
    });
    let state = cluster[alive[0]]
        .cli(&["operator", "autopilot", "state"])
        .success();
    assert!(
        state.starts_with("Healthy:                      false\n"),
        "{state}"
    );
    assert_eq!(cluster[alive[0]].voters().map(|v| v.len()), Ok(5));

    // With the cleanup on, both are removed: three of three voters tolerate one more failure than three of five.
    let output = cluster[alive[1]].cli(&[
        "operator",
        "autopilot",
        "set-config",
        "-cleanup-dead-servers=true",
    ]);
    output.success();
    cluster.wait_for_voters(&alive);
    wait_until_healthy(&cluster[alive[0]]);
    let shown = cluster[alive[2]]
        .cli(&["operator", "autopilot", "get-config"])
        .success();
    assert!(shown.starts_with("CleanupDeadServers = true\n"), "{shown}");
}

#[test]
#[ignore = "make test-all"]
fn an_isolated_server_returns_without_disturbing_the_leader() {
    let cluster = Cluster::formed();
    let leader = cluster.leader_among(&SERVERS);
    let isolated = *SERVERS
        .iter()
        .find(|name| **name != leader)
        .expect("a follower");
    let load = Load::start(&cluster.http_clients(&[&leader]), 4, "w");
    load.wait_for_progress(50);
    let term = cluster[&leader].info("raft", "term").expect("an answer");
    for _ in 0..3 {
        // The follower is frozen for longer than any election timeout.
        cluster[isolated].signal(Signal::STOP);
        eventually("the leader reports the stopped server", || {
            let (_, shown) = health(&cluster[&leader])?;
            if shown["Healthy"] == false {
                Ok(())
            } else {
                Err(shown.to_string())
            }
        });
        load.wait_for_progress(500);
        cluster[isolated].signal(Signal::CONT);
        wait_until_healthy(&cluster[&leader]);
    }
    assert_eq!(cluster[&leader].info("raft", "term").as_deref(), Ok(&*term));
    let written = load.stop();
    assert_eq!(cluster.leader_among(&SERVERS), leader);
    written.check(cluster[isolated].http(), "w", "consistent");
}

#[test]
fn force_leave_with_prune_removes_a_voter() {
    let mut cluster = Cluster::formed();
    cluster["C"].kill();
    cluster["B"].cli(&["force-leave", "-prune", "C"]).success();
    cluster.wait_for_voters(&["A", "B"]);
}

#[test]
fn remove_peer_by_address_removes_the_dead_server_if_two_share_the_address() {
    let mut cluster = Cluster::formed();
    let keep = "-cleanup-dead-servers=false";
    cluster["A"]
        .cli(&["operator", "autopilot", "set-config", keep])
        .success();
    cluster["C"].kill();
    let members = [("A", "alive"), ("B", "alive"), ("C", "failed")];
    cluster.wait_for_members("A", &members);
    let a = cluster.address("A");
    cluster["D"].ip = cluster["C"].ip;
    cluster["D"].start(&["-server", "-retry-join", &a]);
    eventually("D votes", || match cluster["A"].voters()? {
        voters if voters.len() == 4 => Ok(()),
        voters => Err(format!("{voters:?}")),
    });
    let address = format!("-address={}", cluster["C"].server_address());
    cluster["A"]
        .cli(&["operator", "raft", "remove-peer", &address])
        .success();
    let configuration = cluster["A"].json("/v1/operator/raft/configuration");
    let servers = configuration["Servers"].as_array().expect("a list");
    let names: Vec<_> = servers.iter().map(|server| &server["Node"]).collect();
    assert_eq!(names, ["A", "B", "D"]);
}
