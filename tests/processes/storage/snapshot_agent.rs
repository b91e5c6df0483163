//! Tests of `agent snapshot agent`, and of uses of its snapshots other than a full restore.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tests::{Cluster, Process, Signal, binary, eventually};

use super::s3;

mod encryption;
mod failures;

fn server() -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    cluster
}

fn snapshots(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names: Vec<_> = names.filter(|name| name.ends_with(".snap")).collect();
    names.sort();
    names
}

#[test]
fn only_the_snapshot_agent_with_the_lock_saves_and_a_standby_takes_over() {
    let cluster = server();
    let start = |name: &str| {
        let mut command = Command::new(binary("agent"));
        command.args(["snapshot", "agent", "-interval=200ms", "-retain=2"]);
        command.arg("-no-encryption");
        command.arg(format!("-http-addr={}", cluster["A"].http().address));
        command.arg(format!("-local-path={}", cluster.path(name).display()));
        Process::start(name, command)
    };

    let own = cluster.path("one/consul-20260102.snap");
    fs::create_dir(cluster.path("one")).expect("room");
    fs::write(&own, "somebody's").expect("room");
    let mut first = start("one");
    first.wait_for_line("Acquired the lock");

    // Put a file in place of the second agent's directory, so that its saves fail.
    fs::write(cluster.path("other"), "").expect("room");
    let other = start("other");
    other.wait_for_line("Waiting for the lock");

    for value in ["1", "2", "3"] {
        let mark = first.mark();
        cluster["A"].put("/v1/kv/a", value);
        first.wait_for_line_after(mark, "Saved consul-");
        first.wait_for_line_after(first.mark(), "The state has not changed");
    }
    eventually("two are kept, and the other file", || {
        let found = snapshots(&cluster.path("one"));
        (found.len() == 3 && own.exists())
            .then_some(())
            .ok_or(format!("{found:?}"))
    });

    let mark = first.mark();
    let mut names = snapshots(&cluster.path("one"));
    names.retain(|name| !own.ends_with(name));
    fs::write(
        cluster.path("one").join(names.last().expect("a snapshot")),
        "damaged",
    )
    .expect("room");
    first.wait_for_line_after(mark, "Saved consul-");
    assert_eq!(other.count("Acquired"), 0);

    first.signal(Signal::TERM);
    assert!(first.wait().success());
    let wait_for_check = |wanted: &str| {
        eventually(&format!("the check is {wanted}"), || {
            let checks = cluster["A"].json("/v1/health/checks/consul-snapshot");
            let all = checks.as_array().expect("a list").iter();
            let saving =
                all.filter(|check| check["Name"] == "Consul Snapshot Agent Saving Snapshots");
            let is_found = saving.map(|check| &check["Status"]).eq([wanted]);
            is_found.then_some(()).ok_or(checks.to_string())
        });
    };
    wait_for_check("critical");
    other.wait_for_line("gave up the lock after 3 failures");
    fs::remove_file(cluster.path("other")).expect("a file");
    wait_for_check("passing");
}

#[test]
fn snapshot_agent_with_a_consul_config_file_saves_a_restorable_snapshot_to_s3() {
    let cluster = server();
    let root = cluster.path("s3");
    fs::create_dir_all(root.join("bucket")).expect("room");
    let endpoint = s3::serve(&root, &format!("{}:0", cluster.address("H")));
    let settings = format!(
        r#"data_dir = "of the agent"
        snapshot_agent {{
          snapshot {{ interval = "0" retain = 1 }}
          encryption {{ disabled = true }}
          backup_destinations {{ aws_storage {{ s3_bucket = "bucket" s3_endpoint = "http://{endpoint}" access_key_id = "{}" secret_access_key = "{}" }} }}
        }}"#,
        s3::KEY,
        s3::SECRET
    );
    fs::write(cluster.path("agent.hcl"), settings).expect("room");
    let file = format!("-config-file={}", cluster.path("agent.hcl").display());
    let agent = &cluster["A"];
    for key in ["app/a", "other"] {
        agent.put(&format!("/v1/kv/{key}"), "saved");
        assert!(
            agent
                .cli(&["snapshot", "agent", &file])
                .success()
                .starts_with("Saved")
        );
    }
    eventually("an unchanged state is skipped", || {
        let said = agent.cli(&["snapshot", "agent", &file]).success();
        said.contains("has not changed").then_some(()).ok_or(said)
    });
    let directory = root.join("bucket/consul-snapshot");
    let [name] = &snapshots(&directory)[..] else {
        panic!("{:?}", snapshots(&directory));
    };
    let saved = directory.join(name).display().to_string();

    let decoded = tests::run("agent", &["snapshot", "decode", &saved]).success();
    let mut rows = decoded
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    assert!(rows.any(|row| row["Type"] == "KVS" && row["Data"]["Key"] == "app/a"));

    for key in ["app/a", "app/new", "other"] {
        agent.put(&format!("/v1/kv/{key}"), "later");
    }
    let preview = agent.cli(&["snapshot", "restore", "-prefix=app/", &saved]);
    assert!(preview.stdout.contains("delete app/new"), "{preview:?}");
    assert_eq!(preview.code, Some(2));
    agent
        .cli(&["snapshot", "restore", "-prefix=app/", "-yes", &saved])
        .success();
    assert_eq!(
        agent.cli(&["kv", "get", "-recurse"]).success(),
        "app/a:saved\nother:later\n"
    );

    let session = agent
        .http()
        .put("/v1/session/create", "")
        .expect("a response");
    let session = session.json()["ID"].as_str().expect("an ID").to_owned();
    agent.put(&format!("/v1/kv/app/a?acquire={session}"), "locked");
    let partial = agent.cli(&["snapshot", "restore", "-prefix=app/", "-yes", &saved]);
    assert!(partial.stdout.contains("holds them: app/a"), "{partial:?}");
    assert_eq!(partial.code, Some(3));
}

#[test]
fn save_keeps_the_new_snapshot_if_the_delete_flag_has_another_path_to_the_same_file() {
    let cluster = server();
    let [new, old] = ["x.snap", "./x.snap"].map(|name| cluster.path(name).display().to_string());
    let output = cluster["A"].cli(&["snapshot", "save", "-delete", &old, &new]);
    assert!(
        output.stderr.contains("it is the new snapshot"),
        "{output:?}"
    );
    assert!(Path::new(&new).exists());
}

#[test]
fn s3_settings_without_a_bucket_are_refused() {
    let cluster = server();
    for (flag, line) in [
        ("-aws-s3-region=x", "The S3 settings need -aws-s3-bucket"),
        ("-aws-s3-bucket=", "-aws-s3-bucket is empty"),
        (
            "-aws-s3-bucket=backups/consul",
            "path in -aws-s3-key-prefix",
        ),
    ] {
        let mut command = Command::new(binary("agent"));
        command.args(["snapshot", "agent", "-interval=0", flag]);
        command.arg(format!("-http-addr={}", cluster["A"].http().address));
        let output = command.current_dir(cluster.folder()).env_clear().output();
        let said = String::from_utf8(output.expect("it runs").stderr).expect("text");
        assert!(said.contains(line), "{said}");
    }
}
