//! Tests of `agent lock` with a short timeout, on the key of a semaphore, and with signals.

use std::process::Command;

use tests::{Cluster, Process, Signal, binary};

#[test]
fn lock_command_succeeds_with_a_1ns_timeout_and_refuses_a_key_used_by_a_semaphore() {
    let cluster = Cluster::single_server();
    let a = &cluster["A"];
    a.cli(&["lock", "job", "true"]).success();
    for limit in ["-n=1", "-n=2"] {
        a.cli(&["lock", limit, "-timeout=1ns", "job", "true"])
            .success();
    }
    let agent = binary("agent");
    let address = a.http().address;
    let inner = format!("{} lock -http-addr={address} job true", agent.display());
    let output = a.cli(&["lock", "-n=2", "-child-exit-code", "job", &inner]);
    assert_eq!(output.code, Some(2), "{output:?}");
    assert!(
        output.stderr.contains("belongs to a semaphore"),
        "{output:?}"
    );
}

#[test]
fn lock_command_forwards_termination_signals_to_its_child_and_releases_the_lock() {
    let cluster = Cluster::single_server();
    let a = &cluster["A"];
    // A bare `exit` would return the status of `sleep`, which gets the signal too.
    let script = "trap 'echo got-HUP; exit 0' HUP; trap 'echo got-QUIT; exit 0' QUIT; trap 'echo got-TERM; exit 0' TERM; \
                  echo ready; for _ in $(seq 6000); do sleep 0.01; done";
    for (disposition, signals, received) in [
        ("--default-signal", &[Signal::HUP][..], "got-HUP"),
        ("--default-signal", &[Signal::QUIT], "got-QUIT"),
        (
            "--default-signal",
            &[Signal::USR1, Signal::TERM],
            "got-TERM",
        ),
        (
            "--ignore-signal=HUP",
            &[Signal::HUP, Signal::TERM],
            "got-TERM",
        ),
    ] {
        let mut command = Command::new("env");
        command.arg(disposition).arg(binary("agent"));
        command.current_dir(cluster.folder());
        let address = format!("-http-addr={}", a.http().address);
        command.args(["lock", &address, "job", script]);
        let mut lock = Process::start("lock", command);
        lock.wait_for_line("ready");
        signals.iter().for_each(|signal| lock.signal(*signal));
        lock.wait_for_line(received);
        assert_eq!(lock.wait().code(), Some(0), "{signals:?}");
        assert_eq!(a.get("/v1/kv/job/.lock").status, 404);
    }
}
