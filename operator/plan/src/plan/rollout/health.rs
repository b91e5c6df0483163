//! Classifies the health of an agent, in the same way for pods and processes of all roles.

use std::time::Duration;

use operator_api::names;

use crate::observe::{Agent, Crash, Process, Resize, Running, SILENCE_MAX, Start};

/// An agent, as a rollout sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Node name.
    pub name: String,
    /// Hash of the agent's template. None if it matches no template, for example after a partial resize.
    pub template: Option<String>,
    /// Hash of the reloadable settings that the agent reports. None if the agent does not respond, or if settings are not rolled
    /// out one agent at a time in its role.
    pub settings: Option<String>,
    /// The agent's health.
    pub health: Health,
    /// Whether it responds and serves.
    pub presence: Presence,
    /// Whether all containers have just become ready, and a readiness gate of the pod has yet to open.
    pub awaits_gate: bool,
    /// The last crash of the agent, or of a sidecar that the change adds or alters. Deletions, evictions and reboots
    /// are not crashes.
    pub crash: Option<Crash>,
    /// The error from the agent's last reload, if the reload has just failed.
    pub reload_error: Option<String>,
}

/// The health of an agent. The strings are causes to show in the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// The agent has been serving, with all containers of its pod ready, for this long.
    Working(Duration),
    /// The agent has just started, is loading its state, catching up, waiting for a quorum, or being resized.
    Starting,
    /// The agent was evicted, deleted or told to stop.
    Stopping,
    /// The agent's node is unreachable.
    Lost,
    /// Its pod or container is being created, and Kubernetes reports no problem.
    Pending(String),
    /// The agent's pod was rejected, or is waiting for a node, an image, a volume or a Secret, possibly only for a sidecar. Also
    /// used if the other servers cannot reach the agent's address.
    Blocked(String),
    /// The agent is past its startup time but does not serve, or another container of its pod is not ready.
    Unready(String),
    /// The agent is in a crash loop.
    Broken(String),
}

/// Whether an agent responds and serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The agent is a caught-up voter, or a client that has joined.
    Serving,
    /// The agent responds, but does not serve.
    Responding,
    /// The agent did not respond to the last query.
    Silent,
    /// The agent does not respond, and the platform or another server confirms that it is down.
    Down,
}

/// The facts about the rest of the cluster that an agent's health depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context<'a> {
    pub responds: bool,
    /// Whether it is a caught-up voter, or a client that has joined.
    pub serves: bool,
    /// Whether most servers respond.
    pub has_quorum: bool,
    /// Whether a server reports that it cannot take part in a write.
    pub is_any_server_unfit: bool,
    /// Whether the agent's pod must be ready. False if all pods were unready before the change.
    pub needs_ready_pod: bool,
    /// Why the other servers cannot reach the agent with its current template.
    pub unreachable: Option<&'a str>,
}

impl Member {
    /// Whether it has responded to the last query.
    pub fn responds(&self) -> bool {
        matches!(self.presence, Presence::Serving | Presence::Responding)
    }

    /// Whether the last crash was that of a sidecar, and the agent is not serving yet. Many sidecars keep exiting until the agent
    /// serves.
    pub fn sidecar_waits_for_agent(&self) -> bool {
        let crash = self.crash.as_ref();
        let is_of_sidecar = crash.is_some_and(|crash| crash.container != names::CONTAINER);
        is_of_sidecar && self.presence != Presence::Serving
    }
}

impl Health {
    /// Whether its pod does not start, for a known cause.
    pub fn cannot_start(&self) -> bool {
        matches!(self, Health::Blocked(_) | Health::Broken(_))
    }

    /// Why the agent is not working. None for states that need no explanation.
    pub fn cause(&self) -> Option<&str> {
        match self {
            Health::Working(_) | Health::Starting | Health::Stopping | Health::Lost => None,
            Health::Pending(cause)
            | Health::Blocked(cause)
            | Health::Unready(cause)
            | Health::Broken(cause) => Some(cause),
        }
    }

    /// Classifies the health of an agent. Rollouts use no other source of health.
    pub(super) fn of(agent: &Agent, context: Context<'_>) -> Health {
        let running = match &agent.process {
            Process::Running(running) => running,
            Process::Exited(exited) if exited.failed_starts > 0 => {
                return Health::Broken(exited.error.clone());
            }
            Process::Exited(_) | Process::Absent => {
                return Health::Pending("it has not been started".to_owned());
            }
        };

        if !running.lost.is_empty() {
            return Health::Lost;
        }
        if running.stopping {
            return Health::Stopping;
        }
        if matches!(running.resize, Some(Resize::Pending(_))) {
            return Health::Starting;
        }
        if let Some(cause) = context.unreachable {
            return Health::Blocked(cause.to_owned());
        }

        if context.serves && !(running.unready && context.needs_ready_pod) {
            return Health::Working(running.unbroken());
        }
        if !context.responds
            && let Some(health) = Health::of_stopped_container(agent, running)
        {
            return health;
        }

        let not_ready = agent
            .answers
            .as_ref()
            .and_then(|answers| answers.not_ready.as_ref());
        let is_loading = running.start == Start::Loading
            || not_ready.is_some_and(|reason| reason.is_catching_up);
        let awaits_quorum = context.responds && !context.has_quorum;
        if is_loading || awaits_quorum || running.uptime() < SILENCE_MAX {
            return Health::Starting;
        }

        if let Some(cause) = &running.blocked_sidecar {
            return Health::Blocked(cause.clone());
        }

        let cause = match (running.problem(), not_ready) {
            (Some(problem), _) => problem,
            (None, Some(reason)) => &reason.text,
            (None, None) if context.responds => "it is not a healthy member of the cluster",
            (None, None) if agent.silence.is_empty() => "it does not respond",
            (None, None) => &agent.silence,
        };
        Health::Unready(cause.to_owned())
    }

    /// The health of an agent whose container is not running. None if it is running.
    fn of_stopped_container(agent: &Agent, running: &Running) -> Option<Health> {
        let health = match (running.start, agent.stuck()) {
            (Start::Uncreated | Start::Waiting, Some(cause)) => Health::Blocked(cause.to_owned()),
            (_, Some(cause)) => Health::Broken(cause.to_owned()),
            (Start::Uncreated, None) => Health::Pending("its pod was not created".to_owned()),
            // Use the last crash as the cause, because the platform reports a failing init container only after several restarts,
            // and only during a back-off.
            (Start::Waiting | Start::Failing, None) => Health::Pending(match &agent.crash {
                Some(crash) => crash.cause.clone(),
                None => "its container has not started".to_owned(),
            }),
            (_, None) => return None,
        };
        Some(health)
    }
}

impl Presence {
    pub(super) fn of(agent: &Agent, context: Context<'_>) -> Presence {
        if context.serves {
            return Presence::Serving;
        }
        if context.responds {
            return Presence::Responding;
        }

        let is_confirmed = agent.is(|running| {
            running.unready || running.start.is_down() || context.is_any_server_unfit
        });
        if is_confirmed {
            Presence::Down
        } else {
            Presence::Silent
        }
    }
}
