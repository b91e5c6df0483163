//! Distinguishes transient resource exhaustion from other failures. Callers retry until the resource is available again.

use std::error::Error;
use std::{fmt, io};

use rustix::io::Errno;

/// A resource that the process or the machine has run out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// Blocks, inodes or quota of a file system.
    DiskSpace,
    /// File descriptors, of the process or of the machine.
    Descriptors,
    /// Kernel memory.
    Memory,
    /// Threads, or memory for their stacks.
    Threads,
}

impl Shortage {
    const ALL: [Self; 4] = [
        Self::DiskSpace,
        Self::Descriptors,
        Self::Memory,
        Self::Threads,
    ];

    /// Returns the exhausted resource that caused `error`, by searching its source chain.
    ///
    /// A failed `fsync` never counts as resource exhaustion, regardless of its error number, because the kernel may have dropped
    /// the data. `EADDRNOTAVAIL` does not count either: for a listener it means a wrong address, and code that connects retries
    /// after any error.
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut found = None;
        let mut next = Some(error);
        while let Some(error) = next {
            if error.is::<SyncFailed>() {
                return None;
            }
            next = match error.downcast_ref::<io::Error>() {
                Some(error) => {
                    found = Self::of_io(error).or(found);
                    // `io::Error::source` would skip the wrapped error.
                    error.get_ref().map(|inner| inner as _)
                }
                None => error.source(),
            };
        }
        found
    }

    fn of_io(error: &io::Error) -> Option<Self> {
        match (error.kind(), Errno::from_io_error(error)) {
            (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, _) => Some(Self::DiskSpace),
            (_, Some(Errno::MFILE | Errno::NFILE)) => Some(Self::Descriptors),
            (io::ErrorKind::OutOfMemory, _) | (_, Some(Errno::NOBUFS)) => Some(Self::Memory),
            (_, Some(Errno::AGAIN)) => Some(Self::Threads),
            _ => None,
        }
    }

    /// Creates a [`ShortageError`] for this resource, with `error` as the detail.
    pub fn caused(self, error: &dyn fmt::Display) -> ShortageError {
        ShortageError {
            shortage: self,
            detail: error.to_string(),
        }
    }

    /// The recommended action, as a sentence without an initial capital or a final period.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::DiskSpace => "free up disk space or inodes, or grow the volume",
            Self::Descriptors => {
                "raise the limit of open files (ulimit -n, LimitNOFILE, fs.file-max)"
            }
            Self::Memory => "free memory, or raise its limit",
            Self::Threads => "raise the limit of processes (ulimit -u, TasksMax), or free memory",
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::DiskSpace => "no room on the disk",
            Self::Descriptors => "out of file descriptors",
            Self::Memory => "out of memory",
            Self::Threads => "out of threads",
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// The error of an operation that must wait until an exhausted resource is available again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShortageError {
    /// The exhausted resource.
    pub shortage: Shortage,
    /// The operation and its error.
    pub detail: String,
}

impl ShortageError {
    /// Parses the wire form that another agent has sent.
    pub fn from_wire(text: &str) -> Self {
        let split = |shortage: Shortage| {
            let rest = text.strip_prefix(shortage.text())?;
            Some(shortage.caused(&rest.strip_prefix(": ")?))
        };
        let found = Shortage::ALL.into_iter().find_map(split);
        found.unwrap_or_else(|| Shortage::DiskSpace.caused(&text))
    }
}

/// The text is also the wire form. For disk space it consists of the detail alone.
impl fmt::Display for ShortageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shortage {
            Shortage::DiskSpace => f.write_str(&self.detail),
            other => write!(f, "{other}: {}", self.detail),
        }
    }
}

/// An error of the `fsync` call itself, as opposed to an error while opening the directory to sync.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SyncFailed(io::Error);

/// Marks an `fsync` error, so that it does not count as resource exhaustion. Preserves the error kind and text.
pub(crate) fn sync_failed(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), SyncFailed(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot open: {source}")]
    struct Wrapper {
        source: io::Error,
    }

    fn wrapped(source: io::Error) -> io::Error {
        io::Error::other(Wrapper { source })
    }

    #[test]
    fn exhaustion_is_detected_in_wrapped_errors_but_never_in_a_failed_sync() {
        for (errno, expected) in [
            (Errno::NOSPC, Some(Shortage::DiskSpace)),
            (Errno::DQUOT, Some(Shortage::DiskSpace)),
            (Errno::MFILE, Some(Shortage::Descriptors)),
            (Errno::NFILE, Some(Shortage::Descriptors)),
            (Errno::NOMEM, Some(Shortage::Memory)),
            (Errno::AGAIN, Some(Shortage::Threads)),
            (Errno::IO, None),
            (Errno::ROFS, None),
            (Errno::ADDRNOTAVAIL, None),
        ] {
            assert_eq!(Shortage::of(&io::Error::from(errno)), expected, "{errno}");
            assert_eq!(Shortage::of(&wrapped(errno.into())), expected, "{errno}");
            let synced = wrapped(sync_failed(errno.into()));
            assert_eq!(Shortage::of(&synced), None, "{errno}");
        }
    }

    #[test]
    fn shortage_error_round_trips_through_its_wire_form() {
        for shortage in Shortage::ALL {
            let error = shortage.caused(&"cannot write x: no");
            assert_eq!(ShortageError::from_wire(&error.to_string()), error);
        }
    }
}
