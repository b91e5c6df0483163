//! How an agent is doing, in the same terms for pods and processes of all roles.

use std::time::Duration;

use operator_api::names;

use crate::observe::{Agent, Crash, Process, Resize, Running, SILENCE_MAX, Start};

/// An agent, as a rollout sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Node name.
    pub name: String,
    /// Hash of its template. None if it no longer matches any template, for example after half a resize.
    pub template: Option<String>,
    /// Hash of the reloadable settings that it reports. None if it is silent, or its role gets settings without a trial.
    pub settings: Option<String>,
    /// How it is doing.
    pub health: Health,
    /// Whether it responds and serves.
    pub presence: Presence,
    /// The last crash of the agent, or of a sidecar that the change adds or alters. Deletions, evictions and reboots
    /// are not crashes.
    pub crash: Option<Crash>,
    /// The error with which it has just refused to reload.
    pub reload_error: Option<String>,
}

/// How an agent is doing. The texts are causes, for the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It has served, with all containers of its pod ready, for this long.
    Working(Duration),
    /// It has just started, loads its state, catches up, waits for a quorum, or is being resized.
    Starting,
    /// It was evicted, deleted or told to stop.
    Stopping,
    /// Its node does not report.
    Lost,
    /// Its pod or container is being created, and Kubernetes reports no problem.
    Pending(String),
    /// Its pod is refused, or lacks a node, an image, a volume or a Secret, possibly only for a sidecar. Or the
    /// other servers cannot reach its address.
    Blocked(String),
    /// It has had the time to start, but does not serve, or another container of its pod is not ready.
    Unready(String),
    /// It exits again and again.
    Broken(String),
}

/// Whether an agent responds and serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// It is a caught-up voter, or a client that has joined.
    Serving,
    /// It responds, but does not serve.
    Responding,
    /// It has not responded to one query.
    Silent,
    /// It does not respond, and the platform or another server confirms that it is missing.
    Down,
}

/// What the rest of the observation says about an agent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context<'a> {
    pub responds: bool,
    /// Whether it is a caught-up voter, or a client that has joined.
    pub serves: bool,
    /// Whether most servers respond.
    pub has_quorum: bool,
    /// Whether a server reports that it cannot take part in a write.
    pub is_any_server_unfit: bool,
    /// Whether its pod has to be ready. Not if all pods were unready before the change.
    pub needs_ready_pod: bool,
    /// Why the other servers cannot reach it with its present template.
    pub unreachable: Option<&'a str>,
}

impl Member {
    /// Whether it has responded to the last query.
    pub fn responds(&self) -> bool {
        matches!(self.presence, Presence::Serving | Presence::Responding)
    }

    /// Whether its last crash is that of a sidecar, and the agent does not serve. Many sidecars exit until it does.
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

    /// Why the agent does not work, unless that needs no explanation.
    pub fn cause(&self) -> Option<&str> {
        match self {
            Health::Working(_) | Health::Starting | Health::Stopping | Health::Lost => None,
            Health::Pending(cause)
            | Health::Blocked(cause)
            | Health::Unready(cause)
            | Health::Broken(cause) => Some(cause),
        }
    }

    /// Says how an agent is doing. This is the only function that a rollout relies on for that.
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

    /// None if the agent's container runs.
    fn of_stopped_container(agent: &Agent, running: &Running) -> Option<Health> {
        let health = match (running.start, agent.stuck()) {
            (Start::Uncreated | Start::Waiting, Some(cause)) => Health::Blocked(cause.to_owned()),
            (_, Some(cause)) => Health::Broken(cause.to_owned()),
            (Start::Uncreated, None) => Health::Pending("its pod was not created".to_owned()),
            // The platform reports a failing init container only after several restarts, and only during a back-off.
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
