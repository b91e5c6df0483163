//! `/v1/agent/token/` and `/v1/internal/acl/authorize`: the agent's own tokens, and checks of the request's token.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::unsupported;
use crate::Context;
use crate::blocking::check_scope;
use crate::endpoint::Permission::{CheckedByServer, Host};
use crate::endpoint::{Datacenter, Endpoint, Limit, OtherParams, endpoint};
use crate::error::Error;
use crate::json;
use crate::request::Request;
use crate::response::{Response, empty};
use agent_acl::{Access, Permissions, Resource};
use agent_node::TokenUse;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // Any caller may ask what its own token allows. The handler resolves the token in the request's datacenter.
    endpoint!(
        POST,
        "/v1/internal/acl/authorize",
        CheckedByServer,
        authorize
    )
    .other_params(OtherParams::Ignored)
    .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/agent/token/",
        Host(Resource::Agent, Access::Write),
        set_agent_token
    )
    .datacenter(Datacenter::Own)
    .limit(Limit::Exempt),
];

/// Maximum number of authorizations in one request. Consul's value.
const AUTHORIZATIONS_MAX: usize = 64;

/// Replaces one of the agent's own tokens.
async fn set_agent_token(context: &Context, request: &Request) -> Result<Response, Error> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Body {
        token: String,
    }
    let name = request.rest();
    if !context.settings().acl {
        return Err(unsupported::acl_disabled());
    }
    check_scope(&request.params)?;

    let of = TokenUse::parse(name);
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

/// Whether the request's token allows each of these accesses.
async fn authorize(context: &Context, request: &Request) -> Result<Response, Error> {
    if !context.settings().acl {
        return Err(unsupported::acl_disabled());
    }
    let permissions = context.node().permissions_in_datacenter().await?;
    check_scope(&request.params)?;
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
