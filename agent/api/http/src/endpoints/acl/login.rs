//! `/v1/acl/login`, `/v1/acl/oidc/` and `/v1/acl/logout`: creates a token for an external identity, and deletes it.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::IGNORED_FIELDS;
use super::tokens::TokenView;
use crate::endpoint::Permission::{CheckedByServer, Public};
use crate::endpoint::{Endpoint, OtherParams, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use crate::{Context, json};
use agent_acl::login::{Login, OidcCallback, OidcStart};
use agent_state::ANONYMOUS_SECRET;
use agent_types::Secret;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // A client that logs in has no token yet; one that it sends anyway is ignored.
    endpoint!(POST, "/v1/acl/login", Public, login).needs_acls(),
    endpoint!(POST, "/v1/acl/oidc/auth-url", Public, oidc_auth_url).needs_acls(),
    endpoint!(POST, "/v1/acl/oidc/callback", Public, oidc_callback).needs_acls(),
    // This reveals only names, which users need in order to choose a method before they log in.
    endpoint!(
        GET,
        "/v1/internal/ui/oidc-auth-methods",
        Public,
        oidc_methods
    )
    .blocks()
    .needs_acls(),
    // Checked against the token that is being logged out.
    endpoint!(POST, "/v1/acl/logout", CheckedByServer, logout)
        .other_params(OtherParams::Ignored)
        .needs_acls(),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Body {
    authmethod: String,
    bearertoken: String,
    meta: BTreeMap<String, String>,
}

async fn login(context: &Context, request: &Request) -> Result<Response, Error> {
    let body = request.json_body(context.settings()).await?;
    let sent = json::decode_strict::<Body>(&body, IGNORED_FIELDS)?;
    let login = Login {
        method: sent.authmethod,
        bearer: Secret(sent.bearertoken),
        meta: sent.meta,
    };
    if let Some(why) = login.invalid() {
        return Err(Error::bad_request(why));
    }
    let done = context.node().login(login).await?;
    let view = TokenView::of(&done.token, &done.names);
    Ok(context.json(&request.params, &view))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StartBody {
    authmethod: String,
    redirecturi: String,
    clientnonce: String,
    meta: BTreeMap<String, String>,
}

/// The address of a provider's login page.
async fn oidc_auth_url(context: &Context, request: &Request) -> Result<Response, Error> {
    #[derive(Serialize)]
    struct View {
        #[serde(rename = "AuthURL")]
        url: String,
    }
    let body = request.json_body(context.settings()).await?;
    let sent = json::decode_strict::<StartBody>(&body, IGNORED_FIELDS)?;
    let start = OidcStart {
        method: sent.authmethod,
        redirect_uri: sent.redirecturi,
        client_nonce: sent.clientnonce,
        meta: sent.meta,
    };
    if let Some(why) = start.invalid() {
        return Err(Error::bad_request(why));
    }
    let url = context.node().oidc_login_page(start).await?;
    Ok(context.json(&request.params, &View { url }))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CallbackBody {
    authmethod: String,
    state: String,
    code: String,
    clientnonce: String,
}

/// Creates a token for a user whom the OIDC provider has redirected back.
async fn oidc_callback(context: &Context, request: &Request) -> Result<Response, Error> {
    // Callback pages also forward the parameters that the provider added to the URL, so ignore those.
    let body = request.json_body(context.settings()).await?;
    let added = ["authuser", "hd", "iss", "prompt", "scope", "session_state"];
    let sent: CallbackBody = json::decode_strict(&body, &added)?;
    let callback = OidcCallback {
        method: sent.authmethod,
        state: Secret(sent.state),
        code: Secret(sent.code),
        client_nonce: sent.clientnonce,
    };
    if let Some(why) = callback.invalid() {
        return Err(Error::bad_request(why));
    }
    let done = context.node().oidc_callback(callback).await?;
    let view = TokenView::of(&done.token, &done.names);
    Ok(context.json(&request.params, &view))
}

/// Lists the OIDC auth methods for users who are not logged in yet.
async fn oidc_methods(context: &Context, request: &Request) -> Result<Response, Error> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct View<'a> {
        name: &'a str,
        display_name: &'a str,
    }
    let methods = context.node().oidc_methods().await?;
    let views = methods.iter().map(|method| View {
        name: &method.name,
        display_name: &method.display_name,
    });
    Ok(context.json(&request.params, &views.collect::<Vec<_>>()))
}

async fn logout(context: &Context, request: &Request) -> Result<Response, Error> {
    if context.node().secret() == ANONYMOUS_SECRET {
        return Err(Error {
            status: StatusCode::UNAUTHORIZED,
            text: "Supplied token does not exist".into(),
        });
    }
    context.node().logout().await?;
    Ok(context.json(&request.params, &true))
}
