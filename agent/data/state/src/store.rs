//! The Raft state machine. Pure: no clock, no I/O, no randomness.
//!
//! Every server applies the same commands in the same order and must reach the same state. So time, ids and random values
//! are part of the command, and a refused command is an [`Outcome`], not an error. Tables are persistent maps: cloning is
//! cheap, and reads, snapshots and blocking queries each keep the version they started with.
//!
//! Every change records its index: the log index, plus an offset that a restore may have set.
//!
//! A query has two indexes. The *shown* index is returned as `X-Consul-Index`; for an absent row it is the index of the whole
//! table, as in Consul. The *changed* index is the index at which the query's result last changed. Blocking queries wait on the
//! changed index, so that a watch on an absent key is not woken by writes to other keys.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

mod acl;
mod autopilot;
mod bad_news;
mod ca;
mod canonical;
mod catalog;
mod clone;
mod command;
mod coordinates;
mod cost;
mod counts;
mod entries;
mod extra_fields;
mod feature;
mod growth;
mod history;
mod import;
mod invariants;
mod json_rows;
mod kv;
mod lock_delay;
mod mesh;
mod mesh_topology;
mod old_formats;
mod patch;
mod prepared;
mod primary;
mod query;
mod restore;
mod revisions;
mod rows;
mod secondary_index;
mod session;
mod size;
mod snapshot;
pub mod topology;
mod txn;
mod virtual_ips;
mod watch;
mod writes;

#[cfg(test)]
mod tests;

pub use acl::{
    ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, Acl, AclAnswer, AclBindingRule, AclCommand, AclGrants,
    AclMethod, AclNames, AclPolicy, AclQuery, AclRole, AclToken, GLOBAL_MANAGEMENT,
    GLOBAL_READ_ONLY, NodeIdentity, ServiceIdentity, TemplatedPolicy, TokenFilter,
};
pub use agent_entries::ConfigEntry;
use agent_entries::EntrySet;
pub use autopilot::Autopilot;
pub use ca::{CaCommand, CaConfig, CaRoot, CaRoots, HIDDEN};
pub use canonical::{ACL_TABLE, CANONICAL_VERSION};
pub use catalog::{
    CatalogOverview, CatalogSummary, CatalogUsage, Check, CheckStatus, Mesh, Node, NodeInfo,
    PREFETCH_ROWS, Prefetch, ProxyMode, ProxyOutline, RegisteredProxy, SERF_HEALTH,
    SERVERS_SERVICE, Service, ServiceAddress, ServiceHealth, ServiceNode, ServicesOfNode, SmallMap,
    Weights, prefetch,
};
pub use clone::CloneOrigin;
pub use command::{
    Command, CommandKind, DecodeError, Deregister, KvCommand, KvOp, KvWrite, Outcome, Refusal,
    Register, Stamped,
};
pub use coordinates::NodeCoordinate;
pub use cost::SMALL_ROWS_MAX;
pub use entries::ConfigEntryCommand;
pub use extra_fields::{Locality, ServicePort};
pub use feature::Feature;
pub use growth::{GrownRow, Growth, RowGroup};
pub use history::{HistoryEntry, HistoryEvent, Outage, RunStage, ServerRun};
pub use import::{ImportedAcl, ImportedRows};
pub use kv::{
    KV_PAGE_KEYS_MAX, KeyFilter, KvCursor, KvEntry, KvForm, KvMeta, KvPage, KvPageQuery, KvReader,
    KvStart, Leadership,
};
pub use lock_delay::DelayedKey;
pub use mesh_topology::{GatewayBackend, GraphAnswer, GraphQuery, ServiceTopology, TopologySide};
pub use patch::Patch;
pub use prepared::{
    PreparedQuery, PreparedQueryCommand, QueryDns, QueryFailover, QueryService, QueryTemplate,
};
pub use primary::PrimaryLineage;
pub use query::{Answer, Mergeable, PreparedSearch, Query, SearchOrigin, ServiceGroup};
pub use restore::{INDEX_MAX, RESTORE_PART_BYTES, RestoreCommand};
pub use revisions::{
    Difference, Edit, RevisedTable, RevisionAnswer, RevisionCommand, RevisionQuery,
    RevisionSettings, RowVersion, Scope, Undo, UndoPlan, UndoProposal, UndoTarget,
};
pub use session::{Behavior, ServiceCheck, Session, SessionTable};
pub use txn::{CatalogVerb, KvRead, TXN_RESULT_BYTES_MAX, TxnError, TxnOp, TxnResult};
pub use virtual_ips::{CONSUL_VIRTUAL, VirtualIp, VirtualIpCommand};
pub use watch::{Changes, Ticket, WaitLists};
pub use writes::{Receipt, WriteCommand, WriteId, WriteStatus};

