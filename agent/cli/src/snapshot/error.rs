//! Errors of the commands that read, write and delete snapshots.

use std::io;
use std::path::PathBuf;

use tokio::task::JoinError;

use super::s3;
use agent_client::archive;
use agent_state::DecodeError;

/// Why a snapshot cannot be read, written or deleted.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("invalid S3 location {0:?}: expected s3://BUCKET/KEY")]
    InvalidLocation(String),
    #[error("-aws-s3-kms-key contradicts -aws-s3-enable-kms=false: remove one of them")]
    KmsKeyWithoutKms,
    #[error(
        "-aws-s3-kms-key must be the ID, alias or ARN of a key: 1 to 2048 characters without spaces"
    )]
    InvalidKmsKey,
    #[error("server-side encryption does not apply to a directory: set -aws-s3-bucket")]
    EncryptionWithoutBucket,

    #[error(transparent)]
    Download(#[from] agent_client::Error),
    #[error(transparent)]
    S3(#[from] s3::Error),
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("{}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Task(#[from] JoinError),

    #[error(transparent)]
    Archive(#[from] archive::Error),
    #[error(transparent)]
    ConsulArchive(#[from] agent_consul_snapshot::Error),
    #[error("the state in the snapshot cannot be read: {0}")]
    State(DecodeError),
    #[error(
        "the checksum of the stored snapshot differs from the checksum of the data that was written"
    )]
    Checksum,

    #[error("{url} was written but not verified: {source}")]
    NotVerified { url: String, source: Box<Error> },
    /// `place` is the snapshot agent's directory or S3 prefix.
    #[error("{place}: {source}")]
    NotWritten { place: String, source: Box<Error> },
    #[error("{name} cannot be read: {source}")]
    NotRead { name: String, source: Box<Error> },
    #[error("{name} was not deleted: {source}")]
    NotDeleted { name: String, source: Box<Error> },
    /// The flag `-delete` refers to the snapshot that was just saved.
    #[error("it is the new snapshot")]
    DeletesNewSnapshot,
}
