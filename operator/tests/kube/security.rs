//! Keys, certificates and tokens against the in-memory Kubernetes, whose agents reject invalid credentials.

use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, TYPO};
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{annotate, off, pods, rest, settled, unprotected};

pub(crate) fn security(platform: &FakeKube) -> [String; 3] {
    let security = platform.world().cluster()["status"]["security"].clone();
    ["gossip", "tls", "acl"].map(|part| security[part].as_str().unwrap_or_default().to_owned())
}

pub(crate) fn full() -> [String; 3] {
    ["Full"; 3].map(str::to_owned)
}

fn turn_on(platform: &FakeKube) {
    let mut world = platform.world();
    world.change("gossip", json!({"enabled": true}));
    world.change("tls", json!({"mode": "Generated"}));
    world.change("acl", json!({"enabled": true}));
}

/// Data of the cluster's Secret.
pub(crate) fn cluster_secret(platform: &FakeKube) -> Value {
    platform.world().get("secrets", "demo-security").unwrap()["data"].clone()
}

#[tokio::test]
async fn security_secrets_are_created_before_the_first_stateful_set() {
    let platform = FakeKube::new(json!({"servers": 3, "clients": 1}));
    rest(&platform).await;
    assert_eq!(security(&platform), full());
    let world = platform.world();
    let write = |what: &str| world.writes.iter().position(|write| write.contains(what));
    let first = write("POST statefulsets").unwrap();
    assert!(write("POST secrets").unwrap() < first, "{:?}", world.writes);
    // The two Secrets that server and client pods mount are also created first.
    let made = world.writes[..first].iter();
    let made = made.filter(|write| *write == "POST secrets").count();
    assert_eq!(made, 3, "{:?}", world.writes);
}

#[tokio::test]
async fn an_old_cluster_is_unchanged_until_the_spec_enables_security() {
    let platform = settled(unprotected(3)).await;
    rest(&platform).await;
    assert!(platform.world().list("secrets").next().is_none());
    // A spec from before these fields existed.
    for (field, _) in off() {
        platform.world().change(field, Value::Null);
    }
    let before = pods(&platform);
    rest(&platform).await;
    assert_eq!(
        pods(&platform),
        before,
        "a new operator must not restart any pod"
    );
    assert!(platform.world().list("secrets").next().is_none());
    turn_on(&platform);
    rest(&platform).await;
    assert_eq!(security(&platform), full());
    // Disabling again, except for gossip encryption.
    platform.world().change("tls", json!({"mode": "Disabled"}));
    platform.world().change("acl", json!({"enabled": false}));
    rest(&platform).await;
    assert_eq!(
        security(&platform),
        ["Full", "Disabled", "Disabled"].map(str::to_owned)
    );
}

#[tokio::test]
#[ignore = "make test-all"]
async fn security_is_enabled_despite_a_fault_in_any_request() {
    let start = settled(unprotected(3)).await;
    rest(&start).await;
    turn_on(&start);
    with_a_fault_in_any_request(&start, async |platform, what| {
        let is_end = |step: &Step| {
            *step == Step::Steady && platform.world().rests() && security(platform) == full()
        };
        run_until(platform, what, is_end).await;
    })
    .await;
}

#[tokio::test]
async fn keys_and_certificates_rotate_on_request_without_restarts() {
    let platform = settled(json!({"servers": 3, "clients": 1})).await;
    rest(&platform).await;
    let before = pods(&platform);
    for (annotation, keys) in [
        ("rotate-gossip-key", &["gossip.key"][..]),
        ("rotate-certificates", &["server.crt", "client.crt"]),
        ("rotate-authority", &["ca.crt", "signer.key", "server.key"]),
    ] {
        let old = cluster_secret(&platform);
        annotate(&platform, &format!("consulcluster.dev/{annotation}"), "1");
        rest(&platform).await;
        let new = cluster_secret(&platform);
        for key in keys {
            assert_ne!(old[key], new[key], "{annotation}: {key}");
        }
        assert!(new["gossip-old.key"].is_null() && new["next-ca.crt"].is_null());
        // The same value is not a new request.
        rest(&platform).await;
        assert_eq!(cluster_secret(&platform), new, "{annotation}");
    }
    assert_eq!(pods(&platform), before);
}

#[tokio::test]
async fn a_replaced_management_token_stays_revoked_after_a_restore_and_an_edit() {
    let platform = settled(json!({"servers": 1})).await;
    rest(&platform).await;
    let token = || platform.world().secret("demo-security", "token").unwrap();
    annotate(&platform, "consulcluster.dev/rotate-token", "1");
    rest(&platform).await;
    let old = token();
    let encoded = cluster_secret(&platform)["token"].take();
    let before = pods(&platform);
    let snapshot = platform.world().consul.clone();
    assert!(snapshot.is_management(&old));

    annotate(&platform, "consulcluster.dev/rotate-token", "2");
    run_until(&platform, "the restart", |step| {
        matches!(step, Step::ReplaceServer { .. })
    })
    .await;
    let consul = platform.world().consul.clone();
    assert!(
        consul.has_token(&old) && !consul.is_management(&old),
        "the old token must be revoked but kept, or a leader would recreate it"
    );
    rest(&platform).await;
    let new = token();
    assert!(platform.world().consul.is_management(&new));
    assert_ne!(pods(&platform), before);

    platform.world().consul = snapshot;
    platform.world().edit("secrets", "demo-security")["data"]["token"] = encoded;
    rest(&platform).await;
    assert_eq!(token(), new);
    assert!(!platform.world().consul.has_token(&old));
}