use watch::ChangedTopics;

/// The formats of the replicated state, with the version that this crate reads and writes.
pub const FORMATS: [(&str, u8); 2] = [
    ("command", command::VERSION),
    ("state_snapshot", snapshot::VERSION),
];

/// The tables of the state machine.
///
/// Cloning is cheap and shares all rows. The store records what changed since the last [`Store::take_changes`], which
/// decides which blocking queries wake.
#[derive(Clone, Default)]
pub struct Store {
    tables: Tables,
    changed_topics: ChangedTopics,
    /// Not part of the state: see [`Store::take_restored_from`].
    restored_from: Option<Uuid>,
    /// Not part of the state: see [`Store::last_restore`].
    last_restore: u64,
    /// Not part of the state: see [`Store::set_leaderships`].
    leaderships: Arc<[Leadership]>,
    /// A copy of the store from right after the last [`Command::Noop`]. Kept until [`Store::take_changes`] takes it.
    checkpoint: Option<Arc<Store>>,
}

#[derive(Clone, Default, PartialEq)]
struct Tables {
    kv: kv::KvTable,
    catalog: catalog::Catalog,
    sessions: session::Sessions,
    cluster_id: Option<(Uuid, u64)>,
    autopilot: Option<Autopilot>,
    prepared: prepared::Prepared,
    coordinates: coordinates::Coordinates,
    entries: entries::Entries,
    virtual_ips: virtual_ips::VirtualIps,
    ca: ca::Ca,
    acl: acl::Acl,
    history: history::History,
    revisions: revisions::Revisions,
    /// Whether the status of checks of type `session` tracks their sessions.
    session_checks: bool,
    /// Set by [`VirtualIpCommand::Retain`].
    retains_virtual_ips: bool,
    primary: Option<Arc<PrimaryLineage>>,
    staging: Option<restore::Staging>,
    writes: writes::Writes,
    /// Log index of the last applied entry.
    last_index: u64,
    /// Added to a log index to get the index that rows and queries show. See [`RestoreCommand::RaiseIndexes`].
    index_offset: u64,
}

/// Row counts for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Nodes of the catalog.
    pub nodes: usize,
    /// Distinct service names.
    pub services: usize,
    /// Instances of services.
    pub service_instances: usize,
    /// Entries of the KV store.
    pub kv_entries: usize,
    /// Sessions.
    pub sessions: usize,
}

/// The context of the command that is being applied.
struct Change<'a> {
    index: u64,
    unix_ms: u64,
    changed_topics: &'a mut ChangedTopics,
    /// Services (lower case) whose mesh membership may have changed, and with it their virtual IP.
    mesh: BTreeSet<Arc<str>>,
    /// Lower-case names of the services that lost their last instance or a config entry. These services may no longer need their
    /// retained virtual IP.
    removed_names: Vec<Arc<str>>,
    /// The cluster whose snapshot the command has restored.
    restored_from: Option<Uuid>,
    /// The keys and config entries that the command has replaced; `None` while their history is off.
    replaced: Option<Vec<revisions::Replaced>>,
    /// Accessor ID of the command's token.
    writer: Option<Uuid>,
}

