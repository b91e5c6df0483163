//! The state in a snapshot: a header, and then records of a type byte and a MessagePack value.

use std::borrow::Cow;
use std::io::{self, BufReader, Read};

use rmpv::Value;

use crate::archive::Error;
use crate::value;

/// Maximum size of a record in bytes, which is the size limit of a row in this project's snapshots.
const RECORD_BYTES_MAX: u64 = 64 << 20;

pub(crate) const REGISTER: u8 = 0;
pub(crate) const KVS: u8 = 2;
pub(crate) const SESSION: u8 = 3;
pub(crate) const LEGACY_ACL: u8 = 4;
pub(crate) const TOMBSTONE: u8 = 5;
pub(crate) const COORDINATES: u8 = 6;
pub(crate) const PREPARED_QUERY: u8 = 7;
pub(crate) const AUTOPILOT: u8 = 9;
pub(crate) const AREA: u8 = 10;
pub(crate) const INTENTION: u8 = 12;
pub(crate) const CA_ROOT: u8 = 13;
pub(crate) const CA_PROVIDER_STATE: u8 = 14;
pub(crate) const CA_CONFIG: u8 = 15;
pub(crate) const INDEX: u8 = 16;
pub(crate) const ACL_TOKEN: u8 = 17;
pub(crate) const ACL_POLICY: u8 = 19;
pub(crate) const CONFIG_ENTRY: u8 = 22;
pub(crate) const ACL_ROLE: u8 = 23;
pub(crate) const ACL_BINDING_RULE: u8 = 25;
pub(crate) const ACL_AUTH_METHOD: u8 = 27;
pub(crate) const CHUNKING_STATE: u8 = 29;
pub(crate) const FEDERATION_STATE: u8 = 30;
pub(crate) const SYSTEM_METADATA: u8 = 31;
pub(crate) const SERVICE_VIRTUAL_IP: u8 = 32;
pub(crate) const FREE_VIRTUAL_IP: u8 = 33;
pub(crate) const KIND_SERVICE_NAME: u8 = 34;
pub(crate) const PEERING: u8 = 35;
pub(crate) const PEERING_TRUST_BUNDLE: u8 = 38;
pub(crate) const PEERING_SECRET: u8 = 40;
pub(crate) const RESOURCE: u8 = 42;

/// Consul's names of the types.
const NAMES: [(u8, &str); 30] = [
    (REGISTER, "Register"),
    (KVS, "KVS"),
    (SESSION, "Session"),
    (LEGACY_ACL, "ACL"),
    (TOMBSTONE, "Tombstone"),
    (COORDINATES, "CoordinateBatchUpdate"),
    (PREPARED_QUERY, "PreparedQuery"),
    (AUTOPILOT, "Autopilot"),
    (AREA, "Area"),
    (INTENTION, "Intention"),
    (CA_ROOT, "ConnectCA"),
    (CA_PROVIDER_STATE, "ConnectCAProviderState"),
    (CA_CONFIG, "ConnectCAConfig"),
    (INDEX, "Index"),
    (ACL_TOKEN, "ACLToken"),
    (ACL_POLICY, "ACLPolicy"),
    (CONFIG_ENTRY, "ConfigEntry"),
    (ACL_ROLE, "ACLRole"),
    (ACL_BINDING_RULE, "ACLBindingRule"),
    (ACL_AUTH_METHOD, "ACLAuthMethod"),
    (CHUNKING_STATE, "ChunkingState"),
    (FEDERATION_STATE, "FederationState"),
    (SYSTEM_METADATA, "SystemMetadata"),
    (SERVICE_VIRTUAL_IP, "ServiceVirtualIP"),
    (FREE_VIRTUAL_IP, "FreeVirtualIP"),
    (KIND_SERVICE_NAME, "KindServiceName"),
    (PEERING, "Peering"),
    (PEERING_TRUST_BUNDLE, "PeeringTrustBundle"),
    (PEERING_SECRET, "PeeringSecret"),
    (RESOURCE, "Resource"),
];

/// A record of the state.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    /// Consul's number for the record's type.
    pub(crate) kind: u8,
    pub(crate) value: Value,
    size: usize,
}

impl Record {
    /// Consul's name for the record's type.
    pub fn type_name(&self) -> Cow<'static, str> {
        type_name(self.kind)
    }

    /// The record's size in bytes. As in Consul, the size of the first record includes the header of the state.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The key, if this is an entry of the KV store.
    pub fn key(&self) -> Option<&str> {
        (self.kind == KVS).then(|| value::text_field(&self.value, "Key"))
    }
}

/// Consul's name of a type. An unknown one is named by its number, as in Consul.
pub(crate) fn type_name(kind: u8) -> Cow<'static, str> {
    match NAMES.iter().find(|(known, _)| *known == kind) {
        Some((_, name)) => Cow::Borrowed(name),
        None => Cow::Owned(format!("Unknown({kind})")),
    }
}

/// Reads all records of a state.
pub(crate) fn read_all(state: impl Read, each: &mut impl FnMut(Record)) -> Result<(), Error> {
    let mut state = Counted {
        inner: BufReader::new(state),
        read: 0,
    };
    let mut end = 0;
    read_value(&mut state).map_err(|error| damaged("the header", &error))?;
    loop {
        let mut kind = [0];
        if state.read(&mut kind)? == 0 {
            return Ok(());
        }
        let [kind] = kind;
        let value = read_value(&mut state).map_err(|error| {
            let what = format!("the record of type {} at byte {end}", type_name(kind));
            damaged(&what, &error)
        })?;
        let size = state.read - end;
        end = state.read;
        each(Record { kind, value, size });
    }
}

fn damaged(what: &str, error: &rmpv::decode::Error) -> Error {
    Error::Damaged(format!("{what} cannot be read: {error}"))
}

fn read_value(state: &mut impl Read) -> Result<Value, rmpv::decode::Error> {
    value::decode(&mut state.take(RECORD_BYTES_MAX))
}

/// Counts the bytes that are read.
struct Counted<R> {
    inner: R,
    read: usize,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.read += read;
        Ok(read)
    }
}
