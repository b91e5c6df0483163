use std::process::Command;

use crate::tier::require_e2e_tier;

/// Environment variable with the name of the test, in the process that has its own network.
const INSIDE: &str = "TEST_IN_OWN_NETWORK";

/// Runs `ip` with these arguments, separated by spaces.
///
/// # Panics
/// If it fails, for example because this process may not change its network.
#[track_caller]
pub fn ip(arguments: &str) {
    let output = Command::new("ip").args(arguments.split(' ')).output();
    let output = output.unwrap_or_else(|e| panic!("cannot run ip (Debian: iproute2): {e}"));
    assert!(
        output.status.success(),
        "ip {arguments}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// For tests that mount file systems or trace processes. Returns true for root. For another user, it runs the current test
/// again as root of a user namespace, as [`in_own_network`] does, and returns false when it has passed there.
///
/// # Panics
/// If the test fails there, or if the kernel allows no unprivileged user namespaces.
#[track_caller]
#[must_use]
pub fn as_root() -> bool {
    require_e2e_tier("root or user namespaces");
    if rustix::process::geteuid().is_root() && std::env::var_os(INSIDE).is_none() {
        return true;
    }
    let thread = std::thread::current();
    in_own_network(
        thread
            .name()
            .expect("libtest names a thread after its test"),
    )
}

/// Runs the test with this name again, in a process with a network and mounts of its own. Returns true in that process,
/// where loopback is the only interface, and false when the test has passed there.
///
/// # Panics
/// If the test fails there, or if this needs more rights: root, or unprivileged user namespaces.
#[track_caller]
pub fn in_own_network(test: &str) -> bool {
    require_e2e_tier("namespaces");
    if std::env::var_os(INSIDE).is_some_and(|name| name == test) {
        ip("link set lo up");
        return true;
    }
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--net", "--mount", "--"]);
    command.arg(std::env::current_exe().expect("this program has a path"));
    command
        .args(["--exact", test, "--nocapture", "--include-ignored"])
        .env(INSIDE, test);
    let output = command.output();
    let output = output.unwrap_or_else(|e| panic!("cannot run unshare (Debian: util-linux): {e}"));
    let printed = output.stdout;
    let errors = output.stderr;
    let printed = String::from_utf8_lossy(&printed) + String::from_utf8_lossy(&errors);
    assert!(
        output.status.success(),
        "in a network namespace (which needs root, or unprivileged user namespaces):\n{printed}"
    );
    assert!(
        printed.contains("1 passed"),
        "{test} is not the name of the test:\n{printed}"
    );
    println!("{printed}");
    false
}
