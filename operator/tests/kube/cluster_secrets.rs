//! The Secret with a cluster's keys, certificates and tokens is lost or damaged.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, PLACE};
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::security::{cluster_secret, full, security};
use crate::support::cluster::{pods, rest, settled, unprotected};
use operator::plan::Step;

const SECRET: &str = "demo-security";
const RENDERED: [&str; 2] = ["demo-server-secure", "demo-client-secure"];

/// Deletes Secrets, and returns them.
fn lose(platform: &FakeKube, names: &[&str]) -> Vec<Value> {
    let mut world = platform.world();
    let take = |name: &&str| world.remove("secrets", name).unwrap();
    names.iter().map(take).collect()
}

/// Puts lost Secrets back unchanged.
fn restore(platform: &FakeKube, secrets: &[Value]) {
    let objects = &mut platform.world().objects;
    for secret in secrets {
        let name = secret["metadata"]["name"].as_str().unwrap();
        objects.insert("secrets", name, secret.clone());
    }
}

/// Asserts that for several rounds only the status is written, and that `Stalled` contains these texts.
async fn stalls(platform: &FakeKube, expected: &[&str]) {
    let writes = platform.world().writes.len();
    let operator = platform.operator();
    for _ in 0..5 {
        platform.round(&operator).await;
    }
    let world = platform.world();
    let own = |write: &&String| *write == "PUT consulclusters/demo/status";
    let made = &world.writes[writes..];
    assert!(made.iter().all(|write| own(&write)), "{made:?}");
    let said = world.condition("Stalled");
    for expected in expected {
        assert!(said.contains(expected), "{said}");
    }
    assert!(!world.condition("Ready").starts_with("True"));
}

#[tokio::test]
async fn a_lost_secret_is_rebuilt_without_disconnecting_agents() {
    let platform = settled(json!({"servers": 3, "clients": 1})).await;
    rest(&platform).await;
    let before = cluster_secret(&platform);
    let running = pods(&platform);
    lose(&platform, &[SECRET]);
    let writes = platform.world().writes.len();
    let operator = platform.operator();
    platform.round(&operator).await;
    {
        let world = platform.world();
        // The Secret is stored before any write that depends on it.
        assert_eq!(world.writes[writes], "POST secrets");
        assert!(world.events.iter().any(|reason| reason == "SecretRebuilt"));
        let said = world.cluster()["status"]["security"]["message"].to_string();
        let lost = "Secret demo-security was lost and rebuilt from demo-server-secure and demo-client-secure; ";
        assert!(said.contains(lost), "{said}");
        assert!(world.condition("Reconciling").contains(lost));
    }
    let again = cluster_secret(&platform);
    let same = [
        "gossip.key",
        "ca.crt",
        "server.crt",
        "server.key",
        "client.crt",
        "token",
        "agent.token",
        "dns.token",
        "recovery.token",
        "client-recovery.token",
    ];
    for key in same {
        assert_eq!(again[key], before[key], "{key}");
    }
    assert!(again["signer.key"].is_null());
    rest(&platform).await;
    let after = cluster_secret(&platform);
    assert_eq!(after["gossip.key"], before["gossip.key"]);
    assert_eq!(after["token"], before["token"]);
    assert!(after["signer.key"].is_string() && after["ca.crt"] != before["ca.crt"]);
    assert!(after["next-ca.crt"].is_null() && after["gossip-old.key"].is_null());
    assert_eq!(pods(&platform), running, "no pod may restart");
    assert_eq!(security(&platform), full());
    // The rebuild happens only once.
    rest(&platform).await;
    assert_eq!(cluster_secret(&platform), after);
}

/// Secrets are not watched, and a steady cluster only gets a quick check.
#[tokio::test]
async fn steady_cluster_gets_a_deleted_or_changed_secret_back_in_the_next_reconcile() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    let operator = platform.operator();
    let reconcile_times = async |count: usize| {
        for _ in 0..count {
            let (step, _) = operator
                .reconcile_if_changed(PLACE.0, PLACE.1, Some("1".to_owned()))
                .await
                .unwrap();
            assert_eq!(step, Step::Steady);
        }
    };
    reconcile_times(5).await;
    let before = cluster_secret(&platform);
    for rendered in RENDERED {
        for changed in [false, true] {
            let mut object = platform.world().remove("secrets", rendered).unwrap();
            let kept = object["data"].clone();
            if changed {
                object["data"]["ca.pem"] = json!("");
                platform.world().store("secrets", rendered, object);
            }
            reconcile_times(1).await;
            let data = platform.world().get("secrets", rendered).unwrap()["data"].clone();
            assert_eq!(
                data, kept,
                "{rendered} must be restored, changed: {changed}"
            );
            reconcile_times(3).await;
        }
    }
    lose(&platform, &[SECRET]);
    reconcile_times(1).await;
    assert_eq!(cluster_secret(&platform)["token"], before["token"]);
}

