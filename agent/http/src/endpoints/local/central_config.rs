//! Merges `proxy-defaults` and `service-defaults` into the proxies and gateways that this agent shows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{select_all, try_join_all};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{Api, Server};
use agent_node::{CacheControl, Error, ReadOptions};
use agent_state::entries::chain::EntryLookup;
use agent_state::entries::{self, central_config};
use agent_state::{Answer, ConfigEntry, Query, Service};

/// Longest wait for the servers. Without them, the registration is shown as it is.
const READ_TIME_MAX: Duration = Duration::from_secs(2);

/// Longest blocking query, and the pause before the servers are asked again.
const WAIT_MAX: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The config entries that apply to a proxy.
#[derive(Default)]
pub(super) struct CentralConfig {
    entries: Vec<Arc<ConfigEntry>>,
    /// The queries that were asked, with their indexes.
    asked: Vec<(Query, u64)>,
    has_failed: bool,
}

impl CentralConfig {
    /// Reads the entries of the proxies and gateways among these services.
    pub(super) async fn of<A: Api>(server: &Server<A>, services: &[Arc<Service>]) -> Self {
        let names: BTreeSet<String> = services
            .iter()
            .flat_map(|one| named_services(one))
            .collect();
        if names.is_empty() || !server.settings().central_config {
            return Self::default();
        }
        let wanted = names.iter().map(|name| ("service-defaults", name.as_str()));
        let reads = wanted
            .chain([("proxy-defaults", "global")])
            .map(|(kind, name)| {
                let (kind, name) = (kind.to_owned(), name.to_owned());
                read(server, Query::Entry { kind, name }, 0)
            });
        let reads: Vec<_> = reads.collect();
        let mut central = Self::default();
        match timeout(READ_TIME_MAX, try_join_all(reads)).await {
            Ok(Ok(results)) => results.into_iter().flatten().for_each(|(asked, entries)| {
                central.asked.push(asked);
                central.entries.extend(entries);
            }),
            Ok(Err(_)) | Err(_) => central.has_failed = true,
        }
        central
    }

    /// The service with these entries merged into its proxy.
    pub(super) fn merged(&self, service: &Arc<Service>) -> Arc<Service> {
        let Some(proxy) = proxy_of(service).filter(|_| !self.entries.is_empty()) else {
            return service.clone();
        };
        let proxy = central_config::merged(destination(service, &proxy), &proxy, self);
        let mut service = Service::clone(service);
        service.mesh.get_or_insert_default().proxy = proxy.to_string();
        Arc::new(service)
    }

    /// Waits until an entry may have changed.
    pub(super) async fn changed<A: Api>(&self, server: &Server<A>) {
        if self.has_failed {
            return tokio::time::sleep(RETRY_PAUSE).await;
        }
        if self.asked.is_empty() {
            return std::future::pending().await;
        }
        let wait = |(query, index): &(Query, u64)| Box::pin(read(server, query.clone(), *index));
        let waits: Vec<_> = self.asked.iter().map(wait).collect();
        if !matches!(select_all(waits).await.0, Ok(Some(_))) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

impl EntryLookup for CentralConfig {
    fn find(&self, kind: &str, name: &str) -> Option<Value> {
        let mut found = self.entries.iter().filter(|entry| entry.kind == kind);
        let found = found.find(|entry| entry.name.eq_ignore_ascii_case(name))?;
        Some(entries::show(found))
    }

    fn of_kind(&self, kind: &str) -> Vec<Value> {
        let found = self.entries.iter().filter(|entry| entry.kind == kind);
        found.map(|entry| entries::show(entry)).collect()
    }
}

/// The `Proxy` object of a proxy or gateway.
fn proxy_of(service: &Service) -> Option<Value> {
    (!service.kind.is_empty()).then(|| match agent_state::topology::proxy(service) {
        Value::Null => json!({"MeshGateway": {}, "Expose": {}}),
        proxy => proxy,
    })
}

/// The services whose `service-defaults` apply to a proxy or gateway.
fn named_services(service: &Service) -> Vec<String> {
    let Some(proxy) = proxy_of(service) else {
        return Vec::new();
    };
    let upstreams = proxy["Upstreams"].as_array().into_iter().flatten();
    let names = upstreams.filter_map(|upstream| upstream["DestinationName"].as_str());
    names
        .chain([destination(service, &proxy)])
        .map(str::to_owned)
        .collect()
}

/// The service that a proxy is for, or the name of a gateway.
fn destination<'a>(service: &'a Service, proxy: &'a Value) -> &'a str {
    let named = proxy["DestinationServiceName"].as_str();
    named
        .filter(|name| !name.is_empty())
        .unwrap_or(&service.service)
}

/// A query with its index, and the entries that it found.
type Entries = ((Query, u64), Vec<Arc<ConfigEntry>>);

/// Reads entries through the agent cache; `None` if the token may not read them.
async fn read<A: Api>(
    server: &Server<A>,
    query: Query,
    min_index: u64,
) -> Result<Option<Entries>, Error> {
    let options = ReadOptions::stale_after(min_index, WAIT_MAX);
    let cache = Some(CacheControl::default());
    let reply = match server.api().find(&query, &options, cache).await {
        Ok(found) => found.reply(&query).await,
        Err(Error::Denied(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    match reply.answer {
        Answer::Entries(entries) => Ok(Some(((query, reply.index), entries))),
        _ => Err(Error::Unknown),
    }
}
