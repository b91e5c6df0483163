//! When a disk stalls, the agent reports it, stays live, can be stopped, and continues when the disk responds again.

use std::time::Duration;

use tests::{Agent, Cluster, SERVERS, Signal, SlowDisk, eventually, holds};

const STALLED: &str = "The disk is stalled: a ";

/// Sends a request that needs the disk, without waiting for the response.
fn begin(agent: &Agent, method: &str, path: &str, body: &str) {
    let limit = Duration::from_millis(500);
    let _ = agent
        .http()
        .request_within(limit, method, path, body.as_bytes());
}

fn stalled_seconds(agent: &Agent) -> Option<f64> {
    let metrics = agent.json("/v1/agent/metrics");
    let is_wanted = |name: &str| name.ends_with("agent.disk.stalled_seconds");
    let mut gauges = metrics["Gauges"].as_array()?.iter();
    gauges.find(|gauge| gauge["Name"].as_str().is_some_and(is_wanted))?["Value"].as_f64()
}

fn wait_for_status(agent: &Agent, code: i32, part: &str) {
    eventually(
        &format!("the status of {} has {part:?}", agent.name),
        || {
            let status = agent.cli(&["status"]);
            let is_wanted = status.code == Some(code) && status.stdout.contains(part);
            is_wanted.then_some(()).ok_or(format!("{status:?}"))
        },
    );
}

#[test]
#[ignore = "make test-all"]
fn a_disk_stall_during_a_vote_is_reported_and_fails_no_liveness_probe() {
    if !tests::as_root() {
        return;
    }
    let cluster = Cluster::formed();
    cluster.make_leader("A", &SERVERS);
    let stall = SlowDisk::stall(cluster["B"].pid());
    // Raft on B then blocks on persisting its vote, while the new leader keeps connecting to B.
    cluster.make_leader("C", &["A", "C"]);
    cluster["B"].wait_for_line(STALLED);
    wait_for_status(&cluster["B"], 2, "The disk of B is stalled");
    // Wait longer than the watchdog's timeout for Raft.
    holds("all are live", Duration::from_secs(35), || {
        SERVERS.iter().try_for_each(|name| {
            let reply = cluster[*name].get("/v1/agent/version");
            (reply.status == 200).then_some(()).ok_or(reply.text())
        })
    });
    assert!(stalled_seconds(&cluster["B"]) >= Some(35.0));
    assert_eq!(stalled_seconds(&cluster["A"]), Some(0.0));
    for name in SERVERS {
        let said = cluster[name].stdout() + &cluster[name].cli(&["status"]).stdout;
        for blame in [
            "firewall",
            "allow TCP",
            "too many open connections",
            "raft recover",
        ] {
            assert!(!said.contains(blame), "{name}: {said}");
        }
    }

    drop(stall);
    cluster["B"].wait_for_line("The disk responds again");
    for name in SERVERS {
        wait_for_status(&cluster[name], 0, "");
    }
    assert_eq!(cluster["A"].count(STALLED), 0);
}

#[test]
fn requests_that_wait_for_the_disk_block_neither_gossip_nor_other_requests() {
    const KEY: &str = "-encrypt=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    const NEW_KEY: &str = r#"{"Key": "HS5lJ+XuTlYKWaeGYyG+/A0MHPbMZJVpVw9mzKQmQ2Y="}"#;
    if !tests::as_root() {
        return;
    }
    const ACL: &str =
        r#"-hcl=acl { enabled = true default_policy = "allow" enable_token_persistence = true }"#;
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap", KEY, ACL]);
    cluster["B"].start(&[KEY]);
    cluster["B"].wait_until_up();
    let a = &cluster["A"];
    let b = &cluster["B"];
    a.wait_for_token("anonymous");

    let _stall = SlowDisk::stall(a.pid());
    begin(a, "POST", "/v1/operator/keyring", NEW_KEY);
    begin(a, "PUT", "/v1/agent/token/dns", r#"{"Token": "secret"}"#);
    begin(a, "PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#);
    begin(a, "PUT", "/v1/agent/reload", "");
    a.signal(Signal::HUP);
    a.wait_for_line(STALLED);
    assert_eq!(a.get("/v1/agent/version").status, 200);
    b.cli(&["join", &cluster.address("A")]).success();
    cluster.wait_for_members("A", &[("A", "alive"), ("B", "alive")]);
}

#[test]
#[ignore = "make test-all"]
fn sigterm_and_leave_stop_an_agent_whose_disk_is_stalled() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    for name in ["A", "B"] {
        cluster[name].start(&[
            "-server",
            "-bootstrap",
            "-hcl=performance { leave_drain_time = \"1s\" }",
        ]);
    }
    let stalls = ["A", "B"].map(|name| {
        cluster[name].wait_for_leader();
        let stall = SlowDisk::stall(cluster[name].pid());
        begin(&cluster[name], "PUT", "/v1/kv/key", "");
        cluster[name].wait_for_line(STALLED);
        stall
    });
    cluster["A"].signal(Signal::TERM);
    begin(&cluster["B"], "PUT", "/v1/agent/leave", "");
    for (name, stall) in ["A", "B"].into_iter().zip(stalls) {
        cluster[name].wait_for_line("did not stop in time, because the disk is stalled");
        eventually(&format!("{name} has exited"), || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", cluster[name].pid()));
            let stat = stat.expect("a child of this process");
            stat.contains(") Z ").then_some(()).ok_or(stat)
        });
        // The kernel reports the exit code only after the last disk call has returned.
        drop(stall);
        assert_eq!(cluster[name].wait_for_exit().0, Some(1));
    }
}
