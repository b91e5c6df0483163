//! One agent's turn in a trial, and its verdict.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Failure, Member, Retry, Role, Trial};
use crate::observe::Start;
use crate::plan::Desired;

/// Time after which a pod that Kubernetes refuses, or that has not started, is not merely being created.
const CREATION_TIME: Duration = Duration::from_secs(10);

/// Time after which a refusal counts without proof. Events are rate-limited, and an agent may have read stale files.
const REFUSAL_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::plan::rollout) enum Turn {
    Open {
        /// Start of the time that counts towards the deadline.
        began: Timestamp,
        /// The agent's state, and since when it has been observed.
        state: (AgentState, Timestamp),
        /// The agent's answer to a reload that it has refused.
        refusal: Option<String>,
        /// Whether the agent has served, so that its sidecars had no reason to exit.
        #[serde(default)]
        served: bool,
    },
    Passed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::plan::rollout) enum AgentState {
    /// Its pod does not exist, or it refuses the settings.
    Refused,
    /// Its pod exists, but the agent does not run.
    Waiting,
    /// Its health says nothing about the change, so the time does not count.
    Blameless,
    Unhealthy,
    Working,
}

impl Trial {
    /// Passes an agent that has worked for long enough, or returns the verdict against the change.
    pub(super) fn judge(
        &mut self,
        member: &Member<'_>,
        members: &[Member<'_>],
        role: Role,
        desired: &Desired,
        now: Timestamp,
    ) -> Option<Failure> {
        let fail = |cause: String, retry| Failure {
            agent: member.name.clone(),
            cause,
            retry,
            ..Failure::default()
        };
        let was_impaired = self.impaired.contains(member.name);

        // An agent that was crashing before a reload goes on until its files are updated.
        if let Some(crash) = &member.agent.crash
            && self.has_reached(member.name)
            && self.earlier_crashes.get(member.name) < Some(&crash.at)
            && (self.changes_template() || !was_impaired)
        {
            return Some(Failure {
                crash: Some(crash.clone()),
                ..fail(crash.cause.clone(), Retry::Never)
            });
        }

        let required = self.required(role, desired);
        let observed = self.state_of(member, members);
        let turn = self.turns.get_mut(member.name)?;
        let Turn::Open {
            began,
            state,
            refusal,
            ..
        } = turn
        else {
            return None;
        };
        if state.0 != observed {
            if state.0 == AgentState::Blameless {
                *began += now.duration_since(state.1);
            }
            *state = (observed, now);
        }

        let age =
            |since: Timestamp| Duration::try_from(now.duration_since(since)).unwrap_or_default();
        let lasted = age(state.1);
        let deadline = desired.update_policy.progress_deadline();
        let problem = refusal
            .as_deref()
            .filter(|_| observed == AgentState::Refused)
            .unwrap_or(member.problem());
        let is_explained = member.agent.stuck().is_some();
        // One missed query is no failure: the platform or another server has to confirm it.
        let lacks_quorum = members.iter().any(|other| other.unfit.is_some());
        let failed_server = members.iter().find(|other| {
            other.name != member.name
                && !other.responds
                && other.is(|running| running.unready || lacks_quorum || running.start.is_down())
        });
        let failed_server = failed_server.filter(|_| role == Role::Servers && !was_impaired);

        match (observed, failed_server) {
            (AgentState::Working, _) => {
                // The platform also knows of breaks between two observations.
                if lasted >= required && member.is(|running| running.unbroken() >= required) {
                    *turn = Turn::Passed;
                }
                None
            }
            (AgentState::Blameless, _) => None,
            (AgentState::Refused, _)
                if lasted >= REFUSAL_TIME || (is_explained && lasted >= CREATION_TIME) =>
            {
                Some(fail(problem.to_owned(), Retry::Undecided))
            }
            (AgentState::Refused | AgentState::Waiting, Some(other))
                if !member.responds && (is_explained || lasted >= CREATION_TIME) =>
            {
                Some(fail(
                    format!("it had not started when {} failed: {problem}", other.name),
                    Retry::AfterProbe,
                ))
            }
            _ => {
                // An agent that has started may have spent the required time working.
                let limit = if observed == AgentState::Unhealthy {
                    deadline + required
                } else {
                    deadline
                };
                let cause = format!(
                    "it was not ready within {} s: {problem}",
                    deadline.as_secs()
                );
                (age(*began) >= limit).then(|| fail(cause, Retry::Undecided))
            }
        }
    }

    fn state_of(&self, member: &Member<'_>, members: &[Member<'_>]) -> AgentState {
        // A problem that the agent had before is not held against the change, unless an unchanged agent is free of it.
        let is_excused = self.impaired.contains(member.name)
            && !members
                .iter()
                .any(|other| other.is_healthy && !self.has_reached(other.name));
        let has_refused = matches!(
            self.turns.get(member.name),
            Some(Turn::Open {
                refusal: Some(_),
                ..
            })
        );
        let has_change =
            self.has_settings(member) && member.agent.has_template(&self.target.template);
        let works = member.responds && (member.is_healthy || is_excused);

        match member.agent.running().map(|running| running.start) {
            _ if works && has_change => AgentState::Working,
            _ if member.is_blameless => AgentState::Blameless,
            Some(Start::Uncreated) => AgentState::Refused,
            Some(Start::Waiting | Start::Failing) | None => AgentState::Waiting,
            _ if member.responds && !has_change && has_refused => AgentState::Refused,
            // Its reload or resize is still to come.
            _ if works => AgentState::Blameless,
            _ => AgentState::Unhealthy,
        }
    }
}
