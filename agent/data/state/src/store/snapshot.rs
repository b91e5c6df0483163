//! The snapshot format of the store.
//!
//! A version (`u32`), then sections: a tag (`u8`), a length (`u64`), and that many bytes of rows in postcard. Numbers are
//! little endian. A table may have several sections, or none if it is empty. An unknown section is an error, because
//! skipping it would lose data. A new kind of row gets a new tag; a changed row needs a new version.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Tables;
use super::acl::{self, Acl};
use super::autopilot::Autopilot;
use super::ca::{Ca, CaConfig, CaRoot};
use super::catalog::{Catalog, NodeDump};
use super::command::DecodeError;
use super::coordinates::{Coordinates, NodeCoordinate};
use super::entries::Entries;
use super::history::{History, HistoryEntry};
use super::kv::{KvEntry, KvTable, Tombstone};
use super::lock_delay::{LockDelay, LockDelays};
use super::prepared::{Prepared, PreparedQuery};
use super::primary::PrimaryLineage;
use super::restore::{StagedPart, Staging};
use super::revisions::{Revision, RevisionState, Revisions};
use super::session::{Session, Sessions};
use super::virtual_ips::{Counters, VirtualIp, VirtualIps};
use super::writes::{LastWrite, SlotKey, Writes};
use crate::encoding;
use agent_entries::ConfigEntry;

pub(super) const VERSION: u8 = 1;

const INDEXES: u8 = 1;
const KV: u8 = 2;
const TOMBSTONES: u8 = 3;
// 4 stays unused.
const SERVICE_INDEXES: u8 = 5;
const SESSIONS: u8 = 6;
const LOCK_DELAYS: u8 = 7;
const AUTOPILOT: u8 = 8;
const STAGING: u8 = 9;
const NODES: u8 = 10;
const MESH_INDEXES: u8 = 11;
const PREPARED: u8 = 12;
const PREPARED_INDEX: u8 = 13;
const COORDINATES: u8 = 14;
const COORDINATES_INDEX: u8 = 15;
const ENTRIES: u8 = 16;
const ENTRIES_INDEX: u8 = 17;
const GATEWAYS_INDEX: u8 = 30;
const VIRTUAL_IPS: u8 = 31;
const VIRTUAL_COUNTERS: u8 = 32;
const VIRTUAL_FREE: u8 = 33;
const CA_CONFIG: u8 = 18;
const CA_ROOTS: u8 = 19;
const CA_ROOTS_INDEX: u8 = 20;
const ACL_TOKENS: u8 = 21;
const ACL_POLICIES: u8 = 22;
const ACL_ROLES: u8 = 23;
const ACL_METHODS: u8 = 24;
const ACL_RULES: u8 = 25;
const ACL_STATE: u8 = 26;
const ACL_TOKEN_NAMES: u8 = 27;
const HISTORY: u8 = 34;
const SESSION_CHECKS: u8 = 35;
const INDEX_OFFSET: u8 = 36;
const REVISION_STATE: u8 = 37;
const REVISIONS: u8 = 38;
const PRIMARY: u8 = 39;
const VIRTUAL_RETAINED: u8 = 40;
const WRITE_ERA: u8 = 41;
const WRITE_SLOTS: u8 = 42;

/// Indexes and the cluster id. One row in its section.
#[derive(Default, Serialize, Deserialize)]
struct TableState {
    last_index: u64,
    cluster_id: Option<(Uuid, u64)>,
    kv: u64,
    kv_reaped: u64,
    sessions: u64,
    sessions_ended: u64,
    catalog: super::catalog::TableIndexes,
}

/// Size in bytes at which a piece ends.
const PIECE_BYTES: usize = 256 * 1024;

/// Maximum size of a piece in bytes, well below the size limits of a snapshot file section and of an RPC frame. A single row can
/// be larger than this: a tombstone holds all keys that one command deleted, and a node holds all its services and checks.
const PIECE_BYTES_MAX: usize = 16 << 20;

