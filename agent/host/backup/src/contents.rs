//! The contents of a snapshot: verification, encryption and decryption.

use std::time::Duration;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::Error;
use agent_client::Client;
use agent_client::archive::{self, About};
use agent_consul_snapshot::{convert, is_archive, unwrap_own};
use agent_encryption::{Label, PrivateKeys, Recipients, is_encrypted, overhead_bytes_max};
use agent_env::bounded_file::snapshot_bytes_max;
use agent_state::Store;

/// Timeout for the download of a snapshot.
pub const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(600);

/// Whether snapshots are encrypted before they are stored.
#[derive(Debug, Clone)]
pub enum Encryption {
    /// They are encrypted to these public keys.
    To(Recipients),
    /// They are stored in plain form.
    Disabled,
}

/// A plain snapshot that has been decoded once. Only such a snapshot can be stored, because a writer cannot decrypt it again.
pub struct Verified {
    bytes: Bytes,
    about: About,
    cluster: Option<Uuid>,
}

impl Verified {
    /// Decodes a snapshot.
    ///
    /// # Errors
    /// As [`decode`].
    pub fn new(bytes: Bytes) -> Result<Self, Error> {
        Self::with_state(bytes).map(|(verified, _)| verified)
    }

    /// Like [`Verified::new`], and also returns the state.
    pub(crate) fn with_state(bytes: Bytes) -> Result<(Self, Store), Error> {
        let (about, store) = decode(&bytes)?;
        let verified = Self {
            bytes,
            about,
            cluster: store.cluster_id(),
        };
        Ok((verified, store))
    }

    pub(crate) fn cluster(&self) -> Option<Uuid> {
        self.cluster
    }

    /// The metadata, and the file to store.
    pub(crate) fn into_file(self, encryption: &Encryption) -> Result<(About, Bytes), Error> {
        let Encryption::To(recipients) = encryption else {
            return Ok((self.about, self.bytes));
        };
        let label = label(&self.about, self.cluster);
        let file = agent_encryption::encrypt(self.bytes.into(), recipients, label)?;
        Ok((self.about, file.into()))
    }
}

/// Returns a client with the limits of a snapshot. It leaves room behind a download, which can then be encrypted in place.
pub fn download_client(client: &Client) -> Client {
    client
        .with_timeout(DOWNLOAD_TIME_MAX)
        .with_answer_bytes_max(snapshot_bytes_max())
        .with_answer_spare_bytes(overhead_bytes_max(snapshot_bytes_max()))
}

/// Decrypts a stored file in place. A plain file is returned as it is.
///
/// # Errors
/// The key is missing or wrong, or the file is damaged.
pub fn decrypt(file: Bytes, keys: Option<&PrivateKeys>) -> Result<Bytes, Error> {
    if !is_encrypted(&file) {
        return Ok(file);
    }
    let keys = keys.ok_or(Error::NoPrivateKey)?;
    Ok(agent_encryption::decrypt(file.into(), keys)?.into())
}

/// Decodes a snapshot and the state in it. A snapshot that decodes can be restored.
///
/// # Errors
/// The bytes are no snapshot, or a damaged one.
pub fn decode(bytes: &Bytes) -> Result<(About, Store), Error> {
    let bytes = &unwrap_own(bytes, snapshot_bytes_max())?;
    if is_archive(bytes) {
        let converted = convert(bytes)?;
        return Ok((converted.about, Store::import(converted.rows)));
    }
    let (about, state) = archive::read(bytes)?;
    let store = Store::decode(&state).map_err(Error::State)?;
    Ok((about, store))
}

/// The SHA-256 checksum in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}

pub(crate) fn label(about: &About, cluster: Option<Uuid>) -> Label {
    Label {
        cluster,
        index: about.index,
        unix_ms: about.unix_ms().unwrap_or(0),
    }
}
