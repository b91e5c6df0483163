//! Tests of blocking queries whose response a write does not change.

use super::*;

/// Blocks on `path` while the first write happens after one second and the second after two. Returns the seconds until the
/// response.
async fn woken_after(
    bench: &TestServer,
    reader: &TestServer,
    path: &str,
    writes: [(&str, &str); 2],
) -> u64 {
    let first = reader.get(path).await;
    let begun = Instant::now();
    let path = format!("{path}&index={}", first.index());
    let watch = async { (reader.get(&path).await, begun.elapsed()) };
    let write = async {
        for (path, body) in writes {
            sleep(SECOND).await;
            bench.put(path, body).await.is(200, "true");
        }
    };
    let ((woken, time), ()) = tokio::join!(watch, write);
    assert!(woken.index() > first.index(), "{woken:?}");
    time.as_secs()
}

fn instance(id: &str, name: &str, tag: &str) -> String {
    let service = json!({"ID": id, "Service": name, "Tags": [tag]});
    json!({"Node": id, "Address": "10.0.0.2", "Service": service}).to_string()
}

#[tokio::test(start_paused = true)]
async fn change_to_a_filtered_out_instance_does_not_end_a_blocking_query() {
    let hidden = instance("1", "web", "old");
    let shown = instance("2", "web", "new");
    for path in [
        "/v1/health/service/web?tag=new",
        "/v1/catalog/service/web?filter=ServiceID==2",
        "/v1/catalog/services?filter=new%20in%20ServiceTags",
    ] {
        let writes = [&hidden, &shown].map(|body| ("/v1/catalog/register", body.as_str()));
        let bench = TestServer::new().await;
        assert_eq!(woken_after(&bench, &bench, path, writes).await, 2, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn change_to_another_config_entry_does_not_end_a_blocking_query() {
    let writes = [
        (
            "/v1/config",
            r#"{"Kind": "service-resolver", "Name": "db"}"#,
        ),
        (
            "/v1/config",
            r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#,
        ),
    ];
    for path in [
        "config/service-defaults",
        "config/service-defaults/web",
        "discovery-chain/web",
    ] {
        let path = format!("/v1/{path}?wait=1m");
        let bench = TestServer::new().await;
        assert_eq!(
            woken_after(&bench, &bench, &path, writes).await,
            2,
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn change_to_a_key_hidden_by_acls_does_not_end_a_blocking_query() {
    let bench = TestServer::with_acls().await;
    bench.put("/v1/kv/secret/1", "").await.is(200, "true");
    let user = bench
        .user(r#"key_prefix "" { policy = "list" } key_prefix "secret/" { policy = "deny" }"#)
        .await;
    let writes = [("/v1/kv/secret/2", ""), ("/v1/kv/open", "")];
    assert_eq!(woken_after(&bench, &user, "/v1/kv/?keys", writes).await, 2);
}

#[tokio::test(start_paused = true)]
async fn blocking_query_with_an_unchanged_response_times_out_with_the_new_index() {
    let bench = TestServer::new().await;
    let path = "/v1/health/service/web?tag=new&wait=4s";
    let index = bench.get(path).await.index();
    let begun = Instant::now();
    let write = async {
        sleep(2 * SECOND).await;
        let hidden = instance("1", "web", "old");
        bench.put("/v1/catalog/register", hidden).await;
    };
    let path = format!("{path}&index={index}");
    let (response, ()) = tokio::join!(bench.get(&path), write);
    assert!(response.index() > index, "{response:?}");
    assert_eq!(begun.elapsed().as_secs(), 4);
}
