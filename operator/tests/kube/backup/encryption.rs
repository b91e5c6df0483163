//! Encrypted snapshots: the choice that is required, and which pod gets which key.

use serde_json::{Value, json};

use super::{End, Scene, bucket, claim, condition, nightly};
use crate::fake_kube::NEXT_RELEASE;

/// A public key whose private key was discarded.
const RECIPIENT: &str = "age15edy8779d3g08l2tcl8fvumfhqwqllua0p4mzxecczy4p7yud5dskae23x";

fn encrypted(mut spec: Value) -> Value {
    spec["encryption"] = json!({"recipients": [RECIPIENT]});
    spec
}

fn edit_schedule(scene: &Scene, field: &str, value: Value) {
    let mut world = scene.platform.world();
    world.edit("consulsnapshotschedules", "nightly")["spec"][field] = value;
}

/// Lets the schedule create the snapshot of the next hour and its Job. Returns the snapshot's name.
async fn start_next(scene: &Scene) -> String {
    scene.pass(60);
    scene.schedule().await;
    let name = scene.names("consulsnapshots").pop().unwrap();
    assert_eq!(scene.snapshot(&name).await["phase"], "Running");
    name
}

#[tokio::test]
async fn a_snapshot_without_a_valid_choice_of_encryption_fails_without_a_job() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let cut = json!({"recipients": [&RECIPIENT[..60]]});
    for (name, encryption, wanted) in [
        (
            "undecided",
            Value::Null,
            ["encryption.recipients", "encryption.disabled"],
        ),
        ("cut", cut, ["encryption.recipients", "not a public key"]),
    ] {
        let spec = json!({"cluster": "demo", "destination": bucket(), "encryption": encryption});
        scene.make("ConsulSnapshot", name, spec);
        let status = scene.snapshot(name).await;
        assert_eq!(status["phase"], "Failed");
        let message = status["message"].to_string();
        assert!(
            wanted.iter().all(|part| message.contains(part)),
            "{message}"
        );
    }
    assert_eq!(scene.names("jobs"), [""; 0]);
}

#[tokio::test]
async fn the_snapshot_before_a_downgrade_runs_an_agent_that_can_encrypt() {
    let scene = Scene::new(json!({"servers": 1, "image": NEXT_RELEASE})).await;
    scene.platform.world().change("image", json!("agent:0.7.0"));
    let spec = json!({"cluster": "demo", "destination": bucket()});
    scene.make("ConsulSnapshot", "before", encrypted(spec));
    scene.snapshot("before").await;
    let pod = &scene.job()["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["image"], NEXT_RELEASE);
}

#[tokio::test]
async fn a_stored_schedule_saves_plain_snapshots_until_its_owner_has_chosen() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshotSchedule", "nightly", nightly(1));
    let status = scene.schedule().await;
    assert_eq!(condition(&status, "Ready"), "True Scheduled");
    assert_eq!(condition(&status, "EncryptionChosen"), "False NotChosen");

    let plain = start_next(&scene).await;
    assert!(scene.job().to_string().contains("AGENT_NO_ENCRYPTION"));
    let plain_file = scene.arguments().pop().unwrap();
    scene.take(&plain, &End::Saved(&[])).await;

    edit_schedule(&scene, "encryption", json!({"recipients": [RECIPIENT]}));
    let name = start_next(&scene).await;
    assert_eq!(
        condition(&scene.schedule().await, "EncryptionChosen"),
        "True Encrypted"
    );
    let arguments = scene.arguments();
    assert!(arguments.contains(&format!("-recipient={RECIPIENT}")));
    assert!(arguments.contains(&format!("-delete={plain_file}")));
    assert!(arguments.last().unwrap().ends_with(".snap.age"));
    assert!(!scene.job().to_string().contains("AGENT_NO_ENCRYPTION"));

    // A backup tool creates the resource again, with another UID and without its status.
    let file = scene.take(&name, &End::Saved(&[])).await["file"].take();
    {
        let mut world = scene.platform.world();
        let snapshot = world.edit("consulsnapshots", &name);
        snapshot["metadata"]["uid"] = json!("99999999");
        snapshot["status"] = Value::Null;
    }
    let status = scene.snapshot(&name).await;
    assert_eq!(
        (&status["phase"], &status["file"]),
        (&json!("Completed"), &file)
    );

    edit_schedule(
        &scene,
        "encryption",
        json!({"recipients": [&RECIPIENT[..60]]}),
    );
    assert_eq!(
        condition(&scene.schedule().await, "Stalled"),
        "True InvalidRecipient"
    );
}

/// Checks that only the agent's container of the only Job has the private key of the Secret `key`.
fn check_private_key(scene: &Scene) {
    let flag = "-private-key=/secrets/key/private-key".to_owned();
    assert!(scene.arguments().contains(&flag));
    let pod = scene.job()["spec"]["template"]["spec"].take();
    let has = |list: &Value, wanted: Value| list.as_array().unwrap().contains(&wanted);
    let items = json!([{"key": "private-key", "path": "private-key"}]);
    let secret = json!({"secretName": "key", "items": items, "optional": true});
    assert!(
        has(
            &pod["volumes"],
            json!({"name": "private-key", "secret": secret})
        ),
        "{pod}"
    );
    let mount = json!({"name": "private-key", "mountPath": "/secrets/key", "readOnly": true});
    assert!(has(&pod["containers"][0]["volumeMounts"], mount), "{pod}");
    assert!(!pod["initContainers"].to_string().contains("private-key"));
}

#[tokio::test]
async fn restore_tests_of_encrypted_snapshots_ask_for_the_private_key_at_once() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let mut spec = encrypted(nightly(2));
    spec["restoreTest"] = json!({});
    scene.make("ConsulSnapshotSchedule", "nightly", spec);
    let status = scene.schedule().await;
    assert_eq!(condition(&status, "Stalled"), "True PrivateKeyMissing");
    assert_eq!(condition(&status, "EncryptionChosen"), "True Encrypted");

    // Snapshots go on meanwhile.
    let name = start_next(&scene).await;
    scene.take(&name, &End::Saved(&[])).await;
    let message = scene.schedule().await["restoreTest"]["message"].to_string();
    assert!(message.contains("privateKeySecret"), "{message}");
    assert_eq!(scene.names("jobs"), [""; 0]);

    edit_schedule(&scene, "restoreTest", json!({"privateKeySecret": "key"}));
    assert_eq!(
        condition(&scene.schedule().await, "Ready"),
        "True Scheduled"
    );
    check_private_key(&scene);
    scene.end(&End::Saved(&[]));
    for _ in 0..2 {
        scene.schedule().await;
    }

    start_next(&scene).await;
    assert!(!scene.job().to_string().contains("private-key"));
}

#[tokio::test]
async fn a_restore_of_an_encrypted_snapshot_waits_for_the_private_key() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make(
        "ConsulSnapshot",
        "now",
        encrypted(json!({"cluster": "demo", "destination": claim()})),
    );
    scene.take("now", &End::Saved(&[])).await;
    scene.make(
        "ConsulRestore",
        "back",
        json!({"cluster": "demo", "source": {"snapshot": "now"}}),
    );
    let status = scene.restore("back").await;
    assert_eq!(status["phase"], "Pending");
    assert_eq!(condition(&status, "Stalled"), "True InvalidSource");

    scene.correct("back", "privateKeySecret", json!("key"));
    scene.restore("back").await;
    check_private_key(&scene);
}
