//! `/v1/connect/intentions`: service intentions, which are stored in config entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use super::config::change;
use super::session::parse_id;
use crate::Context;
use crate::blocking::{Headers, check_scope, read, read_or_last_known};
use crate::endpoint::Permission::{CheckedByHandler, CheckedByServer};
use crate::endpoint::{Datacenter, Endpoint, Selection, endpoint};
use crate::error::{Error, wrong_method};
use crate::json;
use crate::request::{Params, Request};
use crate::response::Response;
use crate::result_filter::ResultFilter;
use agent_acl::{Access, Resource};
use agent_entries::intentions::{self, Decision, End, Intention, IntentionRequest};
use agent_entries::model::{ServiceIntentions, Source};
use agent_entries::name::is_same_name;
use agent_entries::{self as entries, Kind};
use agent_env::Backoff;
use agent_filter::schema::Schema;
use agent_node::ReadOptions;
use agent_state::queries::{self, TypedQuery};
use agent_state::{ConfigEntry, ConfigEntryCommand};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/connect/intentions", CheckedByServer, all)
        .params(&["filter"])
        .blocks_on(Selection::Always),
    endpoint!(POST, "/v1/connect/intentions", CheckedByHandler, create)
        .datacenter(Datacenter::Primary),
    endpoint!(GET, "/v1/connect/intentions/", CheckedByServer, get)
        .params(&["source", "destination", "source-type", "by", "name"])
        .blocks_on(Selection::Always),
    endpoint!(PUT, "/v1/connect/intentions/", CheckedByHandler, update)
        .params(&["source", "destination"])
        .datacenter(Datacenter::Primary),
    endpoint!(DELETE, "/v1/connect/intentions/", CheckedByHandler, delete)
        .params(&["source", "destination"])
        .datacenter(Datacenter::Primary),
];

/// Maximum number of attempts when the config entry is modified concurrently.
const TRIES: u32 = 24;
/// Backoff between attempts. Only one of several concurrent requests succeeds in each round.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// Fields of Consul's intentions that the server sets, or that have no effect.
const IGNORED_FIELDS: &[&str] = &[
    "createdat",
    "defaultaddr",
    "defaultport",
    "hash",
    "precedence",
    "updatedat",
];

static ANY: Schema = Schema::Any;

/// All intentions, by precedence.
async fn all(context: &Context, request: &Request) -> Result<Response, Error> {
    let filter = ResultFilter::from_params(&request.params, &ANY)?;
    let query = queries::entries(Kind::ServiceIntentions.into());
    let (entries, headers) = read(context, &request.params, &query).await?;
    let shown = filter.apply(intentions::all(&entries));
    Ok(headers.add_to(context.json(&request.params, &shown)))
}

/// Creates an intention with an ID.
async fn create(context: &Context, request: &Request) -> Result<Response, Error> {
    let wanted = decode(context, request).await?;
    if !wanted.id.is_empty() {
        return Err(Error::internal(
            "ID must be empty when creating a new intention",
        ));
    }
    let wanted = IntentionRequest {
        id: context.random().uuid().to_string(),
        ..wanted
    };
    put(context, &wanted, true).await?;
    Ok(context.json(&request.params, &Created { id: &wanted.id }))
}

#[derive(Serialize)]
struct Created<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
}

/// Reads an intention by its ID or its names, or the intentions that match a service or a connection.
async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    match request.rest() {
        "match" => matching(context, request).await,
        "check" => check(context, request).await,
        "exact" => show_exact(context, request).await,
        _ => show_by_id(context, request).await,
    }
}

/// Writes an intention by its ID or its names.
async fn update(context: &Context, request: &Request) -> Result<Response, Error> {
    match request.rest() {
        "match" | "check" => Ok(wrong_method("PUT", &["GET"])),
        "exact" => put_exact(context, request).await,
        _ => put_by_id(context, request).await,
    }
}

/// Deletes an intention by its ID or its names.
async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    match request.rest() {
        "match" | "check" => Ok(wrong_method("DELETE", &["GET"])),
        "exact" => delete_exact(context, request).await,
        _ => delete_by_id(context, request).await,
    }
}

async fn show_by_id(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = id_in_path(request)?;
    let (entries, headers) =
        read(context, &request.params, &queries::intention(id.clone())).await?;
    Ok(headers.add_to(context.json(&request.params, &with_id(&entries, &id)?)))
}

