//! Tests the operator against an in-memory Kubernetes: interrupted at every request, with pods and volumes deleted in every
//! round, and with manual changes of the StatefulSet. The result must always be one cluster that matches its spec.
//!
//! A plain `cargo test` leaves this target out, because it takes minutes. Run it with `cargo test -p operator --test in_memory`.

#![allow(clippy::unwrap_used)]

#[path = "../fake/mod.rs"]
mod fake;
#[path = "../fake_kube/mod.rs"]
mod fake_kube;
#[path = "../support/mod.rs"]
mod support;

mod alarms;
mod backup;
mod ca_bundle;
mod cluster_secrets;
mod common_metadata;
mod config_check;
mod consul_objects;
mod copy_checks;
mod damaged_files;
mod data_copy;
mod deadlines;
mod defaults;
mod deleted_claims;
mod dns_port;
mod ephemeral;
mod foreign_volumes;
mod hibernation;
mod image_check;
mod initial_restore;
mod lost_servers;
mod node_agents;
mod ordinary_days;
mod perturbation;
mod placement;
mod problems;
mod ready;
mod recovery;
mod reload;
mod resize;
mod roles;
mod rollback;
mod rollout;
mod rollout_simulation;
mod safety_snapshot;
mod scaling;
mod security;
mod services;
mod simulation;
mod spec;
mod unsupported_release;
mod upgrade;

use std::cell::Cell;

use fake_kube::{Cut, FakeKube, PLACE};
use operator::plan::Step;
use serde_json::{Value, json};
use support::cluster::{ended, rounds, settled, three, unprotected};
use support::deadline::assert_stalls_at_deadline;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Calls `test` with a copy of the cluster before every round of the bootstrap, and a few rounds after it.
async fn before_every_round(servers: usize, test: impl AsyncFn(FakeKube, usize)) {
    let platform = FakeKube::new(json!({"servers": servers}));
    let operator = platform.operator();
    let mut steady = 0;
    for round in 0..100 {
        test(platform.fork(), round).await;
        if platform.round(&operator).await == Some(Step::Steady) {
            steady += 1;
        }
        if steady == 3 {
            return;
        }
    }
    panic!("no bootstrap: {}", platform.why());
}

/// Injects a fault in every round of the bootstrap and some after it.
async fn in_every_round(servers: usize, what: &str, fault: impl Fn(&FakeKube)) {
    before_every_round(servers, async |platform, round| {
        let operator = platform.operator();
        fault(&platform);
        // One round, so that the agents are affected by changed objects.
        platform.round(&operator).await;
        let text = format!("{what} in round {round}");
        let settled = platform.settle(&operator).await;
        assert!(settled, "{text}: {}", platform.why());
        ended(&platform, servers, &text);
    })
    .await;
}

#[tokio::test]
#[ignore = "make test-all"]
async fn deleting_pod_0_at_any_point_of_the_bootstrap_forms_no_second_cluster() {
    for servers in [1, 3] {
        in_every_round(servers, "pod 0 deleted", |platform| {
            let mut world = platform.world();
            if world.get("pods", "demo-server-0").is_some() {
                world.terminate("demo-server-0", false);
            }
        })
        .await;
    }
}

/// The kubelet restarts the container with its old arguments.
#[tokio::test]
#[ignore = "make test-all"]
async fn restarting_the_container_of_pod_0_at_any_point_forms_no_second_cluster() {
    in_every_round(3, "container 0 killed", |platform| {
        platform.world().agents.kill("demo-server-0")
    })
    .await;
}

#[tokio::test]
async fn all_pods_deleted_at_once_come_back_as_one_cluster() {
    in_every_round(3, "all pods deleted", |platform| {
        let mut world = platform.world();
        let names: Vec<String> = world
            .list("pods")
            .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
            .collect();
        names.iter().for_each(|name| world.terminate(name, false));
    })
    .await;
}

