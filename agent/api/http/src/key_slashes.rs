//! Finds the key that a name with extra slashes means, in the same way for reads, writes, transactions and the history.
//!
//! A key that is stored under the very name always wins. Otherwise leading slashes are dropped. A `//` is part of the name, but
//! a read of a missing `a//b` returns `a/b`, because Consul redirects such a read. A write that would hide or miss the keys which
//! those readers get is refused.

use std::borrow::Cow;
use std::pin::pin;

use futures::future::{Either, select};
use hyper::StatusCode;

use crate::Context;
use crate::blocking::{read, read_now};
use crate::error::Error;
use crate::request::Params;
use crate::server::restrictions::check_path;
use agent_state::queries::{self, TypedQuery};
use agent_state::{KvForm, KvPage, KvPageQuery, KvStart};
use agent_types::key::{has_extra_slashes, top_folder, without_extra_slashes};

/// What a request does with a name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Read(Extent),
    Write,
    Delete(Extent),
}

/// Whether a name is that of one key, or a prefix.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Key,
    Prefix,
}

impl Action {
    fn extent(self) -> Extent {
        match self {
            Self::Read(extent) | Self::Delete(extent) => extent,
            Self::Write => Extent::Key,
        }
    }
}

impl Extent {
    pub(super) fn prefix_if(is_prefix: bool) -> Self {
        if is_prefix { Self::Prefix } else { Self::Key }
    }
}

/// The cheapest query that tells whether any key has a prefix.
fn first_key(prefix: &str) -> TypedQuery<Box<KvPage>> {
    queries::kv_page(KvPageQuery {
        prefix: prefix.to_owned(),
        form: KvForm::Keys {
            separator: "/".to_owned(),
        },
        start: KvStart::After(String::new()),
        page_size: 1,
    })
}

/// Whether the meaning of a name depends on the stored keys. `?exact` takes every name as it is.
pub(super) fn needs_lookup(name: &str, params: &Params) -> bool {
    has_extra_slashes(name) && !params.is_set("exact")
}

/// Returns the key or prefix that `name` means.
///
/// # Errors
/// 400 for an ambiguous write, 403 if `block_endpoints` has the key, and the errors of a read.
pub(super) async fn resolve(
    context: &Context,
    params: &Params,
    name: String,
    action: Action,
) -> Result<String, Error> {
    if !needs_lookup(&name, params) {
        return Ok(name);
    }
    // Boxed: 536 bytes, which would make every KV request larger by about 170.
    Box::pin(look_up(context, params, name, action)).await
}

async fn look_up(
    context: &Context,
    params: &Params,
    name: String,
    action: Action,
) -> Result<String, Error> {
    // A write must not choose its key by a stale read.
    let leader = Params::default();
    let params = match action {
        Action::Read(_) => params,
        Action::Write | Action::Delete(_) => &leader,
    };
    let keys = StoredKeys { context, params };
    let key = if keys.keeps_leading_slash(&name, action.extent()).await? {
        name
    } else {
        keys.resolve_inner(&name, action).await?
    };
    if action == Action::Delete(Extent::Prefix) && has_extra_slashes(&key) {
        keys.check_one_spelling(&key).await?;
    }
    check_path(context.settings(), &format!("/v1/kv/{key}"))?;
    Ok(key)
}

/// Like [`resolve`] for a read, and also returns the parameters for that read. A blocking query for a missing `a//b` first waits
/// until that key or `a/b` is created.
pub(super) async fn resolve_blocking<'p>(
    context: &Context,
    params: &'p Params,
    name: &str,
    extent: Extent,
) -> Result<(String, Cow<'p, Params>), Error> {
    let action = Action::Read(extent);
    let key = resolve(context, params, name.to_owned(), action).await?;
    let may_wait = needs_lookup(name, params) && params.has("index") && has_extra_slashes(&key);
    let keys = StoredKeys { context, params };
    // Boxed: 1,360 bytes.
    if !may_wait || !Box::pin(keys.wait_if_missing(&key, extent)).await? {
        return Ok((key, Cow::Borrowed(params)));
    }

    let key = resolve(context, params, name.to_owned(), action).await?;
    let mut params = params.clone();
    params.set("index", "0");
    Ok((key, Cow::Owned(params)))
}

/// The keys that the token of a request can see.
struct StoredKeys<'a> {
    context: &'a Context,
    params: &'a Params,
}

