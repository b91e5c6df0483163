//! The ConfigMaps with the CA certificates.

use serde_json::json;

use crate::fake_kube::FakeKube;
use crate::support::cluster::{annotate, rest, rounds, settled};

const NAME: &str = "demo-ca-bundle";

fn ask(platform: &FakeKube, namespace: &str, source: &str) {
    let metadata = json!({"name": namespace, "labels": {"ca.consulcluster.dev/demo": source}});
    platform
        .world()
        .store("namespaces", namespace, json!({"metadata": metadata}));
}

fn published(platform: &FakeKube, plural: &str) -> Option<String> {
    Some(
        platform.world().get(plural, NAME)?["data"]["ca.crt"]
            .as_str()?
            .to_owned(),
    )
}

fn secret(platform: &FakeKube, key: &str) -> Option<String> {
    platform.world().secret("demo-security", key)
}

async fn with_a_copy() -> FakeKube {
    let platform = settled(json!({"servers": 1, "tls": {"caBundle": {}}})).await;
    ask(&platform, "shop", "prod");
    rest(&platform).await;
    platform
}

#[tokio::test]
async fn ca_bundle_is_copied_to_labelled_namespaces_without_overwriting_foreign_config_maps() {
    let platform = with_a_copy().await;
    ask(&platform, "leaves", "prod");
    ask(&platform, "taken", "prod");
    let foreign = json!({"metadata": {"name": NAME}, "data": {"ca.crt": "theirs"}});
    platform.world().store("configmaps@taken", NAME, foreign);
    rounds(&platform, 1).await;
    for plural in ["configmaps", "configmaps@shop", "configmaps@leaves"] {
        assert_eq!(published(&platform, plural), secret(&platform, "ca.crt"));
    }
    assert!(
        platform
            .world()
            .condition("ObjectsApplied")
            .contains("taken/demo-ca-bundle")
    );
    assert!(platform.world().condition("Ready").starts_with("True"));

    ask(&platform, "leaves", "staging");
    rounds(&platform, 1).await;
    assert_eq!(published(&platform, "configmaps@leaves"), None);
    platform.world().change("tls", json!({}));
    rounds(&platform, 1).await;
    assert_eq!(published(&platform, "configmaps@shop"), None);
    // The cluster's own ConfigMap goes once a reconcile has seen that no copy is left.
    assert!(published(&platform, "configmaps").is_some());
    rounds(&platform, 1).await;
    assert_eq!(published(&platform, "configmaps"), None);
    assert_eq!(published(&platform, "configmaps@taken").unwrap(), "theirs");
}

#[tokio::test]
async fn servers_switch_to_a_new_ca_only_after_it_has_propagated_to_all_namespaces() {
    let platform = with_a_copy().await;
    let old_ca = secret(&platform, "ca.crt").unwrap();
    let old = secret(&platform, "server.crt");
    annotate(&platform, "consulcluster.dev/rotate-authority", "1");
    for (forbidden, seconds, awaited) in [
        ("configmaps@shop", 400, "namespace shop"),
        ("", 250, "for 300 s"),
    ] {
        platform.world().forbidden = forbidden;
        rounds(&platform, 20).await;
        platform.world().skip(seconds);
        rounds(&platform, 5).await;
        let status = platform.world().cluster()["status"]["security"].to_string();
        assert!(status.contains(awaited), "{status}");
        assert_eq!(secret(&platform, "server.crt"), old);
    }
    let new_ca = secret(&platform, "next-ca.crt").unwrap();
    assert_eq!(
        published(&platform, "configmaps@shop"),
        Some(old_ca + &new_ca)
    );

    rest(&platform).await;
    assert_ne!(secret(&platform, "server.crt"), old);
    assert_eq!(published(&platform, "configmaps@shop"), Some(new_ca));
}

#[tokio::test]
async fn an_outdated_ca_config_map_blocks_a_rotation_only_while_its_namespace_is_labelled() {
    let platform = with_a_copy().await;
    let old = secret(&platform, "server.crt");
    platform.world().forbidden = "configmaps@shop";
    annotate(&platform, "consulcluster.dev/rotate-authority", "1");
    rounds(&platform, 20).await;
    platform.world().skip(400);
    rounds(&platform, 5).await;
    let status = platform.world().cluster()["status"]["security"].to_string();
    assert!(status.contains("remove its label"), "{status}");

    ask(&platform, "shop", "staging");
    rounds(&platform, 20).await;
    assert_ne!(secret(&platform, "server.crt"), old);
}

#[tokio::test]
async fn config_maps_are_maintained_without_the_permission_to_list_namespaces() {
    let platform = with_a_copy().await;
    platform.world().forbidden = "namespaces";
    platform.world().remove("configmaps", NAME);
    platform.world().edit("configmaps@shop", NAME)["data"]["ca.crt"] = json!("stale");
    rounds(&platform, 1).await;
    for plural in ["configmaps", "configmaps@shop"] {
        assert_eq!(published(&platform, plural), secret(&platform, "ca.crt"));
    }
    let applied = platform.world().condition("ObjectsApplied");
    assert!(applied.contains("list Namespaces"), "{applied}");
}

#[tokio::test]
async fn ca_config_map_gets_an_owner_reference_only_in_the_clusters_namespace() {
    let platform = with_a_copy().await;
    let owners = platform.world().edit("configmaps", NAME)["metadata"]["ownerReferences"].take();
    rounds(&platform, 1).await;
    let world = platform.world();
    for (plural, expected) in [("configmaps", owners), ("configmaps@shop", json!(null))] {
        assert_eq!(
            world.get(plural, NAME).unwrap()["metadata"]["ownerReferences"],
            expected
        );
    }
}

fn count_copies(platform: &FakeKube) -> usize {
    let world = platform.world();
    world
        .objects
        .iter()
        .filter(|(plural, ..)| plural.starts_with("configmaps@team"))
        .count()
}

#[tokio::test]
async fn a_reconcile_writes_at_most_a_hundred_ca_config_maps() {
    let platform = settled(json!({"servers": 1, "tls": {"caBundle": {}}})).await;
    for team in 0..130 {
        ask(&platform, &format!("team-{team}"), "prod");
    }
    for (tls, counts) in [(json!({"caBundle": {}}), [100, 130]), (json!({}), [30, 0])] {
        platform.world().change("tls", tls);
        for (count, said) in counts.into_iter().zip(["30 more copies", "True"]) {
            rounds(&platform, 1).await;
            assert_eq!(count_copies(&platform), count);
            let applied = platform.world().condition("ObjectsApplied");
            assert!(applied.contains(said), "{applied}");
        }
    }
    rounds(&platform, 1).await;
    assert_eq!(published(&platform, "configmaps"), None);
}

#[tokio::test]
async fn a_hundred_unwritable_ca_config_maps_do_not_starve_another_namespace() {
    let platform = with_a_copy().await;
    for number in 0..100 {
        ask(&platform, &format!("taken-{number}"), "prod");
        let foreign = json!({"metadata": {"name": NAME}});
        platform
            .world()
            .store(&format!("configmaps@taken-{number}"), NAME, foreign);
    }
    ask(&platform, "team", "prod");
    for _ in 0..5 {
        rounds(&platform, 1).await;
    }
    assert_eq!(count_copies(&platform), 1);
}
