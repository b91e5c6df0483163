//! Tests that no instance loses a check because the ID of that check is taken.

use super::restarts::{put, stored, with_disk, write};
use super::*;
use agent_env::Keep;
use agent_state::CheckStatus::{Critical, Passing};

/// A service with a TTL check that starts as passing.
fn with_check(name: &str, id: &str) -> Value {
    json!({"name": name, "check": {"checkid": id, "ttl": "1h", "status": "passing"}})
}

async fn fail(local: &Local, id: &str) {
    local
        .open_view()
        .heartbeat(id, Critical, "", &NO_TOKEN)
        .await
        .unwrap();
}

/// The statuses of the checks of the services `a` and `b`.
fn statuses(local: &Local) -> [Vec<CheckStatus>; 2] {
    ["a", "b"].map(|id| {
        local
            .checks_for(id)
            .iter()
            .map(|check| check.status)
            .collect()
    })
}

#[tokio::test]
async fn check_with_a_reserved_id_is_renamed_if_it_is_in_a_file_and_refused_by_the_api() {
    for id in ["serfHealth", NODE_MAINTENANCE, "_service_maintenance:c"] {
        let agent = TestAgent::new();
        write(&agent, "/data/services/b", &stored(with_check("b", id)));
        for _ in 0..2 {
            let local = agent.restart(&[with_check("a", id)]).await;
            assert_eq!(
                ids(&local).1,
                ["a", "b"].map(|name| format!("_renamed:{name}:{id}:1"))
            );
        }

        let local = agent.restart(&[]).await;
        let refused = local
            .open_view()
            .register_service(&service(&with_check("a", id)), false)
            .await;
        assert!(matches!(refused, Err(Error::Definition(_))), "{id}");
    }
}

#[tokio::test]
async fn renamed_check_ends_when_its_service_is_registered_with_another_id() {
    let local = TestAgent::new().restart(&[]).await;
    for (name, id) in [("a", "ttl"), ("b", "ttl"), ("a", "own")] {
        let registration = service(&with_check(name, id));
        local
            .open_view()
            .register_service(&registration, false)
            .await
            .unwrap();
    }
    assert_eq!(ids(&local).1, ["own", "ttl"]);
}

#[tokio::test]
async fn ttl_check_that_one_service_repeats_stays_one_check() {
    let local = TestAgent::new().restart(&[]).await;
    let checks = ["1h", "2h"].map(|ttl| json!({"checkid": "ttl", "ttl": ttl}));
    put(&local, json!({"name": "a", "checks": checks})).await;
    assert_eq!(ids(&local).1, ["ttl"]);
}

#[tokio::test]
async fn service_may_be_registered_in_maintenance_mode() {
    let local = TestAgent::new().restart(&[]).await;
    put(&local, with_check("a", "_service_maintenance:a")).await;
    local
        .open_view()
        .set_maintenance(Some("a"), None, "")
        .await
        .unwrap();
    assert!(local.checks().is_empty());
}

#[tokio::test]
async fn checks_in_files_that_share_an_id_all_stay() {
    let checks = [
        json!({"checkid": "up", "ttl": "1h"}),
        json!({"checkid": "up", "aliasservice": "missing"}),
    ];
    let files = [
        json!({"name": "a", "checks": checks}),
        with_check("b", "up"),
    ];
    let local = TestAgent::new().restart(&files).await;
    assert_eq!(ids(&local).1, ["_renamed:a:up:1", "_renamed:a:up:2", "up"]);
    assert_eq!(statuses(&local), [vec![Critical; 2], vec![Passing]]);
}

#[tokio::test]
async fn failed_check_stays_with_its_service_when_another_service_takes_its_id() {
    for is_in_file in [false, true] {
        let agent = TestAgent::new();
        let files = Vec::from_iter(is_in_file.then(|| with_check("a", "up")));
        let local = agent.restart(&files).await;
        if !is_in_file {
            put(&local, with_check("a", "up")).await;
        }
        fail(&local, "up").await;

        put(&local, with_check("b", "up")).await;
        assert_eq!(ids(&local).1, ["_renamed:a:up", "up"]);
        assert_eq!(statuses(&local), [[Critical], [Passing]]);
        let local = agent.restart(&files).await;
        assert_eq!(statuses(&local), [[Critical], [Passing]]);

        let again = service(&with_check("a", "up"));
        local
            .open_view()
            .register_service(&again, true)
            .await
            .unwrap();
        assert_eq!(ids(&local).1, ["_renamed:b:up", "up"]);
        assert_eq!(statuses(&local), [[Critical], [Passing]]);
    }
}

#[tokio::test]
async fn power_loss_leaves_no_service_without_the_check_whose_id_was_taken() {
    for operations in 0..60 {
        let (agent, disk) = with_disk();
        let local = agent.restart(&[]).await;
        put(&local, with_check("a", "up")).await;
        fail(&local, "up").await;
        disk.cut_power_after(operations);
        let _ = local
            .open_view()
            .register_service(&service(&with_check("b", "up")), false)
            .await;

        disk.crash(Keep::Everything);
        let [of_a, _] = statuses(&agent.restart(&[]).await);
        assert!(of_a.contains(&Critical), "after {operations} operations");
    }
}

#[tokio::test]
async fn node_check_moves_to_a_service_only_if_its_target_is_the_same() {
    for (ttl, interval, tcp, wanted) in [
        ("1h", "", "", &["up"][..]),
        ("", "1000h", "127.0.0.1:1", &["_renamed::up", "up"]),
    ] {
        let local = TestAgent::new().restart(&[]).await;
        let of_node = check(json!({"Name": "up", "TTL": ttl, "Interval": interval, "TCP": tcp}));
        local.open_view().register_check(&of_node).await.unwrap();
        put(&local, with_check("a", "up")).await;
        assert_eq!(ids(&local).1, wanted);
    }
}
