//! Restores a snapshot through the Raft log, so that every server applies it.
//!
//! A snapshot may be larger than a log entry, so it is sent in parts. A final commit command decodes them and replaces the
//! tables; an invalid snapshot changes nothing. All rows get the index of the commit, so that no index decreases and every
//! blocking query sees a change. If the snapshot comes from another cluster, its clients may have seen indexes that are higher
//! than this log's. So a command before the commit raises the state's index above those indexes.

use std::sync::Arc;

use bytes::Bytes;
use imbl::Vector;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::{DecodeError, Outcome, Refusal};
use super::coordinates::Coordinates;
use super::kv::{KvMeta, KvTable};
use super::session::{Session, Sessions};
use super::watch::ChangedTopics;
use super::{Autopilot, Change, Store, Tables, snapshot};

/// Size of a part in bytes.
pub const RESTORE_PART_BYTES: usize = 1 << 20;

/// Maximum index that a restore raises the state to. JavaScript numbers are exact only up to twice this value.
pub const INDEX_MAX: u64 = 1 << 52;

/// Milliseconds after which an unfinished restore is dropped.
const ABANDONED_AFTER_MS: u64 = 10 * 60 * 1000;

/// One step of a restore. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Stages a part. Part 0 starts a new restore and drops an earlier one.
    Part {
        /// Random id of the restore.
        id: Uuid,
        /// Part number, from 0 without gaps.
        number: u32,
        /// A part of the bytes from `Store::encode`.
        bytes: Bytes,
    },
    /// Decodes the parts and replaces the state.
    Commit {
        /// Id of the restore.
        id: Uuid,
        /// Expected number of parts.
        parts: u32,
        /// CRC32C of all parts.
        crc32c: u32,
    },
    /// Gives all later changes an index greater than `above`, regardless of their log index. After this command the index offset
    /// is always non-zero. That records the use of [`Feature::IndexOffset`](super::Feature::IndexOffset).
    RaiseIndexes {
        /// The index to exceed, capped at [`INDEX_MAX`].
        above: u64,
    },
}

/// The staged parts of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Staging {
    pub(super) id: Uuid,
    /// Time of the last part in milliseconds since the Unix epoch, by the proposer's clock.
    pub(super) unix_ms: u64,
    pub(super) parts: Vector<Bytes>,
}

/// A staged part, as stored in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StagedPart {
    pub(super) id: Uuid,
    pub(super) unix_ms: u64,
    pub(super) bytes: Bytes,
}

impl Staging {
    pub(super) fn dump(&self) -> impl Iterator<Item = StagedPart> {
        self.parts.iter().map(|bytes| StagedPart {
            id: self.id,
            unix_ms: self.unix_ms,
            bytes: bytes.clone(),
        })
    }

    pub(super) fn restore(parts: Vec<StagedPart>) -> Option<Self> {
        let first = parts.first()?;
        let id = first.id;
        let unix_ms = first.unix_ms;
        let parts = parts.into_iter().map(|part| part.bytes).collect();
        Some(Self { id, unix_ms, parts })
    }
}

impl Store {
    /// Removes all tombstones if any of them is larger than a restore part, and returns whether it did. Otherwise a restore could
    /// refuse the snapshot because of that tombstone. Nothing is lost, because a restore discards tombstones anyway.
    pub fn reap_if_tombstone_is_large(&mut self) -> bool {
        let kv = &mut self.tables.kv;
        let is_large = kv.tombstones.values().any(|tombstone| {
            tombstone.keys.iter().map(|key| key.len()).sum::<usize>() > RESTORE_PART_BYTES
        });
        if is_large {
            kv.reap(u64::MAX);
        }
        is_large
    }
}

impl Tables {
    /// Drops an unfinished restore if its last part is too old. `unix_ms` is the time of the current command.
    pub(super) fn drop_abandoned_restore(&mut self, unix_ms: u64) {
        let old = |staging: &Staging| unix_ms > staging.unix_ms.saturating_add(ABANDONED_AFTER_MS);
        if self.staging.as_ref().is_some_and(old) {
            self.staging = None;
        }
    }

    pub(super) fn restore(&mut self, change: &mut Change<'_>, step: &RestoreCommand) -> Outcome {
        match step {
            RestoreCommand::Part { id, number, bytes } => self.stage(change, *id, *number, bytes),
            RestoreCommand::RaiseIndexes { above } => {
                let missing = INDEX_MAX.min(*above).saturating_sub(change.index);
                self.index_offset = self.index_offset.saturating_add(missing.max(1));
                Outcome::Done
            }
            RestoreCommand::Commit { id, parts, crc32c } => {
                let Some(staging) = self.staging.take_if(|staging| staging.id == *id) else {
                    return overtaken();
                };
                match read(&staging, *parts, *crc32c) {
                    Ok(saved) => {
                        self.replace_tables(change, saved);
                        Outcome::Done
                    }
                    Err(why) => Outcome::refuse(Refusal::InvalidSnapshot, why.to_string()),
                }
            }
        }
    }

