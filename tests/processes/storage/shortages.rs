//! Agents that run out of file descriptors, inodes or threads report it, keep running, and recover by themselves. Full disks are
//! tested in `full_disk.rs`.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tests::{Agent, Cluster, Connection, DEADLINE, SmallDisk, eventually, holds};

const LEADS: &str = "consul: cluster leadership acquired";

/// Sets a soft limit of a running agent, and returns the previous value.
fn set_limit(agent: &Agent, resource: Resource, current: Option<u64>) -> Option<u64> {
    let pid = i32::try_from(agent.pid()).ok().and_then(Pid::from_raw);
    let maximum = rustix::process::getrlimit(resource).maximum;
    let before = prlimit(pid, resource, Rlimit { current, maximum });
    before.expect("limits of a child can be set").current
}

/// A connection that the agent has accepted.
fn connect(agent: &Agent) -> Connection {
    let mut connection = Connection::open(agent.http().address, DEADLINE).expect("a connection");
    assert_eq!(send(&mut connection, "GET", "/v1/status/leader", "").0, 200);
    connection
}

fn send(connection: &mut Connection, method: &str, path: &str, body: &str) -> (u16, String) {
    let reply = connection.request(method, path, body.as_bytes());
    let reply = reply.expect("an answer");
    (reply.status, reply.text())
}

/// Fills more than half of the first log segment, so that the next one is needed, and waits until the server is not ready for
/// this `reason`.
fn write_until_not_ready(connection: &mut Connection, reason: &str) {
    for _ in 0..2 {
        let written = send(connection, "PUT", "/v1/kv/large", &"x".repeat(300_000));
        assert_eq!(written.0, 200, "{written:?}");
    }
    eventually("the server is not ready", || {
        match send(connection, "GET", "/v1/agent/ready", "") {
            (503, text) if text.contains(reason) => Ok(()),
            (_, text) => Err(text),
        }
    });
}

fn write_eventually(agent: &Agent, value: &str) {
    eventually("a value is written", || {
        match agent.http().put("/v1/kv/after", value) {
            Ok(reply) if reply.status == 200 => Ok(()),
            Ok(reply) => Err(reply.text()),
            Err(error) => Err(error.to_string()),
        }
    });
}

