//! The state quota and rate limits affect only the client that causes the load, and never delay failure reports.

use serde_json::{Value, json};
use tests::{Cluster, SERVERS, eventually};

use super::{APP, ROOT, cli, start, wait_for_history};

const AGENTS: [&str; 4] = ["A", "B", "C", "D"];

fn url(path: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("/v1/{path}{separator}token={ROOT}")
}

fn get(cluster: &Cluster, agent: &str, path: &str) -> tests::Reply {
    cluster[agent].http().get(&url(path)).expect("an answer")
}

fn put(cluster: &Cluster, agent: &str, path: &str, body: &Value) -> tests::Reply {
    let reply = cluster[agent].http().put(&url(path), body.to_string());
    reply.expect("an answer")
}

#[track_caller]
fn accepted(cluster: &Cluster, agent: &str, path: &str, body: &Value) -> tests::Reply {
    let reply = put(cluster, agent, path, body);
    assert_eq!(reply.status, 200, "{agent} {path}: {}", reply.text());
    reply
}

fn register(cluster: &Cluster, agent: &str, id: &str) {
    let body = json!({"Name": "web", "ID": id, "Check": {"TTL": "1h", "Status": "passing"}});
    accepted(cluster, agent, "agent/service/register", &body);
}

/// Waits until `count` instances are passing. Reads with the anonymous token, which no test limits.
fn wait_for_passing(cluster: &Cluster, count: usize) {
    for server in SERVERS {
        eventually(&format!("{count} instances pass"), || {
            let found = cluster[server]
                .get("/v1/health/service/web?passing&stale")
                .json();
            (found.as_array().map(Vec::len) == Some(count))
                .then_some(())
                .ok_or(found)
        });
    }
}

fn start_readable(settings: &str) -> Cluster {
    let cluster = start(settings);
    let flags = [
        "-accessor-id=00000000-0000-0000-0000-000000000002",
        "-policy-name=builtin/global-read-only",
    ];
    cli(&cluster, ROOT, "acl token update", &flags).success();
    cluster
}

fn set_limits(cluster: &Cluster, config: &Value) {
    let entry = json!({"Kind": "rate-limit", "Name": "global", "Config": config});
    accepted(cluster, "A", "config", &entry);
    for agent in AGENTS {
        eventually("the limit applies", || {
            let status = get(cluster, agent, "kv/a?stale").status;
            (status == 429).then_some(()).ok_or(status)
        });
    }
}

/// Checks that failure reports and repair operations are exempt from a limit. `limit` makes all agents reject the token `ROOT`.
fn assert_failure_reports_are_exempt(limit: impl FnOnce(&Cluster)) {
    let cluster = &start_readable("");
    let none = &Value::Null;
    let external = |agent: &str, status: &str| json!({"Node": format!("x{agent}"), "Address": "192.0.2.1", "Check": {"Name": "c", "Status": status}});
    for agent in AGENTS {
        accepted(
            cluster,
            agent,
            "catalog/register",
            &external(agent, "passing"),
        );
        for id in ["a", "b", "c", "d"] {
            register(cluster, agent, id);
        }
    }
    wait_for_passing(cluster, 16);
    limit(cluster);

    let manual = include_str!("../../../docs/reference/limits.md");
    let row = manual
        .lines()
        .find(|line| line.starts_with("| Operation |"));
    let paths = row.expect("a row").split('`');
    let paths = paths.filter_map(|text| text.strip_prefix("/v1/"));
    for agent in AGENTS {
        for path in paths.clone() {
            assert_eq!(get(cluster, agent, path).status, 200, "{agent} {path}");
        }
        // The web UI shows its Remove button only if this request succeeds.
        let rights = json!([{"Resource": "operator", "Access": "write"}]).to_string();
        let reply = cluster[agent].http().request(
            "POST",
            &url("internal/acl/authorize"),
            rights.as_bytes(),
        );
        assert_eq!(reply.expect("an answer").status, 200);

        let failed = json!({"Status": "critical", "Output": "x".repeat(3000)});
        accepted(cluster, agent, "agent/check/fail/service:a", none);
        accepted(cluster, agent, "agent/check/update/service:b", &failed);
        accepted(
            cluster,
            agent,
            "agent/service/maintenance/c?enable=true",
            none,
        );
        accepted(cluster, agent, "agent/service/deregister/d", none);
        for (path, body) in [
            ("catalog/register", external(agent, "critical")),
            ("catalog/deregister", json!({"Node": format!("x{agent}")})),
        ] {
            accepted(cluster, agent, path, &body);
            eventually("a repetition is limited", || {
                let status = put(cluster, agent, path, &body).status;
                [429, 503].contains(&status).then_some(()).ok_or(status)
            });
        }
    }
    wait_for_passing(cluster, 0);
}

#[test]
fn failing_check_updates_and_deregistrations_bypass_a_token_rate_limit() {
    assert_failure_reports_are_exempt(|cluster| {
        let id = &get(cluster, "A", "acl/token/self").json()["AccessorID"];
        set_limits(
            cluster,
            &json!({"Clients": [{"AccessorID": id, "Rate": 0}]}),
        );
        let passing = json!({"Status": "passing"});
        for path in [
            "agent/check/update/service:a",
            "agent/maintenance?enable=false",
        ] {
            assert_eq!(put(cluster, "A", path, &passing).status, 429);
        }
    });
}

