//! Handles reads whose response may be large: waits for the result, then reuses another request's body or renders a new one.

use std::sync::Arc;

use futures::future::ready;

use super::blocking::{Headers, Read};
use super::error::Error;
use super::request::Params;
use super::response::{self, Body, Response};
use super::result_filter::ResultFilter;
use super::server::ResponseFuture;
use super::sharing::{Question, SharedBody};
use super::{Api, Server};
use agent_node::Found;
use agent_node::WholeCatalog;
use agent_state::{Answer, Query};

/// Length of `?filter=` above which evaluation may be slow even for few rows.
const SHORT_FILTER_BYTES_MAX: usize = 1024;

/// A function that turns the answer to a read into a response. `T` is the endpoint's context value.
pub(super) type Render<'s, A, T> =
    fn(&'s Server<A>, Params, T, Answer, Headers) -> ResponseFuture<'s>;

/// A context value that an endpoint passes to its [`Render`] function.
pub(super) trait Kept: Send {
    /// Renders the response directly from this server's catalog, for a token that may read all of it. Returns `None` if the
    /// endpoint needs the [`Answer`], which holds a copy of, or a counted reference to, each row.
    fn render_from_catalog<A: Api>(
        &self,
        _: &Server<A>,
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
pub(super) fn read_and_render<'s, A: Api, T: Kept + 's>(
    server: &'s Server<A>,
    params: Params,
    query: Result<(Query, T), Error>,
    shared_as: Option<Shape>,
    render: Render<'s, A, T>,
) -> ResponseFuture<'s> {
    let prepared =
        query.and_then(|(query, with)| Ok((Read::new(server, &params, &query)?, query, with)));
    let (read, query, with) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => return Box::pin(ready(Err(error))),
    };
    // Register for a shared body before blocking, so that the first request to wake up sees that others need the same body.
    let question = read
        .blocks()
        .then(|| question(server, &params, &query, shared_as))
        .flatten();
    Box::pin(async move {
        let found = read.find(server, &query).await?;
        let request = Request {
            server,
            params,
            query,
            read,
            question,
        };
        Box::pin(request.respond(found, with, shared_as, render)).await
    })
}

/// Returns the entry through which requests with this query and these parameters share a body, or `None` if they cannot.
fn question<A: Api>(
    server: &Server<A>,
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
    Some(server.questions().join(&key))
}

/// A request whose blocking wait has ended.
struct Request<'s, A> {
    server: &'s Server<A>,
    params: Params,
    query: Query,
    read: Read,
    question: Option<Arc<Question>>,
}

impl<'s, A: Api> Request<'s, A> {
    async fn respond<T: Kept>(
        self,
        found: Found,
        with: T,
        shared_as: Option<Shape>,
        render: Render<'s, A, T>,
    ) -> Result<Response, Error> {
        let Self {
            server,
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
            question = question.or_else(|| self::question(server, &params, &query, shared_as));
        }

        let headers = read.headers(server, &found, found.index(&query));
        let mut place = match &question {
            Some(question) => Some(question.lock(found.version(&query)).await),
            None => None,
        };
        if let Some((body, is_filtered)) = place.as_deref().and_then(|place| place.as_ref()?.get())
        {
            return Ok(headers
                .filtered(server, is_filtered)
                .add_to(response::with_json(body)));
        }

        let mut memory = None;
        if is_large {
            agent_env::move_to_pool().await;
            memory = Some(server.memory().reserve(found.bytes(&query)).await);
            agent_env::move_to_pool().await;
        }

        let catalog = found.whole_catalog();
        let direct = catalog.and_then(|store| with.render_from_catalog(server, &params, store));
        let (response, is_filtered) = match direct {
            Some(response) => (headers.filtered(server, false).add_to(response), false),
            None => {
                let reply = found.reply_here(&query);
                let answer = super::blocking::translated(server, reply.answer);
                let headers = headers.filtered(server, reply.filtered);
                (
                    render(server, params, with, answer, headers).await?,
                    reply.filtered,
                )
            }
        };

        if response.status.is_success()
            && let Some(place) = &mut place
        {
            **place = SharedBody::of(&response.body, is_filtered, server.memory());
        }
        if let (Body::List(list), Some(memory)) = (&response.body, memory) {
            list.hold(memory, question);
        }
        Ok(response)
    }
}