#[tokio::test]
async fn losing_the_security_secret_and_a_mounted_secret_stalls_the_operator() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    for rendered in RENDERED {
        let before = (cluster_secret(&platform), pods(&platform));
        let kept = lose(&platform, &[SECRET, rendered]);
        let missing = format!("Secret {rendered} is missing as well");
        let remedy = "restore Secret demo-security from a backup, or demo-server-secure and demo-client-secure";
        stalls(
            &platform,
            &["Secret demo-security is missing", &missing, remedy],
        )
        .await;
        restore(&platform, &kept);
        rest(&platform).await;
        assert_eq!((cluster_secret(&platform), pods(&platform)), before);
    }
    // The other two Secrets are sufficient.
    let kept = lose(&platform, &[SECRET, RENDERED[0]]);
    stalls(&platform, &["Secret demo-security is missing"]).await;
    restore(&platform, &kept[1..]);
    rest(&platform).await;
    assert_eq!(security(&platform), full());
}

#[tokio::test]
async fn a_damaged_secret_stalls_the_operator_with_the_reason() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    let before = (cluster_secret(&platform), pods(&platform));
    let wrong = STANDARD.encode("a typing error");
    let cases = [
        ("ca.crt", None, "ca.crt is missing"),
        ("gossip.key", Some(&wrong), "gossip.key: a gossip key is"),
        (
            "server.key",
            Some(&wrong),
            "server.key: there is no private key",
        ),
        ("token", Some(&wrong), "token is not a UUID"),
    ];
    for (key, wrong, expected) in cases {
        let kept = platform.world().get("secrets", SECRET).unwrap().clone();
        {
            let mut world = platform.world();
            let data = world.edit("secrets", SECRET)["data"]
                .as_object_mut()
                .unwrap();
            match wrong {
                None => drop(data.remove(key)),
                Some(wrong) => drop(data.insert(key.into(), json!(wrong))),
            }
        }
        stalls(
            &platform,
            &[
                "Secret demo-security: ",
                expected,
                "restore it from a backup, or delete it",
            ],
        )
        .await;
        // The running agents are not affected.
        assert_eq!(
            (security(&platform), pods(&platform)),
            (full(), before.1.clone())
        );
        platform.world().objects.insert("secrets", SECRET, kept);
        rest(&platform).await;
        assert_eq!(cluster_secret(&platform), before.0);
    }
}

#[tokio::test]
async fn a_secret_rebuild_stalls_if_template_and_status_have_different_security_stages() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    let kept = lose(&platform, &[SECRET]);
    let set = platform
        .world()
        .get("statefulsets", "demo-server")
        .unwrap()
        .clone();
    {
        let mut world = platform.world();
        let pod = &mut world.edit("statefulsets", "demo-server")["spec"]["template"]["spec"];
        let args = pod["containers"][0]["args"].as_array_mut().unwrap();
        args.retain(|arg| !arg.as_str().unwrap().contains("/gossip-"));
    }
    stalls(
        &platform,
        &["StatefulSet demo-server has gossip=Disabled,tls=Full,acl=Full"],
    )
    .await;
    restore(&platform, &kept);
    platform
        .world()
        .objects
        .insert("statefulsets", "demo-server", set);
    rest(&platform).await;
}

#[tokio::test]
async fn recreated_cluster_with_old_volumes_stalls_until_its_secrets_are_restored() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    platform.world().delete_cluster();
    let kept = lose(&platform, &[SECRET]);
    platform.world().make_cluster(json!({"servers": 3}));
    stalls(
        &platform,
        &[
            "Secret demo-security is missing",
            "Secret demo-server-secure is missing as well",
        ],
    )
    .await;
    restore(&platform, &kept);
    rest(&platform).await;
    assert_eq!(security(&platform), full());
}

#[tokio::test]
async fn a_lost_secret_is_rebuilt_after_a_pause() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    platform.world().change("paused", json!(true));
    lose(&platform, &[SECRET]);
    let operator = platform.operator();
    for _ in 0..3 {
        platform.round(&operator).await;
    }
    assert!(platform.world().get("secrets", SECRET).is_none());
    platform.world().change("paused", json!(false));
    rest(&platform).await;
    assert!(platform.world().get("secrets", SECRET).is_some());
}

#[tokio::test]
async fn a_cluster_without_security_has_no_secret_to_rebuild() {
    let platform = settled(unprotected(3)).await;
    rest(&platform).await;
    assert!(platform.world().list("secrets").next().is_none());
    assert!(
        !platform
            .world()
            .events
            .contains(&"SecretRebuilt".to_owned())
    );
}

#[tokio::test]
#[ignore = "make test-all"]
async fn a_rebuild_completes_despite_a_fault_in_any_request() {
    let start = settled(json!({"servers": 3})).await;
    rest(&start).await;
    let before = cluster_secret(&start);
    lose(&start, &[SECRET]);
    with_a_fault_in_any_request(&start, async |platform, what| {
        let is_end = |step: &Step| *step == Step::Steady && is_whole(platform);
        run_until(platform, what, is_end).await;
        let after = cluster_secret(platform);
        assert_eq!(after["gossip.key"], before["gossip.key"], "{what}");
        assert_eq!(after["token"], before["token"], "{what}");
        assert_ne!(after["ca.crt"], before["ca.crt"], "{what}");
    })
    .await;
}

fn is_whole(platform: &FakeKube) -> bool {
    let world = platform.world();
    let secret = world.get("secrets", SECRET);
    let whole = |secret: &Value| {
        secret["metadata"]["annotations"]["consulcluster.dev/made-again"] == "whole"
    };
    secret.is_some_and(whole) && world.rests()
}
