//! Requests for other datacenters.

use super::agent::{ALIVE, LEFT};
use super::*;

/// The configuration of servers that soon notice failures and distances in the WAN pool.
fn quick_wan() -> Value {
    json!({"gossip_wan": {"probe_interval": "100ms", "probe_timeout": "50ms", "gossip_interval": "50ms", "suspicion_mult": 2}})
}

impl TestServer {
    /// Starts the servers of `dc1` and `dc2`.
    async fn with_dc2() -> (Self, Self) {
        let bench = Self::new().await;
        let dc2 = bench.add_datacenter(2, json!({})).await;
        (bench, dc2)
    }

    /// Starts a server that knows two more datacenters: `dc3` is nearer, but unreachable, and `dc2` responds.
    async fn with_others() -> Self {
        let bench = Self::with(quick_wan()).await;
        let dc2 = bench.add_datacenter(2, quick_wan()).await;
        dc2.set_delay(Duration::from_millis(30));
        let dc3 = bench.add_datacenter(3, quick_wan()).await;
        dc3.set_delay(Duration::from_millis(1));
        let is_measured = async || bench.get("/v1/catalog/datacenters").await.json()[1] == "dc3";
        until("the distances are measured", is_measured).await;
        bench.stop_datacenter(&dc3, "c.dc3").await;
        bench
    }

    /// Stops the server of another datacenter, and waits until this server has noticed that.
    async fn stop_datacenter(&self, other: &Self, name: &str) {
        other.node.shutdown().await;
        self.until_failed("?wan=1", name).await;
    }

    /// The registered nodes of a datacenter, without its server.
    async fn external_nodes(&self, query: &str) -> Value {
        self.get(&format!("/v1/catalog/nodes?filter=Node==n{query}"))
            .await
            .json()
    }
}

fn web(address: &str, datacenter: &str) -> String {
    json!({"Node": "n", "Address": address, "Datacenter": datacenter,
           "TaggedAddresses": {"wan": "9.9.9.9"}, "Service": {"Service": "web", "Port": 80}})
    .to_string()
}

