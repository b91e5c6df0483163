//! Chooses the work on certificates, tokens and federation that follows a step.
//!
//! The planned step shows how healthy the cluster is, which determines the [`Scope`] of allowed changes. Within that scope,
//! [`security::decide`] chooses the action. The driver only collects the evidence for that decision when it is needed.

use super::{ClusterState, FederationCheck, Stall, Step, Waiting};
use crate::observe::{GossipStatus, Replication};
use crate::security::{self, ClusterSecrets, Stages, UserSecrets, token_rotation};
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names;

/// The input for choosing the upkeep tasks.
pub struct Upkeep<'a> {
    /// The resource.
    pub cluster: &'a ConsulCluster,
    /// The state that the step was planned from.
    pub state: ClusterState<'a>,
    /// Keys, certificates and tokens, if the cluster has any.
    pub secrets: Option<&'a ClusterSecrets>,
    /// The Secrets that the spec refers to.
    pub user_secrets: &'a UserSecrets,
    /// False if the cluster is paused or needs an upgrade, or its Secret cannot be used.
    pub may_change: bool,
    /// Current time, in seconds since 1970.
    pub now: i64,
}

/// Work that stops no server, and is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    /// Create the Secret of a cluster that has run without one.
    CreateSecrets,
    /// Create the management token again, because the leader does not know it.
    RegainAccess,
    /// Revoke the former management tokens, and delete the tokens of another cluster's operator, that a restore has brought.
    RevokeFormerTokens,
    /// Carry out the next security action within this scope.
    Secure(Scope),
    /// Save these secrets, which contain a changed export or mark the federation as verified.
    SaveFederation(Box<ClusterSecrets>),
    /// Tell the leader of a secondary datacenter to join the primary.
    JoinPrimary,
    /// Tell the leader with this node name to load a replaced replication token.
    ReloadLeader(String),
    /// Tell the agents of the DaemonSet to load changed settings.
    ReloadNodeAgents,
    /// Remove those of these failed members that are agents of the DaemonSet and no longer have a pod. The agent of a deleted
    /// Node cannot leave by itself, so its services would stay critical for 72 hours.
    ForgetNodeAgents(Vec<String>),
    /// Reconcile again soon, because no watch reports a change in another datacenter.
    PollDatacenters,
}

/// The security changes that are allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Any change.
    All,
    /// Any change except a rotation of the management token, because that restarts the servers.
    WithoutRestarts,
    /// Only the renewal of certificates that are due.
    Renewal,
    /// Only the replacement of certificates, while no agent runs.
    Hibernated,
}

