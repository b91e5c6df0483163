//! Takes over the objects of an earlier resource with the same name, as after a restore into another namespace.
//!
//! A resource addresses only a cluster in its own namespace. The mark of another namespace therefore comes from a snapshot, or from
//! a live resource of another datacenter. The token of each datacenter's operator names that datacenter's namespace, so the two
//! cases can be told apart without access to the other Kubernetes cluster.

use std::time::Duration;

use agent_types::duration;
use serde_json::{Value, json};

use super::differences::differences;
use super::mark::{self, Mark};
use super::token::time_of;
use super::{Declared, ObjectKind};
use operator_api::crd::{ConsulCluster, Stage};
use operator_plan::agent_config::{configurations, field};
use operator_plan::security::{self, foreign_tokens::operator_of};

/// Maximum difference between a token's lifetime and its TTL. An agent reads its clock twice while it creates a token.
const LIFETIME_ERROR_MAX: Duration = Duration::from_secs(2);

/// Whether a token belongs to a resource or to an operator. Other tokens have no bearing on a takeover.
pub fn has_owner(token: &Value) -> bool {
    Mark::of(ObjectKind::Token, token).is_some() || operator(token).is_some()
}

impl Declared {
    /// Whether the plan needs the list of tokens, given the object that was read.
    pub fn needs_tokens(&self, cluster: &ConsulCluster, found: Option<&Value>) -> bool {
        match found {
            // Without an ID in the status, the token that was read may turn out to be another resource's.
            _ if self.kind == ObjectKind::Token && self.status.consul_id.is_none() => true,
            Some(found) => has_acls(cluster) && other_namespace(self, found).is_some(),
            None => self.kind == ObjectKind::Token,
        }
    }
}

/// Whether a resource with the same name wrote the object, in another namespace that no other datacenter runs in.
pub(super) fn is_inherited(
    declared: &Declared,
    cluster: &ConsulCluster,
    found: &Value,
    tokens: &[Value],
) -> bool {
    let Some(namespace) = other_namespace(declared, found) else {
        return false;
    };
    // Each datacenter has its own auth methods.
    declared.kind == ObjectKind::AuthMethod || !may_be_live(namespace, cluster, tokens)
}

/// Gives a token resource that lacks its token the token of an earlier resource with the same name, and returns that token.
pub(super) fn inherit_token<'a>(
    declared: &mut Declared,
    cluster: &ConsulCluster,
    tokens: &'a [Value],
) -> Option<&'a Value> {
    if declared.kind != ObjectKind::Token {
        return None;
    }

    let mut candidates: Vec<_> = tokens
        .iter()
        .filter_map(|token| Some((Mark::of(ObjectKind::Token, token)?, token)))
        .filter(|(mark, token)| is_token_of_predecessor(declared, *mark, token))
        .filter(|(mark, _)| !may_be_live(mark.namespace, cluster, tokens))
        .collect();
    candidates.sort_by_key(|(mark, token)| (mark.names(declared), time_of(token, "CreateTime")));
    let (last, _) = *candidates.last()?;
    candidates.retain(|(mark, _)| *mark == last);

    let mut oldest_first = candidates.into_iter().map(|(_, token)| token);
    let (token, previous) = if declared.content.expiration_ttl.is_some() {
        (oldest_first.next_back()?, oldest_first.next_back())
    } else {
        // A token that a person has cloned has the same description, and is newer than its original.
        (oldest_first.next()?, None)
    };

    let id = |token: &Value| token["AccessorID"].as_str().map(str::to_owned);
    let status = &mut declared.status;
    status.consul_id = id(token);
    status.previous_id = previous.and_then(id).or(status.previous_id.take());
    status.applied_generation = Some(0);
    Some(token)
}

/// Whether an earlier resource with the same name has created the token, and this resource may have it.
fn is_token_of_predecessor(declared: &Declared, mark: Mark<'_>, token: &Value) -> bool {
    let is_replaced = declared.id_of(token) == declared.status.previous_id.as_deref();
    if mark.resource != declared.resource || is_replaced || !has_wanted_lifetime(declared, token) {
        return false;
    }

    if mark.names(declared) {
        // A token that is newer than the resource is no predecessor's. It is a clone, or one that the resource has replaced.
        let created = time_of(token, "CreateTime").zip(declared.created);
        return created.is_some_and(|(token, resource)| token.as_second() <= resource.as_second());
    }

    // Another namespace may have been another team's, so a name alone does not reveal a secret: the permissions must match too.
    let owner = format!("{}/{}", mark.namespace, mark.resource);
    let mut wanted = declared.content.body.clone();
    wanted["Description"] = json!(mark::description(
        declared.kind,
        &declared.content.description,
        &owner
    ));
    differences(declared.kind, &wanted, token).is_empty()
}

/// Whether the token was created with the spec's TTL, which cannot be changed later.
fn has_wanted_lifetime(declared: &Declared, token: &Value) -> bool {
    let times = time_of(token, "ExpirationTime").zip(time_of(token, "CreateTime"));
    let lifetime = times.map(|(ends, created)| ends.duration_since(created).unsigned_abs());
    match (&declared.content.expiration_ttl, lifetime) {
        (None, None) => true,
        (Some(ttl), Some(lifetime)) => {
            duration::parse(ttl).is_ok_and(|ttl| ttl.abs_diff(lifetime) <= LIFETIME_ERROR_MAX)
        }
        _ => false,
    }
}

/// The namespace in the object's mark, if the mark names a resource with the same name in another namespace.
fn other_namespace<'a>(declared: &Declared, found: &'a Value) -> Option<&'a str> {
    let mark = Mark::of(declared.kind, found)?;
    (mark.resource == declared.resource && !mark.names(declared)).then_some(mark.namespace)
}

/// Whether another datacenter may run in a namespace with this name.
fn may_be_live(namespace: &str, cluster: &ConsulCluster, tokens: &[Value]) -> bool {
    if !has_acls(cluster) {
        // Without tokens, the namespaces of other datacenters are unknown.
        let is_federated = |config: &Value| field(config, "primary_datacenter").is_some();
        return configurations(&cluster.spec).iter().any(is_federated);
    }
    let own = cluster.spec.agent_datacenter();
    let mut operators = tokens.iter().filter_map(operator);
    operators.any(|(runs_in, datacenter)| runs_in == namespace && datacenter != own)
}

/// The namespace and the datacenter of the operator that the token belongs to.
fn operator(token: &Value) -> Option<(&str, &str)> {
    operator_of(token["Description"].as_str()?)
}

fn has_acls(cluster: &ConsulCluster) -> bool {
    security::stages(cluster).acl == Stage::Full
}