/// Maximum number of bytes of an incomplete row that a restore buffers. All servers must refuse the same restores, so this limit
/// is part of the command's semantics.
const RESTORED_ROW_BYTES_MAX: usize = 64 << 20;

/// Serialises all tables in pieces, so that the whole snapshot is never in memory. Stops at the first error of `emit`.
pub(super) fn encode<E>(
    tables: &Tables,
    emit: impl FnMut(Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let mut pieces = SnapshotWriter {
        piece: u32::from(VERSION).to_le_bytes().to_vec(),
        emit,
    };
    write_rows(tables, &mut pieces)?;
    pieces.end()
}

/// Receives the rows of a snapshot.
pub(super) trait RowSink {
    type Error;

    /// Takes all rows with one tag.
    fn rows<T: Serialize>(
        &mut self,
        tag: u8,
        rows: impl IntoIterator<Item = T>,
    ) -> Result<(), Self::Error>;
}

/// The human-readable table name for a section tag.
pub(super) fn table_name(tag: u8) -> &'static str {
    match tag {
        KV | TOMBSTONES | LOCK_DELAYS => "kv",
        NODES | SERVICE_INDEXES | MESH_INDEXES => "catalog",
        SESSIONS | SESSION_CHECKS => "sessions",
        AUTOPILOT => "autopilot",
        STAGING => "restore",
        PREPARED | PREPARED_INDEX => "prepared-queries",
        COORDINATES | COORDINATES_INDEX => "coordinates",
        ENTRIES | ENTRIES_INDEX | GATEWAYS_INDEX => "config-entries",
        VIRTUAL_IPS | VIRTUAL_COUNTERS | VIRTUAL_FREE | VIRTUAL_RETAINED => "virtual-ips",
        CA_CONFIG | CA_ROOTS | CA_ROOTS_INDEX => "ca",
        ACL_TOKENS..=ACL_TOKEN_NAMES => super::ACL_TABLE,
        HISTORY => "history",
        PRIMARY => "primary-datacenter",
        REVISION_STATE | REVISIONS => "revisions",
        WRITE_ERA | WRITE_SLOTS => "receipts",
        _ => "indexes",
    }
}

/// Consul's type name for a section tag, if `json_rows` prints the section's rows unchanged.
pub(super) fn type_name(tag: u8) -> Option<&'static str> {
    Some(match tag {
        KV => "KVS",
        TOMBSTONES => "Tombstone",
        SESSIONS => "Session",
        AUTOPILOT => "Autopilot",
        PREPARED => "PreparedQuery",
        COORDINATES => "CoordinateBatchUpdate",
        VIRTUAL_IPS => "ServiceVirtualIP",
        VIRTUAL_FREE => "FreeVirtualIP",
        CA_CONFIG => "ConnectCAConfig",
        CA_ROOTS => "ConnectCA",
        ACL_TOKENS => "ACLToken",
        ACL_TOKEN_NAMES => "ACLTokenName",
        ACL_POLICIES => "ACLPolicy",
        ACL_ROLES => "ACLRole",
        ACL_METHODS => "ACLAuthMethod",
        ACL_RULES => "ACLBindingRule",
        _ => return None,
    })
}

