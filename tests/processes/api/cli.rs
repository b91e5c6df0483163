//! Commands of the agent against a cluster: `snapshot`, `kv`, `watch`, `lock`, `event`, `config`, `intention`, `exec` and
//! `debug`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;
use tests::{
    Cluster, LAST_RELEASE, Process, SERVERS, Signal, binary, eventually, released_agent, run,
};

/// The followers, and the leader.
fn roles(cluster: &Cluster) -> (Vec<&'static str>, String) {
    let leader = cluster.leader_among(&SERVERS);
    let followers = SERVERS.into_iter().filter(|name| *name != leader).collect();
    (followers, leader)
}

#[test]
fn a_restored_snapshot_is_on_every_server() {
    let mut cluster = Cluster::formed();
    let (followers, leader) = roles(&cluster);
    let file = cluster.folder().join("state.snap");
    let file = file.to_str().expect("a plain path");
    // Large enough that the restore takes several log entries.
    for n in 0..8 {
        cluster["A"].put(&format!("/v1/kv/big/{n}"), &"x".repeat(400_000));
    }
    cluster["A"].put("/v1/kv/small", "before");
    let output = cluster[followers[0]]
        .cli(&["snapshot", "save", file])
        .success();
    assert!(
        output.starts_with("Saved and verified snapshot to index "),
        "{output}"
    );
    let output = run("agent", &["snapshot", "inspect", file]).success();
    assert!(
        output.contains(" KVS ") && output.contains(" Index"),
        "{output}"
    );
    let output = run(
        "agent",
        &["snapshot", "inspect", "-kvdetails", "-format=json", file],
    )
    .success();
    let shown: Value = serde_json::from_str(&output).expect("JSON");
    assert_eq!(shown["StatsKV"][0]["Name"], "big/0");

    cluster["A"].put("/v1/kv/small", "after");
    cluster["A"].put("/v1/kv/new", "after");
    let output = cluster[followers[1]]
        .cli(&["snapshot", "restore", file])
        .success();
    assert_eq!(output, "Restored snapshot\n");
    cluster.wait_until_equal(&SERVERS);
    for name in SERVERS {
        let agent = &cluster[name];
        assert_eq!(agent.value("small", "stale").as_deref(), Some("before"));
        assert_eq!(agent.value("new", "stale"), None);
        assert_eq!(
            agent.value("big/7", "stale").map(|v| v.len()),
            Some(400_000)
        );
    }
    // The cluster accepts writes, and the restored state survives a restart.
    cluster["A"].put("/v1/kv/next", "x");
    cluster[leader.as_str()].kill();
    cluster[leader.as_str()].start(&["-server"]);
    cluster[leader.as_str()].wait_until_up();
    cluster.wait_for_voters(&SERVERS);
    cluster.wait_until_equal(&SERVERS);
    let value = cluster[leader.as_str()].value("small", "stale");
    assert_eq!(value.as_deref(), Some("before"));

    std::fs::write(file, b"\x1f\x8b\x08\x00").expect("a writable file");
    let output = cluster["A"].cli(&["snapshot", "restore", file]).failure();
    let damaged = "the Consul snapshot is truncated or corrupt";
    assert!(output.contains(damaged), "{output}");
}

