//! `/v1/catalog/`

pub(crate) mod bodies;
mod check_definition;
pub(super) mod external_node;
mod service_names;

use std::collections::BTreeMap;

use futures::future::ready;

use crate::Context;
use crate::blocking::{Headers, check_scope};
use crate::error::Error;
use crate::json;
use crate::near_sort::NearSort;
use crate::render::{Shape, read_and_render};
use crate::request::{Params, Request};
use crate::response::Response;
use crate::result_filter::ResultFilter;
use crate::server::ResponseFuture;
use agent_node::ReadOptions;
use agent_state::filter::schema;
use agent_state::name::is_same_name;
use agent_state::views::{CatalogService, NodeService, NodeWithServiceMap, NodeWithServices};
use agent_state::{
    Answer, Command, Deregister, Node, Query, ServiceHealth, ServiceNode, ServicesOfNode,
};
use bodies::{Deregistration, Registration};
pub(crate) use service_names::services;

/// `GET /v1/catalog/datacenters`: known datacenters, nearest first.
pub(crate) async fn datacenters(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(context.settings(), &request.params)?;
    let found = context.node().datacenters().await?;
    let names: Vec<&str> = found
        .iter()
        .map(|datacenter| datacenter.name.as_str())
        .collect();
    Ok(context.json(&request.params, &names))
}

/// `GET /v1/catalog/nodes`.
pub(crate) fn nodes(context: &Context, request: Request) -> ResponseFuture<'_> {
    let params = request.params;
    let parsed = ResultFilter::from_params(&params, &schema::NODE).map(|filter| {
        let meta = node_meta(&params);
        (Query::Nodes { meta }, filter)
    });
    read_and_render(context, params, parsed, Some(Shape::Nodes), show_nodes)
}

fn show_nodes(
    context: &Context,
    params: Params,
    filter: ResultFilter,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    Box::pin(async move {
        let Answer::Nodes(mut nodes) = answer else {
            return Err(unexpected());
        };
        let near = NearSort::from_params(context, &params).await?;
        near.sort(&mut nodes, |node| &node.node);
        Ok(
            headers
                .add_to(context.catalog_list(&params, filter, nodes, |node, out| out.push(node))),
        )
    })
}

/// `GET /v1/catalog/service/NAME`: the instances of a service.
pub(crate) fn service(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    count_query(context, "catalog.service", &request.params, &name);
    instances(context, request, name, |service, tags| {
        Query::ServiceNodes { service, tags }
    })
}

/// `GET /v1/catalog/connect/NAME`: the proxies and native instances that accept mesh connections for a service.
pub(crate) fn connect(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    count_query(context, "catalog.connect", &request.params, &name);
    instances(context, request, name, |service, tags| Query::MeshHealth {
        service,
        tags,
        passing: false,
    })
}

/// Counts a query for a service under Consul's metric names. Consul counts on the server, whereas this implementation counts on
/// the agent that receives the request.
pub(crate) fn count_query(context: &Context, family: &str, params: &Params, service: &str) {
    if service.is_empty() {
        return;
    }
    let metrics = context.metrics();
    if context.node().inherits_policy() {
        // Omit the service name. On a client agent that inherits its ACL policy from the servers, metrics are readable without a
        // token.
        return metrics.count_bounded(&format!("{family}.query"), &[]);
    }
    metrics.count_bounded(&format!("{family}.query"), &[("service", service)]);
    let mut tags: Vec<_> = params.all("tag").collect();
    if !tags.is_empty() {
        // Sort the tags for a stable value, and join them into one label, because Prometheus forbids duplicate label names.
        tags.sort_unstable();
        let labels = [("service", service), ("tag", &*tags.join(","))];
        metrics.count_bounded(&format!("{family}.query-tags"), &labels);
    }
}

fn instances(
    context: &Context,
    request: Request,
    name: String,
    query: impl FnOnce(String, Vec<String>) -> Query,
) -> ResponseFuture<'_> {
    let params = request.params;
    let parsed = ResultFilter::from_params(&params, &schema::SERVICE_NODE).and_then(|filter| {
        let query = query(named(name, "Missing service name")?, tags(&params));
        Ok((with_central_config(&params, query), filter))
    });
    read_and_render(
        context,
        params,
        parsed,
        Some(Shape::Instances),
        show_instances,
    )
}

fn show_instances(
    context: &Context,
    params: Params,
    filter: ResultFilter,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    Box::pin(async move {
        let mut found = match answer {
            Answer::ServiceNodes(found) => found,
            Answer::ServiceHealth(found) => found
                .into_iter()
                .map(|ServiceHealth { node, service, .. }| ServiceNode { node, service })
                .collect(),
            _ => return Err(unexpected()),
        };
        let near = NearSort::from_params(context, &params).await?;
        near.sort(&mut found, |entry| &entry.node.node);
        let meta = node_meta(&params);
        found.retain(|entry| has_meta(&entry.node, &meta));
        let response = context.catalog_list(&params, filter, found, |entry, out| {
            out.push(&CatalogService::of(entry))
        });
        Ok(headers.add_to(response))
    })
}

/// `GET /v1/catalog/node/NAME`: a node with its services by id.
pub(crate) fn node(context: &Context, request: Request, name: String) -> ResponseFuture<'_> {
    services_of(
        context,
        request.params,
        name,
        |context, params, filter, found| {
            let shows = |service: &NodeService<'_>| filter.matches(service);
            let found = found.map(|found| NodeWithServiceMap::of(found, shows));
            context.json(params, &found)
        },
    )
}

/// `GET /v1/catalog/node-services/NAME`: a node with its services in a list.
pub(crate) fn node_services(
    context: &Context,
    request: Request,
    name: String,
) -> ResponseFuture<'_> {
    services_of(
        context,
        request.params,
        name,
        |context, params, filter, found| {
            let shows = |service: &NodeService<'_>| filter.matches(service);
            context.json(params, &NodeWithServices::of(found, shows))
        },
    )
}