/// Passes all rows to `pieces`, in an order that depends only on their contents.
pub(super) fn write_rows<S: RowSink>(tables: &Tables, pieces: &mut S) -> Result<(), S::Error> {
    let Tables {
        kv,
        catalog,
        sessions,
        cluster_id,
        autopilot,
        prepared,
        coordinates,
        entries,
        virtual_ips,
        ca,
        acl,
        history,
        revisions,
        session_checks,
        retains_virtual_ips,
        primary,
        staging,
        writes,
        last_index,
        index_offset,
    } = tables;
    let state = TableState {
        last_index: *last_index,
        cluster_id: *cluster_id,
        kv: kv.index,
        kv_reaped: kv.reaped,
        sessions: sessions.index,
        sessions_ended: sessions.ended,
        catalog: catalog.index,
    };

    pieces.rows(INDEXES, [state])?;
    pieces.rows(KV, kv.entries.iter())?;
    pieces.rows(TOMBSTONES, kv.tombstones.iter())?;
    pieces.rows(NODES, catalog.dump())?;
    let services = catalog.services.iter().map(|(name, row)| (name, row.index));
    pieces.rows(SERVICE_INDEXES, services)?;
    let mesh = catalog.mesh.iter().map(|(name, row)| (name, row.index));
    pieces.rows(MESH_INDEXES, mesh)?;
    pieces.rows(SESSIONS, sessions.rows.values())?;
    pieces.rows(LOCK_DELAYS, kv.delays.rows())?;
    pieces.rows(AUTOPILOT, autopilot)?;
    let parts = staging.iter().flat_map(Staging::dump);
    pieces.rows(STAGING, parts)?;

    pieces.rows(PREPARED, prepared.rows.values())?;
    let index = Some(prepared.index).filter(|index| *index > 0);
    pieces.rows(PREPARED_INDEX, index)?;
    pieces.rows(COORDINATES, coordinates.rows.values())?;
    let index = Some(coordinates.index).filter(|index| *index > 0);
    pieces.rows(COORDINATES_INDEX, index)?;
    pieces.rows(ENTRIES, entries.rows.iter())?;
    let index = Some(entries.index).filter(|index| *index > 0);
    pieces.rows(ENTRIES_INDEX, index)?;
    let index = Some(entries.gateways).filter(|index| *index > 0);
    pieces.rows(GATEWAYS_INDEX, index)?;

    pieces.rows(VIRTUAL_IPS, virtual_ips.rows.values())?;
    let counters = Some(virtual_ips.counters).filter(|counters| counters.begun);
    pieces.rows(VIRTUAL_COUNTERS, counters)?;
    pieces.rows(VIRTUAL_FREE, virtual_ips.free.iter())?;
    pieces.rows(VIRTUAL_RETAINED, retains_virtual_ips.then_some(true))?;
    pieces.rows(CA_CONFIG, &ca.config)?;
    pieces.rows(CA_ROOTS, ca.roots.iter())?;
    let index = Some(ca.roots_index).filter(|index| *index > 0);
    pieces.rows(CA_ROOTS_INDEX, index)?;

    let parts = acl.parts();
    pieces.rows(ACL_TOKENS, parts.tokens)?;
    pieces.rows(ACL_TOKEN_NAMES, parts.token_names)?;
    pieces.rows(ACL_POLICIES, parts.policies)?;
    pieces.rows(ACL_ROLES, parts.roles)?;
    pieces.rows(ACL_METHODS, parts.methods)?;
    pieces.rows(ACL_RULES, parts.rules)?;
    pieces.rows(ACL_STATE, (!acl.is_empty()).then_some(parts.state))?;

    let offset = Some(*index_offset).filter(|offset| *offset > 0);
    pieces.rows(INDEX_OFFSET, offset)?;
    let state = revisions.is_used().then_some(&*revisions.state);
    pieces.rows(REVISION_STATE, state)?;
    pieces.rows(REVISIONS, revisions.list.iter())?;
    pieces.rows(PRIMARY, primary)?;
    pieces.rows(WRITE_ERA, writes.era)?;
    pieces.rows(WRITE_SLOTS, writes.slots.iter())?;
    pieces.rows(HISTORY, history.entries.iter())?;
    pieces.rows(SESSION_CHECKS, session_checks.then_some(true))
}

