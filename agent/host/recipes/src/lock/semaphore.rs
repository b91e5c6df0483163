//! A semaphore that uses the protocol of Consul's client, so that the two interoperate.
//!
//! Each contender locks its own key under the prefix with its session; that key is deleted with the session. The key `.lock`
//! lists the holders and is changed with check-and-set. A listed holder whose contender key is gone no longer occupies a slot.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{AcquireError, MONITOR_PAUSE, WAIT, until};
use agent_client::{Client, Error, KvPair, KvPut, api};

/// The `Flags` value of semaphore keys, which must match Consul's client.
pub(super) const FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;

/// Name of the key that contains the holders.
const KEY: &str = ".lock";

/// A semaphore, and the session that holds or waits for one of its slots.
pub(super) struct Semaphore {
    pub(super) client: Client,
    pub(super) prefix: String,
    pub(super) session: String,
    pub(super) limit: usize,
}

/// The value of the key that contains the holders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Holders {
    limit: usize,
    holders: BTreeMap<String, bool>,
}

impl Semaphore {
    fn key(&self) -> String {
        format!("{}/{KEY}", self.prefix)
    }

    fn contender(&self) -> String {
        format!("{}/{}", self.prefix, self.session)
    }

    /// Waits until the session holds a slot.
    pub(super) async fn acquire(&self, deadline: Option<Instant>) -> Result<(), AcquireError> {
        let put = KvPut {
            flags: Some(FLAGS),
            acquire: Some(self.session.clone()),
            ..KvPut::default()
        };
        if !self
            .client
            .kv_put(&self.contender(), Vec::new(), &put)
            .await?
        {
            return Err(AcquireError::Contender(self.contender()));
        }
        let mut index = 0;
        loop {
            // The first query does not block, so the deadline does not apply to it.
            let query_deadline = if index > 0 { deadline } else { None };
            let (pairs, next) = until(query_deadline, self.fetch(index)).await??;
            index = next;
            // Fail if this session's contender key is gone, because other contenders would then not count the session as a
            // holder.
            if !is_contender(&pairs, &self.session) {
                return Err(AcquireError::SessionEnded);
            }
            let (mut holders, modified) = self.holders(&pairs)?;
            if holders.limit != self.limit {
                return Err(AcquireError::Limit {
                    lock: holders.limit,
                    local: self.limit,
                });
            }
            if holders.holders.len() >= self.limit {
                // The next query blocks until a key changes.
                continue;
            }
            holders.holders.insert(self.session.clone(), true);
            if self.write(&holders, modified).await? {
                return Ok(());
            }
            index = 0;
        }
    }

    /// Waits until the session has lost its slot, and returns the reason.
    pub(super) async fn lost(&self, retries: u32) -> String {
        let mut index = 0;
        let mut failures = 0;
        loop {
            let fetched = self.fetch(index).await.map_err(AcquireError::from);
            let holders = fetched.and_then(|(pairs, next)| Ok((self.holders(&pairs)?.0, next)));
            match holders {
                Ok((holders, next)) if holders.holders.contains_key(&self.session) => {
                    (index, failures) = (next, 0);
                }
                Ok(_) => return "the session no longer holds a slot".to_owned(),
                Err(error) if failures >= retries => return error.to_string(),
                Err(_) => {
                    failures += 1;
                    sleep(MONITOR_PAUSE).await;
                }
            }
        }
    }

    /// Runs a blocking query for all keys under the prefix. Returns the entries and the response's index.
    async fn fetch(&self, index: u64) -> Result<(Vec<KvPair>, u64), Error> {
        let mut request = api::kv::list(&format!("{}/", self.prefix)).consistent();
        if index > 0 {
            request = request.blocking(index, WAIT);
        }
        crate::kv::read_with_index(&self.client, &request).await
    }

