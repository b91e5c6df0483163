//! `/v1/operator/usage`: counts of nodes and services.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use super::catalog::unexpected;
use crate::http::blocking::{BodyMeta, options, read};
use crate::http::error::Error;
use crate::http::request::Request;
use crate::http::response::Response;
use crate::http::{Api, Server};
use crate::node::ReadOptions;
use agent_state::{Answer, Query, Service, ServiceNode};

/// The service kinds that are counted separately, with Consul's names.
const KINDS: [&str; 5] = [
    "api-gateway",
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

/// The service of the servers themselves, which is not billable.
const CONSUL: &str = "consul";

#[derive(Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Counts<'a> {
    nodes: usize,
    services: usize,
    service_instances: usize,
    connect_service_instances: BTreeMap<&'a str, usize>,
    billable_service_instances: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage<'a> {
    usage: BTreeMap<&'a str, Counts<'a>>,
    #[serde(flatten)]
    meta: BodyMeta,
}

/// `GET /v1/operator/usage/state`: the size of the state, its quota and its largest parts.
pub(crate) async fn state<A: Api>(
    server: &Server<A>,
    request: &Request,
) -> Result<Response, Error> {
    let usage = server.api().state_usage(true).await?;
    Ok(server.json(&request.params, &usage))
}

/// `GET /v1/operator/top`: the requests of the last minute, in the datacenter or with `?local` at this agent.
pub(crate) async fn top<A: Api>(server: &Server<A>, request: &Request) -> Result<Response, Error> {
    let is_local = request.params.switch("local")?;
    if is_local && server.is_remote_datacenter() {
        return Err(Error::bad_request(
            "?local cannot be combined with another datacenter",
        ));
    }
    let report = server.api().traffic(!is_local).await?;
    Ok(server.json(&request.params, &report))
}

/// Counts nodes and services.
pub(crate) async fn usage<A: Api>(
    server: &Server<A>,
    request: &Request,
) -> Result<Response, Error> {
    let params = &request.params;
    let meta = BTreeMap::new();
    let (answer, headers) = read(server, params, Query::Instances { meta }).await?;
    let Answer::ServiceNodes(instances) = answer else {
        return Err(unexpected());
    };
    // What was waited for is there; the second read does not wait once more.
    let options = ReadOptions {
        min_index: 0,
        ..options(server.settings(), server.random(), params)?
    };
    let meta = BTreeMap::new();
    let mut reply = server.api().read(Query::Nodes { meta }, options).await?;
    reply.index = reply.index.max(headers.index());
    reply.last_contact = Duration::ZERO;
    let meta = BodyMeta::of(&reply, "leader");
    let Answer::Nodes(nodes) = reply.answer else {
        return Err(unexpected());
    };
    let counts = count(nodes.len(), &instances);
    let shown = Usage {
        usage: BTreeMap::from([(server.settings().datacenter.as_str(), counts)]),
        meta,
    };
    Ok(headers.add_to(server.json(params, &shown)))
}

fn count<'a>(nodes: usize, instances: &'a [ServiceNode]) -> Counts<'a> {
    let is_native = |service: &Service| service.mesh.as_ref().is_some_and(|mesh| mesh.native);
    let mut counts = Counts {
        nodes,
        service_instances: instances.len(),
        connect_service_instances: KINDS.into_iter().map(|kind| (kind, 0)).collect(),
        ..Counts::default()
    };
    counts.connect_service_instances.insert("connect-native", 0);
    let mut names = BTreeSet::new();
    for ServiceNode { service, .. } in instances {
        names.insert(&service.service);
        let kind = service.kind.as_str();
        if let Some(count) = counts.connect_service_instances.get_mut(kind) {
            *count += 1;
        }
        if is_native(service)
            && let Some(count) = counts.connect_service_instances.get_mut("connect-native")
        {
            *count += 1;
        }
        if kind.is_empty() && service.service != CONSUL {
            counts.billable_service_instances += 1;
        }
    }
    counts.services = names.len();
    counts
}
