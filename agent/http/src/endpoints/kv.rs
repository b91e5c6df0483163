//! `/v1/kv/`

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, ready};
use hyper::StatusCode;
use uuid::Uuid;

use super::kv_pages;
use crate::blocking::{Headers, check_scope, read};
use crate::error::Error;
use crate::key_slashes::{self, Action, Extent};
use crate::render::{Shape, read_and_render};
use crate::request::{Params, Request};
use crate::response::{Body, Response, Value, empty};
use crate::result_filter::ResultFilter;
use crate::server::ResponseFuture;
use crate::{Context, key_names};
use agent_state::{Answer, Command, KvCommand, KvEntry, KvForm, KvOp, KvWrite, Outcome, Query};

/// Handles all methods of `/v1/kv/KEY`.
pub(crate) fn handle(
    context: &Context,
    request: Request,
    key: String,
) -> impl Future<Output = Result<Response, Error>> + Send {
    // Box every future except GET, which blocking queries hold for a long time.
    let boxed: BoxFuture<'_, _> = match request.method.as_str() {
        _ if key_slashes::needs_lookup(&key, &request.params) => {
            Box::pin(handle_extra_slashes(context, request, key))
        }
        "PUT" => put_any(context, request, key),
        "DELETE" => Box::pin(delete(context, request, key)),
        _ => return read_any(context, request, key),
    };
    Either::Right(boxed)
}

/// Handles a request for the key that a name with extra slashes means.
async fn handle_extra_slashes(
    context: &Context,
    mut request: Request,
    name: String,
) -> Result<Response, Error> {
    let params = &mut request.params;
    match request.method.as_str() {
        "PUT" => {
            let key = key_slashes::resolve(context, params, name, Action::Write).await?;
            put_any(context, request, key).await
        }
        "DELETE" => {
            let action = Action::Delete(Extent::prefix_if(params.has("recurse")));
            let key = key_slashes::resolve(context, params, name, action).await?;
            delete(context, request, key).await
        }
        _ => {
            let extent = Extent::prefix_if(params.has("keys") || params.has("recurse"));
            let key = key_slashes::resolve_blocking(context, params, name, extent).await?;
            read_any(context, request, key).await
        }
    }
}

fn put_any(context: &Context, request: Request, key: String) -> ResponseFuture<'_> {
    match key_names::problem(&key) {
        None => Box::pin(put(context, request, key)),
        Some(problem) => Box::pin(put_with_key_warning(context, request, key, problem)),
    }
}

/// Reads a single key, or the key names or entries under a prefix.
fn read_any(
    context: &Context,
    request: Request,
    key: String,
) -> Either<impl Future<Output = Result<Response, Error>> + Send, ResponseFuture<'_>> {
    if request.params.has("keys") {
        Either::Right(keys(context, request.params, key))
    } else if request.params.has("recurse") {
        Either::Right(entries(context, request.params, key))
    } else {
        Either::Left(get(context, request, key))
    }
}

fn get(
    context: &Context,
    request: Request,
    key: String,
) -> impl Future<Output = Result<Response, Error>> + Send {
    let query = match named(key) {
        Ok(key) => Query::KvGet { key },
        Err(error) => return Either::Right(ready(Err(error))),
    };
    let found = read(context, &request.params, query);
    Either::Left(found.map(move |found| {
        let (answer, headers) = found?;
        let params = &request.params;
        let response = match answer {
            Answer::Kv(Some(entry)) if params.has("raw") => raw(&entry),
            Answer::Kv(Some(entry)) => context.compact_json(params, std::slice::from_ref(&entry)),
            _ => empty(StatusCode::NOT_FOUND),
        };
        Ok(headers.add_to(response))
    }))
}

/// `?raw`: only the value, with headers that prevent a browser from interpreting it.
fn raw(entry: &KvEntry) -> Response {
    let mut response = Response::new(StatusCode::OK, Body::Whole(entry.value_bytes()));
    response.set("Content-Type", Value::Static("text/plain"));
    response.set("X-Content-Type-Options", Value::Static("nosniff"));
    response.set("Content-Security-Policy", Value::Static("sandbox"));
    response
}