    fn stage(&mut self, change: &Change<'_>, id: Uuid, number: u32, bytes: &Bytes) -> Outcome {
        if number == 0 {
            self.staging = Some(Staging {
                id,
                unix_ms: change.unix_ms,
                parts: Vector::new(),
            });
        }
        let next = |staging: &&mut Staging| {
            staging.id == id && u32::try_from(staging.parts.len()) == Ok(number)
        };
        let Some(staging) = self.staging.as_mut().filter(next) else {
            return overtaken();
        };
        staging.parts.push_back(bytes.clone());
        staging.unix_ms = change.unix_ms;
        Outcome::Done
    }

    /// Replaces all tables, except the cluster id and the state that belongs to this cluster's Raft log.
    fn replace_tables(&mut self, change: &mut Change<'_>, saved: Tables) {
        let index = change.index;
        let Tables {
            kv,
            catalog,
            sessions,
            cluster_id: source,
            autopilot,
            prepared,
            coordinates,
            entries: config_entries,
            virtual_ips,
            ca,
            acl,
            // The history describes this cluster's servers, which a restore does not change.
            history: _,
            revisions: _,
            // Keep the enabled features too, because a restore does not change what this cluster's servers support.
            session_checks: _,
            retains_virtual_ips: _,
            primary: _,
            staging: _,
            // A write that was applied before the restore must not be applied again after it.
            writes: _,
            last_index: _,
            index_offset: _,
        } = saved;
        change.restored_from = source.map(|(id, _)| id);

        // Drop the table first, so that each entry is freed as soon as it has been copied.
        let entries: Vec<_> = kv.entries.iter().collect();
        drop(kv);
        let entries = entries.into_iter().map(|entry| {
            let meta = entry.meta();
            entry.with_meta(KvMeta {
                create_index: meta.create_index.min(index),
                modify_index: index,
                ..meta
            })
        });
        // Lock delays are not restored: their sessions ended before the snapshot was taken.
        self.kv = KvTable::restore(entries, index, index);

        self.catalog = catalog.moved_to(index);
        let rows = sessions.rows.values().map(|session| {
            Arc::new(Session {
                create_index: session.create_index.min(index),
                modify_index: index,
                ..Session::clone(session)
            })
        });
        self.sessions = Sessions::restore(rows.collect(), index, index);

        if let Some(autopilot) = autopilot {
            self.autopilot = Some(Autopilot {
                create_index: autopilot.create_index.min(index),
                modify_index: index,
                ..autopilot
            });
        }
        self.prepared = prepared.moved_to(index);
        self.entries = config_entries.moved_to(index);
        self.virtual_ips = virtual_ips.moved_to(index);
        self.coordinates = Coordinates {
            index,
            ..coordinates
        };

        // If the snapshot has no CA, keep the current CA, because its certificates are in use.
        if ca.config.is_some() {
            self.ca = ca.moved_to(index);
        }
        // If the snapshot predates the ACL bootstrap, keep the current ACLs. Without them, either all requests would be allowed
        // or all would be denied.
        if !acl.is_empty() {
            self.acl = acl.moved_to(index);
        }
        if self.revisions.is_on() {
            self.revisions.clear(change);
        }
        *change.changed_topics = ChangedTopics::everything();
    }
}

/// Why the staged parts are not a snapshot. The texts are part of replicated outcomes, and must not change.
#[derive(Debug, thiserror::Error)]
enum CommitError {
    #[error("the snapshot has {found} parts of {expected}")]
    PartCount { found: usize, expected: u32 },
    #[error("the checksum of the snapshot does not match")]
    Checksum,
    #[error("the snapshot cannot be read: {0}")]
    Decode(DecodeError),
}

fn read(staging: &Staging, parts: u32, crc32c: u32) -> Result<Tables, CommitError> {
    if u32::try_from(staging.parts.len()) != Ok(parts) {
        let found = staging.parts.len();
        return Err(CommitError::PartCount {
            found,
            expected: parts,
        });
    }
    let crc = |crc, part: &Bytes| ::crc32c::crc32c_append(crc, part);
    if staging.parts.iter().fold(0, crc) != crc32c {
        return Err(CommitError::Checksum);
    }
    decode(&staging.parts).map_err(CommitError::Decode)
}

fn decode(parts: &Vector<Bytes>) -> Result<Tables, DecodeError> {
    let mut decoder = snapshot::Decoder::for_restore();
    for part in parts {
        decoder.push(part)?;
    }
    decoder.finish(KvTable::default())
}

fn overtaken() -> Outcome {
    Outcome::refuse(
        Refusal::InvalidSnapshot,
        "another restore has begun, or this one took too long",
    )
}
