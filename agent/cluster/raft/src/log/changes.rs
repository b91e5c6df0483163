//! Reads what has changed in a log since an earlier read.

use std::io;

use super::index::Version;
use super::{LogReader, read};
use crate::types::{Entry, LogId};

/// How far a log has been read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LogCursor {
    version: Option<Version>,
    end: u64,
    written: u64,
}

/// The changes of a log since a [`LogCursor`].
#[derive(Debug)]
pub(crate) struct NewEntries {
    /// The last purged entry.
    pub(crate) purged: Option<LogId>,
    /// Whether `entries` is the whole log: this is the first read, or entries that were read before were truncated.
    pub(crate) reset: bool,
    /// The new entries, in order and without gaps.
    pub(crate) entries: Vec<Entry>,
    /// Index of the first entry that is not on disk yet, or of the next entry if all are.
    pub(crate) written: u64,
}

impl LogReader {
    /// Returns the changes since `cursor` and advances it; `None` if there are none.
    pub(crate) fn changes_since(&self, cursor: &mut LogCursor) -> io::Result<Option<NewEntries>> {
        let (version, purged, begin, end, written, reset) = {
            let index = self.shared.index();
            let version = index.version();
            if cursor.version == Some(version) {
                return Ok(None);
            }
            let reset = cursor
                .version
                .is_none_or(|before| before.truncations != version.truncations);
            let written = index.written_end(if reset { 0 } else { cursor.written });
            let purged = index.state().purged;
            (version, purged, index.begin(), index.end(), written, reset)
        };
        let start = if reset { begin } else { cursor.end.max(begin) };
        let mut entries = Vec::new();
        while start + (entries.len() as u64) < end {
            // Read even if the log is closed: its last entries may have counted towards a commit.
            let from = start + entries.len() as u64;
            let chunk = read::entries(&self.shared, from, end, super::READ_BYTES)?;
            if chunk.is_empty() {
                break;
            }
            entries.extend(chunk);
        }
        *cursor = LogCursor {
            version: Some(version),
            end,
            written,
        };
        Ok(Some(NewEntries {
            purged,
            reset,
            entries,
            written,
        }))
    }
}
