//! The terms by which ACL rows are found, other than by their key.

use uuid::Uuid;

use super::{AclBindingRule, AclMethod, AclPolicy, AclRole, AclToken};
use agent_entries::name::fold;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Term {
    /// The name of a policy, role or auth method, in lower case.
    Name(Box<str>),
    /// A token that has a name.
    HasName,
    /// A linked policy.
    Policy(Uuid),
    /// A linked role.
    Role(Uuid),
    /// The exact name of the auth method of a token or binding rule.
    Method(Box<str>),
    /// The case-folded name of a service identity.
    Service(Box<str>),
}

impl Term {
    pub(super) fn name(name: &str) -> Self {
        Self::Name(name.to_ascii_lowercase().into())
    }

    pub(super) fn service(name: &str) -> Self {
        Self::Service(fold(name).into())
    }
}

pub(super) fn of_token(token: &AclToken) -> Vec<Term> {
    let policies = token.grants.policies.iter().copied().map(Term::Policy);
    let roles = token.roles.iter().copied().map(Term::Role);
    let identities = token.grants.service_identities.iter();
    let services = identities.map(|identity| Term::service(&identity.service_name));

    let mut terms: Vec<_> = policies.chain(roles).chain(services).collect();
    if !token.auth_method.is_empty() {
        terms.push(Term::Method(token.auth_method.as_str().into()));
    }
    if !token.name.is_empty() {
        terms.push(Term::HasName);
    }
    terms
}

pub(super) fn of_policy(policy: &AclPolicy) -> Vec<Term> {
    vec![Term::name(&policy.name)]
}

pub(super) fn of_role(role: &AclRole) -> Vec<Term> {
    let policies = role.grants.policies.iter().copied().map(Term::Policy);
    policies.chain([Term::name(&role.name)]).collect()
}

pub(super) fn of_method(method: &AclMethod) -> Vec<Term> {
    vec![Term::name(&method.name)]
}

pub(super) fn of_rule(rule: &AclBindingRule) -> Vec<Term> {
    vec![Term::Method(rule.auth_method.as_str().into())]
}
