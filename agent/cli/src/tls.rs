//! `agent tls`: creates a certificate authority (CA) and certificates for agents.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use clap::Subcommand;

use super::help::Example as _;
use super::{CommandResult, Failure, Io};
use agent_client::tls::pem;
use agent_tls::expiry::date;

mod ca;
mod cert;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Manages the certificate authority (CA)
    #[command(subcommand, example = "tls ca create")]
    Ca(CaCommand),
    /// Manages certificates
    #[command(subcommand, example = "tls cert create -server")]
    Cert(CertCommand),
}

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum CaCommand {
    /// Creates a CA for the certificates of agents
    #[command(example = "tls ca create -days=3650")]
    Create(ca::Flags),
}

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum CertCommand {
    /// Creates a certificate for a server, a client or the CLI
    #[command(example = "tls cert create -server -dc=dc1 -additional-ipaddress=10.0.0.1")]
    Create(cert::Flags),
}

/// Runs the command.
pub(super) fn run(command: Command, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Ca(CaCommand::Create(flags)) => ca::run(flags, io),
        Command::Cert(CertCommand::Create(flags)) => cert::run(flags, io),
    }
}

/// Converts a flag's number of days to a duration.
fn days(flag: &str, days: u32) -> Result<Duration, Failure> {
    match days {
        1..=36_500 => Ok(Duration::from_secs(u64::from(days) * 86_400)),
        _ => Err(Failure::Usage(format!(
            "invalid value {days} for -{flag}: must be between 1 and 36500"
        ))),
    }
}

/// The trimmed, non-empty values of a flag. Scripts pass empty values for unset variables.
fn non_empty(values: &[String]) -> Vec<String> {
    let values = values.iter().map(|value| value.trim().to_owned());
    values.filter(|value| !value.is_empty()).collect()
}

/// Fails if a file with this name exists, because that file may be the only copy of a key.
fn must_be_new(name: &str) -> Result<(), Failure> {
    match fs::symlink_metadata(name) {
        Ok(_) => Err(Failure::Message(format!("{name} already exists."))),
        Err(_) => Ok(()),
    }
}

/// Prints the validity period of a new certificate.
fn print_validity(cert: &str, io: &mut Io<'_>) -> Result<(), Failure> {
    let validity = pem::validity(cert).map_err(Failure::Message)?;
    let begins = date(validity.begins);
    let ends = date(validity.ends);
    writeln!(
        io.out,
        "==> The certificate is valid from {begins} until {ends}"
    )?;
    Ok(())
}

/// Writes a new file. If `secret` is set, only its owner can read it.
fn save(name: &str, text: &str, secret: bool, io: &mut Io<'_>) -> Result<(), Failure> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mode = if secret { 0o600 } else { 0o644 };
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(Path::new(name))
        .and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
    written.map_err(|error| {
        let remedy = agent_env::startup::permission_remedy(&error);
        let remedy = remedy.map_or_else(String::new, |text| format!(". {text}"));
        Failure::Message(format!("cannot write {name}: {error}{remedy}"))
    })?;
    writeln!(io.out, "==> Saved {name}")?;
    Ok(())
}
