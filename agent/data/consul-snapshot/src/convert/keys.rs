//! Keys, and the sessions that lock them.

use bytes::Bytes;
use rmpv::Value;
use serde_json::Value as Json;
use uuid::Uuid;

use super::fields::{remove, row};
use super::{Refused, UNREADABLE};
use crate::value::into_bytes;
use agent_state::{KvEntry, KvMeta, Session};

/// Converts an entry of the KV store. Its value may be arbitrary bytes.
pub(super) fn entry(value: Value) -> Result<KvEntry, Refused> {
    let Value::Map(fields) = value else {
        return Err(Refused(UNREADABLE, String::new()));
    };
    let mut key = String::new();
    let mut content = Bytes::new();
    let mut meta = KvMeta::default();
    for (name, value) in fields {
        let number = value.as_u64().unwrap_or_default();
        match name.as_str().unwrap_or_default() {
            "Key" => key = text(value)?,
            "Value" => content = into_bytes(value).unwrap_or_default().into(),
            "Session" => meta.session = value.as_str().and_then(|id| Uuid::try_parse(id).ok()),
            "Flags" => meta.flags = number,
            "LockIndex" => meta.lock_index = number,
            "CreateIndex" => meta.create_index = number,
            "ModifyIndex" => meta.modify_index = number,
            _ => {}
        }
    }
    Ok(KvEntry::new(&key, &content, meta))
}

fn text(key: Value) -> Result<String, Refused> {
    let bytes = into_bytes(key).unwrap_or_default();
    String::from_utf8(bytes).map_err(|error| {
        let key = String::from_utf8_lossy(error.as_bytes()).into_owned();
        Refused("its key is not UTF-8", key)
    })
}

/// Converts a session.
pub(super) fn session(mut fields: Json) -> Result<Session, Refused> {
    // Older clients send `Checks`, which count in addition to `NodeChecks`.
    let checks: Option<Vec<String>> = serde_json::from_value(remove(&mut fields, "Checks"))?;
    let mut session = row(&Session::plain(Uuid::nil(), ""), fields)?;
    for id in checks.unwrap_or_default() {
        if !session.node_checks.contains(&id) {
            session.node_checks.push(id);
        }
    }
    Ok(session)
}
