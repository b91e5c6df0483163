//! `/v1/internal/ui/`: the endpoints of Consul's web UI, and `cluster`, which Consul does not have.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::ready;
use hyper::StatusCode;
use serde::Serialize;

use super::catalog::{named, unexpected};
use crate::http::blocking::{Headers, read_and_render, read_now};
use crate::http::error::Error;
use crate::http::request::{Params, Request};
use crate::http::response::empty;
use crate::http::result_filter::ResultFilter;
use crate::http::server::ResponseFuture;
use crate::http::views::{HealthView, NodeInfoView};
use crate::http::{Api, Server};
use agent_state::entries::gateways::{API, INGRESS, TERMINATING};
use agent_state::filter::schema;
use agent_state::{Answer, CheckStatus, NodeInfo, Query, ServiceHealth};

pub(crate) mod cluster;
mod problems;
mod summary;
pub(crate) mod topology;

use summary::{Summary, summaries};

/// `GET /v1/internal/ui/nodes`: all nodes with their services and checks.
pub(crate) fn nodes<A: Api>(server: &Server<A>, request: Request) -> ResponseFuture<'_> {
    let params = request.params;
    let parsed = ResultFilter::from_params(&params, &schema::NODE_INFO)
        .map(|filter| (Query::NodeInfos { node: None }, filter));
    read_and_render(server, params, parsed, show_nodes)
}

fn show_nodes<A: Api>(
    server: &Server<A>,
    params: Params,
    filter: ResultFilter,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    let shown = infos(answer).map(|infos| {
        let versions = versions(server);
        let shown = infos.iter().map(|info| view(info, &versions));
        headers.add_to(server.json(&params, &filter.apply(shown)))
    });
    Box::pin(ready(shown))
}

/// `GET /v1/internal/ui/node/NAME`: a node with its services and checks.
pub(crate) fn node<A: Api>(
    server: &Server<A>,
    request: Request,
    name: String,
) -> ResponseFuture<'_> {
    let parsed =
        named(name, "Missing node name").map(|node| (Query::NodeInfos { node: Some(node) }, ()));
    read_and_render(server, request.params, parsed, show_node)
}

fn show_node<A: Api>(
    server: &Server<A>,
    params: Params,
    (): (),
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    let shown = infos(answer).map(|infos| {
        headers.add_to(match infos.first() {
            Some(info) => server.json(&params, &view(info, &versions(server))),
            None => empty(StatusCode::NOT_FOUND),
        })
    });
    Box::pin(ready(shown))
}

fn infos(answer: Answer) -> Result<Vec<NodeInfo>, Error> {
    match answer {
        Answer::NodeInfos(infos) => Ok(infos),
        _ => Err(unexpected()),
    }
}

/// The versions of nodes by address, from gossip.
fn versions<A: Api>(server: &Server<A>) -> BTreeMap<String, String> {
    let (lan, wan) = (server.api().members(), server.api().wan_members());
    let members = wan.iter().chain(&lan);
    members
        .filter_map(|member| {
            // The tag is `VERSION:REVISION`.
            let version = member.tags.get("build")?.split(':').next()?;
            Some((member.addr.ip().to_string(), version.to_owned()))
        })
        .collect()
}

fn view<'a>(info: &'a NodeInfo, versions: &BTreeMap<String, String>) -> NodeInfoView<'a> {
    let version = versions.get(&info.node.address);
    NodeInfoView::of(info, version.map(String::as_str))
}

/// `GET /v1/internal/ui/services`: a summary of each service. The filter applies to instances.
pub(crate) fn services<A: Api>(server: &Server<A>, request: Request) -> ResponseFuture<'_> {
    let params = request.params;
    let parsed = ResultFilter::from_params(&params, &schema::SERVICE_HEALTH)
        .map(|filter| (Query::NodeInfos { node: None }, filter));
    read_and_render(server, params, parsed, show_services)
}

