//! A revoked permission ends promptly, also after a failover.

use std::process::Command;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Cluster, DEADLINE, Reply, SERVERS, Signal, eventually, holds, in_own_network};

const MANAGEMENT: &str = "6f1d2c3b-4a5e-4f60-8172-93a4b5c6d7e8";
const ACCESSOR: &str = "11111111-4a5e-4f60-8172-93a4b5c6d7e8";
const SECRET: &str = "22222222-4a5e-4f60-8172-93a4b5c6d7e8";

/// ACL settings with which a request without a token may do everything.
fn acl(management: &str, more: &str) -> String {
    format!(
        r#"acl {{
            enabled = true
            default_policy = "deny"
            {more}
            tokens {{ initial_management = "{management}", default = "{management}" }}
        }}"#
    )
}

/// Starts the servers A to C and the client D, and creates a management token with [`SECRET`].
fn cluster_with_token(more: &str) -> Cluster {
    let mut cluster = Cluster::new();
    for name in ["A", "B", "C", "D"] {
        cluster[name].set_common_flags(&["-hcl", &acl(MANAGEMENT, more)]);
    }
    cluster.form_at_once();
    let server = cluster.address("A");
    cluster["D"].start(&["-retry-join", &server]);
    cluster["D"].wait_for_leader();

    let token = json!({"AccessorID": ACCESSOR, "SecretID": SECRET, "Policies": [{"Name": "global-management"}]});
    write(&cluster["A"], "/v1/acl/token", &token);
    cluster.wait_until_equal(&SERVERS);
    cluster
}

