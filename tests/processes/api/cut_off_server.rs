//! A client does not wait on a server that is unreachable or has no leader. If no server has a leader, the client reports the age
//! of its results.

use std::process::Command;
use std::thread;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use serde_json::json;
use tests::{Agent, Cluster, DEADLINE, SERVERS, eventually, in_own_network, resolve, watch_until};

/// Number of queries of each kind. Each goes to a random server, so that every server gets at least one.
const QUERIES: usize = 24;

fn with_client(settings: &str) -> Cluster {
    let mut cluster = Cluster::formed();
    let a = cluster.address("A");
    cluster["D"].start(&["-retry-join", &a, "-hcl", settings]);
    cluster["D"].wait_for_leader();
    cluster
}

/// Registers the services `s0`, `s1` and so on with this port, and returns the catalog index after the writes.
fn register(server: &Agent, port: u16) -> u64 {
    for number in 0..QUERIES {
        let service = json!({"Service": format!("s{number}"), "Port": port});
        let body = json!({"Node": "n", "Address": "127.1.0.1", "Service": service}).to_string();
        eventually("a leader accepts the write", || {
            match server.http().put("/v1/catalog/register", &body) {
                Ok(reply) if reply.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
    server.get("/v1/catalog/services").index()
}

/// Drops the server RPC traffic between two agents. Gossip is not affected.
fn cut(agent: &Agent, other: &Agent) {
    for (from, to) in [(agent.ip, other.ip), (other.ip, agent.ip)] {
        let rule = format!(
            "PATH=$PATH:/usr/sbin iptables -A INPUT -s {from} -d {to} -p tcp --dport 8300 -j DROP"
        );
        let added = Command::new("sh").args(["-c", &rule]).status();
        assert!(added.expect("sh runs").success(), "{rule}");
    }
}

#[test]
fn client_cache_and_watchers_fail_over_from_a_partitioned_leader() {
    if !in_own_network(
        "api::cut_off_server::client_cache_and_watchers_fail_over_from_a_partitioned_leader",
    ) {
        return;
    }
    let cluster = with_client(r#"performance { rpc_hold_timeout = "60s" }"#);
    let client = cluster["D"].http();
    let leader = cluster.leader_among(&SERVERS);
    let others: Vec<_> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    let index = register(&cluster[&*leader], 1);
    cluster.wait_until_equal(&SERVERS);

    let port = move |number: usize, query: &str| {
        let path = format!("/v1/health/service/s{number}?{query}");
        let reply = client
            .request_within(DEADLINE, "GET", &path, b"")
            .expect("a response");
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.json()[0]["Service"]["Port"].take()
    };

    let mut watchers = Vec::new();
    for number in 0..QUERIES {
        assert_eq!(port(number, "cached"), 1);
        for mode in ["", "stale"] {
            let query = format!("index={index}&wait=10m&{mode}");
            watchers.push(thread::spawn(move || port(number, &query)));
        }
    }
    eventually("all queries wait", || {
        let waiting = SERVERS.map(|name| super::agent_cache::blocking_queries(&cluster[name]));
        (waiting.iter().sum::<usize>() == 3 * QUERIES)
            .then_some(())
            .ok_or(format!("{waiting:?}"))
    });

    for other in &others {
        cut(&cluster[&*leader], &cluster[*other]);
    }
    eventually("the others have a leader", || {
        match cluster[others[0]].leader()? {
            new if new.is_empty() || new == cluster[&*leader].server_address() => Err(new),
            _ => Ok(()),
        }
    });
    register(&cluster[others[0]], 2);
    for watcher in watchers {
        assert_eq!(watcher.join().expect("a response"), 2);
    }
    for number in 0..QUERIES {
        eventually("the cache follows", || match port(number, "cached") {
            found if found == 2 => Ok(()),
            found => Err(found),
        });
    }
}

#[test]
fn a_client_that_cannot_reach_the_leader_is_served_through_a_follower() {
    if !in_own_network(
        "api::cut_off_server::a_client_that_cannot_reach_the_leader_is_served_through_a_follower",
    ) {
        return;
    }
    let mut cluster = Cluster::formed();
    let leader = cluster.leader_among(&SERVERS);
    cut(&cluster["D"], &cluster[&*leader]);
    let a = cluster.address("A");
    let settings = r#"performance { rpc_hold_timeout = "60s" }"#;
    cluster["D"].start(&["-retry-join", &a, "-hcl", settings]);
    let client = &cluster["D"];
    client.wait_for_leader();

    client.put("/v1/kv/k", "relayed");
    assert_eq!(client.value("k", "consistent").as_deref(), Some("relayed"));
    assert_eq!(
        client.json("/v1/agent/connect/ca/leaf/web")["Service"],
        "web"
    );
    let address = cluster[&*leader].server_address();
    client.wait_for_line(&format!("cannot reach the leader at {address}"));
}

#[test]
#[ignore = "make test-all"]
fn without_a_quorum_results_show_their_age_and_max_stale_is_enforced() {
    let settings = r#"dns_config { use_cache = true max_stale = "2s" } performance { rpc_hold_timeout = "200ms" }"#;
    let mut cluster = with_client(settings);
    let index = register(&cluster["A"], 1);
    cluster.wait_until_equal(&SERVERS);
    let lookup = |cluster: &Cluster| {
        resolve(&cluster["D"], "s0.service.consul.", RecordType::A)
            .metadata
            .response_code
    };
    let wait_for_age = |cluster: &Cluster, is_current: bool| {
        watch_until("the cache shows its age", || {
            let reply = cluster["D"].get("/v1/health/service/s0?cached");
            assert_eq!(reply.json()[0]["Service"]["Port"], 1);
            let headers = ["age", "x-consul-knownleader"].map(|name| reply.header(name));
            let seen = [headers[0] == Some("0"), headers[1] == Some("true")];
            (seen == [is_current; 2])
                .then_some(())
                .ok_or(format!("{headers:?}"))
        });
    };
    wait_for_age(&cluster, true);
    assert_eq!(lookup(&cluster), ResponseCode::NoError);

    for name in ["B", "C"] {
        cluster[name].kill();
    }
    wait_for_age(&cluster, false);
    eventually("DNS refuses the old result", || match lookup(&cluster) {
        ResponseCode::ServFail => Ok(()),
        code => Err(code),
    });
    let status = |query: &str| {
        cluster["D"]
            .get(&format!("/v1/health/service/s0?{query}"))
            .status
    };
    assert_eq!(status("cached&max_stale=2s"), 500);
    assert_eq!(status("cached&max_stale=1h"), 200);
    assert_eq!(status(&format!("stale&index={index}&wait=100ms")), 200);

    cluster["B"].start(&["-server"]);
    wait_for_age(&cluster, true);
}

#[test]
#[ignore = "make test-all"]
fn another_datacenter_fails_over_from_a_partitioned_server() {
    if !in_own_network(
        "api::cut_off_server::another_datacenter_fails_over_from_a_partitioned_server",
    ) {
        return;
    }
    let mut cluster = Cluster::formed();
    let join = format!("-retry-join-wan={}", cluster.address("A"));
    cluster["D"].start(&["-server", "-bootstrap", "-datacenter=dc2", &join]);
    cluster["D"].wait_for_leader();
    let index = register(&cluster["A"], 1);
    eventually("all are in the WAN pool", || {
        let members = cluster["D"].json("/v1/agent/members?wan=1");
        members.get(3).map(drop).ok_or("not yet")
    });

    let remote = cluster["D"].http();
    let port = move |index: u64| {
        let path = format!("/v1/health/service/s0?dc=dc1&stale&index={index}");
        let reply = remote.request_within(DEADLINE, "GET", &path, b"");
        reply.expect("a response").json()[0]["Service"]["Port"].take()
    };
    port(0);
    let watcher = thread::spawn(move || port(index));
    let lone = eventually("the query waits", || {
        let waits = |name: &&str| super::agent_cache::blocking_queries(&cluster[*name]) > 0;
        SERVERS.into_iter().find(waits).ok_or("nowhere")
    });

    let others: Vec<_> = SERVERS.into_iter().filter(|name| *name != lone).collect();
    for other in &others {
        cut(&cluster[lone], &cluster[*other]);
    }
    register(&cluster[others[0]], 2);
    assert_eq!(watcher.join().expect("a response"), 2);
    assert_eq!(port(0), 2);
}
