//! `/v1/connect/intentions`.

use super::*;

const PATH: &str = "/v1/connect/intentions";

fn intention(source: &str, destination: &str, action: &str) -> String {
    json!({"SourceName": source, "DestinationName": destination, "SourceType": "consul", "Action": action,
           "Meta": {"owner": "me"}})
    .to_string()
}

#[tokio::test(start_paused = true)]
async fn intention_is_created_read_updated_and_deleted_by_id() {
    let bench = TestServer::new().await;
    let made = bench
        .send("POST", PATH, intention("web", "db", "allow"))
        .await
        .json();
    let path = format!("{PATH}/{}", made["ID"].as_str().unwrap());
    let stored = bench.get(&path).await.json();
    for (field, value) in [
        ("ID", made["ID"].clone()),
        ("SourceNS", json!("default")),
        ("SourceName", json!("web")),
        ("DestinationName", json!("db")),
        ("SourceType", json!("consul")),
        ("Action", json!("allow")),
        ("Meta", json!({"owner": "me"})),
        ("Precedence", json!(9)),
    ] {
        assert_eq!(stored[field], value, "{field}");
    }
    assert!(stored["CreatedAt"].is_string(), "{stored}");
    let again = bench
        .send("POST", PATH, intention("web", "db", "deny"))
        .await;
    again.is(500, "Duplicate intention found: web => db");
    let put = bench.put(&path, intention("web", "db", "deny")).await;
    assert_eq!(put.json(), made);
    assert_eq!(bench.get(&path).await.json()["Action"], "deny");
    let moved = bench.put(&path, intention("web", "cache", "deny")).await;
    moved.is(
        500,
        "Cannot modify Destination partition/namespace/name for an intention once it exists.",
    );
    let renamed = bench.put(&path, intention("api", "db", "deny")).await;
    assert_eq!(renamed.json(), made);
    let list = bench.get(PATH).await.json();
    assert_eq!(list[0]["SourceName"], "api");
    assert_eq!(list[0]["CreatedAt"], stored["CreatedAt"]);
    assert_eq!(list.as_array().unwrap().len(), 1);
    // The intention is stored as a source in a config entry.
    let entry = bench.get("/v1/config/service-intentions/db").await.json();
    assert_eq!(entry["Sources"][0]["LegacyID"], made["ID"]);
    bench.delete(&path).await.is(200, "true");
    bench.get(&path).await.is(404, "Intention not found");
    assert_eq!(
        bench.get("/v1/config/service-intentions/db").await.status,
        404
    );
}

