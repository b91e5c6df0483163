//! Encrypts and decrypts a file in memory.
//!
//! A snapshot is in memory anyway, because it is verified before it is stored or restored. Both directions stream from its buffer
//! back into the same buffer, so there is never a second copy.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::iter;

use age::armor::ArmoredReader;
use age::{DecryptError, Decryptor, Encryptor};

use crate::label::Labelled;
use crate::{Error, HEADER_BYTES_MAX, Label, PrivateKeys, Recipients};

/// The start of a binary file, and of a file that `age --armor` wrote.
const MAGIC: &[u8] = b"age-encryption.org/";
const ARMOR: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";

/// The payload is a nonce and then chunks, each with an authentication tag. Source: the specification of age.
const NONCE_BYTES: u64 = 16;
const CHUNK_BYTES: u64 = 64 << 10;
const TAG_BYTES: u64 = 16;

/// Whether a file that starts with these bytes is an age file.
pub fn is_encrypted(first: &[u8]) -> bool {
    first.starts_with(MAGIC) || without_padding(first).starts_with(ARMOR)
}

/// The most that encryption adds to a file of this size.
pub fn overhead_bytes_max(plain_bytes: usize) -> usize {
    let plain_bytes = plain_bytes as u64;
    HEADER_BYTES_MAX + (payload_bytes(plain_bytes) - plain_bytes) as usize
}

/// Encrypts a snapshot. The buffer is reallocated unless it has a spare capacity of [`overhead_bytes_max`].
///
/// # Errors
/// The library rejects a recipient.
pub fn encrypt(
    mut buffer: Vec<u8>,
    recipients: &Recipients,
    label: Label,
) -> Result<Vec<u8>, Error> {
    let plain_bytes = buffer.len();
    let mut keys = recipients.keys();
    let first = Labelled {
        label,
        plain_bytes: plain_bytes as u64,
        recipient: keys.next().ok_or(Error::RecipientCount(0))?,
    };
    let keys = iter::once(&first as &dyn age::Recipient).chain(keys.map(|key| key as _));
    let encryptor = Encryptor::with_recipients(keys)
        .map_err(|error| Error::Encrypt(io::Error::other(error.to_string())))?;

    // Move the input to the end of the buffer, so that the longer output never overtakes it.
    let gap = overhead_bytes_max(plain_bytes);
    buffer.reserve_exact(gap);
    buffer.resize(plain_bytes + gap, 0);
    buffer.copy_within(..plain_bytes, gap);

    let shared = Shared::new(buffer, gap);
    let stream = || {
        let mut output = encryptor.wrap_output(&shared)?;
        io::copy(&mut &shared, &mut output)?;
        output.finish().map(drop)
    };
    stream().map_err(Error::Encrypt)?;
    Ok(shared.into_output())
}

/// Decrypts a binary or armored age file. It returns nothing of a file unless all of it is authentic.
///
/// # Errors
/// No key matches, or the file is truncated or changed.
pub fn decrypt(buffer: Vec<u8>, keys: &PrivateKeys) -> Result<Vec<u8>, Error> {
    let start = buffer.len() - without_padding(&buffer).len();
    let shared = Shared::new(buffer, start);
    let decryptor =
        Decryptor::new_buffered(ArmoredReader::new(&shared)).map_err(|_| Error::Damaged)?;
    if decryptor.is_scrypt() {
        return Err(Error::Passphrase);
    }

    let mut input = decryptor
        .decrypt(keys.keys())
        .map_err(|error| match error {
            DecryptError::NoMatchingKeys => Error::WrongKey,
            _ => Error::Damaged,
        })?;
    io::copy(&mut input, &mut &shared).map_err(|_| Error::Damaged)?;
    drop(input);
    Ok(shared.into_output())
}

/// The size of everything after the header.
pub(crate) fn payload_bytes(plain_bytes: u64) -> u64 {
    let chunks = plain_bytes.div_ceil(CHUNK_BYTES).max(1);
    plain_bytes.saturating_add(NONCE_BYTES + chunks * TAG_BYTES)
}

/// Skips the byte order mark and blank lines that an editor may put in front of an armored file.
fn without_padding(bytes: &[u8]) -> &[u8] {
    let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    text.trim_ascii_start()
}

/// A buffer that is both input and output. Writes start at its beginning, and replace only bytes that have been read.
struct Shared(RefCell<Cursors>);

struct Cursors {
    buffer: Vec<u8>,
    read: usize,
    written: usize,
}

impl Shared {
    /// The input starts at the offset `read`.
    fn new(buffer: Vec<u8>, read: usize) -> Self {
        Self(RefCell::new(Cursors {
            buffer,
            read,
            written: 0,
        }))
    }

    fn into_output(self) -> Vec<u8> {
        let mut cursors = self.0.into_inner();
        cursors.buffer.truncate(cursors.written);
        cursors.buffer
    }
}

impl Read for &Shared {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let cursors = &mut *self.0.borrow_mut();
        let count = (&cursors.buffer[cursors.read..]).read(into)?;
        cursors.read += count;
        Ok(count)
    }
}

impl Write for &Shared {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let cursors = &mut *self.0.borrow_mut();
        let count = (&mut cursors.buffer[cursors.written..cursors.read]).write(bytes)?;
        cursors.written += count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
