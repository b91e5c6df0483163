//! Answers the queries that servers of 0.7.0 refuse, from broader queries that they know.

use crate::{Error, Reply};
use agent_entries::Kind;
use agent_state::{GraphQuery, NodeInfo, Query};

/// Returns `result`, unless a server of 0.7.0 has refused `query`. Then answers it from the reply that `send` gets to a broader
/// query.
pub(super) async fn retry_if_refused<F: Future<Output = Result<Reply, Error>>>(
    query: &Query,
    result: Result<Reply, Error>,
    send: impl FnOnce(Query) -> F,
) -> Result<Reply, Error> {
    let broader = match result {
        Err(Error::Refused(_)) if let Some(broader) = broader_query(query) => broader,
        result => return result,
    };
    // Boxed, so that the second request takes no memory in the reads that never send it.
    let reply = Box::pin(send(broader)).await?;
    narrowed(query, reply)
}

/// The query to send if a server refuses this one; `None` for a query that all servers know.
fn broader_query(query: &Query) -> Option<Query> {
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
fn narrowed(query: &Query, reply: Reply) -> Result<Reply, Error> {
    match query {
        Query::CatalogSummary(summary) => {
            let reply = reply.typed::<Vec<NodeInfo>>()?;
            Ok(reply.map(|nodes| summary.of(&nodes)))
        }
        _ => Ok(reply),
    }
}
