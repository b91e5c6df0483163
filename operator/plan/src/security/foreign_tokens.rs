//! Finds the tokens that another cluster's operator created for itself, and that a restored snapshot has brought here.
//!
//! Such a snapshot lacks this cluster's agent token. The operator creates that token only after the foreign tokens are gone, so a
//! missing agent token shows that the removal is due, also after a crash. While the agent token exists, nothing is removed.

use std::collections::BTreeSet;

use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use super::token_rotation::{MANAGEMENT_POLICY, TokenOp};
use super::{
    AGENT_POLICY, AGENT_TOKEN, ClusterSecrets, DNS_POLICY, DNS_TOKEN, OPERATOR_TOKEN, federation,
    old_formats,
};
use operator_api::crd::ConsulCluster;

/// Description of the management token that a leader creates from its configuration. Consul uses the same text.
const INITIAL_TOKEN: &str = "Initial Management Token";
/// Description of a management token that was identified as foreign, until it is deleted.
pub const FOREIGN_TOKEN: &str = "Management token of another cluster's operator";
/// Start and end of the description of a catalog sync's token. The sync's namespace and name stand between them.
pub const SYNC_TOKEN: (&str, &str) = ("Catalog sync ", ", managed by the operator");

/// The leader's responses from which foreign tokens are identified.
pub struct AclListing {
    /// The response of `/v1/acl/tokens`, or its [relevant](is_relevant) tokens.
    pub tokens: Value,
    /// The response of `/v1/acl/policies`.
    pub policies: Value,
    /// The response of `/v1/acl/replication`.
    pub replication: Value,
}

/// What an operator uses a token for. Foreign tokens are deleted in this order, so that the rest is still identified after a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// The agents' token.
    Agent,
    /// The token for DNS.
    Dns,
    /// The token of a catalog sync.
    Sync,
    /// The token with which a secondary datacenter replicates.
    Replication,
    /// An operator's own token, or a management token from a rotation.
    Operator,
    /// A token with the description [`FOREIGN_TOKEN`].
    Marked,
    /// A management token from the servers' configuration, which an operator or a person may have written.
    Initial,
}

/// A token that has the description and the policy of an operator's token.
#[derive(Clone)]
pub(super) struct Candidate<'a> {
    pub accessor: &'a str,
    secret: &'a str,
    description: &'a str,
    pub purpose: Purpose,
    /// The datacenter that the token was created for. The primary's tokens may name none.
    datacenter: Option<&'a str>,
    /// Creation time, and the index that orders tokens of the same time.
    created: (Timestamp, Option<u64>),
}

/// The changes that remove the foreign tokens. They must be made in this order, and stop at the first failure.
pub fn removals(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    listing: &AclListing,
) -> Vec<TokenOp> {
    let own = &secrets.tokens;
    if items(&listing.tokens).any(|token| token["SecretID"] == own.agent) {
        return Vec::new();
    }

    let (tokens, of_primary) = candidates(cluster, secrets, listing);
    // A catalog sync of this cluster can create its token as soon as the management token is back.
    let management = tokens.iter().find(|token| token.secret == own.management);
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let own_syncs = format!("{}{namespace}/", SYNC_TOKEN.0);
    let is_foreign = |token: &Candidate<'_>| {
        let is_own_sync = token.description.starts_with(&own_syncs)
            && management.is_none_or(|management| management.created < token.created);
        !is_own_sync && !own.contains(token.secret)
    };

    // Mark the management tokens first, because the tokens that identify them are about to be deleted.
    let identified = old_formats::management_tokens(&of_primary, is_foreign);
    let mut changes = Vec::new();
    let mut deletions = Vec::new();
    for token in tokens.iter().filter(|token| is_foreign(token)) {
        let mut purpose = token.purpose;
        if purpose != Purpose::Marked && identified.contains(token.accessor) {
            changes.push(TokenOp::MarkForeign(token.accessor.to_owned()));
            purpose = Purpose::Marked;
        }
        if purpose != Purpose::Initial {
            deletions.push((purpose, token.accessor.to_owned()));
        }
    }
    deletions.sort_unstable();
    changes.extend(
        deletions
            .into_iter()
            .map(|(_, accessor)| TokenOp::Delete(accessor)),
    );

    // Describe this cluster's management token as the operator's, so that later restores need not infer that.
    let unmarked = management.filter(|token| token.purpose == Purpose::Initial);
    changes.extend(unmarked.map(|token| TokenOp::MarkOwn(token.accessor.to_owned())));
    changes
}

/// Whether a listed token has a bearing on the [`removals`].
pub fn is_relevant(token: &Value, secrets: &ClusterSecrets, policies: &Value) -> bool {
    token["SecretID"] == secrets.tokens.agent || Candidate::read(token, policies).is_some()
}

