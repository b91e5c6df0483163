//! Names of keys with a leading or a double slash.

use serde_json::json;

use super::TestServer;

async fn with_keys(keys: &[&str]) -> TestServer {
    let bench = TestServer::new().await;
    for key in keys {
        let path = format!("/v1/kv/{key}?exact");
        bench.put(&path, *key).await.is(200, "true");
    }
    bench
}

async fn assert_keys(bench: &TestServer, wanted: &[&str]) {
    assert_eq!(bench.get("/v1/kv/?keys").await.json(), json!(wanted));
}

async fn transact(bench: &TestServer, verb: &str, key: &str) -> u16 {
    let body = json!([{"KV": {"Verb": verb, "Key": key, "Value": "eA=="}}]);
    bench.put("/v1/txn", body.to_string()).await.status
}

#[tokio::test(start_paused = true)]
async fn leading_slashes_are_dropped_in_reads_writes_and_deletes() {
    let bench = with_keys(&["app/color", "app/old", "app/tree/a"]).await;
    for path in [
        "/v1/kv//app/color",
        "/v1/kv///app/color",
        "/v1//kv/app/color",
    ] {
        bench.get(&format!("{path}?raw")).await.is(200, "app/color");
    }

    let index = bench.get("/v1/kv//app/color").await.index();
    let path = format!("/v1/kv//app/color?cas={index}");
    bench.put(&path, "blue").await.is(200, "true");
    bench.get("/v1/kv/app/color?raw").await.is(200, "blue");
    bench.put("/v1/kv//app/new", "x").await.is(200, "true");
    bench.delete("/v1/kv//app/old").await.is(200, "true");
    bench
        .delete("/v1/kv//app/tree/?recurse")
        .await
        .is(200, "true");

    assert_keys(&bench, &["app/color", "app/new"]).await;
    let listed = bench.get("/v1/kv//?keys").await.json();
    assert_eq!(listed, json!(["app/color", "app/new"]));
}

#[tokio::test(start_paused = true)]
async fn transactions_give_names_the_same_meaning() {
    let bench = with_keys(&["app/color", "app/old", "app/tree/a"]).await;
    for (verb, key, status) in [
        ("get", "/app/color", 200),
        ("get", "app//color", 200),
        ("check-not-exists", "/app/color", 409),
        ("set", "/app/new", 200),
        ("delete", "/app/old", 200),
        ("delete-tree", "/app/tree/", 200),
        ("set", "app//color", 400),
        ("delete-tree", "/", 400),
    ] {
        assert_eq!(transact(&bench, verb, key).await, status, "{verb} {key}");
    }
    assert_keys(&bench, &["app/color", "app/new"]).await;
}

#[tokio::test(start_paused = true)]
async fn write_that_would_hide_or_miss_the_keys_that_a_read_gets_is_refused() {
    let bench = with_keys(&["app/db"]).await;
    bench.get("/v1/kv/app///db?raw").await.is(200, "app/db");
    bench
        .get("/v1/kv/app//?keys")
        .await
        .is(200, r#"["app/db"]"#);
    bench.get("/v1/kv/app//none").await.is(404, "");

    let text = r#"The name "app//db" has a double slash, but the stored keys have none there: use "app/db", or add ?exact to the URL to mean another key"#;
    bench.put("/v1/kv/app//db", "x").await.is(400, text);
    bench.delete("/v1/kv/app//db").await.is(400, text);
    assert_eq!(bench.put("/v1/kv/app//new", "x").await.status, 400);
    // An empty variable in a script must not delete everything.
    for path in ["/v1/kv/app//", "/v1/kv//", "/v1//kv//"] {
        let path = format!("{path}?recurse");
        assert_eq!(bench.delete(&path).await.status, 400, "{path}");
    }
    bench.delete("/v1/kv/app//none").await.is(200, "true");
    assert_keys(&bench, &["app/db"]).await;
}

#[tokio::test(start_paused = true)]
async fn double_slash_is_part_of_a_name_that_hides_nothing() {
    let bench = with_keys(&["urls/none"]).await;
    for key in ["urls/http://a", "urls/http://b", "/urls/http://c"] {
        bench
            .put(&format!("/v1/kv/{key}"), "x")
            .await
            .is(200, "true");
    }
    bench.delete("/v1/kv/urls/http://b").await.is(200, "true");
    assert_keys(&bench, &["urls/http://a", "urls/http://c", "urls/none"]).await;
}

#[tokio::test(start_paused = true)]
async fn key_that_is_stored_with_extra_slashes_stays_reachable() {
    for name in ["/app/db", "app//db"] {
        let bench = with_keys(&["app/db", "app/other", name]).await;
        let path = format!("/v1/kv/{name}");
        bench.get(&format!("{path}?raw")).await.is(200, name);
        bench.put(&path, "new").await.is(200, "true");
        bench.get(&format!("{path}?raw")).await.is(200, "new");

        // A program finds its new key beside the stored one, and still reads the keys of other programs.
        let folder = path.trim_end_matches("db");
        bench
            .put(&format!("{folder}new"), "x")
            .await
            .is(200, "true");
        let listed = bench.get(&format!("{folder}?keys")).await.json();
        assert_eq!(listed, json!([name, name.replace("db", "new")]));
        bench
            .get(&format!("{folder}other?raw"))
            .await
            .is(200, "app/other");

        bench
            .delete(&format!("{folder}?recurse&exact"))
            .await
            .is(200, "true");
        assert_keys(&bench, &["app/db", "app/other"]).await;
        bench.get("/v1/kv/app/db?raw").await.is(200, "app/db");
        bench.get(&format!("{path}?exact")).await.is(404, "");
    }
}

#[tokio::test(start_paused = true)]
async fn prefix_that_has_keys_in_both_spellings_is_deleted_only_exactly() {
    let bench = with_keys(&["/app/x", "/only/x", "app/x"]).await;
    assert_eq!(bench.delete("/v1/kv//app/?recurse").await.status, 400);
    bench.delete("/v1/kv//only/?recurse").await.is(200, "true");
    assert_keys(&bench, &["/app/x", "app/x"]).await;
}

#[tokio::test(start_paused = true)]
async fn blocking_query_with_extra_slashes_returns_when_the_key_is_created() {
    for (name, created) in [("a//b", "a/b"), ("a//b", "a//b"), ("/a/b", "a/b")] {
        let bench = TestServer::new().await;
        let index = bench.get(&format!("/v1/kv/{name}")).await.index();
        let path = format!("/v1/kv/{name}?raw&index={index}");
        let create = async {
            bench.until_a_query_waits().await;
            bench
                .put(&format!("/v1/kv/{created}"), "new")
                .await
                .is(200, "true");
        };
        tokio::join!(bench.get(&path), create).0.is(200, "new");
    }
}