/// The StatefulSet is edited, scaled or rolled back by hand.
#[tokio::test]
#[ignore = "make test-all"]
async fn manual_changes_of_the_stateful_set_are_reverted() {
    in_every_round(3, "set edited", |platform| {
        let mut world = platform.world();
        if world.get("statefulsets", "demo-server").is_some() {
            let set = world.edit("statefulsets", "demo-server");
            set["spec"]["template"]["metadata"]["labels"]["edited"] = json!("yes");
            set["spec"]["updateStrategy"] = json!({"type": "RollingUpdate"});
        }
    })
    .await;
    in_every_round(3, "set scaled to nothing", |platform| {
        let mut world = platform.world();
        if world.get("statefulsets", "demo-server").is_some() {
            world.edit("statefulsets", "demo-server")["spec"]["replicas"] = json!(0);
        }
    })
    .await;
}

/// The volume of the first server is lost. No client write is lost while it is the only voter, and a recorded cluster is never
/// bootstrapped again.
#[tokio::test]
async fn deleting_pod_0_with_its_volume_never_forms_a_second_cluster() {
    let stalled = Cell::new(0);
    before_every_round(3, async |platform, round| {
        let recorded = !platform.world().cluster()["status"]["clusterID"].is_null();
        platform.world().forget_formed_unless(recorded);
        platform.world().delete_with_volume("demo-server-0");
        let settled = platform.settle(&platform.operator()).await;
        let world = platform.world();
        if settled {
            assert_eq!(world.agents.formed, 1, "round {round}");
            assert_eq!(world.agents.voters_anywhere(), 3, "round {round}");
            return;
        }
        let text = world.condition("Stalled");
        assert!(
            recorded,
            "round {round}: stalled although no cluster ID was recorded: {text}"
        );
        assert!(
            text.starts_with("True BootstrapDataLost") || text.starts_with("True QuorumLost"),
            "round {round}: {text}"
        );
        stalled.set(stalled.get() + 1);
    })
    .await;
    let stalled = stalled.get();
    assert!(
        stalled < 15,
        "{stalled} rounds: the window with only one copy of the data must be short"
    );
}

/// A timeout is transient, for example during a restart of the API server, and needs no manual intervention.
#[tokio::test]
async fn a_request_that_times_out_does_not_stall_a_cluster() {
    let platform = FakeKube::new(three());
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    platform.world().change("image", json!("agent:2"));
    platform.world().cut = Some((0, Cut::TimedOut));
    assert_eq!(
        platform.round(&operator).await,
        None,
        "the round should have failed"
    );
    let text = platform.world().condition("Stalled");
    assert!(text.starts_with("False"), "{text}");
    assert!(platform.settle(&operator).await, "{}", platform.why());
}

#[tokio::test]
async fn a_bad_image_stops_at_one_server_and_recovers_when_it_is_fixed() {
    let unchecked = json!({"checkImage": false});
    let platform = FakeKube::new(json!({"servers": 3, "updatePolicy": unchecked}));
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    platform.world().change("image", json!("bad"));
    rounds(&platform, 20).await;
    let text = platform.world().condition("Reconciling");
    assert!(
        text.starts_with("True Waiting") && text.contains("ErrImagePull: not found"),
        "{text}"
    );
    let untouched = platform
        .world()
        .list("pods")
        .filter(|pod| pod["spec"]["containers"][0]["image"] == "agent:1")
        .count();
    assert_eq!(untouched, 2);
    platform.world().change("image", json!("agent:2"));
    assert!(
        platform.settle(&operator).await,
        "{}",
        platform.world().condition("Stalled")
    );
    ended(&platform, 3, "fixed");
    assert!(
        platform
            .world()
            .list("pods")
            .all(|pod| pod["spec"]["containers"][0]["image"] == "agent:2")
    );
}

