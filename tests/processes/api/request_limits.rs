//! Rate limits for requests that servers answer (`limits.request_limits`) and that agents send (`limits.rpc_rate`), and the
//! limit of connections from one address.
//!
//! Requests over a limit are refused with Consul's codes and texts. Requests that keep the cluster working are not limited.
//! The rates here are zero, or so low that no test lasts until the next request is allowed. So the machine's speed does not
//! matter.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
use tests::{Agent, Cluster, Reply, SERVERS, eventually, run};

/// Error of a server over its limit, when another server may answer.
const SERVER_LIMIT: &str = "rate limit exceeded, try again later or against a different server";
/// Error of a leader over its limit, for a write.
const LEADER_LIMIT: &str =
    "rate limit exceeded for operation that can only be performed by the leader, try again later";
/// Error of an agent that is over its own limit for requests to servers.
const CLIENT_LIMIT: &str = "RPC rate limit exceeded";

/// Writes the configuration file of an agent with these limits, and returns its path.
fn limit(cluster: &Cluster, name: &str, limits: &Value) -> String {
    let path = cluster.path(&format!("{name}.json"));
    let settings = json!({
        "limits": limits, "log_level": "DEBUG", "telemetry": {"prometheus_retention_time": "1h"},
        "bind_addr": cluster.address(name), "data_dir": cluster.path(name),
    });
    fs::write(&path, settings.to_string()).expect("writable");
    path.display().to_string()
}

