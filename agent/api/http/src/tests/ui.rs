//! Tests of the endpoints that Consul's web UI uses.

use super::autopilot::stable_since;
use super::*;
use agent_leader::autopilot::ServerHealth;
use agent_state::{HistoryEntry, HistoryEvent};
use agent_types::version::AGENT_VERSION;

impl TestServer {
    async fn add(&self, node: &str, service: Value, status: &str) {
        let id = service["Service"].as_str().unwrap().to_owned();
        let body = json!({
            "Node": node,
            "Address": format!("10.0.0.{}", node.len()),
            "Service": service,
            "Checks": [
                {"CheckID": "alive", "Name": "Alive", "Status": "passing"},
                {"CheckID": id, "Name": "Works", "ServiceID": id, "Status": status},
            ],
        });
        let reply = self.put("/v1/catalog/register", body.to_string()).await;
        reply.is(200, "true");
    }

    async fn fill(&self) {
        let web =
            json!({"Service": "web", "Tags": ["b", "a"], "Meta": {"external-source": "nomad"}});
        self.add("one", web.clone(), "passing").await;
        self.add("three", web, "critical").await;
        let proxy = |mode: &str| {
            json!({
                "Kind": "connect-proxy",
                "Service": "web-proxy",
                "Port": 1,
                "Proxy": {"DestinationServiceName": "web", "Mode": mode},
            })
        };
        self.add("one", proxy("transparent"), "warning").await;
        self.add("three", proxy("transparent"), "passing").await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_are_shown_with_services_and_checks() {
    let bench = TestServer::with_empty_catalog().await;
    bench.get("/v1/internal/ui/nodes").await.is(200, "[]");
    bench.fill().await;
    let reply = bench.get("/v1/internal/ui/nodes").await;
    let nodes = reply.json();
    let named: Vec<_> = nodes
        .as_array()
        .unwrap()
        .iter()
        .map(|n| &n["Node"])
        .collect();
    assert_eq!(named, ["one", "three"]);
    let first = &nodes[0];
    assert_eq!(
        (&first["ID"], &first["Address"]),
        (&json!(""), &json!("10.0.0.3"))
    );
    assert_eq!(first["Services"][0]["ID"], "web");
    assert_eq!(first["Services"][1]["Kind"], "connect-proxy");
    let checks = first["Checks"].as_array().unwrap();
    let checks: Vec<_> = checks.iter().map(|check| &check["CheckID"]).collect();
    assert_eq!(checks, ["alive", "web", "web-proxy"]);
    // The single-node endpoint returns the same data, and ignores the name's case.
    let alone = bench.get("/v1/internal/ui/node/ONE").await;
    assert_eq!(alone.json(), *first);
    bench.get("/v1/internal/ui/node/two").await.is(404, "");
    bench
        .get("/v1/internal/ui/node/")
        .await
        .is(400, "Missing node name");
    let chosen = bench.get("/v1/internal/ui/nodes?filter=Node==three").await;
    assert_eq!(chosen.json().as_array().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn versions_come_from_node_meta_or_else_gossip() {
    let bench = TestServer::with_empty_catalog().await;
    for (node, address, meta) in [
        ("known", "127.0.0.1", json!({"rack": "1"})),
        ("says", "127.0.0.1", json!({"consul-version": "9"})),
        ("unknown", "10.0.0.1", json!({})),
    ] {
        let body = json!({"Node": node, "Address": address, "NodeMeta": meta});
        let reply = bench.put("/v1/catalog/register", body.to_string()).await;
        reply.is(200, "true");
    }
    let nodes = bench.get("/v1/internal/ui/nodes").await.json();
    let metas: Vec<_> = nodes
        .as_array()
        .unwrap()
        .iter()
        .map(|n| &n["Meta"])
        .collect();
    assert_eq!(
        metas[0],
        &json!({"rack": "1", "consul-version": agent_types::version::VERSION})
    );
    assert_eq!(metas[1], &json!({"consul-version": "9"}));
    assert_eq!(metas[2], &json!({}));
}

#[tokio::test(start_paused = true)]
async fn ui_service_list_has_tags_nodes_and_check_counts_for_each_service() {
    let bench = TestServer::with_empty_catalog().await;
    bench.get("/v1/internal/ui/services").await.is(200, "[]");
    bench.fill().await;
    let services = bench.get("/v1/internal/ui/services").await.json();
    assert_eq!(
        services[0],
        json!({
            "Name": "web",
            "Datacenter": "dc1",
            "Tags": ["a", "b"],
            "Nodes": ["one", "three"],
            "ExternalSources": ["nomad"],
            "InstanceCount": 2,
            // Each node check counts once, and the proxies' checks count too.
            "ChecksPassing": 4,
            "ChecksWarning": 1,
            "ChecksCritical": 1,
            "GatewayConfig": {},
            "TransparentProxy": true,
            "ConnectNative": false,
            "ConnectedWithProxy": true,
            "ConnectedWithGateway": false,
        })
    );
    let proxy = &services[1];
    assert_eq!(
        (&proxy["Name"], &proxy["Kind"]),
        (&json!("web-proxy"), &json!("connect-proxy"))
    );
    assert_eq!(
        (&proxy["Tags"], &proxy["ExternalSources"]),
        (&Value::Null, &Value::Null)
    );
    assert_eq!(services.as_array().unwrap().len(), 2);
    // A single non-transparent proxy makes the service non-transparent.
    let plain = json!({
        "Kind": "connect-proxy",
        "Service": "web-proxy",
        "Port": 1,
        "Proxy": {"DestinationServiceName": "web"},
    });
    bench.add("three", plain, "passing").await;
    let services = bench.get("/v1/internal/ui/services").await.json();
    assert_eq!(services[0]["TransparentProxy"], false);
    // A filter applies to instances.
    let path = "/v1/internal/ui/services?filter=Node.Node==one";
    let services = bench.get(path).await.json();
    assert_eq!(services[0]["InstanceCount"], 1);
    assert_eq!(services[0]["ChecksCritical"], 0);
}

#[tokio::test(start_paused = true)]
async fn ui_service_list_with_health_parameter_counts_all_instances_by_status() {
    let bench = TestServer::with_empty_catalog().await;
    bench.fill().await;
    let counts = |passing: usize, warning: usize, critical: usize, maintenance: usize| json!({"Passing": passing, "Warning": warning, "Critical": critical, "Maintenance": maintenance});
    let path = "/v1/internal/ui/services?health";
    let all = bench.get(path).await.json();
    // The warning comes from the sidecar proxy.
    assert_eq!(all[0]["Instances"], counts(0, 1, 1, 0));
    let filtered = format!("{path}&filter=Node.Node==one+and+Service.Service==web");
    assert_eq!(bench.get(&filtered).await.json(), json!([all[0]]));

    // A sidecar proxy affects only its own instance.
    for id in ["db-1", "db-2"] {
        let body =
            json!({"Node": "four", "Address": "10.0.0.4", "Service": {"Service": "db", "ID": id}});
        bench.put("/v1/catalog/register", body.to_string()).await;
    }
    let proxy = json!({"DestinationServiceName": "db", "DestinationServiceID": "db-2"});
    let proxy = json!({"Kind": "connect-proxy", "Service": "db-proxy", "Port": 1, "Proxy": proxy});
    bench.add("four", proxy, "critical").await;
    let db = async || bench.get(path).await.json()[0]["Instances"].clone();
    assert_eq!(db().await, counts(1, 0, 1, 0));
    let check =
        json!({"CheckID": "_node_maintenance", "Name": "Maintenance", "Status": "critical"});
    let body = json!({"Node": "four", "Address": "10.0.0.4", "Check": check});
    bench.put("/v1/catalog/register", body.to_string()).await;
    assert_eq!(db().await, counts(0, 0, 2, 2));
}

#[tokio::test(start_paused = true)]
async fn syntax_errors_have_line_and_column() {
    let bench = TestServer::new().await;
    let check = async |format: &str, text: &[u8]| {
        let path = format!("/v1/internal/ui/syntax/a/b?format={format}");
        bench.send("POST", &path, text).await
    };
    for (format, text, place) in [
        ("hcl", "", None),
        ("hcl", "\u{feff}a \"b\" { c = [1] }", None),
        ("hcl", "a = 1\nb = text", Some((2, 5))),
        ("yaml", "", None),
        ("yaml", "a: &x {a: a}\nb: [a, a, {a: *x}]\n---\na: 1", None),
        ("yaml", "a: {b: 1}\nc: 2\na: 3", Some((3, 1))),
        ("yaml", "a: 1\nb: *unknown", Some((2, 4))),
    ] {
        let error = check(format, text.as_bytes()).await.json();
        let found = error["Line"].as_u64().zip(error["Column"].as_u64());
        assert_eq!(found, place, "{text}: {error}");
    }
    let deep = check("yaml", "[".repeat(10_000).as_bytes()).await.json();
    assert_eq!(deep["Line"], 1);
    let unknown = check("toml", b"").await;
    unknown.is(400, "Set ?format= to hcl or yaml");
    let binary = check("hcl", &[255]).await;
    binary.is(400, "The value is not UTF-8 text");
}

#[tokio::test(start_paused = true)]
async fn ui_service_list_shows_the_number_of_services_linked_to_a_gateway() {
    let bench = TestServer::new().await;
    bench.fill().await;
    let entry = json!({
        "Kind": "terminating-gateway",
        "Name": "door",
        "Services": [{"Name": "web"}, {"Name": "absent"}],
    });
    bench
        .put("/v1/config", entry.to_string())
        .await
        .is(200, "true");
    let of = |services: &Value, name: &str| {
        let services = services.as_array().unwrap();
        services
            .iter()
            .find(|service| service["Name"] == name)
            .cloned()
            .unwrap()
    };
    let before = bench.get("/v1/internal/ui/services").await.json();
    assert_eq!(of(&before, "web")["ConnectedWithGateway"], false);
    let door = json!({"Kind": "terminating-gateway", "Service": "door", "Port": 2});
    bench.add("one", door, "passing").await;
    let after = bench.get("/v1/internal/ui/services").await.json();
    assert_eq!(of(&after, "web")["ConnectedWithGateway"], true);
    assert_eq!(
        of(&after, "door")["GatewayConfig"],
        json!({"AssociatedServiceCount": 2})
    );
}

#[tokio::test(start_paused = true)]
async fn catalog_overview_counts_nodes_and_services_by_their_worst_check_status() {
    let bench = TestServer::with_empty_catalog().await;
    let path = "/v1/internal/ui/catalog-overview";
    let nothing = json!({"Nodes": null, "Services": null, "Checks": null});
    assert_eq!(bench.get(path).await.json(), nothing);
    bench.fill().await;
    let counts = |total: usize, passing: usize, warning: usize, critical: usize| json!({"Total": total, "Passing": passing, "Warning": warning, "Critical": critical});
    let named = |name: &str, mut counts: Value| {
        counts["Name"] = json!(name);
        counts
    };
    assert_eq!(
        bench.get(path).await.json(),
        json!({
            "Nodes": [counts(2, 2, 0, 0)],
            "Services": [
                named("web", counts(2, 1, 0, 1)),
                named("web-proxy", counts(2, 1, 1, 0)),
            ],
            "Checks": [
                named("Alive", counts(2, 2, 0, 0)),
                named("Works", counts(4, 2, 1, 1)),
            ],
        })
    );
}

#[tokio::test(start_paused = true)]
async fn blocking_queries_see_changes_of_nodes_services_and_checks() {
    let bench = TestServer::new().await;
    bench.fill().await;

    let web = json!({"Service": "web"});
    for status in ["warning", "passing"] {
        let at = bench.get("/v1/internal/ui/nodes").await.index();
        let path = format!("/v1/internal/ui/node/one?index={at}&wait=10m");
        let (reply, ()) = tokio::join!(bench.get(&path), async {
            bench.until_a_query_waits().await;
            bench.add("one", web.clone(), status).await;
        });
        assert!(reply.index() > at, "{reply:?}");
        assert_eq!(reply.json()["Checks"][1]["Status"], status);
    }
}

#[tokio::test(start_paused = true)]
async fn cluster_overview_shows_problems_and_history_even_without_a_leader() {
    let bench = TestServer::new().await;
    let follower = bench.add_voter(2).await;

    bench
        .apply(Command::History(Box::new(HistoryEntry {
            unix_ms: 1_604_670_704_500,
            event: HistoryEvent::FormedAlone,
            raft_id: 3,
            node: "a".into(),
            text: "a formed the cluster with -bootstrap".into(),
            evidence: "voters: a".into(),
            index: 0,
        })))
        .await;
    bench
        .apply(Command::History(Box::new(HistoryEntry {
            unix_ms: 1_604_670_705_250,
            event: HistoryEvent::Voter,
            raft_id: 3,
            node: "a".into(),
            text: "a stopped gracefully".into(),
            // Logs and snapshots contain this form.
            evidence: "process 17 stopped 0.7.0".into(),
            index: 0,
        })))
        .await;
    let [leader, slow] = bench.make_unhealthy(&follower).await;
    let path = "/v1/internal/ui/cluster";
    let mut shown = bench.get(path).await.json();
    let formed = json!({
        "At": "2020-11-06T13:51:44Z",
        "Event": "formed",
        "Node": "a",
        "Text": "a formed the cluster with -bootstrap",
        "Evidence": "voters: a",
    });
    // The leader's own entries come first.
    let last = |entries: &Value| entries.as_array().unwrap().last().unwrap().clone();
    assert_eq!(last(&shown["History"].take()), formed);
    let timeline = shown["Timeline"].take();
    let [bootstrapped, last_event] = timeline.as_array().unwrap().last_chunk().unwrap();
    assert_eq!(bootstrapped["Event"], "bootstrapped");
    let stopped = json!({
        "UnixMilliseconds": 1_604_670_705_250_u64,
        "Event": "stopped",
        "Node": "a",
        "RaftID": "3",
        "Release": "0.7.0",
        "Text": "a stopped gracefully",
        "Evidence": "",
    });
    assert_eq!(*last_event, stopped);
    let server = |health: &ServerHealth, n: u8, name: &str, status: &str, contact: &str| {
        json!({
            "Name": name,
            "ID": Uuid::from_u128(n.into()),
            "Address": format!("127.0.0.{n}:8300"),
            "Version": "1.19.0",
            "Release": AGENT_VERSION,
            "Status": status,
            "Healthy": n == 1,
            "LastContact": contact,
            "LastTerm": health.last_term,
            "LastIndex": health.last_index,
            "StableSince": stable_since(health),
            "Bootstrap": n == 1,
        })
    };
    let contact = format!("{}ms", slow.last_contact.unwrap().as_millis());
    let servers = [
        server(&leader, 1, "a", "leader", "0s"),
        server(&slow, 2, "b", "voter", &contact),
    ];
    assert_eq!(shown["Servers"].take(), json!(servers));
    let problems = shown["Problems"].take();
    // One healthy voter out of two is not a quorum.
    assert_eq!(problems[0]["Severity"], "critical");
    assert_eq!(problems[1]["Severity"], "warning");
    let what = problems[1]["What"].as_str().unwrap();
    assert!(what.starts_with("Server b is not healthy"), "{what}");
    assert!(problems[1]["Remedy"].is_string());
    assert_eq!(shown["Catalog"].take()["Nodes"]["Total"], 2);
    assert!(shown["State"].take()["Bytes"].is_u64());
    assert_eq!(shown["Access"].take()["ACLs"], "disabled");
    let certificates = shown["Certificates"].take();
    assert_eq!(
        certificates[0]["Name"],
        "Root certificate of the service mesh (Consul CA Primary Cert)"
    );
    let rest = json!({
        "ClusterID": bench.store().await.cluster_id(),
        "Datacenter": "dc1",
        "Node": "a",
        "PID": 1,
        "Release": AGENT_VERSION,
        "Catalog": null,
        "State": null,
        "Access": null,
        "Survivor": null,
        "Leader": "a",
        "Voters": 2,
        "LiveVoters": 2,
        "Quorum": 2,
        "FailureTolerance": 0,
        "Servers": null,
        "Problems": null,
        "Certificates": null,
        "History": null,
        "Timeline": null,
        "Restarting": [],
    });
    assert_eq!(shown, rest);

    follower.node.shutdown().await;
    until("the quorum is lost", async || {
        bench.get(path).await.json()["Leader"] == ""
    })
    .await;
    let reply = bench.get(path).await;
    assert_eq!(reply.status, 200);
    let shown = reply.json();
    assert_eq!(shown["Leader"], "");
    assert_eq!(last(&shown["History"]), formed);
    assert_eq!(shown["Problems"][0]["Severity"], "critical");
    let server = &shown["Servers"][0];
    assert_eq!(
        (&server["Name"], &server["Status"], &server["StableSince"]),
        (&json!("a"), &json!("voter"), &json!(""))
    );
}

#[tokio::test(start_paused = true)]
async fn imported_and_exported_services_of_peers_are_empty_lists() {
    let bench = TestServer::new().await;
    for path in [
        "/v1/imported-services",
        "/v1/internal/ui/exported-services?peer=p",
    ] {
        bench.get(path).await.is(200, "[]");
    }
}

#[tokio::test(start_paused = true)]
async fn proxies_without_a_mode_inherit_it_from_config_entries() {
    let bench = TestServer::new().await;
    for (name, mode) in [("api", "direct"), ("db", ""), ("web", "")] {
        let proxy = json!({
            "Kind": "connect-proxy",
            "Service": format!("{name}-proxy"),
            "Port": 1,
            "Proxy": {"DestinationServiceName": name, "Mode": mode},
        });
        bench.add("one", proxy, "passing").await;
    }
    for entry in [
        json!({"Kind": "proxy-defaults", "Name": "global", "Mode": "transparent"}),
        json!({"Kind": "service-defaults", "Name": "DB", "Mode": "direct"}),
    ] {
        bench
            .put("/v1/config", entry.to_string())
            .await
            .is(200, "true");
    }
    let services = bench.get("/v1/internal/ui/services").await.json();
    let services = services.as_array().unwrap().iter();
    let transparent = services.filter(|service| service["TransparentProxy"] == true);
    let names: Vec<_> = transparent.map(|service| &service["Name"]).collect();
    assert_eq!(names, ["web"]);
}
