//! The rows of the ACL tables.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY};

/// A service identity: the permissions that a service and its sidecar proxy need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceIdentity {
    /// Name of the service.
    pub service_name: String,
    /// Datacenters in which it applies; empty for all.
    pub datacenters: Vec<String>,
}

/// A node identity: the permissions that a node's agent needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// Name of the node.
    pub node_name: String,
    /// The datacenter in which it applies.
    pub datacenter: String,
}

/// A policy rendered from a built-in template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// Name of the template, such as `builtin/service`.
    pub template_name: String,
    /// Value of the variable `Name`; empty if the template has none.
    pub name: String,
    /// Datacenters in which it applies; empty for all.
    pub datacenters: Vec<String>,
}

/// The policies and identities of a token or a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclGrants {
    /// Policy ids. Deleted policies have no effect.
    pub policies: Vec<Uuid>,
    /// Service identities.
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities.
    pub node_identities: Vec<NodeIdentity>,
    /// Templated policies.
    pub templated_policies: Vec<TemplatedPolicy>,
}

/// A token.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclToken {
    /// Name for users; empty for none. The row's layout is fixed and has no name, so the name is encoded separately from the row: in
    /// [`AclCommand::SetNamedToken`], among the names of an [`AclAnswer`], and in a section of snapshots.
    ///
    /// [`AclCommand::SetNamedToken`]: super::AclCommand::SetNamedToken
    /// [`AclAnswer`]: super::AclAnswer
    #[serde(skip)]
    pub name: String,
    /// Accessor id, which identifies the token without granting access.
    pub accessor: Uuid,
    /// Secret id, which clients send. Usually a UUID.
    pub secret: String,
    /// Description for users.
    pub description: String,
    /// The token's own policies and identities.
    pub grants: AclGrants,
    /// Role ids. Deleted roles have no effect.
    pub roles: Vec<Uuid>,
    /// Whether the token is valid in this datacenter only, and not replicated.
    pub local: bool,
    /// Auth method that created it; empty for none.
    pub auth_method: String,
    /// Creation time in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Expiration time in milliseconds since the Unix epoch; `None` for never.
    pub expires_ms: Option<u64>,
    /// Log index that created it. Set by the state.
    pub create_index: u64,
    /// Log index of its last change. Set by the state.
    pub modify_index: u64,
}

impl AclToken {
    /// The anonymous token in its initial state, without permissions.
    pub fn anonymous() -> Self {
        Self {
            accessor: ANONYMOUS_ACCESSOR,
            secret: ANONYMOUS_SECRET.to_owned(),
            description: "Anonymous Token".to_owned(),
            ..Self::default()
        }
    }

    /// The key under which an answer's name map stores this token's name. It is the bitwise inverse of the accessor ID, so that
    /// it does not collide with the IDs of policies and roles.
    pub(super) fn name_key(&self) -> Uuid {
        Uuid::from_u128(!self.accessor.as_u128())
    }

    /// The entry for the token's name in an answer's name map, if the token has a name.
    pub(super) fn name_entry(&self) -> Option<(Uuid, String)> {
        (!self.name.is_empty()).then(|| (self.name_key(), self.name.clone()))
    }

    /// Sets the token's name from an answer's name map, because the encoded row lacks it.
    pub fn restore_name(&mut self, names: &BTreeMap<Uuid, String>) {
        if let Some(name) = names.get(&self.name_key()) {
            self.name.clone_from(name);
        }
    }

    /// Whether the token has expired at `unix_ms`.
    pub fn is_expired(&self, unix_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end| end <= unix_ms)
    }
}

impl std::fmt::Debug for AclToken {
    /// Omits the secret, because debug output ends up in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AclToken")
            .field("accessor", &self.accessor)
            .field("grants", &self.grants)
            .field("roles", &self.roles)
            .field("expires_ms", &self.expires_ms)
            .finish_non_exhaustive()
    }
}

/// A policy: a named set of rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclPolicy {
    /// Random id, set by the proposer.
    pub id: Uuid,
    /// Unique name, ignoring case.
    pub name: String,
    /// Description for users.
    pub description: String,
    /// Rules in HCL or JSON, as parsed by `agent_acl::Rules`.
    pub rules: String,
    /// Datacenters in which it applies; empty for all.
    pub datacenters: Vec<String>,
    /// Log index that created it. Set by the state.
    pub create_index: u64,
    /// Log index of its last change. Set by the state.
    pub modify_index: u64,
}

