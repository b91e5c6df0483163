//! `/v1/acl/token`, `/v1/acl/tokens` and `/v1/acl/bootstrap`.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::objects::{self, AclObject, Names};
use super::policies::PolicyView;
use super::roles::RoleView;
use super::templates::synthetic_policies;
use super::{
    GrantsBody, GrantsView, IGNORED_FIELDS, Link, LinkBody, NodeBody, ServiceBody, TemplatedBody,
    change, changed_again, decode_body, hash, links, parse_id, replication,
};
use super::{READ, WRITE};
use crate::Context;
use crate::blocking::Headers;
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Datacenter, Endpoint, Limit, endpoint};
use crate::endpoints::connect::time;
use crate::error::{Error, wrong_method};
use crate::json::{self, JsonDuration};
use crate::request::Request;
use crate::response::Response;
use agent_state::queries::{self, AclRows, TypedQuery};
use agent_state::{
    ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AclCommand, AclGrants, AclPolicy, AclRole, AclToken,
    GLOBAL_MANAGEMENT, TokenFilter,
};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // The reset index protects the bootstrap.
    endpoint!(PUT, "/v1/acl/bootstrap", CheckedByServer, bootstrap)
        .needs_acls()
        .datacenter(Datacenter::AclSource),
    endpoint!(GET, "/v1/acl/tokens", READ, list)
        .params(&["policy", "role", "authmethod", "servicename"])
        .blocks()
        .acl_objects(),
    // The handlers of writes choose the datacenter, because a token may be local.
    endpoint!(PUT, "/v1/acl/token", WRITE, create).acl_objects(),
    // A token may always read itself.
    endpoint!(GET, "/v1/acl/token/self", CheckedByServer, own)
        .params(&["expanded"])
        .blocks()
        .needs_acls()
        .limit(Limit::Exempt),
    endpoint!(GET, "/v1/acl/token/", READ, get)
        .params(&["expanded"])
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/token/", WRITE, update).acl_objects(),
    endpoint!(DELETE, "/v1/acl/token/", WRITE, delete).acl_objects(),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TokenView<'a> {
    /// Only for the bootstrap token: the old name of `SecretID`.
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "AccessorID")]
    accessor: Uuid,
    #[serde(rename = "SecretID")]
    secret: &'a str,
    description: &'a str,
    #[serde(flatten)]
    grants: GrantsView<'a>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<Link<'a>>,
    local: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    auth_method: &'a str,
    create_time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<String>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> TokenView<'a> {
    pub(super) fn of(token: &'a AclToken, names: &'a Names) -> Self {
        let content = (&token.description, &token.grants, &token.roles, token.local);
        Self {
            id: None,
            name: &token.name,
            accessor: token.accessor,
            secret: &token.secret,
            description: &token.description,
            grants: GrantsView::of(&token.grants, names),
            roles: links(&token.roles, names),
            local: token.local,
            auth_method: &token.auth_method,
            create_time: time(token.created_ms),
            expiration_time: token.expires_ms.map(time),
            hash: match token.name.as_str() {
                "" => hash(&content),
                name => hash(&(name, content)),
            },
            create_index: token.create_index,
            modify_index: token.modify_index,
        }
    }
}

impl AclObject for AclToken {
    const NOUN: &'static str = "token";

    type Key = Uuid;
    type View<'a> = TokenView<'a>;

    fn key(&self) -> Uuid {
        self.accessor
    }

    fn modify_index(&self) -> u64 {
        self.modify_index
    }

    fn view<'a>(&'a self, names: &'a Names) -> TokenView<'a> {
        TokenView::of(self, names)
    }

    fn query(accessor: Uuid) -> TypedQuery<AclRows<Self>> {
        queries::acl_token(accessor)
    }

    fn set(token: Box<Self>, cas: u64) -> AclCommand {
        AclCommand::set_token(token, cas)
    }

    fn links(&self) -> Vec<Uuid> {
        [&self.grants.policies[..], &self.roles[..]].concat()
    }

    fn drop_dead_links(&mut self, stored: &Self, names: &Names) {
        objects::drop_dead(&mut self.grants.policies, &stored.grants.policies, names);
        objects::drop_dead(&mut self.roles, &stored.roles, names);
    }

    fn is_over(&self, now_ms: u64) -> bool {
        self.is_expired(now_ms)
    }

    fn missing() -> Error {
        Error {
            status: StatusCode::FORBIDDEN,
            text: "token does not exist: ACL not found".into(),
        }
    }
}

