//! The snapshots of a snapshot agent in a directory or a bucket.
//!
//! Rotation must never delete a good snapshot early, whatever fails. It therefore counts and deletes only snapshots that can be
//! read and that belong to this cluster. If restarts have saved several snapshots within one interval, they count as one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::{Destination, Error, Location, blocking, decode};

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
}

/// The snapshots of a snapshot agent.
pub struct Storage {
    destination: Destination,
    policy: Policy,
    /// The cluster ID of each snapshot that was read, by snapshot number; `None` if the snapshot is damaged.
    clusters: BTreeMap<u64, Option<Uuid>>,
    /// The number in the name of the newest snapshot, and the digest of its contents.
    newest: Option<(u64, Vec<u8>)>,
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
            newest: None,
        }
    }

    /// The directory or S3 prefix, for display.
    pub fn place(&self) -> String {
        self.destination.to_string()
    }

    /// Saves a snapshot unless the newest one has the same contents, and deletes old snapshots. Returns a description of what it
    /// did.
    pub async fn save(&mut self, bytes: Bytes) -> Result<String, SaveError> {
        let (cluster, digest) = self
            .digest(bytes.clone())
            .await
            .map_err(SaveError::NotStored)?;
        let mut numbers = self.list().await.map_err(SaveError::NotStored)?;
        let last = numbers.last().copied();

        // The save may be skipped only if the newest snapshot has the same contents and is still intact. Reread that snapshot to
        // check, unless its contents are already known to differ.
        let differs = |last: &u64| {
            self.newest
                .as_ref()
                .is_some_and(|(number, known)| number == last && *known != digest)
        };
        if let Some(last) = last.filter(|last| !differs(last)) {
            let found = async { self.digest(self.location(last).read().await?).await };
            self.newest = found.await.ok().map(|(_, digest)| (last, digest));
            if self.newest.is_none() {
                self.clusters.remove(&last);
            }
        }

        let said = match last.filter(|last| self.newest == Some((*last, digest.clone()))) {
            Some(last) => format!("The state has not changed since {}", name(last)),
            None => {
                // The new snapshot must get the highest number, even if another machine's clock is ahead.
                let now = u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(0);
                // If the newest number is a time in the future, add a whole interval to it. Rotation would count snapshots that
                // are closer together as one.
                let step = u64::try_from(self.policy.interval.as_nanos())
                    .unwrap_or(0)
                    .max(1);
                let number = last
                    .filter(|last| *last >= now)
                    .map_or(now, |last| last.saturating_add(step));
                let written = self.location(number).write_verified(bytes, true).await;
                let written = written.map_err(|error| Error::NotWritten {
                    place: self.place(),
                    source: Box::new(error),
                });
                let index = match written {
                    Ok(written) => written.about.index,
                    Err(why) if self.list().await.is_ok_and(|all| all.contains(&number)) => {
                        return Err(SaveError::Unverified(why));
                    }
                    Err(why) => return Err(SaveError::NotStored(why)),
                };
                self.clusters.insert(number, Some(cluster));
                numbers.push(number);
                self.newest = Some((number, digest));
                format!(
                    "Saved {} with index {index} to {}",
                    name(number),
                    self.place()
                )
            }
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
        let found = blocking(move || {
            Ok(decode(&bytes)
                .ok()
                .map(|(_, store)| store.cluster_id().unwrap_or_default()))
        })
        .await?;
        self.clusters.insert(number, found);
        Ok(found)
    }

    /// The numbers of the snapshots, ascending.
    async fn list(&self) -> Result<Vec<u64>, Error> {
        let names = match &self.destination {
            Destination::Bucket(s3, prefix) => s3.names(prefix).await?,
            Destination::Directory(path) => {
                let entries = std::fs::create_dir_all(path).and_then(|()| std::fs::read_dir(path));
                let entries = entries.map_err(|source| Error::Directory {
                    path: path.clone(),
                    source,
                })?;
                let names = entries
                    .flatten()
                    .map(|entry| entry.file_name().into_string());
                names.flatten().collect()
            }
        };
        let number = |text: &String| {
            let digits = text.strip_prefix("consul-")?.strip_suffix(".snap")?;
            // Require at least 19 digits, to skip snapshots that users have named by date.
            digits
                .parse()
                .ok()
                .filter(|number| digits.len() >= 19 && name(*number) == *text)
        };
        let mut numbers: Vec<u64> = names.iter().filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn location(&self, number: u64) -> Location {
        self.destination.location(&name(number))
    }

    /// The snapshot's cluster ID, and a digest of the rows whose changes justify a new snapshot.
    async fn digest(&self, bytes: Bytes) -> Result<(Uuid, Vec<u8>), Error> {
        let lock_key = self.policy.lock_key.clone();
        let service = self.policy.service.clone();
        blocking(move || {
            let (_, store) = decode(&bytes)?;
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
            Ok((cluster, hash.finalize().to_vec()))
        })
        .await
    }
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
