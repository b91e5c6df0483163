//! Runs iptables.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::Ipv6Addr;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::redirection::{self, Family, Redirection};

/// Arguments that make iptables wait up to 30 s for the lock on the tables.
const WAIT: [&str; 2] = ["-w", "30"];

/// Why the rules were not applied.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The network namespace cannot be entered.
    #[error("cannot enter the network namespace {} of -netns: {source}", path.display())]
    EnterNamespace {
        /// Path of the namespace.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A program cannot be started.
    #[error("cannot run {program}: {source}. Install iptables in PATH.")]
    Run {
        /// Name of the program.
        program: String,
        /// The system's error.
        source: io::Error,
    },
    /// A program has failed.
    #[error("{program} failed: {stderr}")]
    Exit {
        /// Name of the program.
        program: String,
        /// Its message.
        stderr: String,
    },
    /// The namespace has an IPv6 address, but ip6tables does not work.
    #[error(
        "connections to {address} would bypass the proxy, so make ip6tables work or disable IPv6: {source}"
    )]
    OpenIpv6 {
        /// The address.
        address: Ipv6Addr,
        /// The failure of ip6tables.
        source: Box<Error>,
    },
}

/// Applies the rules in a network namespace, by default that of this process. The rules of each address family are applied
/// atomically. Returns the error of ip6tables if link-local addresses are left without rules.
pub fn apply(redirection: &Redirection, namespace: Option<&Path>) -> Result<Option<Error>, Error> {
    let work = || -> Result<Option<Error>, Error> {
        if let Some(path) = namespace {
            enter(path).map_err(|source| Error::EnterNamespace {
                path: path.to_owned(),
                source,
            })?;
        }
        // Read IPv4 first and write it last, so that nothing changes if an address family is not available.
        let ipv4 = plan(redirection, Family::V4)?;
        let ipv6 = plan(redirection, Family::V6).and_then(|rules| restore(Family::V6, &rules));
        let skipped = match ipv6 {
            Ok(()) => None,
            Err(error) if redirection.has_outbound_ipv6 => return Err(error),
            Err(error) => {
                // A kernel without IPv6 lacks this file.
                let addresses = std::fs::read_to_string("/proc/thread-self/net/if_inet6");
                without_ip6tables(error, &addresses.unwrap_or_default())?
            }
        };
        restore(Family::V4, &ipv4)?;
        Ok(skipped)
    };
    // Use a separate thread, so that only that thread and the processes that it starts enter the namespace.
    let result = std::thread::scope(|scope| scope.spawn(work).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Decides what a failure of ip6tables means for a namespace with the addresses in `if_inet6`. Link-local addresses only cause
/// a warning, because the kernel also assigns them on hosts that do not use IPv6.
fn without_ip6tables(error: Error, if_inet6: &str) -> Result<Option<Error>, Error> {
    let addresses: Vec<Ipv6Addr> = if_inet6
        .lines()
        .filter_map(|line| u128::from_str_radix(line.split(' ').next()?, 16).ok())
        .map(Ipv6Addr::from)
        .filter(|address| !address.is_loopback())
        .collect();
    match addresses
        .iter()
        .find(|address| !address.is_unicast_link_local())
    {
        Some(&address) => Err(Error::OpenIpv6 {
            address,
            source: Box::new(error),
        }),
        None if addresses.is_empty() => Ok(None),
        None => Ok(Some(error)),
    }
}

fn plan(redirection: &Redirection, family: Family) -> Result<String, Error> {
    let current = run(program(family), &["-t", "nat", "-S"], "")?;
    Ok(redirection::plan(redirection, family, &current))
}

fn restore(family: Family, rules: &str) -> Result<(), Error> {
    run(
        &format!("{}-restore", program(family)),
        &["--noflush"],
        rules,
    )
    .map(drop)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip6tables_is_required_only_with_a_routable_ipv6_address() {
        let decide = |if_inet6: &str| {
            let error = Error::Run {
                program: "ip6tables".to_owned(),
                source: io::ErrorKind::NotFound.into(),
            };
            without_ip6tables(error, if_inet6)
        };
        let loopback = "00000000000000000000000000000001 01 80 10 80       lo\n";
        let link_local = "fe800000000000000000000000000001 02 40 20 80     eth0\n";
        let routable = "fd000000000000000000000000000002 02 40 00 80     eth0\n";
        assert!(matches!(decide(""), Ok(None)));
        assert!(matches!(decide(loopback), Ok(None)));
        assert!(matches!(decide(link_local), Ok(Some(_))));
        let error = decide(&[link_local, routable].concat()).unwrap_err();
        assert!(error.to_string().contains("fd00::2"), "{error}");
    }
}