impl Change<'_> {
    fn replaces(&mut self, row: impl FnOnce() -> revisions::Replaced) {
        if let Some(replaced) = &mut self.replaced {
            replaced.push(row());
        }
    }
}

/// The indexes of a query's result. `changed` is never above `shown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Indexes {
    /// Sent to the client as `X-Consul-Index`.
    pub shown: u64,
    /// The last index at which the result may have changed.
    pub changed: u64,
}

impl Indexes {
    fn same(index: u64) -> Self {
        Self {
            shown: index,
            changed: index,
        }
    }
}

impl Store {
    /// Applies a committed command. `index` is its log index and must not decrease. Only code that prepares the data of a
    /// stopped server may apply several commands at one index.
    pub fn apply(&mut self, index: u64, stamped: &Stamped) -> Outcome {
        debug_assert!(
            index >= self.last_index(),
            "entry {index} is applied after entry {}",
            self.last_index()
        );
        let mut change = Change {
            index: index.saturating_add(self.tables.index_offset),
            unix_ms: stamped.unix_ms,
            changed_topics: &mut self.changed_topics,
            mesh: BTreeSet::new(),
            removed_names: Vec::new(),
            restored_from: None,
            replaced: self.tables.revisions.is_on().then(Vec::new),
            writer: None,
        };

        self.tables.drop_abandoned_restore(stamped.unix_ms);
        let outcome = self.tables.apply(&mut change, &stamped.command);
        self.tables.update_virtual_ips(&mut change);
        self.tables.revisions.record(&mut change);
        self.tables.assert_table_indexes(change.index);
        self.restored_from = change.restored_from;

        let is_commit = matches!(
            stamped.command,
            Command::Restore(RestoreCommand::Commit { .. })
        );
        if is_commit && outcome == Outcome::Done {
            self.last_restore = index;
        }
        self.advance(index);
        if matches!(stamped.command, Command::Noop) {
            self.checkpoint = Some(Arc::new(Self {
                tables: self.tables.clone(),
                ..Self::default()
            }));
        }
        outcome
    }

    /// The ID of the cluster whose snapshot the last command restored, if that is a different cluster.
    pub fn take_restored_from(&mut self) -> Option<Uuid> {
        let source = self.restored_from.take();
        source.filter(|source| Some(*source) != self.cluster_id())
    }

    /// Log index of the last restore that was applied since this store was loaded; 0 for none. Installing a Raft snapshot loads a
    /// new store, which resets the value. A leader never installs one, so on a leader the value changes with every restore.
    pub fn last_restore(&self) -> u64 {
        self.last_restore
    }

    /// Records a log entry without a command: a membership change or the blank entry of a new leader.
    pub fn advance(&mut self, index: u64) {
        self.tables.last_index = self.tables.last_index.max(index);
    }

    /// Log index of the last applied entry.
    pub fn last_index(&self) -> u64 {
        self.tables.last_index
    }

    /// The last applied log index plus the index offset. No row or query has a higher index.
    pub fn state_index(&self) -> u64 {
        self.tables.state_index()
    }

    /// Whether a restore has raised the indexes of the state above those of the log.
    pub fn has_index_offset(&self) -> bool {
        self.tables.index_offset > 0
    }

    /// Answers a query from this version of the tables.
    pub fn query(&self, query: &Query) -> Answer {
        match query {
            // A cursor depends on more than the tables.
            Query::KvPage(query) => {
                Answer::KvPage(Box::new(self.kv_page(query, KvReader::default()).0))
            }
            _ => self.tables.query(query),
        }
    }

    /// The `X-Consul-Index` of a query. At least 1, because a client that sends 0 back would not block.
    pub fn index_of(&self, query: &Query) -> u64 {
        self.tables.indexes(query).shown.max(1)
    }

    /// The last index at which the query's answer may have changed. A blocking query waits until this exceeds the index
    /// from the request. Never above [`Store::index_of`].
    pub fn changed_index(&self, query: &Query) -> u64 {
        self.tables.indexes(query).changed
    }