#[tokio::test]
async fn a_snapshot_restore_in_the_middle_of_a_token_rotation_does_not_revive_the_old_token() {
    let platform = FakeKube::new(json!({"servers": 1}));
    let token = || platform.world().secret("demo-security", "token").unwrap();
    rest(&platform).await;
    annotate(&platform, "consulcluster.dev/rotate-token", "1");
    rest(&platform).await;
    let old = token();
    let snapshot = platform.world().consul.clone();
    platform
        .world()
        .change("updatePolicy", json!({"pauseBefore": "Updating"}));
    annotate(&platform, "consulcluster.dev/rotate-token", "2");
    run_until(&platform, "the pause", |step| matches!(step, Step::Wait(_))).await;

    platform.world().consul = snapshot;
    rounds(&platform, 5).await;
    let consul = platform.world().consul.clone();
    assert!(consul.is_management(&token()), "{}", platform.why());
    assert!(consul.has_token(&old) && !consul.is_management(&old));
}

#[tokio::test]
async fn manually_edited_management_token_takes_effect_after_a_bad_change_is_reverted() {
    use base64::Engine as _;
    const NEW: &str = "8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11";
    let platform = settled(json!({"servers": 1})).await;
    rest(&platform).await;
    platform.world().change("config", json!({TYPO: "DEBUG"}));
    let encoded = base64::engine::general_purpose::STANDARD.encode(format!("{NEW}\n"));
    platform.world().edit("secrets", "demo-security")["data"]["token"] = json!(encoded);
    rounds(&platform, 10).await;
    let message = platform.world().condition("Stalled");
    assert!(
        message.contains("management token waits until the failed change"),
        "{message}"
    );
    assert!(!platform.world().consul.has_token(NEW));

    platform.world().change("config", json!({}));
    rest(&platform).await;
    assert!(platform.world().consul.is_management(NEW));
    assert_eq!(
        platform.world().secret("demo-security", "token").unwrap(),
        NEW
    );
}

#[tokio::test]
async fn a_recreated_resource_adopts_its_keys_with_its_volumes() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    let before = cluster_secret(&platform);
    platform.world().delete_cluster();
    platform.world().make_cluster(json!({"servers": 3}));
    rest(&platform).await;
    assert_eq!(cluster_secret(&platform), before);
    assert_eq!(security(&platform), full());
}

#[tokio::test]
async fn no_pod_starts_before_the_secrets_of_the_spec_are_valid() {
    let spec = json!({"servers": 3, "gossip": {"secretRef": {"name": "mine"}}});
    let platform = FakeKube::new(spec);
    let operator = platform.operator();
    let put = |key: &str| {
        use base64::Engine as _;
        let text = base64::engine::general_purpose::STANDARD.encode(key);
        let mut world = platform.world();
        world.store(
            "secrets",
            "mine",
            json!({"metadata": {"name": "mine"}, "data": {"key": text}}),
        );
    };
    let key = "cg8StVXbQJ0gPvMd9o7yrg==";
    for (given, expected) in [
        (None, "Secret mine is missing"),
        (Some("short"), "Secret mine: key:"),
    ] {
        if let Some(text) = given {
            put(text);
        }
        for _ in 0..3 {
            platform.round(&operator).await;
        }
        let world = platform.world();
        assert!(
            world.condition("Reconciling").contains(expected),
            "{}",
            world.condition("Reconciling")
        );
        assert!(world.condition("Stalled").starts_with("False"));
        assert!(world.list("statefulsets").next().is_none());
    }
    put(key);
    rest(&platform).await;
    assert_eq!(
        platform
            .world()
            .secret("demo-security", "gossip.key")
            .as_deref(),
        Some(key)
    );
}

/// Joins an agent that runs outside of Kubernetes, such as on a virtual machine.
fn join_from_outside(platform: &FakeKube, name: &str) {
    let mut world = platform.world();
    world.agents.launch(name, false, false);
    for _ in 0..3 {
        world.agents.pass();
    }
    world.agents.tell_join(name, "demo-server-0");
}

async fn rounds(platform: &FakeKube, count: usize) {
    let operator = platform.operator();
    for _ in 0..count {
        platform.round(&operator).await;
    }
}

#[tokio::test]
async fn security_is_not_enforced_until_external_agents_are_confirmed_or_have_left() {
    const READY: &str = "consulcluster.dev/outside-agents-ready";
    let mut spec = unprotected(3);
    spec["clients"] = json!(1);
    let platform = FakeKube::new(spec);
    rest(&platform).await;
    join_from_outside(&platform, "vm-1");
    join_from_outside(&platform, "vm-2");
    turn_on(&platform);
    let operator = platform.operator();
    let said = "waiting for external agents: vm-1, vm-2 are not pods of this cluster and may not have the gossip key";
    let message = || platform.world().cluster()["status"]["security"]["message"].to_string();
    for _ in 0..400 {
        platform.round(&operator).await;
        if message().contains(said) {
            break;
        }
    }
    assert!(message().contains(said), "{}", message());
    rounds(&platform, 10).await;
    let prepared = ["Prepared"; 3].map(str::to_owned);
    assert_eq!(security(&platform), prepared);
    assert!(platform.world().condition("Reconciling").contains(said));
    // One agent is confirmed, and the other one leaves.
    annotate(&platform, READY, "vm-1");
    rounds(&platform, 10).await;
    assert_eq!(security(&platform), prepared);
    platform.world().agents.tell_leave("vm-2");
    rest(&platform).await;
    assert_eq!(security(&platform), full());
}