/// OpenShift refuses pods that choose their user. The status names the field that changes it.
#[tokio::test]
async fn a_cluster_refused_by_openshift_forms_after_applying_the_suggested_fix() {
    let platform = FakeKube::new(three());
    platform.world().is_openshift = true;
    let operator = platform.operator();
    assert_stalls_at_deadline(&platform, "Stuck", "set spec.openshift: true").await;
    platform.world().change("openshift", json!(true));
    assert!(
        platform.settle(&operator).await,
        "{}",
        platform.world().condition("Stalled")
    );
    ended(&platform, 3, "allowed");
}

/// With two servers the budget allows no eviction, because the quorum needs both voters. The test scales up and down, and drains
/// every pod in every round.
#[tokio::test]
async fn a_drain_with_two_servers_does_not_break_the_quorum() {
    let platform = settled(json!({"servers": 1})).await;
    let operator = platform.operator();
    for servers in [3, 1] {
        let mut refused = 0;
        platform.world().change("servers", json!(servers));
        for _ in 0..400 {
            let step = platform.round(&operator).await;
            if step == Some(Step::Steady) {
                break;
            }
            let mut world = platform.world();
            let pods: Vec<_> = world
                .list("pods")
                .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
                .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
                .collect();
            if pods.len() == 2 {
                assert!(pods.iter().all(|pod| !world.drain(pod)), "{pods:?}");
                refused += 1;
            }
        }
        ended(&platform, servers, &format!("scaled to {servers}"));
        let budget = |world: &fake_kube::World| {
            world.get("poddisruptionbudgets", "demo-server").unwrap()["spec"]["maxUnavailable"]
                .clone()
        };
        assert_eq!(budget(&platform.world()), 1, "{servers}");
        assert!(refused > 0, "{servers}: no drain was tried");
    }
}

/// The second of three servers never responds and cannot be evicted with a budget of 0.
#[tokio::test]
async fn an_unresponsive_server_is_replaced_while_only_two_exist() {
    let platform = settled(json!({"servers": 1})).await;
    let operator = platform.operator();
    platform.world().change("servers", json!(3));
    while !platform.world().agents.runs("demo-server-1") {
        platform.round(&operator).await;
    }
    platform.world().agents.deafen("demo-server-1");
    for _ in 0..30 {
        platform.round(&operator).await;
    }
    assert!(
        platform.why().contains("demo-server-1"),
        "{}",
        platform.why()
    );
    platform
        .world()
        .change("config", json!({"enable_debug": true}));
    assert!(platform.settle(&operator).await, "{}", platform.why());
    ended(&platform, 3, "replaced");
}

/// `MinQuorum` is a majority of the servers, or the value in the spec. Manual changes are reverted.
#[tokio::test]
async fn autopilot_min_quorum_follows_the_desired_server_count() {
    let platform = FakeKube::new(three());
    let operator = platform.operator();
    let bound = async |servers: u32| {
        assert!(platform.settle(&operator).await, "{}", platform.why());
        assert_eq!(platform.world().agents.min_quorum(), servers);
    };
    bound(2).await;
    platform.world().change("servers", json!(5));
    bound(3).await;
    let leader = platform.world().cluster()["status"]["leader"].clone();
    let leader = leader.as_str().unwrap();
    platform.world().agents.tell_min_quorum(leader, 0);
    bound(3).await;
    let config = json!({"autopilot": {"min_quorum": 5}});
    platform.world().change("config", config);
    bound(5).await;
}

#[tokio::test]
async fn a_steady_cluster_causes_no_writes() {
    let platform = FakeKube::new(
        json!({"servers": 3, "clients": 1, "networkPolicy": true, "clientDaemonSet": true}),
    );
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    platform.round(&operator).await;
    platform.world().writes.clear();
    for _ in 0..50 {
        assert_eq!(platform.round(&operator).await, Some(Step::Steady));
    }
    // Kubernetes updates some objects itself, such as the status of a budget.
    operator.support_object_changed(PLACE.0, PLACE.1);
    assert_eq!(platform.round(&operator).await, Some(Step::Steady));
    assert!(
        platform.world().writes.is_empty(),
        "{:?}",
        platform.world().writes
    );
}