    /// The holders with a live session, and the ModifyIndex for a check-and-set.
    fn holders(&self, pairs: &[KvPair]) -> Result<(Holders, u64), AcquireError> {
        let key = self.key();
        let Some(pair) = pairs.iter().find(|pair| pair.key == key) else {
            let holders = Holders {
                limit: self.limit,
                holders: BTreeMap::new(),
            };
            return Ok((holders, 0));
        };
        if pair.flags != FLAGS {
            return Err(AcquireError::Foreign(key));
        }
        let mut holders: Holders =
            serde_json::from_slice(&pair.value).map_err(|_| AcquireError::Foreign(key))?;
        holders
            .holders
            .retain(|session, _| is_contender(pairs, session));
        Ok((holders, pair.modify_index))
    }

    async fn write(&self, holders: &Holders, modified: u64) -> Result<bool, Error> {
        let put = KvPut {
            flags: Some(FLAGS),
            cas: Some(modified),
            ..KvPut::default()
        };
        let value = serde_json::to_vec(holders).unwrap_or_default();
        self.client.kv_put(&self.key(), value, &put).await
    }

    /// Releases the slot and destroys the session. Errors are ignored, because the slot is released with the session.
    pub(super) async fn release(&self) {
        while let Ok((pairs, _)) = self.fetch(0).await {
            let Ok((mut holders, modified)) = self.holders(&pairs) else {
                break;
            };
            if holders.holders.remove(&self.session).is_none() {
                break;
            }
            match self.write(&holders, modified).await {
                Ok(true) | Err(_) => break,
                Ok(false) => {}
            }
        }
        let _ = self.client.kv_delete(&self.contender(), None).await;
        // The last holder deletes the semaphore.
        if let Ok((pairs, _)) = self.fetch(0).await
            && let Ok((holders, modified)) = self.holders(&pairs)
            && holders.holders.is_empty()
            && modified > 0
        {
            let _ = self.client.kv_delete(&self.key(), Some(modified)).await;
        }
        let destroy = api::session::destroy(&self.session);
        let _ = self.client.execute(&destroy).await;
    }
}

fn is_contender(pairs: &[KvPair], session: &str) -> bool {
    pairs
        .iter()
        .any(|pair| pair.session.as_deref() == Some(session))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn pair(key: &str, value: &str, session: Option<&str>) -> KvPair {
        KvPair {
            lock_index: 0,
            key: key.into(),
            flags: FLAGS,
            value: Bytes::copy_from_slice(value.as_bytes()),
            session: session.map(str::to_owned),
            create_index: 1,
            modify_index: 7,
        }
    }

    fn semaphore() -> Semaphore {
        Semaphore {
            client: Client::new("127.0.0.1:1").unwrap(),
            prefix: "p".into(),
            session: "me".into(),
            limit: 2,
        }
    }

    #[test]
    fn holders_without_a_session_do_not_occupy_a_slot() {
        let value = r#"{"Limit":2,"Holders":{"a":true,"b":true}}"#;
        let pairs = [pair("p/.lock", value, None), pair("p/a", "", Some("a"))];
        let (holders, index) = semaphore().holders(&pairs).unwrap();
        assert_eq!(holders.holders.into_keys().collect::<Vec<_>>(), ["a"]);
        assert_eq!(index, 7);
        let (holders, index) = semaphore().holders(&[]).unwrap();
        assert_eq!((holders.holders.len(), index), (0, 0));
    }

    #[test]
    fn a_key_that_is_not_a_semaphore_is_refused() {
        let mut foreign = pair("p/.lock", "{}", None);
        foreign.flags = 0;
        for pair in [foreign, pair("p/.lock", "no json", None)] {
            let refused = semaphore().holders(&[pair]);
            assert!(matches!(refused, Err(AcquireError::Foreign(_))));
        }
    }

    #[tokio::test]
    async fn a_contender_whose_session_has_ended_takes_no_slot() {
        let server =
            agent_testing::ScriptedServer::start(&[(200, "true"), (404, ""), (200, "true")]).await;
        let client = Client::new(&server.address).unwrap();
        let acquired = Semaphore {
            client,
            ..semaphore()
        }
        .acquire(None)
        .await;
        assert!(matches!(acquired, Err(AcquireError::SessionEnded)));
    }
}
