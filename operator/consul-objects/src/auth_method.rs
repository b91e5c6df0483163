//! The auth method of a `ConsulAuthMethod`, and its binding rules.
//!
//! The method has the type `jwt`, and verifies tokens with Kubernetes' public keys. The type `kubernetes` is not used, because it
//! stores an API server credential in Consul, where the author of the resource could read it.

use std::collections::BTreeSet;

use agent_types::duration;
use serde_json::{Value, json};

use super::{Content, Declared, Issuer, ObjectKind, Request, Verdict};
use operator_api::agent::api::acl;
use operator_api::crd::{BindingRule, ConsulAuthMethodSpec};

/// The field under which the operator attaches the binding rules to an auth method. Consul stores them separately.
pub const BINDING_RULES: &str = "BindingRules";
/// The key of the method's `Config` that changes when Kubernetes rotates its keys.
pub const SIGNING_KEYS: &str = "JWTValidationPubKeys";

/// The desired auth method, without its issuer, which is added later.
pub(super) fn content(
    spec: ConsulAuthMethodSpec,
    namespace: &str,
    resource: &str,
    description: &str,
) -> Content {
    let name = spec.name.unwrap_or_else(|| resource.to_owned());
    let rules: Vec<_> = spec
        .binding_rules
        .iter()
        .map(|rule| binding_rule(rule, &name))
        .collect();
    Content {
        body: json!({
            "Name": name,
            "Type": "jwt",
            "Description": description,
            "MaxTokenTTL": duration::parse(&spec.max_token_ttl).ok().map_or(spec.max_token_ttl, duration::print),
            "TokenLocality": "local",
            "Config": {
                // The audience is specific to this cluster, so neither Kubernetes nor another Consul cluster accepts these
                // tokens.
                "BoundAudiences": [format!("{}.{namespace}.svc", spec.cluster)],
                "ClaimMappings": {
                    "/kubernetes.io/namespace": "namespace",
                    "/kubernetes.io/serviceaccount/name": "serviceaccount",
                },
            },
            BINDING_RULES: rules,
        }),
        cluster: spec.cluster,
        key: name.clone(),
        name,
        adopt: spec.adopt,
        deletion_policy: spec.deletion_policy,
        ..Content::default()
    }
}

fn binding_rule(rule: &BindingRule, method: &str) -> Value {
    let mut terms = vec![format!("value.namespace == {:?}", rule.namespace)];
    terms.extend(
        rule.service_account
            .iter()
            .map(|name| format!("value.serviceaccount == {name:?}")),
    );
    json!({
        "AuthMethod": method,
        "Selector": terms.join(" and "),
        "BindType": rule.bind_type,
        "BindName": rule.bind_name.as_deref().unwrap_or("${value.serviceaccount}"),
    })
}

fn rules(method: &Value) -> impl Iterator<Item = &Value> {
    method[BINDING_RULES].as_array().into_iter().flatten()
}

/// Identifies a binding rule by its selector, bind type and bind name.
fn grant(rule: &Value) -> [Option<&str>; 3] {
    ["Selector", "BindType", "BindName"].map(|field| rule[field].as_str())
}

fn grants(method: &Value) -> BTreeSet<[Option<&str>; 3]> {
    rules(method).map(grant).collect()
}

/// Names of the fields that differ, and of the keys in `Config`.
pub(super) fn differences(wanted: &Value, found: &Value) -> Vec<String> {
    let fields = ["Type", "Description", "MaxTokenTTL", "TokenLocality"];
    let mut names: BTreeSet<_> = fields
        .into_iter()
        .filter(|field| wanted[field] != found[field])
        .collect();
    if grants(wanted) != grants(found) {
        names.insert(BINDING_RULES);
    }

    let wanted = &wanted["Config"];
    let found = &found["Config"];
    let keys = [wanted, found]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(|config| config.keys());
    names.extend(
        keys.map(String::as_str)
            .filter(|key| wanted[key] != found[key]),
    );
    names.into_iter().map(str::to_owned).collect()
}

impl Declared {
    /// Lets an auth method accept the tokens of this issuer.
    pub fn trust(&mut self, issuer: &Issuer) {
        let config = &mut self.content.body["Config"];
        config["BoundIssuer"] = json!(issuer.name);
        config[SIGNING_KEYS] = json!(issuer.keys);
    }

    /// The request that lists the binding rules. None for other kinds.
    pub fn list_rules_request(&self) -> Option<Request<Value>> {
        if self.kind != ObjectKind::AuthMethod {
            return None;
        }
        Some(acl::list(acl::Kind::BindingRule).param("authmethod", &self.content.name))
    }

    /// For each policy and role that the binding rules refer to, returns the request that reads it and the verdict to report if
    /// it is missing.
    pub fn rule_targets(&self) -> Vec<(Request<Value>, Verdict)> {
        let target = |rule: &Value| {
            let bind_type = rule["BindType"].as_str()?;
            let kind = match bind_type {
                "policy" => acl::Kind::Policy,
                "role" => acl::Kind::Role,
                _ => return None,
            };
            let name = rule["BindName"].as_str()?;
            let message =
                format!("Consul has no {bind_type} {name:?}: create it, or correct bindName");
            Some((
                acl::read_by_name(kind, name),
                Verdict::blocked("BindNameNotFound", message),
            ))
        };

        // Several rules may name the same object, which is read only once.
        let mut targets: Vec<_> = rules(&self.content.body).filter_map(target).collect();
        targets.sort_by(|(left, _), (right, _)| left.path.cmp(&right.path));
        targets.dedup_by(|(left, _), (right, _)| left == right);
        targets
    }

    /// The requests that give a method the binding rules of the spec. Deletions come first, so that a revoked rule is removed
    /// even if a new one is refused.
    pub fn rule_requests(&self, found: Option<&Value>) -> Vec<Request> {
        let wanted = &self.content.body;
        let found = found.unwrap_or(&Value::Null);
        let kept = grants(wanted);
        let deletions = rules(found)
            .filter(|rule| !kept.contains(&grant(rule)))
            // Consul refuses an empty ID, so a rule without an ID is reported and not skipped.
            .map(|rule| rule["ID"].as_str().unwrap_or_default())
            .map(|id| acl::delete(acl::Kind::BindingRule, id).returning());

        let mut present = grants(found);
        let creations = rules(wanted)
            .filter(|rule| present.insert(grant(rule)))
            .map(|rule| acl::create(acl::Kind::BindingRule, rule).returning());
        deletions.chain(creations).collect()
    }
}