/// Row count and encoded bytes of each kind of row, largest first.
pub(super) fn sizes(tables: &Tables) -> Vec<(&'static str, usize, usize)> {
    fn of<T: Serialize>(rows: impl IntoIterator<Item = T>) -> (usize, usize) {
        let len = |row: T| postcard::to_vec(&row).map_or(0, |bytes| bytes.len());
        rows.into_iter()
            .fold((0, 0), |(count, bytes), row| (count + 1, bytes + len(row)))
    }
    let Tables {
        kv,
        catalog,
        sessions,
        cluster_id: _,
        autopilot,
        prepared,
        coordinates,
        entries,
        virtual_ips,
        ca,
        acl,
        history: _,
        revisions: _,
        session_checks: _,
        retains_virtual_ips: _,
        primary: _,
        staging: _,
        writes: _,
        last_index: _,
        index_offset: _,
    } = tables;
    let acl = acl.parts();
    let kinds = [
        ("KVS", of(kv.entries.iter())),
        ("Tombstone", of(kv.tombstones.iter())),
        ("Register", of(catalog.dump())),
        ("Session", of(sessions.rows.values())),
        ("Autopilot", of(autopilot)),
        ("PreparedQuery", of(prepared.rows.values())),
        ("ConfigEntry", of(entries.rows.iter())),
        ("FreeVirtualIP", of(virtual_ips.free.iter())),
        ("ServiceVirtualIP", of(virtual_ips.rows.values())),
        ("ConnectCA", of(ca.roots.iter())),
        ("ConnectCAConfig", of(&ca.config)),
        ("CoordinateBatchUpdate", of(coordinates.rows.values())),
        ("ACLToken", of(acl.tokens)),
        ("ACLPolicy", of(acl.policies)),
        ("ACLRole", of(acl.roles)),
        ("ACLAuthMethod", of(acl.methods)),
        ("ACLBindingRule", of(acl.rules)),
    ];
    let mut kinds: Vec<_> = kinds
        .into_iter()
        .filter(|(_, (count, _))| *count > 0)
        .map(|(kind, (count, bytes))| (kind, count, bytes))
        .collect();
    kinds.sort_by_key(|(kind, _, bytes)| (std::cmp::Reverse(*bytes), *kind));
    kinds
}

struct SnapshotWriter<F> {
    piece: Vec<u8>,
    emit: F,
}

impl<E, F: FnMut(Vec<u8>) -> Result<(), E>> RowSink for SnapshotWriter<F> {
    type Error = E;

    /// Writes rows as a section, or as several if they span several pieces.
    fn rows<T: Serialize>(&mut self, tag: u8, rows: impl IntoIterator<Item = T>) -> Result<(), E> {
        let mut rows = rows.into_iter().peekable();
        while rows.peek().is_some() {
            self.piece.push(tag);
            let start = self.piece.len() + 8;
            self.piece.extend([0; 8]);
            while self.piece.len() < PIECE_BYTES
                && let Some(row) = rows.next()
            {
                encoding::append(&row, &mut self.piece);
            }
            let len = (self.piece.len() - start) as u64;
            self.piece[start - 8..start].copy_from_slice(&len.to_le_bytes());
            if self.piece.len() >= PIECE_BYTES {
                self.end()?;
            }
        }
        Ok(())
    }
}

impl<E, F: FnMut(Vec<u8>) -> Result<(), E>> SnapshotWriter<F> {
    fn end(&mut self) -> Result<(), E> {
        if self.piece.is_empty() {
            return Ok(());
        }
        let piece = std::mem::take(&mut self.piece);
        if piece.len() <= PIECE_BYTES_MAX {
            return (self.emit)(piece);
        }
        piece
            .chunks(PIECE_BYTES_MAX)
            .try_for_each(|part| (self.emit)(part.to_vec()))
    }
}

/// Deserialises the output of [`encode`], from pieces of any length.
#[derive(Default)]
pub(super) struct Decoder {
    /// Bytes that are not decoded yet. They begin with a row that was incomplete.
    rest: Vec<u8>,
    /// The maximum length of `rest`, if any.
    rest_bytes_max: Option<usize>,
    version: bool,
    /// Tag and remaining bytes of the current section.
    section: Option<(u8, u64)>,
    rows: Rows,
}

