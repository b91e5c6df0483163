//! `/v1/query`: prepared queries.

mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Context;
use crate::blocking::{
    BodyMeta, Headers, Read, check_scope, effective, read, read_now, translated,
};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, endpoint};
use crate::error::{Error, wrong_method};
use crate::json;
use crate::request::{Params, Request};
use crate::response::{Response, empty};
use agent_acl::{Access, HIDDEN_SECRET, Resource};
use agent_env::{Random as _, SeededRandom};
use agent_node as node;
use agent_node::prepared::{self, Authority};
use agent_rpc::Reply;
use agent_state::views::HealthView;
use agent_state::{
    Command, Outcome, PreparedQuery, PreparedQueryCommand, Query, QueryDns, QueryFailover,
    QueryService, QueryTemplate, Refusal, ServiceHealth, queries,
};
use agent_types::name::check_trimmed;
use view::QueryView;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/query", CheckedByServer, all).blocks(),
    endpoint!(POST, "/v1/query", CheckedByServer, create).params(&["id"]),
    endpoint!(GET, "/v1/query/", CheckedByServer, get)
        .params(&["limit", "near", "connect"])
        .blocks(),
    endpoint!(PUT, "/v1/query/", CheckedByServer, update),
    endpoint!(DELETE, "/v1/query/", CheckedByServer, delete),
];

const EXECUTE: &str = "/execute";
const EXPLAIN: &str = "/explain";

/// All prepared queries.
async fn all(context: &Context, request: &Request) -> Result<Response, Error> {
    let (all, headers) = read(context, &request.params, &queries::prepared_queries()).await?;
    let shown: Vec<_> = all.iter().map(|query| QueryView::of(query)).collect();
    Ok(headers.add_to(context.compact_json(&request.params, &shown)))
}

/// Creates a prepared query.
async fn create(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = match request.params.non_empty("id") {
        Some(text) => unused_id(context, text).await?,
        None => context.random().uuid(),
    };
    let query = decode(context, request, id).await?;
    if query.token == HIDDEN_SECRET {
        return Err(hidden_token());
    }
    #[derive(Serialize)]
    struct Created {
        #[serde(rename = "ID")]
        id: Uuid,
    }
    let created = Created { id: query.id };
    apply(context, PreparedQueryCommand::Create(Box::new(query))).await?;
    Ok(context.json(&request.params, &created))
}

/// Validates `?id=`, which `agent migrate` uses to preserve the IDs that applications use. It requires `acl:write`, because an ID
/// can shadow a query name and is the only secret that protects an unnamed query.
async fn unused_id(context: &Context, text: &str) -> Result<Uuid, Error> {
    let id = Uuid::try_parse(text)
        .map_err(|_| Error::bad_request(format!("Invalid id {text:?}: not a UUID")))?;
    let checked = context.with_current_permissions().await?;
    checked.authorize(Resource::Acl, "", Access::Write)?;
    let query = queries::prepared_query(id.to_string());
    match context
        .node()
        .read(query, node::ReadOptions::default())
        .await?
        .answer
    {
        Some(known) if known.id == id => Err(Error::bad_request(format!(
            "A prepared query with ID {id} already exists"
        ))),
        _ => Ok(id),
    }
}

/// Reads the prepared query `ID`, runs `NAME/execute`, or renders `NAME/explain`.
async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    if let Some(name) = request.rest().strip_suffix(EXECUTE) {
        return execute(context, request, name).await;
    }
    if let Some(name) = request.rest().strip_suffix(EXPLAIN) {
        return explain(context, request, name).await;
    }

    let id = id_in_path(request)?;
    let found = listed(context, request, id).await?;
    let (found, headers) = match found {
        (Some(found), headers) => (found, headers),
        (None, headers) => (unlisted(context, request, id).await?, headers.unfiltered()),
    };
    Ok(headers.add_to(context.json(&request.params, &[QueryView::of(&found)])))
}

async fn update(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    if is_action(request) {
        return Ok(wrong_method("PUT", &["GET"]));
    }

    let id = id_in_path(request)?;
    let query = decode(context, request, id).await?;
    // With ACLs enabled, the leader replaces a redacted token with the stored one.
    if query.token == HIDDEN_SECRET && !context.has_acls() {
        return Err(hidden_token());
    }
    apply(context, PreparedQueryCommand::Update(Box::new(query))).await?;
    Ok(empty(StatusCode::OK))
}

async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    if is_action(request) {
        return Ok(wrong_method("DELETE", &["GET"]));
    }

    let id = id_in_path(request)?;
    apply(context, PreparedQueryCommand::Delete(id)).await?;
    Ok(empty(StatusCode::OK))
}

fn is_action(request: &Request) -> bool {
    request.rest().ends_with(EXECUTE) || request.rest().ends_with(EXPLAIN)
}

fn id_in_path(request: &Request) -> Result<Uuid, Error> {
    let text = request.rest();
    Uuid::try_parse(text).map_err(|_| {
        Error::internal(format!(
            "failed prepared query lookup: {text:?} is not a UUID"
        ))
    })
}

