//! The snapshots of a snapshot agent in a directory or a bucket.
//!
//! Rotation must never delete a good snapshot early, whatever fails. It therefore counts and deletes only snapshots that can be
//! read and that belong to this cluster. If restarts have saved several snapshots within one interval, they count as one.
//!
//! A snapshot agent has no private key. Of an encrypted file that another process wrote, it can check only the header and the
//! size. Such a file counts for the rotation, but is no reason to skip a save.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::destination::File;
use crate::{Destination, Encryption, Entry, Error, Location, Verified, blocking, decode, sha256};
use agent_encryption::{Header, is_encrypted};

/// Which snapshots a snapshot agent saves and keeps.
pub struct Policy {
    /// Number of snapshots to keep; 0 keeps all.
    pub retain: usize,
    /// Time between two snapshots.
    pub interval: Duration,
    /// The lock of the snapshot agents. A change of this key does not trigger a new snapshot.
    pub lock_key: String,
    /// The service of the snapshot agents. A change of this service does not trigger a new snapshot.
    pub service: String,
    /// `None` if the owner has not chosen.
    pub encryption: Option<Encryption>,
}

/// The snapshots of a snapshot agent.
pub struct Storage {
    destination: Destination,
    policy: Policy,
    /// The cluster ID of each snapshot that was read, by snapshot number; `None` if the snapshot is damaged.
    clusters: BTreeMap<u64, Option<Uuid>>,
    /// The last snapshot that this process has saved.
    saved: Option<Saved>,
}

struct Saved {
    /// The number in the name of the file.
    number: u64,
    /// See [`Storage::verify`].
    digest: Vec<u8>,
    /// The checksum of the file.
    sha256: String,
}

/// Why a save has failed.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// Nothing was stored, so the save should be retried soon.
    #[error(transparent)]
    NotStored(Error),
    /// The snapshot is stored, but cannot be read back. It is not retried early, because that would only fill the storage.
    #[error(transparent)]
    Unverified(Error),
    /// The snapshot is good, but the rotation has failed.
    #[error("{saved}, but {source}")]
    Rotation {
        /// Describes the successful part.
        saved: String,
        /// The last failure.
        source: Box<Error>,
    },
}

impl Storage {
    /// Creates the storage, without sending a request.
    pub fn new(destination: Destination, policy: Policy) -> Self {
        Self {
            destination,
            policy,
            clusters: BTreeMap::new(),
            saved: None,
        }
    }

    /// The directory or S3 prefix, for display.
    pub fn place(&self) -> String {
        self.destination.to_string()
    }

    /// Whether snapshots are encrypted. Without a choice of the owner, the storage continues a series of plain snapshots, because
    /// backups that were running must not stop.
    async fn encryption(&mut self) -> Result<Encryption, Error> {
        if let Some(encryption) = &self.policy.encryption {
            return Ok(encryption.clone());
        }
        if !self.holds_plain_series().await? {
            return Err(Error::NoPlainSeries(self.place()));
        }
        Ok(self.policy.encryption.insert(Encryption::Disabled).clone())
    }

    /// Whether there are snapshots, and the newest that can be identified is not encrypted. All of them may be unreadable, for
    /// example because a lifecycle rule has archived them.
    async fn holds_plain_series(&self) -> Result<bool, Error> {
        let files = self.files().await?;
        for file in files.values().rev() {
            match Entry::read(&self.destination, file).await? {
                Some(entry) if entry.is_encrypted => return Ok(false),
                Some(entry) if entry.label().is_some() => return Ok(true),
                _ => {}
            }
        }
        Ok(!files.is_empty())
    }

