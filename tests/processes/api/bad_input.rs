//! Invalid flags, files, addresses and network data: the agent refuses them with a short reason, and loses nothing.

use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use tests::{Cluster, Random, SERVERS, run, seed};

/// Starts an agent that must refuse to run, and returns its reason: exit code 1, and one sentence on stderr.
#[track_caller]
fn start_error(cluster: &mut Cluster, name: &str, flags: &[&str]) -> String {
    cluster[name].start(flags);
    let (code, log) = cluster[name].wait_for_exit();
    let reason = log.stderr();
    assert_eq!(code, Some(1), "{reason}{}", log.stdout());
    assert!(
        !reason.trim().is_empty(),
        "no reason on stderr:\n{}",
        log.stdout()
    );
    assert!(!reason.contains("panicked"), "{reason}");
    assert!(
        reason.trim().lines().count() <= 2,
        "one sentence:\n{reason}"
    );
    reason
}

#[test]
fn unknown_flags_and_commands_are_refused() {
    let output = run("agent", &["-server", "-bootstrapp"]);
    assert!(output.failure().contains("bootstrapp"));
    let output = run("agent", &["no-such-verb"]);
    assert!(output.failure().contains("no-such-verb"));
    let output = run("operator", &["no-such-verb"]);
    assert!(output.failure().contains("no-such-verb"));
}

#[test]
fn contradictory_flags_are_refused() {
    let mut cluster = Cluster::new();
    for (flags, reason) in [
        (
            &["-bootstrap"][..],
            "'bootstrap = true' requires 'server = true'",
        ),
        (
            &["-bootstrap-expect=3"],
            "'bootstrap_expect > 0' requires 'server = true'",
        ),
        (
            &["-server", "-bootstrap", "-bootstrap-expect=3"],
            "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive",
        ),
        (
            &["-server", "-bootstrap-expect=-1"],
            "bootstrap_expect cannot be -1. Must be greater than or equal to zero",
        ),
        (&["-server", "-node= "], "node_name cannot be empty"),
    ] {
        let error = start_error(&mut cluster, "A", flags);
        assert!(error.contains(reason), "{error}");
    }
    assert!(
        !cluster["A"].data.join("raft").exists(),
        "a refused start must write nothing"
    );
}

#[test]
fn an_address_in_use_prevents_the_start() {
    let mut cluster = Cluster::new();
    for port in [8300, 8301, 8302, 8500] {
        let address = cluster.block.socket(1, port);
        let _taken = TcpListener::bind(address).expect("free");
        let error = start_error(&mut cluster, "A", &["-server", "-bootstrap"]);
        assert!(error.contains(&address.to_string()), "{error}");
        assert!(error.to_lowercase().contains("in use"), "{error}");
    }
    // The refused starts left nothing that prevents a start now.
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
}

#[test]
fn a_data_dir_in_use_prevents_the_start() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let data = cluster["A"].data.display().to_string();
    let error = start_error(&mut cluster, "B", &["-server", "-data-dir", &data]);
    assert!(error.contains(&data), "{error}");
    cluster["A"].put("/v1/kv/still", "there");
}

#[test]
fn an_unwritable_data_dir_prevents_the_start() {
    let mut cluster = Cluster::new();
    // A file in place of the directory is an error even for root.
    let data = cluster["A"].data.clone();
    fs::write(&data, "a file").expect("writable");
    let error = start_error(&mut cluster, "A", &["-server", "-bootstrap"]);
    assert!(error.contains(&data.display().to_string()), "{error}");

    let data = cluster["B"].data.clone();
    fs::create_dir(&data).expect("writable");
    fs::set_permissions(&data, fs::Permissions::from_mode(0o500)).expect("own");
    // Makes file permissions apply to this thread's child processes even as root. For other users the call fails, but permissions
    // apply anyway.
    let _ = remove_capability_from_bounding_set(CapabilitySet::DAC_OVERRIDE);
    let error = start_error(&mut cluster, "B", &["-server", "-bootstrap"]);
    assert!(error.contains(&data.display().to_string()), "{error}");
    let error = start_error(&mut cluster, "C", &["-server", "-data-dir="]);
    assert!(error.contains("data_dir cannot be empty"), "{error}");
}

#[test]
fn a_server_with_data_of_another_cluster_is_not_added() {
    let mut cluster = Cluster::formed();
    cluster["D"].start(&["-server", "-bootstrap"]);
    cluster["D"].wait_for_line("consul: cluster leadership acquired");
    cluster["D"].kill();
    // E starts with D's data. Its Raft state belongs to another cluster, so no server adds it.
    let data = cluster["D"].data.display().to_string();
    let a = cluster.address("A");
    cluster["E"].start(&["-server", "-data-dir", &data, "-retry-join", &a]);
    cluster["A"].wait_for_line("belongs to another cluster, not adding Raft peer");
    cluster.wait_for_voters(&SERVERS);
}

