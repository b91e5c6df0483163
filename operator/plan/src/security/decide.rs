//! Decides on the next security action of a steady cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use operator_api::agent::Random;

use super::ca_bundle::{self, Published};
use super::federation::{self, Record, Records};
use super::gossip_key::{self, KeyOp, ROTATE_KEY};
use super::token_rotation::{self, KnownToken, TokenOp};
use super::{
    ClusterSecrets, Issuer, RebuildState, Stages, UserSecrets, certificate_rotation,
    external_agents, next, wanted,
};
use operator_api::agent::api::keyring::Keyring;
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names;

/// Observed security state of the agents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// Digest of the certificates that each agent uses, by node name, and whether it is a server.
    pub files: BTreeMap<String, (bool, String)>,
    /// Agents whose certificates are unknown, because they do not respond or are being replaced.
    pub unknown: Vec<String>,
    /// Pods of the DaemonSet whose certificate has expired. The planner restarts all other such agents.
    pub expired: Vec<String>,
    /// Members that are alive in gossip and not pods of this cluster. The operator cannot configure
    /// them.
    pub outside: BTreeSet<String>,
    /// Whether the tokens for agents and DNS exist. Only observed if ACLs are enabled.
    pub tokens_known: bool,
    /// The present and former management tokens that exist. None if that is unknown.
    pub management_tokens: Option<Vec<KnownToken>>,
    /// The gossip keyring. None if it was not needed or could not be read.
    pub keyring: Option<Vec<Keyring>>,
    /// The records of all datacenters. None without a federation, or if they could not be read.
    pub records: Option<Records>,
    /// The CA ConfigMaps. None if they were not needed or could not be read.
    pub ca_bundles: Option<Vec<Published>>,
    /// Current time, in seconds since 1970.
    pub now: i64,
}

/// The next security action.
#[derive(Clone, PartialEq, Eq)]
pub enum Action {
    /// Nothing to do.
    Nothing,
    /// Wait for a condition.
    Wait(String),
    /// Create the ACL tokens for agents and DNS.
    CreateTokens,
    /// Change a management token.
    Token(TokenOp),
    /// Change the gossip keyring.
    Keyring(KeyOp, String),
    /// Publish this datacenter's record to the operators of the others.
    Publish(Record),
    /// Tell these agents to reload their files.
    Reload(Vec<String>),
    /// Delete these pods of the DaemonSet, which cannot be told to reload.
    Restart(Vec<String>),
    /// Save the changed secrets, with the reason. The agents' files and arguments follow from them.
    Save(Box<ClusterSecrets>, String),
}

impl Action {
    pub(super) fn save(secrets: ClusterSecrets, why: &str) -> Self {
        Action::Save(Box::new(secrets), why.to_owned())
    }
}

/// Describes the action without any secret value.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Nothing => f.write_str("everything matches the spec"),
            Action::Wait(what) => write!(f, "waiting for {what}"),
            Action::CreateTokens => f.write_str("creating the ACL tokens for agents and DNS"),
            Action::Token(op) => f.write_str(match op {
                TokenOp::Create(_) => "creating a management token",
                TokenOp::Revoke(_) => "revoking a former management token",
                TokenOp::MarkForeign(_) | TokenOp::MarkOwn(_) => "describing a management token",
                TokenOp::Delete(_) => "deleting a former management token",
            }),
            Action::Publish(_) => {
                f.write_str("publishing the CAs of this datacenter to the others")
            }
            Action::Keyring(op, _) => f.write_str(match op {
                KeyOp::Install => "installing the new gossip key on all agents",
                KeyOp::Use => "switching all agents to the new gossip key",
                KeyOp::Remove => "removing the old gossip key from all agents",
            }),
            Action::Reload(agents) => write!(
                f,
                "waiting for {} to load new certificates; files reach the pods within a minute or two",
                agents.join(", ")
            ),
            Action::Restart(pods) => write!(
                f,
                "restarting {}, whose certificate has expired",
                pods.join(", ")
            ),
            Action::Save(_, why) => f.write_str(why),
        }
    }
}

