//! `/v1/internal/ui/`: the topology of a service, and the services behind a gateway.

use std::collections::BTreeMap;

use serde::Serialize;

use super::summary::{Summary, summaries};
use crate::Context;
use crate::blocking::read;
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_entries::gateways::GatewayService;
use agent_entries::{Kind, intentions};
use agent_state::topology::{Decision, Source, TopologyRequest};
use agent_state::{GatewayBackend, ServiceTopology, TopologySide, queries};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/internal/ui/service-topology/",
        CheckedByServer,
        topology
    )
    .params(&["kind"])
    .blocks(),
    endpoint!(
        GET,
        "/v1/internal/ui/gateway-services-nodes/",
        CheckedByServer,
        gateway_services
    )
    .blocks(),
    endpoint!(
        GET,
        "/v1/internal/ui/gateway-intentions/",
        CheckedByServer,
        gateway_intentions
    )
    .blocks(),
];

/// The upstreams and downstreams of a service.
async fn topology(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let query = queries::topology(TopologyRequest {
        service: request.name("Missing service name")?,
        ingress: is_ingress(params.get("kind"))?,
        default_allow: context.intentions_allow_by_default(),
    });
    let (found, headers) = read(context, params, &query).await?;
    let view = TopologyView::of(&found, context.datacenter(), headers.is_filtered());
    Ok(headers.add_to(context.json(params, &view)))
}

/// Whether `?kind=` is an ingress gateway. The only other supported kind is the empty one.
fn is_ingress(kind: Option<&str>) -> Result<bool, Error> {
    match kind {
        Some("") => Ok(false),
        Some(kind) if *kind == Kind::IngressGateway => Ok(true),
        Some(other) => Err(Error::bad_request(format!(
            "Unsupported service kind {other:?}"
        ))),
        None => Err(Error::bad_request("Missing service kind")),
    }
}

/// The response of `/v1/internal/ui/service-topology/`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TopologyView<'a> {
    protocol: &'a str,
    transparent_proxy: bool,
    upstreams: Vec<LinkView<'a>>,
    downstreams: Vec<LinkView<'a>>,
    #[serde(rename = "FilteredByACLs")]
    filtered_by_acls: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LinkView<'a> {
    #[serde(flatten)]
    summary: Summary<'a>,
    source: &'static str,
    intention: IntentionView<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct IntentionView<'a> {
    default_allow: bool,
    allowed: bool,
    has_permissions: bool,
    external_source: &'a str,
    has_exact: bool,
}

impl<'a> TopologyView<'a> {
    fn of(found: &'a ServiceTopology, datacenter: &'a str, filtered_by_acls: bool) -> Self {
        Self {
            protocol: &found.protocol,
            transparent_proxy: found.transparent,
            upstreams: links(&found.upstreams, datacenter),
            downstreams: links(&found.downstreams, datacenter),
            filtered_by_acls,
        }
    }
}

/// Lists the linked services: first those with instances, by name, then those that only route to others.
fn links<'a>(side: &'a TopologySide, datacenter: &'a str) -> Vec<LinkView<'a>> {
    let summed = summaries(side.instances.iter()).into_values();
    let mut summed: BTreeMap<String, Summary<'a>> = summed
        .map(|summary| (summary.name.to_lowercase(), summary))
        .collect();
    let mut shown = Vec::new();
    let mut routes = Vec::new();
    for link in &side.links {
        let view = |summary| LinkView {
            summary,
            source: link.source.as_str(),
            intention: IntentionView::of(&link.decision),
        };
        match summed.remove(&link.name.to_lowercase()) {
            // Proxies and non-ingress gateways are not shown in the topology.
            Some(summary) if !["", Kind::IngressGateway.as_str()].contains(&&*summary.kind) => {}
            Some(summary) => shown.push(view(summary)),
            None if link.source == Source::Routing => {
                let mut summary = Summary::of(&link.name);
                summary.datacenter = datacenter.into();
                routes.push(view(summary));
            }
            // ACLs hide all instances of this service from the caller.
            None => {}
        }
    }
    shown.extend(routes);
    shown
}

impl<'a> IntentionView<'a> {
    fn of(decision: &'a Decision) -> Self {
        Self {
            default_allow: decision.default_allow,
            allowed: decision.allowed,
            has_permissions: decision.has_permissions,
            external_source: &decision.external_source,
            has_exact: decision.has_exact,
        }
    }
}

/// The services that a gateway exposes, with their addresses.
async fn gateway_services(context: &Context, request: &Request) -> Result<Response, Error> {
    let query = queries::gateway_backends(request.name("Missing gateway name")?);
    let (found, headers) = read(context, &request.params, &query).await?;
    let domains = &context.settings().dns_domains;
    let shown: Vec<_> = found
        .iter()
        .map(|backend| behind(backend, context.datacenter(), domains))
        .collect();
    Ok(headers.add_to(context.json(&request.params, &shown)))
}

fn behind<'a>(backend: &'a GatewayBackend, datacenter: &str, domains: &[String]) -> Summary<'a> {
    let mut summary = Summary::of(&backend.service);
    for instance in &backend.instances {
        summary.add(instance);
    }
    let known = &mut summary.gateway_config.addresses;
    for said in &backend.said {
        for address in addresses(said, datacenter, domains) {
            if !known.contains(&address) {
                known.push(address);
            }
        }
    }
    summary
}

/// The `HOST:PORT` addresses at which a gateway accepts connections for a service; empty if the port is unknown.
fn addresses(said: &GatewayService, datacenter: &str, domains: &[String]) -> Vec<String> {
    let GatewayService {
        service,
        port,
        hosts,
        ..
    } = said;
    if *port == 0 {
        return Vec::new();
    }
    let name = |domain: &String| format!("{service}.ingress.{datacenter}.{domain}");
    let hosts: Vec<String> = if hosts.is_empty() {
        domains.iter().map(name).collect()
    } else {
        hosts.clone()
    };
    let address = |host: &String| format!("{}:{port}", host.trim_end_matches('.'));
    hosts.iter().map(address).collect()
}

/// The intentions for the services that a gateway exposes.
async fn gateway_intentions(context: &Context, request: &Request) -> Result<Response, Error> {
    let query = queries::gateway_intentions(request.name("Missing gateway name")?);
    let (entries, headers) = read(context, &request.params, &query).await?;
    let shown = intentions::all(&entries);
    Ok(headers.add_to(context.json(&request.params, &shown)))
}
