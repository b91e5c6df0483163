//! No failure makes rotation delete a good snapshot early, and every failure shows in the health checks.

use serde_json::json;
use tests::Agent;

use super::*;

const ROOT: &str = "11111111-1111-4111-8111-111111111111";

pub(super) fn start(agent: &Agent, flags: &[&str]) -> Process {
    let mut command = Command::new(binary("agent"));
    command
        .args([
            "snapshot",
            "agent",
            &format!("-http-addr={}", agent.http().address),
        ])
        .args(flags);
    command
        .env("AWS_ACCESS_KEY_ID", s3::KEY)
        .env("AWS_SECRET_ACCESS_KEY", s3::SECRET);
    Process::start("snapshots", command)
}

pub(super) fn wait_for_check(agent: &Agent, status: &str, part: &str) {
    eventually(&format!("a check is {status} with {part:?}"), || {
        let checks = agent.json(&format!("/v1/agent/checks?token={ROOT}"));
        let mut all = checks.as_object().expect("a map").values();
        let is_found = all
            .any(|check| check["Status"] == status && check["Output"].to_string().contains(part));
        is_found.then_some(()).ok_or(checks.to_string())
    });
}

#[test]
fn snapshot_rotation_deletes_nothing_on_storage_errors_and_keeps_other_clusters_files() {
    let cluster = server();
    let other = server();
    let agent = &cluster["A"];
    let root = cluster.path("s3");
    let directory = root.join("bucket/consul-snapshot");
    fs::create_dir_all(&directory).expect("room");
    let old = |hours: u64| {
        directory.join(format!(
            "consul-{}.snap",
            10_u64.pow(18) + hours * 3_600_000_000_000
        ))
    };

    for (hours, of) in [(0, &other), (1, &cluster), (2, &cluster), (3, &other)] {
        eventually("the cluster can have sessions", || {
            let output = of["A"].cli(&["lock", "x", "true"]);
            (output.code == Some(0)).then_some(()).ok_or(output.stderr)
        });
        of["A"]
            .cli(&["snapshot", "save", &old(hours).to_string_lossy()])
            .success();
    }
    fs::write(old(4), "damaged").expect("room");

    let endpoint = s3::serve(&root, &format!("{}:0", cluster.address("H")));
    let endpoint = format!("-aws-s3-endpoint=http://{endpoint}");
    for (denied, status, part, is_retried) in [
        ("PUT", "critical", "to write", true),
        ("GET", "critical", "to list", true),
        ("GetObject", "critical", "not verified", false),
        ("DELETE", "critical", "not deleted", false),
        ("nothing", "passing", "never deleted: 3", false),
    ] {
        fs::write(
            root.join("faults"),
            format!("{denied} 403 AccessDenied\n").repeat(20),
        )
        .expect("room");
        agent.put("/v1/kv/a", denied);
        let mut process = start(
            agent,
            &[
                &endpoint,
                "-aws-s3-bucket=bucket",
                "-retain=2",
                "-no-encryption",
                "-max-failures=1",
            ],
        );

        wait_for_check(agent, status, part);
        if is_retried {
            process.wait_for_line("gave up the lock");
        }
        process.signal(Signal::TERM);
        process.wait();
        assert_eq!(process.count("gave up") > 0, is_retried, "{denied}");
        let kept = [0, 1, 2, 3, 4].map(|hours| old(hours).exists());
        assert_eq!(
            kept,
            [true, status != "passing", true, true, true],
            "{denied}"
        );
    }
}

#[test]
fn snapshot_agent_check_is_critical_until_its_token_file_has_a_token_with_session_write() {
    let mut cluster = Cluster::new();
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" }} }}"#
    );
    cluster["A"].start(&["-server", "-bootstrap", &acl]);
    let agent = &cluster["A"];
    let file = cluster.path("token");
    agent.wait_for_token(ROOT);
    let body = json!({"ServiceIdentities": [{"ServiceName": "consul-snapshot"}]});
    let weak = agent
        .http()
        .put(&format!("/v1/acl/token?token={ROOT}"), body.to_string());
    fs::write(
        &file,
        weak.expect("an answer").json()["SecretID"].to_string(),
    )
    .expect("room");
    let token = format!("-token-file={}", file.display());
    let path = format!("-local-path={}", cluster.path("saved").display());
    let _process = start(agent, &[&token, &path, "-interval=200ms", "-no-encryption"]);
    wait_for_check(agent, "critical", "session:write");
    fs::write(&file, ROOT).expect("room");
    wait_for_check(agent, "passing", "consul-");
}
