//! Validates ACL commands without looking at the state. Pure.

use super::login::{
    AuthMethodConfig, ConfigError, Interpolation, InterpolationError, RuleError, check_selector,
};
use super::{Invalid, Rules, is_name, template, templates};
use agent_filter::schema::Schema;
use agent_state::{AclBindingRule, AclCommand, AclGrants, AclMethod, AclPolicy, AclRole, AclToken};

/// Maximum length of a policy name. Source: Consul.
const POLICY_NAME_MAX: usize = 128;

/// Maximum length of the name of a role or an auth method.
const NAME_MAX: usize = 256;

/// Maximum length of a token name in bytes.
pub(crate) const TOKEN_NAME_MAX: usize = 256;

/// Minimum lifetime of a token in milliseconds. Source: Consul.
const LIFE_MIN_MS: u64 = 60_000;

/// Accepts any field in a selector, because the fields of an identity depend on the auth method.
static CLAIMS: Schema = Schema::Any;

/// Why an ACL command is invalid. Texts are Consul's where it has them.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("Invalid Policy: no Name is set")]
    PolicyWithoutName,
    #[error(
        "Invalid Policy: invalid Name. Only alphanumeric characters, a single '/', '-' and '_' are allowed, at most {POLICY_NAME_MAX}"
    )]
    PolicyName,
    #[error("{0}")]
    PolicyRules(Invalid),
    #[error("Invalid Role: no Name is set")]
    RoleWithoutName,
    #[error(
        "Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed, at most {NAME_MAX}"
    )]
    RoleName,
    #[error("Invalid Token: no SecretID is set")]
    TokenWithoutSecret,
    #[error("Invalid Token: Name has {0} bytes; the maximum is {TOKEN_NAME_MAX}")]
    TokenNameTooLong(usize),
    #[error("ExpirationTime cannot be less than 1m0s in the future")]
    TokenLifetimeTooShort,
    #[error("Service identity is missing the service name field")]
    ServiceIdentityWithoutName,
    #[error(
        "Service identity {0:?} has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed"
    )]
    ServiceIdentityName(String),
    #[error("Node identity is missing the node name field")]
    NodeIdentityWithoutName,
    #[error("Node identity is missing the datacenter field")]
    NodeIdentityWithoutDatacenter,
    #[error(
        "Node identity {0:?} has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed"
    )]
    NodeIdentityName(String),
    #[error("templated policy is missing the template name field")]
    TemplatedPolicyWithoutTemplate,
    #[error("no such ACL templated policy with Name {0:?}")]
    UnknownTemplate(String),
    #[error(transparent)]
    Template(#[from] templates::Error),
    #[error("Invalid Auth Method: no Name is set")]
    MethodWithoutName,
    #[error(
        "Invalid Auth Method: invalid Name. Only alphanumeric characters, '-' and '_' are allowed, at most {NAME_MAX}"
    )]
    MethodName,
    #[error("Invalid Auth Method: TokenLocality {0:?} should be one of 'local' or 'global'")]
    MethodTokenLocality(String),
    #[error(
        "Invalid Auth Method: MaxTokenTTL must be at least 1m0s, or 0 for tokens that do not expire"
    )]
    MethodTtlTooShort,
    #[error("Invalid Auth Method: type \"oidc\" requires MaxTokenTTL, the lifetime of its tokens")]
    OidcMethodWithoutTtl,
    #[error("Invalid Auth Method: {0}")]
    MethodConfig(ConfigError),
    #[error("Invalid Binding Rule: no AuthMethod is set")]
    RuleWithoutMethod,
    #[error(transparent)]
    RuleSelector(#[from] RuleError),
    #[error("Invalid Binding Rule: no BindType is set")]
    RuleWithoutBindType,
    #[error(
        "Invalid Binding Rule: invalid BindType {0:?}: must be service, node, role, policy or templated-policy"
    )]
    RuleBindType(String),
    #[error("Invalid Binding Rule: no such templated policy {0:?}")]
    RuleTemplate(String),
    #[error("Invalid Binding Rule: no BindName is set")]
    RuleWithoutBindName,
    #[error("Invalid Binding Rule: BindVars: {0}")]
    RuleBindVarsSyntax(InterpolationError),
    #[error("Invalid Binding Rule: BindName: {0}")]
    RuleBindNameSyntax(InterpolationError),
    #[error("Invalid Binding Rule: BindName {0:?} is not a valid name")]
    RuleBindName(String),
}