#[tokio::test]
async fn a_steady_cluster_only_gets_a_quick_check_until_something_changes() {
    // Secrets are not watched, so their resource versions are read.
    for (spec, secrets) in [(three(), 3), (unprotected(3), 0)] {
        agents_are_asked(spec, secrets).await;
    }
}

async fn agents_are_asked(spec: Value, secrets: usize) {
    let platform = FakeKube::new(spec);
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    platform.round(&operator).await;

    let reads = async |version: &str| {
        platform.world().reads = 0;
        let version = Some(version.to_owned());
        let (step, _) = operator
            .reconcile_if_changed(PLACE.0, PLACE.1, version)
            .await
            .unwrap();
        assert_eq!(step, Step::Steady);
        platform.world().reads
    };

    assert!(
        reads("1").await > secrets,
        "an unseen resource version needs a full reconcile"
    );
    for _ in 0..10 {
        assert_eq!(reads("1").await, secrets);
    }
    platform.world().refused_path =
        Some(("/v1/agent/ready", http::StatusCode::SERVICE_UNAVAILABLE));
    assert_eq!(
        reads("1").await,
        secrets,
        "readiness is left to the watch of the pods"
    );
    platform.world().refused_path = None;
    assert!(reads("2").await > secrets, "the resource has changed");
    assert_eq!(reads("2").await, secrets);
    operator.support_object_changed(PLACE.0, PLACE.1);
    assert!(reads("2").await > secrets, "an object has changed");
    assert_eq!(reads("2").await, secrets);

    let leader = platform.world().cluster()["status"]["leader"].clone();
    {
        let mut world = platform.world();
        let next = if leader == "demo-server-1" {
            "demo-server-2"
        } else {
            "demo-server-1"
        };
        world.agents.tell_transfer(leader.as_str().unwrap(), next);
        world.turn();
    }
    assert!(reads("2").await > secrets, "another server leads");
    assert_ne!(platform.world().cluster()["status"]["leader"], leader);
}

#[tokio::test]
async fn a_paused_cluster_only_gets_status_updates() {
    let platform = FakeKube::new(json!({"servers": 3, "paused": true}));
    let operator = platform.operator();
    for _ in 0..5 {
        platform.round(&operator).await;
    }
    let world = platform.world();
    assert!(
        world
            .writes
            .iter()
            .all(|write| write == "PUT consulclusters/demo/status"),
        "{:?}",
        world.writes
    );
    assert_eq!(world.cluster()["status"]["phase"], "Paused");
}

#[tokio::test]
async fn supporting_objects_are_restored() {
    let platform = FakeKube::new(three());
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    platform.world().remove("services", PLACE.1);
    platform.world().edit("poddisruptionbudgets", "demo-server")["spec"]["maxUnavailable"] =
        json!(3);
    platform.round(&operator).await;
    let world = platform.world();
    assert!(world.get("services", PLACE.1).is_some());
    assert_eq!(
        world.get("poddisruptionbudgets", "demo-server").unwrap()["spec"]["maxUnavailable"],
        1
    );
}

#[tokio::test]
async fn the_pod_disruption_budget_can_be_turned_off() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    platform.world().change("disruptionBudget", json!(false));
    assert!(platform.settle(&operator).await, "{}", platform.why());
    assert_eq!(platform.world().list("poddisruptionbudgets").count(), 0);
}

#[tokio::test]
async fn volumes_are_expanded_without_restarting_pods() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    platform.world().writes.clear();
    platform.world().change("storage", json!({"size": "20Gi"}));
    assert!(platform.settle(&operator).await, "{}", platform.why());
    let world = platform.world();
    let sizes = world
        .list("persistentvolumeclaims")
        .map(|claim| claim["spec"]["resources"]["requests"]["storage"].clone());
    assert_eq!(sizes.collect::<Vec<_>>(), ["20Gi", "20Gi", "20Gi"]);
    let restarts = world.writes.iter().filter(|write| write.contains("pods/"));
    assert_eq!(restarts.count(), 0, "{:?}", world.writes);
}
