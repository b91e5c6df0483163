//! Merges `proxy-defaults` and `service-defaults` into the proxies and gateways that this agent shows.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{select_all, try_join_all};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::Context;
use agent_entries::{EntryList, Kind, central_config};
use agent_node::{CacheControl, Error, Found, ReadOptions, Reply};
use agent_state::{ConfigEntry, Query, Service, queries};

/// Timeout for reading from the servers. After it, the registration is shown unmerged.
const READ_TIME_MAX: Duration = Duration::from_secs(2);

/// Maximum wait time of a blocking query, and the pause before a retry.
const WAIT_MAX: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The config entries that apply to proxies.
#[derive(Default)]
pub(super) struct CentralConfig {
    entries: EntryList,
    /// The queries that were run, with their indexes.
    asked: Vec<(Query, u64)>,
    has_failed: bool,
}

impl CentralConfig {
    /// Reads the config entries for one proxy or gateway. They are read by name rather than listed, because the agent cache keeps
    /// a separate copy for each token.
    pub(super) async fn of(context: &Context, service: &Service) -> Self {
        let Some(proxy) = proxy_of(service) else {
            return Self::default();
        };
        let upstreams = proxy["Upstreams"].as_array().into_iter().flatten();
        let mut names: BTreeSet<&str> = upstreams
            .filter_map(|upstream| upstream["DestinationName"].as_str())
            .collect();
        names.insert(destination(service, &proxy));
        let queries = names
            .into_iter()
            .map(|name| entry(Kind::ServiceDefaults, name));
        let queries = queries.collect();
        Self::read(context, queries, pending()).await
    }

    /// Reads the entries of all proxies and gateways.
    ///
    /// Clients poll the service list with short timeouts, so during a known outage this returns without waiting and uses only
    /// cached entries.
    pub(super) async fn of_all(context: &Context) -> Self {
        let kind = Kind::ServiceDefaults.into();
        let until_outage = async {
            let api = context.node();
            let is_outage = api.route().are_all_servers_silent()
                || matches!(
                    api.route().leader_address().await,
                    Ok(None) | Err(agent_node::Error::NoLeader | agent_node::Error::NoServers)
                );
            if !is_outage {
                pending::<()>().await;
            }
        };
        Self::read(context, vec![queries::entries(kind).into()], until_outage).await
    }

    /// Runs the given queries and the query for `proxy-defaults`. `give_up` is polled only if the agent must ask a server.
    async fn read(
        context: &Context,
        mut queries: Vec<Query>,
        give_up: impl Future<Output = ()>,
    ) -> Self {
        let mut central = Self::default();
        if !context.settings().central_config {
            return central;
        }

        queries.push(entry(Kind::ProxyDefaults, "global"));
        let finds: Vec<_> = queries
            .iter()
            .map(|query| find(context, query, 0))
            .collect();
        let found = tokio::select! {
            biased;
            found = try_join_all(finds) => found.ok(),
            () = give_up => None,
            () = sleep(READ_TIME_MAX) => None,
        };

        central.has_failed = found.is_none();
        let mut entries = Vec::new();
        for (query, found) in queries.into_iter().zip(found.unwrap_or_default()) {
            let Some(found) = found else { continue };
            // On the wire, the answer to a query for one entry is a list too.
            let reply: Result<Reply<Vec<Arc<ConfigEntry>>>, _> = found.reply(&query).await.typed();
            let Ok(reply) = reply else { continue };
            entries.extend(reply.answer);
            central.asked.push((query, reply.index));
        }
        central.entries = entries.into();
        central
    }

    /// Merges these entries into the `Proxy` object of a proxy or gateway.
    pub(super) fn merge(&self, service: &Service, proxy: &mut Value) {
        if !service.kind.is_empty() && !self.entries.is_empty() {
            let name = destination(service, proxy).to_owned();
            *proxy = central_config::merged(&name, proxy.take(), &self.entries);
        }
    }

    /// The service with these entries merged into its proxy.
    pub(super) fn merged(&self, service: &Arc<Service>) -> Arc<Service> {
        if self.entries.is_empty() {
            return service.clone();
        }
        let Some(mut proxy) = proxy_of(service) else {
            return service.clone();
        };
        self.merge(service, &mut proxy);
        let mut service = Service::clone(service);
        service.mesh.get_or_insert_default().proxy = proxy.to_string();
        Arc::new(service)
    }

    /// Waits until an entry may have changed.
    pub(super) async fn changed(&self, context: &Context) {
        if self.has_failed {
            return sleep(RETRY_PAUSE).await;
        }
        if self.asked.is_empty() {
            return pending().await;
        }
        let waits: Vec<_> = (self.asked.iter())
            .map(|(query, index)| Box::pin(find(context, query, *index)))
            .collect();
        if !matches!(select_all(waits).await.0, Ok(Some(_))) {
            sleep(RETRY_PAUSE).await;
        }
    }
}

fn entry(kind: Kind, name: &str) -> Query {
    queries::entry(kind.into(), name.to_owned()).into()
}

/// The `Proxy` object of a proxy or gateway.
fn proxy_of(service: &Service) -> Option<Value> {
    (!service.kind.is_empty()).then(|| match agent_state::topology::proxy(service) {
        Value::Null => json!({"MeshGateway": {}, "Expose": {}}),
        proxy => proxy,
    })
}

/// The destination service of a proxy, or the name of a gateway.
fn destination<'a>(service: &'a Service, proxy: &'a Value) -> &'a str {
    let named = proxy["DestinationServiceName"].as_str();
    named
        .filter(|name| !name.is_empty())
        .unwrap_or(&service.service)
}

/// Reads entries through the agent cache; `None` if the token may not read them.
async fn find(context: &Context, query: &Query, min_index: u64) -> Result<Option<Found>, Error> {
    let options = ReadOptions::stale_after(min_index, WAIT_MAX);
    let cache = Some(CacheControl::default());
    match context.node().find(query, &options, cache).await {
        Err(Error::Denied(_)) => Ok(None),
        found => found.map(Some),
    }
}
