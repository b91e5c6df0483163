//! Answers the queries that servers of 0.7.0 refuse, from broader queries that they know.

use crate::{Error, Reply};
use agent_entries::Kind;
use agent_state::{GraphQuery, NodeInfo, Query};

/// The query to send if a server refuses this one; `None` for a query that all servers know.
pub(super) fn broader_query(query: &Query) -> Option<Query> {
    match query {
        Query::CatalogSummary(_) => Some(Query::NodeInfos { node: None }),
        Query::ListedPreparedQuery { .. } => Some(Query::PreparedQueries),
        Query::Graph(GraphQuery::Intention { .. }) => Some(Query::Entries {
            kind: Kind::ServiceIntentions.into(),
        }),
        Query::Graph(GraphQuery::Between { destination, .. }) => Some(Query::Entry {
            kind: Kind::ServiceIntentions.into(),
            name: destination.clone(),
        }),
        _ => None,
    }
}

/// Turns the reply to the broader query into one to `query`. Lists stay as they are, because their readers search them anyway.
pub(super) fn narrowed(query: &Query, reply: Reply) -> Result<Reply, Error> {
    match query {
        Query::CatalogSummary(summary) => {
            let reply = reply.typed::<Vec<NodeInfo>>()?;
            Ok(reply.map(|nodes| summary.of(&nodes)))
        }
        _ => Ok(reply),
    }
}