/// Whether these [`removals`] include a foreign token.
pub fn are_left(removals: &[TokenOp]) -> bool {
    removals.iter().any(|op| matches!(op, TokenOp::Delete(_)))
}

/// The namespace and the datacenter of the ConsulCluster that a token's description names, if an operator wrote it.
pub fn operator_of(description: &str) -> Option<(&str, &str)> {
    let rest = description
        .strip_prefix(OPERATOR_TOKEN)?
        .strip_prefix(' ')?;
    let (cluster, datacenter) = rest.split_once(" in datacenter ")?;
    Some((cluster.split_once('/')?.0, datacenter))
}

/// The tokens that this datacenter may remove, and those among them that are a primary's. Both lists are sorted by age.
fn candidates<'a>(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    listing: &'a AclListing,
) -> (Vec<Candidate<'a>>, Vec<Candidate<'a>>) {
    let mut tokens: Vec<_> = items(&listing.tokens)
        .filter_map(|token| Candidate::read(token, &listing.policies))
        .collect();
    tokens.sort_by_key(|token| token.created);

    // The operators of other datacenters are alive, and keep their tokens. Ask the leader whether this is a secondary, because
    // datacenters can also be federated through the agents' configuration.
    let primary = text(&listing.replication, "SourceDatacenter");
    if cluster.spec.secondary_of().is_some() || !primary.is_empty() {
        let own = cluster.spec.agent_datacenter();
        tokens.retain(|token| {
            token.datacenter == Some(&own) && token.purpose != Purpose::Replication
        });
        return (tokens, Vec::new());
    }

    let secondaries: BTreeSet<_> = tokens
        .iter()
        .filter(|token| token.purpose == Purpose::Replication)
        .map(|token| token.datacenter)
        .collect();
    let mut of_primary = tokens.clone();
    of_primary.retain(|token| !secondaries.contains(&token.datacenter));
    if federation::is_active(cluster, Some(secrets)) {
        tokens.clone_from(&of_primary);
    }
    (tokens, of_primary)
}

impl Purpose {
    pub(super) fn is_management(self) -> bool {
        matches!(self, Self::Operator | Self::Marked | Self::Initial)
    }
}

impl<'a> Candidate<'a> {
    /// Reads a listed token. None if no operator can have created it.
    fn read(token: &'a Value, policies: &'a Value) -> Option<Self> {
        let description = text(token, "Description");
        let policy = match items(&token["Policies"]).collect::<Vec<_>>()[..] {
            [] => None,
            [policy] => Some(text(policy, "Name")),
            _ => return None,
        };
        let (purpose, datacenter) = purpose(description, policy, policies)?;
        Some(Candidate {
            accessor: token["AccessorID"].as_str()?,
            secret: token["SecretID"].as_str()?,
            description,
            purpose,
            datacenter,
            created: (
                text(token, "CreateTime").parse().ok()?,
                token["CreateIndex"].as_u64(),
            ),
        })
    }
}

/// The purpose and the datacenter of a token with this description and policy.
fn purpose<'a>(
    description: &'a str,
    policy: Option<&'a str>,
    policies: &'a Value,
) -> Option<(Purpose, Option<&'a str>)> {
    if let Some((_, datacenter)) = operator_of(description) {
        // A rotation removes the policy some time before it deletes the token.
        let is_management = policy.is_none_or(|policy| policy == MANAGEMENT_POLICY);
        return is_management.then_some((Purpose::Operator, Some(datacenter)));
    }

    let policy = policy?;
    if let Some(datacenter) = federation::datacenter_of_policy(policy) {
        return Some((Purpose::Replication, Some(datacenter)));
    }
    if description.starts_with(SYNC_TOKEN.0) && description.ends_with(SYNC_TOKEN.1) {
        let policy = items(policies)
            .find(|listed| listed["Name"] == policy && listed["Description"] == description)?;
        return Some((Purpose::Sync, policy["Datacenters"][0].as_str()));
    }

    let (start, datacenter) = match description.split_once(" in datacenter ") {
        Some((start, datacenter)) => (start, Some(datacenter)),
        None => (description, None),
    };
    let purpose = match (start, policy) {
        (AGENT_TOKEN, AGENT_POLICY) => Purpose::Agent,
        (DNS_TOKEN, DNS_POLICY) => Purpose::Dns,
        (FOREIGN_TOKEN, MANAGEMENT_POLICY) => Purpose::Marked,
        (INITIAL_TOKEN, MANAGEMENT_POLICY) => Purpose::Initial,
        _ => return None,
    };
    Some((purpose, datacenter))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}