#[test]
fn snapshot_format_depends_on_the_client_and_every_format_is_restorable() {
    const GZIP: &[u8] = &[0x1f, 0x8b];
    let cluster = Cluster::bootstrapped();
    let a = &cluster["A"];
    let file = cluster.path("state.snap").display().to_string();
    a.put("/v1/kv/k", "saved");
    let go = "User-Agent: Go-http-client/1.1\r\n";
    for (query, header, is_container) in [
        ("", go, true),
        // A program that is not Consul's Go client gets the plain format.
        ("", "", false),
        ("?format=plain", go, false),
        ("?format=consul", "", true),
    ] {
        let mut stream = TcpStream::connect(a.http().address).expect("a connection");
        write!(stream, "GET /v1/snapshot{query} HTTP/1.0\r\n{header}\r\n").expect("sent");
        let mut response = Vec::new();
        stream.read_to_end(&mut response).expect("a response");
        let head = response.windows(4).position(|end| end == b"\r\n\r\n");
        let snapshot = &response[head.expect("a head") + 4..];
        assert_eq!(snapshot.starts_with(GZIP), is_container, "{query} {header}");

        a.put("/v1/kv/k", "changed");
        let restored = a.http().put("/v1/snapshot", snapshot).expect("an answer");
        assert_eq!(restored.status, 200, "{}", restored.text());
        assert_eq!(a.value("k", "").as_deref(), Some("saved"));
        fs::write(&file, snapshot).expect("room");
        run("agent", &["snapshot", "inspect", &file]).success();
        a.cli(&["snapshot", "restore", &file]).success();
    }
    assert_eq!(a.get("/v1/snapshot?format=zip").status, 400);

    let address = format!("-http-addr={}", a.http().address);
    let mut save = Command::new(released_agent(LAST_RELEASE));
    save.args(["snapshot", "save", &address, &file]);
    let mut save = Process::start(LAST_RELEASE, save);
    assert!(save.wait().success(), "{}", save.stderr());
}

#[test]
fn a_watch_ends_when_its_handler_fails() {
    let cluster = Cluster::single_server();
    let address = format!("-http-addr={}", cluster["A"].http().address);
    let mut command = Command::new(binary("agent"));
    command.args(["watch", &address, "-type=key", "-key=k", "exit 3"]);
    let mut watch = Process::start("watch", command);
    watch.wait_for_line("Error executing handler");
    assert_eq!(watch.wait().code(), Some(1));
}

#[test]
fn keys_are_exported_and_imported() {
    let cluster = Cluster::single_server();
    let a = &cluster["A"];
    a.put("/v1/kv/app/one?flags=5", "1");
    a.put("/v1/kv/app/two", "2");
    let exported = a.cli(&["kv", "export", "app/"]).success();
    let entries: Value = serde_json::from_str(&exported).expect("JSON");
    assert_eq!(entries[0]["key"], "app/one");
    assert_eq!(entries[0]["flags"], 5);
    assert!(exported.starts_with("[\n\t{\n\t\t\"key\""), "{exported}");

    let output = a
        .cli(&["kv", "import", "-prefix=copy/", &exported])
        .success();
    assert_eq!(output, "Imported: copy/app/one\nImported: copy/app/two\n");
    assert_eq!(a.value("copy/app/two", "").as_deref(), Some("2"));
    let answer = a.json("/v1/kv/app/?recurse").to_string();
    let output = a.cli(&["kv", "import", "-prefix=again", &answer]).success();
    assert_eq!(output, "Imported: again/app/one\nImported: again/app/two\n");

    let nodes = a.cli(&["catalog", "nodes"]).success();
    assert!(nodes.starts_with("Node  ID"), "{nodes}");
    let services = a.cli(&["catalog", "services"]).success();
    assert_eq!(services, "consul\n");
    assert_eq!(a.cli(&["catalog", "datacenters"]).success(), "dc1\n");

    // Remote exec is disabled by default.
    let output = a.cli(&["exec", "true"]).success();
    assert_eq!(output, "0 / 0 node(s) completed / acknowledged\n");
}

#[test]
fn a_watch_prints_the_value_and_a_lock_is_exclusive() {
    let cluster = Cluster::single_server();
    let a = &cluster["A"];
    a.put("/v1/kv/k", "v");
    let shown = a.cli(&["watch", "-type=key", "-key=k"]).success();
    let shown: Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(shown["Key"], "k");
    assert!(a.cli(&["watch", "-type=zz"]).failure().contains("zz"));

    assert_eq!(a.cli(&["lock", "job", "true"]).success(), "");
    // A command that runs under the lock cannot acquire it a second time.
    let agent = binary("agent");
    let address = a.http().address;
    let second = format!(
        "{} lock -http-addr={address} -try=1s job true",
        agent.display()
    );
    let refused = a.cli(&["lock", "-child-exit-code", "job", &second]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("Lock acquisition failed"));
    let failed = a.cli(&["lock", "job", "exit 3"]);
    assert_eq!(failed.code, Some(2), "{failed:?}");
    let gone = a.get("/v1/kv/job/.lock");
    assert_eq!(gone.status, 404, "the lock is cleaned up");
    let sessions = a.json("/v1/session/list");
    assert_eq!(sessions.as_array().map(Vec::len), Some(0));
}

