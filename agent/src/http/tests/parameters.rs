//! Each parameter and field has an effect or a warning.

use super::*;

#[tokio::test]
async fn a_condition_that_cannot_be_decoded_prevents_the_write() {
    let bench = TestServer::new();
    for query in ["cas=1%", "cas=1;flags=2"] {
        bench.put(&format!("/v1/kv/k?{query}"), "v").await;
        assert_eq!(bench.get("/v1/kv/k").await.status, 404, "{query}");
    }
}

#[tokio::test]
async fn leader_overrides_discovery_max_stale() {
    let bench = TestServer::with(Settings {
        discovery_max_stale: Duration::from_secs(5),
        ..settings()
    });
    for (query, wanted) in [("", "stale"), ("?leader", "leader")] {
        let found = bench.get(&format!("/v1/catalog/nodes{query}")).await;
        assert_eq!(found.header("x-consul-effective-consistency"), wanted);
    }
}