impl Upkeep<'_> {
    /// The tasks after this step, in order.
    pub fn tasks(&self, step: &Step) -> Vec<Task> {
        if !self.may_change {
            return Vec::new();
        }

        let mut tasks = match step {
            // Treat a blocked wait like its stall: the deadline only affects the status.
            Step::Wait(Waiting::Blocked(stall)) => {
                return self.tasks(&Step::Stalled((**stall).clone()));
            }
            // In all of these cases, the agents match the spec.
            Step::Steady
            | Step::Wait(
                Waiting::Copy { .. } | Waiting::Federation(FederationCheck::Certificates),
            )
            | Step::Stalled(Stall::CopyFailed { .. }) => self.when_steady(),
            // The cluster may keep serving in this state for months, so rotations continue. No server can get a new template, so
            // rotations that need a restart are excluded.
            Step::Stalled(
                Stall::ImageRefused { .. }
                | Stall::ConfigRefused { .. }
                | Stall::RolledBack(_)
                | Stall::NotRolledBack { .. },
            )
            | Step::Wait(Waiting::Retry(_)) => {
                vec![
                    self.revoke(),
                    self.secure_if_serving(Scope::WithoutRestarts),
                ]
            }
            Step::Stalled(Stall::UnknownVoter { .. } | Stall::DataInUse { .. }) => {
                vec![self.revoke(), self.secure_if_serving(Scope::All)]
            }
            Step::Wait(Waiting::Federation(_)) => {
                vec![self.store_export(), self.reconnect(), self.renew()]
            }
            // Do not revoke yet: a previous token may be the only one that still has access.
            Step::Wait(Waiting::Token { .. }) => vec![Some(Task::RegainAccess), self.renew()],
            Step::Wait(_) | Step::Stalled(_) => vec![self.revoke(), self.renew()],
            Step::Hibernated { .. } => vec![Some(Task::Secure(Scope::Hibernated))],
            // Any other step has changed the cluster, so the observation is stale.
            _ => vec![],
        };
        if matches!(step, Step::Steady | Step::Wait(_) | Step::Stalled(_)) {
            tasks.push(self.forget_node_agents());
        }
        tasks.into_iter().flatten().collect()
    }

    /// The message that lists the rotations that are due but deferred, because `tasks` do not include them.
    pub fn waiting_rotations(&self, tasks: &[Task]) -> Option<String> {
        let Upkeep {
            cluster,
            user_secrets,
            now,
            ..
        } = *self;
        let secrets = self.secrets?;
        let scope = tasks.iter().find_map(|task| match task {
            Task::Secure(scope) => Some(*scope),
            _ => None,
        });

        let mut waiting = Vec::new();
        if scope != Some(Scope::All) && token_rotation::is_pending(cluster, secrets, user_secrets) {
            waiting.push("the management token");
        }
        if !matches!(scope, Some(Scope::All | Scope::WithoutRestarts))
            && security::is_key_pending(cluster, secrets, user_secrets, now)
        {
            waiting.push("the gossip key");
        }
        if scope.is_none()
            && security::are_certificates_pending(cluster, secrets, user_secrets, now)
        {
            waiting.push("the certificates");
        }

        let until = match scope {
            _ if cluster.spec.paused => "the cluster is resumed",
            Some(Scope::Hibernated) => "the cluster wakes up",
            Some(Scope::WithoutRestarts) => {
                "the failed change of the spec is corrected or reverted"
            }
            _ => "all agents are healthy and match the spec",
        };
        (!waiting.is_empty()).then(|| {
            format!(
                "the rotation of {} waits until {until}",
                waiting.join(" and ")
            )
        })
    }

    fn when_steady(&self) -> Vec<Option<Task>> {
        // Return only this task, because a second write to the Secret would cause a conflict.
        if let Some(record) = self.record_verification() {
            return vec![Some(record)];
        }

        let spec = &self.cluster.spec;
        let secure = match self.secrets {
            Some(_) => Some(Task::Secure(Scope::All)),
            None => security::next(spec, Stages::default()).map(|_| Task::CreateSecrets),
        };
        let reload = spec.client_daemon_set.then_some(Task::ReloadNodeAgents);
        let poll = self
            .state
            .desired
            .is_federated
            .then_some(Task::PollDatacenters);
        // Revocation comes first, because a rotation may wait for an agent or a datacenter.
        vec![self.revoke(), secure, reload, self.reconnect(), poll]
    }

    fn forget_node_agents(&self) -> Option<Task> {
        if self.state.observed.foreign_volumes.is_some() {
            return None;
        }

        let prefix = self.cluster.spec.prefix(&self.state.desired.name);
        let members = self.state.leader?.answers.members.iter();
        let failed: Vec<_> = members
            .filter(|member| member.status == GossipStatus::Failed)
            .filter(|member| names::may_be_node_agent(prefix, &member.name))
            .map(|member| member.name.clone())
            .collect();
        (!failed.is_empty()).then_some(Task::ForgetNodeAgents(failed))
    }

    /// The security task with this scope. It is reduced to certificate renewal if there is no leader or a change of a security
    /// stage is pending. A stage change needs restarts, and must complete before any rotation.
    fn secure_if_serving(&self, scope: Scope) -> Option<Task> {
        let next_stages = security::next(&self.cluster.spec, self.secrets?.stages);
        if self.state.leader.is_none() || next_stages.is_some() {
            return self.renew();
        }
        Some(Task::Secure(scope))
    }

    fn renew(&self) -> Option<Task> {
        security::is_renewing(self.secrets?, self.now).then_some(Task::Secure(Scope::Renewal))
    }

    fn revoke(&self) -> Option<Task> {
        let has_acls = self.secrets?.stages.acl > Stage::Disabled;
        let is_own_data = self.state.observed.foreign_volumes.is_none();
        (has_acls && is_own_data).then_some(Task::RevokeFormerTokens)
    }

    fn record_verification(&self) -> Option<Task> {
        let federation = &self.state.observed.federation;
        self.state.desired.secondary_of.as_ref()?;
        if federation.verified || federation.has_exported_certificates {
            return None;
        }

        let mut secrets = Box::new(self.secrets?.clone());
        secrets.federation.verified = true;
        Some(Task::SaveFederation(secrets))
    }

    fn store_export(&self) -> Option<Task> {
        let export = self.user_secrets.federation.as_ref()?.as_ref().ok()?;
        let mut secrets = Box::new(self.secrets?.clone());
        let is_changed = export.update(&mut secrets.federation);
        is_changed.then_some(Task::SaveFederation(secrets))
    }

    fn reconnect(&self) -> Option<Task> {
        let federation = &self.state.observed.federation;
        let primary = self.state.desired.secondary_of.as_ref()?;
        let leader = self.state.leader?.slot;
        match (federation.alive(primary), &federation.replication) {
            (None, _) => Some(Task::JoinPrimary),
            (_, Replication::TokenUnknown(_)) => Some(Task::ReloadLeader(leader.name.clone())),
            _ => None,
        }
    }
}
