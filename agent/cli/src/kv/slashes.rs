//! Names of keys with a leading or a double slash.

use crate::Failure;
use crate::api::ServerFlags;
use agent_client::Client;
use agent_client::api::Request;
use agent_types::key::has_extra_slashes;

/// Removes a leading slash.
pub(super) fn strip_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// Makes a request take the name of a stored key as it is.
pub(crate) fn exact<T>(request: Request<T>, key: &str) -> Request<T> {
    if has_extra_slashes(key) {
        request.flag("exact")
    } else {
        request
    }
}

/// The key that an argument means: as in the API, a leading slash is dropped unless the key is stored with it.
pub(super) async fn key<'a>(client: &Client, typed: &'a str, server: &ServerFlags) -> &'a str {
    if !typed.starts_with('/') {
        return typed;
    }
    // If this read fails, the command's own request reports the cause.
    match client.kv_get(typed, &server.params()).await {
        Ok(Some(pair)) if pair.key == typed => typed,
        _ => strip_slash(typed),
    }
}

/// The prefix that an argument means. `/` alone means all keys.
///
/// # Errors
/// If keys are stored below the prefix with its leading slash. An export or a delete would cover only one of the two spellings.
pub(super) async fn prefix<'a>(
    client: &Client,
    typed: &'a str,
    server: &ServerFlags,
) -> Result<&'a str, Failure> {
    let prefix = strip_slash(typed);
    if prefix == typed || prefix.is_empty() || prefix.starts_with('/') {
        return Ok(prefix);
    }

    let listed = client.kv_keys(typed, "/", &server.params()).await;
    if listed.is_ok_and(|keys| keys.iter().any(|key| key.starts_with(typed))) {
        return Err(Failure::Message(format!(
            "Some keys are stored with the leading slash of {typed:?}: write \"/{typed}\" for those keys, or {prefix:?} for the others"
        )));
    }
    Ok(prefix)
}
