//! `agent snapshot save`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::{EncryptionFlags, S3_HELP, S3Flags, ServerEncryptionFlags, one_file, retries};
use crate::api::{ApiFlags, ServerFlags};
use crate::{CommandResult, Failure, Io, flags, report_file};
use agent_backup::job_report::Report;
use agent_backup::s3::Retries;
use agent_backup::{
    Encryption, Error, LeftOver, Location, Verified, download_client, send_until_accepted,
};
use agent_client::api;
use agent_types::go_bool;

/// Saves a consistent snapshot of the cluster state to a file or to s3://BUCKET/KEY, and verifies it. S3 needs -recipient or
/// -no-encryption [environment: AGENT_NO_ENCRYPTION]. A file is encrypted only with -recipient.
#[derive(Args)]
#[command(after_help = S3_HELP)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    encryption: EncryptionFlags,
    #[command(flatten)]
    server_encryption: ServerEncryptionFlags,
    /// Append these to the name of FILE, before its extension: version (of Consul's API), dc; separated by commas
    #[arg(long, value_delimiter = ',')]
    append_filename: Vec<NamePart>,
    /// Create the parent directories of FILE
    #[arg(long)]
    make_folders: Option<bool>,
    /// Delete this older snapshot (a file or s3://BUCKET/KEY) after the new one is verified; may be repeated
    #[arg(long)]
    delete: Vec<String>,
    /// For jobs: write the result as JSON, or the error, to this file, and wait up to 30s until the agent accepts
    /// connections
    #[arg(long)]
    report: Option<PathBuf>,
    /// File to write, or s3://BUCKET/KEY; an existing file is replaced when the new one is complete
    #[arg(value_name = "FILE")]
    file: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum NamePart {
    Version,
    Dc,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let result = save(&flags, io).await;
    report_file::write_failure(flags.report.as_deref(), &result);
    result
}

async fn save(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let file = &*file_name(flags, io).await?;
    let failed = "Error saving snapshot";
    let location = |text: &str, retries: Retries, io: &Io<'_>| {
        flags
            .s3
            .location(text, retries, io)
            .map_err(Failure::because(failed))
    };

    // All arguments are checked before the download.
    let mut target = location(file, retries(flags.report.as_deref()), io)?;
    let server_encryption = flags.server_encryption.read()?;
    if let Location::Object { s3, .. } = &mut target {
        s3.encryption = server_encryption;
    } else if server_encryption.is_some() {
        return Err(Failure::Usage(
            "Server-side encryption does not apply to a file: save to s3://BUCKET/KEY".into(),
        ));
    }

    let encryption = match (flags.encryption.read()?, &target) {
        (Some(encryption), _) => encryption,
        // Scripts for Consul expect a plain file.
        (None, Location::File(_)) => Encryption::Disabled,
        (None, Location::Object { .. }) if is_disabled_by_variable(io) => Encryption::Disabled,
        (None, Location::Object { .. }) => {
            return Err(Failure::because(failed)(Error::EncryptionNotChosen));
        }
    };

    let mut older = Vec::new();
    for text in &flags.delete {
        if text == file {
            let text =
                format!("-delete cannot be {text}, which is the destination of the new snapshot");
            return Err(Failure::Usage(text));
        }
        // Use the short retry time for deletions even in a job, because the next job deletes any snapshots that remain.
        let mut old = location(text, Retries::COMMAND, io)?;
        old.share_credentials(&target);
        older.push((text, old));
    }

    let client = download_client(&flags.api.client(io)?);
    let request = api::snapshot::save().params(flags.server.params());
    let response = send_until_accepted(flags.report.is_some(), || client.response_to(&request))
        .await
        .map_err(Failure::because(failed))?;
    let response = response.success().map_err(Failure::because(failed))?;
    let snapshot = Verified::new(response.body).map_err(Failure::because(
        "Error verifying snapshot file, nothing was saved",
    ))?;

    let failed = "Error writing snapshot file";
    if flags::on(flags.make_folders) {
        target.make_folders().map_err(Failure::because(failed))?;
    }
    let written = target
        .write(snapshot, &encryption)
        .await
        .map_err(Failure::because(failed))?;
    writeln!(
        io.out,
        "Saved and verified snapshot to index {}",
        written.about.index
    )?;

    let mut report = Report {
        index: written.about.index,
        term: written.about.term,
        size: written.size,
        sha256: written.sha256,
        location: file.to_owned(),
        ..Report::default()
    };
    if let Some(LeftOver { url, error }) = &written.left_over {
        io.fail(format!("Error deleting {url}: {error}"));
        report.add_not_deleted(url, &error.to_string());
    }

    for (text, location) in older {
        if flags.report.is_some() && !report.has_room_for(text) {
            // Skip the deletion, because the report has no room to record it. The next job will be asked to delete this snapshot.
            writeln!(
                io.out,
                "Did not delete {text}: the -report file has reached its size limit, and could not record the deletion"
            )?;
            continue;
        }
        let deleted = if location.is_same(&target) {
            Err("it is the new snapshot".to_owned())
        } else {
            location.delete().await.map_err(|error| error.to_string())
        };
        match deleted {
            Ok(()) => {
                writeln!(io.out, "Deleted {text}")?;
                report.deleted.push(text.clone());
            }
            // A failed deletion does not fail the command, because the new snapshot is saved. The report lists what is left to
            // delete.
            Err(error) => {
                io.fail(format!("Error deleting {text}: {error}"));
                report.add_not_deleted(text, &error);
            }
        }
    }
    report_file::write(flags.report.as_deref(), &report.json())?;
    Ok(0)
}

/// Whether the environment says `-no-encryption`. The operator's Jobs use the variable, because they run the cluster's image, which
/// may not know the flag.
fn is_disabled_by_variable(io: &Io<'_>) -> bool {
    flags::on((io.env)("AGENT_NO_ENCRYPTION").and_then(|text| go_bool::parse(&text)))
}

/// FILE with the parts of `-append-filename`.
async fn file_name(flags: &Flags, io: &mut Io<'_>) -> Result<String, Failure> {
    let file = one_file(&flags.file)?;
    if flags.append_filename.is_empty() {
        return Ok(file.to_owned());
    }
    let agent = flags.api.client(io)?.self_().await;
    let agent = agent
        .map_err(Failure::because(
            "Error reading the agent's datacenter and version",
        ))?
        .config;
    let datacenter = flags.server.datacenter().unwrap_or(&agent.datacenter);
    let dot = file.rfind('.').filter(|dot| !file[*dot..].contains('/'));
    let (stem, extension) = file.split_at(dot.unwrap_or(file.len()));
    let mut parts = vec![stem];
    for (part, value) in [
        (NamePart::Version, &*agent.version),
        (NamePart::Dc, datacenter),
    ] {
        if flags.append_filename.contains(&part) {
            parts.push(value);
        }
    }
    Ok(parts.join("-") + extension)
}
