//! Disk space of the log.
//!
//! A full disk is detected at two points. The next segment is allocated when the current one is half full. If that
//! fails, the log still has half a segment that is already allocated: enough for votes and accepted entries, and time
//! to transfer leadership. Only after that do writes fail.
//!
//! Running out of file descriptors or memory also prevents a segment from being created, and is handled in the same way.

use std::sync::Arc;

use tokio::sync::watch;

use super::error::Error;
use crate::shortage;
use agent_env::{Shortage, ShortageError};

/// Whether the disk has space for the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// Why the next segment cannot be allocated.
    next: Option<ShortageError>,
    /// Why the current segment cannot be written.
    current: Option<ShortageError>,
}

impl DiskSpace {
    /// Why the log cannot accept more entries; `None` while there is space.
    pub fn lacking(&self) -> Option<&ShortageError> {
        self.current.as_ref().or(self.next.as_ref())
    }

    /// Whether even the records that are already queued, including votes, are waiting for disk space. None of them has been
    /// acknowledged.
    pub fn is_blocked(&self) -> bool {
        self.current.is_some()
    }
}

/// Publishes changes of the [`DiskSpace`]. Clones share the same channel.
#[derive(Clone)]
pub(super) struct SpaceReporter(Arc<watch::Sender<DiskSpace>>);

impl SpaceReporter {
    pub(super) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(DiskSpace::default())))
    }

    pub(super) fn watch(&self) -> watch::Receiver<DiskSpace> {
        self.0.subscribe()
    }

    /// Reports why the next segment could not be allocated; `None` if it was.
    pub(super) fn set_next(&self, why: Option<ShortageError>) {
        self.set(|space| &mut space.next, why);
    }

    /// Reports why accepted records could not be written; `None` if they were.
    pub(super) fn set_current(&self, why: Option<ShortageError>) {
        self.set(|space| &mut space.current, why);
    }

    /// Whether the log waits for space.
    pub(super) fn is_lacking(&self) -> bool {
        self.0.borrow().lacking().is_some()
    }

    fn set(
        &self,
        part: impl Fn(&mut DiskSpace) -> &mut Option<ShortageError>,
        why: Option<ShortageError>,
    ) {
        self.0.send_if_modified(|space| {
            let part = part(space);
            // Keeps the first reason: the offset in the message differs for each attempt.
            let shortage = |why: &Option<ShortageError>| why.as_ref().map(|why| why.shortage);
            let changed = shortage(part) != shortage(&why);
            if changed {
                *part = why;
            }
            changed
        });
    }
}

impl Error {
    /// Returns the exhausted resource if a shortage caused this error before anything was synced. Only then can the operation be
    /// retried: a failed sync must not be retried.
    pub(super) fn shortage(&self) -> Option<Shortage> {
        match self {
            Self::CreateSegment { source, .. }
            | Self::WriteSegment { source, .. }
            | Self::RemoveSegment { source, .. } => Shortage::of(source),
            Self::SyncFolder { source, .. } => shortage::of_directory_sync(source),
            _ => None,
        }
    }
}
