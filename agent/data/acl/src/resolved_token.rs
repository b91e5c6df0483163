//! A resolved token: its identity and its permissions.

use std::slice;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Access, Authorizer, DefaultPolicy, Resource, Rules, template};
use agent_state::{ANONYMOUS_ACCESSOR, Acl, AclGrants, AclToken, KeyFilter};

/// The rules of a token in serialised form. Servers send it to client agents, which have no ACL tables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRules {
    /// The token's accessor ID.
    pub accessor: Uuid,
    /// The rules of all its policies, in HCL or JSON.
    pub rules: Vec<String>,
    /// Expiration time in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
}

impl TokenRules {
    /// Collects the rules that a token has in a datacenter.
    pub fn of(acl: &Acl, token: &AclToken, datacenter: &str) -> Self {
        let mut rules = Vec::new();
        gather(acl, &token.grants, datacenter, &mut rules);
        for role in token.roles.iter().filter_map(|id| acl.role(id)) {
            gather(acl, &role.grants, datacenter, &mut rules);
        }
        Self {
            accessor: token.accessor,
            rules,
            expires_ms: token.expires_ms,
        }
    }
}

/// Appends the rules of all policies and identities in `grants`.
fn gather(acl: &Acl, grants: &AclGrants, datacenter: &str, rules: &mut Vec<String>) {
    let here = |datacenters: &[String]| {
        datacenters.is_empty() || datacenters.iter().any(|name| name == datacenter)
    };
    let policies = grants.policies.iter().filter_map(|id| acl.policy(id));
    let policies = policies.filter(|policy| here(&policy.datacenters));
    rules.extend(policies.map(|policy| policy.rules.clone()));
    for (name, variable, _) in templates_of(grants).filter(|(_, _, datacenters)| here(datacenters))
    {
        // Names are validated on write, so rendering only fails for templates that this version does not know.
        rules.extend(template(name).and_then(|template| template.render(variable).ok()));
    }
}

/// The identities and templated policies in `grants`, each as the name of its template, its variable and its datacenters.
pub fn templates_of(grants: &AclGrants) -> impl Iterator<Item = (&str, &str, &[String])> {
    let services = grants.service_identities.iter();
    let services = services.map(|identity| {
        (
            "builtin/service",
            &*identity.service_name,
            &*identity.datacenters,
        )
    });
    let nodes = grants.node_identities.iter();
    let nodes = nodes.map(|identity| {
        (
            "builtin/node",
            &*identity.node_name,
            slice::from_ref(&identity.datacenter),
        )
    });
    let templated = grants.templated_policies.iter();
    let templated =
        templated.map(|policy| (&*policy.template_name, &*policy.name, &*policy.datacenters));
    services.chain(nodes).chain(templated)
}

/// A denied request, with Consul's error text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denied(pub String);

/// A token with the permissions that its rules grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedToken {
    accessor: Uuid,
    authorizer: Authorizer,
    /// The cached result of [`Authorizer::digest`].
    digest: [u8; 32],
    expires_ms: Option<u64>,
    /// Whether listing keys needs the `list` access level (`enable_key_list_policy`).
    key_list_policy: bool,
    /// Whether this stands in for a token that no server could resolve.
    is_of_outage: bool,
}

impl ResolvedToken {
    /// Whether another token has the same permissions.
    pub fn has_permissions_of(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || (self.authorizer == other.authorizer
                && self.key_list_policy == other.key_list_policy)
    }

    /// Parses the rules and builds the authorizer.
    ///
    /// # Errors
    /// When a policy cannot be parsed. It is not skipped, because it may contain a `deny` rule.
    pub fn new(
        granted: &TokenRules,
        default: DefaultPolicy,
        key_list_policy: bool,
    ) -> Result<Self, Denied> {
        let rules: Result<Vec<_>, _> = granted
            .rules
            .iter()
            .map(|text| Rules::parse(text))
            .collect();
        let rules = rules.map_err(|error| {
            let accessor = granted.accessor;
            Denied(format!(
                "the rules of the token with AccessorID '{accessor}' cannot be read: {error}"
            ))
        })?;
        let authorizer = Authorizer::new(&rules, default);
        Ok(Self {
            accessor: granted.accessor,
            digest: authorizer.digest(),
            authorizer,
            expires_ms: granted.expires_ms,
            key_list_policy,
            is_of_outage: false,
        })
    }

    pub(super) fn without_permissions() -> Self {
        let authorizer = Authorizer::new([], DefaultPolicy::Deny);
        Self {
            accessor: Uuid::nil(),
            digest: authorizer.digest(),
            authorizer,
            expires_ms: None,
            key_list_policy: false,
            is_of_outage: false,
        }
    }