    /// Saves a snapshot unless the newest one has the same contents, and deletes old snapshots. Returns a description of what it
    /// did.
    ///
    /// # Errors
    /// See [`SaveError`].
    pub async fn save(&mut self, bytes: Bytes) -> Result<String, SaveError> {
        let encryption = self.encryption().await.map_err(SaveError::NotStored)?;
        let (snapshot, digest) = self.verify(bytes).await.map_err(SaveError::NotStored)?;
        let cluster = snapshot.cluster().unwrap_or_default();
        let files = self.files().await.map_err(SaveError::NotStored)?;
        let mut numbers: Vec<u64> = files.into_keys().collect();

        let last = numbers.last().copied();
        let said = if let Some(last) = last
            && self.is_current(last, &digest, &encryption).await
        {
            format!("The state has not changed since {}", name(last))
        } else {
            let number = next_number(last, Timestamp::now(), self.policy.interval);
            let written = match self.location(number).write(snapshot, &encryption).await {
                Ok(written) => written,
                Err(error) => return Err(self.failed_write(number, error).await),
            };
            self.clusters.insert(number, Some(cluster));
            numbers.push(number);
            self.saved = Some(Saved {
                number,
                digest,
                sha256: written.sha256,
            });
            let index = written.about.index;
            format!(
                "Saved {} with index {index} to {}",
                name(number),
                self.place()
            )
        };

        match self.rotate(cluster, &numbers).await {
            Ok(0) => Ok(said),
            Ok(others) => Ok(format!(
                "{said}. Snapshots that are damaged or of another cluster are never deleted: {others}"
            )),
            Err(error) => Err(SaveError::Rotation {
                saved: said,
                source: Box::new(error),
            }),
        }
    }

    /// Whether a stored snapshot has the contents with this digest, and is still intact.
    async fn is_current(&mut self, number: u64, digest: &[u8], encryption: &Encryption) -> bool {
        let saved = self.saved.as_ref().filter(|saved| saved.number == number);
        let location = self.location(number);
        match (saved, encryption) {
            (Some(saved), _) if saved.digest != digest => false,
            (Some(saved), _) => {
                let Ok(found) = location.read().await else {
                    self.clusters.remove(&number);
                    return false;
                };
                let is_intact = sha256(&found) == saved.sha256;
                if !is_intact {
                    self.clusters.insert(number, None);
                }
                is_intact
            }
            (None, Encryption::To(_)) => false,
            (None, Encryption::Disabled) => {
                let found = async { self.verify(location.read().await?).await }.await;
                if found.is_err() {
                    self.clusters.remove(&number);
                }
                found.is_ok_and(|(_, found)| found == digest)
            }
        }
    }

    /// Classifies the error of a write by whether it has left a file.
    async fn failed_write(&self, number: u64, error: Error) -> SaveError {
        let error = Error::NotWritten {
            place: self.place(),
            source: Box::new(error),
        };
        match self.files().await {
            Ok(files) if files.contains_key(&number) => SaveError::Unverified(error),
            _ => SaveError::NotStored(error),
        }
    }

    /// Deletes the old snapshots of a cluster. Returns the number of snapshots that are damaged or belong to another cluster.
    async fn rotate(&mut self, cluster: Uuid, numbers: &[u64]) -> Result<usize, Error> {
        self.clusters
            .retain(|number, _| numbers.binary_search(number).is_ok());
        if expired(numbers, self.policy.retain, self.policy.interval).is_empty() {
            return Ok(0);
        }
        let mut own = Vec::new();
        let mut failure = None;
        for &number in numbers {
            match self.cluster_of(number).await {
                Ok(found) => own.extend((found == Some(cluster)).then_some(number)),
                Err(error) => {
                    failure = Some(Error::NotRead {
                        name: name(number),
                        source: Box::new(error),
                    })
                }
            }
        }
        for &old in expired(&own, self.policy.retain, self.policy.interval) {
            if let Err(error) = self.location(old).delete().await {
                failure = Some(Error::NotDeleted {
                    name: name(old),
                    source: Box::new(error),
                });
            }
        }
        failure.map_or(Ok(numbers.len() - own.len()), Err)
    }

    async fn cluster_of(&mut self, number: u64) -> Result<Option<Uuid>, Error> {
        if let Some(known) = self.clusters.get(&number) {
            return Ok(*known);
        }
        let bytes = self.location(number).read().await?;
        let found = blocking(move || Ok(cluster_if_intact(&bytes))).await?;
        self.clusters.insert(number, found);
        Ok(found)
    }

