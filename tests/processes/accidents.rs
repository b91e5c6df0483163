//! Tests that the documented commands find and undo three accidents: a client that floods the servers, a client that leaks keys,
//! and a deleted prefix.

use serde_json::{Value, json};
use tests::{Cluster, Output, SERVERS, eventually, run};

mod omissions;
mod protections;

const ROOT: &str = "11111111-1111-4111-8111-111111111111";
const APP: &str = "22222222-2222-4222-8222-222222222222";
const APP_ID: &str = "33333333-3333-4333-8333-333333333333";

/// Starts three servers and the client D, with ACLs. The token `APP` may write under `app/`, and has `operator:read`.
fn start(settings: &str) -> Cluster {
    let mut cluster = Cluster::new();
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }} }} {settings}"#
    );
    let join = format!("-retry-join={}", cluster.address("A"));
    for name in SERVERS {
        cluster[name].start(&[
            "-server",
            "-bootstrap-expect=3",
            &join,
            "-retry-interval=1s",
            &acl,
        ]);
    }
    cluster["D"].start(&[&join, "-retry-interval=1s", &acl]);

    for name in ["A", "B", "C", "D"] {
        cluster[name].wait_for_token(ROOT);
    }

    let rules = r#"key_prefix "app/" { policy = "write" } key_prefix "shared/" { policy = "read" } operator = "read""#;
    let policy = json!({"Name": "app", "Rules": rules});
    assert_eq!(
        put(&cluster, "A", ROOT, "acl/policy", &policy.to_string()).0,
        200
    );
    let token = json!({"AccessorID": APP_ID, "SecretID": APP, "Description": "shop", "Policies": [{"Name": "app"}]});
    assert_eq!(
        put(&cluster, "A", ROOT, "acl/token", &token.to_string()).0,
        200
    );

    for name in ["A", "B", "C", "D"] {
        cluster[name].wait_for_token(APP);
    }
    cluster
}

fn put(cluster: &Cluster, agent: &str, token: &str, path: &str, body: &str) -> (u16, String) {
    let reply = cluster[agent]
        .http()
        .put(&format!("/v1/{path}?token={token}"), body);
    let reply = reply.expect("an answer");
    (reply.status, reply.text())
}

/// Runs `agent VERB ARGUMENTS` against the client.
fn cli(cluster: &Cluster, token: &str, verb: &str, arguments: &[&str]) -> Output {
    let connection = [
        format!("-http-addr={}", cluster["D"].http().address),
        format!("-token={token}"),
    ];
    let mut all: Vec<&str> = verb.split(' ').collect();
    all.extend(connection.iter().map(String::as_str));
    all.extend(arguments);
    run("agent", &all)
}