#[test]
fn idle_connections_cannot_exhaust_the_file_descriptors_needed_by_raft_and_gossip() {
    let mut cluster = Cluster::new();
    cluster["A"].start_through(&["prlimit", "--nofile=64:256"]);
    let limits = "limits { rpc_max_conns_per_client = 1000, rpc_handshake_timeout = \"10m\" }";
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", limits]);
    cluster["A"].wait_for_line(LEADS);
    let mut own = connect(&cluster["A"]);
    let mut idle = Vec::new();
    // On the server port, some connections send the RPC preamble, and others send nothing.
    for (port, first) in [(8500, ""), (8600, ""), (8300, "ccr\x03\x01"), (8300, "")] {
        for _ in 0..120 {
            let mut stream = TcpStream::connect((cluster["A"].ip, port)).expect("a connection");
            // The agent may have closed the connection already.
            let _ = stream.write_all(first.as_bytes());
            idle.push(stream);
        }
    }

    for refused in [
        "HTTP connections",
        "DNS connections",
        "connections from other agents",
    ] {
        cluster["A"].wait_for_line(&format!("refusing {refused}: the rest of the limit of 256"));
    }

    // A rejection or a handshake frees its descriptor later, so a client may still be admitted. Keep those connections open.
    let mut admitted = Vec::new();
    eventually("a further client is told", || {
        let mut client = Connection::open(cluster["A"].http().address, DEADLINE).unwrap();
        let reply = client.request("GET", "/v1/status/leader", b"");
        admitted.push(client);
        match reply {
            Ok(reply) if reply.status == 429 && reply.text().ends_with("open files\n") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    // The log needs a new segment, and the new server a snapshot.
    for _ in 0..4 {
        let written = send(&mut own, "PUT", "/v1/kv/large", &"x".repeat(400_000));
        assert_eq!(written.0, 200, "{written:?}");
    }
    let a = cluster.address("A");
    cluster["B"].start(&["-server", "-retry-join", &a]);
    eventually("B leads", || {
        send(&mut own, "PUT", "/v1/operator/raft/transfer-leader", "");
        let leader = cluster["B"].leader()?;
        (leader == cluster["B"].server_address())
            .then_some(())
            .ok_or(leader)
    });
    // The quorum includes A, to which B has to connect.
    write_eventually(&cluster["B"], "1");
    assert_eq!(cluster["A"].count("Too many open files"), 0);

    drop((idle, admitted));
    write_eventually(&cluster["A"], "2");
}

#[test]
fn a_server_without_file_descriptors_reports_it_and_recovers() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    let agent = &cluster["A"];
    agent.wait_for_line(LEADS);
    let mut own = connect(agent);
    let limit = set_limit(agent, Resource::Nofile, Some(3));
    let ports = [8300, 8301, 8500, 8600];
    let _waiting = ports.map(|port| TcpStream::connect((agent.ip, port)).expect("a connection"));
    write_until_not_ready(&mut own, "out of file descriptors");
    assert_eq!(send(&mut own, "GET", "/v1/kv/large", "").0, 200);
    holds(
        "each port logs once",
        Duration::from_secs(1),
        || match agent.count("accept") {
            lines if lines > ports.len() => Err(lines),
            _ => Ok(()),
        },
    );

    set_limit(agent, Resource::Nofile, limit);
    agent.wait_for_line("no longer out of file descriptors");
    write_eventually(agent, &"y".repeat(500_000));
}

#[test]
fn a_server_without_inodes_reports_it_and_recovers() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let data = cluster["A"].data.clone();
    let disk = SmallDisk::mount(&data, 64);
    disk.set_inodes(64);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line(LEADS);
    let mut own = connect(&cluster["A"]);
    // Wait until the server's initial writes are done, because they need inodes for a moment.
    assert_eq!(send(&mut own, "PUT", "/v1/kv/first", "1").0, 200);
    let filled = (0..64).find(|name| fs::write(data.join(name.to_string()), "").is_err());
    assert!(filled.is_some());
    write_until_not_ready(&mut own, "no room on the disk");

    disk.set_inodes(128);
    cluster["A"].wait_for_line("disk space is available again");
    write_eventually(&cluster["A"], &"y".repeat(500_000));
    cluster["A"].kill();
}

#[test]
#[ignore = "make test-all"]
fn agent_retries_thread_creation_at_startup_and_needs_no_new_threads_afterwards() {
    const GIB: u64 = 1 << 30;
    let mut cluster = Cluster::new();
    // Make the stack of one thread as large as the address space limit, so that no thread can start.
    let limit = format!("--as={GIB}:");
    let stack = format!("RUST_MIN_STACK={GIB}");
    cluster["A"].start_through(&["prlimit", &limit, "env", &stack]);
    cluster["A"].start(&["-server", "-bootstrap"]);
    let agent = &cluster["A"];
    agent.wait_for_line("waiting to start, out of threads");
    set_limit(agent, Resource::As, None);
    agent.wait_for_line(LEADS);

    // Wait longer than tokio keeps idle threads by default.
    holds("it runs", Duration::from_secs(11), || {
        agent.is_running().then_some(()).ok_or("it has exited")
    });
    let pages = fs::read_to_string(format!("/proc/{}/statm", agent.pid())).expect("a process");
    let pages = pages
        .split(' ')
        .next()
        .and_then(|pages| pages.parse::<u64>().ok());
    let used = pages.expect("a number") * 4096;
    set_limit(agent, Resource::As, Some(used + GIB / 2));
    // These requests need the blocking pool and a new log segment.
    let service = agent
        .http()
        .put("/v1/agent/service/register", r#"{"Name":"web"}"#);
    assert_eq!(service.expect("an answer").status, 200);
    for _ in 0..4 {
        agent.put("/v1/kv/large", &"x".repeat(400_000));
    }
    assert_eq!(agent.get("/v1/snapshot").status, 200);
}

#[test]
fn interrupted_start_keeps_the_pid_file_of_another_agent() {
    let mut cluster = Cluster::new();
    let path = cluster.path("pid");
    fs::write(&path, "7\n").expect("a file");
    let agent = &mut cluster["A"];
    // Enough descriptors for the runtimes of two threads, but not for all listeners and files.
    agent.start_through(&["prlimit", "--nofile=28"]);
    let threads = "-hcl=performance { request_threads = 2 }";
    agent.start(&["-server", threads, &format!("-pid-file={}", path.display())]);
    agent.wait_for_line("agent: waiting to start, out of file descriptors");
    assert_eq!(agent.interrupt().0, Some(1));
    assert_eq!(fs::read_to_string(&path).expect("the file"), "7\n");
}