fn write(agent: &Agent, path: &str, body: &Value) {
    eventually(path, || match agent.http().put(path, body.to_string()) {
        Ok(reply) if reply.status == 200 => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

fn revoke(server: &Agent) {
    write(server, &format!("/v1/acl/token/{ACCESSOR}"), &json!({}));
}

/// A request whose token the agent itself checks.
fn read_own(agent: &Agent) -> Reply {
    let path = format!("/v1/agent/self?token={SECRET}");
    let reply = agent.http().request_within(DEADLINE, "GET", &path, b"");
    reply.expect("a response")
}

fn wait_for_status(agent: &Agent, wanted: u16) {
    eventually("the status changes", || match read_own(agent).status {
        status if status == wanted => Ok(()),
        status => Err(status),
    });
}

fn blocking_queries(server: &Agent) -> f64 {
    let metrics = server.json("/v1/agent/metrics");
    let gauges = metrics["Gauges"].as_array().expect("a list");
    let is_wanted = |gauge: &&Value| gauge["Name"].to_string().contains("queries_blocking");
    let gauge = gauges.iter().find(is_wanted).expect("the gauge");
    gauge["Value"].as_f64().expect("a number")
}

/// Adds (`-A`) or deletes (`-D`) the rules that refuse the server RPC traffic between an agent and others. Gossip is not affected.
fn firewall(cluster: &Cluster, verb: &str, name: &str, others: &[&str]) {
    let own = cluster[name].ip;
    for other in others.iter().map(|other| cluster[*other].ip) {
        for (from, to) in [(own, other), (other, own)] {
            let rule = format!(
                "PATH=$PATH:/usr/sbin iptables {verb} INPUT -s {from} -d {to} -p tcp --dport 8300 -j DROP"
            );
            let changed = Command::new("sh").args(["-c", &rule]).status();
            assert!(changed.expect("sh runs").success(), "{rule}");
        }
    }
}

#[test]
fn cache_and_blocking_queries_notice_a_revocation_while_their_server_is_frozen() {
    let cluster = cluster_with_token("");
    let service = json!({"Node": "n", "Address": "127.1.0.1", "Service": {"Service": "web"}});
    write(&cluster["A"], "/v1/catalog/register", &service);
    cluster.wait_until_equal(&SERVERS);

    let client = cluster["D"].http();
    let read = move |mode: &str| {
        let path = format!("/v1/health/service/web?token={SECRET}&{mode}");
        let reply = client.request_within(DEADLINE, "GET", &path, b"");
        reply.expect("a response")
    };
    let first = read("cached");
    assert_ne!(first.json(), json!([]));
    let blocking = format!("stale&index={}&wait=10m", first.index());
    let watcher = thread::spawn(move || read(&blocking));
    let holder = eventually("both queries wait on one server", || {
        let mut servers = SERVERS.into_iter();
        servers
            .find(|name| blocking_queries(&cluster[*name]) == 2.0)
            .ok_or("not yet")
    });

    // With a leader that keeps running, the revocation is applied before the queries move.
    let other = if holder == "A" { "B" } else { "A" };
    cluster.make_leader(other, &SERVERS);
    cluster[holder].signal(Signal::STOP);
    revoke(&cluster[other]);

    assert_eq!(watcher.join().expect("it returns").json(), json!([]));
    eventually("the cache follows", || match read("cached").json() {
        rows if rows == json!([]) => Ok(()),
        rows => Err(rows),
    });
}

#[test]
fn client_takes_permissions_from_a_server_without_a_leader_only_as_a_last_resort() {
    if !in_own_network(
        "defaults::revocation::client_takes_permissions_from_a_server_without_a_leader_only_as_a_last_resort",
    ) {
        return;
    }
    let mut cluster = cluster_with_token(r#"token_ttl = "1ms", down_policy = "deny""#);
    cluster.make_leader("A", &SERVERS);
    firewall(&cluster, "-A", "C", &["A", "B"]);
    revoke(&cluster["A"]);
    eventually("C has no leader", || match cluster["C"].leader()? {
        leader if leader.is_empty() => Ok(()),
        leader => Err(leader),
    });
    // Each request picks a server at random.
    for _ in 0..24 {
        assert_eq!(read_own(&cluster["D"]).status, 403);
    }

    cluster["A"].kill();
    cluster["B"].kill();
    wait_for_status(&cluster["D"], 200);

    cluster["C"].kill();
    let denial = read_own(&cluster["D"]).text();
    assert!(denial.contains("No server could resolve"), "{denial}");
}

#[test]
fn client_checks_an_extended_token_again_when_the_outage_ends() {
    if !in_own_network(
        "defaults::revocation::client_checks_an_extended_token_again_when_the_outage_ends",
    ) {
        return;
    }
    const TTL: Duration = Duration::from_secs(40);
    let cluster = cluster_with_token(&format!(r#"token_ttl = "{}s""#, TTL.as_secs()));
    let client = &cluster["D"];
    wait_for_status(client, 200);
    firewall(&cluster, "-A", "D", &SERVERS);
    revoke(&cluster["A"]);
    let is_accepted = || match read_own(client).status {
        200 => Ok(()),
        status => Err(status),
    };
    holds("the entry is used, and then extended", TTL, is_accepted);
    assert_eq!(is_accepted(), Ok(()));

    let extended = std::time::Instant::now();
    firewall(&cluster, "-D", "D", &SERVERS);
    wait_for_status(client, 403);
    assert!(extended.elapsed() < TTL * 3 / 4, "{:?}", extended.elapsed());
}

#[test]
fn initial_management_token_can_be_deleted_only_when_it_is_no_longer_configured() {
    let mut cluster = Cluster::new();
    let server = &mut cluster["A"];
    server.start(&["-server", "-bootstrap", "-hcl", &acl(MANAGEMENT, "")]);
    server.wait_for_token(MANAGEMENT);
    let token = json!({"SecretID": SECRET, "Policies": [{"Name": "global-management"}]});
    write(server, "/v1/acl/token", &token);
    let own = server.json("/v1/acl/token/self");
    let accessor = own["AccessorID"].as_str().expect("text");
    let path = format!("/v1/acl/token/{accessor}?token={SECRET}");

    let refused = server.http().delete(&path).expect("a response");
    assert_ne!(refused.status, 200);
    assert!(
        refused.text().contains("remove its policies"),
        "{refused:?}"
    );

    server.kill();
    server.start(&["-server", "-hcl", &acl(SECRET, "")]);
    server.wait_for_token(SECRET);
    assert_eq!(server.http().delete(&path).expect("a response").status, 200);
    let gone = server.get(&format!("/v1/acl/token/self?token={MANAGEMENT}"));
    assert_eq!(gone.status, 403);
}
