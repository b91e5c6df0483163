//! An entry of the KV store, in as little memory as possible.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use triomphe::ThinArc;
use uuid::Uuid;

use super::tree::{Item, count_visit};

/// Maximum length in bytes of a value that is stored inline in the entry's row. A longer value keeps its own allocation, so it is
/// not copied.
const SHORT_VALUE_MAX: usize = 1024;

/// An entry of the KV store, as `/v1/kv` shows it. Clones share its memory.
///
/// In JSON the value is base64, or `null` when empty, and `Session` is present only while the key is locked. In binary
/// formats the value is bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct KvEntry {
    pub(super) row: Row,
    extra: Option<Arc<Extra>>,
}

/// The metadata of an entry: everything except its key and value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KvMeta {
    /// Number of times the lock was acquired.
    pub lock_index: u64,
    /// Opaque flags that the client sets.
    pub flags: u64,
    /// The session that holds the lock.
    pub session: Option<Uuid>,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

/// The fields that every entry has, in one allocation: indexes, key and a short value.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::store) struct Row(ThinArc<Head, u8>);

#[derive(PartialEq, Eq)]
struct Head {
    create_index: u64,
    modify_index: u64,
    /// Length of the key in bytes. The value follows it.
    key_len: usize,
}

/// The fields that most entries do not need.
#[derive(Default, PartialEq, Eq)]
struct Extra {
    lock_index: u64,
    flags: u64,
    session: Option<Uuid>,
    long_value: Option<Bytes>,
}

impl KvEntry {
    /// Creates an entry. It shares the bytes of a long value, and copies a short one.
    pub fn new(key: &str, value: &Bytes, meta: KvMeta) -> Self {
        if value.len() > SHORT_VALUE_MAX {
            Self::with_parts(key, &[], Some(value.clone()), meta)
        } else {
            Self::with_parts(key, value, None, meta)
        }
    }

    fn with_parts(key: &str, short_value: &[u8], long_value: Option<Bytes>, meta: KvMeta) -> Self {
        let extra = Extra {
            lock_index: meta.lock_index,
            flags: meta.flags,
            session: meta.session,
            long_value,
        };
        Self {
            row: Row::new(key, short_value, meta),
            extra: (extra != Extra::default()).then(|| Arc::new(extra)),
        }
    }

    /// Returns a copy with different metadata.
    #[must_use]
    pub fn with_meta(&self, meta: KvMeta) -> Self {
        Self::new(self.key(), &self.value_bytes(), meta)
    }

    /// The key. Every call checks again that it is UTF-8.
    pub fn key(&self) -> &str {
        self.row.key()
    }

    /// The value.
    pub fn value(&self) -> &[u8] {
        match self.long_value() {
            Some(value) => value,
            None => self.row.short_value(),
        }
    }

    /// The value as owned bytes. Only a short value is copied.
    pub fn value_bytes(&self) -> Bytes {
        match self.long_value() {
            Some(value) => value.clone(),
            None => Bytes::copy_from_slice(self.row.short_value()),
        }
    }

    /// Flags, lock and indexes.
    pub fn meta(&self) -> KvMeta {
        let Head {
            create_index,
            modify_index,
            ..
        } = *self.row.head();
        let extra = self.extra.as_deref();
        KvMeta {
            lock_index: extra.map_or(0, |extra| extra.lock_index),
            flags: extra.map_or(0, |extra| extra.flags),
            session: extra.and_then(|extra| extra.session),
            create_index,
            modify_index,
        }
    }

    /// Length of key and value in bytes.
    pub(in crate::store) fn content_len(&self) -> usize {
        self.row.key_bytes().len() + self.value().len()
    }

    fn long_value(&self) -> Option<&Bytes> {
        self.extra.as_deref()?.long_value.as_ref()
    }
}

impl Row {
    fn new(key: &str, short_value: &[u8], meta: KvMeta) -> Self {
        let head = Head {
            create_index: meta.create_index,
            modify_index: meta.modify_index,
            key_len: key.len(),
        };
        // Allocate the row with zeros and then fill it in. A row can only be built from one slice, and concatenating key and
        // value first would need another allocation.
        let zeros = std::iter::repeat_n(0_u8, key.len() + short_value.len());
        let mut row = ThinArc::from_header_and_iter(head, zeros);
        row.with_arc_mut(|shared| {
            let content = triomphe::Arc::get_mut(shared).expect("the new row is not shared yet");
            let (key_bytes, value_bytes) = content.slice_mut().split_at_mut(key.len());
            key_bytes.copy_from_slice(key.as_bytes());
            value_bytes.copy_from_slice(short_value);
        });
        Self(row)
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }

    pub(in crate::store) fn key(&self) -> &str {
        std::str::from_utf8(self.key_bytes()).expect("the key was copied from a str")
    }

    fn key_bytes(&self) -> &[u8] {
        &self.0.slice[..self.head().key_len]
    }

    fn short_value(&self) -> &[u8] {
        &self.0.slice[self.head().key_len..]
    }
}

