//! Binding rules: map an identity to policies, roles and identities.

use uuid::Uuid;

use super::{AuthMethodConfig, Error, Identity, Interpolation};
use crate::{is_name, template};
use agent_state::filter::Filter;
use agent_state::filter::schema::Schema;
use agent_state::{
    Acl, AclBindingRule, AclGrants, AclMethod, NodeIdentity, ServiceIdentity, TemplatedPolicy,
};

static CLAIMS: Schema = Schema::Any;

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
) -> Result<Bindings, Error> {
    let mut bound = Bindings::default();
    for rule in acl.rules_of(method) {
        let because = |why: String| Error::Config(format!("binding rule {}: {why}", rule.id));
        if selects(&rule, identity).map_err(because)? {
            add(&mut bound, acl, &rule, identity, datacenter).map_err(because)?;
        }
    }
    Ok(bound)
}

fn selects(rule: &AclBindingRule, identity: &Identity) -> Result<bool, String> {
    if rule.selector.is_empty() {
        return Ok(true);
    }
    let filter = Filter::new(&rule.selector, &CLAIMS);
    let filter = filter.map_err(|error| format!("cannot parse the selector: {error}"))?;
    Ok(filter.keeps(&identity.fields))
}

fn add(
    bound: &mut Bindings,
    acl: &Acl,
    rule: &AclBindingRule,
    identity: &Identity,
    datacenter: &str,
) -> Result<(), String> {
    let name = Interpolation::parse(&rule.bind_name)?.render(&identity.variables)?;
    // An empty name means that the identity lacks the claim that the rule uses.
    if name.is_empty() {
        return Ok(());
    }

    let named = |name: String| {
        if is_name(&name) {
            Ok(name)
        } else {
            Err(format!("{name:?} is not a valid {} name", rule.bind_type))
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
        other => return Err(format!("BindType {other:?} is unknown to this version")),
    }
    Ok(())
}

/// Builds the templated policy of a binding rule. Returns `None` if the identity lacks the claim for its variable.
fn templated(
    rule: &AclBindingRule,
    identity: &Identity,
) -> Result<Option<TemplatedPolicy>, String> {
    let template_name = rule.bind_name.clone();
    let Some(template) = template(&template_name) else {
        return Err(format!("no such templated policy {template_name:?}"));
    };
    let variable = rule.bind_vars.get("name").map_or("", String::as_str);
    let name = Interpolation::parse(variable)?.render(&identity.variables)?;
    if name.is_empty() && !variable.is_empty() && template.is_named() {
        return Ok(None);
    }
    template.render(&name).map_err(|error| error.to_string())?;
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
pub fn check_binding_rule(method: &AclMethod, rule: &AclBindingRule) -> Result<(), Error> {
    // The auth method was validated when it was written.
    let Ok(settings) = AuthMethodConfig::of(method) else {
        return Ok(());
    };
    check_selector(rule, settings.fields()).map_err(Error::Config)?;
    let checked = check_variables(method, rule, &settings.variables());
    checked.map_err(|why| Error::Config(format!("Invalid Binding Rule: {why}")))
}

/// Checks the selector of a binding rule against the fields of identities. The error is Consul's.
pub(crate) fn check_selector(rule: &AclBindingRule, fields: &Schema) -> Result<(), String> {
    if rule.selector.is_empty() {
        return Ok(());
    }
    match Filter::new(&rule.selector, fields) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!(
            "invalid Binding Rule: Selector is invalid: {error}"
        )),
    }
}

fn check_variables(
    method: &AclMethod,
    rule: &AclBindingRule,
    known: &[String],
) -> Result<(), String> {
    for text in std::iter::once(&rule.bind_name).chain(rule.bind_vars.values()) {
        let pattern = Interpolation::parse(text)?;
        let unknown = pattern
            .variables()
            .find(|name| !known.iter().any(|variable| variable == name));
        if let Some(name) = unknown {
            return Err(format!(
                "{text:?} refers to {name}, which identities of auth method {:?} do not have; available: {}",
                method.name,
                known.join(", ")
            ));
        }
    }
    Ok(())
}
