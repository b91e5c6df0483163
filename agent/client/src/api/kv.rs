//! The KV store, and transactions.

use bytes::Bytes;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::{Request, escape_path};
use crate::{Client, Error};

/// An entry of the KV store.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KvPair {
    /// Number of times the lock was acquired.
    pub lock_index: u64,
    /// Key.
    pub key: String,
    /// An opaque number that the client stores with the value.
    pub flags: u64,
    /// Value; empty when none was stored.
    #[serde(default, deserialize_with = "base64_or_null")]
    pub value: Bytes,
    /// Session that holds the lock.
    #[serde(default)]
    pub session: Option<String>,
    /// Index at which the entry was created.
    pub create_index: u64,
    /// Index at which the entry was last modified.
    pub modify_index: u64,
}

/// Options of a write to the KV store. The default writes unconditionally.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvPut {
    /// An opaque number to store with the value.
    pub flags: Option<u64>,
    /// Write only if the entry has this modify index. With 0, write only if the entry does not exist.
    pub cas: Option<u64>,
    /// Take the lock for this session.
    pub acquire: Option<String>,
    /// Release the lock of this session.
    pub release: Option<String>,
    /// Write in this datacenter instead of the agent's own.
    pub datacenter: Option<String>,
}

/// Reads an entry. The response is a list with one element, or 404 if the key does not exist.
pub fn get(key: &str) -> Request<Vec<KvPair>> {
    Request::get(path(key))
}

/// Lists the entries below `prefix`. The response is 404 if there are none.
pub fn list(prefix: &str) -> Request<Vec<KvPair>> {
    get(prefix).flag("recurse")
}

/// Lists the keys below `prefix`. The response is 404 if there are none.
pub fn keys(prefix: &str) -> Request<Vec<String>> {
    Request::get(path(prefix)).flag("keys")
}

/// Sets the value of a key.
pub fn set(key: &str, value: impl Into<Bytes>) -> Request<bool> {
    Request::put(path(key)).with_body(value)
}

/// Deletes an entry. The response is `false` if a check-and-set failed.
pub fn delete(key: &str) -> Request<bool> {
    Request::delete(path(key))
}

/// Applies a JSON array of KV and catalog operations atomically. The response is 409 if they were rolled back.
pub fn transaction(operations: impl Into<Bytes>) -> Request<Value> {
    Request::put("/v1/txn").with_body(operations)
}

impl Client {
    /// Reads one KV entry; `None` if it does not exist. `params` are query parameters as for [`query`](crate::query): `stale`,
    /// `consistent`, `dc`.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn kv_get(
        &self,
        key: &str,
        params: &[(&str, Option<&str>)],
    ) -> Result<Option<KvPair>, Error> {
        let request = get(key).params(params.iter().copied());
        Ok(self.send_kv_read(&request).await?.into_iter().next())
    }

    /// Lists the entries below `prefix`, sorted by key. The list is empty if there are none.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn kv_list(
        &self,
        prefix: &str,
        params: &[(&str, Option<&str>)],
    ) -> Result<Vec<KvPair>, Error> {
        let request = list(prefix).params(params.iter().copied());
        self.send_kv_read(&request).await
    }

    /// Lists the keys below `prefix`, each cut off at the first `separator` after the prefix. The list is empty if there are
    /// none.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn kv_keys(
        &self,
        prefix: &str,
        separator: &str,
        params: &[(&str, Option<&str>)],
    ) -> Result<Vec<String>, Error> {
        let request = keys(prefix)
            .param("separator", separator)
            .params(params.iter().copied());
        self.send_kv_read(&request).await
    }

    /// Writes an entry. Returns `false` if the check-and-set or lock condition in `put` failed.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn kv_put(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        put: &KvPut,
    ) -> Result<bool, Error> {
        let flags = put.flags.map(|n| n.to_string());
        let cas = put.cas.map(|n| n.to_string());
        let params = [
            ("flags", flags.as_deref()),
            ("cas", cas.as_deref()),
            ("acquire", put.acquire.as_deref()),
            ("release", put.release.as_deref()),
            ("dc", put.datacenter.as_deref()),
        ];
        let params = params.into_iter().filter(|(_, value)| value.is_some());
        self.send(&set(key, value).params(params)).await
    }

    /// Deletes an entry. With `cas`, returns `false` and deletes nothing if the entry has a different modify index.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn kv_delete(&self, key: &str, cas: Option<u64>) -> Result<bool, Error> {
        let request = match cas {
            Some(index) => delete(key).cas(index),
            None => delete(key),
        };
        self.send(&request).await
    }

    /// Deletes every entry below `prefix`.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn kv_delete_tree(&self, prefix: &str) -> Result<bool, Error> {
        self.send(&delete(prefix).flag("recurse")).await
    }

    /// Like [`Client::send`], but returns an empty list for a 404 with an empty body. Agents report a missing key that way.
    async fn send_kv_read<T: DeserializeOwned>(
        &self,
        request: &Request<Vec<T>>,
    ) -> Result<Vec<T>, Error> {
        let response = self.response_to(request).await?;
        if response.status == StatusCode::NOT_FOUND && response.body.is_empty() {
            return Ok(Vec::new());
        }

        self.decode(&request.path, &response.success()?)
    }
}

fn path(key: &str) -> String {
    format!("/v1/kv/{}", escape_path(key))
}

fn base64_or_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    use base64::Engine as _;
    let Some(text) = Option::<String>::deserialize(deserializer)? else {
        return Ok(Bytes::new());
    };
    base64::engine::general_purpose::STANDARD
        .decode(text)
        .map(Bytes::from)
        .map_err(serde::de::Error::custom)
}
