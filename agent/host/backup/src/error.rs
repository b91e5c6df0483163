//! Errors of reading, writing and deleting snapshots.

use std::io;
use std::path::PathBuf;

use hyper::StatusCode;
use tokio::task::JoinError;

use super::s3;
use agent_client::archive;
use agent_state::DecodeError;

/// Why a snapshot cannot be read, written or deleted.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message says what its variant is")]
pub enum Error {
    #[error("invalid S3 location {0:?}: expected s3://BUCKET/KEY")]
    InvalidLocation(String),
    #[error("invalid destination {0:?}: expected a directory or s3://BUCKET/PREFIX/")]
    InvalidDestination(String),
    #[error("{place} holds more than {max} files: delete old ones, or name the file to restore")]
    TooManyFiles { place: String, max: usize },
    #[error(
        "snapshots hold all tokens and the CA's private key: to encrypt them, give -recipient a public key from 'agent snapshot keygen', or else give -no-encryption"
    )]
    EncryptionNotChosen,
    #[error("encryption is not configured, and {0} has no series of plain snapshots to continue")]
    NoPlainSeries(String),
    #[error(
        "the snapshot is encrypted: give its private key with -private-key FILE, or on Kubernetes with privateKeySecret"
    )]
    NoPrivateKey,
    #[error(transparent)]
    Encryption(#[from] agent_encryption::Error),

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
}

impl Error {
    /// Whether S3 has no such object or bucket.
    pub fn is_not_found_in_s3(&self) -> bool {
        matches!(self, Self::S3(s3::Error::Refused { status, .. }) if *status == StatusCode::NOT_FOUND)
    }

    /// Whether a read failed for a reason that may not apply to other files, such as a permission or an archived object.
    pub(crate) fn concerns_one_file(&self) -> bool {
        match self {
            Self::File(_) => true,
            Self::S3(s3::Error::Refused { status, .. }) => {
                matches!(*status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)
            }
            _ => false,
        }
    }
}