#[tokio::test(start_paused = true)]
async fn intention_is_written_read_and_deleted_by_source_and_destination() {
    let bench = TestServer::new().await;
    let path = format!("{PATH}/exact?source=web&destination=db");
    bench.get(&path).await.is(404, "Intention not found");
    bench
        .put(&path, r#"{"Action": "allow"}"#)
        .await
        .is(200, "true");
    bench
        .put(&path, r#"{"Action": "deny"}"#)
        .await
        .is(200, "true");
    let stored = bench.get(&path).await.json();
    assert_eq!(
        (&stored["Action"], &stored["ID"]),
        (&json!("deny"), &Value::Null)
    );
    let list = bench.get(PATH).await;
    assert_eq!(list.json(), json!([stored]));
    let held = bench
        .get(&format!("{PATH}?filter=Action%20==%20allow"))
        .await;
    held.is(200, "[]");
    bench.delete(&path).await.is(200, "true");
    bench.delete(&path).await.is(200, "true");
    bench.get(PATH).await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn names_may_have_the_default_partition_and_namespace() {
    let bench = TestServer::new().await;
    let path = |before: &str| format!("{PATH}/exact?source={before}web&destination={before}db");
    bench
        .put(&path("default/default/"), r#"{"Action": "allow"}"#)
        .await
        .is(200, "true");
    for before in ["", "default/", "default/default/", "/default/", "//", "/"] {
        assert_eq!(bench.get(&path(before)).await.status, 200, "{before:?}");
    }
    for before in [
        "other/",
        "default/other/",
        "other/default/",
        "/default/default/",
    ] {
        assert_eq!(bench.get(&path(before)).await.status, 400, "{before:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_intention_that_was_read_can_be_sent_back() {
    let bench = TestServer::new().await;
    let entry = json!({"Kind": "service-intentions", "Name": "db", "Meta": {"Owner": "me"},
        "Sources": [{"Name": "web", "Action": "allow"}]});
    bench
        .put("/v1/config", entry.to_string())
        .await
        .is(200, "true");
    let path = format!("{PATH}/exact?source=web&destination=db");
    let mut stored = bench.get(&path).await.json();
    assert_eq!(stored["Meta"]["Owner"], "me");
    bench.put(&path, stored.to_string()).await.is(200, "true");
    assert_eq!(bench.get(&path).await.json()["Meta"], stored["Meta"]);
    stored["Meta"]["Owner"] = json!("you");
    assert_eq!(bench.put(&path, stored.to_string()).await.status, 500);
}

#[tokio::test(start_paused = true)]
async fn most_specific_intention_takes_precedence() {
    let bench = TestServer::new().await;
    for (source, destination, action) in [
        ("*", "*", "deny"),
        ("web", "*", "allow"),
        ("*", "db", "deny"),
        ("web", "db", "allow"),
    ] {
        let path = format!("{PATH}/exact?source={source}&destination={destination}");
        bench
            .put(&path, json!({"Action": action}).to_string())
            .await
            .is(200, "true");
    }
    let allowed = |source: &'static str, destination: &'static str| {
        let bench = &bench;
        async move {
            let path = format!("{PATH}/check?source={source}&destination={destination}");
            bench.get(&path).await.json()["Allowed"].as_bool().unwrap()
        }
    };
    assert!(allowed("web", "db").await && allowed("web", "cache").await);
    assert!(!allowed("api", "db").await && !allowed("api", "cache").await);
    let found = bench
        .get(&format!("{PATH}/match?by=destination&name=db&name=x"))
        .await;
    let consistency = "x-consul-effective-consistency";
    assert_eq!(found.header(consistency), "leader");
    assert_eq!(bench.get(PATH).await.header(consistency), "");
    let found = found.json();
    let ranks = |name: &str| {
        let all = found[name].as_array().unwrap().iter();
        all.map(|intention| intention["Precedence"].as_i64().unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!((ranks("db"), ranks("x")), (vec![9, 8, 6, 5], vec![6, 5]));
}

#[tokio::test(start_paused = true)]
async fn bad_requests_are_refused() {
    let bench = TestServer::new().await;
    bench
        .get(&format!("{PATH}/match"))
        .await
        .is(400, "required query parameter 'by' not set");
    bench.get(&format!("{PATH}/match?by=x&name=y")).await.is(
        400,
        "'by' parameter must be one of 'source' or 'destination'",
    );
    bench
        .get(&format!("{PATH}/check?source=a"))
        .await
        .is(400, "required query parameter 'destination' not set");
    bench
        .get(&format!("{PATH}/zz"))
        .await
        .is(400, "Invalid intention id \"zz\": not a UUID");
    let refused = bench
        .send("POST", PATH, intention("web", "db", "maybe"))
        .await;
    refused.is(
        500,
        "1 error occurred:\n\t* Action must be set to 'allow' or 'deny'\n\n",
    );
    assert_eq!(bench.send("POST", PATH, "{").await.status, 400);
    assert_eq!(
        bench.put(PATH, "").await.header("allow"),
        "OPTIONS,GET,POST"
    );
    assert_eq!(
        bench
            .put(&format!("{PATH}/check"), "")
            .await
            .header("allow"),
        "OPTIONS,GET"
    );
    bench.get(PATH).await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn peer_source_is_distinct_from_the_local_service_of_the_same_name() {
    let bench = TestServer::new().await;
    let sources = json!([{"Name": "web", "Peer": "east", "Action": "allow"}, {"Name": "web", "Action": "allow"}]);
    let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
    bench.put("/v1/config", entry.to_string()).await;
    let path = format!("{PATH}/exact?source=web&destination=db");
    bench.put(&path, r#"{"Action": "deny"}"#).await;
    assert_eq!(bench.get(&path).await.json()["Action"], "deny");
    bench.delete(&path).await;
    assert_eq!(bench.get(PATH).await.json()[0]["SourcePeer"], "east");
    let path = format!("{PATH}/match?by=source&name=web");
    assert_eq!(bench.get(&path).await.json()["web"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn intention_match_accepts_a_name_with_the_default_namespace_prefix() {
    let bench = TestServer::new().await;
    bench
        .send("POST", PATH, intention("web", "db", "deny"))
        .await;
    let path = format!("{PATH}/match?by=destination&name=default/db");
    assert_eq!(
        bench.get(&path).await.json()["default/db"][0]["Action"],
        "deny"
    );
}
