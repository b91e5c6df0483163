//! `agent snapshot restore`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::report::{self, Report};
use super::{LEFT_OUT, S3_HELP, S3Flags, one_file, retries};
use crate::api::{ApiFlags, ServerFlags};
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line, escape, flags};
use agent_backup::{decode, send_until_accepted, sha256};
use agent_client::api;
use agent_consul_snapshot::{SERVER_MEMORY_VARIABLE, lack_of_memory};
use agent_data_dir::consul_snapshot::RestoreReport;

/// Timeout for the restore, which includes its replication to all servers.
const TIME_MAX: Duration = Duration::from_secs(600);

/// Restores the cluster state from a snapshot saved by consulcluster or by Consul. The current
/// state, with all keys, services and sessions, is lost. The exit code is 2 if some objects of a
/// Consul snapshot were skipped.
#[derive(Args)]
#[command(after_help = S3_HELP)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    s3: S3Flags,
    /// Restore only if the snapshot has this SHA-256 checksum, in hexadecimal
    #[arg(long)]
    sha256: Option<String>,
    /// Restore only the keys with this prefix, and delete keys with the prefix that are not in the snapshot; shows the difference
    /// and asks first
    #[arg(long, conflicts_with = "report")]
    prefix: Option<String>,
    /// With -prefix: do not ask
    #[arg(long, requires = "prefix")]
    yes: Option<bool>,
    /// For jobs: write the result as JSON, or the error, to this file, and wait up to 30s until the agent accepts
    /// connections
    #[arg(long)]
    report: Option<PathBuf>,
    /// Snapshot file, or s3://BUCKET/KEY
    #[arg(value_name = "FILE")]
    file: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let result = restore(&flags, io).await;
    report::write_failure(flags.report.as_deref(), &result);
    result
}

async fn restore(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let file = one_file(&flags.file)?;
    let opening = "Error opening snapshot file";
    let location = flags
        .s3
        .location(file, retries(flags.report.as_deref()), io)
        .map_err(Failure::because(opening))?;
    let bytes = match flags.prefix {
        Some(_) => location.read_any().await,
        None => location.read().await,
    };
    let bytes = bytes.map_err(Failure::because(opening))?;

    let failed = "Error restoring snapshot";
    let limit = (io.env)(SERVER_MEMORY_VARIABLE).and_then(|text| text.parse::<u64>().ok());
    if let Some(why) = limit.and_then(|limit| lack_of_memory(bytes.len() as u64, limit)) {
        return Err(Failure::Message(format!(
            "{failed}: {why}, and start a new restore"
        )));
    }
    let found = sha256(&bytes);
    let differs = |wanted: &&String| !wanted.trim().eq_ignore_ascii_case(&found);
    if let Some(wanted) = flags.sha256.as_ref().filter(differs) {
        let text = format!("{failed}: {file} has SHA-256 {found}, not {wanted}");
        return Err(Failure::Message(text));
    }

    let (about, saved) = decode(&bytes).map_err(Failure::because(failed))?;
    if let Some(prefix) = &flags.prefix {
        let client = flags
            .api
            .client(io)?
            .in_datacenter(flags.server.datacenter());
        let prefix = prefix.strip_prefix('/').unwrap_or(prefix);
        return super::prefix::restore(&client, &saved, prefix, flags::on(flags.yes), io).await;
    }

    drop(saved);
    let size = bytes.len();
    // If this is one of our snapshots wrapped in Consul's archive format, unwrap it here, because agents of release 0.2.0 treat
    // every such archive as a Consul snapshot.
    let bytes =
        agent_consul_snapshot::unwrap_own(&bytes, agent_env::bounded_file::snapshot_bytes_max())
            .map_err(Failure::because(failed))?;
    let client = flags.api.client(io)?.with_timeout(TIME_MAX);
    let request = api::snapshot::restore(bytes).params(flags.server.params());
    let send = || client.response_to(&request);
    let response = send_until_accepted(flags.report.is_some(), send)
        .await
        .map_err(Failure::because(failed))?;
    let response = response.success().map_err(Failure::because(failed))?;
    writeln!(io.out, "Restored snapshot")?;

    // The agent responds with a report only for a Consul snapshot.
    let mut left_out = 0;
    if let Ok(report) = serde_json::from_slice::<RestoreReport>(&response.body) {
        print(&report, io)?;
        left_out = report
            .left_out
            .iter()
            .filter(|item| item.is_loss())
            .map(|item| item.count)
            .sum();
    }

    let report = Report {
        index: about.index,
        term: about.term,
        size,
        sha256: found,
        location: file.to_owned(),
        left_out,
        ..Report::default()
    };
    report.write(flags.report.as_deref())?;
    // In a job, exit with 0 even if objects were left out, because the operator takes any other code to mean that nothing was
    // restored.
    Ok(if left_out > 0 && flags.report.is_none() {
        2
    } else {
        0
    })
}

fn print(report: &RestoreReport, io: &mut Io<'_>) -> Result<(), Failure> {
    for note in &report.notes {
        writeln!(io.out, "{}", escape::line(note))?;
    }
    if !report.left_out.is_empty() {
        writeln!(io.out, "{LEFT_OUT}")?;
    }
    for item in &report.left_out {
        writeln!(io.out, "  {}", escape::line(&item.to_string()))?;
    }
    Ok(())
}