/// The response for `?expanded`: a token with its policies and roles.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Expanded<'a> {
    #[serde(flatten)]
    token: TokenView<'a>,
    expanded_policies: Vec<PolicyView<'a>>,
    expanded_roles: Vec<RoleView<'a>>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    default_policy: &'a str,
    #[serde(rename = "AgentACLDownPolicy")]
    down_policy: &'a str,
    resolved_by_agent: &'a str,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Body {
    /// Absent in requests of older clients.
    name: Option<String>,
    accessorid: String,
    secretid: String,
    description: String,
    policies: Vec<LinkBody>,
    serviceidentities: Vec<ServiceBody>,
    nodeidentities: Vec<NodeBody>,
    templatedpolicies: Vec<TemplatedBody>,
    roles: Vec<LinkBody>,
    local: bool,
    expirationttl: Option<JsonDuration>,
    expirationtime: Option<String>,
}

impl Body {
    /// The token's expiration time, in Unix milliseconds.
    fn end(&self, now_ms: u64) -> Result<Option<u64>, Error> {
        let bad = |text: String| Err(Error::bad_request(text));
        // Go's zero time means no expiration.
        let end = self.expirationtime.as_ref();
        let end = end.filter(|text| !text.starts_with("0001-01-01T00:00:00"));
        match (self.expirationttl, end) {
            (Some(JsonDuration(ttl)), Some(_)) if !ttl.is_zero() => {
                bad("Token Expiration TTL and Expiration Time cannot both be set".to_owned())
            }
            (_, Some(text)) => match text.parse::<jiff::Timestamp>() {
                Ok(end) => Ok(Some(u64::try_from(end.as_millisecond()).unwrap_or(0))),
                Err(error) => bad(format!("Invalid ExpirationTime {text:?}: {error}")),
            },
            (Some(JsonDuration(Duration::ZERO)) | None, None) => Ok(None),
            (Some(JsonDuration(ttl)), None) => {
                let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
                Ok(Some(now_ms.saturating_add(ttl)))
            }
        }
    }

    async fn into_token(
        self,
        context: &Context,
        expires_ms: Option<u64>,
    ) -> Result<AclToken, Error> {
        let roles = objects::ids_of::<AclRole>(context, self.roles).await?;
        let grants = GrantsBody {
            policies: self.policies,
            serviceidentities: self.serviceidentities,
            nodeidentities: self.nodeidentities,
            templatedpolicies: self.templatedpolicies,
        };
        Ok(AclToken {
            name: self.name.unwrap_or_default(),
            secret: self.secretid,
            description: self.description,
            grants: grants.into_grants(context).await?,
            roles,
            local: self.local,
            expires_ms,
            ..AclToken::default()
        })
    }
}

/// Creates the first token.
async fn bootstrap(context: &Context, request: &Request) -> Result<Response, Error> {
    #[derive(Debug, Default, Deserialize)]
    #[serde(default)]
    struct Sent {
        bootstrapsecret: String,
    }

    let body = request.json_body(context.settings()).await?;
    let Sent { bootstrapsecret } = if body.trim_ascii().is_empty() {
        Sent::default()
    } else {
        json::decode_strict(&body, IGNORED_FIELDS)?
    };
    let secret = match bootstrapsecret.as_str() {
        "" => context.random().uuid().to_string(),
        // Keep the given spelling, because secrets are compared as text and some tools print UUIDs in upper case.
        text => parse_id(text, "BootstrapSecret").map(|_| text.to_owned())?,
    };

    let token = AclToken {
        accessor: context.random().uuid(),
        secret,
        description: "Bootstrap Token (Global Management)".to_owned(),
        grants: AclGrants {
            policies: vec![GLOBAL_MANAGEMENT],
            ..AclGrants::default()
        },
        created_ms: context.unix_ms(),
        ..AclToken::default()
    };

    let step = AclCommand::Bootstrap {
        token: Box::new(token.clone()),
        reset: 0,
    };
    // Use the anonymous token: bootstrap is protected by the reset index, and the client's token may belong to a former cluster.
    if !change(&context.with_token(ANONYMOUS_SECRET), step).await? {
        return Err(changed_again());
    }

    let context = context.with_token(&token.secret);
    let (row, names) = objects::read_back(&context, token).await;
    let view = TokenView {
        id: Some(&row.secret),
        ..TokenView::of(&row, &names)
    };
    Ok(context.json(&request.params, &view))
}

async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let id = |name: &str, what: &str| {
        let given = params.non_empty(name);
        given.map(|id| parse_id(id, what)).transpose()
    };
    let filters = ["policy", "role", "authmethod", "servicename"];
    if filters
        .iter()
        .filter(|name| params.non_empty(name).is_some())
        .count()
        > 1
    {
        return Err(Error::internal(
            "can only filter by one of policy, role, serviceName, or methodName at a time",
        ));
    }

    let filter = TokenFilter {
        policy: id("policy", "policy ID")?,
        role: id("role", "role ID")?,
        method: params.non_empty("authmethod").map(str::to_owned),
        service: params.non_empty("servicename").map(str::to_owned),
    };

    let primary = replication::token_source(context).await;
    let context = primary.as_ref().unwrap_or(context);
    let (found, headers) = objects::list(context, params, queries::acl_tokens(filter)).await?;
    let views: Vec<_> = found
        .rows
        .iter()
        .map(|row| TokenView::of(row, &found.names))
        .collect();
    Ok(headers.add_to(context.compact_json(params, &views)))
}