fn entries(context: &Context, params: Params, prefix: String) -> ResponseFuture<'_> {
    let prefix = named(prefix).unwrap_or_default();
    if kv_pages::is_requested(&params) {
        return Box::pin(kv_pages::read(context, params, prefix, KvForm::Entries));
    }

    read_and_render(
        context,
        params,
        Ok((Query::KvList { prefix }, false)),
        Some(Shape::Entries),
        show_list,
    )
}

fn keys(context: &Context, params: Params, prefix: String) -> ResponseFuture<'_> {
    // `seperator` is the original misspelling, which clients still send.
    let separator = params.get("separator").or(params.get("seperator"));
    let separator = separator.unwrap_or_default().to_owned();
    if kv_pages::is_requested(&params) {
        let form = KvForm::Keys { separator };
        return Box::pin(kv_pages::read(context, params, prefix, form));
    }

    let at_root = prefix.is_empty();
    let query = Query::KvKeys { prefix, separator };
    read_and_render(
        context,
        params,
        Ok((query, at_root)),
        Some(Shape::Keys),
        show_list,
    )
}

fn show_list(
    context: &Context,
    params: Params,
    may_be_empty: bool,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    let all = ResultFilter::default();
    let response = match answer {
        Answer::KvList(entries) if !entries.is_empty() => {
            context.list(&params, all, entries, |entry, out| out.push(entry))
        }
        Answer::Keys(keys) if may_be_empty || !keys.is_empty() => {
            context.list(&params, all, keys, |key, out| out.push(key))
        }
        _ => empty(StatusCode::NOT_FOUND),
    };
    Box::pin(ready(Ok(headers.add_to(response))))
}

/// Writes a key that Consul 1.22 and later reject, and sets the header that Consul's client shows as a warning.
async fn put_with_key_warning(
    context: &Context,
    request: Request,
    key: String,
    problem: &'static str,
) -> Result<Response, Error> {
    key_names::check(context.settings(), &key)?;
    let mut response = put(context, request, key).await?;
    let warning = format!("Consul 1.22 and later reject this key: {problem}");
    response.set("X-Consul-KV-Warning", Value::Text(warning));
    Ok(response)
}

pub(crate) async fn put(
    context: &Context,
    mut request: Request,
    key: String,
) -> Result<Response, Error> {
    let key = named(key)?;
    check_scope(context.settings(), &request.params)?;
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
    apply(context, &request, key, op).await
}

/// The condition of a write.
enum Condition {
    None,
    Cas(u64),
    Acquire(Uuid),
    Release(Uuid),
}

async fn delete(context: &Context, request: Request, key: String) -> Result<Response, Error> {
    let params = &request.params;
    check_scope(context.settings(), params)?;
    params.exclusive(&["recurse", "cas"])?;
    if params.has("recurse") {
        return apply(context, &request, key, KvOp::DeleteTree).await;
    }
    let key = named(key)?;
    let op = match params.number("cas")? {
        Some(index) => KvOp::DeleteCas { index },
        None => KvOp::Delete,
    };
    apply(context, &request, key, op).await
}

/// Proposes a change of a key. Not an `async fn`, which would hold the command while it waits.
fn apply<'a>(
    context: &'a Context,
    request: &'a Request,
    key: String,
    op: KvOp,
) -> impl Future<Output = Result<Response, Error>> + Send + 'a {
    let command = Command::Kv(KvCommand { key, op });
    context.propose(command).map(|outcome| match outcome? {
        Outcome::Bool(made) => Ok(context.json(&request.params, &made)),
        Outcome::Error { text, .. } => Err(Error::internal(format!("raft apply failed: {text}"))),
        _ => Ok(context.json(&request.params, &true)),
    })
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
