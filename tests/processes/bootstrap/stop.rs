//! Tests of agent shutdown under a supervisor or behind a load balancer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tests::{Agent, Application, Cluster, Connection, DEADLINE, LoadBalancer, SERVERS, Signal};

/// Waits until these servers together hold at least `count` blocking queries.
#[track_caller]
fn wait_for_blocking_queries(servers: &[&Agent], count: usize) {
    let waiting = |server: &&Agent| {
        let metrics = server.json("/v1/agent/metrics");
        let gauges = metrics["Gauges"].as_array().expect("a list");
        let gauge = gauges
            .iter()
            .find(|gauge| gauge["Name"].to_string().contains("queries_blocking"));
        gauge.expect("the gauge")["Value"]
            .as_f64()
            .expect("a number") as usize
    };
    tests::eventually("the queries are waiting", || {
        let waiting: usize = servers.iter().map(waiting).sum();
        (waiting >= count).then_some(()).ok_or(waiting)
    });
}

#[test]
fn an_application_notices_no_stop_of_a_leader_a_follower_or_a_client() {
    let mut cluster = Cluster::new();
    for name in ["A", "B", "C", "D"] {
        cluster[name].start_through(&["env", "AGENT_SHUTDOWN_DELAY=1s"]);
    }
    cluster.form();
    let join = cluster.address("C");
    cluster["D"].start(&["-retry-join", &join]);
    cluster["D"].wait_for_leader();
    cluster.make_leader("A", &SERVERS);

    let endpoint = Arc::new(Mutex::new(cluster["A"].http().address));
    let current = Arc::clone(&endpoint);
    let application = Application::start(LoadBalancer {
        address: Box::new(move || *current.lock()),
        tls: None,
        token: String::new(),
    });
    // Stops an agent while the load balancer sends new connections to `next`.
    let stop = |cluster: &mut Cluster, name: &str, next: &str| {
        wait_for_blocking_queries(&SERVERS.map(|server| &cluster[server]), 2);
        *endpoint.lock() = cluster[next].http().address;
        cluster[name].signal(Signal::TERM);
        cluster[name].wait_for_exit();
    };
    let restart = |cluster: &mut Cluster, name: &str, next: &str| {
        stop(cluster, name, next);
        cluster[name].start(&["-server"]);
        cluster[name].wait_until_up();
        cluster.make_leader("C", &SERVERS);
    };

    restart(&mut cluster, "A", "B");
    restart(&mut cluster, "B", "D");
    // The leader holds the queries of the client.
    restart(&mut cluster, "C", "D");
    stop(&mut cluster, "D", "A");
    application.assert_no_failure();
}

#[test]
fn a_stopping_agent_answers_every_kind_of_blocking_query() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut cluster = Cluster::new();
        cluster["A"].start(&["-server", "-bootstrap", "-hcl=connect{enabled=true}"]);
        let agent = &cluster["A"];
        agent.wait_for_leader();
        agent.put("/v1/kv/key", "value");
        let web = r#"{"Name": "web"}"#;
        let registered = agent.http().put("/v1/agent/service/register", web);
        assert_eq!(registered.expect("a response").status, 200);

        let paths = [
            "/v1/event/list",
            "/v1/agent/service/web",
            "/v1/agent/connect/ca/leaf/web",
            "/v1/kv/key",
        ];
        let queries = paths.map(|path| {
            let mut connection = Connection::open(agent.http().address, DEADLINE).expect("open");
            let before = tests::eventually("the endpoint answers", || {
                let reply = connection.request("GET", path, b"").expect("a response");
                let text = reply.text();
                (reply.status == 200).then_some(reply).ok_or(text)
            });
            let position = match before.header("x-consul-contenthash") {
                Some(hash) => format!("hash={hash}"),
                None => format!("index={}", before.index()),
            };
            let sent = connection.send("GET", &format!("{path}?{position}"), None, b"");
            sent.expect("the query is sent");
            (path, before, connection)
        });

        wait_for_blocking_queries(&[agent], 2);
        agent.signal(signal);
        for (path, before, mut connection) in queries {
            let after = connection.late_reply(DEADLINE).expect("a response");
            assert_eq!((after.status, after.text()), (200, before.text()), "{path}");
            let index = "x-consul-index";
            assert_eq!(after.header(index), before.header(index), "{path}");
        }
        cluster["A"].wait_for_exit();
    }
}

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

    // A watcher is told to reconnect, and does not spin if it returns to this server.
    let begun = Instant::now();
    let watched = cluster["C"].get("/v1/catalog/nodes?stale&index=1000000");
    assert_eq!(watched.header("connection"), Some("close"));
    assert!(begun.elapsed() >= Duration::from_secs(1));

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
    tests::eventually("clients are told to reconnect", || {
        let reply = cluster["A"].get("/v1/kv/key");
        let closes = reply.header("connection") == Some("close");
        closes.then_some(()).ok_or("the connection is kept alive")
    });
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
