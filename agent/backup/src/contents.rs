//! The contents of a snapshot.

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::Error;
use agent_client::archive::{self, About};
use agent_consul_snapshot::unwrap_own;
use agent_data_dir::consul_snapshot;
use agent_env::bounded_file::snapshot_bytes_max;
use agent_state::Store;

/// Decodes a snapshot and the state in it. A snapshot that decodes can be restored.
///
/// # Errors
/// The bytes are no snapshot, or a damaged one.
pub fn decode(bytes: &Bytes) -> Result<(About, Store), Error> {
    let bytes = &unwrap_own(bytes, snapshot_bytes_max())?;
    if consul_snapshot::is_archive(bytes) {
        let snapshot = consul_snapshot::read(bytes)?;
        return Ok((snapshot.about, snapshot.store));
    }
    let (about, state) = archive::read(bytes)?;
    let store = Store::decode(&state).map_err(Error::State)?;
    Ok((about, store))
}

/// The SHA-256 checksum in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}