#[derive(Default)]
struct Rows {
    state: Vec<TableState>,
    entries: Vec<KvEntry>,
    tombstones: Vec<(u64, Tombstone)>,
    nodes: Vec<NodeDump>,
    services: Vec<(String, u64)>,
    mesh: Vec<(String, u64)>,
    sessions: Vec<Arc<Session>>,
    delays: Vec<(Arc<str>, LockDelay)>,
    autopilot: Vec<Autopilot>,
    staging: Vec<StagedPart>,
    prepared: Vec<Arc<PreparedQuery>>,
    prepared_index: Vec<u64>,
    coordinates: Vec<Arc<NodeCoordinate>>,
    coordinates_index: Vec<u64>,
    config_entries: Vec<Arc<ConfigEntry>>,
    config_entries_index: Vec<u64>,
    gateways_index: Vec<u64>,
    virtual_ips: Vec<Arc<VirtualIp>>,
    virtual_counters: Vec<Counters>,
    virtual_free: Vec<u32>,
    ca_config: Vec<Arc<CaConfig>>,
    ca_roots: Vec<Arc<CaRoot>>,
    ca_roots_index: Vec<u64>,
    acl: acl::Parts,
    acl_state: Vec<acl::State>,
    history: Vec<Arc<HistoryEntry>>,
    revision_state: Vec<RevisionState>,
    revisions: Vec<Arc<Revision>>,
    session_checks: Vec<bool>,
    virtual_retained: Vec<bool>,
    primary: Vec<Arc<PrimaryLineage>>,
    index_offset: Vec<u64>,
    write_era: Vec<u64>,
    write_slots: Vec<(SlotKey, LastWrite)>,
}

impl Decoder {
    /// The decoder of [`super::RestoreCommand::Commit`].
    pub(super) fn for_restore() -> Self {
        Self {
            rest_bytes_max: Some(RESTORED_ROW_BYTES_MAX),
            ..Self::default()
        }
    }

    /// Adds the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let len = self.rest.len() + bytes.len();
        let len_max = self.rest_bytes_max.unwrap_or(usize::MAX);
        // Wait for the end of the section, instead of decoding a long row again with each piece.
        if !self.rest.is_empty()
            && len <= len_max
            && self.section.is_some_and(|(_, left)| left > len as u64)
        {
            self.rest.extend_from_slice(bytes);
            return Ok(());
        }
        let mut given = std::mem::take(&mut self.rest);
        // Usually no bytes are left over from the previous call, which avoids a copy.
        let mut rest = if given.is_empty() {
            bytes
        } else {
            given.extend_from_slice(bytes);
            &given
        };
        while self.step(&mut rest)? {}
        if rest.len() > len_max {
            let what = "a row, such as a node with its services and checks, is larger than 64 MiB";
            return Err(DecodeError::Inconsistent { what });
        }
        self.rest = rest.to_vec();
        Ok(())
    }

    /// Decodes a part of `bytes`. Returns false when more are needed.
    fn step(&mut self, bytes: &mut &[u8]) -> Result<bool, DecodeError> {
        if !self.version {
            let Some((version, rest)) = bytes.split_first_chunk() else {
                return Ok(false);
            };
            let found = u32::from_le_bytes(*version);
            if found != u32::from(VERSION) {
                return Err(DecodeError::Version {
                    found,
                    understood: u32::from(VERSION),
                });
            }
            self.version = true;
            *bytes = rest;
            return Ok(true);
        }
        match self.section {
            Some((_, 0)) => {
                self.section = None;
                Ok(true)
            }
            Some((tag, left)) => {
                let there = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
                let used = self.rows.take(tag, &bytes[..there], there as u64 == left)?;
                *bytes = &bytes[used..];
                self.section = Some((tag, left - used as u64));
                Ok(used > 0)
            }
            None => {
                let Some(([tag, len @ ..], rest)) = bytes.split_first_chunk::<9>() else {
                    return Ok(false);
                };
                self.section = Some((*tag, u64::from_le_bytes(*len)));
                *bytes = rest;
                Ok(true)
            }
        }
    }

    /// The cluster id, which is in the first row.
    pub(super) fn cluster_id(&self) -> Result<Option<Uuid>, DecodeError> {
        let state = self.rows.state.first().ok_or(CUT)?;
        Ok(state.cluster_id.map(|(id, _)| id))
    }

    /// Removes and returns the KV entries that were decoded since the last call.
    pub(super) fn take_entries(&mut self) -> Vec<KvEntry> {
        std::mem::take(&mut self.rows.entries)
    }

    /// Returns the tables after all bytes have been pushed. `kv` holds the entries that `take_entries` has returned.
    pub(super) fn finish(self, kv: KvTable) -> Result<Tables, DecodeError> {
        if !self.version {
            return Err(if self.rest.is_empty() {
                DecodeError::Empty
            } else {
                CUT
            });
        }
        if !self.rest.is_empty() || self.section.is_some_and(|(_, left)| left > 0) {
            return Err(CUT);
        }
        self.rows.tables(kv)
    }
}

