//! `/v1/acl/role` and `/v1/acl/roles`.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::objects::{self, AclObject, NamedAclObject, Names};
use super::{
    GrantsBody, GrantsView, LinkBody, NodeBody, ServiceBody, TemplatedBody, changed_again,
    decode_body, hash_of_role, parse_id,
};
use super::{READ, WRITE};
use crate::Context;
use crate::endpoint::{Datacenter, Endpoint, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_state::queries::{self, AclRows, TypedQuery};
use agent_state::{AclCommand, AclRole};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/acl/roles", READ, list)
        .params(&["policy"])
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/role", WRITE, create)
        .acl_objects()
        .datacenter(Datacenter::AclSource),
    endpoint!(
        GET,
        "/v1/acl/role/name/",
        READ,
        objects::show_named::<AclRole>
    )
    .blocks()
    .acl_objects(),
    endpoint!(GET, "/v1/acl/role/", READ, get)
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/role/", WRITE, update)
        .acl_objects()
        .datacenter(Datacenter::AclSource),
    endpoint!(DELETE, "/v1/acl/role/", WRITE, delete)
        .acl_objects()
        .datacenter(Datacenter::AclSource),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RoleView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    description: &'a str,
    #[serde(flatten)]
    grants: GrantsView<'a>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> RoleView<'a> {
    pub(super) fn of(role: &'a AclRole, names: &'a Names) -> Self {
        Self {
            id: role.id,
            name: &role.name,
            description: &role.description,
            grants: GrantsView::of(&role.grants, names),
            hash: hash_of_role(role),
            create_index: role.create_index,
            modify_index: role.modify_index,
        }
    }
}

impl AclObject for AclRole {
    const NOUN: &'static str = "role";

    type Key = Uuid;
    type View<'a> = RoleView<'a>;

    fn key(&self) -> Uuid {
        self.id
    }

    fn modify_index(&self) -> u64 {
        self.modify_index
    }

    fn view<'a>(&'a self, names: &'a Names) -> RoleView<'a> {
        RoleView::of(self, names)
    }

    fn query(id: Uuid) -> TypedQuery<AclRows<Self>> {
        queries::acl_role(id)
    }

    fn set(role: Box<Self>, cas: u64) -> AclCommand {
        AclCommand::SetRole { role, cas }
    }

    fn links(&self) -> Vec<Uuid> {
        self.grants.policies.clone()
    }

    fn drop_dead_links(&mut self, stored: &Self, names: &Names) {
        objects::drop_dead(&mut self.grants.policies, &stored.grants.policies, names);
    }
}

impl NamedAclObject for AclRole {
    fn query_named(name: String) -> TypedQuery<AclRows<Self>> {
        queries::acl_role_named(name)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Body {
    id: String,
    name: String,
    description: String,
    policies: Vec<LinkBody>,
    serviceidentities: Vec<ServiceBody>,
    nodeidentities: Vec<NodeBody>,
    templatedpolicies: Vec<TemplatedBody>,
}

impl Body {
    async fn into_role(self, context: &Context, id: Uuid) -> Result<AclRole, Error> {
        let grants = GrantsBody {
            policies: self.policies,
            serviceidentities: self.serviceidentities,
            nodeidentities: self.nodeidentities,
            templatedpolicies: self.templatedpolicies,
        };
        Ok(AclRole {
            id,
            name: self.name,
            description: self.description,
            grants: grants.into_grants(context).await?,
            ..AclRole::default()
        })
    }
}

async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    let policy = request.params.non_empty("policy");
    let policy = policy.map(|id| parse_id(id, "policy ID")).transpose()?;
    let (mut found, headers) =
        objects::list(context, &request.params, queries::acl_roles(policy)).await?;
    found.rows.sort_by_cached_key(|row| row.name.to_lowercase());
    let views: Vec<_> = found
        .rows
        .iter()
        .map(|row| RoleView::of(row, &found.names))
        .collect();
    Ok(headers.add_to(context.compact_json(&request.params, &views)))
}

async fn create(context: &Context, request: &Request) -> Result<Response, Error> {
    let body: Body = decode_body(context, request).await?;
    objects::refuse_id::<AclRole>(&body.id)?;
    let role = body.into_role(context, context.random().uuid()).await?;
    let written = objects::write(context, request, role, 0).await?;
    written.ok_or_else(changed_again)
}

async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclRole>(request.rest())?;
    objects::show(context, request, queries::acl_role(id)).await
}

async fn update(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclRole>(request.rest())?;
    let sent: Body = decode_body(context, request).await?;
    if !sent.id.is_empty() && sent.id != request.rest() {
        return Err(Error::bad_request(
            "Role ID in URL and payload do not match",
        ));
    }
    let role = sent.into_role(context, id).await?;
    objects::replace(context, request, id, |_| Ok(role.clone())).await
}

async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclRole>(request.rest())?;
    objects::delete::<AclRole>(context, request, id, AclCommand::DeleteRole(id)).await
}
