//! The tokens of another cluster's operator do not survive a restore.

use http::Method;
use serde_json::json;

use super::{End, Scene};
use crate::fake_kube::{Cut, FakeKube};
use crate::support::cluster::{rest, settled};

const OWN_TOKENS: [&str; 2] = ["agent.token", "dns.token"];

/// The descriptions and policies of a snapshot's tokens, oldest first, and whether each token stays.
const SNAPSHOT: [(&str, &str, bool); 6] = [
    ("Initial Management Token", "global-management", true),
    ("Initial Management Token", "global-management", false),
    (
        "Operator of ConsulCluster old/c in datacenter dc1",
        "global-management",
        false,
    ),
    (
        "Agents of this cluster register themselves and their services' checks",
        "consul-operator-agents",
        false,
    ),
    (
        "Agents of this cluster answer DNS",
        "consul-operator-dns",
        false,
    ),
    ("ConsulACLToken old/app", "consul-operator-dns", true),
];

/// Replaces the cluster's ACLs with those of [`SNAPSHOT`]. The secret ID of each token is `secret-POSITION`.
fn restore_acls(platform: &FakeKube) {
    let consul = &mut platform.world().consul;
    consul.forget_acls();
    for name in ["consul-operator-agents", "consul-operator-dns"] {
        consul.request(&Method::PUT, "/v1/acl/policy", &json!({"Name": name}));
    }
    for (position, (description, policy, _)) in SNAPSHOT.into_iter().enumerate() {
        let token = json!({"SecretID": format!("secret-{position}"), "Description": description, "Policies": [{"Name": policy}]});
        consul.request(&Method::PUT, "/v1/acl/token", &token);
    }
}

fn assert_only_foreign_tokens_are_gone(platform: &FakeKube) {
    for (position, (description, _, stays)) in SNAPSHOT.into_iter().enumerate() {
        let exists = platform
            .world()
            .consul
            .has_token(&format!("secret-{position}"));
        assert_eq!(exists, stays, "{position}: {description}");
    }
}

#[tokio::test]
async fn restore_completes_only_after_the_tokens_of_another_operator_are_deleted() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let platform = &scene.platform;
    rest(platform).await;
    scene.start_restore("back", "other.snap").await;
    restore_acls(platform);
    scene.end(&End::Saved(&[]));
    assert_eq!(scene.restore("back").await["phase"], "Running");

    platform.round(&platform.operator()).await;
    assert_only_foreign_tokens_are_gone(platform);
    assert_eq!(scene.restore("back").await["phase"], "Completed");
}

#[tokio::test]
async fn tokens_of_another_operator_are_deleted_despite_an_interruption_at_any_request() {
    let start = settled(json!({"servers": 1})).await;
    rest(&start).await;
    restore_acls(&start);
    for at in 0..8 {
        let platform = start.fork();
        platform.world().cut = Some((at, Cut::Before));
        rest(&platform).await;
        assert_only_foreign_tokens_are_gone(&platform);
        let world = platform.world();
        for key in OWN_TOKENS {
            assert!(
                world
                    .consul
                    .has_token(&world.secret("demo-security", key).unwrap()),
                "{key}"
            );
        }
    }
}
