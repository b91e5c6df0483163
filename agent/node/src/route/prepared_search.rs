//! Runs a prepared query's search with the query's token, on behalf of agents that may not see the token.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::prepared::{health_query, matches, near, render};
use crate::{Caller, Error, ReadOptions, Reply, Route, Server};
use agent_state::{Answer, PreparedQuery, PreparedSearch, SearchOrigin, queries};

impl<'a> Route<'a> {
    /// Answers [`agent_state::Query::PreparedSearch`]. The reply contains only instances that executing the prepared query could also return.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if another server must answer.
    pub(crate) fn search_prepared(
        self,
        server: &'a Server,
        search: &'a PreparedSearch,
        options: &'a ReadOptions,
    ) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(async move {
            let lookup = queries::prepared_query(search.name.clone());
            let at_once = ReadOptions {
                min_index: 0,
                ..options.clone()
            };
            let found = server
                .read_for(&Caller::Agent, lookup.query(), &at_once)
                .await?;
            if found.index(lookup.query()) < search.modify_index && !server.leads() {
                return Err(Error::NoLeader);
            }
            let definition: Reply<Option<Arc<PreparedQuery>>> =
                found.reply_here(lookup.query()).typed()?;
            let Some(query) = definition.answer else {
                return Err(Error::Refused("Query not found".to_owned()));
            };
            let query = render(&query, &search.name)?;

            let mut scope = match query.token.as_str() {
                "" => self.scope.clone(),
                secret => self.scope.with_secret(secret),
            };
            if let Some(datacenter) = &search.failover {
                // With `nearest_n`, allow any datacenter, because servers may disagree on which are the nearest.
                let failover = &query.service.failover;
                if failover.nearest_n == 0 && !failover.datacenters.contains(datacenter) {
                    return Err(Error::Refused(format!(
                        "the query does not fail over to {datacenter}"
                    )));
                }
                scope = scope.for_datacenter(datacenter, &server.config);
            }

            let scope = scope.without_rate_limits();
            let route = self.with(&scope);
            let mut reply = route
                .read(health_query(&query, search.connect), options.clone())
                .await?;
            reply.answer.retain(|entry| matches(&query, entry));

            let from = match search.origin.clone() {
                None => return Ok(reply.map(Answer::ServiceHealth)),
                Some(SearchOrigin::Node(name)) => Some(name),
                Some(SearchOrigin::Address(address)) => {
                    let owners = route
                        .read(queries::address_owners(address), at_once.clone())
                        .await?;
                    near::owner(&owners.answer)
                }
            };
            let coordinates = route.read(queries::coordinates(), at_once).await?.answer;
            Ok(reply.map(|instances| {
                let ranking = from.map(|from| near::ranking(&from, &coordinates, &instances));
                Answer::Keys(ranking.unwrap_or_default())
            }))
        })
    }
}
