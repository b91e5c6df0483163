//! Tests of an agent under a service manager: its `sd_notify` messages, and the watches in its configuration files.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use tests::{Cluster, DEADLINE, Signal};

#[test]
fn agent_notifies_systemd_and_runs_its_watches_until_it_exits() {
    let mut cluster = Cluster::new();
    let folder = cluster.folder().to_owned();
    let socket = UnixDatagram::bind(folder.join("notify")).expect("a free name");
    socket.set_read_timeout(Some(DEADLINE)).expect("a socket");
    let message = || {
        let mut buffer = [0; 256];
        let size = socket.recv(&mut buffer).expect("a message");
        String::from_utf8_lossy(&buffer[..size]).into_owned()
    };

    let file = folder.join("agent.hcl");
    let write = |key: &str| {
        let args = format!(r#"["tee", {:?}]"#, folder.join(key));
        let text = format!(r#"watches {{ type = "key" key = "{key}" args = {args} }}"#);
        fs::write(&file, text).expect("written");
    };
    let wait_for_input = |key: &str, start: &str| {
        tests::eventually("the handler has run", || {
            let input = fs::read_to_string(folder.join(key)).unwrap_or_default();
            input.starts_with(start).then_some(()).ok_or(input)
        });
    };
    write("one");

    let a = &mut cluster["A"];
    let variable = format!("NOTIFY_SOCKET={}", folder.join("notify").display());
    a.start_through(&["env", &variable]);
    let file_flag = format!("-config-file={}", file.display());
    let flags = ["-server", "-bootstrap", "-log-level=debug", &file_flag];
    a.start(&flags);
    assert_eq!(message(), "READY=1");
    wait_for_input("one", "null");
    a.cli(&["kv", "put", "one", "first"]).success();
    wait_for_input("one", "{");

    write("two");
    a.signal(Signal::HUP);
    assert!(message().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(message(), "READY=1");
    wait_for_input("two", "null");

    a.signal(Signal::TERM);
    assert_eq!(message(), "STOPPING=1");
    a.wait_for_exit();
}

#[test]
#[ignore = "make test-e2e"]
fn a_stuck_agent_logs_the_stall_stops_watchdog_pings_and_still_exits_on_sigterm() {
    let mut cluster = Cluster::new();
    let notify = cluster.path("notify");
    let pipe = cluster.path("pipe");
    let socket = UnixDatagram::bind(&notify).expect("a free name");
    socket.set_read_timeout(Some(DEADLINE)).expect("a socket");
    let mut messages = std::iter::from_fn(|| {
        let mut buffer = [0; 256];
        let size = socket.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..size]).into_owned())
    });
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .expect("mkfifo runs")
            .success()
    );

    // `/v1/agent/host` reads `/etc/os-release` on a request thread. With a FIFO in its place, that thread blocks forever.
    let script = format!(
        "mount --bind {} /etc/os-release && NOTIFY_SOCKET={} WATCHDOG_USEC=2000000 WATCHDOG_PID=$$ exec \"$@\"",
        pipe.display(),
        notify.display()
    );
    let a = &mut cluster["A"];
    let mut launcher = vec!["unshare", "--mount"];
    // In a user namespace, root would lose its access to the directories of other users.
    if !rustix::process::geteuid().is_root() {
        launcher.push("--map-root-user");
    }
    launcher.extend(["sh", "-c", &script, "sh"]);
    a.start_through(&launcher);
    a.start(&[
        "-server",
        "-bootstrap",
        "-hcl=performance { request_threads = 1 }",
    ]);
    a.wait_for_leader();
    assert!(messages.any(|message| message == "READY=1"));
    assert_eq!(messages.next().as_deref(), Some("WATCHDOG=1"));

    let asked = a
        .http()
        .request_within(Duration::from_secs(1), "GET", "/v1/agent/host", b"");
    assert!(asked.is_err(), "the request thread is not stuck");
    let start = std::time::Instant::now();
    let last = messages.find(|message| message != "WATCHDOG=1" || start.elapsed() > DEADLINE);
    assert_eq!(last.as_deref(), Some("WATCHDOG=trigger"));
    let line = a.wait_for_line("The agent is stuck: no progress in the main thread");
    assert!(!line.text.contains("Raft"), "{line:?}");

    a.signal(Signal::TERM);
    let (code, log) = a.wait_for_exit();
    assert_eq!((code, log.count("did not stop in time")), (Some(1), 1));
    socket.set_nonblocking(true).expect("a socket");
    assert_eq!(messages.next(), None, "a stuck agent is not kept alive");
}

#[test]
fn sighup_during_startup_reloads_and_sigusr_does_not_stop_the_agent() {
    let mut cluster = Cluster::new();
    let pipe = cluster.path("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .expect("mkfifo runs")
            .success()
    );
    let a = &mut cluster["A"];
    // The PID file is a FIFO, so startup blocks until the test reads it.
    a.start(&[&format!("-pid-file={}", pipe.display())]);
    tests::eventually("SIGHUP is caught", || {
        let status = fs::read_to_string(format!("/proc/{}/status", a.pid())).expect("it runs");
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let mask = u64::from_str_radix(mask.expect("a mask").trim(), 16).expect("a number");
        (mask & 1 == 1).then_some(()).ok_or(status)
    });
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2] {
        a.signal(signal);
    }
    fs::read(&pipe).expect("the PID");
    a.wait_for_line("SIGUSR1 and SIGUSR2 have no effect");
    a.wait_for_line("Configuration reloaded");
}

#[test]
fn a_watch_for_an_invalid_check_state_gets_a_warning() {
    let warning = r#"no check has the state "failing": use passing, warning, critical or any"#;
    let watches = r#"-hcl=watches = [{ type = "checks", state = "failing", args = ["true"] }]"#;
    let mut cluster = Cluster::new();
    let a = &mut cluster["A"];
    a.start(&["-server", "-bootstrap", watches]);
    a.wait_for_leader();
    let watch = |state| a.cli(&["watch", "-type=checks", "-state", state]);
    assert_eq!(watch("critical").stderr, "");
    let output = watch("failing");
    assert!(output.stderr.contains(warning), "{}", output.stderr);
    assert_eq!(output.success(), "[]\n");
    a.wait_for_line(warning);
}