/// A function that renders the services of a node.
type ShowServices = fn(&Context, &Params, &ResultFilter, Option<&ServicesOfNode>) -> Response;

fn services_of(
    context: &Context,
    params: Params,
    node: String,
    show: ShowServices,
) -> ResponseFuture<'_> {
    let parsed = ResultFilter::from_params(&params, &schema::NODE_SERVICE).and_then(|filter| {
        let node = named(node, "Missing node name")?;
        let query = with_central_config(&params, Query::NodeServices { node });
        Ok((query, (filter, show)))
    });
    read_and_render(context, params, parsed, None, show_services_of)
}

fn show_services_of(
    context: &Context,
    params: Params,
    (filter, show): (ResultFilter, ShowServices),
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    let shown = match answer {
        Answer::NodeServices(found) => {
            Ok(headers.add_to(show(context, &params, &filter, found.as_ref())))
        }
        _ => Err(unexpected()),
    };
    Box::pin(ready(shown))
}

/// `PUT /v1/catalog/register`: registers a node, a service and checks.
pub(crate) async fn register(context: &Context, mut request: Request) -> Result<Response, Error> {
    check_scope(context.settings(), &request.params)?;
    let body = request.json_body(context.settings()).await?;
    let body = json::decode_strict::<Registration>(&body, bodies::IGNORED_FIELDS)?;
    json::refuse_unknown(body.unknown_fields())?;
    let context = &named_in_body(context, &request.params, &body.datacenter);
    let command = Command::Register(Box::new(body.into_command(context.datacenter())?));
    context.admit_command(&request, &command)?;
    external_node::register(context, command).await?;
    Ok(context.json(&request.params, &true))
}

/// `PUT /v1/catalog/deregister`: removes a node, a service or a check.
pub(crate) async fn deregister(context: &Context, mut request: Request) -> Result<Response, Error> {
    check_scope(context.settings(), &request.params)?;
    let sent = request.json_body(context.settings()).await?;
    let body = json::decode_strict(&sent, bodies::IGNORED_IN_DEREGISTRATION)?;
    let Deregistration {
        datacenter,
        node,
        serviceid,
        checkid,
        id,
        name,
    } = body;
    let context = &named_in_body(context, &request.params, &datacenter);
    if node.is_empty() {
        return Err(Error::internal("Must provide node"));
    }

    // If both IDs are set, Consul removes the service, which also removes its checks.
    let what = if !serviceid.is_empty() {
        let id = serviceid;
        Deregister::Service { node, id }
    } else if !checkid.is_empty() {
        let id = checkid;
        Deregister::Check { node, id }
    } else {
        require_whole_node(context, &node, &id, &name).await?;
        Deregister::Node { node }
    };

    let command = Command::Deregister(what);
    context.admit_command(&request, &command)?;
    context.apply(command).await?;
    Ok(context.json(&request.params, &true))
}

/// Refuses to remove a node if the body's `ID` or `Name` refers to something else. Matching values are accepted,
/// because clients may send back a node that they have read.
async fn require_whole_node(
    context: &Context,
    node: &str,
    id: &str,
    name: &str,
) -> Result<(), Error> {
    let refuse = |field: &str| {
        Err(Error::bad_request(format!(
            "{field} does not match the node {node:?}: set ServiceID or CheckID, or omit {field} to remove the whole node"
        )))
    };
    let is_other = |value: &str| !value.is_empty() && !is_same_name(value, node);
    if is_other(name) {
        return refuse("Name");
    }
    if is_other(id) {
        let query = Query::Node {
            node: node.to_owned(),
        };
        let reply = context
            .node()
            .read_untyped(query, ReadOptions::default())
            .await?;
        if let Answer::Node(Some(known)) = reply.answer
            && known
                .id
                .is_none_or(|own| uuid::Uuid::parse_str(id) != Ok(own))
        {
            return refuse("ID");
        }
    }
    Ok(())
}

/// Returns a handle for the datacenter that is named in the request body. `?dc=` takes precedence.
pub(super) fn named_in_body(context: &Context, params: &Params, datacenter: &str) -> Context {
    match (params.non_empty("dc"), datacenter) {
        (Some(_), _) | (None, "") => context.for_datacenter(context.datacenter()),
        (None, datacenter) => context.for_datacenter(datacenter),
    }
}

/// `?node-meta=key:value`, repeatable.
pub(crate) fn node_meta(params: &Params) -> BTreeMap<String, String> {
    let pairs = params.all("node-meta");
    let pairs = pairs.map(|pair| pair.split_once(':').unwrap_or((pair, "")));
    pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
}

/// `?merge-central-config`: merges config entries into proxies and gateways.
pub(crate) fn with_central_config(params: &Params, query: Query) -> Query {
    if params.has("merge-central-config") {
        query.merged()
    } else {
        query
    }
}

/// `?tag=`, repeatable.
pub(crate) fn tags(params: &Params) -> Vec<String> {
    let tags = params.all("tag").filter(|tag| !tag.is_empty());
    tags.map(str::to_owned).collect()
}

pub(crate) fn has_meta(node: &Node, meta: &BTreeMap<String, String>) -> bool {
    meta.iter().all(|(k, v)| node.meta.get(k) == Some(v))
}

pub(crate) fn named(name: String, missing: &'static str) -> Result<String, Error> {
    if name.is_empty() {
        return Err(Error::bad_request(missing));
    }
    Ok(name)
}

/// The error for an answer of the wrong type, for example from a server of another version.
pub(crate) fn unexpected() -> Error {
    Error::internal("rpc error making call: unexpected response")
}
