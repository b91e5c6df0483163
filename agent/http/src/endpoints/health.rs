//! `/v1/health/`

use super::catalog::{
    count_query, has_meta, named, node_meta, tags, unexpected, with_central_config,
};
use crate::Context;
use crate::blocking::Headers;
use crate::error::Error;
use crate::near_sort::NearSort;
use crate::render::{Shape, read_and_render};
use crate::request::{Params, Request};
use crate::result_filter::ResultFilter;
use crate::server::ResponseFuture;
use agent_state::filter::schema;
use agent_state::views::{CheckView, HealthView};
use agent_state::{Answer, Query};

/// `GET /v1/health/node/NAME`: the checks of a node.
pub(crate) fn node(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    let query = named(name, "Missing node name").map(|node| Query::NodeChecks { node });
    list(context, request.params, query)
}

/// `GET /v1/health/checks/SERVICE`: the checks of a service.
pub(crate) fn service_checks(
    context: &Context,
    request: Request,
    name: String,
) -> ResponseFuture<'_> {
    let meta = node_meta(&request.params);
    let query = named(name, "Missing service name").map(|service| {
        if meta.is_empty() {
            Query::ServiceChecks { service }
        } else {
            Query::ChecksWithMeta {
                service: Some(service),
                state: "any".to_owned(),
                meta,
            }
        }
    });
    list(context, request.params, query)
}

/// `GET /v1/health/state/STATE`: the checks in a state.
pub(crate) fn state(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    let meta = node_meta(&request.params);
    let query = named(name, "Missing check state").map(|state| {
        if meta.is_empty() {
            Query::StateChecks { state }
        } else {
            Query::ChecksWithMeta {
                service: None,
                state,
                meta,
            }
        }
    });
    list(context, request.params, query)
}

fn list(context: &Context, params: Params, query: Result<Query, Error>) -> ResponseFuture<'_> {
    let parsed =
        query.and_then(|query| Ok((query, ResultFilter::from_params(&params, &schema::CHECK)?)));
    read_and_render(context, params, parsed, Some(Shape::Checks), show_checks)
}

fn show_checks(
    context: &Context,
    params: Params,
    filter: ResultFilter,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    Box::pin(async move {
        let Answer::Checks(mut found) = answer else {
            return Err(unexpected());
        };
        let near = NearSort::from_params(context, &params).await?;
        near.sort(&mut found, |check| &check.node);
        Ok(
            headers.add_to(context.catalog_list(&params, filter, found, |check, out| {
                out.push(&CheckView::of(check))
            })),
        )
    })
}

/// `GET /v1/health/service/NAME`: the instances of a service with their checks.
pub(crate) fn service(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    count_query(context, "health.service", &request.params, &name);
    instances(context, request, name, |service, tags, passing| {
        Query::ServiceHealth {
            service,
            tags,
            passing,
        }
    })
}

/// `GET /v1/health/connect/NAME`: the proxies and native instances of a service in the mesh, with their checks.
pub(crate) fn connect(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    count_query(context, "health.connect", &request.params, &name);
    instances(context, request, name, |service, tags, passing| {
        Query::MeshHealth {
            service,
            tags,
            passing,
        }
    })
}

/// `GET /v1/health/ingress/NAME`: the ingress gateways that expose a service, with their checks.
pub(crate) fn ingress(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    count_query(context, "health.ingress", &request.params, &name);
    instances(context, request, name, |service, tags, passing| {
        Query::IngressHealth {
            service,
            tags,
            passing,
        }
    })
}

fn instances(
    context: &Context,
    request: Request,
    name: String,
    query: impl FnOnce(String, Vec<String>, bool) -> Query,
) -> ResponseFuture<'_> {
    let params = request.params;
    let parsed = named(name, "Missing service name").and_then(|service| {
        let filter = ResultFilter::from_params(&params, &schema::SERVICE_HEALTH)?;
        let query = query(service, tags(&params), params.switch("passing")?);
        Ok((with_central_config(&params, query), filter))
    });
    read_and_render(context, params, parsed, Some(Shape::Health), show_instances)
}

fn show_instances(
    context: &Context,
    params: Params,
    filter: ResultFilter,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    Box::pin(async move {
        let Answer::ServiceHealth(mut found) = answer else {
            return Err(unexpected());
        };
        // There is no peering, so no cluster exports instances to this one.
        if params.non_empty("peer").is_some() {
            found.clear();
        }
        let near = NearSort::from_params(context, &params).await?;
        near.sort(&mut found, |entry| &entry.node.node);
        let meta = node_meta(&params);
        if !meta.is_empty() {
            found.retain(|entry| has_meta(&entry.node, &meta));
        }
        let response = context.catalog_list(&params, filter, found, |entry, out| {
            out.push(&HealthView::of(entry))
        });
        Ok(headers.add_to(response))
    })
}