fn show_services<A: Api>(
    server: &Server<A>,
    params: Params,
    filter: ResultFilter,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    Box::pin(async move {
        let infos = infos(answer)?;
        let instances: Vec<_> = infos.iter().flat_map(instances).collect();
        let instances = instances
            .iter()
            .filter(|one| filter.matches_all() || filter.matches(&HealthView::of(one)));
        let mut services = summaries(instances);
        let mut behind_gateway = BTreeSet::new();
        let is_gateway =
            |summary: &&Summary<'_>| [API, INGRESS, TERMINATING].contains(&summary.kind);
        let gateways = services.values().filter(is_gateway);
        let gateways: Vec<_> = gateways.map(|summary| summary.name.to_owned()).collect();
        for gateway in gateways {
            let query = Query::GatewayServices {
                gateway: gateway.clone(),
            };
            let Answer::GatewayServices(linked) = read_now(server, &params, query).await? else {
                return Err(unexpected());
            };
            if let Some(summary) = services.get_mut(gateway.as_str()) {
                summary.gateway_config.associated_service_count = linked.len();
            }
            behind_gateway.extend(linked.into_iter().map(|one| one.service));
        }
        let shown = services.values().map(|summary| ServiceEntry {
            summary,
            connected_with_proxy: summary.has_proxy,
            connected_with_gateway: summary.instance_count > 0
                && behind_gateway.contains(summary.name),
        });
        let shown: Vec<_> = shown.collect();
        Ok(headers.add_to(server.json(&params, &shown)))
    })
}

/// An entry of `/v1/internal/ui/services`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceEntry<'a> {
    #[serde(flatten)]
    summary: &'a Summary<'a>,
    connected_with_proxy: bool,
    connected_with_gateway: bool,
}

/// A node's service instances, each with its own and the node's checks.
fn instances(info: &NodeInfo) -> impl Iterator<Item = ServiceHealth> {
    // A node may have thousands of services.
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

/// `GET /v1/internal/ui/catalog-overview`: counts nodes, instances and checks by status.
pub(crate) fn overview<A: Api>(server: &Server<A>, request: Request) -> ResponseFuture<'_> {
    let parsed = Ok((Query::NodeInfos { node: None }, ()));
    read_and_render(server, request.params, parsed, show_overview)
}

fn show_overview<A: Api>(
    server: &Server<A>,
    params: Params,
    (): (),
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    let shown =
        infos(answer).map(|infos| headers.add_to(server.json(&params, &Overview::of(&infos))));
    Box::pin(ready(shown))
}

/// The response of `/v1/internal/ui/catalog-overview`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Overview<'a> {
    /// A single entry for all nodes; null if there are none.
    nodes: Option<[Health<'a>; 1]>,
    services: Option<Vec<Health<'a>>>,
    checks: Option<Vec<Health<'a>>>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Health<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    total: usize,
    passing: usize,
    warning: usize,
    critical: usize,
}

impl<'a> Overview<'a> {
    fn of(infos: &'a [NodeInfo]) -> Self {
        let mut nodes = Health::default();
        let (mut services, mut checks) = (BTreeMap::new(), BTreeMap::new());
        for info in infos {
            let worst = |id: &str| {
                let own = info.checks.iter().filter(|check| check.service_id == id);
                own.map(|check| check.status)
                    .max_by_key(|status| badness(*status))
            };
            nodes.add(worst("").unwrap_or(CheckStatus::Passing));
            for service in &info.services {
                let status = worst(&service.id).unwrap_or(CheckStatus::Passing);
                Health::named(&mut services, &service.service).add(status);
            }
            for check in &info.checks {
                Health::named(&mut checks, &check.name).add(check.status);
            }
        }
        let list = |all: BTreeMap<&'a str, Health<'a>>| {
            (!all.is_empty()).then(|| all.into_values().collect())
        };
        Self {
            nodes: (nodes.total > 0).then_some([nodes]),
            services: list(services),
            checks: list(checks),
        }
    }
}

impl<'a> Health<'a> {
    fn named<'s>(all: &'s mut BTreeMap<&'a str, Self>, name: &'a str) -> &'s mut Self {
        let new = || Self {
            name,
            ..Self::default()
        };
        all.entry(name).or_insert_with(new)
    }

    fn add(&mut self, status: CheckStatus) {
        self.total += 1;
        match status {
            CheckStatus::Passing => self.passing += 1,
            CheckStatus::Warning => self.warning += 1,
            CheckStatus::Critical => self.critical += 1,
        }
    }
}

fn badness(status: CheckStatus) -> u8 {
    match status {
        CheckStatus::Passing => 0,
        CheckStatus::Warning => 1,
        CheckStatus::Critical => 2,
    }
}
