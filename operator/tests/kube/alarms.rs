//! `status.alarms` and `status.remedies`.

use serde_json::Value;

use crate::fake_kube::{FakeKube, Operator};
use crate::support::cluster::{settled, three};

async fn steady() -> (FakeKube, Operator) {
    let platform = settled(three()).await;
    let operator = platform.operator();
    observe(&platform, &operator).await;
    (platform, operator)
}

/// Runs some rounds. Returns the number of status writes, and the reasons of the Events.
async fn observe(platform: &FakeKube, operator: &Operator) -> (usize, Vec<String>) {
    platform.world().writes.clear();
    platform.world().events.clear();
    for _ in 0..5 {
        platform.round(operator).await;
    }
    let world = platform.world();
    let writes = world.writes.iter();
    let count = writes.filter(|write| write.ends_with("/status")).count();
    (count, world.events.clone())
}

fn one_write(events: &[&str]) -> (usize, Vec<String>) {
    (1, events.iter().map(|&event| event.to_owned()).collect())
}

fn status(platform: &FakeKube) -> Value {
    platform.world().cluster()["status"].clone()
}

fn raise(platform: &FakeKube, key: &'static str, text: &'static str) {
    platform.world().alarms.insert(key, text);
}

#[tokio::test]
async fn each_alarm_causes_one_status_write_and_one_event() {
    let (platform, operator) = steady().await;
    for (key, text, events) in [
        ("foreign_cluster.a", "Once.", &["ForeignCluster"][..]),
        ("foreign_cluster.a", "Twice.", &[]),
        ("foreign_cluster.b", "Once.", &["ForeignCluster"]),
        ("state_mismatch.demo-server-1", "Once.", &["StateMismatch"]),
    ] {
        raise(&platform, key, text);
        let seen = observe(&platform, &operator).await;
        assert_eq!(seen, one_write(events), "{key}");
    }
    let stored = status(&platform);
    assert_eq!(stored["alarms"].as_array().unwrap().len(), 3);
    assert_eq!(stored["reason"], "StateMismatch");
    assert_eq!(stored["remedies"][0]["moveAside"], "demo-server-1");
    let text = platform.world().condition("Consistent");
    assert!(text.contains(r#""server":"demo-server-1""#), "{text}");

    let next = platform.operator();
    assert_eq!(observe(&platform, &next).await, (0, Vec::new()));

    platform.world().alarms.clear();
    assert_eq!(observe(&platform, &next).await, one_write(&["Ready"]));
    raise(&platform, "foreign_cluster.a", "Again.");
    assert_eq!(
        observe(&platform, &next).await,
        one_write(&["ForeignCluster"])
    );
}