#[test]
fn lock_is_released_only_after_all_child_processes_have_exited() {
    let cluster = Cluster::single_server();
    let a = &cluster["A"];
    let done = cluster.folder().join("done");
    // On SIGTERM the shell exits at once, but its child takes a while.
    let slow = format!(
        "trap 'sleep 0.5; touch {}; exit' TERM; echo ready; while :; do sleep 0.01; done",
        done.display()
    );
    let start = || {
        let mut command = Command::new(binary("agent"));
        let address = format!("-http-addr={}", a.http().address);
        command.args(["lock", &address, "job", &format!("({slow}) & wait")]);
        let lock = Process::start("lock", command);
        lock.wait_for_line("ready");
        lock
    };
    let mut lock = start();
    lock.signal(Signal::TERM);
    let next = format!("test -e {}", done.display());
    let next = a.cli(&["lock", "-child-exit-code", "job", &next]);
    assert_eq!(next.code, Some(0), "{next:?}");
    assert_eq!(lock.wait().code(), Some(1));

    fs::remove_file(&done).expect("the file of the first command");
    let mut lock = start();
    a.http().delete("/v1/kv/job/.lock").expect("an answer");
    assert_eq!(lock.wait().code(), Some(1));
    assert!(done.exists(), "{}", lock.stderr());
}

