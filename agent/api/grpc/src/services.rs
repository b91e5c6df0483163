//! Consul's public gRPC services and their shared helpers for tokens, status codes and watches.
//!
//! Requests go through the node like those of the HTTP API, so the same permissions and rate limits apply.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream;
use tonic::Status;

use super::call::Messages;
use agent_acl::Permissions;
use agent_node::{Node, ReadOptions};
use agent_state::queries::{self, FromAnswer, TypedQuery};
use agent_state::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET};

pub(super) mod acl;
pub(super) mod ca;
pub(super) mod dataplane;
pub(super) mod dns;
pub(super) mod servers;

/// Maximum wait time of a watch's blocking query.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// A handle with the permissions of a call's token. As in Consul, the agent's default token does not apply.
pub(super) fn caller(node: &Node, token: &str) -> Node {
    match token {
        "" if node.has_acls() => node.with_token(ANONYMOUS_SECRET),
        token => node.with_token(token),
    }
}

/// Refuses a namespace or partition other than the default one.
fn check_scope(namespace: &str, partition: &str) -> Result<(), Status> {
    for (field, name) in [("namespace", namespace), ("partition", partition)] {
        if !matches!(name, "" | "default") {
            return Err(Status::invalid_argument(format!(
                "{field}s are a Consul Enterprise feature: leave {field} empty"
            )));
        }
    }
    Ok(())
}

/// Requires a valid, non-anonymous token, regardless of its permissions.
async fn require_any_token(node: &Node) -> Result<(), Status> {
    match node.permissions().await.map_err(Status::from)? {
        Permissions::Unrestricted { .. } => Ok(()),
        Permissions::Token(token) if token.accessor() != ANONYMOUS_ACCESSOR => Ok(()),
        Permissions::Token(_) | Permissions::Unresolved => Err(Status::unauthenticated(
            "this method needs an ACL token: send one in the metadata field x-consul-token",
        )),
    }
}

/// Reads from this server's own state, so that proxies can start while there is no leader.
async fn read_stale<T: FromAnswer>(node: &Node, query: TypedQuery<T>) -> Result<T, Status> {
    let reply = node.read(query, ReadOptions::stale_after(0, Duration::ZERO));
    Ok(reply.await.map_err(Status::from)?.answer)
}

/// Streams the result of a query, converted by `view`: once immediately, and again whenever the converted value changes. Any
/// valid token is accepted, and the stream ends when the token is deleted or expires. Only the start of the stream counts against
/// rate limits.
async fn watch<T: FromAnswer, View: Clone + PartialEq + Send + 'static>(
    node: &Node,
    agent: &Node,
    query: TypedQuery<T>,
    view: impl Fn(T) -> Result<View, Status> + Copy + Send + Sync + 'static,
) -> Result<Messages<View>, Status> {
    require_any_token(node).await?;
    let first = view(read_stale(agent, query.clone()).await?)?;
    let node = node.clone().without_rate_limits();
    let start = (agent.clone().without_rate_limits(), query, 0, first.clone());
    let changes = stream::try_unfold(start, move |(agent, query, mut index, sent)| async move {
        loop {
            let next = view(next_answer(&agent, &query, &mut index).await?)?;
            if next != sent {
                return Ok(Some((next.clone(), (agent, query, index, next))));
            }
        }
    });
    let views = stream::iter([Ok(first)]).chain(changes);
    if !node.config().acl.enabled {
        return Ok(views.boxed());
    }
    let revoked = stream::once(async move { Err(until_revoked(&node).await) });
    Ok(stream::select(revoked, views).boxed())
}

/// Completes when the token is no longer valid.
async fn until_revoked(node: &Node) -> Status {
    let mut index = 0;
    loop {
        // Detect revocation with a blocking query, which fails as soon as its token is deleted. Query the CA roots, because they
        // need no permission and rarely change.
        if let Err(status) = next_answer(node, &queries::ca_roots(), &mut index).await {
            return status;
        }
    }
}

/// Waits for a result newer than `index`, and advances `index`.
async fn next_answer<T: FromAnswer>(
    node: &Node,
    query: &TypedQuery<T>,
    index: &mut u64,
) -> Result<T, Status> {
    let reply = node.read(query.clone(), ReadOptions::stale_after(*index, WAIT_MAX));
    let reply = reply.await.map_err(Status::from)?;
    // Index 0 would not block.
    *index = reply.index.max(1);
    Ok(reply.answer)
}