#[test]
fn failing_check_updates_deregistrations_and_session_renewals_bypass_server_rate_limits() {
    assert_failure_reports_are_exempt(|cluster| {
        let session = accepted(cluster, "D", "session/create", &json!({"TTL": "1h"})).json();
        let rates = json!({"Priority": true, "ReadRate": 0, "WriteRate": 0, "ExcludeEndpoints": ["Health.ServiceNodes"]});
        set_limits(cluster, &rates);
        let path = format!("session/renew/{}", session["ID"].as_str().expect("an ID"));
        accepted(cluster, "D", &path, &Value::Null);
    });
}

#[test]
fn failing_check_updates_bypass_the_agents_rpc_rate_limit() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    let limits = "-hcl=limits { rpc_rate = 0.000001, rpc_max_burst = 50 }";
    let join = format!("-retry-join={}", cluster.address("A"));
    cluster["D"].start(&[&join, limits]);
    cluster["D"].wait_for_leader();
    let wait_for = |status: &str| {
        eventually(status, || {
            let checks = get(&cluster, "A", "health/checks/web").json();
            (checks[0]["Status"] == status).then_some(()).ok_or(checks)
        });
    };
    register(&cluster, "D", "a");
    wait_for("passing");
    assert!((0..=50).any(|_| get(&cluster, "D", "kv/a").status == 429));
    accepted(&cluster, "D", "agent/check/fail/service:a", &Value::Null);
    wait_for("critical");
    assert_eq!(get(&cluster, "D", "status/leader").status, 200);
}

#[test]
fn top_does_not_count_check_updates_that_bypass_a_rate_limit_as_refused() {
    let cluster = &start("");
    register(cluster, "A", "a");
    let id = &get(cluster, "A", "acl/token/self").json()["AccessorID"];
    set_limits(
        cluster,
        &json!({"Clients": [{"AccessorID": id, "Rate": 0}]}),
    );
    let report = |status: &str| {
        let body = json!({"Status": status});
        put(cluster, "A", "agent/check/update/service:a", &body).status
    };
    assert_eq!(
        ["warning", "critical", "critical"].map(report),
        [200, 200, 429]
    );
    let counts = eventually("the reports are counted", || {
        let top = get(cluster, "A", "operator/top").json();
        let mut routes = top["Routes"].as_array().into_iter().flatten();
        let row = routes.find(|row| row["Name"] == "PUT /v1/agent/check/update/");
        let counts = row.map(|row| row["Counts"].clone());
        counts.filter(|counts| counts["Requests"] == 3).ok_or(top)
    });
    assert_eq!(counts["Refused"], 1);
}

#[test]
fn failover_registrations_and_small_restores_succeed_when_the_state_quota_is_full() {
    let cluster = &start_readable(r#"limits { state_quota = "2MiB" } history { enabled = true }"#);
    wait_for_history(cluster);
    let run = |verb, arguments: &[&str]| cli(cluster, ROOT, verb, arguments);
    let write = |path: &str, body: Value| accepted(cluster, "D", path, &body);
    let file = cluster.path("saved").display().to_string();
    write("kv/small/old", json!(1));
    write("kv/large/old", json!("x".repeat(100_000)));
    write("config", json!({"Kind": "service-defaults", "Name": "web"}));
    run("snapshot save", &[&file]).success();
    run("config delete", &["-kind=service-defaults", "-name=web"]).success();
    for folder in ["small", "large"] {
        run("kv delete", &[&format!("{folder}/old")]).success();
        write(&format!("kv/{folder}/new"), json!(1));
    }
    for len in [100_000, 10_000, 1000, 0] {
        let leak = |n| {
            super::put(
                cluster,
                "D",
                APP,
                &format!("kv/app/{len}/{n}"),
                &"x".repeat(len),
            )
        };
        assert!((0..1000).any(|n| leak(n).1.contains("state quota exceeded")));
    }

    let session = write("session/create", json!({})).json();
    let lock = format!(
        "kv/vault/core/lock?acquire={}",
        session["ID"].as_str().expect("an ID")
    );
    assert_eq!(write(&lock, json!(1)).json(), true);
    write("kv/vault/core/leader/2", json!("x".repeat(1500)));
    register(cluster, "D", "a");
    wait_for_passing(cluster, 1);
    write("agent/maintenance?enable=true", Value::Null);
    wait_for_passing(cluster, 0);

    run(
        "config undo",
        &["-yes", "-kind=service-defaults", "-name=web"],
    )
    .success();
    run("snapshot restore", &["-prefix=small/", "-yes", &file]).success();
    let refusal = run("snapshot restore", &["-prefix=large/", "-yes", &file]).failure();
    assert!(refusal.contains("state quota exceeded"), "{refusal}");
    for (prefix, left) in [("small", "small/old\n"), ("large", "large/new\n")] {
        assert_eq!(
            run("kv get", &["-keys", "-separator=", prefix]).success(),
            left
        );
    }
}