async fn put_by_id(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = id_in_path(request)?;
    let destination = destination_of(context, request, &id).await?;
    let wanted = decode(context, request).await?;
    if !is_same_name(&destination, &wanted.destination) {
        return Err(Error::internal(
            "Cannot modify Destination partition/namespace/name for an intention once it exists.",
        ));
    }
    put(
        context,
        &IntentionRequest {
            id: id.clone(),
            ..wanted
        },
        false,
    )
    .await?;
    Ok(context.json(&request.params, &Created { id: &id }))
}

async fn delete_by_id(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = id_in_path(request)?;
    let destination = destination_of(context, request, &id).await?;
    remove(context, &destination, |source| source.legacy_id == id).await?;
    Ok(context.json(&request.params, &true))
}

fn id_in_path(request: &Request) -> Result<String, Error> {
    let text = request.rest();
    let id = parse_id(text)
        .ok_or_else(|| Error::bad_request(format!("Invalid intention id {text:?}: not a UUID")))?;
    Ok(id.to_string())
}

/// The destination of the stored intention that a request changes.
async fn destination_of(context: &Context, request: &Request, id: &str) -> Result<String, Error> {
    check_scope(&request.params)?;
    let query = queries::intention(id.to_owned());
    let reply = context.node().read(query, ReadOptions::default()).await?;
    Ok(with_id(&reply.answer, id)?.destination.to_owned())
}

fn with_id<'a>(entries: &'a [Arc<ConfigEntry>], id: &str) -> Result<Intention<'a>, Error> {
    let mut all = intentions::all(entries).into_iter();
    all.find(|intention| intention.id() == id)
        .ok_or_else(unknown)
}

fn unknown() -> Error {
    Error::not_found("Intention not found")
}

async fn show_exact(context: &Context, request: &Request) -> Result<Response, Error> {
    let (source, destination) = ends(&request.params)?;
    let params = &request.params;
    let query = queries::intentions_between(source.to_owned(), destination.to_owned());
    let (entries, headers) = match read(context, params, &query).await {
        Ok(found) => found,
        // The token may not read the destination's entry. Retry by source, because permission on the source is enough, as for
        // `match`.
        Err(denied) if denied.status == StatusCode::FORBIDDEN => {
            let query = queries::matching_intentions(End::Source, vec![source.to_owned()]);
            read(context, params, &query).await?
        }
        Err(error) => return Err(error),
    };
    let found = entries
        .iter()
        .find_map(|entry| between(entry, source, destination));
    Ok(headers.add_to(context.json(&request.params, &found.ok_or_else(unknown)?)))
}

fn between<'a>(entry: &'a ConfigEntry, source: &str, destination: &str) -> Option<Intention<'a>> {
    intentions::of(entry).find(|intention| intention.is_between(source, destination))
}

async fn put_exact(context: &Context, request: &Request) -> Result<Response, Error> {
    let (source, destination) = ends(&request.params)?;
    let source = source.to_owned();
    let destination = destination.to_owned();
    let body = decode(context, request).await?;

    let mut meta = Map::new();
    if !body.meta.is_empty() {
        // A client that does a read-modify-write sends the metadata back, so accept it if unchanged.
        let entry = readable_entry(context, &destination).await?;
        let own = entry
            .as_deref()
            .and_then(|entry| between(entry, &source, &destination));
        let shared = entry
            .as_deref()
            .and_then(ConfigEntry::get::<ServiceIntentions>);
        let sent = Value::Object(body.meta.clone());
        if own.is_some_and(|own| json!(own.meta()) == sent) {
            meta = body.meta;
        } else if shared.is_none_or(|shared| json!(shared.meta) != sent) {
            return Err(Error::internal(
                "Meta must not be specified, or should be unchanged: it belongs to the service-intentions config entry",
            ));
        }
    }

    let wanted = IntentionRequest {
        source,
        destination,
        id: String::new(),
        meta,
        ..body
    };
    put(context, &wanted, false).await?;
    Ok(context.json(&request.params, &true))
}

async fn delete_exact(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let (source, destination) = ends(&request.params)?;
    remove(context, destination, |candidate| candidate.is_named(source)).await?;
    Ok(context.json(&request.params, &true))
}

