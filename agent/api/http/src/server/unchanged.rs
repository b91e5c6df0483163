//! Keeps a blocking query waiting when a write has not changed its response.
//!
//! The state store wakes a query when any of its rows changes, even a row that a filter or ACLs hide. It also has a single index
//! for all config entries. For queries that can wake needlessly, the agent stores a digest of each response. The `?index=` of the
//! next request then identifies the response that the client has, so the query need not be evaluated twice.
//!
//! A query can still return an unchanged response if the response is too large for a digest, if another agent sent the previous
//! response, or if the row is hidden only by `passing` or by the anonymous token.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash as _, Hasher as _, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::Context;
use crate::blocking::{FILTERED_BY_ACLS, INDEX, requested_wait};
use crate::endpoint::{Endpoint, Selection};
use crate::error::Error;
use crate::request::{Params, Request, parse_u64};
use crate::response::{Body, Response, Value};

/// Maximum number of digests in one generation. The two latest generations are kept.
const GENERATION_MAX: usize = 8192;

/// Largest body that gets a digest, which is computed on a request thread.
const BODY_BYTES_MAX: usize = 128 << 10;

/// Pause before a query with an unchanged response blocks again. It limits the rate of wasted evaluations.
const PAUSE: Duration = Duration::from_millis(100);

/// Why a query may wake although its response is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The response contains only some of the rows that the query waits on.
    Selection,
    /// ACLs may hide rows from the token. Only the response shows whether they did.
    Token,
}

impl Cause {
    /// The cause that applies to a request, if any. Pure.
    pub(super) fn of(endpoint: &Endpoint, params: &Params, has_acls: bool) -> Option<Self> {
        let has = |names: &[&str]| names.iter().any(|name| params.has(name));
        match endpoint.selection? {
            Selection::Always => Some(Self::Selection),
            Selection::ByFilterOrToken if has(&["filter", "tag", "node-meta"]) => {
                Some(Self::Selection)
            }
            Selection::ByFilterOrToken if has_acls => Some(Self::Token),
            Selection::ByTokenInPrefix if has_acls && has(&["recurse", "keys"]) => {
                Some(Self::Token)
            }
            Selection::ByFilterOrToken | Selection::ByTokenInPrefix => None,
        }
    }
}

/// The digests of recent responses, by request hash and index. An entry is `None` if clients got different responses with the
/// same index, for example after the token's permissions changed.
#[derive(Default)]
pub(crate) struct Digests {
    hasher: RandomState,
    /// The newest first.
    generations: Mutex<[Generation; 2]>,
}

type Generation = HashMap<(u64, u64), Option<u64>>;

impl Digests {
    /// Hashes a request's path, token and parameters, except `index` and `wait`.
    fn question(&self, request: &Request) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        (&request.path, &request.token.0).hash(&mut hasher);
        let pairs = request.params.pairs();
        pairs
            .filter(|(name, _)| !["index", "wait"].contains(name))
            .for_each(|pair| pair.hash(&mut hasher));
        hasher.finish()
    }

    /// The index and the digest of a response, if it has an index and is small.
    fn of(&self, response: &Response) -> Option<(u64, u64)> {
        match (response.header(INDEX)?, &response.body) {
            (Value::Number(index), Body::Whole(body)) if body.len() <= BODY_BYTES_MAX => {
                Some((*index, self.hasher.hash_one((response.status, body))))
            }
            _ => None,
        }
    }

    fn get(&self, question: u64, index: u64) -> Option<u64> {
        let generations = self.generations.lock();
        *generations
            .iter()
            .find_map(|generation| generation.get(&(question, index)))?
    }

    fn insert(&self, question: u64, index: u64, digest: u64) {
        let key = (question, index);
        let mut generations = self.generations.lock();
        let known = generations
            .iter()
            .find_map(|generation| generation.get(&key));
        let is_consistent = known.is_none_or(|known| *known == Some(digest));
        let digest = is_consistent.then_some(digest);
        let [newest, older] = &mut *generations;
        if newest.len() >= GENERATION_MAX {
            *older = std::mem::take(newest);
        }
        newest.insert(key, digest);
    }
}

impl Context {
    /// Dispatches a read, and repeats it while the response equals the one that the client already has.
    pub(super) async fn dispatch_until_changed(
        &self,
        endpoint: &Endpoint,
        request: &mut Request,
        cause: Cause,
    ) -> Result<Response, Error> {
        let digests = self.digests();
        let question = digests.question(request);
        let response = match self.known_response(question, &request.params) {
            // Boxed: 320 bytes, which every list query with ACLs would hold.
            Some(known) => Box::pin(self.repeat_while_unchanged(endpoint, request, known)).await?,
            None => self.dispatch(endpoint, request).await?,
        };
        if (cause == Cause::Selection || response.header(FILTERED_BY_ACLS).is_some())
            && let Some((index, digest)) = digests.of(&response)
        {
            digests.insert(question, index, digest);
        }
        Ok(response)
    }

    /// The response that the client of a blocking query has, if this agent remembers it.
    fn known_response(&self, question: u64, params: &Params) -> Option<Known> {
        let index = parse_u64(params.non_empty("index")?).ok()?;
        Some(Known {
            index,
            digest: self.digests().get(question, index)?,
            until: Instant::now() + requested_wait(self.settings(), params).ok()?,
        })
    }

    async fn repeat_while_unchanged(
        &self,
        endpoint: &Endpoint,
        request: &mut Request,
        mut known: Known,
    ) -> Result<Response, Error> {
        loop {
            let response = self.dispatch(endpoint, request).await?;
            let left = known.until.saturating_duration_since(Instant::now());
            let left = left.saturating_sub(PAUSE).as_millis();
            known.index = match self.digests().of(&response) {
                // Block again only if time is left, because `wait=0` would select the default wait time.
                Some((index, digest))
                    if digest == known.digest && index > known.index && left > 0 =>
                {
                    index
                }
                _ => return Ok(response),
            };
            drop(response);
            sleep(PAUSE).await;
            request.params.set("index", &known.index.to_string());
            request.params.set("wait", &format!("{left}ms"));
        }
    }
}

/// The response that a client already has, and the deadline of its blocking query.
struct Known {
    index: u64,
    digest: u64,
    until: Instant,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_is_discarded_if_two_different_responses_have_the_same_index() {
        let digests = Digests::default();
        digests.insert(1, 7, 100);
        digests.insert(1, 7, 100);
        assert_eq!((digests.get(1, 7), digests.get(2, 7)), (Some(100), None));
        digests.insert(1, 7, 101);
        digests.insert(1, 7, 101);
        assert_eq!(digests.get(1, 7), None);
    }

    #[test]
    fn oldest_generation_of_digests_is_dropped_when_the_cache_is_full() {
        let digests = Digests::default();
        let generation = GENERATION_MAX as u64;
        (0..=2 * generation).for_each(|index| digests.insert(1, index, 100));
        assert_eq!(digests.get(1, generation - 1), None);
        assert_eq!(digests.get(1, generation), Some(100));
    }
}
