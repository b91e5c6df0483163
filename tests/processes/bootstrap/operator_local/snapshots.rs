//! Snapshots without Kubernetes: a cluster is saved to a file, and a new cluster is restored from it, once.

use std::fs;
use std::process::Command;

use tests::local_cluster::{LocalCluster, condition, path};
use tests::{binary, run, source_path};

#[test]
fn a_new_cluster_restores_a_snapshot_file_once() {
    let old = LocalCluster::new("{servers: 1}");
    old.operator("up", &["--detach"]).success();
    let put = |cluster: &LocalCluster, key: &str| {
        let reply = cluster.server(0).put(&format!("/v1/kv/{key}"), "x");
        assert_eq!(reply.expect("an answer").status, 200);
    };
    let has = |cluster: &LocalCluster, key: &str| {
        let reply = cluster.server(0).get(&format!("/v1/kv/{key}?raw"));
        reply.expect("an answer").status == 200
    };
    put(&old, "before");
    let file = old.folder.path().join("state.snap");
    let output = old.operator("snapshot", &[path(&file)]).success();
    assert!(
        output.starts_with("Saved and verified snapshot to index "),
        "{output}"
    );
    let key = old.folder.path().join("backup.key");
    let public = run("agent", &["snapshot", "keygen", path(&key)]).success();
    run("agent", &["snapshot", "inspect", path(&file)]).success();
    old.operator("snapshot", &["--recipient", public.trim(), path(&file)])
        .success();
    old.operator("down", &[]).success();
    let output = old.operator("snapshot", &[path(&file)]).failure();
    assert!(output.contains("the cluster has no leader"), "{output}");

    let new = LocalCluster::new(&format!(
        "{{servers: 1, restoreFrom: {{file: {}}}}}",
        file.display()
    ));
    let output = new.operator("up", &["--detach"]).failure();
    assert!(output.contains("with --private-key FILE"), "{output}");
    assert!(new.agents().is_empty());
    let other = old.folder.path().join("other.key");
    run("agent", &["snapshot", "keygen", path(&other)]).success();
    let [key, other] = [key, other].map(|file| format!("--private-key={}", file.display()));
    let output = new.operator("up", &["--detach", &key, &other]).success();
    assert!(output.contains("restored to index "), "{output}");
    assert!(has(&new, "before"));
    assert_eq!(new.status()["status"]["restored"]["phase"], "Completed");
    put(&new, "after");
    // A restart does not restore the file again.
    new.operator("down", &[]).success();
    let output = new.operator("up", &["--detach"]).success();
    assert!(!output.contains("restored"), "{output}");
    assert!(has(&new, "before") && has(&new, "after"));
    new.operator("down", &[]).success();
}

#[test]
fn a_cluster_is_not_ready_until_its_file_is_restored_and_the_file_can_be_corrected() {
    let cluster = LocalCluster::new("{servers: 1}");
    let restore_from = |file: &str| {
        cluster.write(&format!("{{servers: 1, restoreFrom: {{file: {file}}}}}"));
    };
    let original = source_path("tests/data-dirs/0.7.0/state.snap");
    let copy = cluster.folder.path().join("state.snap");
    fs::copy(&original, &copy).expect("room");
    restore_from(path(&copy));

    // The file disappears after it was checked, when the first server starts.
    let program = cluster.folder.path().join("agent");
    let agent = binary("agent");
    let script = format!(
        "#!/bin/sh\nrm -f '{}'\nexec '{}' \"$@\"\n",
        copy.display(),
        agent.display()
    );
    // Another process writes the program. A child of a parallel test could inherit our descriptor, and keep the file busy.
    let source = program.with_extension("sh");
    fs::write(&source, script).expect("room");
    let installed = Command::new("install").args([&source, &program]).status();
    assert!(installed.expect("coreutils").success());
    let flags = ["--detach", "--agent", path(&program)];
    let output = cluster.operator("up", &flags).failure();
    assert!(output.contains("state.snap: No such file"), "{output}");
    assert_eq!(condition(&cluster.status()["status"], "Ready"), "False");
    let table = cluster.operator("status", &[]);
    assert_eq!(table.code, Some(2), "{table:?}");
    assert!(table.stdout.contains("No operator"), "{table:?}");

    restore_from(path(&original));
    let output = cluster.operator("up", &flags).success();
    assert!(output.contains("restored to index "), "{output}");
    cluster.wait_for("it is ready", |status| condition(status, "Ready") == "True");
    cluster.operator("down", &[]).success();
}

#[test]
fn an_interrupted_restore_is_not_repeated_and_its_remedy_makes_the_cluster_ready() {
    let file = source_path("tests/data-dirs/0.7.0/state.snap");
    let spec = |file: &str| format!("{{servers: 1, restoreFrom: {{file: {file}}}}}");
    let cluster = LocalCluster::new(&spec(path(&file)));
    cluster.operator("up", &["--detach"]).success();
    let reply = cluster.server(0).put("/v1/kv/after", "x");
    assert_eq!(reply.expect("an answer").status, 200);

    // This is the record that `up` leaves if it is killed during the restore.
    let record = cluster.dir().join("state.json");
    let text = fs::read_to_string(&record).expect("the record");
    fs::write(&record, text.replace(r#""Completed""#, r#""Running""#)).expect("room");

    let output = cluster.operator("up", &["--detach"]).failure();
    assert!(output.contains("remove spec.restoreFrom"), "{output}");
    let table = cluster.operator("status", &[]);
    assert_eq!(table.code, Some(2), "{table:?}");
    let conditions = cluster.status()["status"]["conditions"].to_string();
    assert!(
        conditions.contains("remove spec.restoreFrom"),
        "{conditions}"
    );
    cluster.write(&spec("/other.snap"));
    let output = cluster.operator("up", &["--detach"]).failure();
    assert!(output.contains("restoreFrom cannot change"), "{output}");

    cluster.write("{servers: 1}");
    cluster.operator("up", &["--detach"]).success();
    cluster.wait_for("it is ready", |status| condition(status, "Ready") == "True");
    let reply = cluster.server(0).get("/v1/kv/after");
    assert_eq!(reply.expect("an answer").status, 200);
    cluster.operator("down", &[]).success();
}

#[test]
fn an_invalid_snapshot_file_starts_no_agent() {
    let cluster = LocalCluster::new("{servers: 1}");
    let file = cluster.folder.path().join("state.snap");
    let spec = format!("{{servers: 1, restoreFrom: {{file: {}}}}}", file.display());
    cluster.write(&spec);
    let output = cluster.operator("up", &[]).failure();
    assert!(
        output.contains("spec.restoreFrom") && output.contains("No such file"),
        "{output}"
    );
    fs::write(&file, "something else").expect("written");
    let output = cluster.operator("up", &[]).failure();
    assert!(output.contains("this is not a snapshot"), "{output}");
    assert!(cluster.agents().is_empty());
}
