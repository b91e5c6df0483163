//! `GET /v1/internal/ui/services`: a summary of each service.
//!
//! An open UI page re-queries after every catalog change, so a server caches the summaries and rebuilds only those of services
//! that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;

use super::instances::InstanceCounts;
use super::summary::{Summary, summaries};
use crate::Context;
use crate::blocking::{Read, read_now};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, endpoint};
use crate::error::Error;
use crate::request::{Params, Request};
use crate::response::{Body, Response};
use crate::result_filter::ResultFilter;
use agent_entries::name::fold;
use agent_entries::{EntryList, Kind, central_config};
use agent_filter::schema;
use agent_node::{BoundedCache, WholeCatalog};
use agent_state::views::HealthView;
use agent_state::{NodeInfo, ProxyMode, ServiceHealth, queries};

pub(crate) const ENDPOINTS: &[Endpoint] =
    &[
        endpoint!(GET, "/v1/internal/ui/services", CheckedByServer, services)
            .params(&["filter", "health"])
            .blocks(),
    ];

/// Time without a request after which the summaries are dropped. Longer than the blocking queries of a page.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(120);

type SharedSummary = Arc<Summary<'static>>;

/// Keyed by lower-case name. Each value has the service's version and one summary for each spelling of its name.
type Services = BTreeMap<Arc<str>, ([u64; 2], Vec<SharedSummary>)>;

/// The summaries of the whole catalog.
pub(crate) struct SummaryCache(BoundedCache<(), Mutex<Services>>);

impl Default for SummaryCache {
    fn default() -> Self {
        Self(BoundedCache::new(UNUSED_TIME_MAX))
    }
}

impl SummaryCache {
    /// The summaries of all services in this state, in no particular order.
    fn of(&self, store: WholeCatalog<'_>) -> Vec<SharedSummary> {
        let cached = self.0.get_or_insert_with((), Mutex::default);
        let mut services = cached.lock();
        let mut before = std::mem::take(&mut *services);
        for (name, version) in store.service_versions() {
            let known = before.remove(&name).filter(|(known, _)| *known == version);
            let current = known.unwrap_or_else(|| (version, summaries_of(store, &name)));
            services.insert(name, current);
        }

        services
            .values()
            .flat_map(|(_, summaries)| summaries.clone())
            .collect()
    }
}

fn summaries_of(store: WholeCatalog<'_>, name: &str) -> Vec<SharedSummary> {
    let instances = store.instances_and_proxies(name);
    let own = summaries(instances.iter()).into_values();
    let own = own.filter(|summary| fold(&summary.name) == name);
    own.map(|summary| Arc::new(summary.into_owned())).collect()
}

/// Lists the service summaries. As in Consul, a summary covers only the instances that match the filter.
///
/// With `?health`, which Consul does not have, the filter selects the services that have a matching instance, each summary
/// covers the whole service, and `Instances` counts its instances by health.
async fn services(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::SERVICE_HEALTH)?;
    let query = queries::node_infos(None);
    let read = Read::new(context, params, query.query())?;
    let found = read.find(context, query.query()).await?;
    if found.is_large(query.query()) {
        agent_env::move_to_pool().await;
    }

    let mut headers = read.headers(context, &found, found.index(query.query()));
    let mut memory = None;
    let mut services = match found.whole_catalog() {
        Some(store) if filter.matches_all() => context.summaries().of(store),
        _ => {
            memory = Some(context.memory().reserve(found.bytes(query.query())).await);
            let reply = found.reply(query.query()).await.typed::<Vec<NodeInfo>>()?;
            headers = headers.filtered(context, reply.filtered);
            if params.has("health") {
                whole_summaries(&reply.answer, &filter)
            } else {
                summaries_of_nodes(&reply.answer, &filter)
            }
        }
    };

    apply_central_modes(context, params, &mut services).await?;
    let response = with_gateways(context, params, services).await?;
    if let (Body::List(list), Some(memory)) = (&response.body, memory) {
        list.hold(memory, None);
    }
    Ok(headers.add_to(response))
}

