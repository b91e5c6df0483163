//! The snapshot file format, written by `snapshot save` and read by `snapshot restore`. Pure.
//!
//! Snapshots use this project's own checksummed format. Consul's snapshots have a different format, which `agent-consul-snapshot`
//! reads. Numbers are little endian:
//!
//! ```text
//! magic, u32 length, JSON of About      the header
//! bytes                                 the output of `Store::encode`
//! u32 CRC32C                            checksum of all preceding bytes
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};

const MAGIC: [u8; 8] = *b"CCSTATE\n";

/// First bytes of Consul's archives, which are compressed with gzip.
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Snapshot size, in bytes, that every machine accepts for a restore. Machines with more memory accept larger snapshots.
pub const ARCHIVE_BYTES_MAX: usize = 1 << 30;

/// Maximum header size in bytes.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// Format version.
const VERSION: u32 = 1;

const CUT: Error = Error::Damaged("it ends too early");

/// The metadata of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct About {
    /// Snapshot ID, in the form `TERM-INDEX-MILLISECONDS`.
    #[serde(rename = "ID")]
    pub id: String,
    /// Size of the state in bytes.
    pub size: u64,
    /// Raft index of the last command included in the snapshot.
    pub index: u64,
    /// Term of the leader that took the snapshot.
    pub term: u64,
    /// Format version.
    pub version: u32,
}

impl About {
    /// The metadata of a snapshot taken at `unix_ms`.
    pub fn new(term: u64, index: u64, unix_ms: u64, size: u64) -> Self {
        Self {
            id: format!("{term}-{index}-{unix_ms}"),
            size,
            index,
            term,
            version: VERSION,
        }
    }

    /// When the snapshot was taken, in milliseconds since the Unix epoch. Consul's IDs have the same form as ours.
    pub fn unix_ms(&self) -> Option<u64> {
        self.id.splitn(3, '-').nth(2)?.parse().ok()
    }
}

/// The header at the start of a snapshot file.
#[derive(Debug)]
pub struct Start {
    /// The metadata.
    pub about: About,
    /// Size of the header, which is the offset of the state.
    pub header_bytes: usize,
}

impl Start {
    /// The size that the whole file must have.
    pub fn file_bytes(&self) -> u64 {
        let frame_bytes = self.header_bytes + size_of::<u32>();
        self.about.size.saturating_add(frame_bytes as u64)
    }
}

/// Why a file is not a usable snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The file is in Consul's snapshot format.
    #[error("this is a Consul snapshot: convert it with 'agent snapshot restore'")]
    OfConsul,
    /// Not a snapshot.
    #[error("this is not a snapshot: it has no snapshot header")]
    Foreign,
    /// Truncated or damaged.
    #[error("the snapshot is truncated or corrupt: {0}")]
    Damaged(&'static str),
    /// An unsupported format version.
    #[error("the snapshot has format version {found}, and this agent reads version {VERSION}")]
    Version {
        /// The version found.
        found: u32,
    },
}

/// Encodes the file header, which precedes the state.
pub fn header(about: &About) -> Vec<u8> {
    let json = serde_json::to_vec(about).expect("numbers and strings always serialize to JSON");
    let mut bytes = MAGIC.to_vec();
    bytes.extend((json.len() as u32).to_le_bytes());
    bytes.extend(json);
    bytes
}

/// Builds the snapshot file as a list of chunks, so that the state need not be copied.
pub fn write(about: &About, state: Vec<Bytes>) -> Vec<Bytes> {
    let mut pieces = vec![Bytes::from(header(about))];
    pieces.extend(state);
    let crc = |crc, piece: &Bytes| crc32c::crc32c_append(crc, piece);
    let crc = pieces.iter().fold(0, crc);
    pieces.push(Bytes::copy_from_slice(&crc.to_le_bytes()));
    pieces
}

/// Checks that a file starts like a snapshot, given its first bytes.
///
/// # Errors
/// When the bytes match neither this format nor Consul's.
pub fn check_start(first: &[u8]) -> Result<(), Error> {
    let is_known = first.starts_with(&MAGIC) || first.starts_with(&GZIP);
    is_known.then_some(()).ok_or(Error::Foreign)
}

/// Reads the header from the first bytes of a snapshot file.
///
/// # Errors
/// When the file is not a snapshot, or its header is damaged.
pub fn read_start(first: &[u8]) -> Result<Start, Error> {
    if first.starts_with(&GZIP) {
        return Err(Error::OfConsul);
    }
    let rest = first.strip_prefix(&MAGIC).ok_or(Error::Foreign)?;
    let (len, rest) = rest.split_first_chunk().ok_or(CUT)?;
    let len = u32::from_le_bytes(*len) as usize;
    if len > HEADER_BYTES_MAX {
        return Err(CUT);
    }

    let about = serde_json::from_slice::<About>(rest.get(..len).ok_or(CUT)?)
        .map_err(|_| Error::Damaged("its header cannot be read"))?;
    if about.version != VERSION {
        return Err(Error::Version {
            found: about.version,
        });
    }
    Ok(Start {
        about,
        header_bytes: MAGIC.len() + size_of::<u32>() + len,
    })
}

/// Checks a snapshot file and splits it into metadata and state. The state is not decoded.
///
/// # Errors
/// When the file is not a snapshot, or is damaged.
pub fn read(bytes: &Bytes) -> Result<(About, Bytes), Error> {
    let start = read_start(bytes)?;
    let (body, crc) = bytes.split_last_chunk().ok_or(CUT)?;
    if body.len() < start.header_bytes {
        return Err(CUT);
    }
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return Err(Error::Damaged("checksum mismatch"));
    }
    if bytes.len() as u64 != start.file_bytes() {
        return Err(Error::Damaged("length mismatch"));
    }
    Ok((start.about, bytes.slice(start.header_bytes..body.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive() -> (About, Bytes) {
        let about = About::new(3, 9, 1000, 6);
        let pieces = write(&about, vec![Bytes::from("sta"), Bytes::from("te!")]);
        (about, pieces.concat().into())
    }

    #[test]
    fn snapshot_file_round_trips() {
        let (about, bytes) = archive();
        assert_eq!(about.id, "3-9-1000");
        assert_eq!(read(&bytes), Ok((about, Bytes::from("state!"))));
    }

    #[test]
    fn every_truncation_and_bit_flip_is_detected() {
        let (_, bytes) = archive();
        for len in 0..bytes.len() {
            assert!(read(&bytes.slice(..len)).is_err(), "cut at {len}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged.into()).is_err(), "bit {bit}");
        }
        let padded = [&bytes[..], b"x"].concat();
        assert!(read(&padded.into()).is_err());
    }

    #[test]
    fn consul_archives_are_recognised() {
        let error = read(&Bytes::from_static(&[0x1f, 0x8b, 8, 0])).unwrap_err();
        assert_eq!(error, Error::OfConsul);
        assert_eq!(read(&Bytes::from("{}")), Err(Error::Foreign));
    }

    #[test]
    fn fuzzed_archives_never_panic() {
        let (_, bytes) = archive();
        agent_testing::fuzz::run("archive", &[bytes.to_vec()], |bytes| {
            match read(&Bytes::copy_from_slice(bytes)) {
                Ok((about, _)) => format!("version {}", about.version),
                Err(error) => error.to_string(),
            }
        });
    }
}
