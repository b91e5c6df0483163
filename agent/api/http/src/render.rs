//! Handles reads whose response may be large: waits for the result, then reuses another request's body or renders a new one.

use std::sync::Arc;

use super::Context;
use super::blocking::{Read, translated};
use super::error::Error;
use super::request::Params;
use super::response::{self, Body, Response};
use super::sharing::{Question, SharedBody};
use agent_node::{Found, WholeCatalog};
use agent_state::Query;
use agent_state::queries::{FromAnswer, TypedQuery};

/// Length of `?filter=` above which evaluation may be slow even for few rows.
const SHORT_FILTER_BYTES_MAX: usize = 1024;

/// Distinguishes the responses that different endpoints render from the same query.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Nodes,
    ServiceNames,
    Instances,
    Checks,
    Health,
    Entries,
    Keys,
    Overview,
}

/// Reads from the node, then renders the response from the rows, and adds the headers of a read.
///
/// Set `shared_as` if the response depends only on the rows and the parameters, so that requests can share it.
pub(super) fn list<T: FromAnswer>(
    context: &Context,
    params: &Params,
    query: &TypedQuery<T>,
    shared_as: Option<Shape>,
    render: impl AsyncFnOnce(T) -> Result<Response, Error>,
) -> impl Future<Output = Result<Response, Error>> {
    list_or_catalog(context, params, query, shared_as, |_| None, render)
}

/// Like [`list`], but `from_catalog` may render the response directly from this server's catalog, for a token that may read all
/// of it. That saves a copy of, or a counted reference to, each row.
pub(super) async fn list_or_catalog<T: FromAnswer>(
    context: &Context,
    params: &Params,
    query: &TypedQuery<T>,
    shared_as: Option<Shape>,
    from_catalog: impl FnOnce(WholeCatalog<'_>) -> Option<Response>,
    render: impl AsyncFnOnce(T) -> Result<Response, Error>,
) -> Result<Response, Error> {
    let query = query.query();
    let read = Read::new(context, params, query)?;
    // Register for a shared body before blocking, so that the first request to wake up sees that others need the same body.
    let question = if read.blocks() {
        question(context, params, query, shared_as)
    } else {
        None
    };
    let found = read.find(context, query).await?;

    let list = List {
        context,
        params,
        query,
        read: &read,
        shared_as,
        question,
    };
    // Boxed: up to 1,000 bytes, which a blocking query would hold while it waits.
    Box::pin(list.respond(found, from_catalog, render)).await
}

/// Returns the entry through which requests with this query and these parameters share a body, or `None` if they cannot.
fn question(
    context: &Context,
    params: &Params,
    query: &Query,
    shape: Option<Shape>,
) -> Option<Arc<Question>> {
    // Do not share results sorted by distance, because their order changes with the coordinates.
    if params.non_empty("near").is_some() {
        return None;
    }
    let mut key = vec![shape? as u8];
    let is_of_body =
        |name: &str| !["index", "wait", "token", "stale", "consistent", "cached"].contains(&name);
    let params: Vec<_> = params
        .pairs()
        .filter(|(name, _)| is_of_body(name))
        .collect();
    agent_state::encoding::append(&(query, params), &mut key);
    Some(context.questions().join(&key))
}

/// A request whose blocking wait has ended.
struct List<'a> {
    context: &'a Context,
    params: &'a Params,
    query: &'a Query,
    read: &'a Read,
    shared_as: Option<Shape>,
    question: Option<Arc<Question>>,
}

impl List<'_> {
    async fn respond<T: FromAnswer>(
        self,
        found: Found,
        from_catalog: impl FnOnce(WholeCatalog<'_>) -> Option<Response>,
        render: impl AsyncFnOnce(T) -> Result<Response, Error>,
    ) -> Result<Response, Error> {
        let Self {
            context,
            params,
            query,
            read,
            shared_as,
            mut question,
        } = self;

        let has_long_filter = params
            .get("filter")
            .is_some_and(|text| text.len() > SHORT_FILTER_BYTES_MAX);
        let is_large = found.is_large(query) || has_long_filter;
        if is_large {
            agent_env::move_to_pool().await;
            question = question.or_else(|| self::question(context, params, query, shared_as));
        }

        let headers = read.headers(context, &found, found.index(query));
        let mut place = match &question {
            Some(question) => Some(question.lock(found.version(query)).await),
            None => None,
        };
        if let Some((body, is_filtered)) = place.as_deref().and_then(|place| place.as_ref()?.get())
        {
            return Ok(headers
                .filtered(context, is_filtered)
                .add_to(response::with_json(body)));
        }

        let mut memory = None;
        if is_large {
            agent_env::move_to_pool().await;
            memory = Some(context.memory().reserve(found.bytes(query)).await);
            agent_env::move_to_pool().await;
        }

        let (response, is_filtered) = match found.whole_catalog().and_then(from_catalog) {
            Some(response) => (response, false),
            None => {
                let mut reply = found.reply_here(query);
                reply.answer = translated(context, reply.answer);
                let reply = reply.typed()?;
                (render(reply.answer).await?, reply.filtered)
            }
        };

        if response.status.is_success()
            && let Some(place) = &mut place
        {
            **place = SharedBody::of(&response.body, is_filtered, context.memory());
        }
        if let (Body::List(list), Some(memory)) = (&response.body, memory) {
            list.hold(memory, question);
        }
        Ok(headers.filtered(context, is_filtered).add_to(response))
    }
}
