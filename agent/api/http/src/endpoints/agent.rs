//! `/v1/agent/`

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::StreamExt as _;
use hyper::StatusCode;
use serde::Serialize;
use uuid::Uuid;

use super::host;
use crate::blocking::mark_filtered;
use crate::endpoint::Permission::{Agent, CheckedByHandler, Host, Public};
use crate::endpoint::{Datacenter, Endpoint, Limit, Permission, endpoint};
use crate::error::Error;
use crate::request::{Params, Request};
use crate::response::{Body, Response, Value, empty};
use crate::result_filter::ResultFilter;
use crate::{Context, Settings};
use agent_acl::{Access, Resource};
use agent_config::discovery;
use agent_filter::schema;
use agent_gossip::{JoinError, Member};
use agent_types::coordinate::Coordinate;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/agent/self",
        Host(Resource::Agent, Access::Read),
        self_
    )
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    endpoint!(GET, "/v1/agent/members", CheckedByHandler, members)
        .params(&["wan", "filter"])
        .datacenter(Datacenter::Own)
        .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/agent/join/",
        Host(Resource::Agent, Access::Write),
        join
    )
    .params(&["wan", "accept-primary"])
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    // Leaving removes the instances and sessions of every team on this node.
    endpoint!(
        PUT,
        "/v1/agent/leave",
        Agent(Resource::Agent, Access::Write),
        leave
    )
    .params(&["linger"])
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/agent/force-leave/",
        Agent(Resource::Operator, Access::Write),
        force_leave
    )
    .params(&["wan", "prune"])
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/agent/reload",
        Host(Resource::Agent, Access::Write),
        reload
    )
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    endpoint!(GET, "/v1/agent/metrics", READ_METRICS, metrics)
        .params(&["format"])
        .datacenter(Datacenter::Own)
        .limit(Limit::Exempt),
    endpoint!(
        GET,
        "/v1/agent/metrics/stream",
        READ_METRICS,
        metrics_stream
    )
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt)
    .streams(),
    endpoint!(GET, "/v1/agent/monitor", READ_LOG, monitor)
        .params(&["loglevel", "logjson"])
        .datacenter(Datacenter::Own)
        .limit(Limit::Exempt)
        .streams(),
    endpoint!(
        GET,
        "/v1/agent/host",
        Host(Resource::Operator, Access::Read),
        host
    )
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    // Probes have no token, and these endpoints reveal no more than an open port does.
    endpoint!(GET, "/v1/agent/version", Public, version)
        .datacenter(Datacenter::Own)
        .limit(Limit::Exempt),
    endpoint!(GET, "/v1/agent/ready", Public, ready)
        .datacenter(Datacenter::Own)
        .limit(Limit::Exempt),
];

/// Streams check their permission again while they last.
const READ_METRICS: Permission = Host(Resource::Agent, Access::Read);

/// The log contains the names of services, checks and nodes.
const READ_LOG: Permission = Agent(Resource::Agent, Access::Read);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SelfView<'a> {
    config: ConfigView<'a>,
    debug_config: serde_json::Value,
    coord: Coordinate,
    member: MemberView,
    stats: BTreeMap<String, BTreeMap<String, String>>,
    meta: BTreeMap<String, String>,
    #[serde(rename = "xDS", skip_serializing_if = "Option::is_none")]
    xds: Option<serde_json::Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ConfigView<'a> {
    datacenter: &'a str,
    primary_datacenter: &'a str,
    node_name: &'a str,
    #[serde(rename = "NodeID")]
    node_id: Uuid,
    revision: &'a str,
    server: bool,
    version: &'a str,
    build_date: &'a str,
}

/// A gossip member, with the protocol versions of a current Consul.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MemberView {
    name: String,
    addr: String,
    port: u16,
    tags: BTreeMap<String, String>,
    status: u8,
    protocol_min: u8,
    protocol_max: u8,
    protocol_cur: u8,
    delegate_min: u8,
    delegate_max: u8,
    delegate_cur: u8,
}

impl MemberView {
    fn of(member: &Member) -> Self {
        Self {
            name: member.name.clone(),
            addr: member.addr.ip().to_string(),
            port: member.addr.port(),
            tags: member.tags.to_map(),
            status: member.status as u8,
            protocol_min: 1,
            protocol_max: 5,
            protocol_cur: 2,
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
        }
    }
}

