//! Runs unmodified third-party programs that use Consul against three servers and a client agent, with TLS and ACLs.
//!
//! Each program uses the configuration and the ACL policy from docs/start/works-with.md, and must keep working when the leader is
//! killed. All tests are marked `#[ignore]`; `make test-all` runs them.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::Output;

mod ansible;
mod cli;
mod consul_template;
mod from_consul;
mod haproxy;
#[expect(dead_code, reason = "shared with the tests of logins")]
#[path = "../processes/security/acl/login/https_server.rs"]
mod https_server;
mod instances;
mod nomad;
mod opentofu;
mod page;
mod patroni;
mod secure;
mod spring;
mod traefik;
mod vault;

/// Path of a file in `tests/programs`.
fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("programs")
        .join(name)
}

/// Runs a command and waits for it.
#[track_caller]
fn run(command: &mut Command) -> Output {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    Output {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Installs a program unless it is in the cache, and returns its directory.
#[track_caller]
fn installed(name: &str) -> PathBuf {
    let directory = run(Command::new(source("install")).arg(name)).success();
    PathBuf::from(directory.trim_end())
}

/// Returns the path of the Consul binary: the environment variable `CONSUL` if it is set, otherwise the pinned version.
fn consul() -> PathBuf {
    match std::env::var_os("CONSUL").filter(|path| !path.is_empty()) {
        Some(path) => Path::new(&path)
            .canonicalize()
            .expect("CONSUL is the absolute path of a binary"),
        None => installed("consul").join("bin/consul"),
    }
}

/// Builds a command that does not inherit the caller's proxies, Consul settings or home directory. Update checks are disabled.
fn isolated(program: impl AsRef<Path>, home: &Path) -> Command {
    let mut command = Command::new(program.as_ref());
    command.env_clear().current_dir(home).env("HOME", home);
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command.env("CHECKPOINT_DISABLE", "1");
    command
}

/// If the test runs as root, makes the command run as the user `nobody` and makes that user the owner of `home`.
fn without_root(command: &mut Command, home: &Path) {
    const NOBODY: u32 = 65534;
    if rustix::process::geteuid().is_root() {
        let owner = format!("{NOBODY}:{NOBODY}");
        run(Command::new("chown").args(["-R", &owner]).arg(home)).success();
        command.uid(NOBODY).gid(NOBODY);
    }
}

/// A condition for `eventually` that succeeds if `seen` equals `wanted`.
fn equal<T: PartialEq<U> + std::fmt::Debug, U>(seen: T, wanted: U) -> Result<(), String> {
    if seen == wanted {
        Ok(())
    } else {
        Err(format!("{seen:?}"))
    }
}
