//! `/v1/config`.

use super::*;

const SPLITTER: &str =
    r#"{"kind": "service-splitter", "name": "web", "splits": [{"weight": 100}]}"#;

/// Starts a server on which every service uses the HTTP protocol, which splitters require.
async fn speaking_http() -> TestServer {
    let bench = TestServer::new().await;
    let entry = r#"{"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}"#;
    bench.put("/v1/config", entry).await.is(200, "true");
    bench
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_written_read_listed_and_removed() {
    let bench = speaking_http().await;
    bench.put("/v1/config", SPLITTER).await.is(200, "true");
    let entry = bench.get("/v1/config/service-splitter/web").await;
    let index = entry.index();
    assert_eq!(
        entry.json(),
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}],
               "CreateIndex": index, "ModifyIndex": index})
    );
    // Writing the same entry again does not change the index.
    bench.put("/v1/config", SPLITTER).await.is(200, "true");
    assert_eq!(
        bench.get("/v1/config/service-splitter/web").await.index(),
        index
    );
    bench
        .put(
            "/v1/config",
            r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#,
        )
        .await
        .is(200, "true");
    let list = bench.get("/v1/config/service-splitter").await;
    assert_eq!(list.json(), json!([entry.json()]));
    assert_eq!(
        bench
            .get("/v1/config/")
            .await
            .json()
            .as_array()
            .unwrap()
            .len(),
        3
    );
    let filtered = bench
        .get("/v1/config/service-defaults?filter=Protocol%20==%20tcp")
        .await;
    filtered.is(200, "[]");
    bench
        .delete("/v1/config/service-splitter/web")
        .await
        .is(200, "{}");
    bench
        .delete("/v1/config/service-splitter/web")
        .await
        .is(200, "{}");
    let gone = bench.get("/v1/config/service-splitter/web").await;
    gone.is(
        404,
        "Config entry not found for \"service-splitter\" / \"web\"",
    );
    assert!(gone.index() > index);
    bench.get("/v1/config/service-splitter").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn empty_fields_are_shown_where_consul_shows_them() {
    let bench = TestServer::new().await;
    let gateway = json!({"Kind": "ingress-gateway", "Name": "in",
        "Listeners": [{"Port": 80, "Services": [{"Name": "web"}]}],
        "Defaults": {"MaxConnections": 5}});
    bench
        .put("/v1/config", gateway.to_string())
        .await
        .is(200, "true");
    let shown = bench.get("/v1/config/ingress-gateway/in").await.json();
    assert_eq!(
        shown["Defaults"],
        json!({"MaxConnections": 5, "MaxPendingRequests": 0, "MaxConcurrentRequests": 0})
    );
    assert_eq!(
        shown["Listeners"][0]["Services"][0],
        json!({"Name": "web", "Hosts": null})
    );
    // Writing back the response changes nothing.
    bench
        .put("/v1/config", shown.to_string())
        .await
        .is(200, "true");
    let again = bench.get("/v1/config/ingress-gateway").await.json();
    assert_eq!(again, json!([shown]));
}

#[tokio::test(start_paused = true)]
async fn writes_and_deletes_support_cas() {
    let bench = speaking_http().await;
    bench
        .put("/v1/config?cas=7", SPLITTER)
        .await
        .is(200, "false");
    bench
        .put("/v1/config?cas=0", SPLITTER)
        .await
        .is(200, "true");
    bench
        .put("/v1/config?cas=0", SPLITTER)
        .await
        .is(200, "false");
    let index = bench.get("/v1/config/service-splitter/web").await.index();
    let other = SPLITTER.replace("100}", "100, \"service\": \"b\"}");
    bench
        .put(&format!("/v1/config?cas={index}"), other)
        .await
        .is(200, "true");
    let path = "/v1/config/service-splitter/web";
    bench
        .delete(&format!("{path}?cas={index}"))
        .await
        .is(200, "false");
    let index = bench.get(path).await.index();
    bench
        .delete(&format!("{path}?cas={index}"))
        .await
        .is(200, "true");
}

#[tokio::test(start_paused = true)]
async fn a_change_wakes_blocking_queries() {
    let bench = speaking_http().await;
    let index = bench.get("/v1/config/service-splitter").await.index();
    let path = format!("/v1/config/service-splitter?index={index}&wait=10m");
    let (woken, _) = tokio::join!(bench.get(&path), bench.put("/v1/config", SPLITTER));
    assert_eq!(woken.json()[0]["Name"], "web");
}

