//! Follows the result of a prepared query, which has no blocking query of its own.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::select_all;
use tokio::time::timeout;

use crate::node::{Error, Node, ReadOptions};
use crate::prepared;
use agent_acl::HIDDEN_SECRET;
use agent_state::{Answer, PreparedQuery, Query, ServiceHealth};
use agent_xds::{Instances, Selection};

/// Longest time between two executions. The order of datacenters for failover changes without notice. Consul's interval.
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The executions of one prepared query.
#[derive(Default)]
pub(super) struct Execution {
    /// What the last one has read, with whose token and where, and the index of each answer.
    reads: Vec<(Node, Query, u64)>,
    /// Whether the last result came from a datacenter of the failover.
    has_failed_over: bool,
}

impl Execution {
    /// Executes the query, once one of the answers that the last execution used has changed.
    pub(super) async fn next(
        &mut self,
        node: &Node,
        selection: &Selection,
    ) -> Result<Instances, Error> {
        self.changed().await;
        let result = self.execute(node, selection).await;
        if result.is_err() {
            self.reads.clear();
        }
        result
    }

    async fn changed(&mut self) {
        let waits = std::mem::take(&mut self.reads)
            .into_iter()
            .map(|(node, query, min_index)| {
                let options = ReadOptions::stale_after(min_index, INTERVAL_MAX);
                async move { node.find(&query, &options, None).await.map(drop) }.boxed()
            });
        let waits: Vec<_> = waits.collect();
        if !waits.is_empty() {
            // The execution that follows reports an error, if it lasts.
            let _ = timeout(INTERVAL_MAX, select_all(waits)).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn execute(&mut self, node: &Node, selection: &Selection) -> Result<Instances, Error> {
        let (name, datacenter) = (&selection.name, &selection.datacenter);
        let mut query = self.definition(node, name).await?;
        if query
            .as_ref()
            .is_some_and(|query| query.token == HIDDEN_SECRET)
        {
            query = self.definition(&node.as_agent(), name).await?;
        }
        let Some(query) = query else {
            return Ok(Instances::new(selection, name, datacenter, &[]));
        };
        let node = match query.token.as_str() {
            // Only a server knows the token of a query. Elsewhere the proxy's own token must do.
            "" | HIDDEN_SECRET => node.clone(),
            secret => node.with_token(secret),
        };
        let service = &query.service.service;
        let found = self.search(&node, &query).await?;
        let settings = &query.service.failover;
        if found.is_empty() && (settings.nearest_n > 0 || !settings.datacenters.is_empty()) {
            let others = node.datacenters().await?.into_iter().map(|one| one.name);
            let others: Vec<String> = others.filter(|name| name != datacenter).collect();
            let mut failure = None;
            for other in prepared::failover(settings, &others) {
                match self.search(&node.for_datacenter(&other), &query).await {
                    Ok(found) if found.is_empty() => {}
                    Ok(found) => {
                        self.has_failed_over = true;
                        return Ok(Instances::new(selection, service, &other, &found));
                    }
                    Err(error) => failure = Some(error),
                }
            }
            // The instances there may still work.
            if let Some(error) = failure.filter(|_| self.has_failed_over) {
                return Err(error);
            }
        }
        self.has_failed_over = false;
        Ok(Instances::new(selection, service, datacenter, &found))
    }

    async fn definition(
        &mut self,
        node: &Node,
        name: &str,
    ) -> Result<Option<PreparedQuery>, Error> {
        let id_or_name = name.to_owned();
        let Answer::PreparedQuery(query) =
            self.read(node, Query::PreparedQuery { id_or_name }).await?
        else {
            return Err(Error::Unknown);
        };
        let rendered = query.map(|query| prepared::render(&query, name));
        rendered.transpose().map_err(Error::Refused)
    }

    async fn search(
        &mut self,
        node: &Node,
        query: &PreparedQuery,
    ) -> Result<Vec<ServiceHealth>, Error> {
        let Answer::ServiceHealth(mut found) =
            self.read(node, prepared::health_query(query, true)).await?
        else {
            return Err(Error::Unknown);
        };
        found.retain(|row| prepared::matches(query, row));
        Ok(found)
    }

    async fn read(&mut self, node: &Node, query: Query) -> Result<Answer, Error> {
        let reply = node.read(query.clone(), ReadOptions::default()).await?;
        self.reads.push((node.clone(), query, reply.index));
        Ok(reply.answer)
    }
}
