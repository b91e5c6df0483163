//! Every part of the spec takes effect, or is named in a warning.

use agent_client::tls::pem::has_dns_name;
use serde_json::json;

use crate::fake_kube::FakeKube;
use crate::support::cluster::{rest, rounds, settled};

fn is_certified(platform: &FakeKube, name: &str) -> bool {
    has_dns_name(
        &platform
            .world()
            .secret("demo-server-secure", "cert.pem")
            .unwrap(),
        name,
    )
}

#[tokio::test]
async fn settings_that_cannot_take_effect_are_named_in_the_status() {
    let start = settled(json!({"servers": 3, "resources": {"limits": {"memory": "128Mi"}}})).await;
    let apart = |label: &str| {
        let term =
            json!({"topologyKey": "zone", "labelSelector": {"matchLabels": {label: "server"}}});
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
    };
    let policy = |policy: &str| json!({"acl": {"default_policy": policy}});
    let writers = |range: &str| json!({"http_config": {"allow_write_http_from": [range]}});
    for (field, wrong, right, named) in [
        (
            "config",
            policy("allow"),
            policy("deny"),
            "spec.config.acl.default_policy",
        ),
        (
            "config",
            writers("127.0.0.0/8"),
            writers("10.0.0.0/8"),
            "allow_write_http_from",
        ),
        (
            "affinity",
            apart("component"),
            apart("consulcluster.dev/role"),
            "podAntiAffinity",
        ),
        ("stateQuota", json!("2Gi"), json!("16Mi"), "spec.stateQuota"),
    ] {
        for (value, is_named) in [(wrong, true), (right, false)] {
            let platform = start.fork();
            platform.world().change(field, value);
            rounds(&platform, 1).await;
            // Search the conditions too, because a long `status.message` is truncated.
            let status = platform.world().cluster()["status"].clone();
            let message = format!("{} {}", status["message"], status["conditions"]);
            assert_eq!(message.contains(named), is_named, "{named}: {message}");
        }
    }
}

#[tokio::test]
async fn a_missing_permission_to_replace_lost_servers_is_reported_before_a_node_is_lost() {
    let start = settled(json!({"servers": 3})).await;
    for resource in ["nodes", "persistentvolumes"] {
        let platform = start.fork();
        let is_reported = async || {
            rounds(&platform, 1).await;
            let message = platform.world().condition("Reconciling");
            message.contains("replaceLostServerAfterSeconds has no effect")
        };
        platform.world().forbidden = resource;
        assert!(!is_reported().await, "no field needs {resource}");

        let recovery = json!({"replaceLostServerAfterSeconds": 600});
        platform.world().change("recovery", recovery);
        assert!(is_reported().await, "{resource}");
        assert!(platform.world().events.contains(&"NodesNotReadable".into()));

        platform.world().forbidden = "";
        assert!(!is_reported().await, "{resource}");
    }
}

#[tokio::test]
async fn the_certificate_is_reissued_for_new_names_or_a_new_datacenter() {
    let platform = settled(json!({"servers": 1})).await;
    platform
        .world()
        .change("tls", json!({"certificateNames": ["*.example.com"]}));
    rest(&platform).await;
    assert!(is_certified(&platform, "consul.example.com"));

    let secret = platform.world().remove("secrets", "demo-security").unwrap();
    let next = FakeKube::new(json!({"servers": 1, "datacenter": "east"}));
    next.world().store("secrets", "demo-security", secret);
    rounds(&next, 2).await;
    assert!(is_certified(&next, "server.east.consul"));
}

#[tokio::test]
async fn a_status_with_an_old_observed_time_is_rewritten() {
    let platform = settled(json!({"servers": 1})).await;
    rest(&platform).await;
    let old = json!("2020-01-01T00:00:00Z");
    platform.world().edit("consulclusters", "demo")["status"]["observedTime"] = old.clone();
    rounds(&platform, 1).await;
    assert_ne!(platform.world().cluster()["status"]["observedTime"], old);
}

#[tokio::test]
async fn every_crd_has_a_default_status_that_does_not_prevent_the_bootstrap() {
    let platform = FakeKube::new(json!({"servers": 1}));
    for (name, text) in operator::crd::manifests().unwrap() {
        let crd: serde_json::Value = serde_yaml::from_str(&text).unwrap();
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let status = &schema["properties"]["status"]["default"];
        assert_eq!(status["observedGeneration"], -1, "{name}");
        if name.starts_with("consulclusters.") {
            platform.world().edit("consulclusters", "demo")["status"] = status.clone();
        }
    }
    assert!(platform.settle(&platform.operator()).await);
    assert_eq!(
        platform.world().cluster()["status"]["observedGeneration"],
        1
    );
}