    /// Both indexes of a query.
    pub fn indexes(&self, query: &Query) -> Indexes {
        self.tables.indexes(query)
    }

    /// The cluster id; `None` before the first leader has set it.
    pub fn cluster_id(&self) -> Option<Uuid> {
        self.tables.cluster_id.map(|(id, _)| id)
    }

    /// The identity of the primary datacenter from which this datacenter last replicated.
    pub fn primary(&self) -> Option<&PrimaryLineage> {
        self.tables.primary.as_deref()
    }

    /// The highest index of tombstones older than this time, for [`Command::ReapTombstones`]; `None` if there are none.
    pub fn expired_tombstones(&self, before_unix_ms: u64) -> Option<u64> {
        self.tables.kv.expired(before_unix_ms)
    }

    /// The autopilot configuration; `None` while the defaults apply.
    pub fn autopilot(&self) -> Option<&Autopilot> {
        self.tables.autopilot.as_ref()
    }

    /// Whether virtual IPs are enabled. The leader enables them with [`VirtualIpCommand::Begin`].
    pub fn has_virtual_ips(&self) -> bool {
        self.tables.virtual_ips.counters.begun
    }

    /// Whether checks of type `session` are enabled, and track the sessions that they name.
    pub fn has_session_checks(&self) -> bool {
        self.tables.session_checks
    }

    /// Whether the leader should propose [`VirtualIpCommand::Retain`], because transparent proxies use virtual IPs. May read the
    /// whole catalog.
    pub fn needs_retained_virtual_ips(&self) -> bool {
        let tables = &self.tables;
        !tables.retains_virtual_ips
            && !tables.catalog.mesh.is_empty()
            && tables.has_transparent_mode()
    }

    /// Whether the leader should propose [`Command::BeginSessionChecks`], because a check of type `session` is registered.
    pub fn needs_session_checks(&self) -> bool {
        !self.tables.session_checks && !self.tables.catalog.session_checks.is_empty()
    }

    /// Returns a refusal if the leader must not propose this config entry change. Stricter than the check at apply time.
    pub fn refuse_entry(&self, change: &ConfigEntryCommand) -> Option<Outcome> {
        self.tables.entries.refuse_proposal(change)
    }

    /// Finds a config entry.
    pub fn entry(&self, kind: &str, name: &str) -> Option<&ConfigEntry> {
        self.entries().row(kind, name).map(|entry| &**entry)
    }

    /// All config entries.
    pub fn entries(&self) -> &EntrySet {
        &self.tables.entries.rows
    }

    /// The configuration of the certificate authority, with its private key; `None` if there is none.
    pub fn ca_config(&self) -> Option<&Arc<CaConfig>> {
        self.tables.ca.config.as_ref()
    }

    /// All CA roots with their private keys, newest first.
    pub fn ca_roots(&self) -> &[Arc<CaRoot>] {
        &self.tables.ca.roots
    }

    /// The last index that changed the certificate authority, for [`CaCommand::Set`].
    pub fn ca_index(&self) -> u64 {
        self.tables.ca.index()
    }

    /// The ACL tables.
    pub fn acl(&self) -> &Acl {
        &self.tables.acl
    }

    /// The history of the cluster's servers, oldest entry first. It is for display only: no decision may depend on it.
    pub fn history(&self) -> &[Arc<HistoryEntry>] {
        &self.tables.history.entries
    }

    /// Returns a copy of the state for `snapshot save`, without the tables that a restore ignores: the server history, the KV
    /// history, the receipts of writes, [`Store::has_session_checks`] and [`Store::primary`]. The index offset is added to the
    /// last index.
    #[must_use]
    pub fn without_history(&self) -> Self {
        let mut saved = self.clone();
        saved.tables.history = history::History::default();
        saved.tables.revisions = revisions::Revisions::default();
        saved.tables.session_checks = false;
        saved.tables.retains_virtual_ips = false;
        saved.tables.primary = None;
        saved.tables.writes = writes::Writes::default();
        // Drop the staged parts of an unfinished restore, which could make the file too large to restore.
        saved.tables.staging = None;
        saved.tables.last_index = self.state_index();
        saved.tables.index_offset = 0;
        saved
    }

