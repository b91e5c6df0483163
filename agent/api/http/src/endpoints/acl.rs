//! `/v1/acl/`: tokens, policies, roles, auth methods and binding rules, in Consul's JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::unsupported;
use crate::Context;
use crate::blocking::check_scope;
use crate::endpoint::{Datacenter, Endpoint, Permission};
use crate::error::Error;
use crate::json;
use crate::request::Request;
use crate::response::Response;
use agent_acl::{Access, Resource};
use agent_state::{
    AclCommand, AclGrants, AclPolicy, AclRole, Command, NodeIdentity, Outcome, Refusal,
    ServiceIdentity, TemplatedPolicy,
};
use agent_types::name::{StraySpace, check_trimmed};
use objects::Names;

pub(super) mod auth_methods;
pub(super) mod login;
mod objects;
pub(super) mod policies;
pub(super) mod replication;
pub(super) mod roles;
pub(super) mod templates;
pub(super) mod tokens;

/// The permissions of endpoints that read and write stored ACL objects.
const READ: Permission = Permission::Agent(Resource::Acl, Access::Read);
const WRITE: Permission = Permission::Agent(Resource::Acl, Access::Write);

/// Server-set fields of ACL objects. Clients send them back in updates, so they are ignored.
const IGNORED_FIELDS: &[&str] = &[
    "hash",
    "createtime",
    "authmethod",
    "templateid",
    "id",
    "expandedpolicies",
    "expandedroles",
    "agentacldefaultpolicy",
    "agentacldownpolicy",
    "resolvedbyagent",
];

/// Runs the handler of an endpoint that needs ACLs.
pub(crate) async fn call(
    context: &Context,
    endpoint: &Endpoint,
    request: &Request,
) -> Result<Response, Error> {
    if !context.settings().acl {
        return Err(unsupported::acl_disabled());
    }
    check_scope(&request.params)?;

    let primary = if endpoint.datacenter == Datacenter::AclSource {
        replication::primary(context).await?
    } else {
        None
    };
    (endpoint.handler)(primary.as_ref().unwrap_or(context), request).await
}

/// Proposes a change; false if the object was modified concurrently.
async fn change(context: &Context, step: AclCommand) -> Result<bool, Error> {
    match context.write(Command::Acl(step)).await? {
        Outcome::Error {
            code: Refusal::AclChanged,
            ..
        } => Ok(false),
        Outcome::Error {
            code: Refusal::AclBootstrapped,
            text,
        } => Err(Error {
            status: hyper::StatusCode::FORBIDDEN,
            text: text.into(),
        }),
        Outcome::Error { text, .. } => Err(Error::internal(text)),
        Outcome::Done => Ok(true),
        Outcome::Bool(_)
        | Outcome::SessionId(_)
        | Outcome::Txn(_)
        | Outcome::TxnFailed(_)
        | Outcome::Virtual { .. } => Err(agent_node::Error::UNEXPECTED_RESPONSE.into()),
    }
}

fn changed_again() -> Error {
    Error::internal("the object is being modified concurrently: try again")
}

/// Reads and decodes the request's JSON body.
async fn decode_body<T: DeserializeOwned>(
    context: &Context,
    request: &Request,
) -> Result<T, Error> {
    let body = request.json_body(context.settings()).await?;
    let decoded = json::decode_strict(&body, IGNORED_FIELDS)?;
    let fields = json::value(&body).map_err(json::undecodable)?;
    check_datacenters("", &fields).map_err(|error| Error::bad_request(error.to_string()))?;
    Ok(decoded)
}

/// Refuses stray spaces around the datacenters of a policy or an identity, which would then apply nowhere.
fn check_datacenters(field: &str, value: &serde_json::Value) -> Result<(), StraySpace> {
    use serde_json::Value::{Array, Object, String};

    match value {
        String(name) if matches!(field, "datacenter" | "datacenters") => {
            check_trimmed("datacenter", name)
        }
        Array(items) => items
            .iter()
            .try_for_each(|item| check_datacenters(field, item)),
        Object(fields) => fields
            .iter()
            .try_for_each(|(key, value)| check_datacenters(&key.to_lowercase(), value)),
        _ => Ok(()),
    }
}

