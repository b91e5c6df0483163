//! `agent snapshot`: saves, restores and inspects snapshots of the cluster state. A snapshot is a file or, as
//! `s3://BUCKET/KEY`, an object in S3-compatible storage.

use bytes::Bytes;
use clap::{Args, Subcommand};
use sha2::{Digest as _, Sha256};

use super::help::{CONNECTION, Example as _};
use super::{CommandResult, Failure, Io, Line};
use agent_client::archive::{self, About};
use agent_consul_snapshot::unwrap_own;
use agent_data_dir::consul_snapshot;
use agent_state::Store;
use error::Error;

mod agent;
mod decode;
mod error;
mod inspect;
mod location;
mod prefix;
pub(super) mod report;
mod restore;
mod retry;
mod s3;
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
    fn read(&self) -> Result<Option<s3::Encryption>, Error> {
        let is_key = |key: &str| {
            (1..=2048).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic())
        };
        match (self.aws_s3_enable_kms, &self.aws_s3_kms_key) {
            (Some(false), Some(_)) => Err(Error::KmsKeyWithoutKms),
            (_, Some(key)) if !is_key(key) => Err(Error::InvalidKmsKey),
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

/// The SHA-256 checksum in hexadecimal.
fn sha256(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes a snapshot and the state in it. A snapshot that decodes can be restored.
fn decode(bytes: &Bytes) -> Result<(About, Store), Error> {
    let bytes = &unwrap_own(bytes, agent_env::bounded_file::snapshot_bytes_max())?;
    if consul_snapshot::is_archive(bytes) {
        let snapshot = consul_snapshot::read(bytes)?;
        return Ok((snapshot.about, snapshot.store));
    }
    let (about, state) = archive::read(bytes)?;
    let store = Store::decode(&state).map_err(Error::State)?;
    Ok((about, store))
}

/// Runs slow work on a blocking thread, so that the snapshot agent can keep renewing its session.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await?
}
