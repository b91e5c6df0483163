//! The container of a snapshot: a gzip-compressed tar file with the snapshot's metadata, the state, and the SHA-256
//! checksums of both.

use std::io::{self, Read};

use data_encoding::HEXLOWER;
use flate2::read::GzDecoder;
use sha2::{Digest as _, Sha256};

use crate::record::{self, Record};
use agent_types::archive::About;

/// First bytes of a gzip file.
const GZIP: [u8; 2] = [0x1f, 0x8b];

pub(crate) const META: &str = "meta.json";
pub(crate) const STATE: &str = "state.bin";
pub(crate) const SUMS: &str = "SHA256SUMS";

/// Maximum uncompressed size of the state in bytes. The state is converted in memory.
pub const STATE_BYTES_MAX: u64 = 1 << 30;

/// Maximum size of the metadata file and of the checksum file, in bytes.
pub(crate) const TEXT_BYTES_MAX: u64 = 1 << 20;

/// Why an archive cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The archive is truncated or corrupt.
    #[error("the Consul snapshot is truncated or corrupt: {0}")]
    Damaged(String),
    /// The state is too large.
    #[error(
        "the state in the Consul snapshot has {bytes} bytes, but this agent can restore up to {bytes_max}"
    )]
    TooLarge {
        /// The size of the state in bytes.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Error::Damaged(error.to_string())
    }
}

/// Whether these bytes start like a Consul snapshot, which is gzip-compressed. This project's own snapshots are not compressed.
pub fn is_archive(bytes: &[u8]) -> bool {
    bytes.starts_with(&GZIP)
}

/// Reads an archive, and passes each record of its state to `each`. The checksums are verified last, so after an error the caller
/// must discard the records that `each` received.
///
/// # Errors
/// When the archive is truncated, damaged or too large.
pub(crate) fn read(archive: &[u8], mut each: impl FnMut(Record)) -> Result<About, Error> {
    read_with(archive, STATE_BYTES_MAX, |state| {
        record::read_all(state, &mut each)
    })
}

/// Like [`read`], but passes the undecoded state to `read_state`.
pub(crate) fn read_with(
    archive: &[u8],
    bytes_max: u64,
    mut read_state: impl FnMut(&mut dyn Read) -> Result<(), Error>,
) -> Result<About, Error> {
    // Limit the decompressed size too, because a corrupt header may announce any size.
    let unpacked = GzDecoder::new(archive).take(bytes_max + 4 * TEXT_BYTES_MAX);
    let mut files = tar::Archive::new(unpacked);
    let mut about = None;
    let mut sums = None;
    let mut found = Vec::new();
    for file in files.entries()? {
        let file = file?;
        let name = String::from_utf8_lossy(&file.path_bytes()).into_owned();
        let bytes = file.size();
        let mut file = Hashed {
            inner: file,
            hasher: Sha256::new(),
        };
        match name.as_str() {
            META => {
                let text = read_text(&mut file)?;
                let parsed = serde_json::from_str::<About>(&text);
                about = Some(parsed.map_err(|error| Error::Damaged(format!("{META}: {error}")))?);
            }
            STATE if bytes > bytes_max => return Err(Error::TooLarge { bytes, bytes_max }),
            STATE => read_state(&mut file)?,
            SUMS => {
                sums = Some(read_text(&mut file)?);
                continue;
            }
            other => {
                return Err(Error::Damaged(format!(
                    "the archive has an unknown file {other:?}"
                )));
            }
        }
        found.push((name, file.sum()));
    }

    // Read to the end, so that the gzip checksum in the trailer is verified.
    io::copy(&mut files.into_inner(), &mut io::sink())?;
    let sums = sums.ok_or_else(|| missing(SUMS))?;
    for name in [META, STATE] {
        let known = found.iter().find(|(found, _)| found == name);
        let (_, sum) = known.ok_or_else(|| missing(name))?;
        let line = format!("{sum}  {name}");
        if !sums.lines().any(|known| known == line) {
            let text = format!("{name} does not match its checksum");
            return Err(Error::Damaged(text));
        }
    }
    about.ok_or_else(|| missing(META))
}

fn missing(name: &str) -> Error {
    Error::Damaged(format!("{name} is missing"))
}

fn read_text(file: &mut impl Read) -> Result<String, Error> {
    let mut text = String::new();
    file.take(TEXT_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// Computes the checksum of everything that is read.
struct Hashed<R> {
    inner: R,
    hasher: Sha256,
}

impl<R> Hashed<R> {
    /// The checksum in hexadecimal.
    fn sum(self) -> String {
        HEXLOWER.encode(&self.hasher.finalize())
    }
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..read]);
        Ok(read)
    }
}