/// Decides on the next action. Only called for a steady cluster, because no security change is
/// urgent enough to make while something is broken.
pub fn decide(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    evidence: &Evidence,
    random: &dyn Random,
    issuer: &dyn Issuer,
) -> Action {
    let stages = secrets.stages;
    if stages.acl > Stage::Disabled && !evidence.tokens_known {
        return Action::CreateTokens;
    }
    if let Some(next) = federation::follow(cluster, secrets, user_secrets, evidence) {
        return next;
    }

    // In a federation, a waiting key rotation must not block the certificates: another datacenter may be down for longer than
    // they are valid.
    let key_wait = match continue_key_rotation(cluster, secrets, evidence) {
        Some(wait @ Action::Wait(_)) if federation::is_active(cluster, Some(secrets)) => Some(wait),
        Some(next) => return next,
        None => None,
    };

    if stages.tls > Stage::Disabled
        && let Some(next) = certificate_rotation::reload_outdated(secrets, evidence)
    {
        return next;
    }
    if let Some(next) = &secrets.next {
        let wait = federation::wait_for_trust(cluster, secrets, next, evidence.records.as_ref())
            .or_else(|| ca_bundle::wait_for_applications(cluster, secrets, next, evidence));
        return match wait {
            Some(wait) => federation::publish(cluster, secrets, evidence).unwrap_or(wait),
            None => certificate_rotation::continue_rotation(secrets, next),
        };
    }

    if refused_stage_change(cluster, stages).is_none()
        && let Some(stages) = next(&cluster.spec, stages)
    {
        return advance_stages(cluster, secrets, stages, evidence);
    }
    certificate_rotation::start(cluster, secrets, user_secrets, evidence.now, issuer)
        .or_else(|| federation::publish(cluster, secrets, evidence))
        .or_else(|| token_rotation::next(cluster, secrets, user_secrets, evidence, random))
        .or(key_wait)
        .or_else(|| {
            gossip_key::start_rotation(cluster, secrets, user_secrets, evidence.now, random)
        })
        .or_else(|| finish_rebuild(secrets))
        .unwrap_or(Action::Nothing)
}

/// The next action of a gossip key rotation. The primary datacenter rotates the key for all datacenters.
fn continue_key_rotation(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    evidence: &Evidence,
) -> Option<Action> {
    let rotates =
        gossip_key::rotation_in_progress(secrets) && secrets.stages.gossip > Stage::Disabled;
    if !rotates || cluster.spec.secondary_of().is_some() {
        return None;
    }
    let Some(pools) = &evidence.keyring else {
        let what = match cluster.spec.federation {
            Some(_) => "the agents of all datacenters to return their gossip keyring",
            None => "a server to return the gossip keyring",
        };
        return Some(Action::Wait(what.to_owned()));
    };
    match gossip_key::next(secrets, pools, evidence.now)? {
        save @ Action::Save(..) => {
            federation::wait_for_key(cluster, secrets, evidence.records.as_ref()).or(Some(save))
        }
        change @ Action::Keyring(KeyOp::Use | KeyOp::Remove, _) => {
            federation::wait_for_presence(cluster, secrets, evidence.records.as_ref())
                .or(Some(change))
        }
        other => Some(other),
    }
}

/// Decides on the next action for a cluster that is not steady, while [`certificate_rotation::is_renewing`]. Renewal cannot wait,
/// because the cluster may stay unsteady until its certificates expire.
pub fn decide_renewal(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    evidence: &Evidence,
    issuer: &dyn Issuer,
) -> Action {
    certificate_rotation::reload_outdated(secrets, evidence)
        .unwrap_or_else(|| decide_at_rest(cluster, secrets, user_secrets, evidence.now, issuer))
}

/// Decides on the next action while no agent runs, because the cluster is hibernated. Certificates
/// are replaced in time, because agents cannot start with expired ones. Everything else waits for
/// the agents.
pub fn decide_at_rest(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    now: i64,
    issuer: &dyn Issuer,
) -> Action {
    match &secrets.next {
        Some(next) if federation::wait_for_trust(cluster, secrets, next, None).is_some() => {
            Action::Nothing
        }
        Some(next) => certificate_rotation::continue_rotation(secrets, next),
        None => certificate_rotation::start(cluster, secrets, user_secrets, now, issuer)
            .unwrap_or(Action::Nothing),
    }
}