/// `GET .../match`: the intentions of services as source or destination, by service name.
async fn matching(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let end = match required(params, "by")? {
        "source" => End::Source,
        "destination" => End::Destination,
        _ => {
            return Err(Error::bad_request(
                "'by' parameter must be one of 'source' or 'destination'",
            ));
        }
    };

    required(params, "name")?;
    let services = params
        .all("name")
        .map(service_of)
        .map(str::to_owned)
        .collect();
    let query = queries::matching_intentions(end, services);
    let (entries, headers) = read(context, params, &query).await?;

    let found = intentions::all(&entries);
    let mut shown: BTreeMap<&str, Vec<&Intention<'_>>> = BTreeMap::new();
    for name in params.all("name") {
        let service = service_of(name);
        let applies = |intention: &&Intention<'_>| match end {
            End::Source => intention.is_from(service),
            End::Destination => intention.is_to(service),
        };
        shown.insert(name, found.iter().filter(applies).collect());
    }
    let headers = headers.with_effective_consistency();
    Ok(headers.add_to(context.json(params, &shown)))
}

/// Like [`bare`], but treats an unsupported prefix as part of the name.
fn service_of(name: &str) -> &str {
    bare(name).unwrap_or(name)
}

/// `GET .../check`: whether one service may connect to another.
async fn check(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let (source, destination) = ends(params)?;
    if let Some(kind) = params
        .non_empty("source-type")
        .filter(|kind| *kind != "consul")
    {
        return Err(Error::internal(format!("unsupported source-type {kind:?}")));
    }
    let (decision, _) = decide(context, params, source, destination).await?;
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Checked {
        allowed: bool,
    }
    let by_default = context.intentions_allow_by_default();
    let allowed = decision.map_or(by_default, |decision| decision.allowed);
    Ok(context.json(params, &Checked { allowed }))
}

/// Returns the decision of the intention that matches a connection, even if the token may not read that intention. `None` if none
/// matches.
async fn decide(
    context: &Context,
    params: &Params,
    source: &str,
    destination: &str,
) -> Result<(Option<Decision>, Headers), Error> {
    let query = queries::connection_decision(source.to_owned(), destination.to_owned());
    read(context, params, &query).await
}

/// Like [`decide`], but also works without a leader if the token may read the destination's intentions.
pub(crate) async fn decide_at_agent(
    context: &Context,
    params: &Params,
    source: &str,
    destination: &str,
) -> Result<(Option<Decision>, Headers), Error> {
    if !context
        .permissions()
        .may(Resource::Intention, destination, Access::Read)
    {
        return decide(context, params, source, destination).await;
    }
    let query = queries::connection_decision(source.to_owned(), destination.to_owned());
    // These intentions also decide on sources that nobody has asked about before the outage.
    let known = queries::matching_intentions(End::Destination, vec![destination.to_owned()]);
    let derive = |entries: Vec<_>| intentions::decide(&entries, source, destination);
    read_or_last_known(context, params, &query, &known, derive).await
}

fn required<'a>(params: &'a Params, name: &str) -> Result<&'a str, Error> {
    params
        .non_empty(name)
        .ok_or_else(|| Error::bad_request(format!("required query parameter '{name}' not set")))
}

fn ends(params: &Params) -> Result<(&str, &str), Error> {
    let source = bare(required(params, "source")?)?;
    Ok((source, bare(required(params, "destination")?)?))
}

/// Strips the partition and namespace prefix that Consul's clients may add to a service name. An empty partition or namespace
/// means the default: Consul's own web UI requests `/default/web`.
pub(crate) fn bare(name: &str) -> Result<&str, Error> {
    let Some((scope, bare)) = name.rsplit_once('/') else {
        return Ok(name);
    };
    let (partition, namespace) = scope.split_once('/').unwrap_or(("", scope));
    match (partition, namespace) {
        ("" | "default", "" | "default") => Ok(bare),
        _ => Err(Error::bad_request(format!(
            "Invalid name {name:?} - Namespaces are a Consul Enterprise feature"
        ))),
    }
}

/// The query for the config entry with the intentions of a destination.
fn entry_query(destination: &str) -> TypedQuery<Option<Arc<ConfigEntry>>> {
    queries::entry(Kind::ServiceIntentions.into(), destination.to_owned())
}

/// Checks that the token may change the intentions of a destination.
///
/// The servers check this too. Without the check here, an entry that the token cannot read would be treated as missing.
fn may_change(context: &Context, destination: &str) -> Result<(), Error> {
    if context.is_remote_datacenter() {
        Ok(())
    } else {
        context.authorize(Resource::Intention, destination, Access::Write)
    }
}

