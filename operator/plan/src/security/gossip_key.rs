//! Rotation of the gossip key: install the new key everywhere, then use it, then remove the old
//! one.

use std::collections::BTreeMap;

use agent_types::GossipKey;
use operator_api::agent::Random;
use operator_api::agent::api::keyring::Keyring;

use super::decide::rotation_request;
use super::{Action, ClusterSecrets, RebuildState, UserSecrets};
use operator_api::crd::{ConsulCluster, Stage};

/// Annotation that requests a new gossip key. Each value is applied once.
pub(super) const ROTATE_KEY: &str = "consulcluster.dev/rotate-gossip-key";

const DAY: i64 = 86_400;

/// Operation on the keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyOp {
    /// Add the key.
    Install,
    /// Encrypt with the key.
    Use,
    /// Remove the key.
    Remove,
}

/// Whether the keyring has to be read: a rotation is in progress, or may have been when the Secret was lost.
pub fn rotation_in_progress(secrets: &ClusterSecrets) -> bool {
    secrets.gossip_next.is_some()
        || secrets.gossip_old.is_some()
        || secrets.rebuild == RebuildState::InProgress
}

/// Whether a rotation is requested, due or in progress.
pub fn is_key_pending(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    now: i64,
) -> bool {
    secrets.gossip_next.is_some()
        || secrets.gossip_old.is_some()
        || reason_to_rotate(cluster, secrets, user_secrets, now).is_some()
}

fn reason_to_rotate(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    now: i64,
) -> Option<&'static str> {
    if secrets.stages.gossip == Stage::Disabled || cluster.spec.secondary_of().is_some() {
        return None;
    }
    let request = rotation_request(cluster, secrets, ROTATE_KEY);
    let days = cluster.spec.gossip.as_ref().and_then(|g| g.rotate_days);
    let old = days.is_some_and(|days| now - secrets.gossip_key_created > i64::from(days) * DAY);
    match &user_secrets.gossip_key {
        Some(Ok(key)) if *key != secrets.gossip_key => {
            Some("the gossip key in the user's Secret changed")
        }
        None if request.is_some() => Some("a new gossip key was requested"),
        None if old => Some("the gossip key reached spec.gossip.rotateDays"),
        _ => None,
    }
}

/// Starts a rotation that was requested, or that is due.
pub(super) fn start_rotation(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    now: i64,
    random: &dyn Random,
) -> Option<Action> {
    let why = reason_to_rotate(cluster, secrets, user_secrets, now)?;
    let key = user_secrets.gossip_key.clone().and_then(Result::ok);
    let mut updated = secrets.clone();
    updated.gossip_next = key.or_else(|| Some(GossipKey::random(|| random.next_u64()).to_string()));
    updated
        .done
        .extend(rotation_request(cluster, secrets, ROTATE_KEY));
    Some(Action::save(updated, why))
}

/// Next action of a rotation.
pub(super) fn next(secrets: &ClusterSecrets, pools: &[Keyring], now: i64) -> Option<Action> {
    let all = |count: fn(&Keyring) -> &BTreeMap<String, u64>, key: &str| {
        pools
            .iter()
            .all(|pool| count(pool).get(key).copied().unwrap_or(0) >= pool.num_nodes)
    };

    let mut updated = secrets.clone();
    if let Some(next) = updated.gossip_next.take() {
        if !all(|pool| &pool.keys, &next) {
            return Some(Action::Keyring(KeyOp::Install, next));
        }
        // From now on agents start with the new key, because all others know it.
        updated.gossip_key = next;
        updated.gossip_old = Some(secrets.gossip_key.clone());
        updated.gossip_key_created = now;
        return Some(Action::save(updated, "all agents have the new gossip key"));
    }

    let Some(old) = &secrets.gossip_old else {
        return left_over(secrets, pools);
    };
    let key = &secrets.gossip_key;
    if !all(|pool| &pool.keys, key) {
        return Some(Action::Keyring(KeyOp::Install, key.clone()));
    }
    if !all(|pool| &pool.primary_keys, key) {
        return Some(Action::Keyring(KeyOp::Use, key.clone()));
    }
    if pools.iter().any(|pool| pool.keys.contains_key(old)) {
        return Some(Action::Keyring(KeyOp::Remove, old.clone()));
    }
    updated.gossip_old = None;
    Some(Action::save(updated, "the gossip key rotation is complete"))
}

/// Schedules the removal of a key that is in the keyring but not in a rebuilt Secret. Such a key is left over from a rotation,
/// and agents start with the key in the Secret.
fn left_over(secrets: &ClusterSecrets, pools: &[Keyring]) -> Option<Action> {
    let mut known = pools.iter().flat_map(|pool| pool.keys.keys());
    let other = known.find(|key| **key != secrets.gossip_key)?;
    let mut updated = secrets.clone();
    updated.gossip_old = Some(other.clone());
    let why = "agents have a gossip key that is left over from a rotation";
    Some(Action::save(updated, why))
}