    /// Every session.
    pub fn session_table(&self) -> SessionTable {
        SessionTable(self.tables.sessions.rows.clone())
    }

    /// Finds a session.
    pub fn session(&self, id: &Uuid) -> Option<Arc<Session>> {
        self.tables.sessions.rows.get(id).cloned()
    }

    /// The keys under a lock delay, with the length of each delay, for [`Command::EndLockDelays`].
    pub fn lock_delays(&self) -> impl Iterator<Item = (DelayedKey, Duration)> {
        self.tables.kv.delays.lasting()
    }

    /// Counts the rows.
    pub fn counts(&self) -> Counts {
        let Tables {
            kv,
            catalog,
            sessions,
            ..
        } = &self.tables;
        Counts {
            nodes: catalog.nodes.len(),
            services: catalog.services.len(),
            service_instances: catalog.lookups.instances,
            kv_entries: kv.entries.len(),
            sessions: sessions.rows.len(),
        }
    }

    /// Serialises all tables for a snapshot. The snapshot file adds a checksum. Slow for large states: do not call it in
    /// the apply loop.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let Ok(()) = self.encode_pieces(|piece| {
            bytes.extend_from_slice(&piece);
            Ok::<_, std::convert::Infallible>(())
        });
        bytes
    }

    /// As [`Store::encode`], but passes pieces of bounded size to `emit`, and stops at its first error.
    ///
    /// # Errors
    /// The error of `emit`.
    pub fn encode_pieces<E>(&self, emit: impl FnMut(Vec<u8>) -> Result<(), E>) -> Result<(), E> {
        snapshot::encode(&self.tables, emit)
    }

    /// Deserialises what [`Store::encode`] wrote.
    ///
    /// # Errors
    /// When the bytes are truncated, damaged or from a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut decoder = StoreDecoder::default();
        let mut keys = KeyTable::default();
        keys.add(decoder.decode(bytes)?);
        decoder.finish(keys)
    }

    /// Reads the [`Store::cluster_id`] from the first bytes that [`Store::encode`] wrote. It needs less than 256 bytes.
    ///
    /// # Errors
    /// When the bytes are too few, damaged or from a newer version.
    pub fn decode_cluster_id(first: &[u8]) -> Result<Option<Uuid>, DecodeError> {
        let mut decoder = snapshot::Decoder::default();
        decoder.push(first)?;
        decoder.cluster_id()
    }

    /// Row count and encoded bytes of each kind of row, largest first, for `snapshot inspect`.
    pub fn sizes(&self) -> Vec<(&'static str, usize, usize)> {
        snapshot::sizes(&self.tables)
    }

    /// Every entry of the KV store, ordered by key.
    pub fn kv_entries(&self) -> impl Iterator<Item = KvEntry> {
        self.tables.kv.entries.iter()
    }
}

/// Deserialises a [`Store`] from pieces of any length. KV entries are returned separately, so that another thread can insert them
/// into a [`KeyTable`].
#[derive(Default)]
pub struct StoreDecoder(snapshot::Decoder);

/// Entries of the KV store that [`StoreDecoder::decode`] returned.
pub struct DecodedKeys(Vec<KvEntry>);

/// The table of all keys of a [`Store`] that is being deserialised.
#[derive(Default)]
pub struct KeyTable(kv::KvTable);

impl KeyTable {
    /// Adds keys to the table. For many keys, this takes about half as long as decoding them.
    pub fn add(&mut self, keys: DecodedKeys) {
        self.0.restore_entries(keys.0);
    }
}

impl StoreDecoder {
    /// Decodes the next bytes, and returns the keys in them.
    ///
    /// # Errors
    /// When the bytes are damaged or from a newer version.
    pub fn decode(&mut self, bytes: &[u8]) -> Result<DecodedKeys, DecodeError> {
        self.0.push(bytes)?;
        Ok(DecodedKeys(self.0.take_entries()))
    }