    /// Stands in for a token that no server could resolve. It has no permissions, and its denials name the outage.
    pub fn during_outage() -> Self {
        Self {
            is_of_outage: true,
            ..Self::without_permissions()
        }
    }

    /// See [`Authorizer::denying_by_default`].
    pub(super) fn denying_by_default(&self) -> Option<Self> {
        let authorizer = self.authorizer.denying_by_default()?;
        Some(Self {
            digest: authorizer.digest(),
            authorizer,
            ..*self
        })
    }

    /// The token's accessor ID.
    pub fn accessor(&self) -> Uuid {
        self.accessor
    }

    /// Expiration time in milliseconds since the Unix epoch.
    pub fn expires_ms(&self) -> Option<u64> {
        self.expires_ms
    }

    /// Whether the token has expired at `unix_ms`.
    pub fn is_expired(&self, unix_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end| end <= unix_ms)
    }

    /// Whether listing keys needs the `list` access level.
    pub(super) fn key_list_policy(&self) -> bool {
        self.key_list_policy
    }

    /// See [`Authorizer::allows`].
    pub fn may(&self, resource: Resource, name: &str, access: Access) -> bool {
        self.authorizer.allows(resource, name, access)
    }

    /// Whether the rules allow access if case is ignored.
    pub(super) fn may_ignoring_case(&self, resource: Resource, name: &str, access: Access) -> bool {
        self.authorizer.allows_ignoring_case(resource, name, access)
    }

    /// See [`Authorizer::allows_all`].
    pub fn may_all(&self, resource: Resource, access: Access) -> bool {
        self.authorizer.allows_all(resource, access)
    }

    /// See [`Authorizer::allows_below`].
    pub fn may_below(&self, resource: Resource, prefix: &str, access: Access) -> bool {
        self.authorizer.allows_below(resource, prefix, access)
    }

    /// See [`Authorizer::allows_any`].
    pub fn may_any(&self, resource: Resource, access: Access) -> bool {
        self.authorizer.allows_any(resource, access)
    }

    /// Requires an access level on a resource.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn need(&self, resource: Resource, name: &str, access: Access) -> Result<(), Denied> {
        if self.may(resource, name, access) {
            Ok(())
        } else {
            Err(self.lacks(resource, name, access))
        }
    }

    /// Requires an access level on the node or service that owns a stored row. `id` is how the request refers to the row.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission. The message names the owner only if `id` contains that name or the caller may read
    /// it.
    pub fn need_owner(
        &self,
        (resource, name): (Resource, &str),
        id: &str,
        access: Access,
    ) -> Result<(), Denied> {
        if self.may(resource, name, access) {
            return Ok(());
        }
        let is_known = self.may(resource, name, Access::Read) || id.contains(name);
        Err(self.lacks(resource, if is_known { name } else { "" }, access))
    }

    /// Requires an access level on every name that starts with `prefix`.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn need_below(
        &self,
        resource: Resource,
        prefix: &str,
        access: Access,
    ) -> Result<(), Denied> {
        if self.may_below(resource, prefix, access) {
            Ok(())
        } else {
            Err(self.lacks(resource, prefix, access))
        }
    }

    /// The error for a missing permission.
    pub fn lacks(&self, resource: Resource, name: &str, access: Access) -> Denied {
        let is_anonymous = self.accessor == ANONYMOUS_ACCESSOR;
        let who = if is_anonymous {
            "anonymous token".to_owned()
        } else {
            format!("token with AccessorID '{}'", self.accessor)
        };
        let access = match access {
            Access::Read => "read",
            Access::List => "list",
            Access::Write => "write",
        };
        let what = resource.name();
        let on = if resource.is_named() && !name.is_empty() {
            format!(" on \"{name}\"")
        } else {
            String::new()
        };
        let hint = if is_anonymous {
            ". The anonymous token is used implicitly when a request does not specify a token."
        } else if self.is_of_outage {
            ". No server could resolve the token: try again when the servers are reachable, or run `agent status` with the agent recovery token."
        } else {
            ""
        };

        Denied(format!(
            "Permission denied: {who} lacks permission '{what}:{access}'{on}{hint}"
        ))
    }
}

impl KeyFilter for ResolvedToken {
    fn digest(&self) -> &[u8] {
        &self.digest
    }

    fn may_read(&self, key: &str) -> bool {
        self.may(Resource::Key, key, Access::Read)
    }

    fn deciding_len(&self, key: &str) -> usize {
        self.authorizer.deciding_len(key)
    }
}

/// A [`ResolvedToken`] shared between requests.
pub type SharedResolvedToken = Arc<ResolvedToken>;
