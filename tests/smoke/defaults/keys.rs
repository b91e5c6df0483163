//! A key has one meaning in every interface.

use serde_json::json;
use tests::{Agent, Cluster};

fn start() -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap", "-hcl=history { enabled = true }"]);
    cluster["A"].wait_for_leader();
    cluster
}

fn assert_keys(agent: &Agent, wanted: &[&str]) {
    assert_eq!(agent.json("/v1/kv/?keys"), json!(wanted));
}

#[test]
fn command_line_and_api_agree_on_names_with_a_leading_slash() {
    let cluster = start();
    let agent = &cluster["A"];
    let kv = |words: &[&str]| agent.cli(&[&["kv"], words].concat());
    kv(&["put", "/app/db", "plain"]).success();
    agent.put("/v1/kv//app/db", "second");
    assert_eq!(kv(&["get", "/app/db"]).success(), "second\n");
    assert_keys(agent, &["app/db"]);

    agent.put("/v1/kv//app/db?exact", "stored");
    assert_eq!(kv(&["get", "/app/db"]).success(), "stored\n");
    let refusal = kv(&["delete", "-recurse", "/app/"]).failure();
    assert!(refusal.contains(r#""//app/" for those"#), "{refusal}");
    let export = kv(&["export", "/"]).success();
    assert_eq!(export.matches("app/db").count(), 2, "{export}");

    kv(&["put", "/app/new", "x"]).success();
    kv(&["delete", "/app/db"]).success();
    assert_keys(agent, &["/app/new", "app/db"]);
    kv(&["delete", "-recurse", "//app/"]).success();
    assert_keys(agent, &["app/db"]);

    let history = kv(&["history", "//app/db"]).success();
    assert!(
        history.contains("stored") && !history.contains("second"),
        "{history}"
    );
    kv(&["import", &export]).success();
    assert_eq!(kv(&["export"]).success(), export);
    kv(&["import", r#"[{"key": "/other"}]"#]).success();
    assert_keys(agent, &["/app/db", "app/db", "other"]);
}

#[test]
fn import_and_restore_keep_stored_names() {
    let cluster = start();
    let agent = &cluster["A"];
    let keys = ["a/-", "a//b", "a/b"];
    for key in keys {
        agent.put(&format!("/v1/kv/{key}?exact"), key);
    }
    let export = agent.cli(&["kv", "export"]).success();
    agent.cli(&["kv", "delete", "-recurse", "/"]).success();
    agent.cli(&["kv", "import", &export]).success();
    assert_eq!(agent.cli(&["kv", "export"]).success(), export);

    agent.put("/v1/kv//a/b?exact", "leading");
    let export = agent.cli(&["kv", "export"]).success();
    let file = cluster.path("keys.snap").display().to_string();
    agent.cli(&["snapshot", "save", &file]).success();
    agent.cli(&["kv", "delete", "-recurse", "/"]).success();
    agent
        .cli(&["snapshot", "restore", "-prefix=/", "-yes", &file])
        .success();
    assert_eq!(agent.cli(&["kv", "export"]).success(), export);
}
