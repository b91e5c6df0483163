//! The snapshots in a destination, as their headers describe them. It needs no private key.

mod header;
mod newest;

use std::cmp::Reverse;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;

use crate::destination::File;
use crate::location::is_temporary;
use crate::{Destination, Error};
use agent_encryption::{HEADER_BYTES_MAX, Label, is_encrypted};
pub use newest::NoNewest;

/// Maximum number of files in a listing, each of which costs a request. Hourly snapshots reach it after 11 years.
const FILES_MAX: usize = 100_000;

/// Number of headers that are read at the same time.
const READS_MAX: usize = 16;

/// Bytes that are read of each file. They hold every header but that of a file with several post-quantum recipients.
const FIRST_READ_BYTES: usize = 4 << 10;

/// The files of a destination, without subdirectories and temporary files.
#[derive(Debug, Default)]
pub struct Listing {
    /// The files that are or may be snapshots, newest first.
    pub entries: Vec<Entry>,
    /// The names of the other files.
    pub foreign: Vec<String>,
}

/// A file that is or may be a snapshot.
#[derive(Debug)]
pub struct Entry {
    /// The name without directory or prefix.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// When the storage last wrote the file, if it tells.
    pub modified: Option<Timestamp>,
    /// Whether it is an age file.
    pub is_encrypted: bool,
    /// What its header says.
    pub state: State,
}

/// What the header and the size of a file show. Damage further inside is found only by reading the file.
#[derive(Debug, PartialEq, Eq)]
pub enum State {
    /// A snapshot with no sign of damage.
    Complete(Label),
    /// A snapshot whose size is not the one in its header.
    WrongSize(Label),
    /// The header is missing or cannot be read, for this reason.
    Unknown(String),
}

impl Listing {
    /// Lists a destination, and reads the header of each file.
    ///
    /// # Errors
    /// The destination cannot be listed or has too many files, or its server stops answering.
    pub async fn read(destination: &Destination) -> Result<Self, Error> {
        let mut files = destination.files().await?;
        files.retain(|file| !is_temporary(&file.name));
        if files.len() > FILES_MAX {
            let place = destination.to_string();
            let max = FILES_MAX;
            return Err(Error::TooManyFiles { place, max });
        }

        let entries: Vec<_> = stream::iter(&files)
            .map(|file| Entry::read(destination, file))
            .buffered(READS_MAX)
            .try_collect()
            .await?;
        let mut listing = Self::default();
        for (file, entry) in files.into_iter().zip(entries) {
            match entry {
                Some(entry) => listing.entries.push(entry),
                None => listing.foreign.push(file.name),
            }
        }

        listing
            .entries
            .sort_by_key(|entry| Reverse((entry.taken().or(entry.modified), entry.index())));
        Ok(listing)
    }

    /// The snapshot with the highest index.
    ///
    /// # Errors
    /// There is none, the snapshots are of several clusters, or another file may be newer.
    pub fn newest(&self) -> Result<&Entry, NoNewest> {
        newest::choose(&self.entries)
    }
}

impl Entry {
    /// Reads the header of a file. `None` if neither its name nor its first bytes are those of a snapshot.
    pub(crate) async fn read(
        destination: &Destination,
        file: &File,
    ) -> Result<Option<Self>, Error> {
        let (is_encrypted, state) = match read_header(destination, file).await {
            Ok(first) => (is_encrypted(&first), header::identify(file, &first)),
            Err(error) if error.concerns_one_file() => {
                let why = format!("it cannot be read ({error})");
                (false, Some(State::Unknown(why)))
            }
            Err(error) => return Err(error),
        };
        Ok(state.map(|state| Self {
            name: file.name.clone(),
            size: file.size,
            modified: file.modified,
            is_encrypted,
            state,
        }))
    }

    /// The cluster, index and time of the snapshot, if its header is intact.
    pub fn label(&self) -> Option<Label> {
        match self.state {
            State::Complete(label) | State::WrongSize(label) => Some(label),
            State::Unknown(_) => None,
        }
    }

    /// The Raft index of the snapshot, if its header is intact.
    pub fn index(&self) -> Option<u64> {
        Some(self.label()?.index)
    }

    /// When the snapshot was taken, if its header is intact.
    pub fn taken(&self) -> Option<Timestamp> {
        time(self.label()?.unix_ms)
    }

    /// Why the file is not chosen for a restore, as a clause.
    pub fn problem(&self) -> Option<&str> {
        match &self.state {
            State::Complete(_) => None,
            State::WrongSize(_) => Some("it is incomplete or damaged"),
            State::Unknown(why) => Some(why),
        }
    }
}

/// Converts the time of a snapshot. `None` if the snapshot has none, or one beyond the calendar.
pub fn time(unix_ms: u64) -> Option<Timestamp> {
    let unix_ms = i64::try_from(unix_ms).ok().filter(|unix_ms| *unix_ms > 0)?;
    Timestamp::from_millisecond(unix_ms).ok()
}

async fn read_header(destination: &Destination, file: &File) -> Result<Vec<u8>, Error> {
    // S3 refuses every range of an empty object.
    if file.size == 0 {
        return Ok(Vec::new());
    }
    let location = destination.location(&file.name);
    let first = location.read_start(FIRST_READ_BYTES).await?;
    if is_encrypted(&first) && agent_encryption::Header::read(&first).is_none() {
        return location.read_start(HEADER_BYTES_MAX).await;
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_destination_with_too_many_files_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        for number in 0..=FILES_MAX {
            std::fs::File::create(directory.path().join(format!("{number}.snap"))).unwrap();
        }
        let listing = Listing::read(&Destination::Directory(directory.path().into())).await;
        assert!(matches!(listing, Err(Error::TooManyFiles { .. })));
    }
}
