//! The flags that several snapshot commands share.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;

use crate::flags::on;
use crate::help::CONNECTION;
use crate::{Failure, Io};
use agent_backup::s3::{self, Retries};
use agent_backup::{Destination, Encryption, Error, Location, decrypt};
use agent_data_dir::raft_snapshot::{is_raft_snapshot, to_archive};
use agent_encryption::{PrivateKeys, Recipients};

/// The start of an error about a snapshot that cannot be read or decrypted.
pub(super) const OPENING: &str = "Error opening snapshot file";

/// Whether a command encrypts the snapshots that it writes.
#[derive(Debug, Args)]
pub(super) struct EncryptionFlags {
    /// Encrypt to this public key, which 'agent snapshot keygen' prints; may be repeated
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Do not encrypt, although a snapshot holds all tokens and the CA's private key
    #[arg(long)]
    no_encryption: Option<bool>,
}

/// The key of a command that reads a snapshot.
#[derive(Debug, Args)]
pub(super) struct KeyFlags {
    /// File with the private key of an encrypted snapshot; may be repeated, and a file may hold several keys
    #[arg(long, value_name = "FILE")]
    private_key: Vec<PathBuf>,
}

/// Connection settings for S3-compatible storage.
#[derive(Debug, Default, Args)]
pub(super) struct S3Flags {
    /// URL of the S3 server [environment: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL] [default: Amazon S3 in the region]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) aws_s3_endpoint: Option<String>,
    /// Region of the bucket [environment: AWS_REGION, AWS_DEFAULT_REGION] [default: us-east-1]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) aws_s3_region: Option<String>,
    /// Put the bucket name in the path of URLs instead of the host [default: true if an endpoint is set or the bucket name has a
    /// dot]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) aws_s3_path_style: Option<bool>,
}

impl S3Flags {
    pub(super) fn settings(&self) -> s3::Settings {
        s3::Settings {
            endpoint: self.aws_s3_endpoint.clone(),
            region: self.aws_s3_region.clone(),
            path_style: self.aws_s3_path_style,
        }
    }

    /// Parses a location, without sending a request.
    pub(super) fn location(
        &self,
        text: &str,
        retries: Retries,
        io: &Io<'_>,
    ) -> Result<Location, Error> {
        Location::new(text, &self.settings(), io.env, retries)
    }

    /// Parses a destination, without sending a request.
    pub(super) fn destination(
        &self,
        text: &str,
        retries: Retries,
        io: &Io<'_>,
    ) -> Result<Destination, Error> {
        Destination::new(text, &self.settings(), io.env, retries)
    }
}

/// Server-side encryption of the objects that a command writes to S3.
#[derive(Debug, Args)]
pub(super) struct ServerEncryptionFlags {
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

impl ServerEncryptionFlags {
    /// The encryption that the flags ask for.
    pub(super) fn read(&self) -> Result<Option<s3::Encryption>, Failure> {
        let is_key = |key: &str| {
            (1..=2048).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic())
        };
        match (self.aws_s3_enable_kms, &self.aws_s3_kms_key) {
            (Some(false), Some(_)) => Err(Failure::Usage(
"-aws-s3-kms-key contradicts -aws-s3-enable-kms=false: remove one of them".into())),
            (_, Some(key)) if !is_key(key) => Err(Failure::Usage(
"-aws-s3-kms-key must be the ID, alias or ARN of a key: 1 to 2048 characters without spaces".into())),
            (Some(true), key) | (None, key @ Some(_)) => Ok(Some(s3::Encryption::Kms(key.clone()))),
            _ => Ok(on(self.aws_s3_server_side_encryption)
                .then_some(s3::Encryption::Aes256)),
        }
    }
}

impl EncryptionFlags {
    /// The choice that the flags make, if any.
    pub(super) fn read(&self) -> Result<Option<Encryption>, Failure> {
        match (&self.recipient[..], on(self.no_encryption)) {
            ([], false) => Ok(None),
            ([], true) => Ok(Some(Encryption::Disabled)),
            (_, true) => Err(Failure::Usage(
                "-recipient contradicts -no-encryption: remove one of them".into(),
            )),
            (keys, false) => Recipients::parse(keys)
                .map(|recipients| Some(Encryption::To(recipients)))
                .map_err(Failure::because("Error in -recipient")),
        }
    }
}

impl KeyFlags {
    /// Reads the key files, if any are given.
    pub(super) fn read(&self) -> Result<Option<PrivateKeys>, Failure> {
        PrivateKeys::read_all(&self.private_key).map_err(Failure::because("Error in -private-key"))
    }

    /// Reads and decrypts a snapshot, which may also be one from a server's data directory.
    pub(super) async fn open(
        &self,
        file: &str,
        s3: &S3Flags,
        io: &Io<'_>,
    ) -> Result<Bytes, Failure> {
        let keys = self.read()?;
        let location = s3.location(file, Retries::COMMAND, io);
        let location = location.map_err(Failure::because(OPENING))?;
        let file = read_any(&location).await;
        file.and_then(|file| decrypt(file, keys.as_ref()))
            .map_err(|error| cannot_open(&location, error))
    }
}

/// Like [`Location::read`], but also accepts a Raft snapshot from a server's data directory.
pub(super) async fn read_any(location: &Location) -> Result<Bytes, Error> {
    match location {
        Location::File(path) if is_raft_snapshot(path) => Ok(to_archive(path)?),
        _ => location.read().await,
    }
}

/// The failure for a snapshot that cannot be read. Names the file, which the operating system's errors do not.
pub(super) fn cannot_open(location: &Location, error: Error) -> Failure {
    match &error {
        Error::File(source) if source.raw_os_error().is_some() => {
            Failure::Message(format!("{OPENING}: {location}: {error}"))
        }
        _ => Failure::because(OPENING)(error),
    }
}
