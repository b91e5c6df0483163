use std::io;
use std::path::{Path, PathBuf};

use crate::damage::is_data_loss;
use crate::shortage;
use agent_env::Shortage;

/// Error when saving or reading a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The folder of snapshots could not be created.
    #[error("cannot create directory {}: {source}", .path.display())]
    CreateFolder {
        /// The folder.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The folder of snapshots could not be read.
    #[error("cannot list directory {}: {source}", .path.display())]
    ListFolder {
        /// The folder.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The folder could not be synced, so file names in it may not be durable.
    #[error("cannot sync directory {}: {source}", .path.display())]
    SyncFolder {
        /// The folder.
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
        /// Its final name.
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
        /// Its length.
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
    /// The header has its checksum, so it is not damaged, but it cannot be decoded.
    #[error("corrupt snapshot: {} at offset 0: snapshot header: valid checksum, but {source}", .path.display())]
    Undecodable {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: postcard::Error,
    },
    /// The snapshot was written by a newer program.
    #[error("snapshot {} has format version {found}, this binary supports {}", .path.display(), super::VERSION)]
    Version {
        /// The file.
        path: PathBuf,
        /// Its version.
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

    /// Whether a file no longer has what was written to it. Data of a newer release is not damaged.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. } => true,
            Self::ListFolder { source, .. }
            | Self::Open { source, .. }
            | Self::Read { source, .. } => is_data_loss(source),
            _ => false,
        }
    }

    /// The shortage that caused the error, so that the operation can be repeated. A failed sync cannot.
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
