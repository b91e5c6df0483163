use super::*;

const WEB: &str = r#"{"Node":"n","Address":"10.0.0.1","ID":"00000000-0000-0000-0000-000000000007","NodeMeta":{"Rack":"1"},
    "Service":{"Service":"web","ID":"web1","Tags":["v1","primary"],"Port":80,"Meta":{"Ver":"2"}},
    "Checks":[{"Name":"node check","Status":"passing"},{"CheckID":"c1","ServiceID":"web1","Status":"warning"}]}"#;

#[tokio::test(start_paused = true)]
async fn registered_services_are_returned_in_consuls_json_format() {
    let bench = TestServer::with_empty_catalog().await;
    bench.put("/v1/catalog/register", WEB).await.is(200, "true");
    let index = bench.last_index();
    let node = r#"{"ID":"00000000-0000-0000-0000-000000000007","Node":"n","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":null,"Meta":{"Rack":"1"},"CreateIndex":$INDEX,"ModifyIndex":$INDEX}"#;
    let service = r#"{"ID":"web1","Service":"web","Tags":["v1","primary"],"Address":"","Meta":{"Ver":"2"},"Port":80,"Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"Proxy":{"Mode":"","MeshGateway":{},"Expose":{}},"Connect":{},"PeerName":"","CreateIndex":$INDEX,"ModifyIndex":$INDEX}"#;
    let check = r#"{"Node":"n","CheckID":"c1","Name":"","Status":"warning","Notes":"","Output":"","ServiceID":"web1","ServiceName":"web","ServiceTags":["v1","primary"],"Type":"","Interval":"","Timeout":"","ExposedPort":0,"Definition":{},"CreateIndex":$INDEX,"ModifyIndex":$INDEX}"#;
    let node_check = r#"{"Node":"n","CheckID":"node check","Name":"node check","Status":"passing","Notes":"","Output":"","ServiceID":"","ServiceName":"","ServiceTags":[],"Type":"","Interval":"","Timeout":"","ExposedPort":0,"Definition":{},"CreateIndex":$INDEX,"ModifyIndex":$INDEX}"#;
    for (path, expected) in [
        ("catalog/nodes", format!("[{node}]")),
        ("catalog/nodes?node-meta=Rack:1", format!("[{node}]")),
        ("catalog/nodes?node-meta=Rack:2", "[]".into()),
        ("catalog/services", r#"{"web":["primary","v1"]}"#.into()),
        ("catalog/services?node-meta=Rack:2", "{}".into()),
        ("catalog/node/N", format!(r#"{{"Node":{node},"Services":{{"web1":{service}}}}}"#)),
        ("catalog/node-services/n", format!(r#"{{"Node":{node},"Services":[{service}]}}"#)),
        (
            "catalog/service/web?tag=V1&tag=primary",
            r#"[{"ID":"00000000-0000-0000-0000-000000000007","Node":"n","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":null,"NodeMeta":{"Rack":"1"},"ServiceKind":"","ServiceID":"web1","ServiceName":"web","ServiceTags":["v1","primary"],"ServiceAddress":"","ServiceWeights":{"Passing":1,"Warning":1},"ServiceMeta":{"Ver":"2"},"ServicePort":80,"ServiceSocketPath":"","ServiceEnableTagOverride":false,"ServiceProxy":{"Mode":"","MeshGateway":{},"Expose":{}},"ServiceConnect":{},"ServiceLocality":null,"CreateIndex":$INDEX,"ModifyIndex":$INDEX}]"#.into(),
        ),
        ("catalog/service/web?tag=other", "[]".into()),
        ("catalog/service/web?node-meta=Rack:2", "[]".into()),
        ("health/node/n", format!("[{check},{node_check}]")),
        ("health/checks/web", format!("[{check}]")),
        ("health/state/any", format!("[{check},{node_check}]")),
        ("health/state/warning", format!("[{check}]")),
        ("health/state/zz", "[]".into()),
        (
            "health/service/web",
            format!(r#"[{{"Node":{node},"Service":{service},"Checks":[{node_check},{check}]}}]"#),
        ),
        ("health/service/web?passing", "[]".into()),
        ("health/service/web?node-meta=Rack:2", "[]".into()),
    ] {
        let got = bench.get(&format!("/v1/{path}")).await;
        assert_eq!(got.body, expected.replace("$INDEX", &index.to_string()), "{path}");
        assert_eq!((got.status, got.index()), (200, index), "{path}");
        assert_eq!(got.header("x-consul-effective-consistency"), "leader", "{path}");
    }
    bench
        .get("/v1/catalog/datacenters")
        .await
        .is(200, r#"["dc1"]"#);
    let stale = bench.get("/v1/catalog/services?stale&cached").await;
    assert_eq!(stale.header("x-consul-effective-consistency"), "stale");
    assert_eq!(stale.header("x-cache"), "HIT");
    let consistent = bench.get("/v1/catalog/nodes?consistent").await;
    assert_eq!(
        consistent.header("x-consul-effective-consistency"),
        "consistent"
    );
}

#[tokio::test(start_paused = true)]
async fn unknown_nodes_and_services_return_the_same_empty_responses_as_in_consul() {
    let bench = TestServer::with_empty_catalog().await;
    for (path, body) in [
        ("catalog/nodes", "[]"),
        ("catalog/services", "{}"),
        ("catalog/node/x", "null"),
        (
            "catalog/node-services/x",
            r#"{"Node":null,"Services":null}"#,
        ),
        ("catalog/service/x", "[]"),
        ("health/node/x", "[]"),
        ("health/checks/x", "[]"),
        ("health/service/x", "[]"),
    ] {
        let got = bench.get(&format!("/v1/{path}")).await;
        got.is(200, body);
        assert!((1..=bench.last_index()).contains(&got.index()), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn deregistering_removes_the_service_the_check_or_the_node() {
    let bench = TestServer::with_empty_catalog().await;
    bench.put("/v1/catalog/register", WEB).await.is(200, "true");
    let deregister = "/v1/catalog/deregister";
    bench
        .put(deregister, r#"{"Node":"n","CheckID":"node check"}"#)
        .await
        .is(200, "true");
    assert_eq!(
        bench
            .get("/v1/health/node/n")
            .await
            .json()
            .as_array()
            .unwrap()
            .len(),
        1
    );
    bench
        .put(deregister, r#"{"node":"n","serviceid":"web1"}"#)
        .await
        .is(200, "true");
    bench.get("/v1/catalog/services").await.is(200, "{}");
    bench
        .put(deregister, r#"{"Node":"n"}"#)
        .await
        .is(200, "true");
    bench.get("/v1/catalog/nodes").await.is(200, "[]");

    // A node name that a registration would refuse can still be deregistered.
    let register = agent_state::Register {
        node: agent_state::Node {
            node: "n\n".into(),
            address: "127.0.0.1".into(),
            ..Default::default()
        },
        skip_node_update: false,
        services: Vec::new(),
        checks: Vec::new(),
    };
    bench.apply(Command::Register(Box::new(register))).await;
    assert_eq!(
        bench.get("/v1/catalog/nodes").await.json()[0]["Node"],
        "n\n"
    );
    bench
        .put(deregister, r#"{"Node":"n\n"}"#)
        .await
        .is(200, "true");
    bench.get("/v1/catalog/nodes").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn bad_requests_are_refused_with_consuls_messages() {
    let bench = TestServer::with_empty_catalog().await;
    let register = "/v1/catalog/register";
    let deregister = "/v1/catalog/deregister";
    for (path, body, status, text) in [
        (register, "", 400, "Request decode failed: EOF"),
        (register, "{", 400, "Request decode failed: unexpected EOF"),
        (register, "{}", 500, "Must provide node"),
        (
            register,
            r#"{"Node":"n"}"#,
            500,
            "Must provide address if SkipNodeUpdate is not set",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","Service":{"ID":"x"}}"#,
            500,
            "Must provide service name with ID",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","ID":"zz"}"#,
            400,
            "Invalid node ID \"zz\"",
        ),
        (
            register,
            r#"{"Node":"n\n","Address":"a"}"#,
            400,
            "Invalid node name \"n\\n\": remove newlines, tabs and other characters that are not printable",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","Service":{"Service":"a\tb"}}"#,
            400,
            "Invalid service name \"a\\tb\": remove newlines, tabs and other characters that are not printable",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","Check":{"Name":"c","Status":"zz"}}"#,
            500,
            "Invalid check status: 'zz'",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","Check":{}}"#,
            500,
            "Must provide check name or ID",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","Check":{"Name":"c","Node":"m"}}"#,
            500,
            "check node \"m\" does not match node \"n\"",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","Check":{"Name":"c","ServiceID":"zz"}}"#,
            500,
            "Missing service registration",
        ),
        (
            register,
            r#"{"Node":"n","Address":"a","Datacenter":"dc2"}"#,
            500,
            "No path to datacenter",
        ),
        (deregister, "{}", 500, "Must provide node"),
        (
            deregister,
            r#"{"Node":"n","Datacenter":"dc2"}"#,
            500,
            "No path to datacenter",
        ),
    ] {
        bench.put(path, body).await.is(status, text);
    }
    for (path, status, text) in [
        ("catalog/service/", 400, "Missing service name"),
        ("catalog/node/", 400, "Missing node name"),
        ("catalog/node-services/", 400, "Missing node name"),
        ("health/service/", 400, "Missing service name"),
        ("health/checks/", 400, "Missing service name"),
        ("health/node/", 400, "Missing node name"),
        ("health/state/", 400, "Missing check state"),
        (
            "catalog/nodes?stale&consistent",
            400,
            "Cannot specify ?stale with ?consistent, conflicting semantics.",
        ),
    ] {
        bench.get(&format!("/v1/{path}")).await.is(status, text);
    }
    bench.get("/v1/catalog/nodes").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn skip_node_update_needs_no_address() {
    let bench = TestServer::new().await;
    bench.register("n").await;
    let body = r#"{"Node":"n","SkipNodeUpdate":true,"Service":{"Service":"web"}}"#;
    bench
        .put("/v1/catalog/register", body)
        .await
        .is(200, "true");
    let found = bench.get("/v1/catalog/service/web").await.json();
    assert_eq!(
        (&found[0]["Address"], &found[0]["ServiceID"]),
        (&json!("127.0.0.1"), &json!("web"))
    );
}

#[tokio::test(start_paused = true)]
async fn out_of_range_weights_are_replaced_by_the_default() {
    let bench = TestServer::new().await;
    for (given, stored) in [([5, 0], [5, 0]), ([0, 3], [1, 1]), ([1, 65_536], [1, 1])] {
        let weights =
            |[passing, warning]: [u32; 2]| json!({"Passing": passing, "Warning": warning});
        let service = json!({"Service": "web", "Weights": weights(given)});
        let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
        let path = "/v1/catalog/register";
        bench.put(path, body.to_string()).await.is(200, "true");
        let found = bench.get("/v1/catalog/service/web").await.json();
        assert_eq!(found[0]["ServiceWeights"], weights(stored), "{given:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn filters_select_results() {
    let bench = TestServer::new().await;
    bench.put("/v1/catalog/register", WEB).await.is(200, "true");
    let other = r#"{"Node":"m","Address":"10.0.0.2","Service":{"Service":"web","ID":"web2","Tags":["v2"],"Port":81}}"#;
    bench
        .put("/v1/catalog/register", other)
        .await
        .is(200, "true");
    let proxy = r#"{"Node":"m","Address":"10.0.0.2","Service":{"Service":"web-proxy","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"Web"}}}"#;
    bench
        .put("/v1/catalog/register", proxy)
        .await
        .is(200, "true");
    for (path, filter, found) in [
        ("catalog/nodes", "Meta.Rack == `1`", 1),
        ("catalog/nodes", "Node matches `^[mn]$`", 2),
        ("catalog/service/web", "v2 in ServiceTags", 1),
        ("catalog/service/web", "ServicePort != 80 and Node == n", 0),
        (
            "catalog/services",
            "ServiceKind is empty and ServicePort == 81",
            1,
        ),
        ("health/service/web", "Checks.Status == warning", 1),
        (
            "health/service/web",
            "Node.Node == m or Service.ID == web1",
            2,
        ),
        ("health/node/n", "Status != passing", 1),
        ("health/state/any", "ServiceName == web", 1),
        ("health/checks/web", "Status == critical", 0),
        ("health/connect/web", "Service.Kind == `connect-proxy`", 1),
        ("catalog/connect/WEB", "ServiceKind is not empty", 1),
        ("agent/members", "Name == a", 1),
    ] {
        let encoded: String = filter.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let got = bench.get(&format!("/v1/{path}?filter={encoded}")).await;
        let shown = got.json();
        let count = shown
            .as_array()
            .map(Vec::len)
            .or_else(|| shown.as_object().map(|names| names.len()));
        assert_eq!(count, Some(found), "{path} {filter}: {shown}");
    }
    let node = bench
        .get("/v1/catalog/node/m?filter=Service==web")
        .await
        .json();
    assert!(node["Services"].get("web2").is_some() && node["Services"].get("web-proxy").is_none());
    let services = bench
        .get("/v1/catalog/node-services/m?filter=Port==1")
        .await
        .json();
    assert_eq!(services["Services"].as_array().map(Vec::len), Some(1));
    for path in [
        "catalog/nodes",
        "health/service/web",
        "agent/services",
        "agent/checks",
    ] {
        let got = bench.get(&format!("/v1/{path}?filter=Zz")).await;
        assert_eq!(got.status, 500);
        let prefix =
            "Failed to create boolean expression evaluator: 1:3 (2): no match found, expected: ";
        assert!(got.body.starts_with(prefix), "{}", got.body);
    }
    let got = bench.get("/v1/catalog/nodes?filter=Zz==a").await;
    got.is(
        500,
        "Failed to create boolean expression evaluator: Selector \"Zz\" is not valid",
    );
}

#[tokio::test(start_paused = true)]
async fn checks_are_filtered_by_node_meta() {
    let bench = TestServer::new().await;
    bench.put("/v1/catalog/register", WEB).await.is(200, "true");
    for (path, found) in [
        ("health/state/any?node-meta=Rack:1", 2),
        ("health/state/warning?node-meta=Rack:1", 1),
        ("health/state/any?node-meta=Rack:2", 0),
        ("health/checks/WEB?node-meta=Rack:1", 1),
        ("health/checks/web?node-meta=Rack:2", 0),
        ("catalog/gateway-services/x", 0),
        ("health/ingress/web", 0),
    ] {
        let got = bench.get(&format!("/v1/{path}")).await;
        assert_eq!(got.json().as_array().map(Vec::len), Some(found), "{path}");
        assert!(got.index() > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_mesh_queries_wake_only_for_mesh_changes() {
    let bench = TestServer::new().await;
    let register = |name: &str, more: &str| {
        format!(r#"{{"Node":"n","Address":"10.0.0.1","Service":{{"Service":"{name}"{more}}}}}"#)
    };
    let proxy = |port: u16| {
        let more = format!(
            r#","Kind":"connect-proxy","Port":{port},"Proxy":{{"DestinationServiceName":"web"}}"#
        );
        register("web-proxy", &more)
    };
    bench
        .put("/v1/catalog/register", proxy(1))
        .await
        .is(200, "true");
    let index = bench.get("/v1/health/connect/web").await.index();
    let path = format!("/v1/health/connect/web?index={index}&wait=10m");
    let waiting = bench.get(&path);
    let change = async {
        // Registering the service itself does not change the index of its mesh instances.
        bench.until_a_query_waits().await;
        for (body, is_in_mesh) in [
            (register("web", ""), false),
            (register("db", ""), false),
            (proxy(2), true),
        ] {
            bench
                .put("/v1/catalog/register", body)
                .await
                .is(200, "true");
            let now = bench.get("/v1/health/connect/web").await;
            assert_eq!(
                now.index(),
                if is_in_mesh {
                    bench.last_index()
                } else {
                    index
                }
            );
        }
    };
    let (woken, ()) = tokio::join!(waiting, change);
    assert_eq!(woken.json()[0]["Service"]["Port"], 2);
    assert_eq!(woken.index(), bench.last_index());
}

#[tokio::test(start_paused = true)]
async fn missing_check_type_is_derived_from_the_check_definition() {
    let bench = TestServer::new().await;
    let body = json!({"Node": "n", "Address": "10.0.0.1", "Checks": [
        {"CheckID": "a", "Definition": {"HTTP": "", "TCP": "10.0.0.1:80", "Interval": "5s"}},
        {"CheckID": "b", "Type": "mine", "Definition": {"TCP": "10.0.0.1:80"}},
        {"CheckID": "c"},
    ]});
    let got = bench.put("/v1/catalog/register", body.to_string()).await;
    got.is(200, "true");
    let checks = bench.get("/v1/health/node/n").await.json();
    let checks = checks.as_array().unwrap();
    let types: Vec<_> = checks.iter().map(|check| &check["Type"]).collect();
    assert_eq!(types, ["tcp", "mine", ""]);
}

#[tokio::test(start_paused = true)]
async fn registration_rejects_values_that_typed_clients_cannot_decode() {
    let bench = TestServer::new().await;
    let register = async |what: &str, fields: Value| {
        let body = json!({"Node": "n", "Address": "10.0.0.1", what: fields});
        bench.put("/v1/catalog/register", body.to_string()).await
    };
    for (definition, reason) in [
        (
            json!({"Interval": "5"}),
            "Interval: time: missing unit in duration \"5\": units are h, m, s, ms, us and ns",
        ),
        (
            json!({"header": "Accept: text/plain"}),
            "Header: expected an object with lists of strings, found a string",
        ),
    ] {
        let got = register("Check", json!({"CheckID": "c", "Definition": definition})).await;
        got.is(400, &format!("Request decode failed: Definition.{reason}"));
    }
    let service = json!({"Service": "web", "Proxy": {"Upstreams": "db"}});
    let got = register("Service", service).await;
    let reason = "Upstreams: expected a list of objects, found a string";
    got.is(400, &format!("Request decode failed: {reason}"));
    // A definition from a client that sends every field.
    let definition = json!({"http": "http://a/", "Header": null, "Interval": 5_000_000_000_u64, "Timeout": "0s",
        "DeregisterCriticalServiceAfter": "", "TLSSkipVerify": false, "TCP": "", "IntervalDuration": "5s", "Body": "0s"});
    let got = register("Check", json!({"CheckID": "c", "Definition": definition})).await;
    got.is(200, "true");
    let shown = bench.get("/v1/health/node/n").await.json();
    assert_eq!(
        shown[0]["Definition"],
        json!({"HTTP": "http://a/", "Interval": "5s", "Body": "0s"})
    );
}

#[tokio::test(start_paused = true)]
async fn service_locality_is_shown_in_catalog_and_health() {
    let bench = TestServer::new().await;
    let locality = json!({"Region": "r1", "Zone": "z1"});
    let body = json!({"Node": "n", "Address": "10.0.0.1",
        "Service": {"Service": "web", "Locality": locality}});
    let got = bench.put("/v1/catalog/register", body.to_string()).await;
    got.is(200, "true");
    let shown = bench.get("/v1/catalog/service/web").await.json();
    assert_eq!(shown[0]["ServiceLocality"], locality);
    assert_eq!(shown[0]["ServiceConnect"], json!({}));
    let shown = bench.get("/v1/health/service/web").await.json();
    assert_eq!(shown[0]["Service"]["Locality"], locality);
}

#[tokio::test(start_paused = true)]
async fn named_ports_are_shown_in_every_service_response() {
    let bench = TestServer::new().await;
    let ports = json!([{"Name": "http", "Port": 8080, "Default": true}, {"Name": "metrics", "Port": 9090, "Default": false}]);
    let service = json!({"Service": "web", "ID": "web", "Ports": ports});
    let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
    let got = bench.put("/v1/catalog/register", body.to_string()).await;
    got.is(200, "true");
    // Older clients know only the single port.
    let shown = bench.get("/v1/catalog/service/web").await.json();
    assert_eq!(shown[0]["ServicePorts"], ports);
    assert_eq!(shown[0]["ServicePort"], 8080);
    assert_eq!(shown[0]["ServiceConnect"], json!({}));
    let shown = bench.get("/v1/health/service/web").await.json();
    let in_health = &shown[0]["Service"];
    let shown = bench.get("/v1/catalog/node/n").await.json();
    let on_node = &shown["Services"]["web"];
    let read = json!([{"Service": {"Verb": "get", "Node": "n", "Service": {"ID": "web"}}}]);
    let shown = bench.put("/v1/txn", read.to_string()).await.json();
    let in_txn = &shown["Results"][0]["Service"];
    for shown in [in_health, on_node, in_txn] {
        assert_eq!((&shown["Ports"], &shown["Port"]), (&ports, &json!(8080)));
    }
    // A service from a response can be registered again unchanged.
    let write = json!([{"Service": {"Verb": "set", "Node": "n", "Service": in_txn}}]);
    let again = bench.put("/v1/txn", write.to_string()).await.json();
    assert_eq!(again["Results"][0]["Service"]["Ports"], ports, "{again}");
    // As in Consul, `ServicePorts` cannot be used in filters.
    let filtered = bench
        .get("/v1/catalog/service/web?filter=ServicePorts==1")
        .await;
    let refusal =
        "Failed to create boolean expression evaluator: Selector \"ServicePorts\" is not valid";
    filtered.is(500, refusal);

    let service = json!({"Service": "web", "Ports": [{"Name": "http", "Port": 8080}]});
    let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
    let got = bench.put("/v1/catalog/register", body.to_string()).await;
    got.is(400, "one of the Ports must be marked as Default");
}

#[tokio::test(start_paused = true)]
async fn session_check_keeps_its_session_name() {
    let bench = TestServer::new().await;
    let definition = json!({"SessionName": "monitor"});
    let body = json!({"Node": "n", "Address": "10.0.0.1",
        "Check": {"CheckID": "alive", "Definition": definition}});
    let got = bench.put("/v1/catalog/register", body.to_string()).await;
    got.is(200, "true");
    let shown = bench.get("/v1/health/node/n").await.json();
    assert_eq!(shown[0]["Type"], "session");
    assert_eq!(shown[0]["Definition"], definition);
}

#[tokio::test(start_paused = true)]
async fn a_deregistration_by_service_name_does_not_remove_the_node() {
    let bench = TestServer::with_empty_catalog().await;
    bench.put("/v1/catalog/register", WEB).await.is(200, "true");
    let body = r#"{"Node":"n","ServiceName":"web"}"#;
    assert_eq!(bench.put("/v1/catalog/deregister", body).await.status, 400);
    assert_eq!(bench.get("/v1/catalog/nodes").await.json()[0]["Node"], "n");
}

#[tokio::test(start_paused = true)]
async fn null_tags_and_meta_become_empty_strings_and_extension_arguments_keep_their_case() {
    let bench = TestServer::new().await;
    let proxy = json!({"EnvoyExtensions": [{"Name": "builtin/lua", "Arguments": {"Script": "x"}}]});
    let service = json!({"Service": "s", "Tags": [null], "Meta": {"a": null}, "Proxy": proxy});
    let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service}).to_string();
    bench
        .put("/v1/catalog/register", body)
        .await
        .is(200, "true");
    let shown = &bench.get("/v1/catalog/node/n").await.json()["Services"]["s"];
    assert_eq!(shown["Tags"][0], "");
    assert_eq!(shown["Meta"]["a"], "");
    assert_eq!(shown["Proxy"]["EnvoyExtensions"], proxy["EnvoyExtensions"]);
}

#[tokio::test(start_paused = true)]
async fn node_deregistration_is_refused_if_other_fields_do_not_match() {
    let bench = TestServer::with_empty_catalog().await;
    for (field, value, status, nodes_left) in [
        ("Name", "web", 400, 1),
        ("ID", "web1", 400, 1),
        ("ID", "00000000-0000-0000-0000-000000000008", 400, 1),
        ("PeerName", "other", 400, 1),
        ("Name", "N", 200, 0),
        ("ID", "00000000-0000-0000-0000-000000000007", 200, 0),
        ("PeerName", "", 200, 0),
    ] {
        bench.put("/v1/catalog/register", WEB).await.is(200, "true");
        let body = json!({"Node": "n", field: value}).to_string();
        let reply = bench.put("/v1/catalog/deregister", body).await;
        let nodes = bench.get("/v1/catalog/nodes").await.json();
        let found = (reply.status, nodes.as_array().unwrap().len());
        assert_eq!(found, (status, nodes_left), "{field} {value}");
    }
}

#[tokio::test(start_paused = true)]
async fn deregistration_with_a_misspelt_service_field_is_refused_among_many_unknown_fields() {
    let bench = TestServer::with_empty_catalog().await;
    bench.put("/v1/catalog/register", WEB).await.is(200, "true");
    let unknown: String = (0..20).map(|n| format!(r#""a{n}": 1, "#)).collect();
    let body = format!(r#"{{"Node": "n", {unknown}"Service_Name": "web"}}"#);
    let reply = bench.put("/v1/catalog/deregister", body).await;
    assert_eq!(reply.status, 400);
    let nodes = bench.get("/v1/catalog/nodes").await.json();
    assert_eq!(nodes.as_array().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn empty_and_missing_tagged_addresses_are_returned_as_they_were_registered() {
    let bench = TestServer::new().await;
    for given in ["{}", "null"] {
        let node = format!(
            r#"{{"Node":"n","Address":"10.0.0.1","TaggedAddresses":{given},"Service":{{"Service":"web"}}}}"#
        );
        bench.send("PUT", "/v1/catalog/register", node).await;
        for path in ["nodes", "service/web"] {
            let path = format!("/v1/catalog/{path}?filter=TaggedAddresses+is+empty");
            let body = bench.get(&path).await.body;
            assert!(
                body.contains(&format!(r#""TaggedAddresses":{given}"#)),
                "{path}: {body}"
            );
        }
    }
}
