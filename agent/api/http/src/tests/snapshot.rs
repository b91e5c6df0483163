use super::*;
use agent_client::archive::{self, About};
use agent_state::{AclCommand, AclToken};

impl TestServer {
    pub(super) async fn restore(&self, store: &Store) -> TestResponse {
        let state = store.encode();
        let about = About::new(1, store.last_index().max(1), 3, state.len() as u64);
        self.put(
            "/v1/snapshot",
            archive::write(&about, vec![state.into()]).concat(),
        )
        .await
    }
}

/// The state of another cluster, after one command.
fn state_after(command: Command) -> Store {
    let mut store = Store::default();
    assert_eq!(
        store.apply(
            1,
            &Stamped {
                unix_ms: 0,
                command
            }
        ),
        Outcome::Done
    );
    store
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_saved_and_restored() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a", "1").await.is(200, "true");
    bench.register("n").await;
    let response = bench.exchange("GET", "/v1/snapshot?stale", b"").await;
    let head = String::from_utf8_lossy(&response).to_lowercase();
    assert!(head.contains("\r\nx-consul-knownleader: true\r\n"));
    assert!(head.contains("\r\nx-consul-lastcontact: 0\r\n"));
    let archive = body(&response);
    bench.put("/v1/kv/a", "2").await.is(200, "true");
    bench.put("/v1/kv/b", "3").await.is(200, "true");
    let restored = bench.put("/v1/snapshot", &archive).await;
    restored.is(200, "");
    bench.get("/v1/kv/a?raw").await.is(200, "1");
    bench.get("/v1/kv/b").await.is(404, "");
    let index = bench.last_index();
    assert_eq!(bench.get("/v1/kv/a").await.index(), index);
    assert_eq!(bench.get("/v1/catalog/nodes").await.index(), index);
    let mut damaged = archive.clone();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let refused = bench.put("/v1/snapshot", &damaged).await;
    assert_eq!(refused.status, 400);
    let refused = bench.put("/v1/snapshot", b"\x1f\x8b\x08\x00").await;
    assert_eq!(refused.status, 400);
    let damaged = "the Consul snapshot is truncated or corrupt: ";
    assert!(refused.body.starts_with(damaged), "{refused:?}");
    // The refused snapshots did not reach the Raft log.
    assert_eq!(bench.last_index(), index);
}

#[tokio::test(start_paused = true)]
async fn only_a_stale_snapshot_is_saved_without_a_leader() {
    let bench = TestServer::new().await;
    let follower = bench.add_voter(2).await;
    bench.node.shutdown().await;
    follower
        .get("/v1/snapshot")
        .await
        .is(500, "No cluster leader");
    let stale = follower.exchange("GET", "/v1/snapshot?stale", b"").await;
    assert!(archive::read(&body(&stale).into()).is_ok());
}

#[tokio::test(start_paused = true)]
async fn consul_snapshot_is_restored_and_skipped_items_are_reported() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/own", "1").await.is(200, "true");
    let archive = include_bytes!("../../../../../tests/consul-snapshots/with-acls.snap");
    let restored = bench.put("/v1/snapshot", archive).await;
    assert_eq!(restored.status, 200);
    let report = restored.json();
    let left_out = report["LeftOut"].as_array().unwrap();
    assert!(left_out.iter().any(|item| item["Type"] == "Peering"));
    bench.get("/v1/kv/greeting?raw").await.is(200, "hello");
    bench.get("/v1/kv/own").await.is(404, "");
    let index = bench.store().await.state_index();
    assert_eq!(bench.get("/v1/kv/greeting").await.index(), index);
    let saved = agent_data_dir::consul_snapshot::read(archive)
        .unwrap()
        .about
        .index;
    assert!(index > saved, "{index} is not above {saved}");
    let health = bench.get("/v1/health/service/db").await.json();
    assert_eq!(health[0]["Checks"].as_array().unwrap().len(), 2);
    let splitter = bench.get("/v1/config/service-splitter/api").await.json();
    assert_eq!(splitter["Splits"][0]["Weight"], 90.5);

    let mut damaged = archive.to_vec();
    damaged.truncate(archive.len() / 2);
    let refused = bench.put("/v1/snapshot", &damaged).await;
    assert_eq!(refused.status, 400);
    bench.get("/v1/kv/greeting?raw").await.is(200, "hello");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_an_older_server_could_not_read_is_refused() {
    let bench = TestServer::new().await;
    let token = AclToken {
        name: "Ann".into(),
        accessor: Uuid::from_u128(31),
        secret: "a".into(),
        ..AclToken::default()
    };
    let named = Command::Acl(AclCommand::set_token(Box::new(token), 0));
    let store = state_after(named);

    let old = bench.add_server_without(Feature::TokenNames).await;
    let index = bench.last_index();
    let refused = bench.restore(&store).await;
    assert_eq!(refused.status, 500);
    assert!(refused.body.contains("upgrade it first"), "{refused:?}");
    assert_eq!(bench.last_index(), index);
    old.leave().await;
    bench.restore(&store).await.is(200, "");
}

