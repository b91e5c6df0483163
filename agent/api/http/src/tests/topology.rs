//! Tests of the mesh topology endpoints that Consul's UI uses.

use super::*;

const TOPOLOGY: &str = "/v1/internal/ui/service-topology/";

impl TestServer {
    async fn enlist(&self, node: &str, service: Value, status: &str) {
        let id = service["Service"].as_str().unwrap().to_owned();
        let check = json!({"CheckID": id, "Name": "Works", "ServiceID": id, "Status": status});
        let body = json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check});
        let reply = self.put("/v1/catalog/register", body.to_string()).await;
        reply.is(200, "true");
    }

    async fn entry(&self, entry: Value) {
        let reply = self.put("/v1/config", entry.to_string()).await;
        reply.is(200, "true");
    }

    async fn fill_mesh(&self) {
        let proxy = |of: &str, upstreams: Value| {
            json!({
                "Kind": "connect-proxy",
                "Service": format!("{of}-proxy"),
                "Port": 1,
                "Proxy": {"DestinationServiceName": of, "Upstreams": upstreams},
            })
        };
        let db = json!([{"DestinationName": "db", "LocalBindPort": 2}]);
        self.enlist("one", json!({"Service": "web"}), "passing")
            .await;
        self.enlist("one", proxy("web", db), "passing").await;
        self.enlist("two", json!({"Service": "db", "Tags": ["t"]}), "critical")
            .await;
        self.enlist("two", proxy("db", json!([])), "warning").await;
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_topology_requests_are_refused() {
    let bench = TestServer::new().await;
    for (path, text) in [
        ("service-topology/?kind=", "Missing service name"),
        ("service-topology/web", "Missing service kind"),
        (
            "service-topology/web?kind=mesh-gateway",
            "Unsupported service kind \"mesh-gateway\"",
        ),
        ("gateway-services-nodes/", "Missing gateway name"),
        ("gateway-intentions/", "Missing gateway name"),
    ] {
        let reply = bench.get(&format!("/v1/internal/ui/{path}")).await;
        reply.is(400, text);
    }
    for path in ["gateway-services-nodes/x", "gateway-intentions/x"] {
        let reply = bench.get(&format!("/v1/internal/ui/{path}")).await;
        reply.is(200, "[]");
    }
    let nothing = json!({
        "Protocol": "tcp",
        "TransparentProxy": false,
        "Upstreams": [],
        "Downstreams": [],
        "FilteredByACLs": false,
    });
    let reply = bench.get(&format!("{TOPOLOGY}web?kind=")).await;
    assert_eq!(reply.json(), nothing);
    let reply = bench.get(&format!("{TOPOLOGY}web?kind")).await;
    assert_eq!(reply.json(), nothing);
}

#[tokio::test(start_paused = true)]
async fn topology_endpoint_lists_upstreams_and_downstreams_with_their_intentions() {
    let bench = TestServer::new().await;
    bench.fill_mesh().await;
    let intention = json!({"SourceName": "web", "DestinationName": "db", "Action": "deny"});
    let reply = bench
        .send("POST", "/v1/connect/intentions", intention.to_string())
        .await;
    assert_eq!(reply.status, 200);
    let web = bench.get(&format!("{TOPOLOGY}web?kind=")).await.json();
    assert_eq!(
        web["Upstreams"],
        json!([{
            "Name": "db",
            "Datacenter": "dc1",
            "Tags": ["t"],
            "Nodes": ["two"],
            "ExternalSources": null,
            "InstanceCount": 1,
            // The counts include the checks of the service's proxy.
            "ChecksPassing": 0,
            "ChecksWarning": 1,
            "ChecksCritical": 1,
            "GatewayConfig": {},
            "TransparentProxy": false,
            "ConnectNative": false,
            "Source": "proxy-registration",
            "Intention": {
                "DefaultAllow": true,
                "Allowed": false,
                "HasPermissions": false,
                "ExternalSource": "",
                "HasExact": true,
            },
        }])
    );
    assert_eq!(web["Downstreams"], json!([]));
    let db = bench.get(&format!("{TOPOLOGY}DB?kind=")).await.json();
    assert_eq!(db["Downstreams"][0]["Name"], "web");
    assert_eq!(db["Downstreams"][0]["Intention"]["Allowed"], false);
    assert_eq!(db["Upstreams"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn topology_lists_an_upstream_defined_only_by_a_resolver_without_nodes() {
    let bench = TestServer::new().await;
    bench.fill_mesh().await;
    let upstreams = json!([{"DestinationName": "store", "LocalBindPort": 2}]);
    let proxy = json!({
        "Kind": "connect-proxy",
        "Service": "web-proxy",
        "Port": 1,
        "Proxy": {"DestinationServiceName": "web", "Upstreams": upstreams},
    });
    bench.enlist("one", proxy, "passing").await;
    let resolver =
        json!({"Kind": "service-resolver", "Name": "store", "Redirect": {"Service": "db"}});
    bench.entry(resolver).await;
    let web = bench.get(&format!("{TOPOLOGY}web?kind=")).await.json();
    let store = &web["Upstreams"][0];
    assert_eq!(store["Source"], "routing-config");
    assert_eq!(
        (&store["Name"], &store["Datacenter"], &store["Nodes"]),
        (&json!("store"), &json!("dc1"), &Value::Null)
    );
    let db = bench.get(&format!("{TOPOLOGY}db?kind=")).await.json();
    assert_eq!(db["Downstreams"][0]["Name"], "web");
}

#[tokio::test(start_paused = true)]
async fn services_of_an_ingress_gateway_are_listed_with_their_dns_addresses() {
    let bench = TestServer::new().await;
    bench.fill_mesh().await;
    let entry = json!({
        "Kind": "ingress-gateway",
        "Name": "door",
        "Listeners": [
            {"Port": 80, "Protocol": "tcp", "Services": [{"Name": "web"}]},
            {"Port": 81, "Protocol": "tcp", "Services": [{"Name": "web"}]},
            {"Port": 82, "Protocol": "tcp", "Services": [{"Name": "absent"}]},
        ],
    });
    bench.entry(entry).await;
    let path = "/v1/internal/ui/gateway-services-nodes/door";
    let behind = bench.get(path).await.json();
    assert_eq!(behind.as_array().unwrap().len(), 2);
    let absent = &behind[0];
    let web = &behind[1];
    assert_eq!(
        (&absent["Name"], &absent["Nodes"]),
        (&json!("absent"), &Value::Null)
    );
    assert_eq!(
        web["GatewayConfig"],
        json!({"Addresses": ["web.ingress.dc1.consul:80", "web.ingress.dc1.consul:81"]})
    );
    // The instance counts once, although it is exposed on two ports.
    assert_eq!(
        (&web["InstanceCount"], &web["ChecksPassing"]),
        (&json!(1), &json!(1))
    );
    // The gateway has a topology even though it has no instances.
    let door = format!("{TOPOLOGY}door?kind=ingress-gateway");
    let door = bench.get(&door).await.json();
    assert_eq!(
        (&door["Protocol"], &door["Upstreams"][0]["Name"]),
        (&json!("tcp"), &json!("web"))
    );
    let terminating =
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "db"}]});
    bench.entry(terminating).await;
    let behind = bench
        .get("/v1/internal/ui/gateway-services-nodes/out")
        .await;
    assert_eq!(behind.json()[0]["GatewayConfig"], json!({}));
}