fn summaries_of_nodes(nodes: &[NodeInfo], filter: &ResultFilter) -> Vec<SharedSummary> {
    let instances = nodes.iter().flat_map(instances);
    let instances = instances
        .filter(|instance| filter.matches_all() || filter.matches(&HealthView::of(instance)));
    let instances: Vec<_> = instances.collect();
    let all = summaries(instances.iter()).into_values();
    all.map(|summary| Arc::new(summary.into_owned())).collect()
}

/// Summarizes all instances of each service that has at least one instance matching the filter.
fn whole_summaries(nodes: &[NodeInfo], filter: &ResultFilter) -> Vec<SharedSummary> {
    let instances: Vec<_> = nodes.iter().flat_map(instances).collect();
    let mut all = summaries(instances.iter());
    if !filter.matches_all() {
        let matching = instances.iter();
        let matching = matching.filter(|instance| filter.matches(&HealthView::of(instance)));
        let names: BTreeSet<&str> = matching
            .map(|instance| instance.service.service.as_str())
            .collect();
        all.retain(|name, _| names.contains(name));
    }
    let all = all.into_values();
    all.map(|summary| Arc::new(summary.into_owned())).collect()
}

/// Applies the `Mode` of config entries to the services whose proxies have none.
async fn apply_central_modes(
    context: &Context,
    params: &Params,
    services: &mut [SharedSummary],
) -> Result<(), Error> {
    if !services.iter().any(|summary| summary.inherits_mode()) {
        return Ok(());
    }
    let mut defaults = Vec::new();
    for kind in [Kind::ProxyDefaults, Kind::ServiceDefaults] {
        defaults.extend(read_now(context, params, queries::entries(kind.into())).await?);
    }
    let defaults = EntryList::from(defaults);
    for summary in services {
        if summary.inherits_mode()
            && ProxyMode::parse(central_config::mode(&summary.name, &defaults))
                == ProxyMode::Transparent
        {
            Arc::make_mut(summary).transparent_proxy = true;
        }
    }
    Ok(())
}

/// Builds the response, adding the information from gateway config entries to the summaries.
async fn with_gateways(
    context: &Context,
    params: &Params,
    mut services: Vec<SharedSummary>,
) -> Result<Response, Error> {
    services.sort_by(|a, b| a.name.cmp(&b.name));

    let mut behind_gateway = BTreeSet::new();
    for summary in &mut services {
        if !matches!(
            summary.kind.parse(),
            Ok(Kind::ApiGateway | Kind::IngressGateway | Kind::TerminatingGateway)
        ) {
            continue;
        }
        let gateway = summary.name.to_string();
        let linked = read_now(context, params, queries::gateway_services(gateway)).await?;
        Arc::make_mut(summary)
            .gateway_config
            .associated_service_count = linked.len();
        behind_gateway.extend(linked.into_iter().map(|link| link.service));
    }

    let with_health = params.has("health");
    Ok(context.list(
        params,
        ResultFilter::default(),
        services,
        move |summary, out| {
            out.push(&ServiceEntry {
                summary,
                instances: with_health.then_some(summary.instances),
                connected_with_proxy: summary.has_proxy,
                connected_with_gateway: summary.instance_count > 0
                    && behind_gateway.contains(&*summary.name),
            });
        },
    ))
}

/// An entry of the response.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceEntry<'a> {
    #[serde(flatten)]
    summary: &'a Summary<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    instances: Option<InstanceCounts>,
    connected_with_proxy: bool,
    connected_with_gateway: bool,
}

/// A node's service instances, each with its own and the node's checks.
fn instances(info: &NodeInfo) -> impl Iterator<Item = ServiceHealth> {
    // Index the checks by service, because a node may have thousands of services.
    let mut by_service: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for check in &info.checks {
        let checks = by_service.entry(&check.service_id).or_default();
        checks.push(check.clone());
    }
    let of_node = by_service.remove("").unwrap_or_default();
    info.services.iter().map(move |service| {
        let own = by_service.get(service.id.as_str());
        let checks = of_node.iter().chain(own.into_iter().flatten());
        ServiceHealth {
            node: info.node.clone(),
            service: service.clone(),
            checks: checks.cloned().collect(),
        }
    })
}
