//! Reads and converts the log segments of releases up to 0.6.0.
//!
//! Their headers have no flags. Such a segment may be shorter than its limit, because it grew on a file system that cannot reserve
//! space, and it does not record whether it has a successor. The last segment is converted when the log is opened. Earlier
//! segments stay as they are until they are purged.
//!
//! The other files of those releases in `raft/` need no conversion. They only lack the checksums of the identity and the epochs,
//! which are optional.

use super::error::Error;
use super::segment::{self, Header, Segment};

impl Header {
    /// The length in bytes below which the file is known to have been cut short.
    pub(super) fn length_min(&self) -> u64 {
        if self.has_full_length { self.limit } else { 0 }
    }

    /// Whether the segment is known to have been the last one when its header was written.
    pub(super) fn was_last(&self) -> bool {
        self.has_full_length && !self.has_successor
    }
}

/// Extends an old segment to its full length, and records that in its `header`. Does nothing to a segment in today's format.
pub(super) fn upgrade(segment: &Segment, header: &mut Header) -> Result<(), Error> {
    if header.has_full_length {
        return Ok(());
    }

    if segment.len()? < header.limit {
        tracing::warn!(
            target: "raft",
            "{} is shorter than {} bytes: an earlier release could not reserve space for it, or it was cut short",
            segment.path.display(), header.limit,
        );
    }
    segment::extend(&*segment.file, header.limit).map_err(|source| Error::WriteSegment {
        path: segment.path.clone(),
        offset: header.limit,
        source,
    })?;
    // The length must be durable before the header promises it.
    segment.sync()?;

    header.has_full_length = true;
    segment.replace_header(header)
}
