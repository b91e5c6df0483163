//! `/v1/acl/policy` and `/v1/acl/policies`.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::objects::{self, AclObject, NamedAclObject, Names};
use super::{READ, WRITE};
use super::{changed_again, decode_body, hash_of_policy};
use crate::Context;
use crate::endpoint::{Datacenter, Endpoint, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::{Response, Value};
use agent_acl::Rules;
use agent_state::queries::{self, AclRows, TypedQuery};
use agent_state::{AclCommand, AclPolicy};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/acl/policies", READ, list)
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/policy", WRITE, create)
        .params(&["migrate"])
        .acl_objects()
        .datacenter(Datacenter::AclSource),
    endpoint!(
        GET,
        "/v1/acl/policy/name/",
        READ,
        objects::show_named::<AclPolicy>
    )
    .blocks()
    .acl_objects(),
    endpoint!(GET, "/v1/acl/policy/", READ, get)
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/policy/", WRITE, update)
        .params(&["migrate"])
        .acl_objects()
        .datacenter(Datacenter::AclSource),
    endpoint!(DELETE, "/v1/acl/policy/", WRITE, delete)
        .acl_objects()
        .datacenter(Datacenter::AclSource),
];

/// Maximum length of a policy warning, because proxies limit the size of headers.
const WARNING_CHARS_MAX: usize = 1000;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolicyView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    description: &'a str,
    /// Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> PolicyView<'a> {
    pub(super) fn of(policy: &'a AclPolicy) -> Self {
        Self {
            id: policy.id,
            name: &policy.name,
            description: &policy.description,
            rules: Some(&policy.rules),
            datacenters: &policy.datacenters,
            hash: hash_of_policy(policy),
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

impl AclObject for AclPolicy {
    const NOUN: &'static str = "policy";

    type Key = Uuid;
    type View<'a> = PolicyView<'a>;

    fn key(&self) -> Uuid {
        self.id
    }

    fn modify_index(&self) -> u64 {
        self.modify_index
    }

    fn view<'a>(&'a self, _: &'a Names) -> PolicyView<'a> {
        PolicyView::of(self)
    }

    fn query(id: Uuid) -> TypedQuery<AclRows<Self>> {
        queries::acl_policy(id)
    }

    fn set(policy: Box<Self>, cas: u64) -> AclCommand {
        AclCommand::SetPolicy { policy, cas }
    }
}

impl NamedAclObject for AclPolicy {
    fn query_named(name: String) -> TypedQuery<AclRows<Self>> {
        queries::acl_policy_named(name)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Body {
    id: String,
    name: String,
    description: String,
    rules: String,
    datacenters: Vec<String>,
}

impl Body {
    fn into_policy(self, id: Uuid) -> AclPolicy {
        AclPolicy {
            id,
            name: self.name,
            description: self.description,
            rules: self.rules,
            datacenters: self.datacenters,
            ..AclPolicy::default()
        }
    }
}

async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    let (mut found, headers) =
        objects::list(context, &request.params, queries::acl_policies()).await?;
    found.rows.sort_by_cached_key(|row| row.name.to_lowercase());
    let views = found.rows.iter().map(|row| PolicyView {
        rules: None,
        ..PolicyView::of(row)
    });
    Ok(headers.add_to(context.compact_json(&request.params, &views.collect::<Vec<_>>())))
}

async fn create(context: &Context, request: &Request) -> Result<Response, Error> {
    let body: Body = decode_body(context, request).await?;
    objects::refuse_id::<AclPolicy>(&body.id)?;
    let policy = body.into_policy(context.random().uuid());
    check_rules(request, &policy)?;
    let written = objects::write(context, request, policy.clone(), 0).await?;
    Ok(with_warning(written.ok_or_else(changed_again)?, &policy))
}

/// Refuses new rules if a part of them has no effect and would have restricted access. `migrate` is exempt: a policy that is
/// stored in another cluster must keep its meaning, and its tokens need it.
fn check_rules(request: &Request, policy: &AclPolicy) -> Result<(), Error> {
    if request.params.has("migrate") {
        return Ok(());
    }
    // The servers report syntax errors.
    match Rules::parse(&policy.rules).unwrap_or_default().refusal() {
        Some(refusal) => Err(Error::bad_request(format!("Invalid rules: {refusal}"))),
        None => Ok(()),
    }
}

/// Reports rules that have no effect, in the log and in the `X-Consul-ACL-Warning` header.
fn with_warning(mut response: Response, policy: &AclPolicy) -> Response {
    let rules = Rules::parse(&policy.rules).unwrap_or_default();
    let warnings: Vec<_> = rules.warnings().iter().map(ToString::to_string).collect();
    if !warnings.is_empty() {
        let text = warnings.join("; ");
        let is_printable = |c: char| if matches!(c, ' '..='~') { c } else { '?' };
        let text: String = text
            .chars()
            .take(WARNING_CHARS_MAX)
            .map(is_printable)
            .collect();
        tracing::warn!(target: "acl", "policy {:?}: {text}", policy.name);
        response.set("X-Consul-ACL-Warning", Value::Text(text));
    }
    response
}

async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclPolicy>(request.rest())?;
    objects::show(context, request, queries::acl_policy(id)).await
}

async fn update(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclPolicy>(request.rest())?;
    let sent: Body = decode_body(context, request).await?;
    if !sent.id.is_empty() && sent.id != request.rest() {
        return Err(Error::bad_request(
            "Policy ID in URL and payload do not match",
        ));
    }
    let policy = sent.into_policy(id);
    if let Some(builtin) = AclPolicy::builtin().iter().find(|row| row.id == id) {
        refuse_change(builtin, &policy)?;
        return Ok(context.json(&request.params, &PolicyView::of(builtin)));
    }
    let written = objects::replace(context, request, id, |stored: &AclPolicy| {
        if stored.rules != policy.rules {
            check_rules(request, &policy)?;
        }
        Ok(policy.clone())
    });
    Ok(with_warning(written.await?, &policy))
}

async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclPolicy>(request.rest())?;
    objects::delete::<AclPolicy>(context, request, id, AclCommand::DeletePolicy(id)).await
}

/// Rejects any change to a built-in policy. Writing it back unchanged is allowed.
fn refuse_change(builtin: &AclPolicy, sent: &AclPolicy) -> Result<(), Error> {
    let fields = [
        ("Rules", sent.rules == builtin.rules),
        ("Datacenters", sent.datacenters == builtin.datacenters),
        ("Name", sent.name == builtin.name),
        ("Description", sent.description == builtin.description),
    ];
    match fields.iter().find(|(_, is_same)| !is_same) {
        Some((field, _)) => Err(Error::internal(format!(
            "Changing the {field} for the builtin policies is not permitted"
        ))),
        None => Ok(()),
    }
}
