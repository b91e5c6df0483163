//! `/v1/event/`

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use uuid::Uuid;

use super::catalog::named;
use crate::blocking::{check_scope, mark_filtered, wait};
use crate::error::Error;
use crate::request::{Params, Request};
use crate::response::{Response, Value};
use crate::{Api, Server};
use agent_gossip::UserEvent;
use agent_node::recent_events as events;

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

/// `PUT /v1/event/fire/NAME`: broadcasts a user event.
pub(crate) async fn fire<A: Api>(
    server: &Server<A>,
    mut request: Request,
    name: String,
) -> Result<Response, Error> {
    check_scope(server.settings(), &request.params)?;
    let name = named(name, "Missing name")?;
    // A smaller payload may still exceed the limit together with the name and filters, which is checked below.
    let payload = request.body(events::SIZE_MAX, None).await?;
    let text = |name| request.params.get(name).unwrap_or_default().to_owned();
    let event = UserEvent {
        id: server.random().uuid(),
        ltime: 0,
        name,
        payload,
        node: text("node"),
        service: text("service"),
        tag: text("tag"),
    };
    events::check(&event).map_err(|error| Error::internal(error.to_string()))?;
    server.api().fire(event.clone()).await?;
    Ok(server.json(&request.params, &EventView::of(&event)))
}

/// `GET /v1/event/list`: the recent events that this agent received, oldest first. `?index=` waits for a new event.
pub(crate) async fn list<A: Api>(server: &Server<A>, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(server.settings(), params)?;
    let (index, wait) = wait(server.settings(), server.random(), params, false)?;
    let mut changes = server.api().events().watch();
    let timeout = tokio::time::sleep(wait);
    tokio::pin!(timeout);
    let mut after_wait = None;
    loop {
        let server = after_wait.as_ref().unwrap_or(server);
        changes.mark_unchanged();
        let (shown, now) = list_response(server, params);
        let has_ended = timeout.is_elapsed() || server.shutdown().is_cancelled();
        // The index is derived from an event ID and is not monotonic, so any different index means a change.
        if index == 0 || now != index || has_ended {
            return Ok(shown);
        }
        tokio::select! {
            biased;
            // Cannot fail: the sender belongs to the node, which outlives this request.
            _ = changes.changed() => {}
            () = server.shutdown().cancelled() => {}
            () = &mut timeout => {}
        }
        after_wait = Some(server.with_current_permissions().await?);
    }
}

/// The current response and its index. The index is 1 without events, so that a client that blocks on it does not spin.
///
/// Only the name is a filter, as in Consul: `?node=` and the others select the agents that receive an event.
fn list_response<A: Api>(server: &Server<A>, params: &Params) -> (Response, u64) {
    let found = server
        .api()
        .events()
        .list(params.non_empty("name"), server.permissions());
    let index = found
        .rows
        .last()
        .map_or(1, |event| events::index_of(event.id));
    let views: Vec<_> = found
        .rows
        .iter()
        .map(|event| EventView::of(event))
        .collect();
    let mut response = server.json(params, &views);
    response.set("X-Consul-Index", Value::Number(index));
    (mark_filtered(server, response, found.is_partial), index)
}
