//! `agent snapshot list`.

use clap::Args;
use serde_json::{Value, json};

use super::{S3_HELP, S3Flags, retries};
use crate::status::Format;
use crate::{CommandResult, Failure, Io, escape, table};
use agent_backup::{Entry, Listing};

/// Number of foreign files that a note names.
const NAMED_MAX: usize = 5;

/// Lists the snapshots in a directory or below an S3 prefix, newest first. Reads only their headers, and needs neither a
/// private key nor a running agent.
#[derive(Args)]
#[command(after_help = S3_HELP.split_once(". ").map(|(_, credentials)| credentials))]
pub(crate) struct Flags {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
    #[command(flatten)]
    s3: S3Flags,
    /// Directory, or s3://BUCKET/PREFIX/
    #[arg(value_name = "DESTINATION")]
    destination: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let [text] = &flags.destination[..] else {
        let text = "Give one DESTINATION: a directory, or s3://BUCKET/PREFIX/";
        return Err(Failure::Usage(text.into()));
    };
    let failed = "Error listing snapshots";
    let destination = flags
        .s3
        .destination(text, retries(None), io)
        .map_err(Failure::because(failed))?;
    let listing = Listing::read(&destination)
        .await
        .map_err(Failure::because(failed))?;

    if matches!(flags.format, Format::Json) {
        let entries: Value = listing.entries.iter().map(as_json).collect();
        writeln!(io.out, "{entries:#}")?;
        return Ok(0);
    }

    if listing.entries.is_empty() {
        io.warn(format!("{destination} holds no snapshot"));
    } else {
        let titles = ["File", "Taken", "Index", "Size", "Encrypted", "Cluster ID"];
        let mut rows = vec![table::row(titles)];
        rows.extend(listing.entries.iter().map(row));
        writeln!(io.out, "{}", table::print(&rows).trim_end())?;
    }
    for entry in &listing.entries {
        if let Some(problem) = entry.problem() {
            io.warn(format!("Warning: {}: {problem}", escape::line(&entry.name)));
        }
    }
    note_foreign(&listing, io);
    Ok(0)
}

/// Names the files that were skipped, because one of them could be a snapshot that has lost its header.
pub(super) fn note_foreign(listing: &Listing, io: &mut Io<'_>) {
    let (named, more) = listing
        .foreign
        .split_at(listing.foreign.len().min(NAMED_MAX));
    let names = named.join(", ");
    let names = escape::line(&names);
    match (named.len(), more.len()) {
        (0, _) => {}
        (_, 0) => io.warn(format!("Skipped files that are not snapshots: {names}")),
        (_, more) => io.warn(format!(
            "Skipped files that are not snapshots: {names} and {more} more"
        )),
    }
}

fn row(entry: &Entry) -> Vec<String> {
    let label = entry.label();
    let cells = [
        Some(entry.name.clone()),
        entry.taken().map(|taken| format!("{taken:.0}")),
        entry.index().map(|index| index.to_string()),
        Some(super::inspect::readable(entry.size as usize)),
        Some(entry.is_encrypted.to_string()),
        label.and_then(|label| label.cluster).map(String::from),
    ];
    let cells = cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
    cells.into()
}

fn as_json(entry: &Entry) -> Value {
    let label = entry.label();
    let mut value = json!({
        "File": entry.name,
        "Size": entry.size,
        "Taken": entry.taken(),
        "ClusterID": label.and_then(|label| label.cluster),
        "Index": entry.index(),
        "Encrypted": entry.is_encrypted,
    });
    if let Some(problem) = entry.problem() {
        value["Error"] = json!(problem);
    }
    value
}
