use super::*;

/// The values of a member's `Status`.
pub(super) const ALIVE: u64 = 1;
pub(super) const LEFT: u64 = 3;
const FAILED: u64 = 4;

/// The configuration of a leader that gives new servers no vote, and soon notices a failed server but keeps it.
fn slow_promotion() -> Value {
    json!({
        "autopilot": {"server_stabilization_time": "1h", "cleanup_dead_servers": false},
        "gossip_lan": {"probe_interval": "100ms", "probe_timeout": "50ms"},
    })
}

impl TestServer {
    pub(super) async fn member_status(&self, query: &str, name: &str) -> Option<u64> {
        let members = self.get(&format!("/v1/agent/members{query}")).await.json();
        let mut members = members.as_array().unwrap().iter();
        members.find(|member| member["Name"] == name)?["Status"].as_u64()
    }

    pub(super) async fn until_failed(&self, query: &str, name: &str) {
        let has_failed = async || self.member_status(query, name).await == Some(FAILED);
        until("the member has failed", has_failed).await;
    }

    async fn raft_servers(&self) -> usize {
        let configuration = self.get("/v1/operator/raft/configuration").await.json();
        configuration["Servers"].as_array().unwrap().len()
    }

    /// Adds the server `b` to a leader with [`slow_promotion`].
    async fn add_non_voter(&self) -> Self {
        let other = self.add_agent(2, json!({})).await;
        until("b is a peer", async || self.raft_servers().await == 2).await;
        agent_test_cluster::until_log_rests(&self.node).await;
        other
    }
}