/// The text of the validation error of a command, if any.
pub fn invalid_step(step: &AclCommand, unix_ms: u64) -> Option<String> {
    let checked = match step {
        AclCommand::Bootstrap { token, .. } | AclCommand::SetToken { token, .. } => {
            check_token(token, unix_ms)
        }
        AclCommand::SetNamedToken { token, name, .. } => match name.len() {
            ..=TOKEN_NAME_MAX => check_token(token, unix_ms),
            len => Err(Error::TokenNameTooLong(len)),
        },
        AclCommand::SetPolicy { policy, .. } => check_policy(policy),
        AclCommand::SetRole { role, .. } => check_role(role),
        AclCommand::SetMethod { method, .. } => check_method(method),
        AclCommand::SetBindingRule { rule, .. } => check_rule(rule),
        AclCommand::DeleteTokens(_)
        | AclCommand::DeletePolicy(_)
        | AclCommand::DeleteRole(_)
        | AclCommand::DeleteMethod(_)
        | AclCommand::DeleteBindingRule(_) => Ok(()),
    };
    checked.err().map(|error| error.to_string())
}

fn check_policy(policy: &AclPolicy) -> Result<(), Error> {
    if policy.name.is_empty() {
        return Err(Error::PolicyWithoutName);
    }
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/');
    if policy.name.len() > POLICY_NAME_MAX || !policy.name.chars().all(good) {
        return Err(Error::PolicyName);
    }
    match Rules::parse(&policy.rules) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::PolicyRules(error)),
    }
}

fn check_role(role: &AclRole) -> Result<(), Error> {
    if role.name.is_empty() {
        return Err(Error::RoleWithoutName);
    }
    if !is_plain(&role.name) {
        return Err(Error::RoleName);
    }
    check_grants(&role.grants)
}

fn check_token(token: &AclToken, unix_ms: u64) -> Result<(), Error> {
    if token.secret.is_empty() {
        return Err(Error::TokenWithoutSecret);
    }
    // The minimum applies to new tokens only; the remaining time of an old one may be shorter.
    let is_new = token.created_ms.saturating_add(LIFE_MIN_MS) > unix_ms;
    if let Some(end) = token.expires_ms
        && is_new
        && end < token.created_ms.saturating_add(LIFE_MIN_MS)
    {
        return Err(Error::TokenLifetimeTooShort);
    }
    check_grants(&token.grants)
}

fn check_grants(grants: &AclGrants) -> Result<(), Error> {
    for identity in &grants.service_identities {
        let name = &identity.service_name;
        if name.is_empty() {
            return Err(Error::ServiceIdentityWithoutName);
        }
        if !is_name(name) {
            return Err(Error::ServiceIdentityName(name.clone()));
        }
    }

    for identity in &grants.node_identities {
        let name = &identity.node_name;
        if name.is_empty() {
            return Err(Error::NodeIdentityWithoutName);
        }
        if identity.datacenter.is_empty() {
            return Err(Error::NodeIdentityWithoutDatacenter);
        }
        if !is_name(name) {
            return Err(Error::NodeIdentityName(name.clone()));
        }
    }

    for policy in &grants.templated_policies {
        let name = &policy.template_name;
        if name.is_empty() {
            return Err(Error::TemplatedPolicyWithoutTemplate);
        }
        let Some(template) = template(name) else {
            return Err(Error::UnknownTemplate(name.clone()));
        };
        template.render(&policy.name)?;
    }
    Ok(())
}

fn check_method(method: &AclMethod) -> Result<(), Error> {
    if method.name.is_empty() {
        return Err(Error::MethodWithoutName);
    }
    if !is_plain(&method.name) {
        return Err(Error::MethodName);
    }
    if !matches!(method.token_locality.as_str(), "local" | "global") {
        return Err(Error::MethodTokenLocality(method.token_locality.clone()));
    }
    if (1..LIFE_MIN_MS).contains(&method.max_ttl_ms) {
        return Err(Error::MethodTtlTooShort);
    }

    // Users log in often and rarely log out, so tokens without a TTL would accumulate.
    if method.kind == "oidc" && method.max_ttl_ms == 0 {
        return Err(Error::OidcMethodWithoutTtl);
    }

    match AuthMethodConfig::of(method) {
        Ok(_) => Ok(()),
        Err(why) => Err(Error::MethodConfig(why)),
    }
}

fn check_rule(rule: &AclBindingRule) -> Result<(), Error> {
    if rule.auth_method.is_empty() {
        return Err(Error::RuleWithoutMethod);
    }
    check_selector(rule, &CLAIMS)?;

    match rule.bind_type.as_str() {
        "service" | "node" | "role" | "policy" => {}
        "templated-policy" => {
            if template(&rule.bind_name).is_none() {
                return Err(Error::RuleTemplate(rule.bind_name.clone()));
            }
        }
        "" => return Err(Error::RuleWithoutBindType),
        other => return Err(Error::RuleBindType(other.to_owned())),
    }

    if rule.bind_name.is_empty() {
        return Err(Error::RuleWithoutBindName);
    }
    for text in rule.bind_vars.values() {
        Interpolation::parse(text).map_err(Error::RuleBindVarsSyntax)?;
    }

    // Only the fixed parts are checked here. Variable values are checked at login.
    let name = Interpolation::parse(&rule.bind_name).map_err(Error::RuleBindNameSyntax)?;
    let good = |part: &str| part.chars().all(|c| is_name(&c.to_string()) || c == '/');
    if name.texts().all(good) {
        Ok(())
    } else {
        Err(Error::RuleBindName(rule.bind_name.clone()))
    }
}