async fn create(context: &Context, request: &Request) -> Result<Response, Error> {
    let sent: Body = decode_body(context, request).await?;
    let primary = if sent.local {
        None
    } else {
        replication::primary(context).await?
    };
    let context = primary.as_ref().unwrap_or(context);

    let now_ms = context.unix_ms();
    let end = sent.end(now_ms)?;
    let accessor = match sent.accessorid.as_str() {
        "" => context.random().uuid(),
        text => parse_id(text, "AccessorID")?,
    };
    if !sent.secretid.is_empty() {
        parse_id(&sent.secretid, "SecretID")?;
    }

    let mut token = sent.into_token(context, end).await?;
    token.accessor = accessor;
    token.created_ms = now_ms;
    if token.secret.is_empty() {
        token.secret = context.random().uuid().to_string();
    }
    let written = objects::write(context, request, token, 0).await?;
    written.ok_or_else(|| Error::internal("Invalid Token: AccessorID is already in use"))
}

async fn own(context: &Context, request: &Request) -> Result<Response, Error> {
    let query = queries::acl_token_with_secret(context.node().secret());
    show(context, request, query).await
}

async fn show(
    context: &Context,
    request: &Request,
    query: TypedQuery<AclRows<AclToken>>,
) -> Result<Response, Error> {
    let is_anonymous = query == queries::acl_token(ANONYMOUS_ACCESSOR)
        || query == queries::acl_token_with_secret(ANONYMOUS_SECRET.to_owned());
    let here = show_stored(context, request, query.clone()).await;
    // Read the anonymous token from the primary even if it was found here. Every datacenter stores one, including those that use
    // the primary's.
    if (here.is_err() || is_anonymous)
        && let Some(primary) = replication::token_source(context).await
    {
        return show_stored(&primary, request, query).await;
    }
    here
}

async fn show_stored(
    context: &Context,
    request: &Request,
    query: TypedQuery<AclRows<AclToken>>,
) -> Result<Response, Error> {
    let (found, headers) = objects::list(context, &request.params, query).await?;
    let (row, names) = objects::only(found)?;
    if request.params.has("expanded") {
        return expanded(context, request, &row, &names, headers).await;
    }
    Ok(headers.add_to(context.json(&request.params, &TokenView::of(&row, &names))))
}

async fn expanded(
    context: &Context,
    request: &Request,
    row: &AclToken,
    names: &Names,
    headers: Headers,
) -> Result<Response, Error> {
    let mut all_roles: Vec<(Arc<AclRole>, Names)> = Vec::new();
    for id in &row.roles {
        let AclRows { rows, names } = objects::list_now(context, queries::acl_role(*id)).await?;
        all_roles.extend(rows.into_iter().map(|role| (role, names.clone())));
    }

    let of_roles = all_roles.iter().flat_map(|(role, _)| &role.grants.policies);
    let mut wanted: Vec<Uuid> = row
        .grants
        .policies
        .iter()
        .chain(of_roles)
        .copied()
        .collect();
    wanted.sort_unstable();
    wanted.dedup();
    let mut all_policies: Vec<Arc<AclPolicy>> = Vec::new();
    for id in wanted {
        let found = objects::list_now(context, queries::acl_policy(id)).await?;
        all_policies.extend(found.rows);
    }

    let grants = all_roles
        .iter()
        .map(|(role, _)| &role.grants)
        .chain([&row.grants]);
    for policy in grants.flat_map(synthetic_policies).map(Arc::new) {
        if !all_policies.contains(&policy) {
            all_policies.push(policy);
        }
    }

    let view = Expanded {
        token: TokenView::of(row, names),
        expanded_policies: all_policies.iter().map(|row| PolicyView::of(row)).collect(),
        expanded_roles: all_roles
            .iter()
            .map(|(role, names)| RoleView::of(role, names))
            .collect(),
        default_policy: context.default_policy(),
        down_policy: context.settings().down_policy,
        resolved_by_agent: &context.settings().node_name,
    };
    Ok(headers.add_to(context.json(&request.params, &view)))
}

/// The end of the path that copies a token.
const CLONE: &str = "/clone";

fn accessor_in_path(request: &Request) -> Result<Uuid, Error> {
    parse_id(&request.name("Missing token AccessorID")?, "AccessorID")
}

async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    if request.rest().ends_with(CLONE) {
        return Ok(wrong_method("GET", &["PUT"]));
    }
    let accessor = accessor_in_path(request)?;
    show(context, request, queries::acl_token(accessor)).await
}

