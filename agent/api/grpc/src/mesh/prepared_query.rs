//! Watches the result of a prepared query, which does not support blocking queries itself.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::select_all;
use tokio::time::timeout;

use super::read::Visibility;
use agent_node::prepared::{self, Authority, Outcome};
use agent_node::{Error, Node, ReadOptions};
use agent_rpc::Reply;
use agent_state::Query;
use agent_xds::{Fact, Instances, Selection};

/// Maximum time between two executions, as in Consul. Polling is needed because no watch reports a change in the failover order
/// of datacenters.
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// State for executing one prepared query repeatedly.
#[derive(Default)]
pub(super) struct Execution {
    /// The reads of the last execution: the handle (token and datacenter), the query, and the index of its result.
    reads: Vec<(Node, Query, u64)>,
    /// Whether the last result came from a failover datacenter.
    has_failed_over: bool,
    /// How much of the last read's result ACLs left visible.
    pub(super) visibility: Visibility,
}

impl Execution {
    /// Waits until data that the previous execution read has changed, then executes the query again.
    pub(super) async fn next(&mut self, node: &Node, selection: &Selection) -> Result<Fact, Error> {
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
            // Ignore errors here: the next execution reports any that persist.
            let _ = timeout(INTERVAL_MAX, select_all(waits)).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn execute(&mut self, node: &Node, selection: &Selection) -> Result<Fact, Error> {
        let name = &selection.name;
        let datacenter = selection.datacenter.as_str();
        let mut reader = Recorder {
            node,
            datacenter,
            reads: &mut self.reads,
            visibility: &mut self.visibility,
        };
        let mut executed = match prepared::execute(&mut reader, name, true).await? {
            Outcome::Executed(executed) => executed,
            Outcome::NoSuchQuery => {
                let none = Instances::new(selection, name, datacenter, &[]);
                return Ok(Fact::Instances(none));
            }
        };

        let is_empty = executed.instances.is_empty();
        // Keep the previous failover result, because instances in an unresponsive datacenter may still work.
        if is_empty
            && self.has_failed_over
            && let Some((_, error)) = executed.failures.pop()
        {
            return Err(error);
        }

        let remote = if is_empty {
            None
        } else {
            executed.failed_over_to.as_deref()
        };
        self.has_failed_over = remote.is_some();
        Ok(Fact::Instances(Instances::new(
            selection,
            &executed.query.service.service,
            remote.unwrap_or(datacenter),
            &executed.instances,
        )))
    }
}

/// Reads with a proxy's token, and records each query so that it can be watched.
struct Recorder<'a> {
    node: &'a Node,
    datacenter: &'a str,
    reads: &'a mut Vec<(Node, Query, u64)>,
    visibility: &'a mut Visibility,
}

impl prepared::Reader for Recorder<'_> {
    type Error = Error;

    fn datacenter(&self) -> &str {
        self.datacenter
    }

    fn translates_addresses(&self) -> bool {
        false
    }

    async fn datacenters(&self) -> Result<Vec<String>, Error> {
        let all = self.node.datacenters().await?;
        Ok(all.into_iter().map(|datacenter| datacenter.name).collect())
    }

    async fn read(
        &mut self,
        authority: Authority<'_>,
        failover: Option<&str>,
        query: Query,
    ) -> Result<Reply, Error> {
        let mut node = match authority {
            Authority::Caller => self.node.clone(),
            Authority::Agent(grant) => self.node.as_agent(grant),
            Authority::Token(secret) => self.node.with_token(secret),
        };
        if let Some(datacenter) = failover {
            node = node.for_datacenter(datacenter);
        }
        let found = node.find(&query, &ReadOptions::default(), None).await?;
        let reply = found.reply(&query).await;
        *self.visibility = Visibility::of(&reply);
        self.reads.push((node, query, reply.index));
        Ok(reply)
    }
}