async fn self_(context: &Context, request: &Request) -> Result<Response, Error> {
    let settings = context.settings();
    let mut stats = context.node().info();
    if let Some(build) = stats.get_mut("build") {
        build.insert("revision".to_owned(), settings.build.revision.to_owned());
    }
    let view = SelfView {
        config: ConfigView {
            datacenter: &settings.datacenter,
            primary_datacenter: &settings.primary_datacenter,
            node_name: &settings.node_name,
            node_id: settings.node_id,
            revision: settings.build.revision,
            server: settings.server,
            version: settings.build.version,
            build_date: settings.build.date,
        },
        debug_config: context.process().debug_config(settings),
        coord: context.node().membership().coordinate(),
        member: MemberView::of(&context.node().membership().local_member()),
        stats,
        meta: context.node().meta(),
        xds: xds_view(settings),
    };
    Ok(context.json(&request.params, &view))
}

/// The gRPC ports for proxies and the supported Envoy versions; `None` if gRPC is disabled.
fn xds_view(settings: &Settings) -> Option<serde_json::Value> {
    let number = |port: Option<u16>| port.map_or(-1, i32::from);
    Some(serde_json::json!({
        "SupportedProxies": {"envoy": agent_xds::ENVOY_VERSIONS},
        "Port": settings.grpc_tls_port.or(settings.grpc_port)?,
        "Ports": {"Plaintext": number(settings.grpc_port), "TLS": number(settings.grpc_tls_port)},
    }))
}

async fn members(context: &Context, request: &Request) -> Result<Response, Error> {
    let filter = ResultFilter::from_params(&request.params, &schema::MEMBER)?;
    let pools = context.node().membership().pools();
    let members = if is_wan(&request.params) {
        pools.wan(context.permissions())
    } else {
        pools.lan(context.permissions())
    };
    let shown = filter.apply(members.rows.iter().map(|member| MemberView::of(member)));
    let response = context.json(&request.params, &shown);
    Ok(mark_filtered(context, response, members.is_partial))
}

/// Joins the gossip pool of that agent.
async fn join(context: &Context, request: &Request) -> Result<Response, Error> {
    let address = request.name("Missing address")?;
    discovery::check_address(&address).map_err(Error::bad_request)?;
    let accepts_primary = request.params.is_set("accept-primary");
    if accepts_primary && !is_wan(&request.params) {
        return Err(Error::bad_request("?accept-primary requires ?wan"));
    }

    let joined = if is_wan(&request.params) {
        context.node().membership().join_wan(&address).await
    } else {
        context.node().join(&address).await
    };
    joined.map_err(|error| {
        let at = match &error {
            JoinError::NoPool(why) => return Error::internal(*why),
            JoinError::Resolve { address, .. } => address.clone(),
            JoinError::Connect { address, .. }
            | JoinError::Protocol { address, .. }
            | JoinError::Timeout { address }
            | JoinError::OtherCluster { address, .. }
            | JoinError::Refused { address, .. } => address.to_string(),
        };
        // Consul's multi-error format, although there is only one error.
        Error::internal(format!(
            "1 error occurred:\n\t* Failed to join {at}: {error}\n\n"
        ))
    })?;

    if accepts_primary {
        context.node().route().accept_primary().await?;
    }
    Ok(empty(StatusCode::OK))
}

/// Responds when the agent has left. With `linger`, it then waits for a signal before it exits.
async fn leave(context: &Context, request: &Request) -> Result<Response, Error> {
    if request.params.has("linger") {
        context.node().linger_after_leave();
    }
    context.node().leave().await?;
    Ok(empty(StatusCode::OK))
}

/// Forces a failed member into the left state.
async fn force_leave(context: &Context, request: &Request) -> Result<Response, Error> {
    let name = request.name("Missing node name")?;
    let prune = request.params.has("prune");
    if is_wan(&request.params) {
        context
            .node()
            .membership()
            .force_leave_wan(&name, prune)
            .await?
    } else {
        context
            .node()
            .membership()
            .force_leave(&name, prune)
            .await?
    }
    Ok(empty(StatusCode::OK))
}

/// Reloads the configuration files.
async fn reload(context: &Context, _: &Request) -> Result<Response, Error> {
    let process = Arc::clone(context.process());
    let reload = move || process.reload().map_err(|error| error.to_string());
    context
        .wait_for_disk(reload)
        .await?
        .map_err(Error::internal)?;
    let mut response = empty(StatusCode::OK);
    let pending = context.process().pending_restart().join(", ");
    if !pending.is_empty() {
        let text = format!("these changes need a restart of the agent: {pending}");
        response.set("X-Consul-Config-Warning", Value::Text(text));
    }
    Ok(response)
}