#[tokio::test(start_paused = true)]
async fn gateway_intentions_endpoint_lists_each_matching_intention_once() {
    let bench = TestServer::new().await;
    bench.fill_mesh().await;
    let gateway = json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "db"}, {"Name": "web"}]});
    bench.entry(gateway).await;
    for (source, destination) in [("web", "db"), ("*", "web"), ("x", "*"), ("x", "other")] {
        let path =
            format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
        let body = json!({"Action": "allow"}).to_string();
        bench.put(&path, body).await.is(200, "true");
    }
    let found = bench
        .get("/v1/internal/ui/gateway-intentions/out")
        .await
        .json();
    let found = found.as_array().unwrap().iter();
    let ends: Vec<_> = found
        .map(|intention| {
            (
                intention["SourceName"].as_str().unwrap(),
                intention["DestinationName"].as_str().unwrap(),
            )
        })
        .collect();
    assert_eq!(ends, [("web", "db"), ("*", "web"), ("x", "*")]);
}

#[tokio::test(start_paused = true)]
async fn blocking_topology_query_returns_when_an_intention_changes() {
    let bench = TestServer::new().await;
    bench.fill_mesh().await;
    let path = format!("{TOPOLOGY}web?kind=");
    let index = bench.get(&path).await.index();
    let waiting = format!("{path}&index={index}&wait=10m");
    let (reply, ()) = tokio::join!(bench.get(&waiting), async {
        bench.until_a_query_waits().await;
        let sources = json!([{"Name": "web", "Action": "deny"}]);
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
        bench.entry(entry).await;
    });
    assert!(reply.index() > index, "{reply:?}");
    assert_eq!(reply.json()["Upstreams"][0]["Intention"]["Allowed"], false);
}