impl Rows {
    /// Decodes rows of a section, and returns the number of bytes consumed. `complete` is true if the section ends with these
    /// bytes.
    fn take(&mut self, tag: u8, bytes: &[u8], complete: bool) -> Result<usize, DecodeError> {
        match tag {
            INDEXES => rows(bytes, complete, &mut self.state),
            KV => rows(bytes, complete, &mut self.entries),
            TOMBSTONES => rows(bytes, complete, &mut self.tombstones),
            NODES => rows(bytes, complete, &mut self.nodes),
            MESH_INDEXES => rows(bytes, complete, &mut self.mesh),
            SERVICE_INDEXES => rows(bytes, complete, &mut self.services),
            SESSIONS => rows(bytes, complete, &mut self.sessions),
            LOCK_DELAYS => rows(bytes, complete, &mut self.delays),
            AUTOPILOT => rows(bytes, complete, &mut self.autopilot),
            STAGING => rows(bytes, complete, &mut self.staging),
            PREPARED => rows(bytes, complete, &mut self.prepared),
            PREPARED_INDEX => rows(bytes, complete, &mut self.prepared_index),
            COORDINATES => rows(bytes, complete, &mut self.coordinates),
            COORDINATES_INDEX => rows(bytes, complete, &mut self.coordinates_index),
            ENTRIES => rows(bytes, complete, &mut self.config_entries),
            ENTRIES_INDEX => rows(bytes, complete, &mut self.config_entries_index),
            GATEWAYS_INDEX => rows(bytes, complete, &mut self.gateways_index),
            VIRTUAL_IPS => rows(bytes, complete, &mut self.virtual_ips),
            VIRTUAL_COUNTERS => rows(bytes, complete, &mut self.virtual_counters),
            VIRTUAL_FREE => rows(bytes, complete, &mut self.virtual_free),
            VIRTUAL_RETAINED => rows(bytes, complete, &mut self.virtual_retained),
            CA_CONFIG => rows(bytes, complete, &mut self.ca_config),
            CA_ROOTS => rows(bytes, complete, &mut self.ca_roots),
            CA_ROOTS_INDEX => rows(bytes, complete, &mut self.ca_roots_index),
            ACL_TOKENS => rows(bytes, complete, &mut self.acl.tokens),
            ACL_TOKEN_NAMES => rows(bytes, complete, &mut self.acl.token_names),
            ACL_POLICIES => rows(bytes, complete, &mut self.acl.policies),
            ACL_ROLES => rows(bytes, complete, &mut self.acl.roles),
            ACL_METHODS => rows(bytes, complete, &mut self.acl.methods),
            ACL_RULES => rows(bytes, complete, &mut self.acl.rules),
            ACL_STATE => rows(bytes, complete, &mut self.acl_state),
            HISTORY => rows(bytes, complete, &mut self.history),
            REVISION_STATE => rows(bytes, complete, &mut self.revision_state),
            REVISIONS => rows(bytes, complete, &mut self.revisions),
            PRIMARY => rows(bytes, complete, &mut self.primary),
            SESSION_CHECKS => rows(bytes, complete, &mut self.session_checks),
            INDEX_OFFSET => rows(bytes, complete, &mut self.index_offset),
            WRITE_ERA => rows(bytes, complete, &mut self.write_era),
            WRITE_SLOTS => rows(bytes, complete, &mut self.write_slots),
            tag => Err(DecodeError::Section { tag }),
        }
    }

