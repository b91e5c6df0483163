//! Commands of the state machine, and their outcomes.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use strum::EnumDiscriminants;
use uuid::Uuid;

use super::acl::AclCommand;
use super::autopilot::Autopilot;
use super::ca::CaCommand;
use super::catalog::{Check, Node, Service};
use super::coordinates::NodeCoordinate;
use super::entries::ConfigEntryCommand;
use super::history::HistoryEntry;
use super::lock_delay::DelayedKey;
use super::prepared::PreparedQueryCommand;
use super::primary::PrimaryLineage;
use super::restore::RestoreCommand;
use super::revisions::{RevisionCommand, Undo};
use super::session::Session;
use super::txn::{TxnError, TxnOp, TxnResult};
use super::virtual_ips::VirtualIpCommand;
use super::writes::{WriteCommand, WriteId};
use crate::encoding;

/// Format version, the first byte of an encoded [`Stamped`].
///
/// Raised only when existing bytes change their meaning. A new [`Command`] variant at the end does not need it.
pub(super) const VERSION: u8 = 1;

/// Maximum clock skew in milliseconds between proposer and leader. Beyond it, the leader replaces the command's timestamp.
const CLOCK_SKEW_MS_MAX: u64 = 1000;

/// A command with its timestamp, as stored in the Raft log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Stamped {
    /// Milliseconds since the Unix epoch, by the proposer's clock unless the leader has corrected it.
    pub unix_ms: u64,
    /// The command.
    pub command: Command,
}

impl Stamped {
    /// A stored KV value may share the buffer of its command only if the command has at least this many bytes. See
    /// [`Stamped::decode_shared`].
    pub const SHARED_BYTES_MIN: usize = 32 * 1024;

    /// Serialises the command for the Raft log: a version byte, then postcard.
    pub fn encode(&self) -> Bytes {
        // Besides the payload, nearly every command fits into 64 bytes.
        let mut bytes = Vec::with_capacity(64 + self.command.payload_len());
        bytes.push(VERSION);
        encoding::append(self, &mut bytes);
        Bytes::from(bytes)
    }

    /// The kind of an encoded command. Decodes nothing else.
    pub fn kind_of(bytes: &[u8]) -> Option<CommandKind> {
        split_head(bytes).map(|(_, kind, _)| kind)
    }

    /// Whether the bytes begin like a [`Command::Acl`]. Decodes nothing else.
    pub fn is_acl(bytes: &[u8]) -> bool {
        matches!(split_head(bytes), Some((_, CommandKind::Acl, _)))
    }

    /// Whether the bytes begin like a [`Command::Kv`]. Decodes nothing else.
    pub fn is_kv(bytes: &[u8]) -> bool {
        matches!(split_head(bytes), Some((_, CommandKind::Kv, _)))
    }

    /// Sets the timestamp of an encoded command to the leader's time. For a change of keys or config entries, also adds the
    /// writer, which the history records.
    ///
    /// Using the leader's time matters because the state machine compares the timestamps of commands. Otherwise one agent with a
    /// wrong clock could abort a restore.
    pub fn attribute(bytes: Bytes, writer: Option<Uuid>, unix_ms: u64) -> Bytes {
        use CommandKind::{Attributed, CheckedEntry, Kv, Revisions, Txn};
        let Some((sent_ms, kind, rest)) = split_head(&bytes) else {
            return bytes;
        };
        let is_recorded = matches!(kind, Kv | Txn | CheckedEntry | Revisions);
        let writer = if is_recorded { writer } else { None };
        if writer.is_none() && sent_ms.abs_diff(unix_ms) <= CLOCK_SKEW_MS_MAX {
            return bytes;
        }

        let mut attributed = Vec::with_capacity(32 + rest.len());
        encoding::append(&(VERSION, unix_ms), &mut attributed);
        if writer.is_some() {
            encoding::append(&(Attributed, writer), &mut attributed);
        }
        encoding::append(&kind, &mut attributed);
        attributed.extend_from_slice(rest);
        attributed.into()
    }

    /// Turns an encoded command into the log entry of a write with an ID. The ID follows the command.
    pub fn identify(bytes: &[u8], id: WriteId) -> Bytes {
        let mut entry = Vec::with_capacity(bytes.len() + size_of::<WriteId>());
        entry.extend_from_slice(bytes);
        encoding::append(&id, &mut entry);
        entry.into()
    }

