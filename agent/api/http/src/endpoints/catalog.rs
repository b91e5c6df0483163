//! `/v1/catalog/`

pub(crate) mod bodies;
mod check_definition;
pub(super) mod external_node;
mod service_names;

use std::collections::BTreeMap;

use crate::Context;
use crate::blocking::check_scope;
use crate::endpoint::Permission::{CheckedByServer, Public};
use crate::endpoint::{Datacenter, Endpoint, Limit, Selection, Subject, endpoint};
use crate::error::Error;
use crate::json;
use crate::near_sort::NearSort;
use crate::render::{self, Shape};
use crate::request::{Params, Request};
use crate::response::Response;
use crate::result_filter::ResultFilter;
use agent_entries::name::is_same_name;
use agent_filter::schema;
use agent_node::ReadOptions;
use agent_state::queries::{self, TypedQuery};
use agent_state::views::{CatalogService, NodeService, NodeWithServiceMap, NodeWithServices};
use agent_state::{Command, Deregister, Node, ServiceHealth, ServiceNode, ServicesOfNode};
use bodies::{Deregistration, Registration};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/catalog/service/", CheckedByServer, service)
        .params(&["tag", "filter", "near", "node-meta", "merge-central-config"])
        .blocks_on(Selection::ByFilterOrToken)
        .subject(Subject::Service),
    endpoint!(
        GET,
        "/v1/catalog/services",
        CheckedByServer,
        service_names::services
    )
    .params(&["filter", "node-meta"])
    .blocks_on(Selection::ByFilterOrToken),
    endpoint!(GET, "/v1/catalog/nodes", CheckedByServer, nodes)
        .params(&["filter", "near", "node-meta"])
        .blocks_on(Selection::ByFilterOrToken),
    endpoint!(GET, "/v1/catalog/node/", CheckedByServer, node)
        .params(&["filter", "merge-central-config"])
        .blocks_on(Selection::ByFilterOrToken),
    endpoint!(
        GET,
        "/v1/catalog/node-services/",
        CheckedByServer,
        node_services
    )
    .params(&["filter", "merge-central-config"])
    .blocks_on(Selection::ByFilterOrToken),
    endpoint!(GET, "/v1/catalog/connect/", CheckedByServer, connect)
        .params(&["tag", "filter", "near", "node-meta", "merge-central-config"])
        .blocks_on(Selection::ByFilterOrToken)
        .subject(Subject::Service),
    endpoint!(GET, "/v1/catalog/datacenters", Public, datacenters).datacenter(Datacenter::Own),
    endpoint!(PUT, "/v1/catalog/register", CheckedByServer, register).limit(Limit::UnlessBadNews),
    endpoint!(PUT, "/v1/catalog/deregister", CheckedByServer, deregister)
        .limit(Limit::UnlessBadNews),
];

/// Known datacenters, nearest first.
async fn datacenters(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let found = context.node().datacenters().await?;
    let names: Vec<&str> = found
        .iter()
        .map(|datacenter| datacenter.name.as_str())
        .collect();
    Ok(context.json(&request.params, &names))
}

/// All nodes.
async fn nodes(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::NODE)?;
    let query = queries::nodes(node_meta(params));
    render::list(
        context,
        params,
        &query,
        Some(Shape::Nodes),
        async |mut nodes| {
            let near = NearSort::from_params(context, params).await?;
            near.sort(&mut nodes, |node| &node.node);
            Ok(context.catalog_list(params, filter, nodes, |node, out| out.push(node)))
        },
    )
    .await
}

/// The instances of a service.
async fn service(context: &Context, request: &Request) -> Result<Response, Error> {
    count_query(context, "catalog.service", request);
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::SERVICE_NODE)?;
    let service = request.name("Missing service name")?;
    let query = with_central_config(params, queries::service_nodes(service, tags(params)));
    render::list(
        context,
        params,
        &query,
        Some(Shape::Instances),
        async |found| show_instances(context, params, filter, found).await,
    )
    .await
}