/// The query with this id, if the token may list it.
async fn listed(
    context: &Context,
    request: &Request,
    id: Uuid,
) -> Result<(Option<Arc<PreparedQuery>>, Headers), Error> {
    let (listed, headers) = read(
        context,
        &request.params,
        &queries::listed_prepared_query(id),
    )
    .await?;
    Ok((listed.into_iter().next(), headers))
}

/// Returns the query with this ID if it is unnamed. ACL rules do not cover unnamed queries, so knowing the ID is enough to read
/// one.
async fn unlisted(
    context: &Context,
    request: &Request,
    id: Uuid,
) -> Result<Arc<PreparedQuery>, Error> {
    let query = queries::prepared_query(id.to_string());
    let found = read_now(context, &request.params, query).await?;
    // Compare the ID to exclude a catch-all template, which matches any name.
    let found = found.filter(|found| found.id == id).ok_or_else(not_found)?;
    match found.ruled_name() {
        None => Ok(found),
        Some(_) => Err(denied()),
    }
}

fn denied() -> Error {
    node::Error::Denied("Permission denied".into()).into()
}

fn not_found() -> Error {
    Error::not_found("Query not found")
}

/// The error for a query definition that was copied from a response in which its token was redacted.
fn hidden_token() -> Error {
    Error::internal(format!(
        "Invalid prepared query: Bad Token '{HIDDEN_SECRET}', it looks like a query definition with a redacted token was submitted: set Token to the token itself, or leave it empty"
    ))
}

async fn apply(context: &Context, step: PreparedQueryCommand) -> Result<(), Error> {
    match context.write(Command::Prepared(step)).await? {
        Outcome::Error {
            code: Refusal::MissingQuery,
            ..
        } => Err(not_found()),
        Outcome::Error { text, .. } => Err(Error::internal(format!("raft apply failed: {text}"))),
        _ => Ok(()),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Executed<'a> {
    service: &'a str,
    nodes: Vec<HealthView<'a>>,
    #[serde(rename = "DNS")]
    dns: &'a QueryDns,
    datacenter: &'a str,
    failovers: u32,
    #[serde(flatten)]
    meta: BodyMeta,
}

/// The response of `/explain`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Explained<'a> {
    query: QueryView<'a>,
    #[serde(flatten)]
    meta: BodyMeta,
}

async fn execute(context: &Context, request: &Request, name: &str) -> Result<Response, Error> {
    let params = &request.params;
    let limit = match params.non_empty("limit") {
        None => usize::MAX,
        Some(text) => text
            .parse()
            .map_err(|_| Error::bad_request(format!("Bad limit {text:?}")))?,
    };

    let mut reader = RequestReader::new(context, params);
    let mut executed = match prepared::execute(&mut reader, name, params.is_set("connect")).await? {
        prepared::Outcome::Executed(executed) => *executed,
        prepared::Outcome::NoSuchQuery => return Err(not_found()),
    };
    for (datacenter, error) in &executed.failures {
        tracing::error!(target: "http", %datacenter, error = %error.text, "Failed querying for service in datacenter");
    }

    let (headers, meta) = reader
        .last
        .take()
        .ok_or(agent_node::Error::UNEXPECTED_RESPONSE)?;
    shuffle(context, &mut executed.instances);
    let near = params
        .non_empty("near")
        .unwrap_or(&executed.query.service.near);
    let caller = request.client_ip().map(|ip| ip.to_canonical().to_string());
    let origin = prepared::near::origin(near, &context.settings().node_name, caller.as_deref());
    // Coordinates of different datacenters cannot be compared.
    if !context.is_remote_datacenter() {
        executed.sort(&mut reader, origin).await?;
    }

    let query = &executed.query;
    let mut found = executed.instances;
    found.truncate(if limit == 0 { usize::MAX } else { limit });
    let executed = Executed {
        service: &query.service.service,
        nodes: found.iter().map(HealthView::of).collect(),
        dns: &query.dns,
        datacenter: (executed.failed_over_to.as_deref()).unwrap_or(context.datacenter()),
        failovers: executed.failovers,
        meta,
    };
    Ok(headers.add_to(context.compact_json(params, &executed)))
}

/// Performs the reads of a prepared query according to the request's parameters.
struct RequestReader<'a> {
    context: &'a Context,
    params: &'a Params,
    /// The headers of the last reply, and the metadata that the response body repeats.
    last: Option<(Headers, BodyMeta)>,
}

impl<'a> RequestReader<'a> {
    fn new(context: &'a Context, params: &'a Params) -> Self {
        Self {
            context,
            params,
            last: None,
        }
    }
}

