//! `/v1/operator/usage`: counts of nodes and services.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::Context;
use crate::blocking::{BodyMeta, Read, reply_now};
use crate::endpoint::Permission::{Agent, CheckedByServer};
use crate::endpoint::{Endpoint, Limit, RemoteCheck, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::{Response, Value};
use agent_acl::{Access, Resource};
use agent_node::Reply;
use agent_state::{CatalogUsage, queries};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/operator/usage",
        Agent(Resource::Operator, Access::Read),
        usage
    )
    .params(&["global"])
    .blocks()
    .remote_check(RemoteCheck::OperatorRead),
    endpoint!(GET, "/v1/operator/usage/state", CheckedByServer, state).limit(Limit::Exempt),
    endpoint!(GET, "/v1/operator/top", CheckedByServer, top)
        .params(&["local"])
        .limit(Limit::Exempt),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Counts {
    nodes: usize,
    services: usize,
    service_instances: usize,
    connect_service_instances: BTreeMap<&'static str, usize>,
    billable_service_instances: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage<'a> {
    usage: BTreeMap<&'a str, Counts>,
    #[serde(flatten)]
    meta: BodyMeta,
}

/// The size of the state, its quota and its largest parts.
async fn state(context: &Context, request: &Request) -> Result<Response, Error> {
    let usage = context.node().state_usage(true).await?;
    Ok(context.json(&request.params, &usage))
}

/// The requests of the last minute, in the datacenter or with `?local` at this agent.
async fn top(context: &Context, request: &Request) -> Result<Response, Error> {
    let is_local = request.params.switch("local")?;
    if is_local && context.is_remote_datacenter() {
        return Err(Error::bad_request(
            "?local cannot be combined with another datacenter",
        ));
    }
    let report = context.node().traffic(!is_local).await?;
    Ok(context.json(&request.params, &report))
}

/// Counts nodes and services, with `?global` those of every datacenter that answers.
async fn usage(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let query = queries::catalog_usage();
    let read = Read::new(context, params, query.query())?;
    let found = read.find(context, query.query()).await?;
    let headers = read.headers(context, &found, found.index(query.query()));
    let mut reply: Reply<Box<CatalogUsage>> = found.reply(query.query()).await.typed()?;
    let headers = headers.filtered(context, reply.filtered);
    reply.last_contact = Duration::ZERO;
    let meta = BodyMeta::of(context, &reply, "leader");

    let mut all = vec![(
        context.datacenter().to_owned(),
        reply.answer,
        reply.filtered,
    )];
    let mut missing = Vec::new();
    if params.has("global") {
        for datacenter in context.node().datacenters().await? {
            if datacenter.name != context.datacenter() {
                let remote = context.for_datacenter(&datacenter.name);
                let usage = async {
                    remote.authorize_remotely(RemoteCheck::OperatorRead).await?;
                    reply_now(&remote, params, query.clone()).await
                };
                match usage.await {
                    Ok((reply, _)) => all.push((datacenter.name, reply.answer, reply.filtered)),
                    Err(error) => missing.push(format!(
                        "{} is not counted: {}",
                        datacenter.name, error.text
                    )),
                }
            }
        }
    }

    for (name, ..) in all.iter().filter(|(.., is_filtered)| *is_filtered) {
        missing.push(format!(
            "in {name}, only the nodes and services that this token may read are counted"
        ));
    }

    let usage = all
        .iter()
        .map(|(name, usage, _)| (name.as_str(), Counts::of(usage)))
        .collect();
    let shown = Usage { usage, meta };
    let mut response = headers.add_to(context.json(params, &shown));
    if !missing.is_empty() {
        response.set("X-Consul-Usage-Warning", Value::Text(missing.join("; ")));
    }
    Ok(response)
}

impl Counts {
    fn of(usage: &CatalogUsage) -> Self {
        Self {
            nodes: usage.nodes,
            services: usage.services,
            service_instances: usage.instances,
            connect_service_instances: usage.mesh_instances(),
            billable_service_instances: usage.billable_instances(),
        }
    }
}