#[tokio::test(start_paused = true)]
async fn bad_requests_are_refused_with_consuls_messages() {
    let bench = TestServer::new().await;
    bench
        .put("/v1/config", "{")
        .await
        .is(400, "Request decoding failed: unexpected EOF");
    bench
        .put("/v1/config", "[]")
        .await
        .is(400, "Request decoding failed: the entry is not an object");
    bench.put("/v1/config", r#"{"Kind": "zz"}"#).await.is(
        400,
        "Request decoding failed: invalid config entry kind: zz",
    );
    bench
        .put(
            "/v1/config",
            r#"{"Kind": "service-splitter", "Name": "web"}"#,
        )
        .await
        .is(500, "no splits configured");
    bench
        .put("/v1/config?cas=x", SPLITTER)
        .await
        .is(500, "strconv.ParseUint: parsing \"x\": invalid syntax");
    bench
        .get("/v1/config/zz")
        .await
        .is(500, "invalid config entry kind: zz");
    bench
        .get("/v1/config/zz/x")
        .await
        .is(500, "invalid config entry kind: zz");
    bench
        .delete("/v1/config/zz/x")
        .await
        .is(400, "invalid config entry kind: zz");
    bench
        .delete("/v1/config/service-splitter")
        .await
        .is(404, "Must provide both a kind and name to delete");
    assert_eq!(bench.get("/v1/config").await.header("allow"), "OPTIONS,PUT");
    assert_eq!(
        bench
            .put("/v1/config/service-splitter", "")
            .await
            .header("allow"),
        "OPTIONS,GET,DELETE"
    );
    bench.get("/v1/config/service-splitter").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn config_entries_are_part_of_a_snapshot() {
    let bench = speaking_http().await;
    bench.put("/v1/config", SPLITTER).await.is(200, "true");
    let store = bench.store().await;
    assert!(Store::decode(&store.encode()).unwrap() == store);
    let query = Query::Entries {
        kind: String::new(),
    };
    let agent_state::Answer::Entries(saved) = store.query(&query) else {
        panic!("no entries")
    };
    let mut saved: Value = saved.iter().map(|entry| entry.show()).collect();
    // Only the API adds this field.
    saved[0]["AccessLogs"] = json!({});
    let listed = bench.get("/v1/config/").await;
    assert_eq!(saved.as_array().unwrap().len(), 2);
    assert_eq!(
        (saved, store.index_of(&query)),
        (listed.json(), listed.index())
    );
}

#[tokio::test(start_paused = true)]
async fn route_status_is_derived_from_other_entries_and_never_stored() {
    let bench = speaking_http().await;
    let route = json!({"Kind": "http-route", "Name": "r", "Parents": [{"Name": "edge"}], "Rules": [{"Services": [{"Name": "web"}]}]});
    let written = bench.put("/v1/config", route.to_string()).await;
    assert_eq!(written.header("x-consul-config-warning"), "");
    let reason = |route: &Value| route["Status"]["Conditions"][1]["Reason"].clone();
    let first = bench.get("/v1/config/http-route/r").await;
    assert_eq!(reason(&first.json()), "GatewayNotFound");

    let gateway = json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [{"Name": "l", "Port": 80, "Protocol": "http"}]});
    let path = format!("/v1/config/http-route/r?index={}&wait=10m", first.index());
    let (woken, _) = tokio::join!(
        bench.get(&path),
        bench.put("/v1/config", gateway.to_string())
    );
    assert_eq!(reason(&woken.json()), "Bound");

    let index = first.json()["ModifyIndex"].clone();
    let path = format!("/v1/config?cas={index}");
    bench
        .put(&path, woken.json().to_string())
        .await
        .is(200, "true");
    let listed = bench.get("/v1/config/http-route").await.json();
    assert_eq!(listed, json!([woken.json()]));
    assert_eq!(listed[0]["ModifyIndex"], index);
    // The list of all entries, which other datacenters replicate, has no status.
    let all = bench.get("/v1/config/?filter=Name%20==%20r").await.json();
    assert_eq!(all[0]["Status"], json!({"Conditions": null}));
}

#[tokio::test(start_paused = true)]
async fn unapplied_fields_are_listed_in_a_bounded_warning_header() {
    let bench = TestServer::new().await;
    let extensions = vec![json!({"Name": "builtin/lua"}); 100];
    let entry = json!({"Kind": "service-defaults", "Name": "web", "EnvoyExtensions": extensions});
    let written = bench.put("/v1/config", entry.to_string()).await;
    written.is(200, "true");
    let warning = written.header("x-consul-config-warning");
    assert!(
        warning.starts_with("EnvoyExtensions[0] is skipped"),
        "{warning}"
    );
    assert!(
        warning.ends_with("; 92 more fields are not applied"),
        "{warning}"
    );
}

#[tokio::test(start_paused = true)]
async fn rate_limited_client_can_write_intentions_but_not_service_defaults() {
    let bench = TestServer::new().await;
    let clients = json!([{"Address": "127.0.0.1", "Rate": 0}]);
    let limit = json!({"Kind": "rate-limit", "Name": "global", "Config": {"Clients": clients}});
    bench
        .put("/v1/config", limit.to_string())
        .await
        .is(200, "true");
    settle().await;
    for (body, status) in [
        (r#"{"Kind":"service-defaults","Name":"a"}"#, 429),
        (
            r#"{"Kind":"service-intentions","Name":"a","Sources":[{"Name":"b","Action":"deny"}]}"#,
            200,
        ),
    ] {
        assert_eq!(bench.put("/v1/config", body).await.status, status);
    }
}
