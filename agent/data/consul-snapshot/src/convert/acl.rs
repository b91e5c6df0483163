//! ACL tokens, policies, roles, auth methods and binding rules.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::Refused;
use super::fields::unix_ms;
use agent_state::{
    ANONYMOUS_ACCESSOR, AclBindingRule, AclGrants, AclMethod, AclPolicy, AclRole, AclToken,
    GLOBAL_MANAGEMENT, ImportedAcl, NodeIdentity, ServiceIdentity, TemplatedPolicy,
};

pub(super) const LEGACY: &str = "it belongs to the legacy ACL system, which Consul 1.11 removed";

const NANOSECONDS_PER_MILLISECOND: u64 = 1_000_000;

/// A reference to a policy or a role.
#[derive(Deserialize)]
struct Link {
    #[serde(rename = "ID")]
    id: Uuid,
}

fn ids(links: &[Link]) -> Vec<Uuid> {
    links.iter().map(|link| link.id).collect()
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Grants {
    policies: Vec<Link>,
    service_identities: Vec<ServiceIdentityFields>,
    node_identities: Vec<NodeIdentityFields>,
    templated_policies: Vec<TemplatedPolicyFields>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ServiceIdentityFields {
    service_name: String,
    datacenters: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NodeIdentityFields {
    node_name: String,
    datacenter: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TemplatedPolicyFields {
    template_name: String,
    template_variables: Variables,
    datacenters: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Variables {
    name: String,
}

impl From<Grants> for AclGrants {
    fn from(grants: Grants) -> Self {
        let services = grants.service_identities.into_iter();
        let services = services.map(|identity| ServiceIdentity {
            service_name: identity.service_name,
            datacenters: identity.datacenters,
        });
        let nodes = grants.node_identities.into_iter();
        let nodes = nodes.map(|identity| NodeIdentity {
            node_name: identity.node_name,
            datacenter: identity.datacenter,
        });
        let templated = grants.templated_policies.into_iter();
        let templated = templated.map(|policy| TemplatedPolicy {
            template_name: policy.template_name,
            name: policy.template_variables.name,
            datacenters: policy.datacenters,
        });
        Self {
            policies: ids(&grants.policies),
            service_identities: services.collect(),
            node_identities: nodes.collect(),
            templated_policies: templated.collect(),
        }
    }
}

/// Converts a token, with its secret.
pub(super) fn token(fields: Value) -> Result<AclToken, Refused> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Fields {
        #[serde(rename = "AccessorID")]
        accessor: String,
        #[serde(rename = "SecretID")]
        secret: String,
        name: String,
        description: String,
        #[serde(flatten)]
        grants: Grants,
        roles: Vec<Link>,
        local: bool,
        auth_method: String,
        create_time: Option<Timestamp>,
        expiration_time: Option<Timestamp>,
        /// Consul before 1.15 gives its first token the type `management`.
        #[serde(rename = "Type")]
        legacy_type: String,
        /// Only tokens of the old ACL system have rules.
        rules: String,
        create_index: u64,
        modify_index: u64,
    }
    let fields: Fields = serde_json::from_value(fields)?;
    let Ok(accessor) = Uuid::try_parse(&fields.accessor) else {
        return Err(Refused(LEGACY, fields.description));
    };
    if !fields.rules.is_empty() && fields.legacy_type != "management" {
        return Err(Refused(LEGACY, fields.accessor));
    }
    let mut grants = AclGrants::from(fields.grants);
    // In the legacy ACL system, a token of type `management` had all permissions without any policy.
    if fields.legacy_type == "management" && grants.policies.is_empty() {
        grants.policies.push(GLOBAL_MANAGEMENT);
    }
    Ok(AclToken {
        accessor,
        secret: fields.secret,
        name: fields.name,
        description: fields.description,
        grants,
        roles: ids(&fields.roles),
        local: fields.local,
        auth_method: fields.auth_method,
        created_ms: unix_ms(fields.create_time).unwrap_or_default(),
        expires_ms: unix_ms(fields.expiration_time),
        create_index: fields.create_index,
        modify_index: fields.modify_index,
    })
}

/// Converts a policy. Returns `None` for a built-in policy, which every cluster already has.
pub(super) fn policy(fields: Value) -> Result<Option<AclPolicy>, Refused> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Fields {
        #[serde(rename = "ID")]
        id: Uuid,
        name: String,
        description: String,
        rules: String,
        datacenters: Vec<String>,
        create_index: u64,
        modify_index: u64,
    }
    let fields: Fields = serde_json::from_value(fields)?;
    if AclPolicy::builtin().iter().any(|row| row.id == fields.id) {
        return Ok(None);
    }
    Ok(Some(AclPolicy {
        id: fields.id,
        name: fields.name,
        description: fields.description,
        rules: fields.rules,
        datacenters: fields.datacenters,
        create_index: fields.create_index,
        modify_index: fields.modify_index,
    }))
}

/// Converts a role.
pub(super) fn role(fields: Value) -> Result<AclRole, Refused> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Fields {
        #[serde(rename = "ID")]
        id: Uuid,
        name: String,
        description: String,
        #[serde(flatten)]
        grants: Grants,
        create_index: u64,
        modify_index: u64,
    }
    let fields: Fields = serde_json::from_value(fields)?;
    Ok(AclRole {
        id: fields.id,
        name: fields.name,
        description: fields.description,
        grants: fields.grants.into(),
        create_index: fields.create_index,
        modify_index: fields.modify_index,
    })
}

/// Converts an auth method.
pub(super) fn method(fields: Value) -> Result<AclMethod, Refused> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Fields {
        name: String,
        #[serde(rename = "Type")]
        kind: String,
        display_name: String,
        description: String,
        /// The maximum token lifetime in nanoseconds.
        #[serde(rename = "MaxTokenTTL")]
        max_ttl: u64,
        token_locality: String,
        token_name_format: String,
        config: Map<String, Value>,
        create_index: u64,
        modify_index: u64,
    }
    let mut fields: Fields = serde_json::from_value(fields)?;
    if !fields.token_name_format.is_empty() {
        let key = AclMethod::TOKEN_NAME_FORMAT.to_owned();
        fields.config.insert(key, fields.token_name_format.into());
    }
    Ok(AclMethod {
        name: fields.name,
        kind: fields.kind,
        display_name: fields.display_name,
        description: fields.description,
        max_ttl_ms: fields.max_ttl / NANOSECONDS_PER_MILLISECOND,
        token_locality: match fields.token_locality.as_str() {
            "" => "local".to_owned(),
            _ => fields.token_locality,
        },
        config: Value::Object(fields.config).to_string(),
        create_index: fields.create_index,
        modify_index: fields.modify_index,
    })
}

/// Converts a binding rule.
pub(super) fn binding_rule(fields: Value) -> Result<AclBindingRule, Refused> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Fields {
        #[serde(rename = "ID")]
        id: Uuid,
        description: String,
        auth_method: String,
        selector: String,
        bind_type: String,
        bind_name: String,
        bind_vars: Variables,
        create_index: u64,
        modify_index: u64,
    }
    let fields: Fields = serde_json::from_value(fields)?;
    let variable = Some(fields.bind_vars.name).filter(|name| !name.is_empty());
    let variables = variable.map(|name| ("name".to_owned(), name));
    Ok(AclBindingRule {
        id: fields.id,
        description: fields.description,
        auth_method: fields.auth_method,
        selector: fields.selector,
        bind_type: fields.bind_type,
        bind_name: fields.bind_name,
        bind_vars: variables.into_iter().collect::<BTreeMap<_, _>>(),
        create_index: fields.create_index,
        modify_index: fields.modify_index,
    })
}

/// Returns the ACL tables, or `None` if the anonymous token is their only token. Consul creates that token whenever ACLs are
/// enabled, and a cluster with no other token could not be managed.
pub(super) fn used(mut acl: ImportedAcl) -> Option<ImportedAcl> {
    // Consul matches auth method names case-insensitively, but our state links them by the exact stored name.
    let of_rules = acl.rules.iter_mut().map(|rule| &mut rule.auth_method);
    for name in of_rules.chain(acl.tokens.iter_mut().map(|token| &mut token.auth_method)) {
        if let Some(method) = acl
            .methods
            .iter()
            .find(|method| method.name.eq_ignore_ascii_case(name))
        {
            name.clone_from(&method.name);
        }
    }

    let mut tokens = acl.tokens.iter();
    let is_used = tokens.any(|token| token.accessor != ANONYMOUS_ACCESSOR);
    is_used.then_some(acl)
}