    fn tables(mut self, mut kv: KvTable) -> Result<Tables, DecodeError> {
        kv.restore_entries(self.entries);
        if self.autopilot.len() > 1 {
            return Err(DecodeError::Inconsistent {
                what: "more than one row of autopilot",
            });
        }
        let state: TableState = match <[TableState; 1]>::try_from(self.state) {
            Ok([state]) => state,
            Err(_) => {
                return Err(DecodeError::Inconsistent {
                    what: "not exactly one section of indexes",
                });
            }
        };
        Ok(Tables {
            kv: kv.restored(
                self.tombstones,
                LockDelays::restore(self.delays),
                state.kv,
                state.kv_reaped,
            ),
            catalog: Catalog::restore(self.nodes, self.services, self.mesh, state.catalog),
            sessions: Sessions::restore(self.sessions, state.sessions, state.sessions_ended),
            cluster_id: state.cluster_id,
            autopilot: self.autopilot.pop(),
            staging: Staging::restore(self.staging),
            prepared: Prepared::restore(self.prepared, self.prepared_index.pop().unwrap_or(0)),
            coordinates: Coordinates::restore(
                self.coordinates,
                self.coordinates_index.pop().unwrap_or(0),
            ),
            entries: Entries::restore(
                self.config_entries,
                self.config_entries_index.pop().unwrap_or(0),
                self.gateways_index.pop().unwrap_or(0),
            ),
            virtual_ips: VirtualIps::restore(
                self.virtual_ips,
                self.virtual_counters.pop().unwrap_or_default(),
                self.virtual_free,
            ),
            ca: Ca::restore(
                self.ca_config.pop(),
                self.ca_roots,
                self.ca_roots_index.pop().unwrap_or(0),
            ),
            acl: Acl::restore(acl::Parts {
                state: self.acl_state.pop().unwrap_or_default(),
                ..self.acl
            }),
            history: History::restore(self.history),
            revisions: Revisions::restore(
                self.revision_state.pop().unwrap_or_default(),
                self.revisions,
            ),
            session_checks: self.session_checks.contains(&true),
            retains_virtual_ips: self.virtual_retained.contains(&true),
            primary: self.primary.pop(),
            writes: Writes {
                era: self.write_era.pop(),
                slots: self.write_slots.into_iter().collect(),
            },
            last_index: state.last_index,
            index_offset: self.index_offset.pop().unwrap_or(0),
        })
    }
}

const CUT: DecodeError = DecodeError::Inconsistent {
    what: "a section is truncated",
};

