use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::codec;
use agent_env::is_data_loss;

/// Error of the log. Every error is fatal for a server: it must stop, not retry.
///
/// The log retries when disk space, file descriptors or memory run out. That becomes an error only if the log is closed
/// meanwhile.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log's directory could not be created.
    #[error("cannot create directory {}: {source}", .path.display())]
    CreateFolder {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log's directory could not be read.
    #[error("cannot list directory {}: {source}", .path.display())]
    ListFolder {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A directory could not be synced, so file names in it may not be durable.
    #[error("cannot sync directory {}: {source}", .path.display())]
    SyncFolder {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A new segment could not be created.
    #[error("cannot create log segment {}: {source}", .path.display())]
    CreateSegment {
        /// The segment's file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A segment could not be opened.
    #[error("cannot open log segment {}: {source}", .path.display())]
    OpenSegment {
        /// The segment's file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A segment could not be read.
    #[error("cannot read log segment {} at offset {offset}: {source}", .path.display())]
    ReadSegment {
        /// The segment's file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// The operating system's error.
        source: io::Error,
    },
    /// Records could not be written. None of them was acknowledged.
    #[error("cannot write log segment {} at offset {offset}: {source}", .path.display())]
    WriteSegment {
        /// The segment's file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// The operating system's error.
        source: io::Error,
    },
    /// Written records could not be synced. Never retried: the kernel may have dropped them.
    #[error("cannot sync log segment {}: {source}", .path.display())]
    SyncSegment {
        /// The segment's file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A purged segment could not be removed or recycled.
    #[error("cannot remove log segment {}: {source}", .path.display())]
    RemoveSegment {
        /// The segment's file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log is damaged in a way that an interrupted write cannot explain. Nothing was changed.
    #[error("corrupt log: {} at offset {offset}: {reason}", .path.display())]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// What is wrong.
        reason: String,
    },
    /// A record has a valid checksum, so it is not damaged, but it cannot be decoded. Nothing was changed.
    #[error("corrupt log: {} at offset {offset}: valid checksum, but {source}", .path.display())]
    Undecodable {
        /// The segment's file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// What is wrong.
        source: codec::Error,
    },
    /// A segment file is truncated, which an interrupted write cannot explain. Nothing was changed.
    #[error(
        "corrupt log: {} has only {len} of its {expected} bytes and may lack acknowledged writes",
        .path.display()
    )]
    Shortened {
        /// The damaged file.
        path: PathBuf,
        /// Its length in bytes.
        len: u64,
        /// The length with which it was created.
        expected: u64,
    },
    /// A segment is missing. Nothing was changed.
    #[error("corrupt log: {} is missing", .path.display())]
    MissingSegment {
        /// The missing file.
        path: PathBuf,
    },
    /// A segment is an earlier version of itself, and newer segments follow it. Nothing was changed.
    #[error(
        "{} is older than the log files after it. Files of two ages are mixed, as when a backup is unpacked over a data directory: unpack the backup into an empty directory",
        .path.display()
    )]
    Outdated {
        /// The older file.
        path: PathBuf,
    },
    /// The log was written by a newer release.
    #[error("log segment {} has format version {found}, this binary supports {}", .path.display(), super::segment::VERSION)]
    Version {
        /// The segment's file.
        path: PathBuf,
        /// The segment's format version.
        found: u16,
    },
    /// An appended entry does not follow the last one. Nothing was written.
    #[error("log entry {found} is out of order: expected index {expected}")]
    OutOfOrder {
        /// The next index.
        expected: u64,
        /// Index of the appended entry.
        found: u64,
    },
    /// An entry is too long for a record. Nothing was written.
    #[error("log entry of {bytes} bytes is longer than {max}")]
    TooLong {
        /// Length of the entry.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The writer thread could not be started.
    #[error("cannot start the log writer: {source}")]
    StartWriter {
        /// The operating system's error.
        source: io::Error,
    },
    /// The log has been closed.
    #[error("the log is closed")]
    Closed,
}

impl Error {
    pub(super) fn corrupt(path: &Path, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt {
            path: path.to_owned(),
            offset,
            reason: reason.into(),
        }
    }

    pub(super) fn undecodable(path: &Path, offset: u64, source: codec::Error) -> Self {
        Self::Undecodable {
            path: path.to_owned(),
            offset,
            source,
        }
    }

    /// Whether a file is corrupt. Data written by a newer release does not count as corrupt.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. }
            | Self::Shortened { .. }
            | Self::MissingSegment { .. }
            | Self::Outdated { .. } => true,
            Self::ListFolder { source, .. }
            | Self::OpenSegment { source, .. }
            | Self::ReadSegment { source, .. } => is_data_loss(source),
            _ => false,
        }
    }

    fn kind(&self) -> io::ErrorKind {
        match self {
            Self::CreateFolder { source, .. }
            | Self::ListFolder { source, .. }
            | Self::SyncFolder { source, .. }
            | Self::CreateSegment { source, .. }
            | Self::OpenSegment { source, .. }
            | Self::ReadSegment { source, .. }
            | Self::WriteSegment { source, .. }
            | Self::SyncSegment { source, .. }
            | Self::RemoveSegment { source, .. }
            | Self::StartWriter { source } => source.kind(),
            Self::Corrupt { .. }
            | Self::Undecodable { .. }
            | Self::Shortened { .. }
            | Self::MissingSegment { .. }
            | Self::Outdated { .. }
            | Self::Version { .. } => io::ErrorKind::InvalidData,
            Self::OutOfOrder { .. } | Self::TooLong { .. } => io::ErrorKind::InvalidInput,
            Self::Closed => io::ErrorKind::BrokenPipe,
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(error.kind(), error)
    }
}

/// Converts an error that several callers share into an I/O error.
pub(super) fn shared(error: &Arc<Error>) -> io::Error {
    io::Error::new(error.kind(), error.clone())
}
