//! A leader that is paused or killed fails no write, and no write is applied twice.

use std::time::Duration;

use serde_json::json;
use tests::{Agent, Caller, Cluster, SERVERS, Signal};

/// Number of writes of each caller that show that a leader works.
const PROGRESS: usize = 10;

/// A catalog node without an agent, whose sessions outlive every server.
const NODE: &str = "external";

#[test]
fn a_paused_leader_fails_and_repeats_no_write() {
    write_during(|leader, callers| {
        leader.signal(Signal::STOP);
        Caller::wait_for_progress(callers, PROGRESS);
        // The old leader now reads the copies that have waited in its sockets.
        leader.signal(Signal::CONT);
        leader.wait_for_leader();
    });
}

#[test]
fn a_killed_leader_fails_and_repeats_no_write() {
    write_during(|leader, _| leader.kill());
}

/// Writes through both followers and a client, before, during and after a fault of the leader.
fn write_during(fault: impl FnOnce(&mut Agent, &[Caller])) {
    let mut cluster = Cluster::formed();
    let server = cluster.address("A");
    cluster["D"].start(&["-retry-join", &server]);
    cluster["D"].wait_for_leader();
    let node = json!({"Node": NODE, "Address": "127.1.0.1"});
    cluster["D"].put("/v1/catalog/register", &node.to_string());

    let leader = cluster.leader_among(&SERVERS);
    let mut origins = vec!["D"];
    origins.extend(SERVERS.into_iter().filter(|name| *name != leader));
    let callers = origins
        .iter()
        .flat_map(|name| start_callers(&cluster[*name], name));
    let callers: Vec<Caller> = callers.collect();
    Caller::wait_for_progress(&callers, PROGRESS);

    fault(&mut cluster[&leader], &callers);
    Caller::wait_for_progress(&callers, PROGRESS);

    let results: Vec<_> = callers.into_iter().map(Caller::stop).collect();
    let failed: Vec<&String> = results.iter().flat_map(|calls| &calls.failed).collect();
    assert!(failed.is_empty(), "{failed:#?}");

    let sessions = cluster["D"].json("/v1/session/list?consistent");
    let sessions = sessions.as_array().expect("a list");
    for (origin, calls) in origins.iter().zip(results.chunks(4)) {
        let created = sessions.iter().filter(|session| session["Name"] == *origin);
        assert_eq!(created.count(), calls[0].succeeded, "sessions of {origin}");
    }
}

/// Starts callers whose writes show a repeat. The first creates sessions, which are counted. The others get `false` or a conflict.
fn start_callers(agent: &Agent, name: &'static str) -> [Caller; 4] {
    const CREATE: &str = "/v1/session/create";
    let session = |name: &str| json!({"Name": name, "Node": NODE, "NodeChecks": []}).to_string();
    let holder = agent.http().put(CREATE, session("holder"));
    let holder = holder.expect("a response").json()["ID"].take();
    let holder = holder.as_str().expect("an ID").to_owned();

    let start = |write: Box<dyn Fn(usize) -> (String, String) + Send>| {
        Caller::start(agent.http(), "PUT", Duration::ZERO, write)
    };
    [
        start(Box::new(move |_| (CREATE.to_owned(), session(name)))),
        start(Box::new(move |serial| {
            (format!("/v1/kv/cas/{name}/{serial}?cas=0"), String::new())
        })),
        start(Box::new(move |serial| {
            let verb = ["acquire", "release"][serial % 2];
            (format!("/v1/kv/lock/{name}?{verb}={holder}"), String::new())
        })),
        start(Box::new(move |serial| {
            let create = json!({"Verb": "cas", "Key": format!("txn/{name}/{serial}"), "Index": 0});
            ("/v1/txn".to_owned(), json!([{"KV": create}]).to_string())
        })),
    ]
}
