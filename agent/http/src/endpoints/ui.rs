//! `/v1/internal/ui/`: the endpoints of Consul's web UI, and `cluster`, which Consul does not have.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::Serialize;
use uuid::Uuid;

use crate::Context;
use crate::endpoint::Permission::{Agent, CheckedByServer};
use crate::endpoint::{Endpoint, RemoteCheck, endpoint};
use crate::error::Error;
use crate::render::{self, Shape};
use crate::request::{Params, Request};
use crate::response::{Response, empty};
use crate::result_filter::ResultFilter;
use agent_acl::{Access, Resource};
use agent_state::filter::schema;
use agent_state::views::NodeInfoView;
use agent_state::{CheckStatus, NodeInfo, queries};

pub(crate) mod cluster;
mod instances;
pub(crate) mod services;
mod summary;
pub(crate) mod syntax;
pub(crate) mod topology;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/internal/ui/nodes", CheckedByServer, nodes)
        .params(&["filter", "summary", "release"])
        .blocks(),
    endpoint!(GET, "/v1/internal/ui/node/", CheckedByServer, node)
        .params(&["release"])
        .blocks(),
    endpoint!(
        GET,
        "/v1/internal/ui/catalog-overview",
        Agent(Resource::Operator, Access::Read),
        overview
    )
    .blocks()
    .remote_check(RemoteCheck::OperatorRead),
];

/// All nodes with their services and checks. `?summary` omits services and their checks, and
/// `?release` adds each agent's own version as `Release`. Consul has neither parameter.
async fn nodes(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::NODE_INFO)?;
    let query = queries::node_infos(None);
    render::list(context, params, &query, None, async |infos| {
        let versions = Versions::of(context, params);
        if !params.has("summary") {
            return Ok(
                context.catalog_list(params, filter, infos, move |info, out| {
                    out.push(&view(info, &versions))
                }),
            );
        }
        // Apply the filter before summarizing, so that it can match fields that the summary omits.
        Ok(
            context.catalog_list(params, ResultFilter::default(), infos, move |info, out| {
                let whole = view(info, &versions);
                if filter.matches(&whole) {
                    out.push(&whole.summary());
                }
            }),
        )
    })
    .await
}

/// A node with its services and checks.
async fn node(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let query = queries::node_infos(Some(request.name("Missing node name")?));
    render::list(context, params, &query, None, async |infos| {
        Ok(match infos.first() {
            Some(info) => context.json(params, &view(info, &Versions::of(context, params))),
            None => empty(StatusCode::NOT_FOUND),
        })
    })
    .await
}

/// The versions of agents, from gossip.
#[derive(Default)]
struct Versions {
    /// The version of Consul that an agent is compatible with, by address.
    compatible: BTreeMap<String, String>,
    /// The agent's own version, by node id. Only with `?release`.
    releases: BTreeMap<Uuid, String>,
}

impl Versions {
    fn of(context: &Context, params: &Params) -> Self {
        let mut versions = Self::default();
        for member in context.node().membership().pools().versions() {
            if let Some(version) = member.compatible {
                versions
                    .compatible
                    .insert(member.address.to_string(), version.to_owned());
            }
            if params.has("release") {
                let release = member.release.unwrap_or_default().to_owned();
                versions.releases.insert(member.id, release);
            }
        }
        versions
    }
}

fn view<'a>(info: &'a NodeInfo, versions: &Versions) -> NodeInfoView<'a> {
    let version = versions.compatible.get(&info.node.address);
    let mut view = NodeInfoView::of(info, version.map(String::as_str));
    view.release = info
        .node
        .id
        .and_then(|id| versions.releases.get(&id).cloned());
    view
}

/// Counts nodes, instances and checks by status.
async fn overview(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let query = queries::node_infos(None);
    render::list(
        context,
        params,
        &query,
        Some(Shape::Overview),
        async |infos| Ok(context.json(params, &Overview::of(&infos))),
    )
    .await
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
        let mut services = BTreeMap::new();
        let mut checks = BTreeMap::new();
        for info in infos {
            // Index the checks by service, because a node may have thousands of services.
            let mut by_service: BTreeMap<&str, CheckStatus> = BTreeMap::new();
            for check in &info.checks {
                let worst = by_service.entry(&check.service_id).or_insert(check.status);
                *worst = check.status.max(*worst);
            }
            let worst = |id: &str| by_service.get(id).copied();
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
