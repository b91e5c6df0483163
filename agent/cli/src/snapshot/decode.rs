//! `agent snapshot decode`.

use std::io::{BufWriter, Write as _};

use clap::Args;
use serde_json::json;

use super::{KeyFlags, S3_HELP, S3Flags, one_file};
use crate::{CommandResult, Failure, Io};
use agent_backup::decode;

/// Prints each row of a snapshot saved by consulcluster or by Consul as a line of JSON, with Type and Data. The output
/// contains tokens and private keys. Needs no running agent.
#[derive(Args)]
#[command(after_help = S3_HELP)]
pub(crate) struct Flags {
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    key: KeyFlags,
    /// Snapshot file, or s3://BUCKET/KEY
    #[arg(value_name = "FILE")]
    file: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let file = one_file(&flags.file)?;
    let decoded = decode(&flags.key.open(file, &flags.s3, io).await?);
    let (about, store) = decoded.map_err(Failure::because("Error reading snapshot"))?;
    let mut out = BufWriter::new(&mut *io.out);
    let mut print = |kind: &str, data| writeln!(out, "{}", json!({"Type": kind, "Data": data}));
    print("SnapshotHeader", json!({"LastIndex": about.index}))?;
    store.rows_as_json(print)?;
    out.flush()?;
    Ok(0)
}
