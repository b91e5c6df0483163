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
use agent_filter::schema;
use agent_state::views::NodeInfoView;
use agent_state::{CatalogOverview, NodeInfo, queries};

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
                    out.push(&versions.view(info, NodeInfoView::of))
                }),
            );
        }
        // Apply the filter before summarizing, so that it can match fields that the summary omits.
        Ok(
            context.catalog_list(params, ResultFilter::default(), infos, move |info, out| {
                if filter.matches_all() || filter.matches(&versions.view(info, NodeInfoView::of)) {
                    out.push(&versions.view(info, NodeInfoView::summary));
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
            Some(info) => context.json(
                params,
                &Versions::of(context, params).view(info, NodeInfoView::of),
            ),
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

    /// The view that `show` builds, with the versions of the node's agent.
    fn view<'a>(
        &self,
        info: &'a NodeInfo,
        show: fn(&'a NodeInfo, Option<&str>) -> NodeInfoView<'a>,
    ) -> NodeInfoView<'a> {
        let version = self.compatible.get(&info.node.address);
        let mut view = show(info, version.map(String::as_str));
        view.release = info.node.id.and_then(|id| self.releases.get(&id).cloned());
        view
    }
}

/// Counts nodes, instances and checks by status.
async fn overview(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let query = queries::catalog_overview();
    render::list(
        context,
        params,
        &query,
        Some(Shape::Overview),
        async |counts| Ok(context.compact_json(params, &Overview::of(&counts))),
    )
    .await
}

/// The response of `/v1/internal/ui/catalog-overview`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Overview<'a> {
    /// A single entry for all nodes; null if there are none.
    nodes: Option<Vec<Health<'a>>>,
    services: Option<Vec<Health<'a>>>,
    checks: Option<Vec<Health<'a>>>,
}

#[derive(Serialize)]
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
    fn of(counts: &'a CatalogOverview) -> Self {
        let list = |rows: &'a [(String, [usize; 3])]| {
            let views = rows.iter().map(|(name, counts)| Health::of(name, *counts));
            (!rows.is_empty()).then(|| views.collect())
        };
        let nodes = Health::of("", counts.nodes);
        Self {
            nodes: (nodes.total > 0).then(|| vec![nodes]),
            services: list(&counts.services),
            checks: list(&counts.checks),
        }
    }
}

impl<'a> Health<'a> {
    fn of(name: &'a str, [passing, warning, critical]: [usize; 3]) -> Self {
        Self {
            name,
            total: passing + warning + critical,
            passing,
            warning,
            critical,
        }
    }
}