fn parse_id(text: &str, what: &str) -> Result<Uuid, Error> {
    Uuid::try_parse(text)
        .map_err(|_| Error::bad_request(format!("Invalid {what} {text:?}: not a UUID")))
}

/// A reference to another ACL object, by id or by name.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LinkBody {
    id: String,
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ServiceBody {
    servicename: String,
    datacenters: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeBody {
    nodename: String,
    datacenter: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TemplatedBody {
    templatename: String,
    templatevariables: VariablesBody,
    datacenters: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct VariablesBody {
    name: String,
}

/// The permissions of a token or role in a request.
struct GrantsBody {
    policies: Vec<LinkBody>,
    serviceidentities: Vec<ServiceBody>,
    nodeidentities: Vec<NodeBody>,
    templatedpolicies: Vec<TemplatedBody>,
}

impl GrantsBody {
    /// Resolves the names of policies to ids.
    async fn into_grants(self, context: &Context) -> Result<AclGrants, Error> {
        let policies = objects::ids_of::<AclPolicy>(context, self.policies).await?;
        let services = self.serviceidentities.into_iter();
        let nodes = self.nodeidentities.into_iter();
        let templated = self.templatedpolicies.into_iter();
        Ok(AclGrants {
            policies,
            service_identities: services
                .map(|service| ServiceIdentity {
                    service_name: service.servicename,
                    datacenters: service.datacenters,
                })
                .collect(),
            node_identities: nodes
                .map(|node| NodeIdentity {
                    node_name: node.nodename,
                    datacenter: node.datacenter,
                })
                .collect(),
            templated_policies: templated
                .map(|policy| TemplatedPolicy {
                    template_name: policy.templatename,
                    name: policy.templatevariables.name,
                    datacenters: policy.datacenters,
                })
                .collect(),
        })
    }
}

#[derive(Serialize)]
struct Link<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    #[serde(rename = "Name")]
    name: &'a str,
}

/// Resolves IDs to links with names. Objects that no longer exist are omitted.
fn links<'a>(ids: &[Uuid], names: &'a Names) -> Vec<Link<'a>> {
    let links = ids.iter().filter_map(|id| {
        let name = names.get(id)?;
        Some(Link { id: *id, name })
    });
    links.collect()
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceView<'a> {
    service_name: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeView<'a> {
    node_name: &'a str,
    datacenter: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplatedView<'a> {
    template_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    template_variables: Option<VariablesView<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

/// The variables of a templated policy. Unlike all other keys here, Consul writes this key in lower case.
#[derive(Serialize)]
struct VariablesView<'a> {
    name: &'a str,
}

/// The permissions of a token or role in a response.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GrantsView<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<Link<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceView<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeView<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedView<'a>>,
}

impl<'a> GrantsView<'a> {
    fn of(grants: &'a AclGrants, names: &'a Names) -> Self {
        let services = grants.service_identities.iter();
        let nodes = grants.node_identities.iter();
        let templated = grants.templated_policies.iter();
        Self {
            policies: links(&grants.policies, names),
            service_identities: services
                .map(|service| ServiceView {
                    service_name: &service.service_name,
                    datacenters: &service.datacenters,
                })
                .collect(),
            node_identities: nodes
                .map(|node| NodeView {
                    node_name: &node.node_name,
                    datacenter: &node.datacenter,
                })
                .collect(),
            templated_policies: templated
                .map(|policy| TemplatedView {
                    template_name: &policy.template_name,
                    template_variables: (!policy.name.is_empty())
                        .then_some(VariablesView { name: &policy.name }),
                    datacenters: &policy.datacenters,
                })
                .collect(),
        }
    }
}

/// Computes the `Hash` field from an object's content.
fn hash(content: &impl Serialize) -> String {
    let bytes = postcard::to_vec(content).unwrap_or_default();
    STANDARD.encode(Sha256::digest(&bytes))
}

fn hash_of_policy(policy: &AclPolicy) -> String {
    hash(&(
        &policy.name,
        &policy.description,
        &policy.rules,
        &policy.datacenters,
    ))
}

fn hash_of_role(role: &AclRole) -> String {
    hash(&(&role.name, &role.description, &role.grants))
}