#[tokio::test(start_paused = true)]
async fn agent_self_returns_configuration_member_and_stats() {
    let bench = TestServer::with(json!({"node_meta": {"rack": "1"}})).await;
    let tags: BTreeMap<_, _> = (bench.node.membership().local_member().tags.iter())
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    assert_eq!(
        (&tags["role"][..], &tags["build"][..]),
        ("consul", agent_types::version::BUILD)
    );
    let mut got = bench.get("/v1/agent/self").await.json();
    let stats = got["Stats"].take();
    assert_eq!(stats["raft"], json!(bench.node.info()["raft"]));
    assert_eq!(stats["raft"]["num_peers"], "0");
    let member = json!({
        "Name": "a", "Addr": "127.0.0.1", "Port": 8301, "Tags": tags, "Status": 1,
        "ProtocolMin": 1, "ProtocolMax": 5, "ProtocolCur": 2, "DelegateMin": 2, "DelegateMax": 5, "DelegateCur": 4,
    });
    assert_eq!(
        got,
        json!({
            "Config": {
                "Datacenter": "dc1", "PrimaryDatacenter": "dc1", "NodeName": "a",
                "NodeID": "00000000-0000-0000-0000-000000000001", "Revision": "abc", "Server": true,
                "Version": "1.19.0", "BuildDate": "2026-11-23T00:00:00Z",
            },
            "DebugConfig": {"BindAddr": "127.0.0.1"},
            "Coord": {"Vec": [0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], "Error": 1.5, "Adjustment": 0.0, "Height": 1e-5},
            "Member": member,
            "Stats": null,
            "Meta": {"rack": "1", "consul-network-segment": "", "consul-version": agent_types::version::VERSION},
        })
    );

    let client = bench.add_client(2, json!({})).await;
    client.put("/v1/agent/leave", "").await.is(200, "");
    let members = bench.get("/v1/agent/members").await.json();
    assert_eq!(members[0], member);
    assert_eq!(
        (&members[1]["Name"], &members[1]["Status"]),
        (&json!("b"), &json!(3))
    );
    bench.get("/v1/agent/version").await.is(
        200,
        r#"{"SHA":"abc","BuildDate":"2026-11-23T00:00:00Z","HumanVersion":"1.19.0","FIPS":""}"#,
    );
    assert!(bench.get("/v1/agent/host").await.json()["Memory"]["total"].is_u64());
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_joined_and_leaves() {
    let bench = TestServer::new().await;
    for (number, address) in [(2, "127.0.0.2"), (3, "127.0.0.3%3A8301")] {
        let client = bench.start_other(number, json!({"server": false})).await;
        let name = &client.node.config().node_name;
        assert_eq!(bench.member_status("", name).await, None);
        bench
            .put(&format!("/v1/agent/join/{address}"), "")
            .await
            .is(200, "");
        assert_eq!(bench.member_status("", name).await, Some(ALIVE));
        client.put("/v1/agent/leave", "").await.is(200, "");
        assert_eq!(*client.node.phase().borrow(), agent_node::Phase::Left);
        assert_eq!(bench.member_status("", name).await, Some(LEFT));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_agent_is_forced_to_leave_and_pruned() {
    let bench = TestServer::new().await;
    bench.add_client(2, json!({})).await.node.shutdown().await;
    bench.until_failed("", "b").await;
    for (query, status) in [("", Some(LEFT)), ("?prune", None)] {
        bench
            .put(&format!("/v1/agent/force-leave/b{query}"), "")
            .await
            .is(200, "");
        assert_eq!(bench.member_status("", "b").await, status, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_by_put_and_post() {
    let bench = TestServer::new().await;
    bench.add_voter(2).await;
    for (method, leader) in [("PUT", "127.0.0.2:8300"), ("POST", "127.0.0.1:8300")] {
        let transferred = bench
            .send(method, "/v1/operator/raft/transfer-leader", "")
            .await;
        transferred.is(200, r#"{"Success":true}"#);
        until("the other server leads", async || {
            bench.get("/v1/status/leader").await.json() == leader
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_removed_by_address_or_id() {
    for peer in [
        "address=127.0.0.2:8300",
        "id=00000000-0000-0000-0000-000000000002",
    ] {
        let bench = TestServer::with(slow_promotion()).await;
        // The leader would add a live server again.
        bench.add_non_voter().await.node.shutdown().await;
        bench.until_failed("", "b").await;
        assert_eq!(bench.raft_servers().await, 2);
        bench
            .delete(&format!("/v1/operator/raft/peer?{peer}"))
            .await
            .is(200, "");
        assert_eq!(bench.raft_servers().await, 1, "{peer}");
    }
}

#[tokio::test(start_paused = true)]
async fn errors_use_consuls_messages() {
    let bench = TestServer::new().await;
    for (method, path, status, text) in [
        (
            "PUT",
            "/v1/agent/join/127.0.0.9",
            500,
            "1 error occurred:\n\t* Failed to join 127.0.0.9:8301: dial tcp 127.0.0.9:8301: connect: connection refused\n\n",
        ),
        ("PUT", "/v1/agent/join/", 400, "Missing address"),
        (
            "PUT",
            "/v1/agent/reload",
            500,
            "agent.json:1:2: unexpected end",
        ),
        (
            "PUT",
            "/v1/agent/join/%5B::1%5D:8301",
            500,
            "1 error occurred:\n\t* Failed to join [::1]:8301: dial tcp [::1]:8301: connect: connection refused\n\n",
        ),
        ("PUT", "/v1/agent/force-leave/", 400, "Missing node name"),
        (
            "PUT",
            "/v1/agent/force-leave/zz",
            500,
            "agent: No node found with name 'zz'",
        ),
        (
            "GET",
            "/v1/agent/monitor?loglevel=zz",
            400,
            "Unknown log level: zz",
        ),
        (
            "DELETE",
            "/v1/operator/raft/peer",
            400,
            "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
        ),
        (
            "DELETE",
            "/v1/operator/raft/peer?id=a&address=b",
            400,
            "Must specify only one of ?id or ?address",
        ),
        (
            "DELETE",
            "/v1/operator/raft/peer?address=1.1.1.1:1",
            500,
            "address \"1.1.1.1:1\" was not found in the Raft configuration",
        ),
        (
            "PUT",
            "/v1/operator/raft/transfer-leader?id=00000000-0000-0000-0000-000000000000",
            500,
            "cannot find peer",
        ),
        (
            "PUT",
            "/v1/operator/raft/transfer-leader?id=zz",
            400,
            "Invalid server id \"zz\"",
        ),
        (
            "GET",
            "/v1/agent/members?filter=x==y",
            500,
            "Failed to create boolean expression evaluator: Selector \"x\" is not valid",
        ),
    ] {
        bench.send(method, path, "").await.is(status, text);
    }
    let client = bench.start_other(2, json!({"server": false})).await;
    let refused = client.put("/v1/agent/join/127.0.0.1?wan=1", "").await;
    refused.is(500, "Must be a server to join WAN cluster");
}

#[tokio::test(start_paused = true)]
async fn the_raft_configuration_and_status_have_consuls_shape() {
    let bench = TestServer::with(slow_promotion()).await;
    bench.add_non_voter().await;
    let (servers, index) = bench.node.route().raft_configuration(true).await.unwrap();
    let [first, second] = [0, 1].map(|at| servers[at].last_index);
    assert!(index > 1 && first >= index, "{index} {servers:?}");
    bench.get("/v1/operator/raft/configuration").await.is(
        200,
        &format!(r#"{{"Servers":[{{"ID":"00000000-0000-0000-0000-000000000001","Node":"a","Address":"127.0.0.1:8300","Leader":true,"ProtocolVersion":"3","Voter":true,"LastIndex":{first}}},{{"ID":"00000000-0000-0000-0000-000000000002","Node":"b","Address":"127.0.0.2:8300","Leader":false,"ProtocolVersion":"3","Voter":false,"LastIndex":{second}}}],"Index":{index}}}"#),
    );
    bench
        .get("/v1/status/leader")
        .await
        .is(200, r#""127.0.0.1:8300""#);
}

#[tokio::test(start_paused = true)]
async fn stale_raft_configuration_needs_no_leader() {
    let bench = TestServer::new().await;
    let follower = bench.add_voter(2).await;
    follower
        .get("/v1/status/peers")
        .await
        .is(200, r#"["127.0.0.1:8300","127.0.0.2:8300"]"#);
    bench.node.shutdown().await;

    let path = "/v1/operator/raft/configuration";
    follower.get(path).await.is(500, "No cluster leader");
    let stale = follower.get(&format!("{path}?stale")).await.json();
    let names = [0, 1].map(|at| &stale["Servers"][at]["Node"]);
    assert_eq!(names, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn metrics_count_queries_by_service_and_tags() {
    let bench = TestServer::new().await;
    for path in [
        "/v1/catalog/service/web",
        "/v1/catalog/service/web?tag=b&tag=a",
        "/v1/catalog/connect/web",
        "/v1/health/service/web?tag=a",
        "/v1/health/service/api",
        "/v1/health/connect/web",
        "/v1/health/ingress/web",
    ] {
        bench.get(path).await.is(200, "[]");
    }
    bench
        .get("/v1/catalog/service/")
        .await
        .is(400, "Missing service name");
    let metrics = bench.get("/v1/agent/metrics").await.json();
    let counters = metrics["Counters"].as_array().unwrap();
    let counters: Vec<_> = counters
        .iter()
        .filter(|counter| counter["Labels"]["service"].is_string())
        .map(|counter| {
            let labels = (&counter["Labels"]["service"], &counter["Labels"]["tag"]);
            let service = labels.0.as_str().unwrap();
            let tag = labels.1.as_str();
            let name = counter["Name"].as_str().unwrap();
            let count = counter["Count"].as_u64().unwrap();
            (name, service, tag.unwrap_or_default(), count)
        })
        .collect();
    assert_eq!(
        counters,
        [
            ("consul.catalog.connect.query", "web", "", 1),
            ("consul.catalog.service.query", "web", "", 2),
            ("consul.catalog.service.query-tags", "web", "a,b", 1),
            ("consul.health.connect.query", "web", "", 1),
            ("consul.health.ingress.query", "web", "", 1),
            ("consul.health.service.query", "api", "", 1),
            ("consul.health.service.query", "web", "", 1),
            ("consul.health.service.query-tags", "web", "a", 1),
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn metrics_count_requests_by_endpoint() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/some/key", "x").await.is(200, "true");
    let metrics = bench.get("/v1/agent/metrics").await.json();
    let samples = metrics["Samples"].as_array().unwrap();
    let labels = json!({"method": "PUT", "path": "v1_kv_"});
    let found = samples.iter().find(|s| s["Labels"] == labels).unwrap();
    assert_eq!(
        (&found["Name"], &found["Count"]),
        (&json!("consul.api.http"), &json!(1))
    );
    let found = samples.iter().find(|s| s["Name"] == "consul.kvs.apply");
    assert_eq!(found.unwrap()["Count"], 1);
    let off = bench.get("/v1/agent/metrics?format=prometheus").await;
    off.is(200, "");
    assert_eq!(
        off.header("x-consul-reason"),
        "Prometheus is not enabled since its retention time is not positive"
    );
    assert_eq!(bench.node.metrics().prometheus(), None);
}

#[tokio::test(start_paused = true)]
async fn prometheus_accept_header_selects_the_prometheus_format() {
    let bench = TestServer::new().await;
    for (accept, wanted) in [
        (
            "application/openmetrics-text;version=1.0.0;q=0.6,text/plain;version=0.0.4;q=0.3,*/*;q=0.2",
            true,
        ),
        ("text/plain; version=0.0.4; charset=utf-8", true),
        ("text/plain", false),
        ("application/json, text/plain, */*", false),
    ] {
        for path in ["/v1/agent/metrics", "/v1/agent/metrics?dc=dc1"] {
            let request = format!(
                "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAccept: {accept}\r\n\r\n"
            );
            let got = bench.raw(request.as_bytes()).await;
            // Prometheus metrics are disabled in this test, so the reason header shows that the request asked for that format.
            let refused = got.header("x-consul-reason").contains("Prometheus");
            assert_eq!(refused, wanted, "{path} {accept}: {got:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn monitor_streams_until_the_shutdown() {
    let bench = TestServer::new().await;
    let mut stream = bench.connect();
    stream
        .write_all(b"GET /v1/agent/monitor?loglevel=debug&logjson HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut text = String::new();
    while !text.contains("json=true") {
        let mut buffer = [0; 1024];
        let len = stream.read(&mut buffer).await.unwrap();
        assert!(len > 0, "ended after {text}");
        text.push_str(std::str::from_utf8(&buffer[..len]).unwrap());
    }
    assert!(text.contains("level=DEBUG\n"), "{text}");
    bench.shutdown.cancel();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.unwrap();
    // The terminating chunk shows that the stream ended cleanly.
    assert_eq!(rest, "0\r\n\r\n");
    bench.served.clone().await;
}

#[tokio::test(start_paused = true)]
async fn ready_endpoint_returns_503_with_a_reason_if_there_is_no_leader() {
    let bench = TestServer::new().await;
    let follower = bench.add_voter(2).await;
    follower.get("/v1/agent/ready").await.is(200, "ready");
    bench.node.shutdown().await;
    until("b has no leader", async || {
        let got = follower.get("/v1/agent/ready").await;
        got.status == 503 && got.body.starts_with("no contact with the leader")
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn liveness_fails_when_stuck_but_not_when_leaderless() {
    let bench = TestServer::leaderless().await;
    assert_eq!(bench.get("/v1/agent/version").await.status, 200);
    // The watchdog of the daemon makes this call.
    bench
        .node
        .own_health()
        .set_not_live(Some("no progress in Raft".into()));
    let response = bench.get("/v1/agent/version").await;
    response.is(503, "no progress in Raft");
}
