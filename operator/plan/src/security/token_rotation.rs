//! Rotation of the management token, together with the operator's own.
//!
//! A leader recreates the token that it was started with if no token has that secret. So the old token first loses its
//! permissions, then the servers restart with the new token, and only then is the old one deleted.

use agent_types::Secret;
use operator_api::agent::Random;
use serde::{Deserialize, Serialize};

use super::decide::{Action, Evidence, rotation_request};
use super::{ClusterSecrets, OPERATOR_TOKEN, UserSecrets, accessor_in, old_formats};
use operator_api::crd::{ConsulCluster, Stage};

/// Key under which the [`State`] is stored, both in the cluster's Secret and in the Secret that servers mount.
pub(super) const FILE: &str = "tokens.json";

/// Name of the built-in policy of management tokens.
pub const MANAGEMENT_POLICY: &str = "global-management";

/// Annotation that requests a new management token.
const ROTATE_TOKEN: &str = "consulcluster.dev/rotate-token";

/// Number of revoked secrets that are remembered. Each rotation adds two, and each costs a request in a full reconcile.
const REVOKED_MAX: usize = 16;

/// The rotation state of the management tokens.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The tokens that are in effect. After a manual edit of the Secret, its key `token` differs from this management token.
    pub current: Pair,
    /// The tokens that are being created.
    next: Option<Pair>,
    /// Secret IDs of previous tokens, which a snapshot restore may bring back.
    pub revoked: Vec<String>,
    /// The value of `spec.acl.tokenSecretRef` that was last acted on.
    given: Option<String>,
    /// Whether the servers have yet to be told to restart.
    is_restart_due: bool,
    /// Number of rotations. It is part of the servers' pod template.
    pub serial: u32,
}

/// Secret IDs of the management token and the operator's token. Each token has permission to read the other, so they are replaced
/// together.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    management: String,
    /// The operator's token. No application uses it, so limits on an application's token do not affect the operator.
    pub operator: String,
}

/// A token that the leader knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownToken {
    /// Its secret ID.
    pub secret: Secret,
    /// Its accessor ID.
    pub accessor: String,
    /// Whether it has a policy or a role.
    pub has_permissions: bool,
    /// Whether it has the policy `global-management`.
    pub is_management: bool,
    /// Whether the token was replicated from another datacenter, which may still need it.
    pub is_borrowed: bool,
}

/// A change of a token.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenOp {
    /// Create a management token with this secret ID.
    Create(String),
    /// Remove all permissions of the token with this accessor ID.
    Revoke(String),
    /// Describe the management token with this accessor ID as that of another cluster's operator.
    MarkForeign(String),
    /// Describe the management token with this accessor ID as that of this cluster's operator.
    MarkOwn(String),
    /// Delete the token with this accessor ID.
    Delete(String),
}

impl KnownToken {
    /// Parses the response of `/v1/acl/token/self` for the token with this secret ID.
    pub fn read(cluster: &ConsulCluster, secret: &str, response: &str) -> Option<Self> {
        let token: serde_json::Value = serde_json::from_str(response).ok()?;
        let accessor = token["AccessorID"].as_str()?;
        let mut policies = token["Policies"].as_array().into_iter().flatten();
        Some(KnownToken {
            secret: Secret(secret.to_owned()),
            accessor: accessor.to_owned(),
            has_permissions: !token["Policies"][0].is_null() || !token["Roles"][0].is_null(),
            is_management: policies.any(|policy| policy["Name"] == MANAGEMENT_POLICY),
            is_borrowed: cluster.spec.secondary_of().is_some()
                && accessor != accessor_in(&cluster.spec.agent_datacenter(), secret)
                && token["Description"] != description(cluster),
        })
    }
}

impl State {
    /// The state before any rotation.
    pub(super) fn new(management: &str, user_secrets: &UserSecrets, random: &dyn Random) -> State {
        State {
            current: Pair {
                management: management.to_owned(),
                operator: random.uuid().to_string(),
            },
            next: None,
            revoked: Vec::new(),
            given: given(user_secrets).cloned(),
            is_restart_due: false,
            serial: 0,
        }
    }

    /// The secret IDs of the tokens that must exist in the cluster.
    fn needed(&self) -> Vec<&String> {
        match &self.next {
            Some(next) => vec![&next.management, &next.operator],
            None => vec![&self.current.operator],
        }
    }

    /// The revoked tokens that still exist and belong to this datacenter.
    fn left_over<'a>(&self, known: &'a [KnownToken]) -> Vec<&'a KnownToken> {
        let own = known.iter().filter(|token| !token.is_borrowed);
        own.filter(|token| self.revoked.contains(&token.secret.0))
            .collect()
    }

    /// The operations that create missing tokens and then revoke former tokens. They need no restart.
    pub fn repairs(&self, known: &[KnownToken]) -> Vec<TokenOp> {
        let is_missing = |secret: &&String| known.iter().all(|token| token.secret.0 != **secret);
        let missing = self.needed().into_iter().filter(is_missing);
        let creations = missing.cloned().map(TokenOp::Create);
        creations.chain(self.revocations(known)).collect()
    }

    /// The changes that leave all former tokens without permissions.
    pub fn revocations(&self, known: &[KnownToken]) -> Vec<TokenOp> {
        self.left_over(known)
            .into_iter()
            .filter(|token| token.has_permissions)
            .map(|token| TokenOp::Revoke(token.accessor.clone()))
            .collect()
    }

    /// Whether a rotation has created, is creating or has revoked the token with this secret ID.
    pub(super) fn contains(&self, secret: &str) -> bool {
        let current = [&self.current.management, &self.current.operator];
        self.watched()
            .into_iter()
            .chain(current)
            .any(|own| own == secret)
    }

    /// The secret IDs of the tokens to look up for [`Evidence::management_tokens`].
    pub fn watched(&self) -> Vec<&String> {
        self.needed().into_iter().chain(&self.revoked).collect()
    }
}