    /// Deserialises the output of [`Stamped::encode`].
    ///
    /// # Errors
    /// When the bytes are truncated, damaged or from a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        without_rest(Self::take(bytes)?)
    }

    /// Like [`Stamped::decode`], but does not copy a large KV value. The value keeps the buffer of `bytes` alive for as long as
    /// it is stored, so a command of [`Stamped::SHARED_BYTES_MIN`] or more must not be part of a much larger allocation.
    ///
    /// # Errors
    /// As [`Stamped::decode`].
    pub fn decode_shared(bytes: &Bytes) -> Result<Self, DecodeError> {
        without_rest(Self::take_shared(bytes)?)
    }

    /// Like [`Stamped::decode_shared`], for a log entry, which may be the output of [`Stamped::identify`].
    ///
    /// # Errors
    /// As [`Stamped::decode`]. The server must then stop: skipping a command would make its state diverge.
    pub fn decode_entry(bytes: &Bytes) -> Result<(Self, Option<WriteId>), DecodeError> {
        let (stamped, rest) = Self::take_shared(bytes)?;
        if rest.is_empty() {
            return Ok((stamped, None));
        }
        let id = postcard::take_from_bytes(rest);
        let id = id.map_err(|source| DecodeError::Malformed { source })?;
        Ok((stamped, Some(without_rest(id)?)))
    }

    /// Decodes the command at the start of `bytes`, and returns the remaining bytes.
    fn take(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        // Reject nested `Attributed` commands: unbounded nesting would overflow the stack.
        if let Some((_, CommandKind::Attributed, rest)) = split_head(bytes)
            && let Ok(((_, CommandKind::Attributed), _)) =
                postcard::take_from_bytes::<(Option<Uuid>, CommandKind)>(rest)
        {
            let what = "a command has two writers";
            return Err(DecodeError::Inconsistent { what });
        }
        match bytes.split_first() {
            None => Err(DecodeError::Empty),
            Some((&VERSION, body)) => {
                postcard::take_from_bytes(body).map_err(|source| DecodeError::Malformed { source })
            }
            Some((&found, _)) => Err(DecodeError::Version {
                found: u32::from(found),
                understood: u32::from(VERSION),
            }),
        }
    }

    /// As [`Stamped::take`], without a copy of a large KV value.
    fn take_shared(bytes: &Bytes) -> Result<(Self, &[u8]), DecodeError> {
        let Some([before, value, after]) = split_at_large_value(bytes) else {
            return Self::take(bytes);
        };
        // Decode the command with an empty value, then insert the shared value.
        let without_value = [before, &[0], after].concat();
        let (mut stamped, rest) = Self::take(&without_value)?;
        if let Command::Kv(command) = &mut stamped.command
            && let Some(empty) = command.op.value_mut()
        {
            *empty = bytes.slice_ref(value);
        }
        Ok((stamped, &bytes[bytes.len() - rest.len()..]))
    }

    /// Decodes the [`Undo`] from an encoded command, if it has one. Commands for other tables are not deserialised.
    pub fn undo(bytes: &[u8]) -> Option<Box<Undo>> {
        let (_, CommandKind::Revisions, rest) = split_head(bytes)? else {
            return None;
        };
        match postcard::from_bytes(rest).ok()? {
            RevisionCommand::Undo(undo) => Some(Box::new(undo)),
            _ => None,
        }
    }

    /// Decodes the change from an encoded [`Command::CheckedEntry`]. Returns `None` for other commands, without deserialising
    /// them.
    pub fn config_entry_change(bytes: &[u8]) -> Option<ConfigEntryCommand> {
        let (_, kind, _) = split_head(bytes)?;
        if kind != CommandKind::CheckedEntry {
            return None;
        }
        match Self::decode(bytes).ok()?.command {
            Command::CheckedEntry(change) => Some(change),
            _ => None,
        }
    }
}

/// Returns a decoded value, if no bytes follow it.
fn without_rest<T>((value, rest): (T, &[u8])) -> Result<T, DecodeError> {
    if !rest.is_empty() {
        return Err(DecodeError::Trailing { bytes: rest.len() });
    }
    Ok(value)
}