/// The proxies and native instances that accept mesh connections for a service.
async fn connect(context: &Context, request: &Request) -> Result<Response, Error> {
    count_query(context, "catalog.connect", request);
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::SERVICE_NODE)?;
    let service = request.name("Missing service name")?;
    let query = with_central_config(params, queries::mesh_health(service, tags(params), false));
    render::list(
        context,
        params,
        &query,
        Some(Shape::Instances),
        async |found| {
            let found = found
                .into_iter()
                .map(|ServiceHealth { node, service, .. }| ServiceNode { node, service })
                .collect();
            show_instances(context, params, filter, found).await
        },
    )
    .await
}

async fn show_instances(
    context: &Context,
    params: &Params,
    filter: ResultFilter,
    mut found: Vec<ServiceNode>,
) -> Result<Response, Error> {
    let near = NearSort::from_params(context, params).await?;
    near.sort(&mut found, |entry| &entry.node.node);
    let meta = node_meta(params);
    found.retain(|entry| has_meta(&entry.node, &meta));
    Ok(context.catalog_list(params, filter, found, |entry, out| {
        out.push(&CatalogService::of(entry))
    }))
}

/// Counts a query for a service under Consul's metric names. Consul counts on the server, whereas this implementation counts on
/// the agent that receives the request.
pub(crate) fn count_query(context: &Context, family: &str, request: &Request) {
    let service = request.rest();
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
    let mut tags: Vec<_> = request.params.all("tag").collect();
    if !tags.is_empty() {
        // Sort the tags for a stable value, and join them into one label, because Prometheus forbids duplicate label names.
        tags.sort_unstable();
        let labels = [("service", service), ("tag", &*tags.join(","))];
        metrics.count_bounded(&format!("{family}.query-tags"), &labels);
    }
}

/// A node with its services by ID.
async fn node(context: &Context, request: &Request) -> Result<Response, Error> {
    services_of(context, request, |filter, found| {
        let shows = |service: &NodeService<'_>| filter.matches(service);
        let found = found.map(|found| NodeWithServiceMap::of(found, shows));
        context.compact_json(&request.params, &found)
    })
    .await
}

/// A node with its services in a list.
async fn node_services(context: &Context, request: &Request) -> Result<Response, Error> {
    services_of(context, request, |filter, found| {
        let shows = |service: &NodeService<'_>| filter.matches(service);
        context.compact_json(&request.params, &NodeWithServices::of(found, shows))
    })
    .await
}

async fn services_of(
    context: &Context,
    request: &Request,
    show: impl FnOnce(&ResultFilter, Option<&ServicesOfNode>) -> Response,
) -> Result<Response, Error> {
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::NODE_SERVICE)?;
    let node = request.name("Missing node name")?;
    let query = with_central_config(params, queries::node_services(node));
    render::list(context, params, &query, None, async |found| {
        Ok(show(&filter, found.as_ref()))
    })
    .await
}

/// Registers a node, a service and checks.
async fn register(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let body = json::decode_strict::<Registration>(&body, bodies::IGNORED_FIELDS)?;
    json::refuse_unknown(body.unknown_fields())?;
    let context = &named_in_body(context, &request.params, &body.datacenter);
    let command = Command::Register(Box::new(body.into_command(context.datacenter())?));
    context.admit_command(request, &command)?;
    external_node::register(context, command).await?;
    Ok(context.json(&request.params, &true))
}

/// Removes a node, a service or a check.
async fn deregister(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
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
    context.admit_command(request, &command)?;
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
        let query = queries::node(node.to_owned());
        let reply = context.node().read(query, ReadOptions::default()).await?;
        if let Some(known) = reply.answer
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
pub(crate) fn with_central_config<T>(params: &Params, query: TypedQuery<T>) -> TypedQuery<T> {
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
