//! `agent snapshot`: saves, lists, restores and inspects snapshots of the cluster state. A snapshot is a file or, as
//! `s3://BUCKET/KEY`, an object in S3-compatible storage.

use std::path::Path;

use clap::Subcommand;

use super::help::Example as _;
use super::{CommandResult, Failure, Io, Line};
use agent_backup::s3::Retries;
use flags::{EncryptionFlags, KeyFlags, OPENING, S3Flags, ServerEncryptionFlags};

mod agent;
mod decode;
mod flags;
mod inspect;
mod keygen;
mod list;
mod prefix;
mod restore;
mod save;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Saves snapshots at an interval, and deletes old ones
    #[command(example = "snapshot agent -retain=24 -recipient=age1... -aws-s3-bucket=backups")]
    Agent(agent::Settings),
    /// Prints each row of a snapshot as JSON
    #[command(example = "snapshot decode backup.snap")]
    Decode(decode::Flags),
    /// Prints the contents of a snapshot
    #[command(example = "snapshot inspect -kvdetails backup.snap")]
    Inspect(inspect::Flags),
    /// Generates a key pair for encrypted snapshots
    #[command(example = "snapshot keygen backup.key")]
    Keygen(keygen::Flags),
    /// Lists the snapshots in a directory or a bucket
    #[command(example = "snapshot list s3://backups/dc1/")]
    List(list::Flags),
    /// Restores the cluster state from a snapshot
    #[command(example = "snapshot restore backup.snap")]
    #[command(example = "snapshot restore -private-key=backup.key s3://backups/dc1/")]
    #[command(example = "snapshot restore -prefix=app/ backup.snap")]
    Restore(restore::Flags),
    /// Saves a snapshot of the cluster state
    #[command(example = "snapshot save backup.snap")]
    #[command(example = "snapshot save -recipient=age1... s3://backups/dc1/monday.snap")]
    Save(save::Flags),
}

/// The note about S3 in the help of each snapshot command.
const S3_HELP: &str = "FILE may be s3://BUCKET/KEY, an object in S3-compatible storage. The \
    credentials are read from the environment variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY \
    and, optionally, AWS_SESSION_TOKEN. Without them, the pod's IAM role on EKS is used \
    (AWS_WEB_IDENTITY_TOKEN_FILE or AWS_CONTAINER_CREDENTIALS_FULL_URI), then the keys in \
    ~/.aws/credentials (AWS_PROFILE), then with AWS_EC2_METADATA_DISABLED=false the role of the \
    EC2 instance.";

/// Title of the list of objects in a Consul snapshot that a restore skips.
const LEFT_OUT: &str = "Some objects in the Consul snapshot are not supported:";

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Agent(flags) => agent::run(flags, line, io).await,
        Command::Decode(flags) => decode::run(flags, io).await,
        Command::Inspect(flags) => inspect::run(flags, line, io).await,
        Command::Keygen(flags) => keygen::run(&flags, io),
        Command::List(flags) => list::run(flags, io).await,
        Command::Restore(flags) => restore::run(flags, line, io).await,
        Command::Save(flags) => save::run(flags, io).await,
    }
}

/// How long S3 requests are retried: for longer in a job, which passes `-report`.
fn retries(report: Option<&Path>) -> Retries {
    report.map_or(Retries::COMMAND, |_| Retries::JOB)
}

/// The only positional argument.
fn one_file(files: &[String]) -> Result<&str, Failure> {
    match files {
        [] => Err(Failure::Usage("Missing FILE argument".into())),
        [file] => Ok(file),
        more => {
            let text = format!("Too many arguments (expected 1, got {})", more.len());
            Err(Failure::Usage(text))
        }
    }
}
