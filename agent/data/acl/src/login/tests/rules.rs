//! Tests of binding rules.

use super::*;

const METHOD: &str = "ci";

struct Bed(Store);

impl Bed {
    fn new() -> Self {
        let mut bed = Self(Store::default());
        bed.apply(AclCommand::SetMethod {
            method: Box::new(method()),
            cas: 0,
        });
        bed.apply(AclCommand::SetRole {
            role: Box::new(AclRole {
                id: Uuid::from_u128(7),
                name: "Dev".into(),
                ..AclRole::default()
            }),
            cas: 0,
        });
        bed.apply(AclCommand::SetPolicy {
            policy: Box::new(AclPolicy {
                id: Uuid::from_u128(8),
                name: "team".into(),
                ..AclPolicy::default()
            }),
            cas: 0,
        });
        bed
    }

    fn apply(&mut self, step: AclCommand) {
        let index = self.0.last_index() + 1;
        let command = Command::Acl(step);
        let stamped = Stamped {
            unix_ms: 5,
            command,
        };
        assert_eq!(self.0.apply(index, &stamped), Outcome::Done);
    }

    fn rule(mut self, selector: &str, bind_type: &str, bind_name: &str) -> Self {
        let id = Uuid::from_u128(u128::from(self.0.last_index()) + 100);
        self.apply(AclCommand::SetBindingRule {
            rule: Box::new(rule(id, selector, bind_type, bind_name)),
            cas: 0,
        });
        self
    }

    fn gives(&self, identity: &Identity) -> Result<Bindings, RuleError> {
        apply_binding_rules(self.0.acl(), METHOD, identity, "dc1")
    }
}

fn method() -> AclMethod {
    AclMethod {
        name: METHOD.into(),
        kind: "jwt".into(),
        token_locality: "local".into(),
        config: json!({ "JWKSURL": "https://x", "ClaimMappings": { "team": "team" } }).to_string(),
        ..AclMethod::default()
    }
}

fn rule(id: Uuid, selector: &str, bind_type: &str, bind_name: &str) -> AclBindingRule {
    AclBindingRule {
        id,
        auth_method: METHOD.into(),
        selector: selector.to_owned(),
        bind_type: bind_type.to_owned(),
        bind_name: bind_name.to_owned(),
        bind_vars: BTreeMap::from([("name".to_owned(), "${value.team}".to_owned())]),
        ..AclBindingRule::default()
    }
}

fn identity(team: &str, groups: &[&str]) -> Identity {
    Identity {
        fields: json!({ "value": { "team": team }, "list": { "groups": groups } }),
        variables: BTreeMap::from([("value.team".to_owned(), team.to_owned())]),
    }
}

#[test]
fn every_matching_binding_rule_applies() {
    let bed = Bed::new()
        .rule("value.team == Web", "service", "${value.team}-x")
        .rule("\"ops\" in list.groups", "role", "dev")
        .rule("", "policy", "TEAM")
        .rule("", "node", "n-${ value.team }")
        .rule("value.none == x", "service", "never")
        .rule(
            "value.team matches \"^W\"",
            "templated-policy",
            "builtin/service",
        )
        .rule("value.team == Web", "service", "${value.team}-x");
    let bound = bed.gives(&identity("Web", &["a", "ops"])).unwrap();
    let grants = &bound.grants;
    assert_eq!(grants.service_identities.len(), 1);
    assert_eq!(grants.service_identities[0].service_name, "web-x");
    assert_eq!(grants.node_identities[0].node_name, "n-web");
    assert_eq!(grants.node_identities[0].datacenter, "dc1");
    assert_eq!(grants.policies, [Uuid::from_u128(8)]);
    assert_eq!(grants.templated_policies[0].name, "web");
    assert_eq!(bound.roles, [Uuid::from_u128(7)]);
    assert!(bed.gives(&identity("x", &[])).unwrap().roles.is_empty());
}

#[test]
fn selector_treats_a_mapped_claim_as_absent_if_the_jwt_lacks_it() {
    let settings = settings(&json!({ "ClaimMappings": { "svc": "svc" } }));
    let bed = Bed::new().rule("\"svc\" in value", "service", "with").rule(
        "\"svc\" not in value",
        "service",
        "without${value.svc}",
    );
    for (claims, wanted) in [(json!({ "svc": "a" }), "with"), (json!({}), "without")] {
        let identity = identity_of(claims.as_object().unwrap(), &settings).unwrap();
        let services = bed.gives(&identity).unwrap().grants.service_identities;
        assert_eq!((services.len(), &*services[0].service_name), (1, wanted));
    }
}