    /// Returns the store after the last bytes. `keys` has all keys that [`StoreDecoder::decode`] returned.
    ///
    /// # Errors
    /// When the bytes are truncated.
    pub fn finish(self, keys: KeyTable) -> Result<Store, DecodeError> {
        Ok(Store {
            tables: self.0.finish(keys.0)?,
            restored_from: None,
            last_restore: 0,
            leaderships: Arc::default(),
            changed_topics: ChangedTopics::everything(),
            checkpoint: None,
        })
    }
}

impl PartialEq for Store {
    /// Compares the tables only; unpublished changes are not part of the state.
    fn eq(&self, other: &Self) -> bool {
        self.tables == other.tables
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("last_index", &self.last_index())
            .field("counts", &self.counts())
            .finish_non_exhaustive()
    }
}

impl Tables {
    fn state_index(&self) -> u64 {
        self.last_index.saturating_add(self.index_offset)
    }

    fn apply(&mut self, change: &mut Change<'_>, command: &Command) -> Outcome {
        match command {
            Command::Noop => Outcome::Done,
            Command::Reserved(never) => match *never {},
            Command::Kv(command) => {
                let sessions = &self.sessions.rows;
                let exists = |id: &Uuid| sessions.contains_key(id);
                let outcome = self.kv.apply(change, command, exists);
                self.assert_lock_has_session(&command.key);
                outcome
            }
            Command::Register(command) => {
                // A refused registration is rolled back to this clone, which is cheap.
                let before = self.catalog.clone();
                match self.catalog.register(change, command) {
                    Ok(unhealthy) => {
                        self.end_unhealthy(change, &unhealthy);
                        Outcome::Done
                    }
                    Err(refusal) => {
                        self.catalog = before;
                        refusal
                    }
                }
            }
            Command::Deregister(command) => {
                let unhealthy = self.catalog.deregister(change, command);
                self.end_unhealthy(change, &unhealthy);
                Outcome::Done
            }
            Command::SessionCreate(session) => self.create_session(change, session),
            Command::SessionDestroy { id } => {
                self.end_session(change, id);
                Outcome::Done
            }
            Command::ReapTombstones { up_to } => {
                self.kv.reap(*up_to);
                Outcome::Done
            }
            Command::SetClusterId(id) => self.set_cluster_id(change, *id),
            Command::EndLockDelays(ended) => {
                self.kv.delays.end(ended);
                Outcome::Done
            }
            Command::SetAutopilot { config, cas } => {
                autopilot::set(&mut self.autopilot, change, config, *cas)
            }
            Command::Txn(ops) => self.transact(change, ops),
            Command::Restore(step) => self.restore(change, step),
            Command::Prepared(step) => self.prepared.apply(change, &self.sessions, step),
            Command::Entry(step) => self.entries.apply(change, step),
            Command::CheckedEntry(step) => self.entries.apply_checked(change, step),
            Command::Virtual(step) => self.virtual_step(change, step),
            Command::SetCoordinates(coordinates) => {
                let exists = |node: &str| self.catalog.node_row(node).is_some();
                self.coordinates.set(change, coordinates, exists);
                Outcome::Done
            }
            Command::Ca(step) => self.ca.apply(change, step),
            Command::Acl(step) => self.acl.apply(change, step),
            Command::History(entry) => {
                let eviction = self.history_eviction();
                self.history.add(change, entry, eviction);
                Outcome::Done
            }
            Command::Revisions(step) => self.revise(change, step),
            Command::Attributed { writer, command } => {
                change.writer = *writer;
                self.apply(change, command)
            }
            Command::SetPrimary(primary) => {
                self.primary = Some(Arc::new(PrimaryLineage::clone(primary)));
                Outcome::Done
            }
            Command::Writes(step) => self.writes.apply(step),
            Command::BeginSessionChecks => {
                self.session_checks = true;
                for session in self.sessions.rows.values() {
                    self.catalog.follow_session(change, session, true);
                }
                Outcome::Done
            }
        }
    }

