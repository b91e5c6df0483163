//! Runs iptables.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::rules::{self, Family, Redirection};

/// Arguments that make iptables wait up to 30 s for the lock on the tables.
const WAIT: [&str; 2] = ["-w", "30"];

/// Why the rules were not applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot enter the network namespace {} of -netns: {source}", path.display())]
    EnterNamespace { path: PathBuf, source: io::Error },
    #[error("cannot run {program}: {source}. Install iptables in PATH.")]
    Run { program: String, source: io::Error },
    #[error("{program} failed: {stderr}")]
    Exit { program: String, stderr: String },
}

/// Applies the rules in a network namespace, by default that of this process. The rules of each address family are applied
/// atomically.
pub(super) fn apply(
    redirection: &Redirection,
    families: &[Family],
    namespace: Option<&Path>,
) -> Result<(), Error> {
    let work = || {
        if let Some(path) = namespace {
            enter(path).map_err(|source| Error::EnterNamespace {
                path: path.to_owned(),
                source,
            })?;
        }
        // Read all tables before changing any, so that nothing changes if an address family is not available.
        let mut plans = Vec::new();
        for family in families {
            let current = run(program(*family), &["-t", "nat", "-S"], "")?;
            plans.push((*family, rules::plan(redirection, *family, &current)));
        }
        for (family, plan) in plans {
            run(
                &format!("{}-restore", program(family)),
                &["--noflush"],
                &plan,
            )?;
        }
        Ok(())
    };
    // Use a separate thread, so that only that thread and the processes that it starts enter the namespace.
    let result = std::thread::scope(|scope| scope.spawn(work).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn program(family: Family) -> &'static str {
    match family {
        Family::V4 => "iptables",
        Family::V6 => "ip6tables",
    }
}

fn enter(namespace: &Path) -> io::Result<()> {
    let file = File::open(namespace)?;
    move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
    Ok(())
}

/// Runs a program with this input, and returns its output.
fn run(program: &str, args: &[&str], input: &str) -> Result<String, Error> {
    let cannot_run = |source| Error::Run {
        program: program.to_owned(),
        source,
    };
    // Add the sbin directories, which Debian leaves out of PATH for users other than root.
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    path.push(":/usr/sbin:/sbin");
    let mut child = Command::new(program)
        .env("PATH", path)
        .args(WAIT)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(cannot_run)?;
    let written = child
        .stdin
        .take()
        .map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output().map_err(cannot_run)?;
    // Check the exit status first: if the program exited early, its message is more useful than a broken pipe error.
    if !output.status.success() {
        return Err(Error::Exit {
            program: program.to_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        });
    }
    written.transpose().map_err(cannot_run)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
