//! `agent snapshot decode`.

use std::io::{BufWriter, Write as _};

use clap::Args;
use serde_json::json;

use super::{S3_HELP, S3Flags, one_file};
use crate::{CommandResult, Failure, Io};
use agent_backup::decode;
use agent_backup::s3::Retries;

/// Prints each row of a snapshot saved by consulcluster or by Consul as a line of JSON, with Type and Data. The output
/// contains tokens and private keys. Needs no running agent.
#[derive(Args)]
#[command(after_help = S3_HELP)]
pub(crate) struct Flags {
    #[command(flatten)]
    s3: S3Flags,
    /// Snapshot file, or s3://BUCKET/KEY
    #[arg(value_name = "FILE")]
    file: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let opening = "Error opening snapshot file";
    let location = flags
        .s3
        .location(one_file(&flags.file)?, Retries::COMMAND, io);
    let bytes = location
        .map_err(Failure::because(opening))?
        .read_any()
        .await;
    let decoded = decode(&bytes.map_err(Failure::because(opening))?);
    let (about, store) = decoded.map_err(Failure::because("Error reading snapshot"))?;
    let mut out = BufWriter::new(&mut *io.out);
    let mut print = |kind: &str, data| writeln!(out, "{}", json!({"Type": kind, "Data": data}));
    print("SnapshotHeader", json!({"LastIndex": about.index}))?;
    store.rows_as_json(print)?;
    out.flush()?;
    Ok(0)
}