/// Splits an encoded [`Stamped`] into its timestamp, its command kind and the remaining bytes.
fn split_head(bytes: &[u8]) -> Option<(u64, CommandKind, &[u8])> {
    let ((version, unix_ms, kind), rest) =
        postcard::take_from_bytes::<(u8, u64, CommandKind)>(bytes).ok()?;
    (version == VERSION).then_some((unix_ms, kind, rest))
}

/// Splits an encoded command into the bytes before the value's length prefix, the value, and the bytes after it. Returns `None`
/// unless the command writes one key and a large value makes up more than half of it.
fn split_at_large_value(bytes: &[u8]) -> Option<[&[u8]; 3]> {
    if bytes.len() < Stamped::SHARED_BYTES_MIN {
        return None;
    }
    let ((_version, _unix_ms, command, _key, op), rest) =
        postcard::take_from_bytes::<(u8, u64, CommandKind, &[u8], KvOpKind)>(bytes).ok()?;
    let (value, after) = postcard::take_from_bytes::<&[u8]>(rest).ok()?;
    let before = &bytes[..bytes.len() - rest.len()];
    let begins_with_value = matches!(
        op,
        KvOpKind::Set | KvOpKind::Cas | KvOpKind::Lock | KvOpKind::Unlock
    );
    (command == CommandKind::Kv && begins_with_value && value.len() > bytes.len() / 2)
        .then_some([before, value, after])
}

/// An uninhabited type, for variants that must never be constructed.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Never {}

/// A command that changes the state. Append only: the variant's position is its wire format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, EnumDiscriminants)]
#[strum_discriminants(name(CommandKind), derive(Serialize, Deserialize))]
#[strum_discriminants(doc = "The variant of a [`Command`].")]
pub enum Command {
    /// Changes no row. Each server briefly keeps its state at this index, so that the states can be compared.
    Noop,
    /// Writes or deletes in the KV store.
    Kv(KvCommand),
    /// Reserves the variant index of a command that no release has written.
    Reserved(Never),
    /// Deregisters a node, a service or a check.
    Deregister(Deregister),
    /// Creates a session. The proposer sets the id, the state machine the indexes.
    SessionCreate(Box<Session>),
    /// Ends a session, and releases or deletes its keys. Succeeds also when there is no such session.
    SessionDestroy {
        /// The session id.
        id: Uuid,
    },
    /// Removes the tombstones of keys deleted at or before this index.
    ReapTombstones {
        /// From `Store::expired_tombstones`.
        up_to: u64,
    },
    /// Sets the cluster id. Write-once: the same value is accepted again, another one refused.
    SetClusterId(Uuid),
    /// Ends the given lock delays, which the leader takes from `Store::lock_delays` once they have elapsed. A newer delay of the
    /// same key is not affected.
    EndLockDelays(Vec<DelayedKey>),
    /// Sets the autopilot configuration.
    SetAutopilot {
        /// The configuration. Its indexes are ignored.
        config: Box<Autopilot>,
        /// Check-and-set: the expected modify index; 0 for never set.
        cas: Option<u64>,
    },
    /// A transaction: all operations, or none.
    Txn(Vec<TxnOp>),
    /// One step of restoring a snapshot.
    Restore(RestoreCommand),
    /// Registers a node with services and checks: all, or none.
    Register(Box<Register>),
    /// Creates, updates or deletes a prepared query.
    Prepared(PreparedQueryCommand),
    /// Sets network coordinates of nodes. Nodes that are not in the catalog are skipped.
    SetCoordinates(Vec<NodeCoordinate>),
    /// Like [`Command::CheckedEntry`], but without the consistency check, for config entries that the primary datacenter has
    /// checked. Old logs use this variant for all config entries.
    Entry(ConfigEntryCommand),
    /// Writes or deletes a config entry, if the entries stay consistent with each other (`agent_entries::consistency`). Changing
    /// those checks requires a new variant; otherwise servers of two releases would apply the same command differently.
    CheckedEntry(ConfigEntryCommand),
    /// Changes virtual IPs of services.
    Virtual(VirtualIpCommand),
    /// Changes the certificate authority.
    Ca(CaCommand),
    /// Changes the ACL tables.
    Acl(AclCommand),
    /// Adds an entry to the history of the cluster's servers. Its index is ignored.
    History(Box<HistoryEntry>),
    /// Enables checks of type `session`: from this index on, their status follows the sessions that they name.
    BeginSessionChecks,
    /// Configures or changes the history of keys and config entries, or undoes changes.
    Revisions(Box<RevisionCommand>),
    /// Wraps another command with its writer, for the history of keys and config entries. Only the leader creates this variant,
    /// with [`Stamped::attribute`].
    Attributed {
        /// Accessor ID of the token.
        writer: Option<Uuid>,
        /// The command.
        command: Box<Command>,
    },
    /// Records the cluster that this secondary datacenter replicates from.
    SetPrimary(Box<PrimaryLineage>),
    /// Changes the receipts of writes.
    Writes(WriteCommand),
}

