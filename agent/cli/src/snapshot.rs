//! `agent snapshot`: saves, restores and inspects snapshots of the cluster state. A snapshot is a file or, as
//! `s3://BUCKET/KEY`, an object in S3-compatible storage.

use std::path::Path;

use clap::{Args, Subcommand};

use super::help::{CONNECTION, Example as _};
use super::{CommandResult, Failure, Io, Line};
use agent_backup::s3::{self, Retries};
use agent_backup::{Error, Location};

mod agent;
mod decode;
mod inspect;
mod prefix;
pub(super) mod report;
mod restore;
mod save;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Saves snapshots at an interval, and deletes old ones
    #[command(example = "snapshot agent -interval=1h -retain=24 -local-path=/var/backups/consul")]
    Agent(agent::Settings),
    /// Prints each row of a snapshot as JSON
    #[command(example = "snapshot decode backup.snap")]
    Decode(decode::Flags),
    /// Prints the contents of a snapshot
    #[command(example = "snapshot inspect -kvdetails backup.snap")]
    Inspect(inspect::Flags),
    /// Restores the cluster state from a snapshot
    #[command(example = "snapshot restore backup.snap")]
    #[command(example = "snapshot restore -prefix=app/ backup.snap")]
    Restore(restore::Flags),
    /// Saves a snapshot of the cluster state
    #[command(example = "snapshot save backup.snap")]
    #[command(example = "snapshot save s3://backups/dc1.snap")]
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

/// Connection settings for S3-compatible storage.
#[derive(Debug, Default, Args)]
struct S3Flags {
    /// URL of the S3 server [environment: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL] [default: Amazon S3 in the region]
    #[arg(long, help_heading = CONNECTION)]
    aws_s3_endpoint: Option<String>,
    /// Region of the bucket [environment: AWS_REGION, AWS_DEFAULT_REGION] [default: us-east-1]
    #[arg(long, help_heading = CONNECTION)]
    aws_s3_region: Option<String>,
    /// Put the bucket name in the path of URLs instead of the host [default: true if an endpoint is set or the bucket name has a
    /// dot]
    #[arg(long, help_heading = CONNECTION)]
    aws_s3_path_style: Option<bool>,
}

impl S3Flags {
    fn settings(&self) -> s3::Settings {
        s3::Settings {
            endpoint: self.aws_s3_endpoint.clone(),
            region: self.aws_s3_region.clone(),
            path_style: self.aws_s3_path_style,
        }
    }

    /// Parses a location, without sending a request.
    fn location(&self, text: &str, retries: Retries, io: &Io<'_>) -> Result<Location, Error> {
        Location::new(text, &self.settings(), io.env, retries)
    }
}

/// Server-side encryption of the objects that a command writes to S3.
#[derive(Debug, Args)]
struct EncryptionFlags {
    /// Ask S3 to encrypt snapshots with its own keys (AES256)
    #[arg(long)]
    aws_s3_server_side_encryption: Option<bool>,
    /// Ask S3 to encrypt snapshots with a KMS key instead (aws:kms)
    #[arg(long)]
    aws_s3_enable_kms: Option<bool>,
    /// ID, alias or ARN of the KMS key; implies -aws-s3-enable-kms [default: the key aws/s3]
    #[arg(long)]
    aws_s3_kms_key: Option<String>,
}

impl EncryptionFlags {
    /// The encryption that the flags ask for.
    fn read(&self) -> Result<Option<s3::Encryption>, Failure> {
        let is_key = |key: &str| {
            (1..=2048).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic())
        };
        match (self.aws_s3_enable_kms, &self.aws_s3_kms_key) {
            (Some(false), Some(_)) => Err(Failure::Usage(
"-aws-s3-kms-key contradicts -aws-s3-enable-kms=false: remove one of them".into())),
            (_, Some(key)) if !is_key(key) => Err(Failure::Usage(
"-aws-s3-kms-key must be the ID, alias or ARN of a key: 1 to 2048 characters without spaces".into())),
            (Some(true), key) | (None, key @ Some(_)) => Ok(Some(s3::Encryption::Kms(key.clone()))),
            _ => Ok(crate::flags::on(self.aws_s3_server_side_encryption)
                .then_some(s3::Encryption::Aes256)),
        }
    }
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Agent(flags) => agent::run(flags, line, io).await,
        Command::Decode(flags) => decode::run(flags, io).await,
        Command::Inspect(flags) => inspect::run(flags, line, io).await,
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
