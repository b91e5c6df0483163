//! `/v1/kv/`

use hyper::StatusCode;
use serde::Serialize;
use uuid::Uuid;

use super::kv_pages;
use crate::blocking::{check_scope, read};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, Selection, Subject, endpoint};
use crate::error::Error;
use crate::key_slashes::{self, Action, Extent};
use crate::render::{self, Shape};
use crate::request::{Params, Request};
use crate::response::{Body, Response, Value, empty};
use crate::result_filter::ResultFilter;
use crate::{Context, key_names};
use agent_state::{Command, KvCommand, KvEntry, KvForm, KvOp, KvWrite, Outcome, queries};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/kv/", CheckedByServer, get)
        .params(&[
            "raw",
            "recurse",
            "keys",
            "separator",
            "seperator",
            "exact",
            "page-size",
            "page-after",
            "changes-since",
        ])
        .blocks_on(Selection::ByTokenInPrefix)
        .subject(Subject::Key),
    endpoint!(PUT, "/v1/kv/", CheckedByServer, put)
        .params(&["cas", "flags", "acquire", "release", "exact"])
        .subject(Subject::Key),
    endpoint!(DELETE, "/v1/kv/", CheckedByServer, delete)
        .params(&["cas", "recurse", "exact"])
        .subject(Subject::Key),
];

/// Reads a single key, or the key names or entries under a prefix.
async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    let is_prefix = request.params.has("keys") || request.params.has("recurse");
    let extent = Extent::prefix_if(is_prefix);
    let (key, params) =
        key_slashes::resolve_blocking(context, &request.params, request.rest(), extent).await?;

    if !is_prefix {
        entry(context, &params, key).await
    } else if kv_pages::is_requested(&params) {
        // Boxed: 736 bytes, which every blocking query on a key would hold.
        Box::pin(kv_pages::read(context, &params, key, form(&params))).await
    } else if params.has("keys") {
        keys(context, &params, key).await
    } else {
        entries(context, &params, key).await
    }
}

async fn entry(context: &Context, params: &Params, key: String) -> Result<Response, Error> {
    let query = queries::kv_get(named(key)?);
    let (entry, headers) = read(context, params, &query).await?;
    let response = match entry {
        Some(entry) if params.has("raw") => raw(&entry),
        Some(entry) => context.compact_json(params, std::slice::from_ref(&entry)),
        None => empty(StatusCode::NOT_FOUND),
    };
    Ok(headers.add_to(response))
}

/// `?raw`: only the value, with headers that prevent a browser from interpreting it.
fn raw(entry: &KvEntry) -> Response {
    let mut response = Response::new(StatusCode::OK, Body::Whole(entry.value_bytes()));
    response.set("Content-Type", Value::Static("text/plain"));
    response.set("X-Content-Type-Options", Value::Static("nosniff"));
    response.set("Content-Security-Policy", Value::Static("sandbox"));
    response
}

async fn entries(context: &Context, params: &Params, prefix: String) -> Result<Response, Error> {
    let query = queries::kv_list(prefix);
    let show = async |entries: Vec<_>| {
        if entries.is_empty() {
            return Ok(empty(StatusCode::NOT_FOUND));
        }
        Ok(array(context, params, entries))
    };
    render::list(context, params, &query, Some(Shape::Entries), show).await
}

async fn keys(context: &Context, params: &Params, prefix: String) -> Result<Response, Error> {
    let is_root = prefix.is_empty();
    let query = queries::kv_keys(prefix, separator(params));
    let show = async |keys: Vec<_>| {
        if keys.is_empty() && !is_root {
            return Ok(empty(StatusCode::NOT_FOUND));
        }
        Ok(array(context, params, keys))
    };
    render::list(context, params, &query, Some(Shape::Keys), show).await
}

fn array<T: Serialize + Send + Sync + 'static>(
    context: &Context,
    params: &Params,
    rows: Vec<T>,
) -> Response {
    let unfiltered = ResultFilter::default();
    context.list(params, unfiltered, rows, |row, out| out.push(row))
}

