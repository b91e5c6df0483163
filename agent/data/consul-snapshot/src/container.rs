//! Wraps this project's snapshots in Consul's container format. `consul snapshot save` verifies the container, and discards a
//! file that lacks it.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};

use crate::archive::{self, Error, META, STATE, SUMS, TEXT_BYTES_MAX, is_archive};
use agent_types::archive::About;

/// The `Version` in the metadata. Consul does not know this version, so it refuses the restore before replacing its state.
const VERSION: u32 = 1001;

/// Number of bytes that [`read_start`] extracts. They hold the header of this project's format and the first row.
const START_BYTES: u64 = 512;

/// What the first bytes of a container show.
#[derive(Debug)]
pub enum Start {
    /// The metadata of a snapshot of Consul.
    Consul(About),
    /// The first bytes of a snapshot of this project.
    Own(Vec<u8>),
}

/// Puts the pieces of a snapshot of this project into Consul's container.
///
/// # Errors
/// When the snapshot is too large for a tar file.
pub fn wrap(about: &About, pieces: &[Bytes]) -> io::Result<Vec<u8>> {
    let size = pieces.iter().map(|piece| piece.len() as u64).sum();
    let meta = serde_json::to_vec(&About {
        version: VERSION,
        size,
        ..about.clone()
    })?;
    let mut state_sum = Sha256::new();
    pieces.iter().for_each(|piece| state_sum.update(piece));
    let sums = format!(
        "{}  {META}\n{}  {STATE}\n",
        HEXLOWER.encode(&Sha256::digest(&meta)),
        HEXLOWER.encode(&state_sum.finalize())
    );

    let mut files = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    let mut add = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_ustar();
        header.set_mode(0o600);
        header.set_size(size);
        files.append_data(&mut header, name, content)
    };
    add(META, meta.len() as u64, &mut &meta[..])?;
    add(STATE, size, &mut Pieces(pieces.iter().cloned().collect()))?;
    add(SUMS, sums.len() as u64, &mut sums.as_bytes())?;
    files.into_inner()?.finish()
}

/// Extracts this project's snapshot from Consul's container. Any other input is returned unchanged.
///
/// # Errors
/// When the container is truncated, damaged or holds more than `bytes_max`.
pub fn unwrap_own(bytes: &Bytes, bytes_max: usize) -> Result<Bytes, Error> {
    if !is_archive(bytes) || !matches!(read_start(bytes), Some(Start::Own(_))) {
        return Ok(bytes.clone());
    }
    let mut inside = Vec::new();
    archive::read_with(bytes, bytes_max as u64, |state| {
        Ok(state.read_to_end(&mut inside).map(drop)?)
    })?;
    Ok(inside.into())
}

/// Reads the first bytes of a container, without verifying them. `None` if they are not those of a container.
pub fn read_start(first: &[u8]) -> Option<Start> {
    let mut files = tar::Archive::new(GzDecoder::new(first).take(2 * TEXT_BYTES_MAX));
    let mut files = files.entries().ok()?;
    let about: About = serde_json::from_reader(files.next()?.ok()?).ok()?;
    if about.version != VERSION {
        return Some(Start::Consul(about));
    }

    let mut inside = Vec::new();
    if let Some(Ok(state)) = files.next() {
        // If the container ends early, whoever reads the extracted bytes reports that.
        let _ = state.take(START_BYTES).read_to_end(&mut inside);
    }
    Some(Start::Own(inside))
}

/// Reads pieces one after the other.
struct Pieces(std::collections::VecDeque<Bytes>);

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.0.pop_front_if(|piece| piece.is_empty()).is_some() {}
        match self.0.front_mut() {
            Some(piece) => piece.reader().read(buffer),
            None => Ok(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_snapshot_is_unwrapped_and_other_input_is_returned_unchanged() {
        let pieces = ["ab", "", "c"].map(Bytes::from);
        let wrapped = Bytes::from(wrap(&About::new(1, 2, 3, 4), &pieces).unwrap());
        assert_eq!(unwrap_own(&wrapped, 1 << 30).unwrap(), "abc");
        assert!(unwrap_own(&wrapped.slice(..wrapped.len() - 9), 1 << 30).is_err());
        let of_consul = include_bytes!("../../../../tests/consul-snapshots/with-acls.snap");
        for other in [Bytes::from_static(of_consul), Bytes::from("CCSTATE\n")] {
            assert_eq!(unwrap_own(&other, 1 << 30).unwrap(), other);
        }
    }
}