fn rows<T: DeserializeOwned>(
    bytes: &[u8],
    complete: bool,
    into: &mut Vec<T>,
) -> Result<usize, DecodeError> {
    let mut rest = bytes;
    while !rest.is_empty() {
        match postcard::take_from_bytes(rest) {
            Ok((row, after)) => {
                into.push(row);
                rest = after;
            }
            Err(error) if !complete && crate::encoding::is_truncation(&error) => break,
            Err(source) => return Err(DecodeError::Malformed { source }),
        }
    }
    Ok(bytes.len() - rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KvMeta;

    fn encoded(tables: &Tables) -> Vec<u8> {
        let mut bytes = Vec::new();
        let done: Result<(), ()> = encode(tables, |piece| {
            bytes.extend_from_slice(&piece);
            Ok(())
        });
        done.unwrap();
        bytes
    }

    fn decode(bytes: &[u8], step: usize) -> Result<Tables, DecodeError> {
        let mut decoder = Decoder::default();
        for piece in bytes.chunks(step) {
            decoder.push(piece)?;
        }
        decoder.finish(KvTable::default())
    }

    fn with_keys(keys: usize, len: usize) -> Tables {
        let entries = (0..keys).map(|number| {
            let meta = KvMeta {
                create_index: 1,
                modify_index: 1,
                ..KvMeta::default()
            };
            let value = vec![number as u8; len].into();
            KvEntry::new(&format!("{number:06}"), &value, meta)
        });
        Tables {
            kv: KvTable::restore(entries, 1, 0),
            last_index: 1,
            ..Tables::default()
        }
    }

    #[test]
    fn empty_store_round_trips() {
        let tables = decode(&encoded(&Tables::default()), 1).unwrap();
        assert!(tables == Tables::default());
    }

    #[test]
    fn pieces_are_bounded_and_can_be_split_anywhere() {
        let tables = with_keys(3000, 300);
        let mut pieces = Vec::new();
        let done: Result<(), ()> = encode(&tables, |piece| {
            pieces.push(piece.len());
            Ok(())
        });
        done.unwrap();
        assert!(pieces.len() > 2, "{pieces:?}");
        assert!(
            pieces.iter().all(|len| *len < PIECE_BYTES + 1000),
            "{pieces:?}"
        );
        let bytes = encoded(&tables);
        for step in [7, 1000, 65_537, bytes.len()] {
            assert!(
                decode(&bytes, step).unwrap() == tables,
                "in steps of {step}"
            );
        }
        let stopped = encode(&tables, |_| Err("full"));
        assert_eq!(stopped, Err("full"));
    }

    #[test]
    fn damaged_snapshots_are_errors() {
        let bytes = encoded(&with_keys(20, 10));
        for len in 0..bytes.len() {
            // Only the checksum detects truncation between two sections. The decoder detects truncation anywhere else.
            let at_boundary = decode(&bytes[..len], 64).is_ok();
            let sections_seen = bytes[..len].len() >= 4 + 9;
            assert!(!at_boundary || sections_seen, "cut at {len}");
        }

        let mut newer = bytes.clone();
        newer[0] = 2;
        assert!(matches!(
            decode(&newer, 64),
            Err(DecodeError::Version { found: 2, .. })
        ));

        let mut unknown = bytes.clone();
        unknown.extend([99, 1, 0, 0, 0, 0, 0, 0, 0, 5]);
        assert!(matches!(
            decode(&unknown, 64),
            Err(DecodeError::Section { tag: 99 })
        ));

        let mut twice = bytes.clone();
        twice.extend_from_slice(&bytes[4..]);
        assert!(matches!(
            decode(&twice, 64),
            Err(DecodeError::Inconsistent { .. })
        ));

        let mut endless = bytes[..4].to_vec();
        endless.push(KV);
        endless.extend(u64::MAX.to_le_bytes());
        // A key length that exceeds any possible memory size.
        endless.extend([0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]);
        assert!(decode(&endless, 4).is_err());
    }

    #[test]
    fn fuzzed_snapshots_never_panic() {
        let seeds = [encoded(&Tables::default()), encoded(&with_keys(3, 10))];
        agent_testing::fuzz::run("snapshot", &seeds, |bytes| {
            let decoded = decode(bytes, 16);
            decoded.map_or_else(|error| error.to_string(), |_| "ok".to_owned())
        });
    }

    #[test]
    fn huge_tombstone_survives_a_raft_snapshot_but_is_refused_by_a_restore() {
        let mut store = crate::Store::default();
        let key: Arc<str> = "k".repeat(1 << 20).into();
        let keys = Arc::new(vec![key; 81]);
        store
            .tables
            .kv
            .tombstones
            .insert(1, Tombstone { unix_ms: 0, keys });
        let mut decoder = Decoder::default();
        store
            .encode_pieces(|piece| {
                assert!(piece.len() <= PIECE_BYTES_MAX);
                decoder.push(&piece)
            })
            .unwrap();
        let loaded = decoder.finish(KvTable::default()).unwrap();
        assert!(loaded.kv.tombstones == store.tables.kv.tombstones);
        drop(loaded);
        // A restore refuses such a row.
        for is_refused in [true, false] {
            let mut decoder = Decoder::for_restore();
            assert_eq!(
                store.encode_pieces(|piece| decoder.push(&piece)).is_err(),
                is_refused
            );
            assert_eq!(store.reap_if_tombstone_is_large(), is_refused);
        }
    }
}
