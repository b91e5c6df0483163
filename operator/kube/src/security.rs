//! Reconciles the security of a cluster: saves its Secret, observes the agents, and carries out
//! the action that [`operator_plan::security`] decides on.

mod apply;
mod issuer;
mod observe;
mod secrets;

use std::sync::Arc;
use std::time::Duration;

use agent_io::OsRandom;
use k8s_openapi::api::core::v1::{Pod, Secret};

use super::agents::AgentCredentials;
use super::{Error, Kube, names, pod_status};
pub use issuer::OsIssuer;
pub use observe::are_former_tokens_revoked;
use operator_api::crd::{ConsulCluster, ConsulClusterStatus, Stage, condition};
use operator_plan::observe::Observed;
use operator_plan::plan::Scope;
use operator_plan::security::{
    self, Action, ClusterSecrets, Data, agent_files, certificate_name, decide,
};

/// Result of a security reconciliation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecurityOutcome {
    /// Current change or problem. None if everything matches the spec.
    pub message: Option<String>,
    /// Delay before the next reconciliation. None if nothing is left to do.
    pub requeue_after: Option<Duration>,
}

impl SecurityOutcome {
    pub(super) fn report(&mut self, text: impl std::fmt::Display) {
        self.message = Some(match &self.message {
            Some(earlier) => format!("{earlier}; {text}"),
            None => text.to_string(),
        });
    }

    pub(super) fn requeue_within(&mut self, delay: Duration) {
        self.requeue_after = Some(delay.min(self.requeue_after.unwrap_or(delay)));
    }
}

/// Maximum length of the security message in the status.
const MESSAGE_CHARS_MAX: usize = 1024;

/// Requeue delay after a security change.
pub(super) const SOON: Duration = Duration::from_secs(1);
/// Requeue delay while waiting, for example for files to reach the pods, which takes a minute or two.
pub(super) const LATER: Duration = Duration::from_secs(4);

impl Kube {
    /// See [`credentials_by_pod`].
    pub(super) fn credentials_by_pod(&self) -> impl Fn(&Pod, bool) -> Arc<AgentCredentials> {
        credentials_by_pod(&self.cluster, self.secrets.as_ref())
    }

    /// Carries out the next security action within this scope.
    pub(super) async fn secure(
        &self,
        observed: &Observed,
        scope: Scope,
        outcome: &mut SecurityOutcome,
    ) -> Result<(), Error> {
        let Some(secrets) = &self.secrets else {
            return Ok(());
        };
        let Kube {
            cluster,
            user_secrets,
            ..
        } = self;
        let evidence = self.evidence(observed, secrets, scope).await;
        let action = match scope {
            Scope::All | Scope::WithoutRestarts => decide(
                cluster,
                secrets,
                user_secrets,
                &evidence,
                &OsRandom,
                &OsIssuer,
            ),
            Scope::Renewal => {
                security::decide_renewal(cluster, secrets, user_secrets, &evidence, &OsIssuer)
            }
            Scope::Hibernated => {
                security::decide_at_rest(cluster, secrets, user_secrets, evidence.now, &OsIssuer)
            }
        };

        let (message, delay) = match (self.carry_out_action(&action, observed).await, &action) {
            // Not urgent, so report the agent's error and retry later.
            (Err(Error::Agent(refused)), _) => (Some(refused.to_string()), Some(LATER)),
            (Err(error), _) => return Err(error),
            (_, Action::Nothing) => (security::unapplied(cluster, secrets, user_secrets), None),
            (_, Action::Wait(_) | Action::Reload(_) | Action::Restart(_)) => {
                (Some(action.to_string()), Some(LATER))
            }
            _ => {
                tracing::info!(cluster = self.name, "security: {action}");
                (Some(action.to_string()), Some(SOON))
            }
        };

        for message in self.rebuild_message().into_iter().chain(message) {
            outcome.report(message);
        }
        // A certificate renewal runs alongside another step, so it must not set the requeue delay and slow that step down.
        if scope != Scope::Renewal
            && let Some(delay) = delay
        {
            outcome.requeue_within(delay);
        }
        Ok(())
    }

    /// Adds the security message to the status and to the condition `Reconciling`.
    pub fn add_security_status(&self, status: &mut ConsulClusterStatus, message: Option<String>) {
        let message = message.map(|text| text.chars().take(MESSAGE_CHARS_MAX).collect::<String>());
        if let Some(message) = &message {
            crate::status::add_note(status, &format!("security: {message}"));
        }
        if let Some(security) = &mut status.security {
            security.message = message;
        }
    }
}

/// Returns a function that selects the credentials for an agent from its pod's ports and arguments.
pub fn credentials_by_pod(
    cluster: &ConsulCluster,
    secrets: Option<&ClusterSecrets>,
) -> impl Fn(&Pod, bool) -> Arc<AgentCredentials> + use<> {
    // The operator's own token only exists after the bootstrap.
    let is_bootstrapped = cluster
        .status
        .as_ref()
        .is_some_and(|status| condition::is_true(&status.conditions, condition::BOOTSTRAPPED));
    let of = |server: bool, https: bool, gets_tokens: bool| {
        let tokens = if gets_tokens {
            secrets.map(|secrets| &secrets.tokens)
        } else {
            None
        };
        let authorities = secrets.map(|secrets| secrets.authorities.clone());
        let name = certificate_name(cluster, server);
        Arc::new(AgentCredentials {
            https: https.then(|| (authorities.unwrap_or_default(), name)),
            management: tokens.map(|tokens| tokens.management.clone()),
            operator: if is_bootstrapped {
                tokens.and_then(|tokens| Some(tokens.rotation.as_ref()?.current.operator.clone()))
            } else {
                None
            },
            recovery: tokens.map(|tokens| {
                if server {
                    tokens.recovery.clone()
                } else {
                    tokens.client_recovery.clone()
                }
            }),
        })
    };

    const EITHER: [bool; 2] = [false, true];
    let all = EITHER
        .map(|server| EITHER.map(|https| EITHER.map(|gets_tokens| of(server, https, gets_tokens))));
    move |pod, server| {
        let https = pod_status::has_port(pod, names::HTTPS);
        // Before the last ACL stage, a server accepts all requests and may not know the token yet. A client enforces ACLs as soon
        // as its servers do, so it gets the token earlier.
        let has_stage = |stage| pod_status::uses_config_file(pod, &agent_files::acl_file(stage));
        let gets_tokens = has_stage(Stage::Full) || (!server && has_stage(Stage::Prepared));
        Arc::clone(&all[usize::from(server)][usize::from(https)][usize::from(gets_tokens)])
    }
}

/// Parses the Secret with the keys, certificates and tokens of a cluster.
///
/// # Errors
/// A key is missing or invalid.
pub fn read_cluster_secrets(secret: Secret) -> Result<ClusterSecrets, security::InvalidSecret> {
    let annotations = secret.metadata.annotations.clone().unwrap_or_default();
    ClusterSecrets::read(&annotations, &data(secret))
}

/// The keys and values of a Secret.
pub(super) fn data(secret: Secret) -> Data {
    let data = secret.data.unwrap_or_default();
    data.into_iter()
        .map(|(key, bytes)| (key, bytes.0))
        .collect()
}
