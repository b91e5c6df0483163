//! DNS server: answers names of nodes and services from the state, and forwards other names to the recursors.
//!
//! `name` parses a question's name, `answer` builds the records, `size` truncates them to fit, and `cache` holds encoded answers;
//! all four are pure. hickory encodes the messages. This crate handles the sockets itself, so that an answer from local state is
//! sent without spawning a task, and so that a simulation can replace them.

use futures::future::Either;
use std::future::Future;
use std::net::IpAddr;
use tokio::time::Instant;

use crate::node::prepared::AgentGrant;
use crate::node::{CacheControl, Node};
use crate::rpc::{Error, ReadOptions, Reply};
use agent_rpc::traffic::Sample;
use agent_state::Query;
use agent_types::Secret;

mod alias;
mod answer;
mod cache;
mod lookup;
mod name;
mod records;
mod recursor;
mod server;
mod size;

#[cfg(test)]
mod tests;

pub(crate) use server::Transport;
pub use server::{BindError, Bound, Server, Settings, bind};

/// The identity whose ACL permissions apply to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reader {
    /// The DNS token.
    Dns,
    /// The agent itself.
    Agent(AgentGrant),
    /// The token with this secret ID.
    Token(Secret),
}

/// Functions of a node that the DNS server uses. Tests replace it with a fake.
pub trait Api: Clone + Send + Sync + 'static {
    /// See [`Node::for_datacenter`].
    fn at(&self, datacenter: &str) -> Self;
    /// Names of [`Node::datacenters`].
    fn datacenters(&self) -> impl Future<Output = Result<Vec<String>, Error>> + Send;
    /// See [`Node::read`]; with `cache`, [`Node::find`].
    fn read(
        &self,
        reader: Reader,
        query: Query,
        options: ReadOptions,
        cache: Option<CacheControl>,
    ) -> impl Future<Output = Result<Reply, Error>> + Send + '_;

    /// See [`Node::is_unchanged`].
    fn is_unchanged(&self, query: &Query, options: &ReadOptions, index: u64) -> bool;

    /// Applies the rate limits of the query's address and token, and records the query for `agent top`. Returns whether the query
    /// is admitted, and its traffic sample.
    fn admit(&self, reader: &Reader, from: IpAddr, now: Instant) -> (bool, Option<Box<Sample>>);
}

impl Api for Node {
    fn admit(&self, reader: &Reader, from: IpAddr, now: Instant) -> (bool, Option<Box<Sample>>) {
        match reader {
            Reader::Token(Secret(secret)) => (
                self.limiter().admits_client(secret, Some(from)),
                self.limiter().sample_request(secret, now),
            ),
            Reader::Dns | Reader::Agent(_) => (
                self.limiter().admits_dns_client(from),
                self.limiter().sample_dns_query(now),
            ),
        }
    }

    fn at(&self, datacenter: &str) -> Self {
        Node::for_datacenter(self, datacenter)
    }

    async fn datacenters(&self) -> Result<Vec<String>, Error> {
        let found = Node::datacenters(self).await?;
        Ok(found
            .into_iter()
            .map(|datacenter| datacenter.name)
            .collect())
    }

    fn read(
        &self,
        reader: Reader,
        query: Query,
        options: ReadOptions,
        cache: Option<CacheControl>,
    ) -> impl Future<Output = Result<Reply, Error>> + Send + '_ {
        let node = match reader {
            Reader::Dns if !self.has_acls() && cache.is_none() => {
                return Either::Left(Node::read_untyped(self, query, options));
            }
            // Look up the DNS token for each read, because a reload may change it.
            Reader::Dns => self.with_dns_token(),
            Reader::Agent(grant) => self.as_agent(grant),
            Reader::Token(secret) => self.with_token(&secret.0),
        };
        Either::Right(async move {
            let found = node.find(&query, &options, cache).await?;
            Ok(found.reply(&query).await)
        })
    }

    fn is_unchanged(&self, query: &Query, options: &ReadOptions, index: u64) -> bool {
        if self.has_acls() {
            self.with_dns_token().is_unchanged(query, options, index)
        } else {
            Node::is_unchanged(self, query, options, index)
        }
    }
}
