//! `/v1/event/`

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use uuid::Uuid;

use crate::Context;
use crate::blocking::{check_scope, mark_filtered, wait};
use crate::endpoint::Permission::CheckedByHandler;
use crate::endpoint::{Datacenter, Endpoint, OtherParams, RemoteCheck, endpoint};
use crate::error::Error;
use crate::request::{Params, Request};
use crate::response::{Response, Value};
use agent_gossip::UserEvent;
use agent_node::recent_events as events;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // The permission depends on the event's name, and lists are filtered.
    endpoint!(PUT, "/v1/event/fire/", CheckedByHandler, fire)
        .params(&["node", "service", "tag"])
        // Java clients repeat the name of the event.
        .other_params(OtherParams::RefusedExcept(&["name"]))
        .remote_check(RemoteCheck::ByServer),
    endpoint!(GET, "/v1/event/list", CheckedByHandler, list)
        .params(&["name"])
        .blocks()
        .datacenter(Datacenter::Own),
];

/// An event in Consul's JSON.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EventView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    payload: Option<String>,
    node_filter: &'a str,
    service_filter: &'a str,
    tag_filter: &'a str,
    version: u8,
    #[serde(rename = "LTime")]
    ltime: u64,
}

impl<'a> EventView<'a> {
    fn of(event: &'a UserEvent) -> Self {
        Self {
            id: event.id,
            name: &event.name,
            payload: (!event.payload.is_empty()).then(|| STANDARD.encode(&event.payload)),
            node_filter: &event.node,
            service_filter: &event.service,
            tag_filter: &event.tag,
            version: 1,
            ltime: event.ltime,
        }
    }
}

/// Broadcasts a user event.
async fn fire(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let name = request.name("Missing name")?;
    // A smaller payload may still exceed the limit together with the name and filters, which is checked below.
    let payload = request.body(events::SIZE_MAX, None).await?;
    let text = |name| request.params.get(name).unwrap_or_default().to_owned();
    let event = UserEvent {
        id: context.random().uuid(),
        ltime: 0,
        name,
        payload,
        node: text("node"),
        service: text("service"),
        tag: text("tag"),
    };
    events::check(&event).map_err(|error| Error::internal(error.to_string()))?;
    context.node().fire(event.clone()).await?;
    Ok(context.json(&request.params, &EventView::of(&event)))
}

/// The recent events that this agent received, oldest first. `?index=` waits for a new event.
async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(params)?;
    let (index, wait) = wait(context.settings(), context.random(), params, false)?;
    let mut changes = context.node().events().watch();
    let timeout = tokio::time::sleep(wait);
    tokio::pin!(timeout);
    let mut after_wait = None;
    loop {
        let context = after_wait.as_ref().unwrap_or(context);
        changes.mark_unchanged();
        let (shown, now) = list_response(context, params);
        let has_ended = timeout.is_elapsed() || context.shutdown().is_cancelled();
        // The index is derived from an event ID and is not monotonic, so any different index means a change.
        if index == 0 || now != index || has_ended {
            return Ok(shown);
        }
        tokio::select! {
            biased;
            // Cannot fail: the sender belongs to the node, which outlives this request.
            _ = changes.changed() => {}
            () = context.shutdown().cancelled() => {}
            () = &mut timeout => {}
        }
        after_wait = Some(context.with_current_permissions().await?);
    }
}

/// The current response and its index. The index is 1 without events, so that a client that blocks on it does not spin.
///
/// Only the name is a filter, as in Consul: `?node=` and the others select the agents that receive an event.
fn list_response(context: &Context, params: &Params) -> (Response, u64) {
    let found = context
        .node()
        .events()
        .list(params.non_empty("name"), context.permissions());
    let index = found
        .rows
        .last()
        .map_or(1, |event| events::index_of(event.id));
    let views: Vec<_> = found
        .rows
        .iter()
        .map(|event| EventView::of(event))
        .collect();
    let mut response = context.json(params, &views);
    response.set("X-Consul-Index", Value::Number(index));
    (mark_filtered(context, response, found.is_partial), index)
}
