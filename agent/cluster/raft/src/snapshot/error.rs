use std::io;
use std::path::{Path, PathBuf};

use crate::shortage;
use agent_env::{Shortage, is_data_loss};

/// Error when saving or reading a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The snapshot directory could not be created.
    #[error("cannot create directory {}: {source}", .path.display())]
    CreateFolder {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The snapshot directory could not be read.
    #[error("cannot list directory {}: {source}", .path.display())]
    ListFolder {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The directory could not be synced, so file names in it may not be durable.
    #[error("cannot sync directory {}: {source}", .path.display())]
    SyncFolder {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A snapshot could not be opened.
    #[error("cannot open snapshot {}: {source}", .path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A snapshot could not be read.
    #[error("cannot read snapshot {} at offset {offset}: {source}", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// The operating system's error.
        source: io::Error,
    },
    /// A snapshot could not be written, for instance because the disk is full. Earlier snapshots are unchanged.
    #[error("cannot write snapshot {} at offset {offset}: {source}", .path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// The operating system's error.
        source: io::Error,
    },
    /// A snapshot could not be synced. Earlier snapshots are unchanged.
    #[error("cannot sync snapshot {}: {source}", .path.display())]
    Sync {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A finished snapshot could not be renamed. Earlier snapshots are unchanged.
    #[error("cannot rename snapshot {}: {source}", .path.display())]
    Rename {
        /// The snapshot's final path.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// An old snapshot, or the remains of an interrupted save, could not be removed.
    #[error("cannot remove snapshot {}: {source}", .path.display())]
    Remove {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A section is too long.
    #[error(
        "snapshot section of {bytes} bytes is longer than {}",
        super::SECTION_BYTES_MAX
    )]
    SectionTooLong {
        /// The section's length.
        bytes: usize,
    },
    /// The snapshot is damaged.
    #[error("corrupt snapshot: {} at offset {offset}: {reason}", .path.display())]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// What is wrong.
        reason: String,
    },
    /// The header has a valid checksum, so it is not damaged, but it cannot be decoded.
    #[error("corrupt snapshot: {} at offset 0: snapshot header: valid checksum, but {source:?}", .path.display())]
    Undecodable {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: agent_state::encoding::ReadError,
    },
    /// The snapshot was written by a newer release.
    #[error("snapshot {} has format version {found}, this binary supports {}", .path.display(), super::VERSION)]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        found: u16,
    },
}

impl Error {
    pub(super) fn corrupt(path: &Path, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt {
            path: path.to_owned(),
            offset,
            reason: reason.into(),
        }
    }

    /// Whether a file is corrupt. Data written by a newer release does not count as corrupt.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. } => true,
            Self::ListFolder { source, .. }
            | Self::Open { source, .. }
            | Self::Read { source, .. } => is_data_loss(source),
            _ => false,
        }
    }

    /// Returns the exhausted resource if a shortage caused this error and the operation can be retried. A failed sync must not be
    /// retried.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        match self {
            Self::Sync { .. } => None,
            Self::SyncFolder { source, .. } => shortage::of_directory_sync(source),
            other => Shortage::of(other),
        }
    }

    pub(super) fn kind(&self) -> io::ErrorKind {
        match self {
            Self::CreateFolder { source, .. }
            | Self::ListFolder { source, .. }
            | Self::SyncFolder { source, .. }
            | Self::Open { source, .. }
            | Self::Read { source, .. }
            | Self::Write { source, .. }
            | Self::Sync { source, .. }
            | Self::Rename { source, .. }
            | Self::Remove { source, .. } => source.kind(),
            Self::SectionTooLong { .. } => io::ErrorKind::InvalidInput,
            Self::Corrupt { .. } | Self::Undecodable { .. } | Self::Version { .. } => {
                io::ErrorKind::InvalidData
            }
        }
    }
}