/// The metrics of the last complete interval, as JSON or for Prometheus.
async fn metrics(context: &Context, request: &Request) -> Result<Response, Error> {
    let gauges = context.node().gauges().into_iter().chain(host::process());
    context.metrics().replace_gauges(gauges);
    if request.params.get("format") != Some("prometheus") {
        return Ok(context.json(&request.params, &context.metrics().summary()));
    }
    Ok(match context.metrics().prometheus() {
        Some(text) => {
            let mut response = crate::response::text(StatusCode::OK, text);
            let kind = Value::Static("text/plain; version=0.0.4; charset=utf-8");
            response.set("Content-Type", kind);
            response
        }
        None => {
            let mut response = empty(StatusCode::OK);
            let why = "Prometheus is not enabled since its retention time is not positive";
            response.set("X-Consul-Reason", Value::Static(why));
            response
        }
    })
}

/// Streams [`metrics`] immediately and then at the end of each interval.
async fn metrics_stream(context: &Context, _: &Request) -> Result<Response, Error> {
    let metrics = context.shared_metrics();
    let node = context.node().clone();
    let state = (metrics, node, true);
    let lines = futures::stream::unfold(state, |(metrics, node, first)| async move {
        if !first {
            tokio::time::sleep(metrics.until_next_window()).await;
        }
        metrics.replace_gauges(node.gauges().into_iter().chain(host::process()));
        let mut line = serde_json::to_vec(&metrics.summary()).ok()?;
        line.push(b'\n');
        Some((Bytes::from(line), (metrics, node, false)))
    });
    let lines = lines.take_until(context.shutdown().clone().cancelled_owned());
    let mut response = Response::new(
        StatusCode::OK,
        Body::Stream(context.until_denied(READ_METRICS, lines)),
    );
    response.set("Content-Type", Value::Static("application/json"));
    Ok(response)
}

/// Facts about the machine.
async fn host(context: &Context, request: &Request) -> Result<Response, Error> {
    Ok(context.json(&request.params, &host::collect(context.unix_ms())))
}

/// For readiness probes: 200 `ready`, or 503 with the reason. Not in Consul.
async fn ready(context: &Context, _: &Request) -> Result<Response, Error> {
    Ok(match context.node().own_health().not_ready() {
        None => crate::response::text(StatusCode::OK, "ready".to_owned()),
        Some(why) => crate::response::text(StatusCode::SERVICE_UNAVAILABLE, why),
    })
}

/// The version, which is also the liveness probe: 503 with the reason if the agent is stuck.
async fn version(context: &Context, request: &Request) -> Result<Response, Error> {
    #[derive(Serialize)]
    struct Version<'a> {
        #[serde(rename = "SHA")]
        revision: &'a str,
        #[serde(rename = "BuildDate")]
        build_date: &'a str,
        #[serde(rename = "HumanVersion")]
        version: &'a str,
        #[serde(rename = "FIPS")]
        fips: &'a str,
    }
    if let Some(why) = context.node().own_health().not_live() {
        return Ok(crate::response::text(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    let settings = context.settings();
    let version = Version {
        revision: settings.build.revision,
        build_date: settings.build.date,
        version: settings.build.version,
        fips: "",
    };
    Ok(context.json(&request.params, &version))
}

/// Streams the log.
async fn monitor(context: &Context, request: &Request) -> Result<Response, Error> {
    let asked = request.params.non_empty("loglevel").unwrap_or("INFO");
    let level =
        level(asked).ok_or_else(|| Error::bad_request(format!("Unknown log level: {asked}")))?;
    let lines = context
        .process()
        .follow_log(level, request.params.is_set("logjson"));
    let lines = lines.take_until(context.shutdown().clone().cancelled_owned());
    let mut response = Response::new(
        StatusCode::OK,
        Body::Stream(context.until_denied(READ_LOG, lines)),
    );
    let kind = Value::Static("text/plain; charset=utf-8");
    response.set("Content-Type", kind);
    Ok(response)
}

fn level(text: &str) -> Option<tracing::Level> {
    Some(match text.to_ascii_uppercase().as_str() {
        "TRACE" => tracing::Level::TRACE,
        "DEBUG" => tracing::Level::DEBUG,
        "INFO" => tracing::Level::INFO,
        "WARN" => tracing::Level::WARN,
        "ERR" | "ERROR" => tracing::Level::ERROR,
        _ => return None,
    })
}

/// Whether the request concerns the WAN pool, which the servers of all datacenters form.
fn is_wan(params: &Params) -> bool {
    params.is_set("wan")
}
