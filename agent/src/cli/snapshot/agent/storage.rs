//! The snapshots of a snapshot agent in a directory or a bucket. It touches only those with its own form of name.

use std::convert::Infallible;
use std::path::PathBuf;

use bytes::Bytes;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::settings::Settings;
use crate::cli::Io;
use crate::cli::snapshot::decode;
use crate::cli::snapshot::location::Location;
use crate::cli::snapshot::s3::{Retries, S3};

/// Where snapshots are kept, and how many.
pub(super) struct Storage {
    place: Place,
    retain: usize,
    /// The lock and the service of snapshot agents, which are no reason for a snapshot.
    own: (String, String),
    /// The number in the name of the newest snapshot, and the digest of its contents.
    newest: Option<(u64, Vec<u8>)>,
}

enum Place {
    Directory(PathBuf),
    /// The prefix is empty, or ends in a slash.
    Bucket(Box<S3>, String),
}

impl Storage {
    /// Sends nothing.
    pub(super) fn new(settings: &Settings, io: &Io<'_>) -> Result<Self, String> {
        let env = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" => settings
                .aws_access_key_id
                .clone()
                .or_else(|| (io.env)(name)),
            "AWS_SECRET_ACCESS_KEY" => settings
                .aws_secret_access_key
                .clone()
                .or_else(|| (io.env)(name)),
            _ => (io.env)(name),
        };
        let place = match &settings.aws_s3_bucket {
            None => Place::Directory(settings.local_path.as_deref().unwrap_or(".").into()),
            Some(bucket) => {
                let s3 = S3::new(bucket, &settings.s3, &env, Retries::COMMAND)?;
                let prefix = format!("{}/", settings.aws_s3_key_prefix.trim_end_matches('/'));
                Place::Bucket(Box::new(s3), prefix.trim_start_matches('/').to_owned())
            }
        };
        Ok(Self {
            place,
            retain: settings.retain,
            own: (settings.lock_key.clone(), settings.service.clone()),
            newest: None,
        })
    }

    /// The directory or the prefix, for people.
    pub(super) fn place(&self) -> String {
        match &self.place {
            Place::Directory(path) => path.display().to_string(),
            Place::Bucket(s3, prefix) => s3.url(prefix),
        }
    }

    /// Saves a snapshot unless the newest one has the same contents, and deletes old ones. Says what it did.
    pub(super) async fn save(&mut self, bytes: Bytes) -> Result<String, String> {
        let digest = self.digest(bytes.clone()).await?;
        let mut numbers = self.list().await?;
        let last = numbers.last().copied();
        if let Some(last) =
            last.filter(|last| self.newest.as_ref().is_none_or(|(known, _)| known != last))
        {
            // One that cannot be read equals nothing.
            let found = async { self.digest(self.location(last).read().await?).await };
            self.newest = found.await.ok().map(|digest| (last, digest));
        }
        let said = match last.filter(|last| self.newest == Some((*last, digest.clone()))) {
            Some(last) => format!("The state has not changed since {}", name(last)),
            None => {
                // The newest one has the highest number, whatever the clocks of other machines say.
                let now = u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(0);
                let number = now.max(last.map_or(0, |last| last.saturating_add(1)));
                let written = self.location(number).write_verified(bytes, true).await;
                let index = written
                    .map_err(|why| format!("{}: {why}", self.place()))?
                    .about
                    .index;
                numbers.push(number);
                self.newest = Some((number, digest));
                format!(
                    "Saved {} with index {index} to {}",
                    name(number),
                    self.place()
                )
            }
        };
        let surplus = numbers.len().saturating_sub(self.retain);
        for old in numbers
            .into_iter()
            .take(surplus)
            .filter(|_| self.retain > 0)
        {
            let deleted = self.location(old).delete().await;
            deleted.map_err(|why| format!("{said}, but {} was not deleted: {why}", name(old)))?;
        }
        Ok(said)
    }

    /// The numbers of the snapshots, ascending.
    async fn list(&self) -> Result<Vec<u64>, String> {
        let names = match &self.place {
            Place::Bucket(s3, prefix) => s3.names(prefix).await?,
            Place::Directory(path) => {
                let entries = std::fs::create_dir_all(path).and_then(|()| std::fs::read_dir(path));
                let entries = entries.map_err(|error| format!("{}: {error}", path.display()))?;
                let names = entries
                    .flatten()
                    .map(|entry| entry.file_name().into_string());
                names.flatten().collect()
            }
        };
        let number = |text: &String| {
            let digits = text.strip_prefix("consul-")?.strip_suffix(".snap")?;
            // People name their own snapshots by dates, which have fewer digits.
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
        match &self.place {
            Place::Directory(path) => Location::File(path.join(name(number))),
            Place::Bucket(s3, prefix) => Location::Object {
                s3: s3.clone(),
                key: format!("{prefix}{}", name(number)),
            },
        }
    }

    /// A digest of the rows that are worth a snapshot. Made on another thread, so that the session is renewed meanwhile.
    async fn digest(&self, bytes: Bytes) -> Result<Vec<u8>, String> {
        let (lock_key, service) = self.own.clone();
        let digest = tokio::task::spawn_blocking(move || {
            let mut hash = Sha256::new();
            let Ok(()) = decode(&bytes)?.1.rows_as_json(|kind, row| {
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
            Ok(hash.finalize().to_vec())
        });
        digest.await.map_err(|error| error.to_string())?
    }
}

/// Consul's name of a snapshot: the number is its time in nanoseconds.
fn name(number: u64) -> String {
    format!("consul-{number}.snap")
}