/// Description of the management tokens that the operator creates.
pub fn description(cluster: &ConsulCluster) -> String {
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let datacenter = cluster.spec.agent_datacenter();
    format!("{OPERATOR_TOKEN} {namespace}/{name} in datacenter {datacenter}")
}

/// The rotation state, if the cluster enforces ACLs and has revoked management tokens. Otherwise None.
pub fn after_rotation(secrets: &ClusterSecrets) -> Option<&State> {
    let state = secrets.tokens.rotation.as_ref()?;
    (secrets.stages.acl == Stage::Full && !state.revoked.is_empty()).then_some(state)
}

fn given(user_secrets: &UserSecrets) -> Option<&String> {
    user_secrets.management.as_ref()?.as_ref().ok()
}

/// Whether a requested rotation will be carried out. An ephemeral server would lose its data in the restart.
pub fn is_pending(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
) -> bool {
    !cluster.spec.ephemeral && is_requested(cluster, secrets, user_secrets)
}

/// Whether a rotation was requested, and has not restarted the servers yet.
pub(super) fn is_requested(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
) -> bool {
    let state = secrets.tokens.rotation.as_ref();
    let is_requested = state.is_some_and(|state| {
        state.next.is_some()
            || state.is_restart_due
            || state.current.management != secrets.tokens.management
            || given(user_secrets).is_some_and(|given| Some(given) != state.given.as_ref())
            || rotation_request(cluster, secrets, ROTATE_TOKEN).is_some()
    });
    is_requested && secrets.stages.acl == Stage::Full
}

/// Whether the token in `spec.acl.tokenSecretRef` differs from the management token.
pub(super) fn is_reference_unused(secrets: &ClusterSecrets, user_secrets: &UserSecrets) -> bool {
    secrets.stages.acl == Stage::Full
        && given(user_secrets).is_some_and(|given| *given != secrets.tokens.management)
}

/// The next action of a token rotation. Requires that all servers run with the current template.
pub(super) fn next(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    evidence: &Evidence,
    random: &dyn Random,
) -> Option<Action> {
    let known = evidence.management_tokens.as_ref()?;
    let find = |secret: &String| known.iter().find(|token| token.secret.0 == *secret);

    let mut updated = secrets.clone();
    let Some(mut state) = updated.tokens.rotation.take() else {
        return Some(old_formats::add_operator_token(
            updated,
            user_secrets,
            random,
        ));
    };
    if let Some(op) = state.repairs(known).into_iter().next() {
        return Some(Action::Token(op));
    }

    let lacks_permissions =
        |next: &mut Pair| find(&next.management).is_some_and(|token| !token.is_management);
    let why = if let Some(refused) = state.next.take_if(lacks_permissions) {
        state.revoked.insert(0, refused.operator);
        updated
            .tokens
            .management
            .clone_from(&state.current.management);
        "the management token is not replaced, because the requested token already exists without the policy global-management"
    } else if let Some(next) = state.next.take() {
        let old = std::mem::replace(&mut state.current, next);
        state.revoked.splice(..0, [old.management, old.operator]);
        state.revoked.truncate(REVOKED_MAX);
        state.is_restart_due = true;
        updated
            .tokens
            .management
            .clone_from(&state.current.management);
        "switching to the new management token"
    } else if std::mem::take(&mut state.is_restart_due) {
        state.serial += 1;
        "the servers restart with the new management token"
    } else if is_pending(cluster, secrets, user_secrets) {
        let request = rotation_request(cluster, secrets, ROTATE_TOKEN);
        let edited = Some(secrets.tokens.management.clone());
        let changed = given(user_secrets)
            .filter(|given| Some(*given) != state.given.as_ref())
            .cloned();
        let generated = request.as_ref().map(|_| random.uuid().to_string());
        state.given = changed.clone().or(state.given);
        let is_new = |secret: &String| {
            *secret != state.current.management && !state.watched().contains(&secret)
        };
        let management = [edited, changed, generated]
            .into_iter()
            .flatten()
            .find(is_new);
        state.next = management.map(|management| Pair {
            management,
            operator: random.uuid().to_string(),
        });
        updated.done.extend(request);
        if state.next.is_some() {
            "a new management token was requested"
        } else {
            updated
                .tokens
                .management
                .clone_from(&state.current.management);
            "the management token is not replaced, because the requested token is in use or was revoked"
        }
    } else {
        let left = *state.left_over(known).first()?;
        return Some(Action::Token(TokenOp::Delete(left.accessor.clone())));
    };

    updated.tokens.rotation = Some(state);
    Some(Action::save(updated, why))
}
