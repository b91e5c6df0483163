//! Tests of the metrics that Consul dashboards and alerts depend on.

use tests::{Agent, Cluster, SERVERS, eventually};

const TELEMETRY: &str = r#"telemetry { prometheus_retention_time = "1m" }"#;
const CANDIDATE: &str = "consul_raft_state_candidate";
const LEADER: &str = "consul_raft_state_leader";
const LAST_CONTACT: &str = r#"consul_raft_leader_lastContact{quantile="0.9"}"#;

/// The value of a series. The series must exist before its first event, or PromQL's `increase` would miss that event.
#[track_caller]
fn scrape(agent: &Agent, series: &str) -> f64 {
    let text = agent.get("/v1/agent/metrics?format=prometheus").text();
    let mut values = text
        .lines()
        .filter_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    values.next().expect(series).parse().expect("a number")
}

#[track_caller]
fn wait_until_above(agent: &Agent, series: &str, threshold: f64) {
    eventually(&format!("{series} > {threshold}"), || {
        let value = scrape(agent, series);
        (value > threshold).then_some(()).ok_or(value.to_string())
    });
}

/// The alerts are an increase of either counter, and a last contact above 200 ms.
#[test]
fn raft_metrics_cross_their_alert_thresholds_after_an_election_or_quorum_loss() {
    let mut cluster = Cluster::new();
    let first = cluster.address("A");
    for name in SERVERS {
        cluster[name].start(&[
            "-server",
            "-bootstrap-expect=3",
            "-retry-join",
            &first,
            "-hcl",
            TELEMETRY,
        ]);
        cluster[name].wait_until_up();
    }
    cluster.wait_for_voters(&SERVERS);
    let old = cluster.leader_among(&SERVERS);
    let mut others = SERVERS.to_vec();
    others.retain(|name| *name != old);
    let total = |cluster: &Cluster, series| -> f64 {
        others
            .iter()
            .map(|name| scrape(&cluster[*name], series))
            .sum()
    };
    let before = [CANDIDATE, LEADER].map(|series| (series, total(&cluster, series)));

    cluster[old.as_str()].kill();
    for (series, before) in before {
        eventually(&format!("increase({series}) > 0"), || {
            (total(&cluster, series) > before)
                .then_some(())
                .ok_or("no increase")
        });
    }
    let new = cluster.leader_among(&others);
    wait_until_above(&cluster[new.as_str()], LAST_CONTACT, 200.0);

    cluster[new.as_str()].kill();
    others.retain(|name| *name != new);
    let last = &cluster[others[0]];
    wait_until_above(last, CANDIDATE, scrape(last, CANDIDATE) + 1.0);
}

#[test]
fn election_alert_fires_on_a_leader_that_has_lost_its_followers() {
    let mut cluster = Cluster::new();
    let first = cluster.address("A");
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", TELEMETRY]);
    cluster["A"].wait_for_leader();
    cluster["B"].start(&["-server", "-retry-join", &first, "-hcl", TELEMETRY]);
    cluster.wait_for_voters(&["A", "B"]);

    let before = scrape(&cluster["A"], CANDIDATE);
    cluster["B"].kill();
    wait_until_above(&cluster["A"], CANDIDATE, before);
}

#[test]
fn server_records_write_metrics_and_client_records_rpc_failures() {
    let mut cluster = Cluster::new();
    let settings = format!(
        r#"{TELEMETRY} connect {{ enabled = true }} acl {{ enabled = true, default_policy = "allow" }}"#
    );
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", &settings]);
    cluster["A"].wait_for_leader();
    let address = cluster.address("A");
    cluster["B"].start(&["-retry-join", &address, "-hcl", &settings]);
    cluster["B"].wait_for_leader();
    let server = &cluster["A"];
    let client = &cluster["B"];

    let before = ["consul_raft_apply", "consul_raft_commitTime_count"]
        .map(|series| (series, scrape(server, series)));
    client.put("/v1/kv/a", "1");
    server.put("/v1/kv/a", "2");
    for (series, before) in before {
        wait_until_above(server, series, before + 1.0);
    }
    assert_eq!(scrape(server, "consul_kvs_apply_count"), 2.0);
    client.cli(&["services", "register", "-name=web"]).success();
    wait_until_above(server, "consul_catalog_register_count", 0.0);
    for agent in [server, client] {
        wait_until_above(agent, "consul_acl_ResolveToken_count", 0.0);
    }

    eventually("the CA exists", || {
        let roots = server.http().request("GET", "/v1/connect/ca/roots", b"");
        let roots = roots.expect("a response").text();
        roots.contains("CERTIFICATE").then_some(()).ok_or(roots)
    });
    for ca in ["root", "signing"] {
        let seconds = scrape(server, &format!("consul_mesh_active_{ca}_ca_expiry"));
        assert_eq!(
            (seconds / (365.0 * 86_400.0)).round(),
            10.0,
            "years of {ca}"
        );
    }

    assert_eq!(scrape(client, "consul_client_rpc_exceeded"), 0.0);
    let failed = scrape(client, "consul_client_rpc_failed");
    client
        .cli(&["kv", "put", "-token=unknown", "a", "3"])
        .failure();
    assert!(scrape(client, "consul_client_rpc_failed") > failed);
}