#[test]
fn without_self_healing_a_corrupt_log_prevents_the_start_and_stays_unchanged() {
    let mut cluster = Cluster::bootstrapped();
    for number in 0..50 {
        cluster["A"].put(
            &format!("/v1/kv/{number}"),
            "some value that is easy to find",
        );
    }

    cluster["A"].kill();
    let (file, offset) = find(
        &cluster["A"].data.join("raft"),
        b"some value that is easy to find",
    );
    let mut bytes = fs::read(&file).expect("readable");
    bytes[offset] ^= 0x40;
    fs::write(&file, &bytes).expect("writable");

    let flags = ["-server", "-hcl", "raft_self_heal = false"];
    let error = start_error(&mut cluster, "A", &flags);
    assert!(
        error.contains(&file.display().to_string()),
        "names the file: {error}"
    );
    assert!(error.contains("offset"), "names the offset: {error}");
    assert_eq!(
        fs::read(&file).expect("readable"),
        bytes,
        "the file must not change"
    );

    // The other servers keep working.
    cluster.leader_among(&["B", "C"]);
    assert_eq!(
        cluster["B"].value("49", "").as_deref(),
        Some("some value that is easy to find")
    );
}

/// The first file under `folder` that contains `wanted`, and the offset of the match.
fn find(folder: &std::path::Path, wanted: &[u8]) -> (std::path::PathBuf, usize) {
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("readable") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let bytes = fs::read(&path).expect("readable");
            if let Some(offset) = bytes.windows(wanted.len()).position(|w| w == wanted) {
                return (path, offset);
            }
        }
    }
    panic!("the value is in no file");
}

#[test]
fn an_invalid_configuration_file_prevents_the_start() {
    let mut cluster = Cluster::new();
    for (name, content, reasons) in [
        (
            "syntax.json",
            "{\n  \"server\": tru\n}",
            &["syntax.json", "2"][..],
        ),
        (
            "syntax.hcl",
            "server = true\nports {\n  http =\n}\n",
            &["syntax.hcl:4:1: "],
        ),
        (
            "unknown.json",
            "{\"serverr\": true}",
            &["unknown.json", "invalid config key serverr"],
        ),
        (
            "type.json",
            "{\"ports\": {\"http\": \"many\"}}",
            &["type.json", "http"],
        ),
    ] {
        let path = cluster.path(name);
        fs::write(&path, content).expect("writable");
        let file = path.display().to_string();
        let error = start_error(&mut cluster, "A", &["-config-file", &file]);
        for reason in reasons {
            assert!(error.contains(reason), "{name}: {error}");
        }
        let error = run("agent", &["validate", &file]).failure();
        assert!(error.contains(reasons[0]), "{name}: {error}");
    }
}

#[test]
fn a_join_to_an_address_without_an_agent_fails() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let closed = cluster.block.socket(7, 8301).to_string();
    let http = cluster["A"].http().address.to_string();
    let silent = TcpListener::bind(cluster.block.socket(6, 8301)).expect("free");
    let silent = silent.local_addr().expect("bound").to_string();
    for address in [closed.as_str(), &http, &silent, "no-such-host.invalid"] {
        let error = cluster["A"].cli(&["join", address]).failure();
        assert!(
            error.contains(&format!("Error joining address '{address}': ")),
            "{error}"
        );
        assert!(error.contains("Failed to join any nodes."), "{error}");
    }
    cluster["A"].put("/v1/kv/still", "there");
}

#[test]
fn servers_keep_working_after_random_bytes_on_every_port() {
    let mut random = Random::new(seed());
    let cluster = Cluster::formed();

    for round in 0..300 {
        let host = 1 + random.below(3) as u8;
        let length = [0, 1, 4, 100, 1400, 9000][random.below(6) as usize];
        let mut bytes = random.bytes(length);
        if round % 3 == 0 && length > 8 {
            // A small version byte and a huge length, like the first fields of a frame.
            bytes[..5].copy_from_slice(&[1, 0xFF, 0xFF, 0xFF, 0xFF]);
        }
        for port in [8301, 8302, 8600] {
            let from = UdpSocket::bind((cluster.block.ip(200), 0)).expect("free");
            let _ = from.send_to(&bytes, cluster.block.socket(host, port));
        }
        for port in [8300, 8301, 8302, 8500] {
            send_tcp(cluster.block.socket(host, port), &bytes);
        }
    }

    cluster.wait_for_voters(&SERVERS);
    for name in SERVERS {
        cluster[name].put(&format!("/v1/kv/{name}"), "alive");
        for stream in [cluster[name].stdout(), cluster[name].stderr()] {
            assert!(!stream.contains("panicked"), "{name}:\n{stream}");
        }
    }
    cluster.wait_for_members("A", &SERVERS.map(|name| (name, "alive")));
}

/// Sends bytes to a TCP port, and ignores every error.
fn send_tcp(address: SocketAddr, bytes: &[u8]) {
    if let Ok(mut stream) = TcpStream::connect_timeout(&address, Duration::from_secs(5)) {
        let _ = stream.write_all(bytes);
    }
}
