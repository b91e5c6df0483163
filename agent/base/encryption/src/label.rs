//! The stanza that describes a snapshot in the header of its age file, so that listing and rotation need no private key. Pure.
//!
//! It is the first stanza and has an empty body. Other programs skip it, because they do not know its tag:
//!
//! ```text
//! -> consulcluster CLUSTER INDEX MILLISECONDS PLAIN_BYTES CRC32C
//! ```
//!
//! The checksum detects damage without a key. Decryption also detects a deliberate change, because age authenticates the header.

use std::collections::HashSet;

use age_core::format::{FileKey, Stanza};
use uuid::Uuid;

use crate::file::payload_bytes;

/// Maximum size of a header that this crate writes. The stanza of a post-quantum recipient takes 1.6 KB.
pub const HEADER_BYTES_MAX: usize = 32 << 10;

const TAG: &str = "consulcluster";

/// What anybody who has an encrypted file may know about its snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Label {
    /// `None` for a snapshot of Consul, or of a cluster that has no ID yet.
    pub cluster: Option<Uuid>,
    /// Raft index of the last command in the snapshot.
    pub index: u64,
    /// When the snapshot was taken, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

/// The header of a file that [`crate::encrypt`] wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The description of the snapshot.
    pub label: Label,
    /// The size that the whole file must have.
    pub file_bytes: u64,
}

/// Adds the label to a file, in front of the stanzas of its first recipient.
pub(crate) struct Labelled<'a> {
    pub(crate) label: Label,
    pub(crate) plain_bytes: u64,
    pub(crate) recipient: &'a dyn age::Recipient,
}

impl Header {
    /// Parses the first bytes of a file. `None` if they have no whole header with an intact label.
    pub fn read(first: &[u8]) -> Option<Self> {
        let mut lines = first.split_inclusive(|byte| *byte == b'\n');
        let stanza = str::from_utf8(lines.clone().nth(1)?).ok()?;
        let words: Vec<&str> = stanza.split_ascii_whitespace().collect();
        let ["->", TAG, cluster, index, unix_ms, plain_bytes, _] = words[..] else {
            return None;
        };
        let label = Label {
            cluster: cluster.parse().ok().filter(|id: &Uuid| !id.is_nil()),
            index: index.parse().ok()?,
            unix_ms: unix_ms.parse().ok()?,
        };
        let plain_bytes = plain_bytes.parse().ok()?;
        if words[2..] != arguments(label, plain_bytes) {
            return None;
        }

        // The header ends with the line of its MAC.
        let mut header_bytes = 0;
        lines.find(|line| {
            header_bytes += line.len() as u64;
            line.starts_with(b"--- ") && line.ends_with(b"\n")
        })?;
        let file_bytes = payload_bytes(plain_bytes).saturating_add(header_bytes);
        Some(Self { label, file_bytes })
    }
}

impl age::Recipient for Labelled<'_> {
    fn wrap_file_key(
        &self,
        file_key: &FileKey,
    ) -> Result<(Vec<Stanza>, HashSet<String>), age::EncryptError> {
        let (mut stanzas, properties) = self.recipient.wrap_file_key(file_key)?;
        let label = Stanza {
            tag: TAG.to_owned(),
            args: arguments(self.label, self.plain_bytes),
            body: Vec::new(),
        };
        stanzas.insert(0, label);
        Ok((stanzas, properties))
    }
}

fn arguments(label: Label, plain_bytes: u64) -> Vec<String> {
    let mut arguments = vec![
        label.cluster.unwrap_or_default().to_string(),
        label.index.to_string(),
        label.unix_ms.to_string(),
        plain_bytes.to_string(),
    ];
    let checksum = crc32c::crc32c(arguments.join(" ").as_bytes());
    arguments.push(format!("{checksum:08x}"));
    arguments
}
