//! Binding rules: map an identity to policies, roles and identities.

use uuid::Uuid;

use super::{AuthMethodConfig, Identity, Interpolation, InterpolationError};
use crate::{is_name, template, templates};
use agent_filter::schema::Schema;
use agent_filter::{self as filter, Filter};
use agent_state::{
    Acl, AclBindingRule, AclGrants, AclMethod, NodeIdentity, ServiceIdentity, TemplatedPolicy,
};

static CLAIMS: Schema = Schema::Any;

/// Why a binding rule cannot be written or applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The selector cannot be parsed, or uses a field that identities do not have. The text is Consul's.
    #[error("invalid Binding Rule: Selector is invalid: {0}")]
    InvalidSelector(filter::Error),
    /// The bind name or a bind variable cannot be parsed.
    #[error("Invalid Binding Rule: {0}")]
    InvalidName(InterpolationError),
    /// The rule uses a variable that the auth method does not have.
    #[error(
        "Invalid Binding Rule: {text:?} refers to {name}, which identities of auth method {method:?} do not have; available: {}", available.join(", ")
    )]
    UnknownVariable {
        /// The bind name or bind variable.
        text: String,
        /// The unknown variable.
        name: String,
        /// Name of the auth method.
        method: String,
        /// The variables of the auth method.
        available: Vec<String>,
    },
    /// A stored rule cannot be applied to an identity.
    #[error("binding rule {id}: {error}")]
    Bind {
        /// ID of the rule.
        id: Uuid,
        /// The cause.
        error: BindError,
    },
}

/// Why a stored binding rule cannot be applied to an identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BindError {
    /// The selector cannot be parsed.
    #[error("cannot parse the selector: {0}")]
    Selector(filter::Error),
    /// The bind name or a bind variable cannot be rendered.
    #[error(transparent)]
    Interpolation(#[from] InterpolationError),
    /// The rendered name is invalid.
    #[error("{name:?} is not a valid {bind_type} name")]
    InvalidName {
        /// The rendered name.
        name: String,
        /// The bind type of the rule.
        bind_type: String,
    },
    /// This bind type is not supported.
    #[error("BindType {0:?} is unknown to this version")]
    UnknownBindType(String),
    /// This templated policy does not exist.
    #[error("no such templated policy {0:?}")]
    UnknownTemplate(String),
    /// The templated policy cannot be rendered.
    #[error(transparent)]
    Template(#[from] templates::Error),
}

/// What the binding rules grant to an identity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bindings {
    /// Policies and identities of the token.
    pub grants: AclGrants,
    /// Role ids of the token.
    pub roles: Vec<Uuid>,
}