#[test]
fn cli_commands_for_events_coordinates_config_entries_and_intentions_work() {
    let cluster = Cluster::formed();
    let output = cluster["A"]
        .cli(&["event", "-name", "deploy", "v2"])
        .success();
    assert!(output.starts_with("Event ID: "), "{output}");
    let payload = eventually("C has received the event", || {
        let output = cluster["C"]
            .cli(&["watch", "-type=event", "-name=deploy"])
            .success();
        let events: Value = serde_json::from_str(&output).map_err(|error| error.to_string())?;
        match events[0]["Payload"].as_str() {
            Some(payload) => Ok(payload.to_owned()),
            None => Err(output),
        }
    });
    assert_eq!(payload, "djI=");

    let output = eventually("the coordinates of the nodes are known", || {
        let output = cluster["B"].cli(&["rtt", "A", "C"]);
        if output.code == Some(0) {
            Ok(output.success())
        } else {
            Err(output.failure())
        }
    });
    assert!(output.starts_with("Estimated A <-> C rtt: "), "{output}");

    let file = cluster.folder().join("entry.hcl");
    fs::write(
        &file,
        "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"\nEnvoyExtensions = [{Name = \"x\"}]\n",
    )
    .expect("a file");
    let file = file.to_str().expect("a plain path");
    let output = cluster["B"].cli(&["config", "write", file]);
    let warning = "Warning: EnvoyExtensions[0] is skipped";
    assert!(output.stderr.starts_with(warning), "{output:?}");
    let output = output.success();
    assert_eq!(output, "Config entry written: service-defaults/web\n");
    let output = cluster["C"]
        .cli(&[
            "config",
            "read",
            "-kind",
            "service-defaults",
            "-name",
            "web",
        ])
        .success();
    assert!(output.contains("\"Protocol\": \"http\""), "{output}");

    let output = cluster["A"]
        .cli(&["intention", "create", "-deny", "web", "db"])
        .success();
    assert_eq!(output, "Created: web => db (deny)\n");
    let output = cluster["B"].cli(&["intention", "check", "web", "db"]);
    assert_eq!((output.code, output.stdout.as_str()), (Some(1), "Denied\n"));
    let output = cluster["B"]
        .cli(&["intention", "create", "-replace", "web", "db"])
        .success();
    assert_eq!(output, "Replaced: web => db (allow)\n");
    assert_eq!(
        cluster["C"]
            .cli(&["intention", "check", "web", "db"])
            .success(),
        "Allowed\n"
    );
}

#[test]
fn exec_runs_commands_only_on_agents_that_enable_it() {
    let mut cluster = Cluster::formed();
    let b = cluster.address("B");
    cluster["A"].interrupt();
    cluster["A"].start(&[
        "-server",
        "-retry-join",
        &b,
        "-hcl",
        "disable_remote_exec = false",
    ]);
    cluster.wait_for_voters(&SERVERS);
    let output = cluster["C"].cli(&["exec", "-wait=10s", "-node=A", "echo one; exit 3"]);
    assert_eq!(
        (output.code, output.stdout.as_str()),
        (
            Some(2),
            "    A: one\n    A:\n==> A: finished with exit code 3\n1 / 1 node(s) completed / acknowledged\n"
        ),
        "{output:?}"
    );
    // The job's keys and session are removed.
    assert_eq!(cluster["B"].get("/v1/kv/_rexec/?keys").status, 404);
    let sessions = cluster["B"].json("/v1/session/list");
    assert_eq!(sessions.as_array().map(Vec::len), Some(0));
}

#[test]
fn a_semaphore_admits_no_more_than_its_limit() {
    let cluster = Cluster::single_server();
    let a = &cluster["A"];
    let agent = binary("agent");
    let address = a.http().address;
    let inner = |command: &str| {
        format!(
            "{} lock -http-addr={address} -n=2 -try=1s -child-exit-code jobs {command}",
            agent.display()
        )
    };
    // While the first slot is held, the second is free. There is no third slot.
    let second = inner("true");
    let output = a.cli(&["lock", "-n=2", "-child-exit-code", "jobs", &second]);
    assert_eq!(output.code, Some(0), "{output:?}");
    let third = inner(&format!("'{}'", inner("true")));
    let output = a.cli(&["lock", "-n=2", "-child-exit-code", "jobs", &third]);
    assert_eq!(output.code, Some(2), "{output:?}");
    assert!(
        output.stderr.contains("Lock acquisition failed"),
        "{output:?}"
    );

    let other = a.cli(&[
        "lock",
        "-n=2",
        "jobs",
        &inner("true").replace("-n=2", "-n=3"),
    ]);
    assert!(
        other
            .stderr
            .contains("semaphore limit conflict (lock: 2, local: 3)"),
        "{other:?}"
    );
    assert_eq!(
        a.get("/v1/kv/jobs/?keys").status,
        404,
        "the keys are removed"
    );
}

#[test]
fn a_debug_archive_has_consuls_layout() {
    let cluster = Cluster::bootstrapped();
    let folder = cluster.folder().join("debug");
    let folder = folder.to_str().expect("a plain path");
    let output = cluster["A"].cli(&[
        "debug",
        "-duration=10s",
        "-interval=5s",
        "-archive=false",
        "-output",
        folder,
    ]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(
        output.stderr.contains("Unable to capture pprof"),
        "{output:?}"
    );
    assert!(output.stdout.contains(" Agent Version: '"), "{output:?}");

    let read = |name: &str| {
        let path = format!("{folder}/{name}");
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
    };
    let json = |name: &str| serde_json::from_str::<Value>(&read(name)).expect("JSON");
    assert_eq!(json("index.json")["Interval"], "5s");
    assert_eq!(json("members.json").as_array().map(Vec::len), Some(3));
    assert_eq!(json("agent.json")["Config"]["NodeName"], "A");
    assert!(json("host.json")["Memory"].is_object());
    assert!(read("metrics.json").contains("\"Timestamp\""));
    assert!(fs::metadata(format!("{folder}/consul.log")).is_ok());
    let again = cluster["A"].cli(&["debug", "-output", folder]).failure();
    assert!(again.contains("already exists"), "{again}");
}
