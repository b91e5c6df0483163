//! Handles reads whose response may be large: waits for the result, then reuses another request's body or renders a new one.

use std::sync::Arc;

use futures::future::ready;

use super::Context;
use super::blocking::{Headers, Read};
use super::error::Error;
use super::request::Params;
use super::response::{self, Body, Response};
use super::result_filter::ResultFilter;
use super::server::ResponseFuture;
use super::sharing::{Question, SharedBody};
use agent_node::Found;
use agent_node::WholeCatalog;
use agent_state::{Answer, Query};

/// Length of `?filter=` above which evaluation may be slow even for few rows.
const SHORT_FILTER_BYTES_MAX: usize = 1024;

/// A function that turns the answer to a read into a response. `T` is the endpoint's context value.
pub(super) type Render<'s, T> = fn(&'s Context, Params, T, Answer, Headers) -> ResponseFuture<'s>;

/// A context value that an endpoint passes to its [`Render`] function.
pub(super) trait Kept: Send {
    /// Renders the response directly from this server's catalog, for a token that may read all of it. Returns `None` if the
    /// endpoint needs the [`Answer`], which holds a copy of, or a counted reference to, each row.
    fn render_from_catalog(
        &self,
        _: &Context,
        _: &Params,
        _: WholeCatalog<'_>,
    ) -> Option<Response> {
        None
    }
}

impl Kept for () {}
impl Kept for bool {}
impl Kept for String {}
impl Kept for ResultFilter {}
impl<T: Send> Kept for (ResultFilter, T) {}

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

/// Reads from the node, then renders the response.
///
/// `query` comes with a context value for `render`. Thousands of blocking queries may wait here, so the future holds little more
/// than the query, the parameters and that value. Memory for rendering is allocated after the wait.
///
/// Set `shared_as` if the response depends only on the answer and the parameters, so that requests can share it.
pub(super) fn read_and_render<'s, T: Kept + 's>(
    context: &'s Context,
    params: Params,
    query: Result<(Query, T), Error>,
    shared_as: Option<Shape>,
    render: Render<'s, T>,
) -> ResponseFuture<'s> {
    let prepared =
        query.and_then(|(query, with)| Ok((Read::new(context, &params, &query)?, query, with)));
    let (read, query, with) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => return Box::pin(ready(Err(error))),
    };
    // Register for a shared body before blocking, so that the first request to wake up sees that others need the same body.
    let question = read
        .blocks()
        .then(|| question(context, &params, &query, shared_as))
        .flatten();
    Box::pin(async move {
        let found = read.find(context, &query).await?;
        let request = Request {
            context,
            params,
            query,
            read,
            question,
        };
        Box::pin(request.respond(found, with, shared_as, render)).await
    })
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
struct Request<'s> {
    context: &'s Context,
    params: Params,
    query: Query,
    read: Read,
    question: Option<Arc<Question>>,
}

impl<'s> Request<'s> {
    async fn respond<T: Kept>(
        self,
        found: Found,
        with: T,
        shared_as: Option<Shape>,
        render: Render<'s, T>,
    ) -> Result<Response, Error> {
        let Self {
            context,
            params,
            query,
            read,
            mut question,
        } = self;

        let has_long_filter = params
            .get("filter")
            .is_some_and(|text| text.len() > SHORT_FILTER_BYTES_MAX);
        let is_large = found.is_large(&query) || has_long_filter;
        if is_large {
            agent_env::move_to_pool().await;
            question = question.or_else(|| self::question(context, &params, &query, shared_as));
        }

        let headers = read.headers(context, &found, found.index(&query));
        let mut place = match &question {
            Some(question) => Some(question.lock(found.version(&query)).await),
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
            memory = Some(context.memory().reserve(found.bytes(&query)).await);
            agent_env::move_to_pool().await;
        }

        let catalog = found.whole_catalog();
        let direct = catalog.and_then(|store| with.render_from_catalog(context, &params, store));
        let (response, is_filtered) = match direct {
            Some(response) => (headers.filtered(context, false).add_to(response), false),
            None => {
                let reply = found.reply_here(&query);
                let answer = super::blocking::translated(context, reply.answer);
                let headers = headers.filtered(context, reply.filtered);
                (
                    render(context, params, with, answer, headers).await?,
                    reply.filtered,
                )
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
        Ok(response)
    }
}
