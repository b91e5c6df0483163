//! `/v1/agent/`: services and checks that are registered with this agent.

mod central_config;
mod hash;
mod views;

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::Context;
use crate::blocking::{check_scope, mark_filtered, wait};
use crate::endpoint::Permission::{CheckedByHandler, Report};
use crate::endpoint::{Datacenter, Endpoint, Limit, OtherParams, endpoint};
use crate::error::Error;
use crate::json;
use crate::request::{Params, Request};
use crate::response::{Response, Value, empty, text};
use crate::result_filter::ResultFilter;
use agent_config::service_definition::{RawDefinition, admission};
use agent_filter::schema;
use agent_local::{self as local, InstanceHealth};
use agent_state::CheckStatus;
use agent_state::CheckStatus::{Critical, Passing, Warning};
use agent_types::go_bool;
use central_config::CentralConfig;
use hash::content_hash;
use views::{AgentService, HealthOfService};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/agent/services", CheckedByHandler, services)
        .params(&["filter"])
        .datacenter(Datacenter::Own),
    endpoint!(
        PUT,
        "/v1/agent/service/register",
        CheckedByHandler,
        register_service
    )
    .params(&["replace-existing-checks"])
    .datacenter(Datacenter::Own),
    // Refusing a deregistration for a parameter would keep a dead instance.
    endpoint!(
        PUT,
        "/v1/agent/service/deregister/",
        CheckedByHandler,
        deregister_service
    )
    .other_params(OtherParams::Ignored)
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/agent/service/maintenance/",
        CheckedByHandler,
        service_maintenance
    )
    .params(&["enable", "reason"])
    .datacenter(Datacenter::Own)
    .limit(Limit::Unless(enables_maintenance)),
    endpoint!(GET, "/v1/agent/service/", CheckedByHandler, service)
        .params(&["hash", "wait"])
        .datacenter(Datacenter::Own),
    endpoint!(
        PUT,
        "/v1/agent/maintenance",
        CheckedByHandler,
        node_maintenance
    )
    .params(&["enable", "reason"])
    .datacenter(Datacenter::Own)
    .limit(Limit::Unless(enables_maintenance)),
    endpoint!(GET, "/v1/agent/checks", CheckedByHandler, checks)
        .params(&["filter"])
        .datacenter(Datacenter::Own),
    endpoint!(
        PUT,
        "/v1/agent/check/register",
        CheckedByHandler,
        register_check
    )
    .datacenter(Datacenter::Own),
    endpoint!(
        PUT,
        "/v1/agent/check/deregister/",
        CheckedByHandler,
        deregister_check
    )
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
    // Refusing a report for a parameter would hide a failure.
    endpoint!(
        PUT,
        "/v1/agent/check/pass/",
        Report,
        set_check_status,
        Passing
    )
    .params(&["note"])
    .other_params(OtherParams::Ignored)
    .datacenter(Datacenter::Own),
    endpoint!(
        PUT,
        "/v1/agent/check/warn/",
        Report,
        set_check_status,
        Warning
    )
    .params(&["note"])
    .other_params(OtherParams::Ignored)
    .datacenter(Datacenter::Own)
    .limit(Limit::UnlessBadNews),
    endpoint!(
        PUT,
        "/v1/agent/check/fail/",
        Report,
        set_check_status,
        Critical
    )
    .params(&["note"])
    .other_params(OtherParams::Ignored)
    .datacenter(Datacenter::Own)
    .limit(Limit::UnlessBadNews),
    endpoint!(PUT, "/v1/agent/check/update/", Report, update_check)
        .other_params(OtherParams::Ignored)
        .datacenter(Datacenter::Own)
        .limit(Limit::UnlessBadNews),
    endpoint!(
        GET,
        "/v1/agent/health/service/id/",
        CheckedByHandler,
        health_by_id
    )
    .params(&["format"])
    .datacenter(Datacenter::Own),
    endpoint!(
        GET,
        "/v1/agent/health/service/name/",
        CheckedByHandler,
        health_by_name
    )
    .params(&["format"])
    .datacenter(Datacenter::Own),
];

