//! The execution of a prepared query, over a [`Reader`] that HTTP, DNS and the mesh provide.

use super::{failover, health_query, matches, near, render};
use crate::translate;
use agent_acl::HIDDEN_SECRET;
use agent_rpc::{self as rpc, Reply};
use agent_state::queries::{self, FromAnswer, TypedQuery};
use agent_state::{PreparedQuery, PreparedSearch, Query, SearchOrigin, ServiceHealth};

/// The permissions with which a read is performed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority<'a> {
    /// The permissions of the caller that executes the query.
    Caller,
    /// The agent's own permissions.
    Agent(AgentGrant),
    /// The permissions of the token with this secret ID.
    Token(&'a str),
}

/// Proof that the holder may call [`Node::as_agent`](crate::Node::as_agent).
///
/// Only [`execute`] creates one, to read the hidden token of a query that the caller may execute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgentGrant(());

impl<'a> Authority<'a> {
    /// The permissions with which a prepared query searches for instances. If the query's token is hidden, as it is on a client
    /// agent, the caller's permissions are used instead.
    fn of(query: &'a PreparedQuery) -> Self {
        match query.token.as_str() {
            "" | HIDDEN_SECRET => Self::Caller,
            secret => Self::Token(secret),
        }
    }
}

/// Reads the state, with the consistency mode and the cache of the calling interface.
pub trait Reader: Send {
    /// The error of a failed read.
    type Error: From<rpc::Error> + Send;

    /// The datacenter in which the query is executed.
    fn datacenter(&self) -> &str;

    /// Whether instances of other datacenters get their WAN addresses.
    fn translates_addresses(&self) -> bool;

    /// All datacenters, the nearest first.
    fn datacenters(&self) -> impl Future<Output = Result<Vec<String>, Self::Error>> + Send;

    /// Reads without blocking, in the datacenter `failover` if it is given.
    fn read(
        &mut self,
        authority: Authority<'_>,
        failover: Option<&str>,
        query: Query,
    ) -> impl Future<Output = Result<Reply, Self::Error>> + Send;
}

/// The outcome of executing a prepared query.
pub enum Outcome<E> {
    /// No query has that name or ID.
    NoSuchQuery,
    /// The query was found and executed.
    Executed(Box<Executed<E>>),
}

/// The result of a query.
pub struct Executed<E> {
    /// The query, with its template rendered.
    pub query: PreparedQuery,
    /// The matching instances, in the order of the catalog.
    pub instances: Vec<ServiceHealth>,
    /// The last failover datacenter that responded.
    pub failed_over_to: Option<String>,
    /// Number of other datacenters that were tried.
    pub failovers: u32,
    /// The failover datacenters that did not respond, with their errors.
    pub failures: Vec<(String, E)>,
    /// The request that asks a server to search with the query's token.
    request: PreparedSearch,
}

impl<E: From<rpc::Error> + Send> Executed<E> {
    /// Sorts the instances by their distance from a node, unless they come from a failover datacenter.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn sort<R: Reader<Error = E>>(
        &mut self,
        reader: &mut R,
        origin: Option<SearchOrigin>,
    ) -> Result<(), E> {
        if self.failovers > 0 || self.instances.len() <= 1 {
            return Ok(());
        }
        let Some(origin) = origin else {
            return Ok(());
        };
        if has_hidden_token(&self.query) {
            let query = queries::prepared_ranking(self.request.clone(), origin);
            let ranking = read(reader, Authority::Caller, None, query).await?;
            near::sort(&mut self.instances, &ranking);
            return Ok(());
        }

        let authority = Authority::of(&self.query);
        let from = match origin {
            SearchOrigin::Node(node) => Some(node),
            SearchOrigin::Address(address) => {
                let query = queries::address_owners(address);
                near::owner(&read(reader, authority, None, query).await?)
            }
        };
        if let Some(from) = from {
            let coordinates = read(reader, authority, None, queries::coordinates()).await?;
            let ranking = near::ranking(&from, &coordinates, &self.instances);
            near::sort(&mut self.instances, &ranking);
        }
        Ok(())
    }
}