/// Rules for every resource.
macro_rules! on_everything {
    ($access:literal, $intentions:literal) => {
        concat!(
            "acl = \"",
            $access,
            "\"\n",
            "agent_prefix \"\" { policy = \"",
            $access,
            "\" }\n",
            "event_prefix \"\" { policy = \"",
            $access,
            "\" }\n",
            "identity_prefix \"\" { policy = \"",
            $access,
            "\", intentions = \"",
            $intentions,
            "\" }\n",
            "key_prefix \"\" { policy = \"",
            $access,
            "\" }\n",
            "keyring = \"",
            $access,
            "\"\n",
            "mesh = \"",
            $access,
            "\"\n",
            "node_prefix \"\" { policy = \"",
            $access,
            "\" }\n",
            "operator = \"",
            $access,
            "\"\n",
            "peering = \"",
            $access,
            "\"\n",
            "query_prefix \"\" { policy = \"",
            $access,
            "\" }\n",
            "service_prefix \"\" { policy = \"",
            $access,
            "\", intentions = \"",
            $intentions,
            "\" }\n",
            "session_prefix \"\" { policy = \"",
            $access,
            "\" }\n",
        )
    };
}

impl AclPolicy {
    /// The built-in policies, which cannot be changed.
    pub fn builtin() -> [Self; 2] {
        let policy = |id, name: &str, description: &str, rules: &str| Self {
            id,
            name: name.to_owned(),
            description: description.to_owned(),
            rules: rules.to_owned(),
            datacenters: Vec::new(),
            create_index: 1,
            modify_index: 1,
        };
        [
            policy(
                GLOBAL_MANAGEMENT,
                "global-management",
                "Allows everything",
                on_everything!("write", "write"),
            ),
            policy(
                GLOBAL_READ_ONLY,
                "builtin/global-read-only",
                "Allows to look at everything",
                on_everything!("read", "read"),
            ),
        ]
    }
}

/// A role: a named set of policies and identities for several tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRole {
    /// Random id, set by the proposer.
    pub id: Uuid,
    /// Unique name, ignoring case.
    pub name: String,
    /// Description for users.
    pub description: String,
    /// The role's policies and identities.
    pub grants: AclGrants,
    /// Log index that created it. Set by the state.
    pub create_index: u64,
    /// Log index of its last change. Set by the state.
    pub modify_index: u64,
}

/// An auth method: exchanges credentials of an external issuer for a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclMethod {
    /// Unique name.
    pub name: String,
    /// `kubernetes`, `jwt` or `oidc`.
    pub kind: String,
    /// Display name for users.
    pub display_name: String,
    /// Description for users.
    pub description: String,
    /// Lifetime of the tokens that it creates, in milliseconds; 0 for no expiration.
    pub max_ttl_ms: u64,
    /// `local` or `global`.
    pub token_locality: String,
    /// The method's configuration, as Consul's JSON object.
    pub config: String,
    /// Log index that created it. Set by the state.
    pub create_index: u64,
    /// Log index of its last change. Set by the state.
    pub modify_index: u64,
}

impl AclMethod {
    /// The key under which `config` stores the format of token names. In the API, this setting is a separate field. It is stored
    /// in `config` because the row's layout is fixed and has no such field.
    pub const TOKEN_NAME_FORMAT: &str = "TokenNameFormat";
}

/// A binding rule, which grants permissions to the tokens that an auth method creates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclBindingRule {
    /// Random id, set by the proposer.
    pub id: Uuid,
    /// Description for users.
    pub description: String,
    /// Name of the auth method.
    pub auth_method: String,
    /// Filter expression on the identity's fields; empty matches all.
    pub selector: String,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: String,
    /// Name of the policy, role or identity to bind, with `${...}` for variables.
    pub bind_name: String,
    /// Variables of a templated policy, with `${...}` for variables.
    pub bind_vars: BTreeMap<String, String>,
    /// Log index that created it. Set by the state.
    pub create_index: u64,
    /// Log index of its last change. Set by the state.
    pub modify_index: u64,
}