/// Fields of a service that clients send and that have no effect. Most come from a service that the client has read.
const IGNORED_IN_SERVICE: &[&str] = &["AI", "ContentHash", "Service"];
/// Fields of a check with a `ServiceID` that clients send and that have no effect.
const IGNORED_IN_CHECK: &[&str] = &["ServiceName", "ServiceTags"];
/// Fields that have no effect in either. Old Java and Python clients send `Output` and `WriteRequest`.
const IGNORED: &[&str] = &["CreateIndex", "ModifyIndex", "Output", "WriteRequest"];

impl From<local::Error> for Error {
    fn from(error: local::Error) -> Self {
        let text = error.to_string();
        match error {
            local::Error::Denied(denied) => agent_node::Error::from(denied).into(),
            local::Error::Definition(_) => Self::bad_request(text),
            local::Error::NoService(_)
            | local::Error::UnknownService(_)
            | local::Error::UnknownCheck(_) => Self::not_found(text),
            local::Error::NoScripts
            | local::Error::NoScriptsInFiles
            | local::Error::NoTtl(_)
            | local::Error::Read { .. }
            | local::Error::Disk { .. } => Self::internal(text),
        }
    }
}

/// Services by id.
async fn services(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::AGENT_SERVICE)?;
    check_scope(params)?;
    let services = context.local().services();
    let central = if services.rows.iter().any(|row| !row.kind.is_empty()) {
        CentralConfig::of_all(context).await
    } else {
        CentralConfig::default()
    };
    let shown: BTreeMap<&String, AgentService<'_>> = services
        .rows
        .iter()
        .map(|row| {
            let mut service = AgentService::of(row, context.settings());
            if let Some(proxy) = &mut service.proxy {
                central.merge(row, proxy);
            }
            (&row.id, service)
        })
        .filter(|(_, service)| filter.matches(service))
        .collect();
    let response = context.compact_json(params, &shown);
    Ok(mark_filtered(context, response, services.is_partial))
}

/// `?hash=` waits until the service's content hash differs.
async fn service(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(params)?;
    let id = request.name("Missing service ID")?;
    let known = params.non_empty("hash");
    let wait = match known {
        None => Duration::ZERO,
        Some(_) => wait(context.settings(), context.random(), params, true)?.1,
    };

    let mut version = context.local().watch();
    let end = tokio::time::sleep(wait);
    tokio::pin!(end);
    let mut after_wait = None;
    loop {
        let context = after_wait.as_ref().unwrap_or(context);
        version.mark_unchanged();
        let own = context.local().service(&id)?;
        let own = own.ok_or_else(|| Error::not_found(format!("unknown service ID: {id}")))?;
        let central = CentralConfig::of(context, &own).await;
        let row = central.merged(&own);
        let hash = content_hash(&row);
        let has_ended = end.is_elapsed() || wait.is_zero() || context.shutdown().is_cancelled();
        if known != Some(&hash) || has_ended {
            let mut shown = AgentService::of(&row, context.settings());
            shown.set_hash(&hash);
            let mut response = context.json(params, &shown);
            response.set("X-Consul-Contenthash", Value::Text(hash));
            return Ok(response);
        }

        tokio::select! {
            () = &mut end => {}
            _ = version.changed() => {}
            () = central.changed(context) => {}
            () = context.shutdown().cancelled() => {}
        }
        after_wait = Some(context.with_current_permissions().await?);
    }
}

/// Adds or replaces a service.
async fn register_service(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let body = read_json(context, request).await?;
    let is_own_datacenter = body["Datacenter"] == context.settings().datacenter;
    let (raw, mut unknown) = RawDefinition::service(body).map_err(local::Error::from)?;
    unknown.retain(|name| !(is_own_datacenter && name == "Datacenter"));
    refuse_unknown(unknown, IGNORED_IN_SERVICE)?;
    let raw = raw.with_default_token(&request.token);
    for service in raw.new_services().map_err(local::Error::from)? {
        if let Some(conflict) =
            agent_xds::upstream_conflict(&service.service, &context.settings().datacenter)
        {
            return Err(Error::bad_request(format!("Invalid service: {conflict}")));
        }
    }
    let replace = request.params.is_set("replace-existing-checks");
    let registrant = registrant(context, request, &raw).await?;
    let local = registrant.as_ref().unwrap_or(context).local();
    local.register_service(&raw, replace).await?;
    Ok(empty(StatusCode::OK))
}

