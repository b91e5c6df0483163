//! Checks that Consul could run on this host again, before a step stops a working agent.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::host::{Host, Record, SOCKET};
use crate::{Error, Step, ensure};
use agent_client::api;
use agent_takeover::consul_raft::ConsulRaft;
use agent_takeover::{self as takeover, FORMER};
use agent_types::version::PRODUCT;

/// Maximum length of the HTTP socket's path. Linux allows 107 bytes, and the path of the HTTPS socket is one byte longer.
const SOCKET_PATH_MAX_BYTES: usize = 106;

/// ID of the policy `global-management`.
const MANAGEMENT_POLICY: &str = "00000000-0000-0000-0000-000000000001";

/// The state of the host while Consul was running, for comparison before a rollback.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Baseline {
    unix_ms: u64,
    token_digest: Vec<u8>,
    /// The error that `consul validate` reported while Consul was running, if any. That command does not see the agent's flags,
    /// so it can reject files that work.
    validation_error: Option<String>,
}

impl Baseline {
    pub(crate) fn take(host: &Host<'_>, step: &Step) -> Self {
        Self {
            unix_ms: host.env.clock.unix_ms(),
            token_digest: token_digest(step),
            validation_error: validation_error(host),
        }
    }
}

/// Checks that Consul can serve its API on a socket.
pub(crate) fn check_socket(host: &Host<'_>) -> Result<(), Error> {
    let Record {
        node, directory, ..
    } = &host.record;
    let socket = directory.join(SOCKET).display().to_string();
    let is_valid = socket.len() <= SOCKET_PATH_MAX_BYTES && !socket.contains([' ', '"', '\\', '{']);
    ensure(is_valid, || {
        format!(
            "Consul on {node} cannot listen on {socket}, which is needed to return to Consul. Use a short data_dir without spaces, such as a symbolic link."
        )
    })?;
    ensure(
        !host.config.server || host.config.http_config.allow_write_http_from.is_empty(),
        || {
            format!(
                "With allow_write_http_from, Consul on {node} refuses writes on a Unix socket, which is needed to return to Consul. Remove that setting until this move is complete."
            )
        },
    )
}

/// Checks that the unit still has Consul's command line, and that its binary is still Consul.
pub(crate) fn check_command(host: &Host<'_>) -> Result<(), Error> {
    let Record { node, consul, .. } = &host.record;
    host.unit.arguments()?;

    let program = Path::new(&consul.program);
    let version = consul_command(&host.record).arg("version").output();
    let problem = if program.is_absolute() && !program.exists() {
        "is missing"
    } else if version.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains(PRODUCT))
    {
        "is this agent's binary instead of Consul's"
    } else {
        return Ok(());
    };
    Err(Error::Refused(format!(
        "Consul could not start again on {node}, because {} {problem}.\nNext: install Consul's binary there, and repeat this command.",
        program.display()
    )))
}

/// Checks Consul's data and configuration, and the token.
pub(crate) async fn check(host: &Host<'_>, step: &Step) -> Result<(), Error> {
    let Record {
        node,
        directory,
        baseline,
        ..
    } = &host.record;
    let has_data = takeover::has_former_raft(directory) || ConsulRaft::find(directory).is_some();
    ensure(has_data || !host.config.server, || {
        format!(
            "{node} cannot return to Consul, because Consul's data in {} was deleted.\nNext: if most servers have lost Consul's data, copy the data to a new Consul cluster with 'agent migrate'.",
            directory.join(FORMER).display()
        )
    })?;
    check_socket(host)?;

    if step.skips_checks {
        return Ok(());
    }
    let Some(baseline) = baseline else {
        return Ok(());
    };
    let error = validation_error(host);
    if let Some(why) = error.filter(|why| Some(why) != baseline.validation_error.as_ref()) {
        return Err(Error::Refused(format!(
            "Consul would not start on {node}: {why}\nNext: correct that, and repeat this command. 'agent takeover back -skip-checks' proceeds anyway."
        )));
    }

    ensure(
        !host.config.server || host.config.watches.is_empty(),
        || {
            format!(
                "The watches on {node} would run with Consul's outdated data during the copy.\nNext: remove them from the configuration until Consul is back. 'agent takeover back -skip-checks' proceeds anyway."
            )
        },
    )?;

    let needs_token = host.config.server && host.config.acl.enabled;
    ensure(
        !needs_token || is_known_to_consul(baseline, step).await,
        || {
            format!(
                "Consul on {node} may not know this token.\nNext: use a management token from before the swap, even if you have revoked it since. 'agent takeover back -skip-checks' proceeds anyway."
            )
        },
    )
}

async fn is_known_to_consul(baseline: &Baseline, step: &Step) -> bool {
    if token_digest(step) == baseline.token_digest {
        return true;
    }
    let token = step.client.send(&api::acl::token_self().stale()).await;
    let token = token.unwrap_or_default();
    let created = token["CreateTime"]
        .as_str()
        .unwrap_or_default()
        .parse::<Timestamp>();
    let mut policies = token["Policies"].as_array().into_iter().flatten();
    created.is_ok_and(|created| created.as_millisecond() < baseline.unix_ms.cast_signed())
        && policies.any(|policy| policy["ID"] == MANAGEMENT_POLICY)
}

fn token_digest(step: &Step) -> Vec<u8> {
    Sha256::digest(step.token.as_deref().unwrap_or_default()).to_vec()
}

/// Runs `consul validate`, and returns its error if it fails.
fn validation_error(host: &Host<'_>) -> Option<String> {
    let record = &host.record;
    let paths = record.consul.options(host.parse_flags).ok()?.paths;
    match consul_command(record).arg("validate").args(paths).output() {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Some(format!("cannot run {}: {error}", record.consul.program)),
    }
}

/// Builds a command that runs Consul's binary. It does not run as root and does not get root's token, because Consul's user may
/// own the binary and could have replaced it.
fn consul_command(record: &Record) -> Command {
    let mut command = Command::new(&record.consul.program);
    command
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    if let Ok(owner) = fs::symlink_metadata(record.directory.join("serf")) {
        command.uid(owner.uid()).gid(owner.gid());
    }
    command
}