#[tokio::test(start_paused = true)]
async fn restoring_the_snapshot_of_another_cluster_raises_indexes() {
    let bench = TestServer::new().await;
    let other = state_after(Command::SetClusterId(Uuid::from_u128(7)));
    bench.restore(&other).await.is(200, "");
    assert!(bench.get("/v1/catalog/nodes").await.index() > bench.last_index());
}

#[tokio::test(start_paused = true)]
async fn restoring_the_clusters_own_snapshot_does_not_raise_indexes_again() {
    let bench = TestServer::new().await;
    bench
        .put("/v1/snapshot?index-above=5", "")
        .await
        .is(200, "");
    let saved = bench.store().await;
    let index = saved.state_index();
    assert!(index > bench.last_index());
    bench.restore(&saved).await.is(200, "");
    // The restore takes two log entries: one part and the commit.
    assert_eq!(bench.store().await.state_index(), index + 2);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_datacenter_is_reported_before_the_archive_is_read() {
    let bench = TestServer::new().await;
    let refused = bench.put("/v1/snapshot?dc=dc9", "").await;
    refused.is(500, "No path to datacenter");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_too_large_is_refused_with_a_remedy() {
    let bench = TestServer::new().await;
    let max = (agent_env::memory_limit().unwrap_or(0) / 4).max(1 << 30);
    let size = max + 1;
    let head = format!("PUT /v1/snapshot HTTP/1.1\r\nHost: x\r\nContent-Length: {size}\r\n\r\n");
    bench.first_answer(head.as_bytes()).await.is(
        413,
        &format!("Request body({size} bytes) too large, max size: {max} bytes. Use an agent with four times as much memory as the snapshot, copy the data from the running cluster with 'agent migrate', or delete keys there and save a smaller snapshot."),
    );
}

/// Extracts the body of a response, decoding it if it is chunked.
fn body(response: &[u8]) -> Vec<u8> {
    let at = response.windows(4).position(|w| w == b"\r\n\r\n").unwrap();
    let head = &response[..at];
    let mut rest = &response[at + 4..];
    let chunked = String::from_utf8_lossy(head)
        .to_lowercase()
        .contains("transfer-encoding: chunked");
    if !chunked {
        return rest.to_vec();
    }
    let mut body = Vec::new();
    loop {
        let end = rest.windows(2).position(|w| w == b"\r\n").unwrap();
        let len = std::str::from_utf8(&rest[..end]).unwrap();
        let len = usize::from_str_radix(len, 16).unwrap();
        if len == 0 {
            return body;
        }
        body.extend_from_slice(&rest[end + 2..end + 2 + len]);
        rest = &rest[end + 4 + len..];
    }
}

#[tokio::test(start_paused = true)]
async fn gauges_are_read_when_metrics_are_requested() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a", "1").await.is(200, "true");
    let metrics = bench.get("/v1/agent/metrics").await.json();
    let gauges = metrics["Gauges"].as_array().unwrap();
    let entries = gauges.iter().find(|gauge| {
        gauge["Name"]
            .as_str()
            .unwrap()
            .ends_with("state.kv_entries")
    });
    assert_eq!(entries.unwrap()["Value"], 1.0);
}

#[tokio::test(start_paused = true)]
async fn absurd_index_above_is_refused() {
    let bench = TestServer::new().await;
    let path = format!("/v1/snapshot?index-above={}", u64::MAX);
    assert_eq!(bench.put(&path, "").await.status, 400);
    assert!(bench.store().await.state_index() <= bench.last_index());
}
