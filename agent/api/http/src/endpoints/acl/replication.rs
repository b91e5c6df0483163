//! ACL replication: its status, and which writes are forwarded to the primary datacenter.

use serde::Serialize;
use uuid::Uuid;

use crate::Context;
use crate::endpoint::Permission::Public;
use crate::endpoint::{Endpoint, Limit, endpoint};
use crate::endpoints::connect::time;
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_acl::replication::ReplicationStatus;
use agent_node::ReadOptions;
use agent_state::queries;

pub(crate) const ENDPOINTS: &[Endpoint] = &[endpoint!(GET, "/v1/acl/replication", Public, show)
    .needs_acls()
    .limit(Limit::Exempt)];

/// `/v1/acl/replication`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct View<'a> {
    enabled: bool,
    running: bool,
    source_datacenter: &'a str,
    replication_type: &'static str,
    replicated_index: u64,
    replicated_role_index: u64,
    replicated_token_index: u64,
    last_success: String,
    last_error: String,
    last_error_message: &'a str,
}

async fn show(context: &Context, request: &Request) -> Result<Response, Error> {
    const NEVER: &str = "0001-01-01T00:00:00Z";
    let at = |time_ms: Option<u64>| time_ms.map_or_else(|| NEVER.to_owned(), time);
    let copying = if context.is_of_primary() {
        ReplicationStatus::default()
    } else {
        context.node().acl_replication_status().await?
    };
    let view = View {
        enabled: copying.enabled,
        running: copying.enabled,
        source_datacenter: &copying.source,
        replication_type: match (copying.enabled, copying.is_without_tokens()) {
            (false, _) => "",
            (true, false) => "tokens",
            (true, true) => "policies",
        },
        replicated_index: copying.policies,
        replicated_role_index: copying.roles,
        replicated_token_index: if copying.is_without_tokens() {
            0
        } else {
            copying.tokens
        },
        last_success: at(copying.success_ms),
        last_error: at(copying.error_ms),
        last_error_message: &copying.error,
    };
    Ok(context.json(&request.params, &view))
}

/// The API of the primary datacenter, if the request's datacenter replicates from it.
pub(super) async fn primary(context: &Context) -> Result<Option<Context>, Error> {
    if context.is_of_primary() {
        return Ok(None);
    }
    let replicates = context.node().acl_replication_status().await?.enabled;
    Ok(replicates.then(|| context.for_datacenter(&context.primary_datacenter())))
}

/// Returns a handle for the primary datacenter if the request's datacenter does not replicate tokens, and so resolves them in the
/// primary.
pub(super) async fn token_source(context: &Context) -> Option<Context> {
    if context.is_of_primary() {
        return None;
    }
    // Ignore errors, so that stale reads are still served from this datacenter when there is no leader.
    let status = context.node().acl_replication_status().await.ok()?;
    let primary = &context.primary_datacenter();
    (status.is_without_tokens()).then(|| context.for_datacenter(primary))
}

/// The API of the primary datacenter, if a token must be changed there; `None` for local tokens.
pub(super) async fn owner(context: &Context, accessor: Uuid) -> Result<Option<Context>, Error> {
    if context.is_of_primary() {
        return Ok(None);
    }
    let query = queries::acl_token(accessor);
    let reply = context.node().read(query, ReadOptions::default()).await?;
    if reply.answer.rows.iter().any(|row| row.local) {
        return Ok(None);
    }
    primary(context).await
}
