//! Runs a prepared query's search with the query's token, on behalf of agents that may not see the token.

use futures::future::BoxFuture;

use crate::prepared::{health_query, matches, near, render};
use crate::{Caller, Error, ReadOptions, Reply, Route, Server};
use agent_state::{Answer, PreparedSearch, Query, SearchOrigin};

impl<'a> Route<'a> {
    /// Answers [`Query::PreparedSearch`]. The reply contains only instances that executing the prepared query could also return.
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
            let lookup = Query::PreparedQuery {
                id_or_name: search.name.clone(),
            };
            let at_once = ReadOptions {
                min_index: 0,
                ..options.clone()
            };
            let found = server.read_for(&Caller::Agent, &lookup, &at_once).await?;
            if found.index(&lookup) < search.modify_index && !server.leads() {
                return Err(Error::NoLeader);
            }
            let Answer::PreparedQuery(Some(query)) = found.reply_here(&lookup).answer else {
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
                .read_untyped(health_query(&query, search.connect), options.clone())
                .await?;
            if let Answer::ServiceHealth(instances) = &mut reply.answer {
                instances.retain(|entry| matches(&query, entry));
                if let Some(origin) = search.origin.clone() {
                    let from = match origin {
                        SearchOrigin::Node(name) => Some(name),
                        SearchOrigin::Address(address) => near::owner(
                            &route
                                .read_untyped(Query::AddressOwners { address }, at_once.clone())
                                .await?
                                .answer,
                        ),
                    };
                    let coordinates = route
                        .read_untyped(Query::Coordinates, at_once.clone())
                        .await?
                        .answer;
                    let ranking = from.map(|from| near::ranking(&from, &coordinates, instances));
                    reply.answer = Answer::Keys(ranking.unwrap_or_default());
                }
            }
            Ok(reply)
        })
    }
}