async fn update(context: &Context, request: &Request) -> Result<Response, Error> {
    if let Some(id) = request.rest().strip_suffix(CLONE) {
        let accessor = parse_id(id, "AccessorID")?;
        let owner = replication::owner(context, accessor).await?;
        return clone(owner.as_ref().unwrap_or(context), request, accessor).await;
    }

    let accessor = accessor_in_path(request)?;
    let owner = replication::owner(context, accessor).await?;
    let context = owner.as_ref().unwrap_or(context);
    let sent: Body = decode_body(context, request).await?;
    if !sent.accessorid.is_empty() && !sent.accessorid.eq_ignore_ascii_case(request.rest()) {
        return Err(Error::bad_request(
            "Token Accessor ID in URL and payload do not match",
        ));
    }
    let now_ms = context.unix_ms();
    let end = sent.end(now_ms)?;
    let name = sent.name.clone();
    let token = sent.into_token(context, end).await?;
    objects::replace(context, request, accessor, |known: &AclToken| {
        // Keep the stored name if the request has none, so that older clients do not erase it.
        let name = name.as_ref().unwrap_or(&known.name).clone();
        let token = token.clone();
        updated(known, AclToken { name, ..token })
    })
    .await
}

async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    if request.rest().ends_with(CLONE) {
        return Ok(wrong_method("DELETE", &["PUT"]));
    }
    let accessor = accessor_in_path(request)?;
    let owner = replication::owner(context, accessor).await?;
    let context = owner.as_ref().unwrap_or(context);
    let known = objects::find_to_delete::<AclToken>(context, accessor).await?;
    if known.secret == context.node().secret() {
        return Err(Error::bad_request(
            "Deletion of the request's authorization token is not permitted",
        ));
    }
    change(context, AclCommand::DeleteTokens(vec![accessor])).await?;
    Ok(context.json(&request.params, &true))
}

/// Applies an update to a token. Refuses changes of immutable fields.
fn updated(known: &AclToken, sent: AclToken) -> Result<AclToken, Error> {
    let refuse = |text: &'static str| Err(Error::bad_request(text));
    if !sent.secret.is_empty() && sent.secret != known.secret {
        return refuse("Changing a token's SecretID is not permitted");
    }
    if sent.local != known.local {
        return refuse("Cannot toggle local mode of a token");
    }
    if has_other_end(known, &sent) {
        return refuse("Cannot change the expiration time of a token");
    }
    Ok(AclToken {
        name: sent.name,
        description: sent.description,
        grants: sent.grants,
        roles: sent.roles,
        ..known.clone()
    })
}

/// Whether a request changes the expiration time. Times are compared in whole seconds, as responses show them.
fn has_other_end(known: &AclToken, sent: &AclToken) -> bool {
    sent.expires_ms.is_some() && sent.expires_ms.map(time) != known.expires_ms.map(time)
}

/// Whether a clone request asks for restrictions or permissions that the original token does not have.
fn differs_from_clone(clone: &AclToken, sent: &AclToken) -> bool {
    let has_grants = sent.grants != AclGrants::default() || !sent.roles.is_empty();
    has_other_end(clone, sent)
        || (sent.local && !clone.local)
        || (has_grants && (&sent.grants, &sent.roles) != (&clone.grants, &clone.roles))
}

async fn clone(context: &Context, request: &Request, accessor: Uuid) -> Result<Response, Error> {
    let body = request.json_body(context.settings()).await?;
    let sent: Body = if body.trim_ascii().is_empty() {
        Body::default()
    } else {
        json::decode_strict(&body, IGNORED_FIELDS)?
    };

    let (known, names) = objects::find::<AclToken>(context, accessor).await?;
    if !known.auth_method.is_empty() {
        return Err(Error::bad_request(
            "Cannot clone a token created from an auth method",
        ));
    }

    let description = match sent.description.as_str() {
        "" => known.description.clone(),
        text => text.to_owned(),
    };
    let mut token = AclToken {
        name: sent.name.clone().unwrap_or_else(|| known.name.clone()),
        accessor: context.random().uuid(),
        secret: context.random().uuid().to_string(),
        description,
        created_ms: context.unix_ms(),
        ..AclToken::clone(&known)
    };

    let end = sent.end(token.created_ms)?;
    let mut sent = sent.into_token(context, end).await?;
    sent.drop_dead_links(&known, &names);
    token.drop_dead_links(&known, &names);
    if differs_from_clone(&token, &sent) {
        return Err(Error::bad_request(
            "A clone has the permissions, locality and expiration time of its original: create a new token if these must differ",
        ));
    }
    let written = objects::write(context, request, token, 0).await?;
    written.ok_or_else(changed_again)
}
