//! Changes to keys and config entries that restore an earlier state, and how they are written with check-and-set.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::kv::exact;
use agent_client::{Client, Error, api};
use agent_state::KvEntry;

/// Maximum number of concurrent writes.
const WRITES_MAX: usize = 16;

/// Maximum number of keys in a transaction, and maximum size of a key with its value. Together they keep a transaction below
/// `txn_max_req_len`.
const BATCH_KEYS_MAX: usize = 128;
const BATCHED_KEY_BYTES_MAX: usize = 2048;

/// Number of keys between two reports of progress.
const PROGRESS_KEYS: usize = 10_000;

/// Two versions of a row (a key or a config entry). `None` means that the row does not exist in that version.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Difference {
    /// The key, or `KIND/NAME`.
    pub name: String,
    /// The version to replace.
    pub before: Option<Version>,
    /// The version to write.
    pub after: Option<Version>,
}

/// A key, or a config entry.
#[derive(PartialEq, Deserialize)]
#[serde(untagged)]
pub enum Version {
    /// A key with its value.
    Key(KvEntry),
    /// The fields of a config entry.
    Entry(Map<String, Value>),
}

/// Some changes were refused, or their rows were modified concurrently.
#[derive(Debug, thiserror::Error)]
#[error(
    "{failed} of {count} changes were not written, such as {name}: {why}. Run the command again to see what is left"
)]
pub struct NotWritten {
    failed: usize,
    count: usize,
    /// The first row that was not written, and the reason.
    name: String,
    why: String,
}

impl Version {
    /// The content as text, without indexes.
    pub fn text(&self) -> String {
        match self {
            Self::Key(entry) => {
                let text = std::str::from_utf8(entry.value()).map(str::to_owned);
                let text = text
                    .unwrap_or_else(|_| format!("(binary value of {} bytes)", entry.value().len()));
                match entry.meta().flags {
                    0 => text,
                    flags => format!("(flags {flags})\n{text}"),
                }
            }
            Self::Entry(fields) => {
                let mut fields = fields.clone();
                fields.retain(|name, _| !["CreateIndex", "ModifyIndex"].contains(&name.as_str()));
                format!("{:#}", Value::Object(fields))
            }
        }
    }
}

impl Difference {
    /// The modify index of the version to replace; 0 if the row does not exist.
    pub fn cas(&self) -> u64 {
        match &self.before {
            None => 0,
            Some(Version::Key(entry)) => entry.meta().modify_index,
            Some(Version::Entry(fields)) => fields
                .get("ModifyIndex")
                .and_then(Value::as_u64)
                .unwrap_or(0),
        }
    }

    /// The transaction operation for this change; `None` for a config entry or a large key.
    fn operation(&self) -> Option<Value> {
        let (verb, value, flags) = match (&self.before, &self.after) {
            (_, Some(Version::Key(entry))) => ("cas", entry.value(), entry.meta().flags),
            (Some(Version::Key(_)), None) => ("delete-cas", &[][..], 0),
            _ => return None,
        };
        (self.name.len() + value.len() <= BATCHED_KEY_BYTES_MAX).then(|| {
            json!({"KV": {"Verb": verb, "Key": self.name, "Value": STANDARD.encode(value), "Flags": flags, "Index": self.cas()}})
        })
    }

    /// Writes the change with check-and-set. Returns false if the row no longer matches `before`.
    async fn write(&self, client: &Client) -> Result<bool, Error> {
        let cas = self.cas();
        match (&self.before, &self.after) {
            (_, Some(Version::Key(entry))) => {
                let request = api::kv::set(&self.name, entry.value().to_vec())
                    .param("flags", &entry.meta().flags.to_string());
                client.send(&exact(request.cas(cas), &self.name)).await
            }
            (_, Some(entry)) => {
                let request = api::config_entry::write(entry.text()).cas(cas);
                client.send(&request).await
            }
            (Some(Version::Entry(fields)), None) => {
                let field =
                    |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or_default();
                // Use the name stored in the entry. The history has only the lowercased name, but ACLs are checked against the
                // original spelling.
                let request = match field("Name") {
                    "" => api::config_entry::delete_by_key(&self.name),
                    name => api::config_entry::delete(field("Kind"), name),
                };
                client.send(&request.cas(cas)).await
            }
            (_, None) => {
                let request = api::kv::delete(&self.name).cas(cas);
                client.send(&exact(request, &self.name)).await
            }
        }
    }
}

/// Writes each difference with check-and-set. A config entry may be accepted only after another one has been written, so failed
/// writes are retried as long as each round makes progress.
///
/// During a long round, `progress` gets the number of written changes, and the number of changes in that round.
pub async fn write(
    client: &Client,
    differences: &[Difference],
    mut progress: impl FnMut(usize, usize),
) -> Result<(), NotWritten> {
    let count = differences.len();
    let mut left: Vec<_> = differences.iter().collect();
    loop {
        let attempted = left.len();
        let mut failed = Vec::new();
        let mut sent = 0;
        for part in left.chunks(PROGRESS_KEYS) {
            for batch in part.chunks(BATCH_KEYS_MAX) {
                failed.extend(write_batch(client, batch).await);
            }
            sent += part.len();
            if sent < attempted {
                progress(sent - failed.len(), attempted);
            }
        }
        let Some((result, first)) = failed.first() else {
            return Ok(());
        };
        if failed.len() == attempted {
            let why = result.as_ref().map_or_else(Error::to_string, |_| {
                match first.before {
                    Some(Version::Entry(_)) => "it was modified concurrently, or this is not the primary datacenter (select it with -datacenter)",
                    _ => "it was modified concurrently",
                }.to_owned()
            });
            return Err(NotWritten {
                failed: failed.len(),
                count,
                name: first.name.clone(),
                why,
            });
        }
        left = failed
            .into_iter()
            .map(|(_, difference)| difference)
            .collect();
    }
}

/// Writes a batch in one transaction, falling back to individual writes. Returns the failures.
async fn write_batch<'a>(
    client: &Client,
    batch: &[&'a Difference],
) -> Vec<(Result<bool, Error>, &'a Difference)> {
    let operations: Option<Value> = batch
        .iter()
        .map(|difference| difference.operation())
        .collect();
    if let Some(operations) = operations
        && client
            .execute(&api::kv::transaction(operations.to_string()).flag("exact"))
            .await
            .is_ok()
    {
        return Vec::new();
    }
    let writes = futures::stream::iter(batch)
        .map(|difference| async move { (difference.write(client).await, *difference) });
    let mut results: Vec<_> = writes.buffer_unordered(WRITES_MAX).collect().await;
    results.retain(|(result, _)| !matches!(result, Ok(true)));
    results
}
