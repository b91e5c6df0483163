//! ACL rules, the permissions they grant, and login through auth methods. Pure.
//!
//! A *token* has *policies*, directly or through roles and identities. A policy is a list of [`Rules`]. The rules of a
//! token and the default policy are combined in an [`Authorizer`]. Names, precedence and error texts are Consul's.
//!
//! May use the group `data` and those below it: `client`, `base`.

#![allow(
    clippy::disallowed_methods,
    reason = "this crate implements permissions"
)]

mod authorizer;
mod catalog_permissions;
mod command_permissions;
mod config_entry_permissions;
mod hidden_token;
pub mod login;
mod permissions;
mod query_permissions;
pub mod replication;
mod resolved_token;
mod resolver;
mod row_uses;
mod rules;
mod templates;
#[cfg(test)]
mod tests;
mod validate;

pub use authorizer::{Authorizer, DefaultPolicy};
pub use catalog_permissions::{NODE_MAINTENANCE, SERVICE_MAINTENANCE, reserved_for};
pub use command_permissions::Decision;
pub use permissions::{Filtered, Permissions, UnfilteredOutcome};
pub use query_permissions::HIDDEN_SECRET;
pub use resolved_token::{Denied, ResolvedToken, SharedResolvedToken, TokenRules, templates_of};
pub use resolver::Resolver;
pub use row_uses::{RowKey, RowUse, RowUses};
pub use rules::{Invalid, RULES_BYTES_MAX, Rules};
pub use templates::{TEMPLATES, Template, is_name, template};
pub use validate::invalid_step;

/// A kind of resource that ACL rules apply to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Resource {
    /// Tokens, policies, roles and auth methods, and snapshots, which contain them.
    Acl,
    /// An agent's own API, by node name.
    Agent,
    /// User events, by name.
    Event,
    /// Workload identities, by name.
    Identity,
    /// Intentions, by destination service.
    Intention,
    /// Keys of the KV store.
    Key,
    /// The gossip encryption keyring.
    Keyring,
    /// Config entries that apply to the whole mesh.
    Mesh,
    /// Nodes of the catalog, by name.
    Node,
    /// Cluster operations: Raft, autopilot, and config entries that belong to no service.
    Operator,
    /// Peerings.
    Peering,
    /// Prepared queries, by name.
    Query,
    /// Services, by name.
    Service,
    /// Sessions, by node name.
    Session,
}

impl Resource {
    /// Every resource.
    pub const ALL: [Self; 14] = [
        Resource::Acl,
        Resource::Agent,
        Resource::Event,
        Resource::Identity,
        Resource::Intention,
        Resource::Key,
        Resource::Keyring,
        Resource::Mesh,
        Resource::Node,
        Resource::Operator,
        Resource::Peering,
        Resource::Query,
        Resource::Service,
        Resource::Session,
    ];

    /// Parses the name that rules use.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|resource| resource.name() == name)
    }

    /// The name that rules use.
    pub fn name(self) -> &'static str {
        match self {
            Resource::Acl => "acl",
            Resource::Agent => "agent",
            Resource::Event => "event",
            Resource::Identity => "identity",
            Resource::Intention => "intention",
            Resource::Key => "key",
            Resource::Keyring => "keyring",
            Resource::Mesh => "mesh",
            Resource::Node => "node",
            Resource::Operator => "operator",
            Resource::Peering => "peering",
            Resource::Query => "query",
            Resource::Service => "service",
            Resource::Session => "session",
        }
    }

    /// Whether the state store ignores case in the names of this resource.
    fn ignores_case(self) -> bool {
        matches!(
            self,
            Resource::Intention
                | Resource::Node
                | Resource::Query
                | Resource::Service
                | Resource::Session
        )
    }

    /// Whether rules for this resource have a name or a prefix, as in `key "a" { ... }`.
    pub fn is_named(self) -> bool {
        !matches!(
            self,
            Resource::Acl
                | Resource::Keyring
                | Resource::Mesh
                | Resource::Operator
                | Resource::Peering
        )
    }
}

/// An access level. A higher level includes the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// Read the resource.
    Read,
    /// List keys by prefix. Only [`Resource::Key`] has this level.
    List,
    /// Create, change or delete the resource.
    Write,
}
