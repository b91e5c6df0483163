//! `/v1/health/`

use std::sync::Arc;

use super::catalog::{count_query, has_meta, node_meta, tags, with_central_config};
use crate::Context;
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, Selection, Subject, endpoint};
use crate::error::Error;
use crate::near_sort::NearSort;
use crate::render::{self, Shape};
use crate::request::{Params, Request};
use crate::response::Response;
use crate::result_filter::ResultFilter;
use agent_filter::schema;
use agent_state::queries::{self, TypedQuery};
use agent_state::views::{CheckView, HealthView};
use agent_state::{Check, ServiceHealth};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/health/service/", CheckedByServer, service)
        .params(INSTANCE_PARAMS)
        .blocks_on(Selection::ByFilterOrToken)
        .subject(Subject::Service),
    endpoint!(GET, "/v1/health/connect/", CheckedByServer, connect)
        .params(INSTANCE_PARAMS)
        .blocks_on(Selection::ByFilterOrToken)
        .subject(Subject::Service),
    endpoint!(GET, "/v1/health/ingress/", CheckedByServer, ingress)
        .params(INSTANCE_PARAMS)
        .blocks_on(Selection::ByFilterOrToken)
        .subject(Subject::Service),
    endpoint!(GET, "/v1/health/node/", CheckedByServer, node)
        .params(&["filter", "near"])
        .blocks_on(Selection::ByFilterOrToken),
    endpoint!(GET, "/v1/health/checks/", CheckedByServer, service_checks)
        .params(&["filter", "near", "node-meta"])
        .blocks_on(Selection::ByFilterOrToken)
        .subject(Subject::Service),
    endpoint!(GET, "/v1/health/state/", CheckedByServer, state)
        .params(&["filter", "near", "node-meta"])
        .blocks_on(Selection::ByFilterOrToken),
];

/// The parameters of the endpoints that list instances.
const INSTANCE_PARAMS: &[&str] = &[
    "passing",
    "tag",
    "filter",
    "near",
    "node-meta",
    "merge-central-config",
    "peer",
];

/// The instances of a service, with their checks.
async fn service(context: &Context, request: &Request) -> Result<Response, Error> {
    count_query(context, "health.service", request);
    instances(context, request, queries::service_health).await
}

/// The proxies and native instances of a service in the mesh, with their checks.
async fn connect(context: &Context, request: &Request) -> Result<Response, Error> {
    count_query(context, "health.connect", request);
    instances(context, request, queries::mesh_health).await
}

/// The ingress gateways that expose a service, with their checks.
async fn ingress(context: &Context, request: &Request) -> Result<Response, Error> {
    count_query(context, "health.ingress", request);
    instances(context, request, queries::ingress_health).await
}

async fn instances(
    context: &Context,
    request: &Request,
    query: fn(String, Vec<String>, bool) -> TypedQuery<Vec<ServiceHealth>>,
) -> Result<Response, Error> {
    let params = &request.params;
    let service = request.name("Missing service name")?;
    let filter = ResultFilter::from_params(params, &schema::SERVICE_HEALTH)?;
    let query = with_central_config(
        params,
        query(service, tags(params), params.switch("passing")?),
    );

    render::list(
        context,
        params,
        &query,
        Some(Shape::Health),
        async |mut found| {
            // There is no peering, so no cluster exports instances to this one.
            if params.non_empty("peer").is_some() {
                found.clear();
            }
            let near = NearSort::from_params(context, params).await?;
            near.sort(&mut found, |entry| &entry.node.node);
            let meta = node_meta(params);
            if !meta.is_empty() {
                found.retain(|entry| has_meta(&entry.node, &meta));
            }
            Ok(context.catalog_list(params, filter, found, |entry, out| {
                out.push(&HealthView::of(entry))
            }))
        },
    )
    .await
}

/// The checks of a node.
async fn node(context: &Context, request: &Request) -> Result<Response, Error> {
    let query = queries::node_checks(request.name("Missing node name")?);
    checks(context, &request.params, &query).await
}

/// The checks of a service.
async fn service_checks(context: &Context, request: &Request) -> Result<Response, Error> {
    let service = request.name("Missing service name")?;
    let query = match node_meta(&request.params) {
        meta if meta.is_empty() => queries::service_checks(service),
        meta => queries::checks_with_meta(Some(service), "any".to_owned(), meta),
    };
    checks(context, &request.params, &query).await
}

/// The checks in a state.
async fn state(context: &Context, request: &Request) -> Result<Response, Error> {
    let state = request.name("Missing check state")?;
    let query = match node_meta(&request.params) {
        meta if meta.is_empty() => queries::state_checks(state),
        meta => queries::checks_with_meta(None, state, meta),
    };
    checks(context, &request.params, &query).await
}

async fn checks(
    context: &Context,
    params: &Params,
    query: &TypedQuery<Vec<Arc<Check>>>,
) -> Result<Response, Error> {
    let filter = ResultFilter::from_params(params, &schema::CHECK)?;
    render::list(
        context,
        params,
        query,
        Some(Shape::Checks),
        async |mut found| {
            let near = NearSort::from_params(context, params).await?;
            near.sort(&mut found, |check| &check.node);
            Ok(context.catalog_list(params, filter, found, |check, out| {
                out.push(&CheckView::of(check))
            }))
        },
    )
    .await
}