/// Changes the limits of a running agent.
fn reload(cluster: &Cluster, name: &str, limits: &Value) {
    limit(cluster, name, limits);
    let http = cluster[name].http();
    let reply = http.put("/v1/agent/reload", "").expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Limits that allow no request at all.
fn zero_rates(mode: &str) -> Value {
    json!({"request_limits": {"mode": mode, "read_rate": 0, "write_rate": 0}})
}

fn get(agent: &Agent, path: &str) -> Reply {
    agent.http().get(path).expect("an answer")
}

fn put(agent: &Agent, path: &str) -> Reply {
    agent.http().put(path, "x").expect("an answer")
}

#[track_caller]
fn refused(reply: &Reply, status: u16, text: &str) {
    assert_eq!((reply.status, reply.text().as_str()), (status, text));
    assert_eq!(reply.header("retry-after"), Some("1"));
}

#[track_caller]
fn assert_ok(reply: &Reply) {
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Total of a counter over all series whose labels contain this text.
fn total(agent: &Agent, counter: &str, labels: &str) -> f64 {
    let text = agent.get("/v1/agent/metrics?format=prometheus").text();
    let lines = text.lines().filter_map(|line| line.rsplit_once(' '));
    let series = lines.filter(|(name, _)| {
        let rest = name.strip_prefix(counter);
        rest.is_some_and(|rest| (rest.is_empty() || rest.starts_with('{')) && rest.contains(labels))
    });
    series
        .map(|(_, value)| value.parse::<f64>().expect("a number"))
        .sum()
}

/// Starts three servers without limits. A leads.
fn three_servers() -> Cluster {
    let mut cluster = Cluster::new();
    for name in SERVERS {
        let file = limit(&cluster, name, &json!({}));
        cluster[name].set_common_flags(&["-server", "-config-file", &file]);
    }
    cluster["A"].start(&["-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let to_join = cluster.address("A");
    for name in ["B", "C"] {
        cluster[name].start(&["-retry-join", &to_join]);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster["A"].put("/v1/kv/before", "1");
    cluster
}

#[test]
fn rate_limited_servers_reject_requests_but_keep_the_cluster_working() {
    let mut cluster = three_servers();

    // With a limit on the leader only, the leader rejects both direct and forwarded requests.
    reload(&cluster, "A", &zero_rates("enforcing"));
    refused(&get(&cluster["A"], "/v1/kv/before"), 429, SERVER_LIMIT);
    refused(
        &get(&cluster["A"], "/v1/catalog/nodes?stale"),
        429,
        SERVER_LIMIT,
    );
    refused(&put(&cluster["A"], "/v1/kv/a"), 503, LEADER_LIMIT);
    refused(&get(&cluster["B"], "/v1/kv/before"), 429, SERVER_LIMIT);
    refused(&put(&cluster["B"], "/v1/kv/b"), 503, LEADER_LIMIT);
    let counted = |op| total(&cluster["A"], "consul_rpc_rate_limit_exceeded", op);
    assert_eq!(
        counted("limit_type=\"global/read\",op=\"KVS.Get\",mode=\"enforcing\""),
        2.0
    );
    assert_eq!(
        counted("limit_type=\"global/write\",op=\"KVS.Apply\",mode=\"enforcing\""),
        2.0
    );
    // The leader's limit does not affect reads that a follower answers from its own state.
    assert_ok(&get(&cluster["B"], "/v1/catalog/nodes"));

    for name in ["B", "C"] {
        reload(&cluster, name, &zero_rates("enforcing"));
        refused(&put(&cluster[name], "/v1/kv/c"), 429, SERVER_LIMIT);
        refused(
            &get(&cluster[name], "/v1/kv/before?stale"),
            429,
            SERVER_LIMIT,
        );
    }
    // Requests that are needed to operate the cluster are never rejected.
    for name in SERVERS {
        for path in [
            "/v1/status/leader",
            "/v1/status/peers",
            "/v1/operator/raft/configuration",
            "/v1/operator/autopilot/configuration",
            "/v1/operator/autopilot/health",
            "/v1/agent/members",
            "/v1/agent/ready",
            "/v1/snapshot",
        ] {
            let reply = get(&cluster[name], path);
            assert_eq!(reply.status, 200, "{name} {path}: {}", reply.text());
        }
    }
    // Traffic between servers is not refused either: a new leader is elected, and a restarted server catches up.
    cluster["A"].kill();
    let leader = cluster.leader_among(&["B", "C"]);
    refused(&put(&cluster[&leader], "/v1/kv/d"), 503, LEADER_LIMIT);
    let b = cluster.address("B");
    cluster["A"].start(&["-retry-join", &b]);
    cluster.wait_for_voters(&SERVERS);
    cluster.wait_until_equal(&SERVERS);
    assert_eq!(cluster.leader_among(&SERVERS), leader);

    for name in SERVERS {
        reload(&cluster, name, &zero_rates("disabled"));
    }
    for name in SERVERS {
        assert_ok(&get(&cluster[name], "/v1/kv/before"));
        assert_ok(&put(&cluster[name], "/v1/kv/after"));
    }
    for key in ["a", "b", "c", "d"] {
        let reply = get(&cluster["A"], &format!("/v1/kv/{key}"));
        assert_eq!(reply.status, 404, "{key} was refused, and written");
    }
}

/// Waits until a read of this server is answered with a status.
#[track_caller]
fn wait_for_status(cluster: &Cluster, name: &str, status: u16) {
    eventually(&format!("{name} answers with {status}"), || {
        let reply = get(&cluster[name], "/v1/kv/before?stale");
        if reply.status == status {
            Ok(())
        } else {
            Err(reply.text())
        }
    });
}

#[test]
fn a_rate_limit_entry_limits_every_server_until_it_is_deleted() {
    let cluster = three_servers();
    let entry = json!({"Kind": "rate-limit", "Name": "global", "Config": {
        "ReadRate": 0, "WriteRate": 0, "Priority": true, "ExcludeEndpoints": ["Catalog.ListNodes"]}});
    let write = |entry: &Value| {
        let http = cluster["B"].http();
        assert_ok(
            &http
                .put("/v1/config", entry.to_string())
                .expect("an answer"),
        );
    };
    write(&entry);
    for name in SERVERS {
        wait_for_status(&cluster, name, 429);
        refused(&get(&cluster[name], "/v1/kv/before"), 429, SERVER_LIMIT);
        assert_ok(&get(&cluster[name], "/v1/catalog/nodes"));
    }
    refused(&put(&cluster["A"], "/v1/kv/a"), 503, LEADER_LIMIT);
    // The config entry takes precedence over the configuration file.
    reload(&cluster, "A", &zero_rates("disabled"));
    refused(&get(&cluster["A"], "/v1/kv/before"), 429, SERVER_LIMIT);

    // The entry can still be read, changed and deleted while the limit applies.
    let path = "/v1/config/rate-limit/global";
    let shown = get(&cluster["C"], path).json();
    assert_eq!(shown["config"]["priority"], true);
    let mut without_priority = entry.clone();
    without_priority["Config"]["Priority"] = false.into();
    write(&without_priority);
    for name in SERVERS {
        wait_for_status(&cluster, name, 200);
    }
    write(&entry);
    wait_for_status(&cluster, "C", 429);
    assert_ok(&cluster["C"].http().delete(path).expect("an answer"));
    for name in SERVERS {
        wait_for_status(&cluster, name, 200);
        assert_ok(&put(&cluster[name], "/v1/kv/after"));
    }
}

#[test]
fn control_plane_request_limit_applies_to_rpcs_from_client_agents() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let to_join = cluster.address("A");
    cluster["D"].start(&["-retry-join", &to_join]);
    cluster["D"].wait_until_up();
    cluster["A"].put("/v1/kv/before", "1");
    wait_for_status(&cluster, "D", 200);
    let entry = json!({"Kind": "control-plane-request-limit", "Name": "clients", "Mode": "enforcing", "KV": {"ReadRate": 1e-9}});
    let path = "/v1/config/control-plane-request-limit/clients";
    cluster["A"].put("/v1/config", &entry.to_string());
    wait_for_status(&cluster, "D", 429);
    refused(&get(&cluster["D"], "/v1/kv/before"), 429, SERVER_LIMIT);
    assert_ok(&put(&cluster["D"], "/v1/kv/a"));
    assert_ok(&get(&cluster["D"], "/v1/catalog/nodes"));
    for _ in 0..2 {
        assert_ok(&get(&cluster["A"], "/v1/kv/before"));
    }
    assert_ok(&cluster["A"].http().delete(path).expect("an answer"));
    wait_for_status(&cluster, "D", 200);
}

#[test]
fn permissive_rate_limit_mode_rejects_nothing_until_a_reload_sets_enforcing() {
    let mut cluster = Cluster::new();
    let file = limit(&cluster, "A", &zero_rates("permissive"));
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    let leader = cluster["A"].wait_for_leader();
    assert!(!leader.is_empty());
    let counted = |labels: &str| total(&cluster["A"], "consul_rpc_rate_limit_exceeded", labels);
    let of_mode = |mode| counted(&format!("op=\"KVS.Get\",mode=\"{mode}\""));
    assert_ok(&put(&cluster["A"], "/v1/kv/k"));
    for _ in 0..3 {
        assert_ok(&get(&cluster["A"], "/v1/kv/k"));
    }
    assert_eq!((of_mode("permissive"), of_mode("enforcing")), (3.0, 0.0));
    cluster["A"].wait_for_line("RPC exceeded allowed rate limit: rpc=KVS.Get source_addr=own limit_type=global/read limit_enforced=false");

    reload(&cluster, "A", &zero_rates("enforcing"));
    refused(&get(&cluster["A"], "/v1/kv/k"), 429, SERVER_LIMIT);
    assert_eq!((of_mode("permissive"), of_mode("enforcing")), (3.0, 1.0));

    // Invalid settings change nothing, and do not stop a running agent.
    let file = limit(&cluster, "A", &zero_rates("strict"));
    let reply = put(&cluster["A"], "/v1/agent/reload");
    assert_eq!(reply.status, 500, "{}", reply.text());
    let why = "limits.request_limits.mode: invalid mode: \"strict\"";
    assert!(reply.text().contains(why), "{}", reply.text());
    refused(&get(&cluster["A"], "/v1/kv/k"), 429, SERVER_LIMIT);
    let output = run("agent", &["validate", file.as_str()]).failure();
    assert!(output.contains(why), "{output}");

    reload(&cluster, "A", &zero_rates("disabled"));
    assert_ok(&get(&cluster["A"], "/v1/kv/k"));
    assert_eq!((of_mode("permissive"), of_mode("enforcing")), (3.0, 2.0));
}

#[test]
fn rpc_rate_limits_only_requests_that_originate_on_the_agent() {
    const BURST: usize = 40;
    let low_rate = json!({"rpc_rate": 1e-9, "rpc_max_burst": BURST});
    let mut cluster = Cluster::new();
    let file = limit(&cluster, "A", &json!({}));
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let to_join = cluster.address("A");
    let file = limit(&cluster, "D", &json!({}));
    cluster["D"].start(&["-retry-join", &to_join, "-config-file", &file]);
    cluster["D"].wait_until_up();
    eventually("the client reaches the leader", || {
        let reply = put(&cluster["D"], "/v1/kv/k");
        if reply.status == 200 {
            Ok(())
        } else {
            Err(reply.text())
        }
    });

    let sent = |name: &str| total(&cluster[name], "consul_client_rpc", "");
    for name in ["D", "A"] {
        let before = sent(name);
        assert_ok(&get(&cluster[name], "/v1/kv/k"));
        assert!(sent(name) > before, "{name} does not count its requests");
        reload(&cluster, name, &low_rate);
        // The agent uses some of the burst for its own tasks.
        let replies = (0..=BURST).map(|_| get(&cluster[name], "/v1/kv/k"));
        let over: Vec<_> = replies.filter(|reply| reply.status != 200).collect();
        assert!(!over.is_empty(), "{name} is not limited");
        for reply in &over {
            refused(reply, 429, CLIENT_LIMIT);
        }
        refused(&put(&cluster[name], "/v1/kv/k"), 429, CLIENT_LIMIT);
        let exceeded = total(&cluster[name], "consul_client_rpc_exceeded", "");
        assert!(exceeded > over.len() as f64, "{exceeded}");
        if name == "D" {
            assert_ok(&get(&cluster["A"], "/v1/kv/k"));
        }
    }
    // A server's own limit does not affect requests from other agents.
    reload(&cluster, "D", &json!({"rpc_rate": -1}));
    assert_ok(&get(&cluster["D"], "/v1/kv/k"));
    refused(&get(&cluster["A"], "/v1/kv/k"), 429, CLIENT_LIMIT);
    reload(&cluster, "A", &json!({}));
    assert_ok(&get(&cluster["A"], "/v1/kv/k"));
}

#[test]
fn connections_from_one_address_are_limited_and_closed_ones_free_their_slots() {
    let limits = json!({"rpc_max_conns_per_client": 2, "rpc_handshake_timeout": "1h"});
    let mut cluster = Cluster::new();
    let file = limit(&cluster, "A", &limits);
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let server = cluster.block.socket(1, 8300);
    let open = || TcpStream::connect(server).expect("it listens");
    let first = open();
    let _second = open();
    let mut third = open();
    assert_eq!(third.read(&mut [0]).expect("an end"), 0);
    cluster["A"].wait_for_line(
        "too many open connections: the limits are 2 from one address (limits.rpc_max_conns_per_client)",
    );
    drop(first);
    eventually("another connection is accepted", || {
        // The server counts invalid data only on connections that it accepts, so the result of this write does not matter.
        let _ = open().write_all(b"nonsense");
        let count = cluster["A"].info("consul", "rpc_garbage").expect("a count");
        (count != "0").then_some(()).ok_or(count)
    });
}

#[test]
fn a_connect_authorize_request_counts_as_one_read_for_the_rate_limit() {
    let mut cluster = Cluster::new();
    let file = limit(&cluster, "A", &json!({}));
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    cluster["A"].wait_for_leader();
    // Allows a burst of one read.
    let limits = json!({"request_limits": {"mode": "enforcing", "read_rate": 0.1}});
    reload(&cluster, "A", &limits);
    let body =
        r#"{"Target": "db", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/web"}"#;
    eventually("an authorization is admitted", || {
        let reply =
            cluster["A"]
                .http()
                .request("POST", "/v1/agent/connect/authorize", body.as_bytes());
        let reply = reply.expect("an answer");
        (reply.status == 200).then_some(()).ok_or(reply.text())
    });
}

#[test]
fn connect_authorize_is_answered_while_a_rate_limit_admits_only_intention_match() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    let http = cluster["A"].http();
    for entry in [
        json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}),
        json!({"Kind": "rate-limit", "Name": "global", "Config": {
            "ReadRate": 0, "Priority": true, "ExcludeEndpoints": ["Intention.Match"]}}),
    ] {
        assert_ok(&http.put("/v1/config", entry.to_string()).unwrap());
    }
    wait_for_status(&cluster, "A", 429);

    let body =
        r#"{"Target": "db", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/web"}"#;
    let reply = http.request("POST", "/v1/agent/connect/authorize", body.as_bytes());
    let reply = reply.unwrap();
    assert_ok(&reply);
    assert_eq!(reply.json()["Authorized"], false);
}
