//! `/v1/agent/token/` and `/v1/internal/acl/authorize`: the agent's own tokens, and checks of the request's token.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::unsupported;
use crate::Context;
use crate::blocking::check_scope;
use crate::error::Error;
use crate::json;
use crate::request::Request;
use crate::response::{Response, empty};
use agent_acl::{Access, Permissions, Resource};
use agent_node::TokenUse;

/// Maximum number of authorizations in one request. Consul's value.
const AUTHORIZATIONS_MAX: usize = 64;

/// `PUT /v1/agent/token/NAME`: replaces one of the agent's own tokens.
pub(crate) async fn set_agent_token(
    context: &Context,
    mut request: Request,
    name: String,
) -> Result<Response, Error> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Body {
        token: String,
    }
    if !context.settings().acl {
        return Err(unsupported::acl_disabled());
    }
    check_scope(context.settings(), &request.params)?;

    let of = TokenUse::parse(&name);
    let of = of.ok_or_else(|| Error::not_found(format!("Token {name:?} is unknown")))?;
    if of == TokenUse::AgentRecovery {
        // The recovery token can read all nodes, so setting it must be authorized by the servers' policy.
        let checked = context.with_current_permissions().await?;
        checked.authorize(
            Resource::Agent,
            &context.settings().node_name,
            Access::Write,
        )?;
    }

    let body = request.json_body(context.settings()).await?;
    let Body { token } = json::decode_strict(&body, &[])?;

    let api = context.node().for_datacenter(context.datacenter());
    context
        .wait_for_disk(move || api.tokens().set_token(of, &token))
        .await??;
    tracing::info!(target: "agent", "Updated agent's ACL token: token={name}");
    Ok(empty(StatusCode::OK))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct AuthorizeRequest {
    resource: String,
    segment: String,
    access: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AuthorizeResponse {
    resource: String,
    segment: String,
    access: String,
    allow: bool,
}

/// `POST /v1/internal/acl/authorize`: whether the request's token allows each of these accesses.
pub(crate) async fn authorize(context: &Context, mut request: Request) -> Result<Response, Error> {
    if !context.settings().acl {
        return Err(unsupported::acl_disabled());
    }
    let permissions = context.node().permissions_in_datacenter().await?;
    check_scope(context.settings(), &request.params)?;
    let body = request.json_body(context.settings()).await?;
    let questions: Vec<AuthorizeRequest> = json::decode_strict(&body, &[])?;
    if questions.len() > AUTHORIZATIONS_MAX {
        return Err(Error::bad_request(format!(
            "Refusing to process more than {AUTHORIZATIONS_MAX} authorizations at once"
        )));
    }

    let answers = questions.into_iter().map(|question| {
        let AuthorizeRequest {
            resource,
            segment,
            access,
        } = question;
        let allow = allowed(&permissions, &resource, &segment, &access)?;
        Ok(AuthorizeResponse {
            resource,
            segment,
            access,
            allow,
        })
    });
    let answers = answers.collect::<Result<Vec<_>, Error>>()?;
    Ok(context.json(&request.params, &answers))
}

fn allowed(
    permissions: &Permissions,
    resource: &str,
    segment: &str,
    access: &str,
) -> Result<bool, Error> {
    let wrong = |what: &str| Error::bad_request(format!("Invalid {what} for ACL authorization"));
    let resource =
        Resource::parse(resource).ok_or_else(|| wrong(&format!("resource {resource:?}")))?;
    let access = match access {
        "read" => Access::Read,
        "list" if resource == Resource::Key => Access::List,
        "write" => Access::Write,
        other => return Err(wrong(&format!("access {other:?}"))),
    };
    Ok(permissions.may(resource, segment, access))
}