fn json_of(output: Output) -> Value {
    serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

fn wait_for_history(cluster: &Cluster) {
    eventually("the history is on", || {
        let output = cli(cluster, ROOT, "kv history", &["x"]);
        (output.code == Some(0)).then_some(()).ok_or(output.stderr)
    });
}

#[test]
fn top_lists_a_noisy_client_and_operator_limit_sets_and_removes_its_rate_limit() {
    let cluster = start("");
    for agent in ["A", "B", "C", "D"] {
        for number in 0..25 {
            assert_eq!(
                put(&cluster, agent, APP, &format!("kv/app/jobs/{number}"), "x").0,
                200
            );
        }
    }
    assert_eq!(put(&cluster, "A", ROOT, "kv/secret-project/a", "x").0, 200);

    let top = |token| json_of(cli(&cluster, token, "top", &["-format=json"]));
    let report = top(ROOT);
    let mut tokens = report["Tokens"].as_array().expect("a list").iter();
    let row = tokens.find(|row| row["Name"] == APP_ID).expect("the token");
    assert_eq!(
        (&row["Description"], &row["Counts"]["Writes"]),
        (&json!("shop"), &json!(100))
    );
    assert_eq!(report["Keys"][0]["Name"], "app/jobs/", "{report:#}");
    assert!(report.to_string().contains("secret-project/"));
    let seen_by_app = top(APP).to_string();
    for hidden in [ROOT, APP, "secret-project", "shop"] {
        assert!(!seen_by_app.contains(hidden), "{hidden}: {seen_by_app}");
    }
    assert!(
        cli(&cluster, "", "top", &[])
            .failure()
            .contains("operator:read")
    );
    let local = cli(&cluster, ROOT, "top", &["-local"]).success();
    assert!(
        local.contains("PUT /v1/kv/") && local.contains(APP_ID),
        "{local}"
    );

    let root_id = json_of(cli(
        &cluster,
        ROOT,
        "acl token read",
        &["-self", "-format=json"],
    ))["AccessorID"]
        .clone();
    let secret = format!("-accessor-id={APP}");
    let refusal = cli(&cluster, ROOT, "operator limit", &[&secret, "-rate=1"]).failure();
    assert!(refusal.contains(APP_ID), "{refusal}");

    let all_answer = |token: &str, wanted: u16| {
        for agent in ["A", "B", "C", "D"] {
            eventually(&format!("{agent} answers {wanted}"), || {
                match put(&cluster, agent, token, "kv/app/a", "") {
                    (status, _) if status == wanted => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    };
    for (id, limited, other) in [
        (APP_ID, APP, ROOT),
        (root_id.as_str().expect("an ID"), ROOT, APP),
    ] {
        let who = format!("-accessor-id={id}");
        assert!(
            cli(&cluster, ROOT, "operator limit", &[&who, "-rate=0"])
                .success()
                .contains(id)
        );
        all_answer(limited, 429);
        all_answer(other, 200);
        assert!(cli(&cluster, ROOT, "top", &[]).success().contains(id));
        let status = cli(&cluster, ROOT, "status", &[]).stdout;
        assert!(status.contains("Limited clients    1;"), "{status}");
        cli(&cluster, ROOT, "operator limit", &[&who, "-remove"]).success();
        all_answer(limited, 200);
    }
}

#[test]
fn state_quota_error_names_the_largest_prefix_and_writes_resume_after_deleting_it() {
    let cluster = start(r#"limits { state_quota = "2MiB" }"#);
    let kinds = || {
        let status = json_of(cli(&cluster, ROOT, "status", &["-format=json"]));
        let problems = status["Problems"].as_array().expect("a list").iter();
        problems
            .map(|problem| problem["Kind"].to_string())
            .collect::<String>()
    };

    let value = "x".repeat(100_000);
    let write = |number: usize| put(&cluster, "D", APP, &format!("kv/app/leak/{number}"), &value);
    (0..17).for_each(|number| assert_eq!(write(number).0, 200));
    assert!(kinds().contains("state-large"), "{}", kinds());
    let (_, refusal) = (17..30)
        .map(write)
        .find(|(status, _)| *status != 200)
        .expect("a refusal");
    assert!(
        refusal.contains("state quota exceeded") && refusal.contains("\"app/leak/\""),
        "{refusal}"
    );
    assert!(kinds().contains("state-full"));
    let usage = cli(&cluster, APP, "operator usage state", &[]).success();
    assert!(
        usage.contains("Quota: 2 MiB") && usage.contains("app/leak/"),
        "{usage}"
    );

    // Overwrites, locks and ACL writes still succeed.
    assert_eq!(write(0).0, 200);
    cli(&cluster, ROOT, "lock", &["locks/a", "true"]).success();
    cli(&cluster, ROOT, "acl token create", &["-policy-name=app"]).success();

    cli(&cluster, APP, "kv delete", &["-recurse", "app/leak/"]).success();
    assert_eq!(write(99).0, 200);
    assert!(!kinds().contains("state-"));
}

#[test]
fn deleted_keys_and_intentions_can_be_undone_after_a_leader_change() {
    let mut cluster = start("history { enabled = true }");
    wait_for_history(&cluster);
    for key in ["app/db", "apple", "shared/a"] {
        cli(&cluster, ROOT, "kv put", &[key, "first"]).success();
    }
    cli(&cluster, APP, "kv put", &["app/db", "second"]).success();
    cli(&cluster, ROOT, "intention create", &["-deny", "web", "db"]).success();
    cli(&cluster, ROOT, "kv delete", &["-recurse", "app"]).success();
    cli(
        &cluster,
        ROOT,
        "config delete",
        &["-kind=service-intentions", "-name=db"],
    )
    .success();

    let leader = cluster["A"].leader().expect("a leader");
    let leader = SERVERS
        .into_iter()
        .find(|name| cluster[*name].server_address() == leader);
    cluster[leader.expect("a server")].kill();
    wait_for_history(&cluster);
    let history = cli(&cluster, APP, "kv history", &["app/db"]).success();
    for part in ["delete app/db", APP_ID, "- first\n    + second"] {
        assert!(history.contains(part), "{part}: {history}");
    }
    for arguments in [
        &["shared/a"][..],
        &["-recurse", "app"],
        &["-purge", "shared/a"],
    ] {
        assert!(
            cli(&cluster, APP, "kv history", arguments)
                .failure()
                .contains("key:write")
        );
    }
    assert!(
        !cli(&cluster, APP, "config history", &[])
            .success()
            .contains("web")
    );

    let preview = || {
        let output = cli(&cluster, ROOT, "kv undo", &["-recurse", "app"]);
        assert_eq!(output.code, Some(2), "{output:?}");
        assert!(output.stdout.contains("create apple"), "{output:?}");
        output
            .stdout
            .split_once("the command with ")
            .expect("flags")
            .1
            .to_owned()
    };
    let undo = |flags: &str| {
        let arguments: Vec<_> = flags
            .split_whitespace()
            .chain(["-recurse", "app"])
            .collect();
        cli(&cluster, ROOT, "kv undo", &arguments)
    };
    let flags = preview();
    cli(&cluster, APP, "kv put", &["app/db", "meanwhile"]).success();
    assert!(undo(&flags).failure().contains("Nothing was written"));
    undo(flags.split(" -unchanged").next().expect("flags")).success();
    assert_eq!(
        cli(&cluster, ROOT, "kv get", &["-recurse", "app"]).success(),
        "app/db:second\napple:first\n"
    );

    cli(
        &cluster,
        ROOT,
        "config undo",
        &["-kind=service-intentions", "-yes"],
    )
    .success();
    assert!(
        cli(&cluster, ROOT, "intention get", &["web", "db"])
            .success()
            .contains("deny")
    );
    cli(&cluster, APP, "kv history", &["-purge", "app/db"]).success();
    assert!(
        !cli(&cluster, APP, "kv history", &["app/db"])
            .success()
            .contains("first")
    );
}

#[test]
fn undo_reports_that_the_history_lacks_some_deleted_keys() {
    let cluster = start(r#"history { enabled = true max_size = "1MiB" }"#);
    wait_for_history(&cluster);
    let value = "x".repeat(100_000);
    for number in 0..15 {
        assert_eq!(
            put(&cluster, "A", APP, &format!("kv/app/{number}"), &value).0,
            200
        );
    }
    cli(&cluster, APP, "kv delete", &["-recurse", "app/"]).success();
    let output = cli(&cluster, APP, "kv undo", &["-recurse", "-yes", "app/"]);
    assert_eq!(output.code, Some(3), "{output:?}");
    assert!(output.stdout.contains("restore -prefix"), "{output:?}");
    let refusal = cli(&cluster, APP, "kv undo", &["-yes", "app/0"]).failure();
    assert!(refusal.contains("has no change"), "{refusal}");
}

#[test]
#[ignore = "make test-all"]
fn a_server_of_the_last_release_keeps_the_history_and_appears_in_top() {
    let mut cluster = Cluster::new();
    let join = format!("-retry-join={}", cluster.address("A"));
    let flags = [
        "-server",
        "-bootstrap-expect=3",
        &join,
        "-retry-interval=1s",
        "-hcl=history { enabled = true }",
    ];
    cluster["C"].set_program(&tests::released_agent(tests::LAST_RELEASE));
    for name in SERVERS {
        cluster[name].start(&flags);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.make_leader("A", &SERVERS);

    eventually("the history is on", || {
        let reply = cluster["A"].get("/v1/history/kv/a");
        (reply.status == 200).then_some(()).ok_or(reply.text())
    });
    cluster["C"].put("/v1/kv/a", "1");
    cluster["C"].put("/v1/kv/a", "2");
    cluster["A"].cli(&["kv", "undo", "-yes", "a"]).success();
    cluster.wait_until_equal(&SERVERS);
    assert_eq!(cluster["C"].value("a", "stale").as_deref(), Some("1"));

    let misses_c = |cluster: &Cluster| {
        let top = cluster["A"].cli(&["top"]).success();
        top.contains("No response from: C")
    };
    eventually("C reports", || {
        (!misses_c(&cluster)).then_some(()).ok_or("missing")
    });
    cluster["C"].kill();
    assert!(misses_c(&cluster));
}

#[test]
fn a_forwarded_request_that_is_exempt_from_limits_is_counted_once() {
    let cluster = Cluster::formed();
    for name in SERVERS {
        cluster[name].json("/v1/internal/ui/cluster");
    }
    let routes = cluster["A"].json("/v1/operator/top")["Routes"].to_string();
    assert!(routes.contains("GET /v1/internal/ui/cluster"), "{routes}");
    assert!(!routes.contains("RPC Operator.StateUsage"), "{routes}");
}
