//! The process or pod of an agent.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Time after which an unresponsive or unready agent no longer counts as starting. Far above the usual start time.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Process of an agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Process {
    /// There is no process.
    #[default]
    Absent,
    /// The process is running or starting.
    Running(Running),
    /// The process exited, and the driver observed the exit.
    Exited(Exited),
}

/// A running process.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Running {
    /// Whether it runs with `-bootstrap`.
    pub bootstrap: bool,
    /// Hash of the configuration that it was started with. Empty if it matches the spec.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Whether the process needs a restart even if its revision is current: a restart was requested, or its resources, address or
    /// files have changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
    /// Uptime in seconds.
    pub uptime_seconds: f64,
    /// Whether it was told to stop.
    pub stopping: bool,
    /// Whether the platform counts it as down, for example because of a sidecar.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unready: bool,
    /// Why it does not start, as the platform reports it. Empty if no problem is known.
    #[serde(rename = "trouble", skip_serializing_if = "String::is_empty")]
    pub start_problem: String,
    /// Set if the machine is unreachable: a message that says when the platform lost contact with it, and what to do.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lost: String,
    /// State of the in-place resize, if the process differs from the desired revision only in its resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resize: Option<Resize>,
    /// Progress of the startup.
    pub start: Start,
    /// For how long the platform has counted it as ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_seconds: Option<f64>,
    /// For how long all containers have been ready, if a readiness gate keeps the pod unready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gated_seconds: Option<f64>,
    /// The name of a sidecar that is not ready, and the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sidecar_problem: Option<String>,
    /// The name of a sidecar that was never created, and the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_sidecar: Option<String>,
}

/// Progress of an agent's start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Start {
    /// Its pod does not exist.
    Uncreated,
    /// Its container does not run.
    Waiting,
    /// Its container exits again and again, or can never be created.
    Failing,
    /// The agent is running, but has not opened its ports yet.
    Loading,
    /// It has started.
    #[default]
    Complete,
}

/// Progress of a change of resources without a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Resize {
    /// The resize has not been requested yet.
    Due,
    /// The resize was requested but is not complete, for this reason.
    Pending(String),
}

impl Start {
    /// Whether the pod exists but the agent's container is not running.
    pub fn is_down(self) -> bool {
        matches!(self, Start::Waiting | Start::Failing)
    }
}

impl Running {
    /// Whether it needs a restart or a resize to have the configuration with this hash.
    pub fn is_outdated(&self, revision: &str) -> bool {
        self.is_stale || (!self.revision.is_empty() && self.revision != revision)
    }

    /// The problem that the platform reports for the agent or one of its sidecars.
    pub(crate) fn problem(&self) -> Option<&str> {
        let own = Some(self.start_problem.as_str()).filter(|problem| !problem.is_empty());
        own.or(self.sidecar_problem.as_deref())
    }

    /// Whether the agent is still not ready after the startup grace period.
    pub(crate) fn stays_unready(&self) -> bool {
        self.unready && self.uptime() >= SILENCE_MAX
    }

    /// Time since it last started or became ready.
    pub(crate) fn unbroken(&self) -> Duration {
        let ready = self
            .ready_seconds
            .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        self.uptime().min(ready.unwrap_or(Duration::MAX))
    }

    /// Time since the start.
    pub fn uptime(&self) -> Duration {
        Duration::try_from_secs_f64(self.uptime_seconds).unwrap_or_default()
    }
}

/// A process that ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Exited {
    /// Number of consecutive starts that ended before the agent responded.
    pub failed_starts: u32,
    /// Hash of the configuration that it was started with.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Last error message of a failed start.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// An unexpected exit of a container or process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Crash {
    /// Name of the container.
    pub container: String,
    /// Description of the crash, including the container's name.
    pub cause: String,
    /// Its last log lines, if they are known.
    pub log: String,
    /// Whether it ended right after its start.
    pub is_immediate: bool,
    /// When it ended, by the clock of its machine.
    pub at: Timestamp,
}