#[tokio::test(start_paused = true)]
async fn a_key_is_written_and_read_in_the_requested_datacenter() {
    let (bench, _) = TestServer::with_dc2().await;
    bench.put("/v1/kv/k?dc=dc2", "there").await.is(200, "true");
    bench.get("/v1/kv/k?raw&dc=dc2").await.is(200, "there");
    assert_eq!(bench.get("/v1/kv/k").await.status, 404);
    assert_eq!(bench.get("/v1/kv/k?dc=dc1").await.status, 404);
    bench.delete("/v1/kv/k?dc=dc2").await.is(200, "true");
    assert_eq!(bench.get("/v1/kv/k?dc=dc2").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn datacenter_parameter_is_an_alias_of_dc() {
    let (bench, _) = TestServer::with_dc2().await;
    bench.put("/v1/kv/k", "here").await.is(200, "true");
    bench.put("/v1/kv/k?dc=dc2", "there").await.is(200, "true");
    bench
        .delete("/v1/kv/k?dc=dc1&datacenter=dc2")
        .await
        .is(200, "true");
    bench.get("/v1/kv/k?raw").await.is(200, "here");
    assert_eq!(bench.get("/v1/kv/k?dc=dc2").await.status, 404);
    assert_eq!(
        bench.get("/v1/agent/checks?datacenter=none").await.status,
        200
    );
}

#[tokio::test(start_paused = true)]
async fn global_usage_covers_all_datacenters_and_names_any_that_is_missing() {
    let bench = TestServer::with_others().await;
    bench
        .put("/v1/catalog/register?dc=dc2", web("10.0.0.1", ""))
        .await
        .is(200, "true");
    let found = bench.get("/v1/operator/usage?global").await;
    assert!(
        found
            .header("x-consul-usage-warning")
            .starts_with("dc3 is not counted: ")
    );
    let found = found.json();
    // Each server is a node of its datacenter.
    assert_eq!(found["Usage"]["dc1"]["Nodes"], 1);
    assert_eq!(found["Usage"]["dc2"]["Nodes"], 2);
}

#[tokio::test(start_paused = true)]
async fn catalog_txn_session_and_operator_requests_are_forwarded_to_the_requested_datacenter() {
    let (bench, dc2) = TestServer::with_dc2().await;
    let body = web("10.0.0.1", "");
    bench
        .put("/v1/catalog/register?dc=dc2", &body)
        .await
        .is(200, "true");
    let nodes = |path: &'static str| async { bench.get(path).await.json() };
    assert_eq!(bench.external_nodes("").await, json!([]));
    assert_eq!(bench.external_nodes("&dc=dc2").await[0]["Node"], "n");
    assert_eq!(
        bench.external_nodes("&dc=dc2").await[0]["Datacenter"],
        "dc2"
    );
    assert_eq!(
        nodes("/v1/health/service/web?dc=dc2&near=_agent").await[0]["Service"]["Port"],
        80
    );
    let txn = r#"[{"KV":{"Verb":"set","Key":"t","Value":"dg==\n"}}]"#;
    assert_eq!(bench.put("/v1/txn?dc=dc2", txn).await.status, 200);
    assert_eq!(bench.get("/v1/kv/t?dc=dc2").await.status, 200);
    let session = bench
        .put("/v1/session/create?dc=dc2", r#"{"Node":"n","Checks":[]}"#)
        .await;
    let id = session.json()["ID"].as_str().unwrap().to_owned();
    assert_eq!(nodes("/v1/session/list").await, json!([]));
    let renewed = bench
        .put(&format!("/v1/session/renew/{id}?dc=dc2"), "")
        .await;
    assert_eq!(renewed.json()[0]["ID"], id.as_str());
    bench.put("/v1/event/fire/deploy?dc=dc2", "x").await.json();
    settle().await;
    bench.get("/v1/event/list").await.is(200, "[]");
    assert_eq!(dc2.get("/v1/event/list").await.json()[0]["Name"], "deploy");
    assert_eq!(
        nodes("/v1/operator/raft/configuration?dc=dc2").await["Servers"][0]["Node"],
        "b"
    );
    assert_eq!(
        nodes("/v1/operator/autopilot/health?dc=dc2").await["Servers"][0]["Name"],
        "b"
    );
    bench
        .get("/v1/status/leader?dc=dc2")
        .await
        .is(200, "\"127.0.0.2:8300\"");
}

#[tokio::test(start_paused = true)]
async fn coordinate_update_goes_to_the_datacenter_named_in_the_body() {
    let (bench, dc2) = TestServer::with_dc2().await;
    bench
        .put("/v1/catalog/register", web("10.0.0.1", "dc2"))
        .await
        .is(200, "true");
    let body = r#"{"Datacenter":"dc2","Node":"n","Coord":{"Vec":[0,0,0,0,0,0,0,0]}}"#;
    bench.put("/v1/coordinate/update", body).await.is(200, "");
    dc2.until_placed().await;
    assert_eq!(bench.get("/v1/coordinate/node/n?dc=dc2").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn the_dc_parameter_takes_precedence_over_the_body() {
    let (bench, _) = TestServer::with_dc2().await;
    let count = async |query| bench.external_nodes(query).await.as_array().unwrap().len();
    let body = web("10.0.0.1", "dc2");
    bench
        .put("/v1/catalog/register", &body)
        .await
        .is(200, "true");
    assert_eq!((count("").await, count("&dc=dc2").await), (0, 1));
    bench
        .put("/v1/catalog/register?dc=dc1", &body)
        .await
        .is(200, "true");
    assert_eq!(count("").await, 1);
    let gone = r#"{"Node":"n","Datacenter":"dc2"}"#;
    bench
        .put("/v1/catalog/deregister", gone)
        .await
        .is(200, "true");
    assert_eq!((count("").await, count("&dc=dc2").await), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn unknown_and_unreachable_datacenters_have_different_errors() {
    let bench = TestServer::with_others().await;
    for (method, path) in [
        ("GET", "/v1/kv/a"),
        ("PUT", "/v1/kv/a"),
        ("GET", "/v1/status/leader"),
        ("GET", "/v1/status/peers"),
        ("GET", "/v1/catalog/nodes"),
        ("PUT", "/v1/event/fire/x"),
        ("GET", "/v1/operator/raft/configuration"),
        ("GET", "/v1/snapshot"),
    ] {
        let ask = |dc: &str| bench.send(method, format!("{path}?dc={dc}").leak(), "");
        ask("dc9").await.is(500, "No path to datacenter");
        ask("dc3")
            .await
            .is(500, "Remote DC has no server currently reachable");
    }
}

#[tokio::test(start_paused = true)]
async fn agent_endpoints_answer_locally_for_any_known_datacenter() {
    let (bench, _) = TestServer::with_dc2().await;
    for path in [
        "/v1/agent/self",
        "/v1/agent/services",
        "/v1/event/list",
        "/v1/catalog/datacenters",
    ] {
        let of = |dc: &str| bench.get(format!("{path}?dc={dc}").leak());
        let here = bench.get(path).await;
        assert_eq!(here.status, 200);
        assert_eq!(of("dc1").await.body, here.body);
        assert_eq!(of("dc2").await.body, here.body, "{path}");
        of("dc9").await.is(500, "No path to datacenter");
    }
    let put = r#"{"Name":"own"}"#;
    assert_eq!(
        bench
            .put("/v1/agent/service/register?dc=dc2", put)
            .await
            .status,
        200
    );
    assert_eq!(
        bench.get("/v1/agent/services").await.json()["own"]["Service"],
        "own"
    );
}

#[tokio::test(start_paused = true)]
async fn datacenters_are_listed_nearest_first_with_server_coordinates() {
    let bench = TestServer::with_others().await;
    let names = bench.get("/v1/catalog/datacenters").await.json();
    assert_eq!(names, json!(["dc1", "dc3", "dc2"]));
    let places = bench.get("/v1/coordinate/datacenters").await.json();
    assert_eq!(places[1]["Datacenter"], "dc3");
    assert_eq!(places[1]["Coordinates"][0]["Node"], "c");
}

#[tokio::test(start_paused = true)]
async fn config_entries_and_intentions_are_written_in_the_primary_datacenter() {
    let mut secondary = quick_wan();
    secondary["primary_datacenter"] = json!("dc2");
    let bench = TestServer::with(secondary).await;
    let primary = bench.add_datacenter(2, quick_wan()).await;
    let entry = r#"{"Kind":"service-defaults","Name":"web","Protocol":"http"}"#;
    let path = "/v1/config/service-defaults/web";
    for dc in ["", "?dc=dc1", "?dc=dc3"] {
        bench
            .put(&format!("/v1/config{dc}"), entry)
            .await
            .is(200, "true");
        assert_eq!(primary.get(path).await.status, 200);
        assert_eq!(bench.get(&format!("{path}?dc=dc2")).await.status, 200);
        assert_eq!(bench.delete(path).await.status, 200);
        assert_eq!(bench.get(&format!("{path}?dc=dc2")).await.status, 404);
    }
    let intention = "/v1/connect/intentions/exact?source=a&destination=web";
    let allow = r#"{"Action":"allow"}"#;
    bench.put(intention, allow).await.is(200, "true");
    let there = bench.get("/v1/connect/intentions?dc=dc2").await.json();
    assert_eq!(there[0]["SourceName"], "a");
    bench.delete(intention).await.is(200, "true");
    let own = bench.get("/v1/agent/self").await.json();
    assert_eq!(own["Config"]["PrimaryDatacenter"], "dc2");
    assert_eq!(own["Config"]["Datacenter"], "dc1");

    // Without the primary nothing is written here, and reads are still answered here.
    until("the deletions are replicated", async || {
        bench.get("/v1/config/").await.body == "[]"
    })
    .await;
    bench.stop_datacenter(&primary, "b.dc2").await;
    for (path, body) in [("/v1/config", entry), (intention, allow)] {
        bench
            .put(path, body)
            .await
            .is(500, "Remote DC has no server currently reachable");
    }
    assert_eq!(bench.get(path).await.status, 404);
    bench.get("/v1/connect/intentions").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn client_without_primary_datacenter_setting_learns_where_to_write_config_entries() {
    for (config, written_in) in [
        (json!({}), "dc1"),
        (json!({"primary_datacenter": "dc2"}), "dc2"),
    ] {
        let server = TestServer::with(config).await;
        server.add_datacenter(2, json!({})).await;
        let client = server.add_client(4, json!({})).await;
        for (agent, name) in [(&server, "web"), (&client, "db")] {
            let entry = json!({"Kind": "service-defaults", "Name": name}).to_string();
            agent.put("/v1/config?dc=dc3", entry).await.is(200, "true");
            let path = format!("/v1/config/service-defaults/{name}?dc={written_in}");
            assert_eq!(agent.get(&path).await.status, 200, "{written_in}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_prepared_query_fails_over_to_other_datacenters() {
    let bench = TestServer::with_others().await;
    bench
        .put("/v1/catalog/register?dc=dc2", web("10.0.0.1", ""))
        .await;
    let make = |name: &str, failover: Value| {
        json!({"Name": name, "Service": {"Service": "web", "Failover": failover}}).to_string()
    };
    for (name, failover, failovers, datacenter, found) in [
        ("none", json!({}), 0, "dc1", 0),
        ("near", json!({"NearestN": 2}), 2, "dc2", 1),
        ("one", json!({"NearestN": 1}), 1, "dc1", 0),
        ("named", json!({"Datacenters": ["dc9", "dc2"]}), 1, "dc2", 1),
    ] {
        bench
            .send("POST", "/v1/query", make(name, failover))
            .await
            .json();
        let answer = bench.get(&format!("/v1/query/{name}/execute")).await.json();
        assert_eq!(answer["Failovers"], failovers, "{name}");
        assert_eq!(answer["Datacenter"], datacenter, "{name}");
        assert_eq!(answer["Nodes"].as_array().unwrap().len(), found, "{name}");
    }
    bench.put("/v1/catalog/register", web("10.0.0.2", "")).await;
    let answer = bench.get("/v1/query/near/execute").await.json();
    assert_eq!(
        (&answer["Failovers"], &answer["Datacenter"]),
        (&json!(0), &json!("dc1"))
    );
}

#[tokio::test(start_paused = true)]
async fn responses_of_other_datacenters_have_wan_addresses() {
    for (is_translating, wanted, header) in [(false, "10.0.0.1", ""), (true, "9.9.9.9", "true")] {
        let bench = TestServer::with(json!({"translate_wan_addrs": is_translating})).await;
        bench.add_datacenter(2, json!({})).await;
        for dc in ["dc1", "dc2"] {
            let path = format!("/v1/catalog/register?dc={dc}");
            bench.put(&path, web("10.0.0.1", "")).await.is(200, "true");
        }
        let there = bench.get("/v1/catalog/nodes?dc=dc2&filter=Node==n").await;
        assert_eq!(there.json()[0]["Address"], wanted);
        assert_eq!(there.header("x-consul-translate-addresses"), header);
        let there = bench.get("/v1/health/service/web?dc=dc2").await.json();
        assert_eq!(there[0]["Node"]["Address"], wanted);
        let here = bench.external_nodes("").await;
        assert_eq!(here[0]["Address"], "10.0.0.1");
    }
}

#[tokio::test(start_paused = true)]
async fn the_wan_parameter_selects_the_wan_pool() {
    let bench = TestServer::with(quick_wan()).await;
    let members = bench.get("/v1/agent/members?wan=1").await.json();
    assert_eq!(members[0]["Name"], "a.dc1");
    assert_eq!(members.as_array().unwrap().len(), 1);

    // This joins with `?wan=1`.
    let dc2 = bench.add_datacenter(2, quick_wan()).await;
    assert_eq!(bench.member_status("?wan=1", "b.dc2").await, Some(ALIVE));
    assert_eq!(bench.member_status("", "b").await, None);
    bench.stop_datacenter(&dc2, "b.dc2").await;
    for (query, status) in [("", Some(LEFT)), ("&prune", None)] {
        let path = format!("/v1/agent/force-leave/b.dc2?wan=1{query}");
        bench.put(&path, "").await.is(200, "");
        assert_eq!(bench.member_status("?wan=1", "b.dc2").await, status);
    }
}