/// Whether a name has only letters, digits, dashes and underscores.
fn is_plain(name: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    name.len() <= NAME_MAX && name.chars().all(good)
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{NodeIdentity, ServiceIdentity, TemplatedPolicy};

    fn policy(name: &str, rules: &str) -> Option<String> {
        let policy = Box::new(AclPolicy {
            name: name.to_owned(),
            rules: rules.to_owned(),
            ..AclPolicy::default()
        });
        invalid_step(&AclCommand::SetPolicy { policy, cas: 0 }, 0)
    }

    #[test]
    fn policies_need_a_valid_name_and_valid_rules() {
        assert_eq!(policy("team/a-1", "acl = \"read\""), None);
        assert_eq!(policy("", "").unwrap(), "Invalid Policy: no Name is set");
        assert!(policy("a b", "").unwrap().contains("invalid Name"));
        let wrong = policy("a", "key \"x\" {\n  policy = \"wrte\"\n}").unwrap();
        assert!(wrong.contains("2:"), "{wrong}");
    }

    fn token(change: impl FnOnce(&mut AclToken)) -> Option<String> {
        let mut token = AclToken {
            secret: "s".into(),
            created_ms: 1000,
            ..AclToken::default()
        };
        change(&mut token);
        let token = Box::new(token);
        invalid_step(&AclCommand::SetToken { token, cas: 0 }, 1000)
    }

    #[test]
    fn tokens_need_a_minimum_lifetime_and_valid_identities() {
        assert_eq!(token(|_| {}), None);
        assert!(token(|token| token.secret.clear()).is_some());
        assert!(token(|token| token.expires_ms = Some(60_999)).is_some());
        assert_eq!(token(|token| token.expires_ms = Some(61_000)), None);
        let service = |name: &str| {
            let service_name = name.to_owned();
            token(|token| {
                token.grants.service_identities = vec![ServiceIdentity {
                    service_name,
                    datacenters: Vec::new(),
                }];
            })
        };
        assert_eq!(service("web"), None);
        assert!(service("").is_some() && service("a b").is_some());
        let node = token(|token| token.grants.node_identities = vec![NodeIdentity::default()]);
        assert!(node.is_some());

        let templated = |template: &str, name: &str| {
            let template_name = template.to_owned();
            let name = name.to_owned();
            token(|token| {
                token.grants.templated_policies = vec![TemplatedPolicy {
                    template_name,
                    name,
                    datacenters: Vec::new(),
                }];
            })
        };
        assert_eq!(templated("builtin/service", "web"), None);
        assert_eq!(templated("builtin/dns", ""), None);
        assert!(templated("builtin/service", "").is_some());
        assert!(templated("builtin/none", "x").is_some());
    }

    #[test]
    fn invalid_auth_methods_and_binding_rules_are_refused() {
        let method = |kind: &str, config: &str| {
            let method = Box::new(AclMethod {
                name: "m".into(),
                kind: kind.to_owned(),
                token_locality: "local".into(),
                config: config.to_owned(),
                ..AclMethod::default()
            });
            invalid_step(&AclCommand::SetMethod { method, cas: 0 }, 0)
        };
        assert_eq!(method("jwt", r#"{"JWKSURL": "https://x"}"#), None);
        assert!(method("jwt", r#"{"JWKSURL": "x", "OIDCDiscoveryURL": "y"}"#).is_some());
        assert!(
            method("kubernetes", r#"{"Host": "https://x"}"#)
                .unwrap()
                .contains("CACert")
        );
        assert!(method("aws-iam", "{}").unwrap().contains("aws-iam"));

        let rule = |bind_type: &str, bind_name: &str, selector: &str| {
            let rule = Box::new(AclBindingRule {
                auth_method: "m".into(),
                bind_type: bind_type.to_owned(),
                bind_name: bind_name.to_owned(),
                selector: selector.to_owned(),
                ..AclBindingRule::default()
            });
            invalid_step(&AclCommand::SetBindingRule { rule, cas: 0 }, 0)
        };
        assert_eq!(
            rule("service", "web-${value.name}", "value.name != \"\""),
            None
        );
        assert!(rule("service", "web", "value.name ===").is_some());
        assert!(rule("none", "web", "").is_some());
        assert!(rule("role", "", "").is_some());
        assert!(rule("role", "a b", "").is_some());
    }
}