impl prepared::Reader for RequestReader<'_> {
    type Error = Error;

    fn datacenter(&self) -> &str {
        self.context.datacenter()
    }

    fn translates_addresses(&self) -> bool {
        self.context.settings().translate_wan_addrs
    }

    async fn datacenters(&self) -> Result<Vec<String>, Error> {
        let all = self.context.node().datacenters().await?;
        Ok(all.into_iter().map(|datacenter| datacenter.name).collect())
    }

    async fn read(
        &mut self,
        authority: Authority<'_>,
        failover: Option<&str>,
        query: Query,
    ) -> Result<Reply, Error> {
        let own = with_authority(self.context, authority);
        let context = own.as_ref().unwrap_or(self.context);
        let remote = failover.map(|datacenter| context.for_datacenter(datacenter));
        let context = remote.as_ref().unwrap_or(context);
        let read = Read::for_prepared_query(context, self.params)?;
        let found = read.find(context, &query).await?;
        let headers = read.headers(context, &found, found.index(&query));
        let mut reply = found.reply(&query).await;
        let meta = BodyMeta::of(self.context, &reply, effective(read.consistency()));
        self.last = Some((headers.filtered(self.context, reply.filtered), meta));
        reply.answer = translated(context, reply.answer);
        Ok(reply)
    }
}

/// Returns a handle with the permissions of `authority`, or `None` to use the request's own.
fn with_authority(context: &Context, authority: Authority<'_>) -> Option<Context> {
    match authority {
        Authority::Caller => None,
        Authority::Agent(grant) => Some(context.as_agent(grant)),
        Authority::Token(secret) => Some(context.with_token(secret)),
    }
}

fn shuffle(context: &Context, entries: &mut [ServiceHealth]) {
    // One system call for the seed: shuffling needs no secure randomness.
    let random = SeededRandom::new(context.random().next_u64());
    for at in (1..entries.len()).rev() {
        entries.swap(at, random.below(at as u64 + 1) as usize);
    }
}

async fn explain(context: &Context, request: &Request, name: &str) -> Result<Response, Error> {
    let mut reader = RequestReader::new(context, &request.params);
    let query = prepared::definition(&mut reader, Authority::Caller, name).await?;
    let (query, (headers, meta)) = query.zip(reader.last).ok_or_else(not_found)?;
    // The list is ACL-filtered, so it shows whether the token may read this query.
    let listed = read_now(
        context,
        &request.params,
        queries::listed_prepared_query(query.id),
    )
    .await?;
    if listed.is_empty() {
        return Err(denied());
    }
    let query = QueryView::of(&query);
    let explained = Explained { query, meta };
    Ok(headers.add_to(context.json(&request.params, &explained)))
}

async fn decode(context: &Context, request: &Request, id: Uuid) -> Result<PreparedQuery, Error> {
    check_scope(&request.params)?;
    let body = request.json_body(context.settings()).await?;
    let body = json::decode_strict::<Body>(&body, &["id"])?;
    let failover = &body.service.failover;
    if !failover.targets.is_empty() && (failover.nearestn > 0 || !failover.datacenters.is_empty()) {
        return Err(Error::internal(
            "Invalid prepared query: Targets cannot be populated with NearestN or Datacenters",
        ));
    }
    let query = body.into_query(id);
    let names = [("name", &query.name), ("service", &query.service.service)];
    let datacenters = query.service.failover.datacenters.iter();
    for (what, name) in names
        .into_iter()
        .chain(datacenters.map(|name| ("datacenter", name)))
    {
        check_trimmed(what, name).map_err(|error| Error::bad_request(error.to_string()))?;
    }
    prepared::check(&query)
        .map_err(|why| Error::internal(format!("Invalid prepared query: {why}")))?;
    Ok(query)
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Body {
    name: String,
    session: String,
    token: String,
    template: TemplateBody,
    service: ServiceBody,
    dns: DnsBody,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct TemplateBody {
    #[serde(rename = "type")]
    kind: String,
    regexp: String,
    removeemptytags: bool,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ServiceBody {
    service: String,
    failover: FailoverBody,
    onlypassing: bool,
    ignorecheckids: Vec<String>,
    near: String,
    tags: Vec<String>,
    nodemeta: BTreeMap<String, String>,
    servicemeta: BTreeMap<String, String>,
    connect: bool,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct FailoverBody {
    nearestn: u32,
    datacenters: Vec<String>,
    targets: Vec<TargetBody>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct TargetBody {
    datacenter: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct DnsBody {
    ttl: String,
}

impl Body {
    fn into_query(self, id: Uuid) -> PreparedQuery {
        let Self {
            name,
            session,
            token,
            template,
            service,
            dns,
        } = self;
        let targets = service.failover.targets.into_iter();
        let mut datacenters = service.failover.datacenters;
        datacenters.extend(targets.map(|target| target.datacenter));
        PreparedQuery {
            id,
            name,
            // Normalize the UUID, because the state store looks up a session's queries by this string.
            session: Uuid::try_parse(&session).map_or(session, |id| id.to_string()),
            token,
            template: QueryTemplate {
                kind: template.kind,
                regexp: template.regexp,
                remove_empty_tags: template.removeemptytags,
            },
            service: QueryService {
                service: service.service,
                failover: QueryFailover {
                    nearest_n: service.failover.nearestn,
                    datacenters,
                },
                only_passing: service.onlypassing,
                ignore_check_ids: service.ignorecheckids,
                near: service.near,
                tags: service.tags,
                node_meta: service.nodemeta,
                service_meta: service.servicemeta,
                connect: service.connect,
            },
            dns: QueryDns { ttl: dns.ttl },
            create_index: 0,
            modify_index: 0,
        }
    }
}