/// The message about a Secret, an annotation or a field of the spec that cannot be applied.
pub fn unapplied(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
) -> Option<String> {
    let gossip = cluster.spec.gossip.as_ref();
    if let Some(problem) = user_secrets.problem() {
        Some(problem.to_string())
    } else if let Some(primary) = cluster.spec.secondary_of()
        && rotation_request(cluster, secrets, ROTATE_KEY).is_some()
    {
        Some(format!(
            "all datacenters use the gossip key of {primary}: remove the annotation {ROTATE_KEY} here, and set it in the primary datacenter"
        ))
    } else if gossip.is_some_and(|gossip| !gossip.enabled)
        && secrets.stages.gossip > Stage::Disabled
    {
        Some("spec.gossip.enabled: gossip encryption cannot be disabled, because the servers' data contains the key".to_owned())
    } else if let Some(refusal) = refused_stage_change(cluster, secrets.stages) {
        Some(refusal)
    } else if cluster.spec.ephemeral && token_rotation::is_requested(cluster, secrets, user_secrets)
    {
        Some(refused_for_ephemeral(cluster))
    } else if token_rotation::is_reference_unused(secrets, user_secrets)
        && !token_rotation::is_pending(cluster, secrets, user_secrets)
    {
        Some("spec.acl.tokenSecretRef refers to a token that is not the cluster's management token: store a new UUID in that Secret to rotate the management token, or remove the field".to_owned())
    } else {
        None
    }
}

/// Why the security features cannot change from `stages` to those in the spec. None if they can, or need no change.
pub fn refused_stage_change(cluster: &ConsulCluster, stages: Stages) -> Option<String> {
    let is_refused = cluster.spec.ephemeral && next(&cluster.spec, stages).is_some();
    is_refused.then(|| refused_for_ephemeral(cluster))
}

/// The message about a security change that would restart an ephemeral server. A new cluster would reuse the retained Secret.
fn refused_for_ephemeral(cluster: &ConsulCluster) -> String {
    let secret = names::cluster_secrets(cluster.metadata.name.as_deref().unwrap_or_default());
    format!(
        "an ephemeral server cannot rotate its management token, or turn gossip encryption, TLS or ACLs on or off, \
         because a new pod would have none of the data: revert the change, or delete the ConsulCluster and Secret {secret}, \
         and create the cluster again"
    )
}

/// Marks the rebuild of a lost Secret as complete.
fn finish_rebuild(secrets: &ClusterSecrets) -> Option<Action> {
    let mut updated = secrets.clone();
    updated.rebuild = RebuildState::Complete;
    let why = "the lost Secret is fully rebuilt";
    (secrets.rebuild == RebuildState::InProgress).then(|| Action::save(updated, why))
}

/// Starts the next rollout stages, unless that would disconnect an agent.
fn advance_stages(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    stages: Stages,
    evidence: &Evidence,
) -> Action {
    if let Some(name) = evidence.unknown.first() {
        return Action::Wait(format!("{name}, which does not respond"));
    }
    if let Some(what) = external_agents::at_risk(cluster, secrets.stages, stages, evidence) {
        return Action::Wait(what);
    }
    let mut updated = secrets.clone();
    updated.stages = stages;
    let word = |wanted: bool| if wanted { "on" } else { "off" };
    let [gossip, tls, acl] = wanted(&cluster.spec, secrets.stages).map(word);
    let why = format!("the spec has gossip encryption {gossip}, TLS {tls}, ACLs {acl}");
    Action::save(updated, &why)
}

/// A rotation request that has not been applied yet.
pub(super) fn rotation_request(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    annotation: &str,
) -> Option<(String, String)> {
    let value = cluster.metadata.annotations.as_ref()?.get(annotation)?;
    let name = annotation.rsplit('/').next().unwrap_or_default();
    (secrets.done.get(name) != Some(value)).then(|| (name.to_owned(), value.clone()))
}
