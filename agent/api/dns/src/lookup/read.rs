//! Reads the state for a lookup, with the token, the consistency mode and the cache that the settings select.

use std::borrow::Cow;

use super::Lookup;
use crate::answer::Basis;
use agent_node::CacheControl;
use agent_node::prepared::AgentGrant;
use agent_node::translate;
use agent_rpc::{Consistency, Error, ReadOptions, Reply};
use agent_state::Query;
use agent_state::queries::{FromAnswer, TypedQuery};
use agent_types::Secret;

/// The identity whose ACL permissions apply to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reader {
    /// The DNS token.
    Dns,
    /// The agent itself.
    Agent(AgentGrant),
    /// The token with this secret ID.
    Token(Secret),
}

impl Lookup {
    /// Whether the result of an earlier read with the DNS token is still up to date.
    pub(crate) fn is_current(&self, basis: &Basis) -> bool {
        let options = if self.settings.allow_stale {
            ReadOptions {
                max_stale: Some(self.settings.max_stale),
                ..non_blocking(Consistency::Stale)
            }
        } else {
            non_blocking(Consistency::Default)
        };
        let Basis { query, index } = basis;
        if self.node.has_acls() {
            self.node
                .with_dns_token()
                .is_unchanged(query, &options, *index)
        } else {
            self.node.is_unchanged(query, &options, *index)
        }
    }

    /// Reads with the permissions of this lookup, see [`Lookup::read_as`].
    pub(super) async fn read<T: FromAnswer>(
        &self,
        query: TypedQuery<T>,
    ) -> Result<Reply<T>, Error> {
        self.read_as(&self.reader, query.query()).await?.typed()
    }

    /// Reads with the permissions of `reader`. Uses a stale read if `allow_stale` and `max_stale` permit it.
    pub(super) async fn read_as(&self, reader: &Reader, query: &Query) -> Result<Reply, Error> {
        let mut reply = self.read_with_max_stale(reader, query).await?;
        if self.translates(&self.domains.datacenter) {
            translate::to_wan(&mut reply.answer);
        }
        Ok(reply)
    }

    async fn read_with_max_stale(&self, reader: &Reader, query: &Query) -> Result<Reply, Error> {
        let cache = self.cache_control(query);
        if !self.settings.allow_stale {
            return self
                .read_once(reader, query, Consistency::Default, cache)
                .await;
        }

        let reply = self
            .read_once(reader, query, Consistency::Stale, cache)
            .await?;
        if reply.last_contact <= self.settings.max_stale {
            return Ok(reply);
        }
        // Bypass the cache, which would return the same stale result.
        self.read_once(reader, query, Consistency::Default, None)
            .await
    }

    async fn read_once(
        &self,
        reader: &Reader,
        query: &Query,
        consistency: Consistency,
        cache: Option<CacheControl>,
    ) -> Result<Reply, Error> {
        let node = match reader {
            Reader::Dns if !self.node.has_acls() && cache.is_none() => Cow::Borrowed(&self.node),
            // Look up the DNS token for each read, because a reload may change it.
            Reader::Dns => Cow::Owned(self.node.with_dns_token()),
            Reader::Agent(grant) => Cow::Owned(self.node.as_agent(*grant)),
            Reader::Token(Secret(secret)) => Cow::Owned(self.node.with_token(secret)),
        };
        let options = non_blocking(consistency);
        let found = node.find(query, &options, cache).await?;
        Ok(found.reply(query).await)
    }

    /// Returns the cache options for a query, or `None` if it bypasses the agent cache.
    fn cache_control(&self, query: &Query) -> Option<CacheControl> {
        // Do not cache reverse lookups, because each cache entry would scan the catalog again after every change.
        if !self.settings.use_cache || matches!(query, Query::AddressOwners { .. }) {
            return None;
        }
        // As in Consul, the maximum age applies only to prepared queries. All other entries are refreshed in the background.
        let max_age = match query {
            Query::PreparedQuery { .. } => self.settings.cache_max_age,
            _ => None,
        };
        Some(CacheControl {
            max_age: max_age.map(|age| u32::try_from(age.as_secs()).unwrap_or(u32::MAX)),
            stale_if_error: None,
        })
    }
}

/// Options for a read that does not wait for a change.
fn non_blocking(consistency: Consistency) -> ReadOptions {
    ReadOptions {
        consistency,
        ..ReadOptions::default()
    }
}
