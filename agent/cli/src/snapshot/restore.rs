//! `agent snapshot restore`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;

use super::flags::{cannot_open, read_any};
use super::{KeyFlags, LEFT_OUT, OPENING, S3_HELP, S3Flags, list, one_file, retries};
use crate::api::{ApiFlags, ServerFlags};
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line, escape, flags, report_file};
use agent_backup::job_report::Report;
use agent_backup::{
    Destination, Listing, Location, decode, decrypt, send_until_accepted, sha256, was_not_applied,
};
use agent_client::api::{self, Request};
use agent_client::{Client, Response};
use agent_consul_snapshot::{SERVER_MEMORY_VARIABLE, lack_of_memory, unwrap_own};
use agent_data_dir::consul_snapshot::RestoreReport;
use agent_env::bounded_file::snapshot_bytes_max;
use agent_state::Store;
use agent_types::duration;

const FAILED: &str = "Error restoring snapshot";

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
    #[command(flatten)]
    key: KeyFlags,
    /// Restore only if the stored file has this SHA-256 checksum, in hexadecimal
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
    /// Snapshot file or s3://BUCKET/KEY; or a directory or s3://BUCKET/PREFIX/, whose newest snapshot is restored
    #[arg(value_name = "FILE")]
    file: Vec<String>,
}

/// A snapshot that has passed every check that needs no cluster.
struct Prepared {
    state: Store,
    request: Request,
    report: Report,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let report_path = flags.report.as_deref();
    let prepared = async {
        ignored::check(line, &[Rule::STALE_WRITE], io)?;
        Ok((prepare(&flags, io).await?, flags.api.client(io)?))
    };
    let (prepared, client): (Prepared, Client) = prepared
        .await
        .inspect_err(|failure| report_file::write_unchanged(report_path, failure))?;

    if let Some(prefix) = &flags.prefix {
        let client = client.in_datacenter(flags.server.datacenter());
        let prefix = prefix.strip_prefix('/').unwrap_or(prefix);
        let is_confirmed = flags::on(flags.yes);
        return super::prefix::restore(&client, &prepared.state, prefix, is_confirmed, io).await;
    }

    drop(prepared.state);
    let client = client.with_timeout(TIME_MAX);
    let send = || client.response_to(&prepared.request);
    let sent = send_until_accepted(report_path.is_some(), send).await;
    let is_unchanged = was_not_applied(&sent);
    let result = sent
        .and_then(Response::success)
        .map_err(Failure::because(FAILED))
        .and_then(|response| finish(&response, prepared.report, &flags, io));
    match &result {
        Err(failure) if is_unchanged => report_file::write_unchanged(report_path, failure),
        _ => report_file::write_failure(report_path, &result),
    }
    result
}

/// Reads, decrypts and decodes the snapshot.
async fn prepare(flags: &Flags, io: &mut Io<'_>) -> Result<Prepared, Failure> {
    let keys = flags.key.read()?;
    let location = locate(flags, io).await?;
    let file = match flags.prefix {
        Some(_) => read_any(&location).await,
        None => location.read().await,
    };
    let file = file.map_err(|error| {
        // A Job names a destination in another way.
        if error.is_not_found_in_s3() && flags.report.is_none() {
            let advice = format!("If this is a prefix, give {location}/");
            return Failure::Message(format!("{OPENING}: {error}. {advice}"));
        }
        cannot_open(&location, error)
    })?;

    let size = file.len();
    let found = sha256(&file);
    let differs = |wanted: &&String| !wanted.trim().eq_ignore_ascii_case(&found);
    if let Some(wanted) = flags.sha256.as_ref().filter(differs) {
        let text = format!("{FAILED}: {location} has SHA-256 {found}, not {wanted}");
        return Err(Failure::Message(text));
    }

    // Name the file, because it may have been chosen from a destination.
    let failed = format!("{FAILED} {location}");
    let bytes = decrypt(file, keys.as_ref()).map_err(Failure::because(&failed))?;
    let limit = (io.env)(SERVER_MEMORY_VARIABLE).and_then(|text| text.parse::<u64>().ok());
    if let Some(why) = limit.and_then(|limit| lack_of_memory(bytes.len() as u64, limit)) {
        return Err(Failure::Message(format!(
            "{FAILED}: {why}, and start a new restore"
        )));
    }

    // One of our snapshots may be wrapped in Consul's archive format.
    let bytes = unwrap_own(&bytes, snapshot_bytes_max()).map_err(Failure::because(&failed))?;
    let (about, state) = decode(&bytes).map_err(Failure::because(&failed))?;
    let location = location.to_string();
    let report = Report {
        index: about.index,
        term: about.term,
        size,
        sha256: found,
        file: location.rsplit('/').next().map(str::to_owned),
        taken: about.unix_ms().and_then(agent_backup::time),
        location,
        ..Report::default()
    };
    Ok(Prepared {
        state,
        request: api::snapshot::restore(bytes).params(flags.server.params()),
        report,
    })
}

/// The snapshot that the argument names. For a destination, chooses the newest and prints it.
async fn locate(flags: &Flags, io: &mut Io<'_>) -> Result<Location, Failure> {
    let text = one_file(&flags.file)?;
    let retries = retries(flags.report.as_deref());
    if !Destination::is_named_by(text) {
        let location = flags.s3.location(text, retries, io);
        return location.map_err(Failure::because(OPENING));
    }

    let destination = flags
        .s3
        .destination(text, retries, io)
        .map_err(Failure::because(FAILED))?;
    let listing = Listing::read(&destination)
        .await
        .map_err(Failure::because(FAILED))?;
    list::note_foreign(&listing, io);
    let newest = listing
        .newest()
        .map_err(|why| Failure::Message(format!("{FAILED}: {destination} {why}")))?;

    let age = newest.taken().map_or_else(String::new, |taken| {
        let seconds = Timestamp::now().duration_since(taken).as_secs();
        let age = duration::print(Duration::from_secs(seconds.try_into().unwrap_or(0)));
        format!(", taken {age} ago at {taken:.0}")
    });
    let name = escape::line(&newest.name);
    writeln!(io.out, "The newest snapshot is {name}{age}")?;
    Ok(destination.location(&newest.name))
}

/// Prints and reports a successful restore.
fn finish(response: &Response, report: Report, flags: &Flags, io: &mut Io<'_>) -> CommandResult {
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

    let report = Report { left_out, ..report };
    report_file::write(flags.report.as_deref(), &report.json())?;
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