impl Item for KvEntry {
    fn key_bytes(&self) -> &[u8] {
        count_visit();
        self.row.key_bytes()
    }

    fn index(&self) -> u64 {
        count_visit();
        self.row.head().modify_index
    }
}

impl Serialize for KvEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let meta = self.meta();
        let has_session = meta.session.is_some() || !serializer.is_human_readable();
        let fields = 6 + usize::from(has_session);
        let mut entry = serializer.serialize_struct("KvEntry", fields)?;
        entry.serialize_field("LockIndex", &meta.lock_index)?;
        entry.serialize_field("Key", self.key())?;
        entry.serialize_field("Flags", &meta.flags)?;
        entry.serialize_field("Value", &Value(self.value()))?;
        if has_session {
            entry.serialize_field("Session", &meta.session)?;
        }
        entry.serialize_field("CreateIndex", &meta.create_index)?;
        entry.serialize_field("ModifyIndex", &meta.modify_index)?;
        entry.end()
    }
}

/// Serialises as bytes, or in JSON as base64 without an intermediate string.
struct Value<'a>(&'a [u8]);

impl Serialize for Value<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            serializer.serialize_bytes(self.0)
        } else if self.0.is_empty() {
            serializer.serialize_none()
        } else {
            serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
        }
    }
}

impl<'de> Deserialize<'de> for KvEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Fields::deserialize(deserializer)?;
        let meta = KvMeta {
            lock_index: fields.lock_index,
            flags: fields.flags,
            session: fields.session,
            create_index: fields.create_index,
            modify_index: fields.modify_index,
        };
        Ok(if fields.value.len() > SHORT_VALUE_MAX {
            let value = fields.value.into_owned().into();
            Self::with_parts(&fields.key, &[], Some(value), meta)
        } else {
            Self::with_parts(&fields.key, &fields.value, None, meta)
        })
    }
}

/// The fields of an entry in the order of the stored formats.
#[derive(Deserialize)]
#[serde(rename = "KvEntry", rename_all = "PascalCase")]
struct Fields<'a> {
    lock_index: u64,
    #[serde(borrow)]
    key: Cow<'a, str>,
    flags: u64,
    #[serde(borrow, deserialize_with = "read_value")]
    value: Cow<'a, [u8]>,
    #[serde(default)]
    session: Option<Uuid>,
    create_index: u64,
    modify_index: u64,
}

fn read_value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cow<'de, [u8]>, D::Error> {
    use base64::Engine as _;
    /// Borrows the bytes from the input instead of copying them.
    #[derive(Deserialize)]
    struct Borrowed<'a>(#[serde(borrow)] Cow<'a, [u8]>);
    if !deserializer.is_human_readable() {
        return Borrowed::deserialize(deserializer).map(|value| value.0);
    }
    let text: Option<String> = Option::deserialize(deserializer)?;
    STANDARD
        .decode(text.unwrap_or_default())
        .map(Cow::Owned)
        .map_err(serde::de::Error::custom)
}

impl fmt::Debug for KvEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit the value, which may be secret or large.
        f.debug_struct("KvEntry")
            .field("key", &self.key())
            .field("value_bytes", &self.value().len())
            .field("meta", &self.meta())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_does_not_change() {
        let meta = KvMeta {
            lock_index: 1,
            flags: 300,
            session: Some(Uuid::from_u128(7)),
            create_index: 2,
            modify_index: 130,
        };
        let entry = KvEntry::new("ä", &"hi".into(), meta);
        let mut wanted = vec![1, 2, 0xc3, 0xa4, 0xac, 2, 2, b'h', b'i', 1, 16];
        wanted.extend(Uuid::from_u128(7).as_bytes());
        wanted.extend([2, 0x82, 1]);
        assert_eq!(postcard::to_vec(&entry).unwrap(), wanted);

        let empty = KvEntry::new("", &Bytes::new(), KvMeta::default());
        assert_eq!(postcard::to_vec(&empty).unwrap(), vec![0_u8; 7]);
    }

    #[test]
    fn short_and_long_values_round_trip() {
        for len in [0, 1, SHORT_VALUE_MAX, SHORT_VALUE_MAX + 1] {
            let value = Bytes::from(vec![b'x'; len]);
            let entry = KvEntry::new("key", &value, KvMeta::default());
            assert_eq!((entry.key(), entry.value()), ("key", &value[..]));
            assert_eq!(entry.value_bytes(), value);
            let binary = postcard::to_vec(&entry).unwrap();
            assert_eq!(postcard::from_bytes::<KvEntry>(&binary).unwrap(), entry);
            let json = serde_json::to_string(&entry).unwrap();
            assert_eq!(serde_json::from_str::<KvEntry>(&json).unwrap(), entry);
        }
    }

    #[test]
    fn long_values_are_stored_without_copying() {
        let value = Bytes::from(vec![b'x'; SHORT_VALUE_MAX + 1]);
        let entry = KvEntry::new("key", &value, KvMeta::default());
        assert_eq!(entry.value_bytes().as_ptr(), value.as_ptr());
    }
}
