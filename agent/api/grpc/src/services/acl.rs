//! `hashicorp.consul.acl.ACLService`: login and logout with auth methods.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;
use tonic::Status;

use super::check_scope;
use agent_acl::login::Login;
use agent_node::{Error, Node, ReadOptions};
use agent_state::{AclToken, queries};
use agent_types::Secret;

/// Maximum time to wait for this server to apply a new token.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Message)]
pub(crate) struct LoginRequest {
    #[prost(string, tag = "1")]
    auth_method: String,
    #[prost(string, tag = "2")]
    bearer_token: String,
    #[prost(btree_map = "string, string", tag = "3")]
    meta: BTreeMap<String, String>,
    #[prost(string, tag = "4")]
    namespace: String,
    #[prost(string, tag = "5")]
    partition: String,
    #[prost(string, tag = "6")]
    datacenter: String,
}

#[derive(Message)]
pub(crate) struct LoginResponse {
    #[prost(message, optional, tag = "1")]
    token: Option<LoginToken>,
}

#[derive(Message)]
struct LoginToken {
    #[prost(string, tag = "1")]
    accessor_id: String,
    #[prost(string, tag = "2")]
    secret_id: String,
}

#[derive(Message)]
pub(crate) struct LogoutRequest {
    #[prost(string, tag = "1")]
    token: String,
    #[prost(string, tag = "2")]
    datacenter: String,
}

/// `Login`: exchanges a bearer token for an ACL token.
pub(crate) async fn login(
    node: &Node,
    agent: &Node,
    request: LoginRequest,
) -> Result<LoginResponse, Status> {
    let target = in_datacenter(node, &request.datacenter)?;
    check_scope(&request.namespace, &request.partition)?;
    let login = Login {
        method: request.auth_method,
        bearer: Secret(request.bearer_token),
        meta: request.meta,
    };
    if let Some(why) = login.invalid() {
        return Err(Status::invalid_argument(why));
    }
    let method = login.method.clone();
    let done = target.login(login).await;
    let token = done.map_err(|error| login_status(error, &method))?.token;
    if request.datacenter.is_empty() || request.datacenter == node.config().datacenter {
        wait_until_applied(agent, &token).await;
    }
    Ok(LoginResponse {
        token: Some(LoginToken {
            accessor_id: token.accessor.to_string(),
            secret_id: token.secret,
        }),
    })
}

/// `Logout`: deletes a token that a login has created. It succeeds if the token is gone already.
pub(crate) async fn logout(node: &Node, request: LogoutRequest) -> Result<(), Status> {
    let target = in_datacenter(node, &request.datacenter)?;
    if request.token.is_empty() {
        return Err(Status::invalid_argument("token is required"));
    }
    match target.with_token(&request.token).logout().await {
        Err(error) if error.is_unknown_token() => Ok(()),
        result => result.map_err(Status::from),
    }
}

fn in_datacenter(node: &Node, datacenter: &str) -> Result<Node, Status> {
    match datacenter {
        _ if !node.config().acl.enabled => Err(Status::failed_precondition("ACL support disabled")),
        "" => Ok(node.clone()),
        datacenter => Ok(node.for_datacenter(datacenter)),
    }
}

fn login_status(error: Error, method: &str) -> Status {
    if error.is_unknown_auth_method() {
        Status::invalid_argument(format!("auth method {method:?} not found"))
    } else if error.is_bearer_rejected() {
        Status::unauthenticated(error.to_string())
    } else {
        error.into()
    }
}

/// Waits until this server has applied the new token. A dataplane uses the token immediately on the same server, which may be a
/// follower.
async fn wait_until_applied(agent: &Node, token: &AclToken) {
    let options =
        ReadOptions::stale_after(token.create_index.saturating_sub(1), REPLICATION_TIMEOUT);
    let agent = agent.clone().without_rate_limits();
    // Ignore errors: the token has been created either way.
    let _ = agent
        .read(queries::acl_token(token.accessor), options)
        .await;
}
