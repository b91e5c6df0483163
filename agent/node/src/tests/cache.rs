//! The agent cache of a client.

use super::*;

#[tokio::test]
async fn cached_reads_are_correct_while_the_cache_has_no_memory() {
    let fixture = Fixture::new();
    let server = fixture.start(1, r#", "bootstrap": true"#).await;
    let client = fixture.start(9, "").await;
    client.join(&fixture.address(1)).await.unwrap();
    until("the client writes", async || {
        put(&client, "a").await.is_ok()
    })
    .await;

    let query = Query::KvList { prefix: "".into() };
    // The number of rows, the index, and whether the cache had the result.
    let read = async |min_index| {
        let options = ReadOptions::stale_after(min_index, HANG);
        let found = client.find(&query, &options, Some(CacheControl::default()));
        let found = found.await.unwrap();
        let is_hit = found.cache_age.is_some();
        (found.rows(&query), found.index(&query), is_hit)
    };

    let all_memory = client.inner.router.exhaust_cache();
    let (_, index, _) = read(0).await;
    assert_eq!(read(0).await, (1, index, false));

    let change = async {
        let store = &server.inner.server.as_ref().unwrap().shared;
        until("the query waits", async || store.waiting() > 0).await;
        put(&server, "b").await.unwrap();
    };
    let ((rows, index, _), ()) = tokio::join!(read(index), change);
    assert_eq!(rows, 2);

    drop(all_memory);
    read(0).await;
    assert_eq!(read(0).await, (2, index, true));
    tokio::join!(server.shutdown(), client.shutdown());
}
