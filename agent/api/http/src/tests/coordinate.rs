//! `/v1/coordinate/` and `?near=`.

use super::*;

/// A coordinate `x` seconds from the origin.
fn at(x: f64) -> Value {
    json!({"Vec": [x, 0, 0, 0, 0, 0, 0, 0], "Error": 0.5, "Adjustment": 0, "Height": 0})
}

impl TestServer {
    /// Sends a node's coordinate, which the leader writes with its next batch.
    pub(super) async fn place(&self, node: &str, x: f64) {
        let body = json!({"Node": node, "Segment": "", "Coord": at(x)});
        let path = "/v1/coordinate/update";
        self.put(path, body.to_string()).await.is(200, "");
    }

    /// Waits until the leader has written a batch of coordinates.
    pub(super) async fn until_placed(&self) {
        let path = "/v1/coordinate/nodes";
        let index = self.get(path).await.index();
        self.get(&format!("{path}?index={index}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn coordinates_are_updated_and_shown() {
    let bench = TestServer::new().await;
    bench.get("/v1/coordinate/nodes").await.is(200, "[]");
    // The agent sends its own coordinate once, which must not replace the one below.
    bench.until_placed().await;
    bench.register("b").await;
    // A node that is not in the catalog gets no coordinate.
    for (node, x) in [("b", 0.1), ("a", 0.2), ("zz", 0.1)] {
        bench.place(node, x).await;
    }
    bench.until_placed().await;
    let all = bench.get("/v1/coordinate/nodes").await;
    let expected = |node: &str, x: f64| json!({"Node": node, "Segment": "", "Coord": {"Vec": [x, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], "Error": 0.5, "Adjustment": 0.0, "Height": 0.0}});
    assert_eq!(all.json(), json!([expected("a", 0.2), expected("b", 0.1)]));
    let single = bench.get("/v1/coordinate/node/B").await;
    assert_eq!(single.json(), json!([expected("b", 0.1)]));
    assert_eq!(single.index(), all.index());
    let unknown = bench.get("/v1/coordinate/node/zz").await;
    unknown.is(404, "");
    assert_eq!(unknown.index(), all.index());
    let none = bench.get("/v1/coordinate/nodes?segment=zz").await;
    none.is(200, "[]");
    // A deregistered node loses its coordinate.
    let gone = json!({"Node": "b"}).to_string();
    bench.put("/v1/catalog/deregister", gone).await;
    let left = bench.get("/v1/coordinate/nodes").await;
    assert_eq!(left.json(), json!([expected("a", 0.2)]));
    assert!(left.index() > all.index());
}

#[tokio::test(start_paused = true)]
async fn coordinate_datacenters_lists_the_local_datacenter_in_the_wan_area() {
    let bench = TestServer::new().await;
    let found = bench.get("/v1/coordinate/datacenters").await.json();
    assert_eq!(found[0]["Datacenter"], "dc1");
    assert_eq!(found[0]["AreaID"], "wan");
}

#[tokio::test(start_paused = true)]
async fn near_sorts_results_by_distance() {
    let bench = TestServer::new().await;
    let check = json!({"CheckID": "x", "Name": "x", "Status": "passing", "TTL": "1h"});
    let own = json!({"Name": "web", "Check": check}).to_string();
    bench
        .put("/v1/agent/service/register", own)
        .await
        .is(200, "");
    for node in ["b", "c"] {
        bench.register(node).await;
        let body = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web"},
                          "Check": {"CheckID": "x", "Name": "x", "Status": "passing"}});
        bench.put("/v1/catalog/register", body.to_string()).await;
    }
    for (node, x) in [("a", 0.0), ("b", 0.3), ("c", 0.1)] {
        bench.place(node, x).await;
    }
    bench.until_placed().await;
    let names = |answer: Value, pointer: &str| {
        let entries = answer.as_array().unwrap().clone();
        let names = entries
            .iter()
            .map(|e| e.pointer(pointer).unwrap().as_str().unwrap().to_owned());
        names.collect::<Vec<_>>().join("")
    };
    for (path, pointer) in [
        ("/v1/catalog/nodes", "/Node"),
        ("/v1/catalog/service/web", "/Node"),
        ("/v1/health/service/web", "/Node/Node"),
    ] {
        for (near, order) in [("_agent", "acb"), ("B", "bca"), ("zz", "abc")] {
            let answer = bench.get(&format!("{path}?near={near}")).await.json();
            assert_eq!(names(answer, pointer), order, "{path} {near}");
        }
    }
    let answer = bench.get("/v1/health/state/passing?near=b").await.json();
    assert_eq!(names(answer, "/Node"), "bbccaa");
    let body = json!({"Name": "q", "Service": {"Service": "web", "Near": "b"}}).to_string();
    bench.send("POST", "/v1/query", body).await.json();
    let found = bench.get("/v1/query/q/execute").await.json();
    assert_eq!(names(found["Nodes"].clone(), "/Node/Node"), "bca");
    let found = bench.get("/v1/query/q/execute?near=_agent").await.json();
    assert_eq!(names(found["Nodes"].clone(), "/Node/Node"), "acb");
    // `near=_ip` sorts from the node that has the caller's address.
    let body = json!({"Node": "b", "Address": "10.0.0.2"}).to_string();
    bench.put("/v1/catalog/register", body).await;
    let mut stream = bench.connect_from("10.0.0.2:5000");
    let request =
        "GET /v1/query/q/execute?near=_ip HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let found = TestResponse::parse(&response).json();
    assert_eq!(names(found["Nodes"].clone(), "/Node/Node"), "bca");
}

#[tokio::test(start_paused = true)]
async fn invalid_coordinates_are_refused() {
    let bench = TestServer::new().await;
    let path = "/v1/coordinate/update";
    bench
        .put(path, "{")
        .await
        .is(400, "Request decode failed: unexpected EOF");
    let body = json!({"Node": "a", "Coord": {"Vec": [1, 2]}}).to_string();
    bench
        .put(path, body)
        .await
        .is(500, "incompatible coordinate");
    bench
        .put(path, r#"{"Node":"a"}"#)
        .await
        .is(500, "incompatible coordinate");
    assert_eq!(bench.get(path).await.header("allow"), "OPTIONS,PUT");
    bench
        .get("/v1/coordinate/node/")
        .await
        .is(400, "Missing node name");
    assert_eq!(bench.put("/v1/coordinate/nodes", "").await.status, 405);
}