    /// The snapshots by number. Creates a missing directory.
    async fn files(&self) -> Result<BTreeMap<u64, File>, Error> {
        self.location(0).make_folders()?;
        let files = self.destination.files().await?.into_iter();
        let numbered = files.filter_map(|file| Some((number(&file.name)?, file)));
        Ok(numbered.collect())
    }

    fn location(&self, number: u64) -> Location {
        self.destination.location(&name(number))
    }

    /// Verifies a plain snapshot. Also returns a digest of the rows whose changes justify a new snapshot.
    async fn verify(&self, bytes: Bytes) -> Result<(Verified, Vec<u8>), Error> {
        let lock_key = self.policy.lock_key.clone();
        let service = self.policy.service.clone();
        blocking(move || {
            let (snapshot, store) = Verified::with_state(bytes)?;
            let cluster = store.cluster_id().unwrap_or_default();
            let mut hash = Sha256::new_with_prefix(cluster);
            let Ok(()) = store.rows_as_json(|kind, row| {
                let is_left_out = match kind {
                    "Session" | "Tombstone" | "CoordinateBatchUpdate" => true,
                    "KVS" => row["Key"] == lock_key,
                    _ => {
                        row["Service"]["Service"] == service
                            || row["Check"]["ServiceName"] == service
                    }
                };
                if !is_left_out {
                    hash.update(row.to_string());
                }
                Ok::<_, Infallible>(())
            });
            Ok((snapshot, hash.finalize().to_vec()))
        })
        .await
    }
}

/// The cluster ID in a stored file, or `None` if the file is damaged.
fn cluster_if_intact(file: &Bytes) -> Option<Uuid> {
    let cluster = if is_encrypted(file) {
        let header = Header::read(file).filter(|header| header.file_bytes == file.len() as u64)?;
        header.label.cluster
    } else {
        decode(file).ok()?.1.cluster_id()
    };
    Some(cluster.unwrap_or_default())
}

/// The number of a new snapshot. It is the highest, even if another machine's clock is ahead.
fn next_number(last: Option<u64>, now: Timestamp, interval: Duration) -> u64 {
    let now = u64::try_from(now.as_nanosecond()).unwrap_or(0);
    // If the newest number is a time in the future, add a whole interval to it. Rotation would count snapshots that are closer
    // together as one.
    let step = u64::try_from(interval.as_nanos()).unwrap_or(0).max(1);
    last.filter(|last| *last >= now)
        .map_or(now, |last| last.saturating_add(step))
}

/// The snapshots to delete: all that are older than the newest `retain` snapshots. Snapshots that are less than `interval` apart
/// count as one. `numbers` must be ascending. The result is empty if `retain` is 0.
fn expired(numbers: &[u64], retain: usize, interval: Duration) -> &[u64] {
    let mut count = 0;
    let mut counted = None;
    for (at, number) in numbers.iter().enumerate().rev() {
        if counted.is_none_or(|newer: u64| Duration::from_nanos(newer - number) >= interval) {
            (count, counted) = (count + 1, Some(*number));
        }
        if count == retain {
            return &numbers[..at];
        }
    }
    &[]
}

/// The file name of a snapshot in Consul's format. The number is the snapshot's time in nanoseconds.
fn name(number: u64) -> String {
    format!("consul-{number}.snap")
}

/// The inverse of [`name`].
fn number(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("consul-")?.strip_suffix(".snap")?;
    // Require at least 19 digits, to skip snapshots that users have named by date.
    let number = digits.parse().ok();
    number.filter(|number| digits.len() >= 19 && name(*number) == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_within_one_interval_count_as_one_for_retention() {
        let interval = Duration::from_nanos(10);
        assert_eq!(expired(&[0, 10, 20, 30], 3, interval), [0]);
        assert_eq!(expired(&[0, 10, 20, 30, 31, 32, 33], 3, interval), [0]);
        assert_eq!(expired(&[0, 1, 2], 1, Duration::ZERO), [0, 1]);
        assert!(expired(&[0, 10], 0, interval).is_empty());
    }
}
