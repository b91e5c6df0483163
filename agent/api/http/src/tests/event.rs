//! `/v1/event/`

use super::*;

#[tokio::test(start_paused = true)]
async fn an_event_is_fired_and_listed() {
    let bench = TestServer::new().await;
    let fired = bench.put("/v1/event/fire/deploy?node=a", "v2").await.json();
    let id = fired["ID"].as_str().unwrap().to_owned();
    assert_eq!(
        fired,
        json!({"ID": id, "Name": "deploy", "Payload": "djI=", "NodeFilter": "a", "ServiceFilter": "",
               "TagFilter": "", "Version": 1, "LTime": 0})
    );
    bench.put("/v1/event/fire/other", "").await.json();
    settle().await;
    let all = bench.get("/v1/event/list").await;
    assert_eq!(all.json().as_array().unwrap().len(), 2);
    let named = bench.get("/v1/event/list?name=deploy").await;
    let times = [0, 1].map(|at| all.json()[at]["LTime"].as_u64().unwrap());
    assert!(0 < times[0] && times[0] < times[1], "{times:?}");
    assert_eq!(named.json()[0]["LTime"], times[0]);
    let id: Uuid = id.parse().unwrap();
    assert_eq!(named.index(), agent_node::recent_events::index_of(id));
    assert_ne!(named.index(), all.index());
    // These filters select receivers, not events.
    let same = bench.get("/v1/event/list?node=^b&tag=x").await;
    assert_eq!(same.body, all.body);
    let none = bench.get("/v1/event/list?name=x").await;
    none.is(200, "[]");
    assert_eq!(none.index(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_waits_for_a_new_event() {
    let bench = TestServer::new().await;
    let none = bench.get("/v1/event/list").await;
    assert_eq!((none.index(), none.body.as_str()), (1, "[]"));
    let waiting = bench.get("/v1/event/list?index=1&wait=10m&name=x");
    let firing = async {
        bench.put("/v1/event/fire/y", "").await;
        bench.put("/v1/event/fire/x", "1").await.json()
    };
    let (list, fired) = tokio::join!(waiting, firing);
    assert_eq!(list.json()[0]["ID"], fired["ID"]);
    // Any different index returns immediately, whether it is larger or smaller.
    let list = bench.get("/v1/event/list?index=18446744073709551615").await;
    assert_eq!(list.json().as_array().unwrap().len(), 2);
    let held = format!("/v1/event/list?index={}&wait=1ms", list.index());
    assert_eq!(bench.get(&held).await.body, list.body);
}

#[tokio::test(start_paused = true)]
async fn invalid_events_are_refused() {
    let bench = TestServer::new().await;
    bench
        .put("/v1/event/fire/", "")
        .await
        .is(400, "Missing name");
    bench
        .put("/v1/event/fire/x?tag=v1", "")
        .await
        .is(500, "Cannot provide tag filter without service filter");
    let got = bench.put("/v1/event/fire/x?node=(", "").await;
    assert!(got.status == 500 && got.body.starts_with("Invalid node filter: "));
    bench.put("/v1/event/fire/x", vec![b'x'; 512]).await.is(
        500,
        "user event exceeds configured limit of 512 bytes before encoding",
    );
    bench.put("/v1/event/fire/x", vec![b'x'; 513]).await.is(
        413,
        "Request body(513 bytes) too large, max size: 512 bytes.",
    );
    bench
        .put("/v1/event/fire/x?dc=dc2", "")
        .await
        .is(500, "No path to datacenter");
    assert_eq!(
        bench.get("/v1/event/fire/x").await.header("allow"),
        "OPTIONS,PUT"
    );
    assert_eq!(bench.put("/v1/event/list", "").await.status, 405);
    bench
        .get("/v1/event/list?index=x")
        .await
        .is(400, "Invalid index");
    bench.get("/v1/event/list").await.is(200, "[]");
}
