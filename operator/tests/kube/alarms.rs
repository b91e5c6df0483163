//! `status.alarms` and `status.remedies`, including with the CRD or the status of a release that lacks them.

use operator::controller::Worker;
use serde_json::Value;

use super::three;
use crate::fake_kube::FakeKube;
use crate::image_check::settled;

const LISTS: &[&str] = &["alarms", "remedies"];

async fn steady() -> (FakeKube, Worker) {
    let platform = settled(three()).await;
    let operator = platform.operator();
    observe(&platform, &operator).await;
    (platform, operator)
}

/// Runs some rounds. Returns the number of status writes, and the reasons of the Events.
async fn observe(platform: &FakeKube, operator: &Worker) -> (usize, Vec<String>) {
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
async fn each_alarm_causes_one_status_write_and_one_event_with_old_and_new_crds() {
    for unknown in [&[][..], &["alarms", "remedies", "reason"]] {
        let (platform, operator) = steady().await;
        platform.world().unknown_status_fields = unknown;
        for (key, text, events) in [
            ("foreign_cluster.a", "Once.", &["ForeignCluster"][..]),
            ("foreign_cluster.a", "Twice.", &[]),
            ("foreign_cluster.b", "Once.", &["ForeignCluster"]),
            ("state_mismatch.demo-server-1", "Once.", &["StateMismatch"]),
        ] {
            raise(&platform, key, text);
            let seen = observe(&platform, &operator).await;
            assert_eq!(seen, one_write(events), "{key} {unknown:?}");
        }
        let stored = status(&platform);
        if unknown.is_empty() {
            assert_eq!(stored["alarms"].as_array().unwrap().len(), 3);
            assert_eq!(stored["reason"], "StateMismatch");
            assert_eq!(stored["remedies"][0]["moveAside"], "demo-server-1");
        } else {
            assert!(LISTS.iter().all(|list| stored[list].is_null()));
        }
        let text = platform.world().condition("Consistent");
        assert!(text.contains(r#""server":"demo-server-1""#), "{text}");

        // The next operator writes at most once, to learn whether the lists are pruned.
        let next = platform.operator();
        let (writes, events) = observe(&platform, &next).await;
        assert_eq!(
            (writes, events.len()),
            (usize::from(!unknown.is_empty()), 0)
        );

        platform.world().alarms.clear();
        assert_eq!(observe(&platform, &next).await, one_write(&["Ready"]));
        raise(&platform, "foreign_cluster.a", "Again.");
        assert_eq!(
            observe(&platform, &next).await,
            one_write(&["ForeignCluster"])
        );
    }
}

#[tokio::test]
async fn operator_upgrade_emits_an_alarm_event_only_if_a_more_severe_alarm_appeared() {
    let (platform, older) = steady().await;
    platform.world().unknown_status_fields = LISTS;
    raise(&platform, "foreign_cluster.a", "Once.");
    observe(&platform, &older).await;
    platform.world().unknown_status_fields = &[];
    let worse = platform.fork();

    assert_eq!(
        observe(&platform, &platform.operator()).await,
        one_write(&[])
    );
    assert_eq!(status(&platform)["alarms"][0]["node"], "a");

    raise(&worse, "duplicate_identity.b", "Once.");
    assert_eq!(
        observe(&worse, &worse.operator()).await,
        one_write(&["DuplicateIdentity"])
    );
}