/// Whether a page lists key names or entries.
fn form(params: &Params) -> KvForm {
    if params.has("keys") {
        let separator = separator(params);
        KvForm::Keys { separator }
    } else {
        KvForm::Entries
    }
}

fn separator(params: &Params) -> String {
    // `seperator` is the original misspelling, which clients still send.
    let separator = params.get("separator").or(params.get("seperator"));
    separator.unwrap_or_default().to_owned()
}

/// Writes a key, and can acquire or release its lock.
async fn put(context: &Context, request: &Request) -> Result<Response, Error> {
    let name = request.rest().to_owned();
    let key = key_slashes::resolve(context, &request.params, name, Action::Write).await?;
    let problem = key_names::problem(&key);
    if problem.is_some() {
        key_names::check(context.settings(), &key)?;
    }

    let mut response = set(context, request, named(key)?).await?;
    if let Some(problem) = problem {
        // Consul's client shows this header as a warning.
        let warning = format!("Consul 1.22 and later reject this key: {problem}");
        response.set("X-Consul-KV-Warning", Value::Text(warning));
    }
    Ok(response)
}

async fn set(context: &Context, request: &Request, key: String) -> Result<Response, Error> {
    check_scope(&request.params)?;
    request.params.exclusive(&["cas", "acquire", "release"])?;

    let flags = request.params.number("flags")?.unwrap_or(0);
    let condition = match (
        request.params.number("cas")?,
        request.params.get("acquire"),
        request.params.get("release"),
    ) {
        (Some(index), ..) => Condition::Cas(index),
        (_, Some(session), _) => match session_id(session)? {
            Some(session) => Condition::Acquire(session),
            None => {
                return Err(Error::internal(format!(
                    "raft apply failed: invalid session {session:?}"
                )));
            }
        },
        (_, _, Some(session)) => match session_id(session)? {
            Some(session) => Condition::Release(session),
            // A session ID that is not a UUID cannot hold a lock.
            None => return Ok(context.json(&request.params, &false)),
        },
        _ => Condition::None,
    };

    let limit = context.settings().kv_max_value_size;
    let value = request.body(limit, Some("kv_max_value_size")).await?;
    let write = KvWrite { value, flags };
    let op = match condition {
        Condition::None => KvOp::Set(write),
        Condition::Cas(index) => KvOp::Cas { write, index },
        Condition::Acquire(session) => KvOp::Lock { write, session },
        Condition::Release(session) => KvOp::Unlock { write, session },
    };
    apply(context, &request.params, key, op).await
}

/// The condition of a write.
enum Condition {
    None,
    Cas(u64),
    Acquire(Uuid),
    Release(Uuid),
}

/// Deletes a key or a prefix.
async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let action = Action::Delete(Extent::prefix_if(params.has("recurse")));
    let key = key_slashes::resolve(context, params, request.rest().to_owned(), action).await?;
    check_scope(params)?;
    params.exclusive(&["recurse", "cas"])?;
    if params.has("recurse") {
        return apply(context, &request.params, key, KvOp::DeleteTree).await;
    }
    let key = named(key)?;
    let op = match params.number("cas")? {
        Some(index) => KvOp::DeleteCas { index },
        None => KvOp::Delete,
    };
    apply(context, &request.params, key, op).await
}

async fn apply(
    context: &Context,
    params: &Params,
    key: String,
    op: KvOp,
) -> Result<Response, Error> {
    match context.write(Command::Kv(KvCommand { key, op })).await? {
        Outcome::Bool(is_done) => Ok(context.json(params, &is_done)),
        Outcome::Error { text, .. } => Err(Error::internal(format!("raft apply failed: {text}"))),
        _ => Ok(context.json(params, &true)),
    }
}

fn named(key: String) -> Result<String, Error> {
    if key.is_empty() {
        return Err(Error::bad_request("Missing key name"));
    }
    Ok(key)
}

/// Parses a session id; `None` if it is not a UUID.
fn session_id(text: &str) -> Result<Option<Uuid>, Error> {
    if text.is_empty() {
        return Err(Error::internal("raft apply failed: missing session"));
    }
    Ok(super::session::parse_id(text))
}