impl Bindings {
    /// Whether no rule matched.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Applies the binding rules of an auth method to an identity. Missing roles and policies are skipped, as in Consul.
///
/// # Errors
/// When a matching rule renders an invalid name.
pub fn apply_binding_rules(
    acl: &Acl,
    method: &str,
    identity: &Identity,
    datacenter: &str,
) -> Result<Bindings, RuleError> {
    let mut bound = Bindings::default();
    for rule in acl.rules_of(method) {
        let because = |error| RuleError::Bind { id: rule.id, error };
        if selects(&rule, identity).map_err(because)? {
            add(&mut bound, acl, &rule, identity, datacenter).map_err(because)?;
        }
    }
    Ok(bound)
}

fn selects(rule: &AclBindingRule, identity: &Identity) -> Result<bool, BindError> {
    if rule.selector.is_empty() {
        return Ok(true);
    }
    let filter = Filter::new(&rule.selector, &CLAIMS).map_err(BindError::Selector)?;
    Ok(filter.keeps(&identity.fields))
}

fn add(
    bound: &mut Bindings,
    acl: &Acl,
    rule: &AclBindingRule,
    identity: &Identity,
    datacenter: &str,
) -> Result<(), BindError> {
    let name = Interpolation::parse(&rule.bind_name)?.render(&identity.variables)?;
    // An empty name means that the identity lacks the claim that the rule uses.
    if name.is_empty() {
        return Ok(());
    }

    let named = |name: String| {
        if is_name(&name) {
            Ok(name)
        } else {
            Err(BindError::InvalidName {
                name,
                bind_type: rule.bind_type.clone(),
            })
        }
    };
    let grants = &mut bound.grants;
    match rule.bind_type.as_str() {
        "service" => once(
            &mut grants.service_identities,
            ServiceIdentity {
                service_name: named(name)?,
                datacenters: Vec::new(),
            },
        ),
        "node" => once(
            &mut grants.node_identities,
            NodeIdentity {
                node_name: named(name)?,
                datacenter: datacenter.to_owned(),
            },
        ),
        "policy" => acl
            .policy_named(&name)
            .into_iter()
            .for_each(|policy| once(&mut grants.policies, policy.id)),
        "role" => acl
            .role_named(&name)
            .into_iter()
            .for_each(|role| once(&mut bound.roles, role.id)),
        "templated-policy" => templated(rule, identity)?
            .into_iter()
            .for_each(|policy| once(&mut grants.templated_policies, policy)),
        other => return Err(BindError::UnknownBindType(other.to_owned())),
    }
    Ok(())
}

/// Builds the templated policy of a binding rule. Returns `None` if the identity lacks the claim for its variable.
fn templated(
    rule: &AclBindingRule,
    identity: &Identity,
) -> Result<Option<TemplatedPolicy>, BindError> {
    let template_name = rule.bind_name.clone();
    let Some(template) = template(&template_name) else {
        return Err(BindError::UnknownTemplate(template_name));
    };
    let variable = rule.bind_vars.get("name").map_or("", String::as_str);
    let name = Interpolation::parse(variable)?.render(&identity.variables)?;
    if name.is_empty() && !variable.is_empty() && template.is_named() {
        return Ok(None);
    }
    template.render(&name)?;
    Ok(Some(TemplatedPolicy {
        template_name,
        name,
        datacenters: Vec::new(),
    }))
}

fn once<T: PartialEq>(list: &mut Vec<T>, new: T) {
    if !list.contains(&new) {
        list.push(new);
    }
}

/// Checks that a binding rule uses only fields and variables that identities of the auth method have.
///
/// # Errors
/// When the rule uses an unknown field or variable. For a variable, the message lists the available ones.
pub fn check_binding_rule(method: &AclMethod, rule: &AclBindingRule) -> Result<(), RuleError> {
    // An invalid configuration is not reported here, because the auth method was validated when it was written.
    let Ok(settings) = AuthMethodConfig::of(method) else {
        return Ok(());
    };
    check_selector(rule, settings.fields())?;
    check_variables(method, rule, &settings.variables())
}

/// Checks the selector of a binding rule against the fields of identities. The error is Consul's.
pub(crate) fn check_selector(rule: &AclBindingRule, fields: &Schema) -> Result<(), RuleError> {
    if rule.selector.is_empty() {
        return Ok(());
    }
    match Filter::new(&rule.selector, fields) {
        Ok(_) => Ok(()),
        Err(error) => Err(RuleError::InvalidSelector(error)),
    }
}

fn check_variables(
    method: &AclMethod,
    rule: &AclBindingRule,
    known: &[String],
) -> Result<(), RuleError> {
    for text in std::iter::once(&rule.bind_name).chain(rule.bind_vars.values()) {
        let pattern = Interpolation::parse(text).map_err(RuleError::InvalidName)?;
        let unknown = pattern
            .variables()
            .find(|name| !known.iter().any(|variable| variable == name));
        if let Some(name) = unknown {
            return Err(RuleError::UnknownVariable {
                text: text.clone(),
                name: name.to_owned(),
                method: method.name.clone(),
                available: known.to_vec(),
            });
        }
    }
    Ok(())
}