#[test]
fn missing_roles_are_skipped_and_invalid_names_are_refused() {
    let bed = Bed::new()
        .rule("", "role", "gone")
        .rule("", "policy", "gone-${value.team}");
    assert!(bed.gives(&identity("a", &[])).unwrap().is_empty());
    let bed = Bed::new().rule("", "service", "${value.team}");
    assert!(bed.gives(&identity("", &[])).unwrap().is_empty());
    for bad in ["a b", "a\" { policy = \"write\" }", "ä"] {
        let why = bed.gives(&identity(bad, &[])).unwrap_err().to_string();
        assert!(why.contains("is not a valid service name"), "{why}");
    }
    let nothing = Identity {
        variables: BTreeMap::new(),
        ..identity("a", &[])
    };
    let why = bed.gives(&nothing).unwrap_err().to_string();
    assert!(why.contains("the identity has no value.team"), "{why}");
    let bed = Bed::new().rule("", "templated-policy", "builtin/service");
    assert!(bed.gives(&identity("a b", &[])).is_err());
    assert!(bed.gives(&identity("", &[])).unwrap().is_empty());
}

#[test]
fn binding_rules_can_only_use_variables_of_their_auth_method() {
    let id = Uuid::from_u128(1);
    let check = |name: &str| check_binding_rule(&method(), &rule(id, "", "service", name));
    assert_eq!(check("a-${value.team}"), Ok(()));
    let why = check("a-${value.nope}").unwrap_err().to_string();
    assert!(why.contains("refers to value.nope"), "{why}");
    assert!(why.ends_with("available: value.team"), "{why}");
    let of_kubernetes = AclMethod {
        kind: "kubernetes".into(),
        ..method()
    };
    // The auth method's settings are invalid, which is reported when the method is written, not here.
    let named = rule(id, "", "service", "${value.nope}");
    assert_eq!(check_binding_rule(&of_kubernetes, &named), Ok(()));
}

#[test]
fn selectors_can_only_match_fields_that_identities_have() {
    let check = |selector: &str| {
        let rule = rule(Uuid::from_u128(1), selector, "service", "web");
        check_binding_rule(&method(), &rule)
    };
    for known in [
        "",
        "value.team == x and value.none != x",
        "\"ops\" in list.groups",
    ] {
        assert_eq!(check(known), Ok(()), "{known}");
    }
    for unknown in ["other == x", "value.team.x == x", "list.groups == ops"] {
        let why = check(unknown).unwrap_err().to_string();
        let consuls = "invalid Binding Rule: Selector is invalid: ";
        assert!(why.starts_with(consuls), "{unknown}: {why}");
    }
    let of_kubernetes = |selector: &str| {
        let rule = rule(Uuid::from_u128(1), selector, "service", "web");
        check_selector(&rule, &kubernetes::FIELDS)
    };
    assert_eq!(of_kubernetes("serviceaccount.name != web"), Ok(()));
    assert!(of_kubernetes("value.team == x").is_err());
}

#[test]
fn interpolation_lists_its_variables_and_rejects_malformed_ones() {
    for (text, variables) in [
        ("", vec![]),
        ("a-b", vec![]),
        ("${a}", vec!["a"]),
        ("x${a.b}y${ c }", vec!["a.b", "c"]),
    ] {
        let read = Interpolation::parse(text).unwrap();
        assert_eq!(read.variables().collect::<Vec<_>>(), variables, "{text}");
    }
    for bad in ["${", "a${b", "${}", "${a b}", "${a${b}}", "${f(x)}"] {
        assert!(Interpolation::parse(bad).is_err(), "{bad}");
    }
}

#[test]
fn token_has_the_ttl_and_locality_of_its_auth_method() {
    let login = Login {
        meta: BTreeMap::from([("pod".to_owned(), "a/b".to_owned())]),
        ..Login::default()
    };
    let ids = (Uuid::from_u128(1), Uuid::from_u128(2));
    let limited = AclMethod {
        max_ttl_ms: 90_000,
        ..method()
    };
    let token = login.token(&limited, Bindings::default(), ids, 1000);
    assert_eq!(
        token.description,
        r#"token created via login: {"pod":"a/b"}"#
    );
    assert_eq!((token.local, token.expires_ms), (true, Some(91_000)));
    assert_eq!(token.auth_method, METHOD);
    let everywhere = AclMethod {
        token_locality: "global".into(),
        ..method()
    };
    let token = Login::default().token(&everywhere, Bindings::default(), ids, 1000);
    assert_eq!(token.description, "token created via login");
    assert_eq!((token.local, token.expires_ms), (false, None));
    assert_eq!(token.grants, AclGrants::default());
}
