//! The ACL tables: tokens, policies, roles, auth methods and binding rules. `agent_acl` evaluates them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

mod rows;
mod table;
mod terms;

pub use rows::{
    AclBindingRule, AclGrants, AclMethod, AclPolicy, AclRole, AclToken, NodeIdentity,
    ServiceIdentity, TemplatedPolicy,
};
pub use table::Acl;
pub(super) use table::{AclState as State, Parts};

use std::sync::Arc;

/// Accessor id of the anonymous token, which requests without a token use.
pub const ANONYMOUS_ACCESSOR: Uuid = Uuid::from_u128(2);

/// Secret of the anonymous token.
pub const ANONYMOUS_SECRET: &str = "anonymous";

/// Id of the built-in policy that allows everything.
pub const GLOBAL_MANAGEMENT: Uuid = Uuid::from_u128(1);

/// Id of the built-in policy that allows reading everything.
pub const GLOBAL_READ_ONLY: Uuid = Uuid::from_u128(2);

/// A command for the ACL tables. Append only.
///
/// `cas` is the expected modify index of the row, 0 for a new row. The command is refused if the row was changed since.
/// Indexes inside the rows are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclCommand {
    /// Bootstraps ACLs with a first management token. A repeated bootstrap succeeds only if `reset` is the index of the last one.
    Bootstrap {
        /// The token.
        token: Box<AclToken>,
        /// To bootstrap ACLs again, this must be the index of the previous bootstrap; 0 for the first. The leader sets it from
        /// the reset file. The state machine ignores it if ACLs were never bootstrapped.
        reset: u64,
    },
    /// Writes a token without a name.
    SetToken {
        /// The token.
        token: Box<AclToken>,
        /// The expected modify index; 0 for a new token.
        cas: u64,
    },
    /// Deletes tokens by accessor id. Missing ones are ignored.
    DeleteTokens(Vec<Uuid>),
    /// Writes a policy.
    SetPolicy {
        /// The policy.
        policy: Box<AclPolicy>,
        /// The expected modify index; 0 for a new policy.
        cas: u64,
    },
    /// Deletes a policy. References to it in tokens and roles have no effect any more.
    DeletePolicy(Uuid),
    /// Writes a role.
    SetRole {
        /// The role.
        role: Box<AclRole>,
        /// The expected modify index; 0 for a new role.
        cas: u64,
    },
    /// Deletes a role. References to it in tokens have no effect any more.
    DeleteRole(Uuid),
    /// Writes an auth method.
    SetMethod {
        /// The method.
        method: Box<AclMethod>,
        /// The expected modify index; 0 for a new auth method.
        cas: u64,
    },
    /// Deletes an auth method with its binding rules and the tokens that it created.
    DeleteMethod(String),
    /// Writes a binding rule.
    SetBindingRule {
        /// The rule.
        rule: Box<AclBindingRule>,
        /// The expected modify index; 0 for a new rule.
        cas: u64,
    },
    /// Deletes a binding rule.
    DeleteBindingRule(Uuid),
    /// Writes a token with a name.
    SetNamedToken {
        /// The token. Its `name` field is not encoded.
        token: Box<AclToken>,
        /// The token's name.
        name: String,
        /// The expected modify index; 0 for a new token.
        cas: u64,
    },
}

impl AclCommand {
    /// The command that writes a token: [`AclCommand::SetNamedToken`] if it has a name.
    pub fn set_token(mut token: Box<AclToken>, cas: u64) -> Self {
        let name = std::mem::take(&mut token.name);
        if name.is_empty() {
            Self::SetToken { token, cas }
        } else {
            Self::SetNamedToken { token, name, cas }
        }
    }
}

/// A query on the ACL tables. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclQuery {
    /// Reads nothing. Its index changes whenever the permissions of any token change.
    Grants,
    /// Tokens that match a filter.
    Tokens(TokenFilter),
    /// One token, by accessor.
    Token(Uuid),
    /// One token, by secret.
    SecretToken(String),
    /// All policies.
    Policies,
    /// One policy.
    Policy(Uuid),
    /// One policy by name.
    PolicyNamed(String),
    /// Roles that link this policy; `None` for all.
    Roles(Option<Uuid>),
    /// One role.
    Role(Uuid),
    /// One role by name.
    RoleNamed(String),
    /// All auth methods.
    Methods,
    /// One auth method.
    Method(String),
    /// Binding rules of this auth method; `None` for all.
    BindingRules(Option<String>),
    /// One binding rule.
    BindingRule(Uuid),
}

/// A filter for tokens. `None` matches all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenFilter {
    /// Tokens with this policy, not through a role.
    pub policy: Option<Uuid>,
    /// Tokens with this role.
    pub role: Option<Uuid>,
    /// Tokens created by this auth method.
    pub method: Option<String>,
    /// Tokens with this service identity, not through a role.
    pub service: Option<String>,
}

/// Names of ACL objects, by id.
pub type AclNames = BTreeMap<Uuid, String>;

/// The answer to an [`AclQuery`]. A query for one row returns a list of at most one. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclAnswer {
    /// The answer to [`AclQuery::Grants`].
    Nothing,
    /// The tokens, sorted by accessor ID, and a map with the names of the tokens and of their policies and roles. Deleted
    /// policies and roles have no name. See [`AclAnswer::into_tokens`].
    Tokens(Vec<Arc<AclToken>>, AclNames),
    /// Policies, by id.
    Policies(Vec<Arc<AclPolicy>>),
    /// Roles by ID, and the names of their policies. Deleted policies have no name.
    Roles(Vec<Arc<AclRole>>, AclNames),
    /// Auth methods, by name.
    Methods(Vec<Arc<AclMethod>>),
    /// Binding rules, by id.
    BindingRules(Vec<Arc<AclBindingRule>>),
}

impl AclAnswer {
    /// The tokens of [`AclAnswer::Tokens`], with their names restored if encoding dropped them; `None` for another answer.
    pub fn into_tokens(self) -> Option<(Vec<Arc<AclToken>>, AclNames)> {
        let Self::Tokens(mut tokens, names) = self else {
            return None;
        };
        // In a local answer, the rows are shared with the state and already have their names. Copy only rows that lack a name.
        for token in &mut tokens {
            if token.name.is_empty() && names.contains_key(&token.name_key()) {
                Arc::make_mut(token).restore_name(&names);
            }
        }
        Some((tokens, names))
    }
}
