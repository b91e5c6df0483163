//! The endpoints of the web interface show exactly what a token may read.

use serde_json::{Value, json};

use super::{AclServer, MANAGEMENT_TOKEN};

/// Registers a proxy of `web` with the upstream `db`, which is also behind a terminating gateway.
fn connect_web_to_db(server: &AclServer) {
    let http = server.http();
    let put = |path: &str, body: &Value| {
        let reply = http.put(
            &format!("{path}?token={MANAGEMENT_TOKEN}"),
            body.to_string(),
        );
        let reply = reply.expect("an answer");
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    };

    let upstreams = json!([{"DestinationName": "db", "LocalBindPort": 1}]);
    let proxy = json!({"DestinationServiceName": "web", "Upstreams": upstreams});
    for service in [
        json!({"Service": "db"}),
        json!({"Service": "web-proxy", "Kind": "connect-proxy", "Port": 2, "Proxy": proxy}),
    ] {
        let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
        put("/v1/catalog/register", &body);
    }

    let gateway =
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "db"}]});
    put("/v1/config", &gateway);
    let sources = json!([{"Name": "web", "Action": "allow"}]);
    put(
        "/v1/config",
        &json!({"Kind": "service-intentions", "Name": "db", "Sources": sources}),
    );
}

#[test]
fn the_topology_shows_only_services_that_the_token_may_read() {
    let server = AclServer::new();
    let http = server.http();
    connect_web_to_db(&server);
    let read = |kind: &str, name: &str| format!("{kind} \"{name}\" {{ policy = \"read\" }}");
    let starts = format!(
        "{} {} {}",
        read("node", "n"),
        read("service", "web"),
        read("service", "out")
    );
    // Read permission for a service includes its intentions.
    let both = format!("{starts} {}", read("service", "db"));

    for (name, rules, shown) in [("starts", starts, 0), ("both", both, 1)] {
        let token = server.token(name, &rules).secret;
        let get = |path: &str| {
            let reply = http.get(&format!("/v1/internal/ui/{path}token={token}"));
            let reply = reply.expect("an answer");
            assert_eq!(reply.status, 200, "{name}: {path}: {}", reply.text());
            reply
        };
        let topology = get("service-topology/web?kind=&");
        let filtered = topology
            .header("x-consul-results-filtered-by-acls")
            .is_some();
        let topology = topology.json();
        assert_eq!(topology["FilteredByACLs"], shown == 0, "{name}: {topology}");
        assert_eq!(filtered, shown == 0, "{name}");
        let counts = [
            &topology["Upstreams"],
            &get("gateway-services-nodes/out?").json(),
            &get("gateway-intentions/out?").json(),
        ]
        .map(|list| list.as_array().map(Vec::len));
        assert_eq!(counts, [Some(shown); 3], "{name}");
    }

    // The answer contains the default policy, which is `deny` here.
    let path = format!("/v1/internal/ui/service-topology/web?kind=&token={MANAGEMENT_TOKEN}");
    let topology = http.get(&path).expect("an answer").json();
    let intention = &topology["Upstreams"][0]["Intention"];
    assert_eq!(
        (&intention["DefaultAllow"], &intention["Allowed"]),
        (&json!(false), &json!(true))
    );
}

#[test]
fn ui_endpoints_show_only_what_the_token_may_read() {
    let server = AclServer::new();
    server.add_data();
    let nodes = "node_prefix \"\" { policy = \"read\" }";
    let web = "service \"web\" { policy = \"read\" }";
    for (name, rules, wanted) in [
        (
            "neither",
            "key \"a\" { policy = \"read\" }".to_owned(),
            None,
        ),
        ("services", web.to_owned(), None),
        ("nodes", nodes.to_owned(), Some((vec![], false))),
        ("both", format!("{nodes} {web}"), Some((vec!["web"], true))),
    ] {
        let token = server.token(name, &rules).secret;
        let get = |path: &str| {
            let reply = server.http().get(&format!("{path}?token={token}"));
            reply.expect("an answer")
        };
        tests::eventually("the service is in the catalog", || {
            let path = format!("/v1/catalog/service/web?token={MANAGEMENT_TOKEN}");
            let found = server.http().get(&path).expect("an answer");
            (found.text() != "[]").then_some(()).ok_or(found.text())
        });

        let all = get("/v1/internal/ui/nodes").json();
        let alone = get("/v1/internal/ui/node/A");
        let summed = get("/v1/internal/ui/services").json();
        let Some((services, sees_check)) = wanted else {
            assert_eq!((&all, &summed), (&json!([]), &json!([])), "{name}");
            assert_eq!(alone.status, 404, "{name}: {}", alone.text());
            continue;
        };

        assert_eq!(all[0], alone.json(), "{name}");
        let names = |rows: &Value, key: &str| -> Vec<String> {
            let rows = rows.as_array().expect("a list").iter();
            rows.map(|row| row[key].as_str().expect("a name").to_owned())
                .collect()
        };
        assert_eq!(names(&all[0]["Services"], "Service"), services, "{name}");
        assert_eq!(names(&summed, "Name"), services, "{name}");
        let checked = names(&all[0]["Checks"], "ServiceName");
        assert_eq!(checked.contains(&"web".to_owned()), sees_check, "{name}");
        assert!(checked.contains(&String::new()), "{name}: the node's own");
    }
}
