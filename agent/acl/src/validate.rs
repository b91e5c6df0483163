//! Validates ACL commands without looking at the state. Pure.

use super::login::{AuthMethodConfig, Interpolation, check_selector};
use super::{Rules, is_name, template};
use agent_state::filter::schema::Schema;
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

/// The validation error of a command, if any. Texts are Consul's where it has them.
pub fn invalid_step(step: &AclCommand, unix_ms: u64) -> Option<String> {
    let checked = match step {
        AclCommand::Bootstrap { token, .. } | AclCommand::SetToken { token, .. } => {
            check_token(token, unix_ms)
        }
        AclCommand::SetNamedToken { token, name, .. } => match name.len() {
            ..=TOKEN_NAME_MAX => check_token(token, unix_ms),
            len => Err(format!(
                "Invalid Token: Name has {len} bytes; the maximum is {TOKEN_NAME_MAX}"
            )),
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
    checked.err()
}

fn check_policy(policy: &AclPolicy) -> Result<(), String> {
    if policy.name.is_empty() {
        return Err("Invalid Policy: no Name is set".to_owned());
    }
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/');
    if policy.name.len() > POLICY_NAME_MAX || !policy.name.chars().all(good) {
        return Err(format!(
            "Invalid Policy: invalid Name. Only alphanumeric characters, a single '/', '-' and '_' are allowed, at most {POLICY_NAME_MAX}"
        ));
    }
    match Rules::parse(&policy.rules) {
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

fn check_role(role: &AclRole) -> Result<(), String> {
    if role.name.is_empty() {
        return Err("Invalid Role: no Name is set".to_owned());
    }
    if !is_plain(&role.name) {
        return Err(format!(
            "Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed, at most {NAME_MAX}"
        ));
    }
    check_grants(&role.grants)
}

fn check_token(token: &AclToken, unix_ms: u64) -> Result<(), String> {
    if token.secret.is_empty() {
        return Err("Invalid Token: no SecretID is set".to_owned());
    }
    // The minimum applies to new tokens only; the remaining time of an old one may be shorter.
    let is_new = token.created_ms.saturating_add(LIFE_MIN_MS) > unix_ms;
    if let Some(end) = token.expires_ms
        && is_new
        && end < token.created_ms.saturating_add(LIFE_MIN_MS)
    {
        return Err("ExpirationTime cannot be less than 1m0s in the future".to_owned());
    }
    check_grants(&token.grants)
}

fn check_grants(grants: &AclGrants) -> Result<(), String> {
    for identity in &grants.service_identities {
        let name = &identity.service_name;
        if name.is_empty() {
            return Err("Service identity is missing the service name field".to_owned());
        }
        if !is_name(name) {
            return Err(format!(
                "Service identity {name:?} has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed"
            ));
        }
    }

    for identity in &grants.node_identities {
        let name = &identity.node_name;
        if name.is_empty() {
            return Err("Node identity is missing the node name field".to_owned());
        }
        if identity.datacenter.is_empty() {
            return Err("Node identity is missing the datacenter field".to_owned());
        }
        if !is_name(name) {
            return Err(format!(
                "Node identity {name:?} has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed"
            ));
        }
    }

    for policy in &grants.templated_policies {
        let name = &policy.template_name;
        if name.is_empty() {
            return Err("templated policy is missing the template name field".to_owned());
        }
        let Some(template) = template(name) else {
            return Err(format!("no such ACL templated policy with Name {name:?}"));
        };
        template
            .render(&policy.name)
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn check_method(method: &AclMethod) -> Result<(), String> {
    if method.name.is_empty() {
        return Err("Invalid Auth Method: no Name is set".to_owned());
    }
    if !is_plain(&method.name) {
        return Err(format!(
            "Invalid Auth Method: invalid Name. Only alphanumeric characters, '-' and '_' are allowed, at most {NAME_MAX}"
        ));
    }
    if !matches!(method.token_locality.as_str(), "local" | "global") {
        return Err(format!(
            "Invalid Auth Method: TokenLocality {:?} should be one of 'local' or 'global'",
            method.token_locality
        ));
    }
    if (1..LIFE_MIN_MS).contains(&method.max_ttl_ms) {
        return Err(
            "Invalid Auth Method: MaxTokenTTL must be at least 1m0s, or 0 for tokens that do not expire"
                .to_owned(),
        );
    }

    // Users log in often and rarely log out, so tokens without a TTL would accumulate.
    if method.kind == "oidc" && method.max_ttl_ms == 0 {
        return Err(
            "Invalid Auth Method: type \"oidc\" requires MaxTokenTTL, the lifetime of its tokens"
                .to_owned(),
        );
    }

    match AuthMethodConfig::of(method) {
        Ok(_) => Ok(()),
        Err(why) => Err(format!("Invalid Auth Method: {why}")),
    }
}

fn check_rule(rule: &AclBindingRule) -> Result<(), String> {
    fn wrong<T>(why: String) -> Result<T, String> {
        Err(format!("Invalid Binding Rule: {why}"))
    }
    if rule.auth_method.is_empty() {
        return wrong("no AuthMethod is set".to_owned());
    }
    check_selector(rule, &CLAIMS)?;

    match rule.bind_type.as_str() {
        "service" | "node" | "role" | "policy" => {}
        "templated-policy" => {
            if template(&rule.bind_name).is_none() {
                let name = &rule.bind_name;
                return wrong(format!("no such templated policy {name:?}"));
            }
        }
        "" => return wrong("no BindType is set".to_owned()),
        other => {
            return wrong(format!(
                "invalid BindType {other:?}: must be service, node, role, policy or templated-policy"
            ));
        }
    }

    if rule.bind_name.is_empty() {
        return wrong("no BindName is set".to_owned());
    }
    for text in rule.bind_vars.values() {
        Interpolation::parse(text).or_else(|why| wrong(format!("BindVars: {why}")))?;
    }

    // Only the fixed parts are checked here. Variable values are checked at login.
    let name = Interpolation::parse(&rule.bind_name);
    let name = name.or_else(|why| wrong(format!("BindName: {why}")))?;
    let good = |part: &str| part.chars().all(|c| is_name(&c.to_string()) || c == '/');
    if name.texts().all(good) {
        Ok(())
    } else {
        wrong(format!("BindName {:?} is not a valid name", rule.bind_name))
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