impl Command {
    /// Size of the variable part in bytes.
    fn payload_len(&self) -> usize {
        match self {
            Command::Kv(kv) => kv.key.len() + kv.op.value().map_or(0, Bytes::len),
            Command::Restore(RestoreCommand::Part { bytes, .. }) => bytes.len(),
            Command::Entry(ConfigEntryCommand::Set { entry, .. })
            | Command::CheckedEntry(ConfigEntryCommand::Set { entry, .. }) => entry.json.len(),
            Command::Txn(ops) => ops.iter().map(|op| 16 + op.payload_len()).sum(),
            _ => 0,
        }
    }
}

/// A write to the KV store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvCommand {
    /// The key, or the prefix for [`KvOp::DeleteTree`].
    pub key: String,
    /// The operation.
    pub op: KvOp,
}

/// An operation on a key. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, EnumDiscriminants)]
#[strum_discriminants(name(KvOpKind), vis(pub(super)), derive(Deserialize))]
pub enum KvOp {
    /// Writes the key. A lock is kept.
    Set(KvWrite),
    /// Check-and-set: writes if the entry's `ModifyIndex` is `index`; 0 means that the key must not exist.
    Cas {
        /// The value and flags to write.
        write: KvWrite,
        /// The expected `ModifyIndex`.
        index: u64,
    },
    /// Writes and locks the key, unless another session holds it or it is in its lock delay.
    Lock {
        /// The value and flags to write.
        write: KvWrite,
        /// The session that acquires the lock.
        session: Uuid,
    },
    /// Writes and unlocks the key, if this session holds it.
    Unlock {
        /// The value and flags to write.
        write: KvWrite,
        /// The session that holds the key.
        session: Uuid,
    },
    /// Deletes the key.
    Delete,
    /// Deletes the key if its `ModifyIndex` is `index`. Succeeds also for an absent key.
    DeleteCas {
        /// The expected `ModifyIndex`.
        index: u64,
    },
    /// Deletes every key with this prefix.
    DeleteTree,
}

impl KvOp {
    pub(super) fn value(&self) -> Option<&Bytes> {
        match self {
            KvOp::Set(write)
            | KvOp::Cas { write, .. }
            | KvOp::Lock { write, .. }
            | KvOp::Unlock { write, .. } => Some(&write.value),
            KvOp::Delete | KvOp::DeleteCas { .. } | KvOp::DeleteTree => None,
        }
    }

    fn value_mut(&mut self) -> Option<&mut Bytes> {
        match self {
            KvOp::Set(write)
            | KvOp::Cas { write, .. }
            | KvOp::Lock { write, .. }
            | KvOp::Unlock { write, .. } => Some(&mut write.value),
            KvOp::Delete | KvOp::DeleteCas { .. } | KvOp::DeleteTree => None,
        }
    }
}

/// The part of an entry that the client sets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvWrite {
    /// The value.
    pub value: Bytes,
    /// Opaque flags that the client sets.
    pub flags: u64,
}

/// A catalog registration: a node with services and checks. Indexes in the rows are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// The node.
    pub node: Node,
    /// Whether to leave the row of an existing node unchanged.
    pub skip_node_update: bool,
    /// Services to register. Others on the node stay.
    pub services: Vec<Service>,
    /// Checks to register. Their `node` field is ignored.
    pub checks: Vec<Check>,
}