    fn create_session(&mut self, change: &mut Change<'_>, session: &Session) -> Outcome {
        if self.sessions.rows.contains_key(&session.id) {
            return Outcome::refuse(
                Refusal::DuplicateSession,
                format!("Session id '{}' exists", session.id),
            );
        }
        let Some(row) = self.catalog.node_row(&session.node) else {
            return Outcome::refuse(Refusal::MissingNode, "Missing node registration");
        };
        let node = row.node.node.clone();
        let awaits_session =
            |check: &&str| self.session_checks && self.catalog.awaits_session(session, check);
        for check in session.check_ids().filter(|check| !awaits_session(check)) {
            if let Some(refusal) = self.catalog.refuse_session(&node, check) {
                return refusal;
            }
        }

        let session = Session {
            node,
            ..session.clone()
        };
        self.sessions.create(change, &session);
        if self.session_checks {
            self.catalog.follow_session(change, &session, true);
        }
        Outcome::SessionId(session.id)
    }

    /// Ends a session. This makes the `session` checks that track it critical, so the sessions that depend on those checks end
    /// too.
    fn end_session(&mut self, change: &mut Change<'_>, id: &Uuid) {
        let mut ending = vec![*id];
        while let Some(id) = ending.pop() {
            let Some(session) = self.sessions.remove(change, &id) else {
                continue;
            };
            self.kv.drop_session(change, &session);
            debug_assert_eq!(
                self.kv.held_by(&id),
                0,
                "a session that has ended holds a lock"
            );
            self.prepared.end_session(change, &id);
            if self.session_checks {
                let critical = self.catalog.follow_session(change, &session, false);
                ending.extend(self.dependent_sessions(&critical));
            }
        }
    }

    /// Ends the sessions whose node is gone, or whose checks are gone or critical.
    fn end_unhealthy(&mut self, change: &mut Change<'_>, unhealthy: &catalog::Unhealthy) {
        let mut doomed: Vec<Uuid> = Vec::new();
        for node in &unhealthy.nodes {
            self.coordinates.drop_node(change, node);
            doomed.extend(self.sessions.on_node(node).map(|session| session.id));
        }
        doomed.extend(self.dependent_sessions(&unhealthy.checks));
        for id in doomed {
            self.end_session(change, &id);
        }
        self.assert_sessions_ended(unhealthy);
    }

    /// Sessions that depend on one of these checks, given with their nodes.
    fn dependent_sessions(&self, checks: &[(Arc<str>, Arc<str>)]) -> Vec<Uuid> {
        let mut dependent = Vec::new();
        for (node, check) in checks {
            let on_node = self.sessions.on_node(node);
            let affected = on_node.filter(|session| session.check_ids().any(|id| *id == **check));
            dependent.extend(affected.map(|session| session.id));
        }
        dependent
    }

    fn set_cluster_id(&mut self, change: &mut Change<'_>, id: Uuid) -> Outcome {
        match self.cluster_id {
            None => {
                // Store the log index without the offset, so that a leader can tell whether it formed the cluster.
                self.cluster_id = Some((id, change.index - self.index_offset));
                change.changed_topics.cluster_id();
                Outcome::Done
            }
            Some((known, _)) if known == id => Outcome::Done,
            Some((known, _)) => Outcome::refuse(
                Refusal::ClusterIdTaken,
                format!("the cluster id is {known} and cannot become {id}"),
            ),
        }
    }

