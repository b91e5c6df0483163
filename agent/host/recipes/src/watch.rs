//! Follows the changes of watched data with blocking queries.

use serde_json::Value;

use agent_client::{Client, KvChanges, KvPosition};
use agent_config::watch::{RETRY, RETRY_MAX, Seen, Watched};
use agent_env::{Backoff, OsRandom};

/// Reads the watched data, and remembers what it has last returned.
pub struct Reader(Mode);

enum Mode {
    Whole {
        watched: Watched,
        seen: Seen,
        last: Option<Value>,
    },
    Changes {
        prefix: String,
        position: KvPosition,
    },
}

impl Reader {
    /// Returns all watched data at each change.
    pub fn whole(watched: Watched) -> Self {
        Self(Mode::Whole {
            watched,
            seen: Seen::default(),
            last: None,
        })
    }

    /// Returns only the changed and deleted keys below a prefix.
    pub fn changes(prefix: String) -> Self {
        Self(Mode::Changes {
            prefix,
            position: KvPosition::default(),
        })
    }

    /// Waits for the next change, and returns the data with its index. Reports each failure, and retries.
    pub async fn wait_for_change(
        &mut self,
        client: &Client,
        params: &[(&str, Option<&str>)],
        mut report: impl FnMut(agent_client::Error),
    ) -> (Value, u64) {
        let mut backoff = Backoff::new(RETRY, RETRY_MAX);
        loop {
            match self.read(client, params).await {
                Ok(Some(change)) => return change,
                Ok(None) => backoff.reset(),
                Err(error) => {
                    report(error);
                    self.forget_index();
                    tokio::time::sleep(backoff.next_pause(&OsRandom)).await;
                }
            }
        }
    }

    /// Runs one blocking query. Returns `None` if nothing has changed.
    pub async fn read(
        &mut self,
        client: &Client,
        params: &[(&str, Option<&str>)],
    ) -> Result<Option<(Value, u64)>, agent_client::Error> {
        match &mut self.0 {
            Mode::Whole {
                watched,
                seen,
                last,
            } => {
                let (value, next) = watched.look(client, params.to_vec(), seen).await?;
                let index = next.index;
                // An index that goes backwards belongs to a different state, such as a restored snapshot: start over.
                *seen = if watched.has_restarted(seen, &next) {
                    Seen::default()
                } else {
                    next
                };

                if last.as_ref() == Some(&value) {
                    return Ok(None);
                }
                *last = Some(value.clone());
                Ok(Some((value, index)))
            }
            Mode::Changes { prefix, position } => {
                let changes: KvChanges<Value> = client.kv_changes(prefix, position, params).await?;
                if !changes.whole && changes.entries.is_empty() && changes.deleted.is_empty() {
                    return Ok(None);
                }
                Ok(Some((serde_json::json!(changes), position.index)))
            }
        }
    }

    /// Resets the index after an error, because the next response may come from a new cluster with lower indexes.
    fn forget_index(&mut self) {
        match &mut self.0 {
            Mode::Whole { watched, seen, .. } => watched.reset(seen),
            Mode::Changes { position, .. } => position.index = 0,
        }
    }
}
