//! Changes that need a confirmation: recovery of a lost quorum, and moving data aside.

use operator::plan::{Stall, Step};
use serde_json::json;

use crate::fake_kube::{FakeKube, Operator};
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{ended, settled, three};

/// Sets the code that the condition shows.
fn confirm(platform: &FakeKube) -> String {
    let text = platform.world().condition("Stalled");
    assert!(text.starts_with("True QuorumLost"), "{text}");
    let code = text
        .split("\"token\":\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap()
        .to_owned();
    let remedy = platform.world().cluster()["status"]["remedies"][0].clone();
    assert_eq!(remedy["reason"], "QuorumLost");
    assert_eq!(remedy["token"], code);
    platform.world().change("recovery", json!({"token": code}));
    code
}

/// Runs until the operator stalls; false if it does not.
async fn until_stalled(platform: &FakeKube, operator: &Operator) -> bool {
    for _ in 0..100 {
        if let Some(Step::Stalled(_)) = platform.round(operator).await {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn quorum_recovery_runs_only_with_the_current_token_from_the_stalled_condition() {
    for servers in [3, 5] {
        let platform = FakeKube::new(json!({"servers": servers}));
        let operator = platform.operator();
        assert!(platform.settle(&operator).await);
        let id = platform.world().cluster()["status"]["clusterID"].clone();
        let mut codes = Vec::new();
        for _ in 0..2 {
            let (kept, lost) = platform.world().agents.lose_quorum().unwrap();
            lost.iter()
                .for_each(|pod| platform.world().delete_with_volume(pod));
            assert!(until_stalled(&platform, &operator).await);
            // Codes of earlier or other situations have no effect.
            for old in codes.iter().cloned().chain(["0123456789".to_owned()]) {
                platform.world().change("recovery", json!({"token": old}));
                platform.world().writes.clear();
                for _ in 0..5 {
                    platform.round(&operator).await;
                }
                let writes = platform.world().writes.clone();
                assert!(
                    writes.iter().all(|write| write.ends_with("/status")),
                    "{writes:?}"
                );
            }
            codes.push(confirm(&platform));
            assert!(platform.settle(&operator).await, "{}", platform.why());
            ended(&platform, servers, "recovered");
            let world = platform.world();
            assert_eq!(world.cluster()["status"]["clusterID"], id, "the id stays");
            assert!(world.events.iter().any(|event| event == "RecoverQuorum"));
            assert!(!kept.is_empty());
            let config = world.get("configmaps", "demo-config").unwrap();
            assert!(
                config["data"]["recovery.json"].is_null(),
                "the recovery order must be removed afterwards"
            );
        }
        assert_ne!(codes[0], codes[1]);
    }
}

#[tokio::test]
async fn quorum_recovery_is_refused_if_the_spec_names_the_wrong_survivor() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    let (kept, lost) = platform.world().agents.lose_quorum().unwrap();
    lost.iter()
        .for_each(|pod| platform.world().delete_with_volume(pod));
    assert!(until_stalled(&platform, &operator).await);
    let code = confirm(&platform);
    platform
        .world()
        .change("recovery", json!({"token": code, "survivor": lost[0]}));
    for _ in 0..5 {
        assert!(matches!(
            platform.round(&operator).await,
            Some(Step::Stalled(Stall::QuorumLost { .. }))
        ));
    }
    let text = platform.world().condition("Stalled");
    assert!(
        text.contains(&format!("spec.recovery.survivor is {}", lost[0])),
        "{text}"
    );
    platform
        .world()
        .change("recovery", json!({"token": code, "survivor": kept[0]}));
    assert!(platform.settle(&operator).await, "{}", platform.why());
    ended(&platform, 3, "recovered");
}

/// The result is one cluster with the survivor's data.
#[tokio::test]
#[ignore = "make test-all"]
async fn a_recovery_completes_despite_a_fault_in_any_request() {
    let start = settled(three()).await;
    let operator = start.operator();
    let (_, lost) = start.world().agents.lose_quorum().unwrap();
    lost.iter()
        .for_each(|pod| start.world().delete_with_volume(pod));
    assert!(until_stalled(&start, &operator).await);
    confirm(&start);
    with_a_fault_in_any_request(&start, async |platform, what| {
        run_until(platform, what, |step| *step == Step::Steady).await;
        ended(platform, 3, what);
    })
    .await;
}

#[tokio::test]
async fn each_move_aside_token_moves_corrupt_data_only_once() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    for token in ["monday", "tuesday"] {
        platform.world().agents.corrupt("demo-server-1");
        assert!(until_stalled(&platform, &operator).await);
        let text = platform.world().condition("Stalled");
        assert!(text.starts_with("True Stuck: demo-server-1"), "{text}");
        let asked = json!({"moveAside": {"server": "demo-server-1", "token": token}});
        platform.world().change("recovery", asked);
        assert!(platform.settle(&operator).await, "{}", platform.why());
        ended(&platform, 3, token);
    }
    // A token is only applied once, whatever happens to the server.
    platform.world().agents.corrupt("demo-server-1");
    assert!(until_stalled(&platform, &operator).await);
    for _ in 0..10 {
        platform.round(&operator).await;
    }
    assert!(
        platform
            .world()
            .condition("Stalled")
            .starts_with("True Stuck")
    );
}

#[tokio::test]
async fn data_of_another_cluster_is_only_moved_aside_on_request() {
    let platform =
        FakeKube::new(json!({"servers": 3, "recovery": {"moveAsideSecondBootstrap": false}}));
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    platform.world().agents.stranger("demo-server-2");
    assert!(until_stalled(&platform, &operator).await);
    let text = platform.world().condition("Stalled");
    assert!(
        text.starts_with("True OtherCluster: demo-server-2"),
        "{text}"
    );
    let asked = json!({"server": "demo-server-2", "token": "t"});
    platform.world().change(
        "recovery",
        json!({"moveAsideSecondBootstrap": false, "moveAside": asked}),
    );
    assert!(platform.settle(&operator).await, "{}", platform.why());
    ended(&platform, 3, "moved aside");
}

#[tokio::test]
async fn data_in_use_is_not_moved_aside() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    for server in ["demo-server-1", "nobody"] {
        let asked = json!({"moveAside": {"server": server, "token": "t"}});
        platform.world().change("recovery", asked);
        assert!(until_stalled(&platform, &operator).await);
        let text = platform.world().condition("Stalled");
        assert!(
            text.starts_with("True DataInUse") && text.contains(server),
            "{text}"
        );
    }
    platform.world().change("recovery", json!({}));
    assert!(platform.settle(&operator).await);
}
