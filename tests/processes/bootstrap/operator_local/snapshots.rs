//! Snapshots without Kubernetes: a cluster is saved to a file, and a new cluster is restored from it, once.

use tests::run;

use super::local::{LocalCluster, path};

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
    let output = new
        .operator("up", &["--detach", "--private-key", path(&key)])
        .success();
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
    std::fs::write(&file, "something else").expect("written");
    let output = cluster.operator("up", &[]).failure();
    assert!(output.contains("this is not a snapshot"), "{output}");
    assert!(cluster.agents().is_empty());
}
