use std::process::Command;

use crate::tier::require_e2e_tier;

/// Environment variable that is set to the test's name in the child process that runs in its own network namespace.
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

/// Obtains root for tests that mount file systems or trace processes. Returns true if the caller is root. Otherwise reruns the
/// current test as root of a user namespace, like [`in_own_network`], and returns false after it has passed there.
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

/// Reruns the named test in a child process with its own network and mount namespaces. Returns true in the child, where loopback
/// is the only interface, and false in the parent after the child has passed.
///
/// # Panics
/// If the test fails in the child, or if the caller is not root and unprivileged user namespaces are disabled.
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