/// The entry of a destination, read from the leader. An entry that the token may not read counts as missing: the servers then
/// refuse the write, and name the permission that it needs.
async fn readable_entry(
    context: &Context,
    destination: &str,
) -> Result<Option<Arc<ConfigEntry>>, Error> {
    match context
        .node()
        .read(entry_query(destination), ReadOptions::default())
        .await
    {
        Ok(reply) => Ok(reply.answer),
        Err(agent_node::Error::Denied(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Adds or replaces an intention in its destination's config entry.
async fn put(context: &Context, wanted: &IntentionRequest, only_new: bool) -> Result<(), Error> {
    may_change(context, &wanted.destination)?;
    let mut pauses = PAUSES;
    for _ in 0..TRIES {
        let entry = readable_entry(context, &wanted.destination).await?;
        let entry = entry.as_deref();
        if only_new
            && entry
                .is_some_and(|entry| between(entry, &wanted.source, &wanted.destination).is_some())
        {
            return Err(Error::internal(format!(
                "Duplicate intention found: {} => {}",
                wanted.source, wanted.destination
            )));
        }

        let cas = Some(entry.map_or(0, |entry| entry.modify_index));
        let entry = intentions::put(entry, wanted).map_err(refused)?;
        let entry = Box::new(entry);
        if change(context, ConfigEntryCommand::Set { entry, cas }).await? {
            return Ok(());
        }
        let pause = pauses.next_pause(context.random());
        sleep(pause).await;
    }
    Err(contended())
}

/// Removes intentions from a destination's config entry. Succeeds if there are none.
async fn remove(
    context: &Context,
    destination: &str,
    gone: impl Fn(&Source) -> bool,
) -> Result<(), Error> {
    may_change(context, destination)?;
    let mut pauses = PAUSES;
    for _ in 0..TRIES {
        let reply = context
            .node()
            .read(entry_query(destination), ReadOptions::default())
            .await?;
        let entry = match reply.answer {
            Some(entry) => entry,
            None if reply.filtered => return Err(hidden(destination)),
            None => return Ok(()),
        };
        let cas = Some(entry.modify_index);
        let step = match intentions::remove(&entry, &gone).map_err(refused)? {
            Some(left) => ConfigEntryCommand::Set {
                entry: Box::new(left),
                cas,
            },
            None => ConfigEntryCommand::Delete {
                kind: entry.kind.clone(),
                name: entry.name.clone(),
                cas,
            },
        };
        if change(context, step).await? {
            return Ok(());
        }
        let pause = pauses.next_pause(context.random());
        sleep(pause).await;
    }
    Err(contended())
}

/// The error for an entry that the token cannot read because the stored name differs in case.
fn hidden(destination: &str) -> Error {
    let text = format!(
        "Permission denied: the intentions of {destination:?} are stored under a name that differs in letter case, and the token has no permission for that name"
    );
    agent_node::Error::Denied(text.into()).into()
}

fn refused(error: entries::Error) -> Error {
    Error::internal(error.to_string())
}

fn contended() -> Error {
    Error::internal(
        "the intentions of this destination are being modified concurrently, try again later",
    )
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Body {
    id: String,
    description: String,
    sourcename: String,
    destinationname: String,
    sourcens: String,
    destinationns: String,
    sourcetype: String,
    action: String,
    permissions: Value,
    meta: Map<String, Value>,
}

async fn decode(context: &Context, request: &Request) -> Result<IntentionRequest, Error> {
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let body: Body = json::decode_strict(&body, IGNORED_FIELDS)?;
    for namespace in [&body.sourcens, &body.destinationns] {
        if !matches!(namespace.as_str(), "" | "default") {
            return Err(Error::bad_request(format!(
                "Invalid namespace {namespace:?} - Namespaces are a Consul Enterprise feature"
            )));
        }
    }
    if !matches!(body.sourcetype.as_str(), "" | "consul") {
        return Err(Error::internal("SourceType must be set to 'consul'"));
    }
    let now = jiff::Timestamp::from_millisecond(i64::try_from(context.unix_ms()).unwrap_or(0));
    Ok(IntentionRequest {
        source: body.sourcename,
        destination: body.destinationname,
        action: body.action,
        permissions: body.permissions,
        description: body.description,
        meta: body.meta,
        id: body.id,
        now: now.map(|now| now.to_string()).unwrap_or_default(),
    })
}
