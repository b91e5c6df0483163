//! OpenTofu stores its state and lock in the KV store, and manages objects with the Consul provider.

use std::fs;

use tests::{Process, eventually};

use crate::page::Section;
use crate::secure::Secure;
use crate::{equal, installed, isolated, run, source};

#[test]
#[ignore = "make test-all"]
fn opentofu_keeps_its_lock_and_finishes_an_apply() {
    let directory = installed("opentofu");
    let mut secure = Secure::start();
    let section = Section::of("OpenTofu");
    let token = section.token(&secure);
    let home = secure.cluster.folder().to_owned();
    secure.write_file("consul.tf", &section.config("terraform", &secure, &token));
    fs::copy(source("opentofu/main.tf"), home.join("main.tf")).expect("a copy");
    let mirror = directory.join("mirror");
    let only_mirror =
        format!("provider_installation {{\n filesystem_mirror {{ path = {mirror:?} }}\n}}");
    secure.write_file(".tofurc", &only_mirror);
    let tofu = |arguments: &[&str]| {
        let mut command = isolated(directory.join("bin/tofu"), &home);
        command.env("CONSUL_HTTP_TOKEN", &token);
        command.args(arguments).args(["-no-color", "-input=false"]);
        command
    };
    run(&mut tofu(&["init"])).success();

    let mut apply = Process::start("tofu apply", tofu(&["apply", "-auto-approve"]));
    apply.wait_for_line("terraform_data.pause: Provisioning");
    let before = run(&mut tofu(&["plan"]));
    secure.kill_leader();
    let after = run(&mut tofu(&["plan"]));
    eventually("the apply pauses", || fs::remove_file(home.join("paused")));
    assert!(apply.wait().success());
    // Assert only after the apply has ended: a panic would kill the apply and leave its provider running.
    for plan in [before, after] {
        let error = plan.failure();
        assert!(error.contains("OperationTypeApply"), "not locked: {error}");
    }

    assert_eq!(secure.get("/v1/kv/app/port?raw"), Ok(5432.into()));
    let found = secure.get("/v1/query/database/execute").expect("a query");
    assert_eq!(found["Nodes"][0]["Service"]["Port"], 5432, "{found}");
    // Exit code 0 means that the state was saved, and that the provider reads every object back unchanged.
    run(&mut tofu(&["plan", "-detailed-exitcode"])).success();

    run(&mut tofu(&["destroy", "-auto-approve"])).success();
    for path in [
        "/v1/catalog/service/database",
        "/v1/query",
        "/v1/session/list",
    ] {
        eventually(&format!("{path} is empty"), || {
            equal(secure.get(path)?, serde_json::json!([]))
        });
    }
}