impl StoredKeys<'_> {
    /// Whether `name` is stored with its leading slash. A new key follows the other keys of its top folder, so that a program
    /// finds all its keys in one listing.
    async fn keeps_leading_slash(&self, name: &str, extent: Extent) -> Result<bool, Error> {
        if !name.starts_with('/') {
            return Ok(false);
        }
        if self.has(name, extent).await? {
            return Ok(true);
        }
        let (Extent::Key, Some(folder)) = (extent, top_folder(name)) else {
            return Ok(false);
        };
        Ok(self.has(folder, Extent::Prefix).await?
            && !self.has(&without_extra_slashes(name), extent).await?)
    }

    /// Drops the leading slashes of `name`, and decides what a `//` in the rest means.
    async fn resolve_inner(&self, name: &str, action: Action) -> Result<String, Error> {
        let key = name.trim_start_matches('/');
        if key.is_empty() && action == Action::Delete(Extent::Prefix) {
            // An empty variable in a script must not delete everything.
            return Err(Error::bad_request(format!(
                "No key starts with {name:?}: to delete all keys, leave the prefix empty"
            )));
        }
        let Some(at) = key.find("//") else {
            return Ok(key.to_owned());
        };
        if self.has(key, action.extent()).await? {
            return Ok(key.to_owned());
        }

        let plain = without_extra_slashes(key);
        let is_plain_stored = self.has(&plain, action.extent()).await?;
        let is_ambiguous = match action {
            Action::Read(_) if is_plain_stored => return Ok(plain.into_owned()),
            Action::Read(_) => false,
            Action::Delete(_) => is_plain_stored,
            // The first key below `app//` would hide the keys of `app/` from those who list `app//`.
            Action::Write => {
                is_plain_stored
                    || (!self.has(&key[..at + 2], Extent::Prefix).await?
                        && self.has(&key[..=at], Extent::Prefix).await?)
            }
        };
        if is_ambiguous {
            return Err(Error::bad_request(format!(
                "The name {name:?} has a double slash, but the stored keys have none there: use {plain:?}, or add ?exact to the URL to mean another key"
            )));
        }
        Ok(key.to_owned())
    }

    /// Refuses to delete a prefix if its plain spelling has other keys, because a repeat of the request would delete those.
    async fn check_one_spelling(&self, prefix: &str) -> Result<(), Error> {
        let plain = without_extra_slashes(prefix);
        // A repeat is refused anyway for a double slash, and for a prefix that has only slashes.
        let is_repeatable = prefix.trim_start_matches('/') == plain && !plain.is_empty();
        if is_repeatable && self.has(&plain, Extent::Prefix).await? {
            return Err(Error::bad_request(format!(
                "Keys start with both {prefix:?} and {plain:?}: delete {plain:?}, or add ?exact to delete {prefix:?}"
            )));
        }
        Ok(())
    }

    /// Returns false if `key` exists. Otherwise waits for a change of it or of its plain spelling.
    async fn wait_if_missing(&self, key: &str, extent: Extent) -> Result<bool, Error> {
        if self.has(key, extent).await? {
            return Ok(false);
        }

        let plain = without_extra_slashes(key);
        let of_literal = pin!(self.wait(key, extent));
        let of_plain = pin!(self.wait(&plain, extent));
        if let Either::Right((Err(_), literal)) = select(of_literal, of_plain).await {
            // The token may read only the literal name. The read that follows reports an error of this wait.
            let _ = literal.await;
        }
        Ok(true)
    }

    async fn wait(&self, name: &str, extent: Extent) -> Result<(), Error> {
        let Self { context, params } = self;
        match extent {
            Extent::Key => drop(read(context, params, &queries::kv_get(name.to_owned())).await?),
            Extent::Prefix => drop(read(context, params, &first_key(name)).await?),
        }
        Ok(())
    }

    async fn has(&self, name: &str, extent: Extent) -> Result<bool, Error> {
        let Self { context, params } = self;
        let found = match extent {
            Extent::Key => read_now(context, params, queries::kv_get(name.to_owned()))
                .await
                .map(|entry| entry.is_some()),
            Extent::Prefix => read_now(context, params, first_key(name))
                .await
                .map(|page| !page.keys.is_empty()),
        };
        match found {
            // The request itself is authorized for the key that it ends up with.
            Err(error) if error.status == StatusCode::FORBIDDEN => Ok(false),
            found => found,
        }
    }
}
