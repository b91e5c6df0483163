//! Names of keys with a leading or a double slash.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use crate::Failure;
use agent_client::Client;
use agent_client::api::Param;
use agent_types::key::top_folder;

/// Removes a leading slash.
pub(super) fn strip_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// The name to send for an argument that is a key, or with `is_prefix` a prefix.
///
/// # Errors
/// See [`prefix`].
pub(crate) async fn key_or_prefix<'a>(
    client: &Client,
    typed: &'a str,
    is_prefix: bool,
    params: &[Param<'_>],
) -> Result<&'a str, Failure> {
    if is_prefix {
        prefix(client, typed, params).await
    } else {
        Ok(Folders::default().key(client, typed, params).await)
    }
}

/// Whether keys are stored in a folder with a leading slash, for the folders that have been listed.
#[derive(Default)]
pub(super) struct Folders<'a>(HashMap<&'a str, bool>);

impl<'a> Folders<'a> {
    /// The name to send for a key. A leading slash is dropped, unless keys of that folder are stored with one: the agent then
    /// decides which key is meant.
    pub(super) async fn key(
        &mut self,
        client: &Client,
        typed: &'a str,
        params: &[Param<'_>],
    ) -> &'a str {
        if !typed.starts_with('/') {
            return typed;
        }

        let folder = top_folder(typed).unwrap_or(typed);
        let is_stored = match self.0.entry(folder) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(slot) => *slot.insert(has_keys(client, folder, params).await),
        };
        if is_stored { typed } else { strip_slash(typed) }
    }
}

/// The prefix that an argument means. `/` alone means all keys.
///
/// # Errors
/// If keys are stored below the prefix with its leading slash. An export or a delete would cover only one of the two spellings.
pub(super) async fn prefix<'a>(
    client: &Client,
    typed: &'a str,
    params: &[Param<'_>],
) -> Result<&'a str, Failure> {
    let prefix = strip_slash(typed);
    if prefix == typed || prefix.is_empty() || prefix.starts_with('/') {
        return Ok(prefix);
    }

    if has_keys(client, typed, params).await {
        return Err(Failure::Message(format!(
            "Some keys are stored with the leading slash of {typed:?}: write {prefix:?} for the others, or \"/{typed}\" for those keys"
        )));
    }
    Ok(prefix)
}

/// Whether a stored key starts with exactly this prefix. If the read fails, the command's own request reports the cause.
async fn has_keys(client: &Client, prefix: &str, params: &[Param<'_>]) -> bool {
    let mut params = params.to_vec();
    params.push(("exact", None));
    let listed = client.kv_keys(prefix, "/", &params).await;
    listed.is_ok_and(|keys| keys.iter().any(|key| key.starts_with(prefix)))
}