    fn query(&self, query: &Query) -> Answer {
        let kv = &self.kv;
        let catalog = &self.catalog;
        let sessions = &self.sessions;
        match query {
            Query::Noop | Query::PreparedSearch(_) | Query::KvPage(_) => Answer::Nothing,
            Query::KvGet { key } => Answer::Kv(kv.entries.get(key)),
            Query::KvList { prefix } => Answer::KvList(kv.entries.with_prefix(prefix).collect()),
            Query::KvKeys { prefix, separator } => Answer::Keys(kv.keys(prefix, separator, None)),
            Query::Nodes { meta } => Answer::Nodes(catalog.nodes_with(meta)),
            Query::Node { node } => {
                Answer::Node(catalog.node_row(node).map(|row| row.node.clone()))
            }
            Query::Services { meta } => Answer::Services(catalog.services_with(meta)),
            Query::ServiceNodes { service, tags } => {
                Answer::ServiceNodes(self.instances(service, tags))
            }
            Query::NodeServices { node } => Answer::NodeServices(catalog.services_on(node)),
            Query::NodeInventory { node } => Answer::NodeInfos(catalog.infos(Some(node))),
            Query::NodeInfos { node } => Answer::NodeInfos(catalog.infos(node.as_deref())),
            Query::CatalogSummary(summary) => catalog.summary(*summary),
            Query::NodeChecks { node } => Answer::Checks(catalog.checks_on(node)),
            Query::ServiceChecks { service } => Answer::Checks(catalog.checks_of(service)),
            Query::StateChecks { state } => Answer::Checks(catalog.checks_in(state)),
            Query::ServiceHealth {
                service,
                tags,
                passing,
            } => Answer::ServiceHealth(self.health(service, tags, *passing)),
            Query::Instances { meta } => Answer::ServiceNodes(catalog.all_instances(meta)),
            Query::ChecksWithMeta {
                service,
                state,
                meta,
            } => Answer::Checks(catalog.checks_with(service.as_deref(), state, meta)),
            Query::MeshHealth {
                service,
                tags,
                passing,
            } => Answer::ServiceHealth(self.mesh_health(service, tags, *passing)),
            Query::Session { id } => Answer::Session(sessions.rows.get(id).cloned()),
            Query::Sessions => Answer::Sessions(sessions.rows.values().cloned().collect()),
            Query::NodeSessions { node } => {
                let node = node.to_lowercase();
                Answer::Sessions(sessions.on_node(&node).cloned().collect())
            }
            Query::ClusterId => Answer::ClusterId(self.cluster_id.map(|(id, _)| id)),
            Query::Autopilot => Answer::Autopilot(self.autopilot.clone()),
            Query::Txn(ops) => Answer::Txn(self.try_out(ops)),
            Query::PreparedQueries => {
                Answer::PreparedQueries(self.prepared.rows.values().cloned().collect())
            }
            Query::ListedPreparedQuery { id } => {
                Answer::PreparedQueries(self.prepared.rows.get(id).into_iter().cloned().collect())
            }
            Query::PreparedQuery { id_or_name } => {
                Answer::PreparedQuery(self.prepared.find(id_or_name))
            }
            Query::Entries { kind } => self.entries.list(kind),
            Query::Entry { kind, name } => self.entries.get(kind, name),
            Query::Chain(_)
            | Query::GatewayServices { .. }
            | Query::IngressHealth { .. }
            | Query::ExportedServices
            | Query::ServiceGroup(_)
            | Query::Merged(_)
            | Query::VirtualIp { .. } => self.mesh_answer(query),
            Query::Graph(query) => self.graph_answer(query),
            Query::Coordinates => {
                Answer::Coordinates(self.coordinates.rows.values().cloned().collect())
            }
            Query::NodeCoordinate { node } => {
                Answer::Coordinates(self.coordinates.of(node).into_iter().cloned().collect())
            }
            Query::CaRoots => Answer::CaRoots(self.ca.shown()),
            Query::CaConfig => Answer::CaConfig(self.ca.shown_config()),
            Query::Acl(query) => Answer::Acl(self.acl.query(query)),
            Query::History => Answer::History(self.history.entries.to_vec()),
            Query::Revisions(query) => Answer::Revisions(Box::new(self.revision_answer(query))),
            Query::AddressOwners { address } => {
                let (nodes, services) = catalog.owners_of(address);
                Answer::AddressOwners { nodes, services }
            }
        }
    }
}