/// Executes the query with this name or ID. `connect` asks for the service's mesh endpoints.
///
/// # Errors
/// If a read in the local datacenter fails.
pub async fn execute<R: Reader>(
    reader: &mut R,
    name: &str,
    connect: bool,
) -> Result<Outcome<R::Error>, R::Error> {
    let mut query = definition(reader, Authority::Caller, name).await?;
    if query.as_ref().is_some_and(has_hidden_token) {
        // The caller may execute the query without being allowed to see its token, so read it as the agent.
        query = definition(reader, Authority::Agent(AgentGrant(())), name).await?;
    }
    let Some(query) = query else {
        return Ok(Outcome::NoSuchQuery);
    };

    let request = PreparedSearch {
        name: name.to_owned(),
        modify_index: query.modify_index,
        connect,
        failover: None,
        origin: None,
    };
    let mut instances = search(reader, &query, &request, None).await?;

    let mut failed_over_to = None;
    let mut failovers = 0;
    let mut failures = Vec::new();
    let settings = &query.service.failover;
    if instances.is_empty() && (settings.nearest_n > 0 || !settings.datacenters.is_empty()) {
        let mut others = reader.datacenters().await?;
        others.retain(|name| name != reader.datacenter());
        for other in failover(settings, &others) {
            failovers += 1;
            match search(reader, &query, &request, Some(&other)).await {
                Ok(found) => (instances, failed_over_to) = (found, Some(other)),
                Err(error) => failures.push((other, error)),
            }
            if !instances.is_empty() {
                break;
            }
        }
    }

    Ok(Outcome::Executed(Box::new(Executed {
        query,
        instances,
        failed_over_to,
        failovers,
        failures,
        request,
    })))
}

/// The query with this name or ID, with its template rendered.
///
/// # Errors
/// If the read fails, or the template is invalid.
pub async fn definition<R: Reader>(
    reader: &mut R,
    authority: Authority<'_>,
    name: &str,
) -> Result<Option<PreparedQuery>, R::Error> {
    let lookup = queries::prepared_query(name.to_owned());
    let query = read(reader, authority, None, lookup).await?;
    let rendered = query.map(|query| render(&query, name)).transpose();
    Ok(rendered.map_err(rpc::Error::from)?)
}

fn has_hidden_token(query: &PreparedQuery) -> bool {
    query.token == HIDDEN_SECRET
}

/// The matching instances in one datacenter. If the query's token is hidden from this agent, a server runs the search.
async fn search<R: Reader>(
    reader: &mut R,
    query: &PreparedQuery,
    request: &PreparedSearch,
    failover: Option<&str>,
) -> Result<Vec<ServiceHealth>, R::Error> {
    let mut instances = if has_hidden_token(query) {
        let search = queries::prepared_search(PreparedSearch {
            failover: failover.map(str::to_owned),
            ..request.clone()
        });
        let mut reply = reader.read(Authority::Caller, None, search.into()).await?;
        if failover.is_some() && reader.translates_addresses() {
            translate::to_wan(&mut reply.answer);
        }
        reply.typed()?.answer
    } else {
        let health = health_query(query, request.connect);
        read(reader, Authority::of(query), failover, health).await?
    };
    instances.retain(|entry| matches(query, entry));
    Ok(instances)
}

/// [`Reader::read`], with the type of the query's result.
async fn read<R: Reader, T: FromAnswer>(
    reader: &mut R,
    authority: Authority<'_>,
    failover: Option<&str>,
    query: TypedQuery<T>,
) -> Result<T, R::Error> {
    let reply = reader.read(authority, failover, query.into()).await?;
    Ok(reply.typed()?.answer)
}