/// Returns a handle with the token from the definition, if that token should authorize the registration.
///
/// This applies only on a client agent whose own ACL settings require no token. There, callers may put their token in the
/// definition and send none with the request.
async fn registrant(
    context: &Context,
    request: &Request,
    raw: &RawDefinition,
) -> Result<Option<Context>, Error> {
    let secret = raw.0["token"].as_str().unwrap_or_default();
    if secret.is_empty() || !request.token.0.is_empty() || !context.node().inherits_policy() {
        return Ok(None);
    }
    context
        .with_token(secret)
        .with_current_permissions()
        .await
        .map(Some)
}

async fn deregister_service(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let id = request.name("Missing service ID")?;
    context.local().deregister_service(&id).await?;
    Ok(empty(StatusCode::OK))
}

/// Checks by id.
async fn checks(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let filter = ResultFilter::from_params(params, &schema::CHECK)?;
    check_scope(params)?;
    let checks = context.local().checks();
    let shown: BTreeMap<_, _> = checks
        .rows
        .iter()
        .map(|row| (&row.check_id, agent_state::views::CheckView::of(row)))
        .filter(|(_, check)| filter.matches(check))
        .collect();
    let response = context.compact_json(params, &shown);
    Ok(mark_filtered(context, response, checks.is_partial))
}

/// Adds or replaces a check.
async fn register_check(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let body = read_json(context, request).await?;
    let (raw, unknown) = RawDefinition::check(body).map_err(local::Error::from)?;
    let raw = raw.with_default_token(&request.token);
    let check = raw.to_check();
    // With only a `ServiceName`, the check would belong to the node, and its failure would take out every service.
    let is_of_node = check
        .as_ref()
        .is_ok_and(|check| check.service_id.is_empty());
    refuse_unknown(unknown, if is_of_node { &[] } else { IGNORED_IN_CHECK })?;
    let check = check.map_err(local::Error::from)?;
    let registrant = registrant(context, request, &raw).await?;
    let local = registrant.as_ref().unwrap_or(context).local();
    // The registration reports a service that is missing or hidden.
    if let Ok(Some(health)) = local.health_by_id(&check.service_id) {
        let rows = &health.checks.rows;
        if !rows.iter().any(|row| row.check_id == check.id) {
            let own = rows.iter().filter(|row| row.service_id == check.service_id);
            admission::check_count(&check.service_id, own.count() + 1)
                .map_err(local::Error::from)?;
        }
    }
    local.register_check(&raw).await?;
    Ok(empty(StatusCode::OK))
}

async fn deregister_check(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let id = request.name("Missing check ID")?;
    context.local().deregister_check(&id).await?;
    Ok(empty(StatusCode::OK))
}

/// `PUT /v1/agent/check/pass/ID`, `warn` and `fail`: sets the status of a TTL check. `?note=` is its output.
async fn set_check_status(
    context: &Context,
    request: &Request,
    status: CheckStatus,
) -> Result<Response, Error> {
    let id = request.rest();
    check_scope(&request.params)?;
    context.admit_check_status(request, id, status)?;
    let note = request.params.get("note").unwrap_or_default();
    context
        .local()
        .heartbeat(id, status, note, &request.token)
        .await?;
    Ok(empty(StatusCode::OK))
}

/// Sets the status and output of a TTL check from the body.
async fn update_check(context: &Context, request: &Request) -> Result<Response, Error> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Update {
        status: String,
        output: String,
    }
    let id = request.rest();
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let Update { status, output } = json::decode_strict(&body, &[])?;
    let status = CheckStatus::parse(&status)
        .ok_or_else(|| Error::bad_request(format!("Invalid check status: '{status}'")))?;
    context.admit_check_status(request, id, status)?;
    context
        .local()
        .heartbeat(id, status, &output, &request.token)
        .await?;
    Ok(empty(StatusCode::OK))
}