/// A catalog deregistration. Succeeds also when the row does not exist. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deregister {
    /// A node with its services, checks and sessions.
    Node {
        /// Node name, in any case.
        node: String,
    },
    /// One service with its checks.
    Service {
        /// Node name, in any case.
        node: String,
        /// Service id.
        id: String,
    },
    /// One check.
    Check {
        /// Node name, in any case.
        node: String,
        /// Check id.
        id: String,
    },
}

/// The result of applying a command. A refusal is an outcome too, because it must be the same on every server. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Success.
    Done,
    /// Whether the condition held and the write happened.
    Bool(bool),
    /// Id of the new session.
    SessionId(Uuid),
    /// Refused. Nothing has changed.
    Error {
        /// The machine-readable reason.
        code: Refusal,
        /// The error message. It matches Consul's, if Consul has the same error.
        text: String,
    },
    /// The results of a successful transaction.
    Txn(Vec<TxnResult>),
    /// The failed operations of a transaction. Never empty. Nothing has changed.
    TxnFailed(Vec<TxnError>),
    /// Result of [`VirtualIpCommand::Assign`].
    Virtual {
        /// Whether the service has a virtual IP.
        found: bool,
        /// Services that lost one of the addresses.
        taken_from: Vec<String>,
    },
}

impl Outcome {
    pub(super) fn refuse(code: Refusal, text: impl Into<String>) -> Self {
        Outcome::Error {
            code,
            text: text.into(),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Done => f.write_str("done"),
            Outcome::Bool(made) => write!(f, "{made}"),
            Outcome::SessionId(id) => write!(f, "session {id}"),
            Outcome::Error { text, .. } => f.write_str(text),
            Outcome::Virtual { found, .. } => write!(f, "{found}"),
            Outcome::Txn(results) => write!(f, "{} results", results.len()),
            Outcome::TxnFailed(errors) => match errors.first() {
                Some(error) => write!(f, "operation {}: {}", error.op_index, error.what),
                None => f.write_str("failed"),
            },
        }
    }
}

/// Why a command was refused. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The session that tries to acquire a lock does not exist.
    InvalidSession,
    /// A session with this id exists.
    DuplicateSession,
    /// The node is not registered.
    MissingNode,
    /// The service is not registered.
    MissingService,
    /// The check is not registered.
    MissingCheck,
    /// The check is critical, so no session may depend on it.
    CriticalCheck,
    /// The node name belongs to another node that is alive.
    NodeNameTaken,
    /// The cluster has another id already.
    ClusterIdTaken,
    /// The autopilot configuration is invalid.
    InvalidAutopilot,
    /// The snapshot is incomplete or damaged.
    InvalidSnapshot,
    /// The prepared query is invalid.
    InvalidQuery,
    /// There is no prepared query with this id.
    MissingQuery,
    /// The config entry is inconsistent with others.
    InvalidEntry,
    /// ACLs are already bootstrapped.
    AclBootstrapped,
    /// The ACL row is invalid or conflicts with another.
    InvalidAcl,
    /// Check-and-set failed: the ACL row was changed since it was read.
    AclChanged,
    /// This copy of a write came too late to be applied.
    ExpiredWrite,
    /// An earlier copy of this transaction was applied, and its results were too large to keep.
    ResultsDropped,
}

/// Why a command or a snapshot cannot be deserialised.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// There are no bytes.
    #[error("no bytes")]
    Empty,
    /// Written by a newer version.
    #[error("format version {found}, but this binary supports up to {understood}")]
    Version {
        /// The version found.
        found: u32,
        /// The newest supported version.
        understood: u32,
    },
    /// Truncated or damaged.
    #[error("malformed: {source:?}")]
    Malformed {
        /// The error of postcard.
        source: crate::encoding::ReadError,
    },
    /// There are trailing bytes after the encoded value.
    #[error("{bytes} bytes too many")]
    Trailing {
        /// Number of bytes.
        bytes: usize,
    },
    /// An unknown section. Skipping it would lose data.
    #[error("unknown section {tag}")]
    Section {
        /// Its tag.
        tag: u8,
    },
    /// The rows contradict each other.
    #[error("inconsistent: {what}")]
    Inconsistent {
        /// The contradiction.
        what: &'static str,
    },
}
