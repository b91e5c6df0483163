//! Commands that copy, restore or purge report what they skip, and warn when a key held by a session would become permanent.

use super::*;

#[track_caller]
fn expect(cluster: &Cluster, token: &str, line: &str, code: i32, part: &str) {
    let words: Vec<_> = line.split(' ').collect();
    let output = cli(cluster, token, &words[..2].join(" "), &words[2..]);
    let is_said = output.stdout.contains(part) || output.stderr.contains(part);
    assert!(output.code == Some(code) && is_said, "{line}: {output:?}");
}

#[test]
fn history_and_undo_commands_report_what_they_skip() {
    let cluster = start(r#"history { enabled = true exclude_prefixes = ["excluded/b"] }"#);
    wait_for_history(&cluster);
    let write = |path: &str, body: &str| {
        let reply = cluster["A"]
            .http()
            .put(&format!("/v1/{path}&token={ROOT}"), body);
        reply.expect("an answer").json()
    };

    for behavior in ["delete", "release"] {
        let body = json!({"Behavior": behavior, "Node": "n", "NodeChecks": []});
        write(
            "catalog/register?",
            r#"{"Node": "n", "Address": "127.1.0.1"}"#,
        );
        let session = write("session/create?", &body.to_string());
        let id = session["ID"].as_str().expect("an ID");
        write(&format!("kv/pg/{behavior}?acquire={id}"), "x");
    }
    for key in [
        "pg/config",
        "excluded/a",
        "excluded/b",
        "purged/a",
        "purged/b",
    ] {
        write(&format!("kv/{key}?"), "x");
    }
    for end in ["old", "new"] {
        write("kv/long?", &("x".repeat(300) + end));
    }

    let file = cluster.path("saved").display().to_string();
    let restore = |prefix: &str| format!("snapshot restore -yes -prefix={prefix} {file}");
    for (token, line, code, part) in [
        (ROOT, &*format!("snapshot save {file}"), 0, ""),
        (ROOT, "kv export pg/", 0, "permanent: pg/delete"),
        (
            ROOT,
            r#"kv import [{"Key":"copy","Session":"1"}]"#,
            0,
            "permanent: copy",
        ),
        (APP, "kv export", 0, "ACLs hide"),
        (APP, &restore("copy"), 3, "ACLs hide"),
        (ROOT, &restore("typo/"), 0, "has no key"),
        (ROOT, &restore("pg//"), 0, "has no key"),
        (ROOT, "kv get pg/config", 0, "x"),
        (ROOT, "kv undo long", 2, "xold"),
        (ROOT, "kv delete -recurse pg/", 0, ""),
        (ROOT, "kv undo -recurse -yes pg/", 3, "them: pg/delete\n"),
        (ROOT, "kv get pg/delete", 1, ""),
        (ROOT, "kv get pg/release", 0, "x"),
        (ROOT, "kv delete -recurse pg/", 0, ""),
        (ROOT, &restore("pg/"), 3, "them: pg/delete\n"),
        (ROOT, "kv get pg/delete", 1, ""),
        (ROOT, "kv get pg/release", 0, "x"),
        (ROOT, "kv delete -recurse excluded/", 0, ""),
        (
            ROOT,
            "kv undo -recurse -yes excluded/",
            3,
            "value: excluded/b",
        ),
        (ROOT, "kv delete -recurse purged/", 0, ""),
        (ROOT, "kv history -purge purged", 3, "add -recurse"),
        (ROOT, "kv history -purge purged/b", 0, "Purged"),
        (ROOT, "kv undo -recurse -yes purged/", 3, "value: purged/b"),
        (ROOT, "intention create web db", 0, ""),
        (APP, "config history", 0, "ACLs hide"),
        (APP, "config undo -yes", 3, "ACLs hide"),
        ("", "config undo -yes", 3, "ACLs hide"),
    ] {
        expect(&cluster, token, line, code, part);
    }
}

#[test]
fn list_commands_warn_only_if_acls_may_hide_results() {
    let cluster = start("");
    let lists = [
        "maint",
        "intention list",
        "config list -kind=service-intentions",
        "kv export hidden/",
        "kv get -recurse hidden/",
    ];
    let warnings = |token: &str, line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        let (verb, arguments) = words.split_at(words.len().min(2));
        cli(&cluster, token, &verb.join(" "), arguments).stderr
    };
    for line in lists {
        assert!(!warnings(ROOT, line).contains("ACLs"), "{line}");
    }

    for line in [
        "maint -enable",
        "intention create web db",
        "kv put hidden/a b",
    ] {
        expect(&cluster, ROOT, line, 0, "");
    }
    for line in lists {
        assert!(!warnings(ROOT, line).contains("ACLs"), "{line}");
        assert!(warnings(APP, line).contains("ACLs hide"), "{line}");
        assert!(warnings("", line).contains("without a token"), "{line}");
    }
}

#[test]
fn a_secondary_datacenter_has_its_own_config_entry_history() {
    let mut cluster = Cluster::new();
    let both = [
        "-server",
        "-bootstrap",
        r#"-hcl=history { enabled = true } primary_datacenter = "dc1""#,
    ];
    cluster["A"].start(&both);
    cluster["A"].wait_for_leader();
    let join = format!("-retry-join-wan={}", cluster.address("A"));
    cluster["D"].start(&[&both[..], &["-datacenter=dc2", &join]].concat());
    wait_for_history(&cluster);

    // The indexes of the two datacenters must differ.
    (0..50).for_each(|_| cluster["A"].put("/v1/kv/a", ""));
    for protocol in ["http", "grpc"] {
        let entry = json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol});
        cluster["A"].put("/v1/config", &entry.to_string());
        eventually("both have a history, and the entry", || {
            let text = cluster["D"].get("/v1/config/service-defaults/web").text();
            let is_on = cluster["A"].get("/v1/history/kv/a").status == 200;
            (is_on && text.contains(protocol)).then_some(()).ok_or(text)
        });
    }

    expect(&cluster, "", "config undo -yes", 1, "not the primary");
    expect(
        &cluster,
        "",
        "config history -purge -datacenter=dc1",
        0,
        "for: dc2",
    );
    expect(
        &cluster,
        "",
        "config history -purge -datacenter=dc2",
        0,
        "Purged",
    );
}