/// Starts or ends the maintenance mode of this node.
async fn node_maintenance(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    set_maintenance(context, request, None).await
}

/// Starts or ends the maintenance mode of a service.
async fn service_maintenance(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let service = request.name("Missing service ID")?;
    set_maintenance(context, request, Some(&service)).await
}

/// Enabling maintenance takes instances out of service, and repeating the request writes nothing.
fn enables_maintenance(request: &Request) -> bool {
    request.params.get("enable").and_then(go_bool::parse) == Some(true)
}

async fn set_maintenance(
    context: &Context,
    request: &Request,
    service: Option<&str>,
) -> Result<Response, Error> {
    let params = &request.params;
    let Some(enable) = params.get("enable") else {
        return Err(Error::bad_request("Missing value for enable"));
    };
    let on = go_bool::parse(enable)
        .ok_or_else(|| Error::bad_request(format!("Invalid value for enable: {enable:?}")))?;
    let reason = params.get("reason").unwrap_or_default();
    context
        .local()
        .set_maintenance(service, on.then_some(reason), &request.token.0)
        .await?;
    Ok(empty(StatusCode::OK))
}

/// The health of one service, which also sets the HTTP status.
async fn health_by_id(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(params)?;
    let id = request.name("Missing serviceID")?;
    let Some(health) = context.local().health_by_id(&id)? else {
        let why = format!("ServiceId {id} not found");
        let nothing = HealthOfService::nothing();
        return Ok(health_response(context, params, 404, why, &nothing));
    };
    let (code, word) = aggregate_status(&health);
    let shown = HealthOfService::of(
        word,
        &health.service,
        &health.checks.rows,
        context.settings(),
    );
    let response = health_response(context, params, code, word.to_owned(), &shown);
    Ok(mark_filtered(context, response, health.checks.is_partial))
}

/// The health of a service's instances on this agent. The least healthy instance sets
/// the HTTP status.
async fn health_by_name(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(params)?;
    let name = request.name("Missing service Name")?;
    let found = context.local().health_by_name(&name)?;

    let mut code = 404;
    let mut why = format!("ServiceName {name} Not Found");
    let mut shown = Vec::new();
    for health in &found {
        let (its_code, word) = aggregate_status(health);
        if code == 404 || its_code > code {
            code = its_code;
            why = word.to_owned();
        }
        shown.push(HealthOfService::of(
            word,
            &health.service,
            &health.checks.rows,
            context.settings(),
        ));
    }

    let response = health_response(context, params, code, why, &shown);
    let is_partial = found.iter().any(|health| health.checks.is_partial);
    Ok(mark_filtered(context, response, is_partial))
}

/// The HTTP status code and Consul's status name for the aggregated status of an instance's checks.
fn aggregate_status(health: &InstanceHealth) -> (u16, &'static str) {
    if health.is_in_maintenance {
        return (503, "maintenance");
    }
    match health.status {
        CheckStatus::Passing => (200, "passing"),
        CheckStatus::Warning => (429, "warning"),
        CheckStatus::Critical => (503, "critical"),
    }
}

/// Builds a response whose HTTP status reflects the service's health. `?format=text` returns only the status name.
fn health_response(
    context: &Context,
    params: &Params,
    code: u16,
    why: String,
    shown: &impl serde::Serialize,
) -> Response {
    let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = match params.get("format") {
        Some("text") => text(status, why.clone()),
        _ => context.json(params, shown),
    };
    response.status = status;
    response.set("X-Consul-Reason", Value::Text(why));
    response
}

/// Refuses the unknown fields of a definition, except those that are known to have no effect.
fn refuse_unknown(mut names: Vec<String>, ignored: &[&str]) -> Result<(), Error> {
    let is_ignored = |name: &str| {
        let mut ignored = IGNORED.iter().chain(ignored);
        ignored.any(|known| known.eq_ignore_ascii_case(name))
    };
    names.retain(|name| !is_ignored(name));
    json::refuse_unknown(names)
}

/// Reads the body, which must be JSON.
async fn read_json(context: &Context, request: &Request) -> Result<Json, Error> {
    let body = request.json_body(context.settings()).await?;
    json::value(&body).map_err(json::undecodable)
}
