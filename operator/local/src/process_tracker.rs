//! Tracks which agents are running, and which ended and why.

use std::ffi::OsStr;
use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use rustix::process::Signal;

use super::process::{self, Found};
use super::{Local, log_evidence};
use operator_plan::observe::{Crash, Exited, Process, Running, Start};
use operator_plan::plan::MAX_FAILED_STARTS;

/// Interval between searches for agents that this operator did not start.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for retrying an agent that failed to start, after the operator has stalled.
const START_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// An unrequested exit within this time counts as a failed start, even if the agent responded.
const SHORT_LIFE: Duration = Duration::from_secs(1);

/// Time that an agent may take to load its state. The startup probe of a pod allows the same.
const LOAD_TIME_MAX: Duration = Duration::from_secs(600);

/// The state of an agent's process that is kept between observations.
#[derive(Debug)]
pub(super) struct TrackedProcess {
    pub(super) found: Option<Found>,
    pub(super) seen_first: Instant,
    pub(super) answered: bool,
    pub(super) stop_since: Option<Instant>,
    pub(super) failed_starts: u32,
    pub(super) failed_at: Option<Instant>,
    last_revision: String,
    crash: Option<Crash>,
}

impl Default for TrackedProcess {
    fn default() -> Self {
        TrackedProcess {
            found: None,
            seen_first: Instant::now(),
            answered: false,
            stop_since: None,
            failed_starts: 0,
            failed_at: None,
            last_revision: String::new(),
            crash: None,
        }
    }
}

impl Local {
    /// Finds running agents, including those of an earlier operator and those started by hand.
    pub(super) fn search(&mut self) {
        self.searched = Some(Instant::now());
        let program = self.program.file_name().unwrap_or(OsStr::new("agent"));
        for (name, found) in process::find(self.cluster_dir.path(), program) {
            let agent = self.agents.entry(name).or_default();
            if agent.found.as_ref().map(|known| known.identity) != Some(found.identity) {
                *agent = TrackedProcess {
                    failed_starts: agent.failed_starts,
                    failed_at: agent.failed_at,
                    ..TrackedProcess::default()
                };
                agent.found = Some(found);
            }
        }
    }

    pub(super) fn reap(&mut self) {
        let killed = &mut self.killed;
        self.children.retain_mut(|child| {
            let ended = match child.try_wait() {
                Ok(None) => return true,
                Ok(Some(status)) => status.signal() == Some(Signal::KILL.as_raw()),
                Err(_) => false,
            };
            if ended && let Ok(pid) = i32::try_from(child.id()) {
                killed.insert(pid);
            }
            false
        });
    }

    /// Whether an agent has ended since the last observation, without querying any.
    pub fn has_exited_agent(&mut self) -> bool {
        self.reap();
        self.agents
            .values()
            .filter_map(|agent| agent.found.as_ref())
            .any(|found| !found.identity.lives())
    }

    /// Records which agents ended, and why.
    pub(super) fn track_exits(&mut self) {
        self.reap();
        if self
            .searched
            .is_none_or(|at| at.elapsed() > SEARCH_INTERVAL)
        {
            self.search();
        }
        for (name, agent) in &mut self.agents {
            let Some(found) = &agent.found else { continue };
            // An earlier operator process told the agent to stop. Count the time limit from now.
            if agent.stop_since.is_none() && self.cluster_dir.is_stopping(name, found.identity) {
                agent.stop_since = Some(Instant::now());
            }
            if found.identity.lives() {
                continue;
            }
            let told = agent.stop_since.is_some();
            let killed = self.killed.remove(&found.identity.pid);
            let soon = !agent.answered || agent.seen_first.elapsed() < SHORT_LIFE;
            agent.last_revision.clone_from(&found.revision);
            if !told && !killed {
                agent.crash = Some(Crash {
                    cause: "the agent exited".to_owned(),
                    log: log_evidence::last_words(&self.cluster_dir.log(name)),
                    is_immediate: soon,
                    at: Timestamp::now(),
                    container: operator_api::names::CONTAINER.to_owned(),
                });
            }
            if soon && !told && !killed {
                agent.failed_starts += 1;
                agent.failed_at = Some(Instant::now());
            } else {
                agent.failed_starts = 0;
            }
            agent.found = None;
            agent.answered = false;
            agent.stop_since = None;
        }
    }

    /// The process ID of an agent, as of the last observation or start.
    pub fn pid(&self, name: &str) -> Option<i32> {
        self.found(name).map(|found| found.identity.pid)
    }

    pub(super) fn found(&self, name: &str) -> Option<&Found> {
        self.agents.get(name)?.found.as_ref()
    }

    pub(super) fn crash(&self, name: &str) -> Option<Crash> {
        self.agents.get(name)?.crash.clone()
    }

    pub(super) fn process(&self, name: &str) -> Process {
        let Some(agent) = self.agents.get(name) else {
            return Process::Absent;
        };
        let Some(found) = &agent.found else {
            // Allow another attempt after a configuration change, or once the retry interval has passed.
            let target = self.desired_for(self.resource_of(name));
            let another = agent.last_revision != target.revision_of(self.mode(name));
            let rested = agent
                .failed_at
                .is_none_or(|at| at.elapsed() > START_RETRY_INTERVAL);
            let mut failed_starts = agent.failed_starts;
            if another || rested {
                failed_starts = failed_starts.min(MAX_FAILED_STARTS - 1);
            }
            return Process::Exited(Exited {
                failed_starts,
                revision: agent.last_revision.clone(),
                error: self.crash(name).unwrap_or_default().log,
            });
        };
        Process::Running(Running {
            bootstrap: found.bootstrap,
            revision: found.revision.clone(),
            uptime_seconds: found.identity.uptime().as_secs_f64(),
            stopping: agent.stop_since.is_some()
                || self.cluster_dir.is_stopping(name, found.identity),
            start: if agent.answered || found.identity.uptime() > LOAD_TIME_MAX {
                Start::Complete
            } else {
                Start::Loading
            },
            ..Running::default()
        })
    }

    /// Records which agents responded. An agent that responds after [`SHORT_LIFE`] has started successfully.
    pub(super) fn note_answers<'a>(&mut self, names: impl Iterator<Item = &'a String>) {
        for name in names {
            let Some(agent) = self.agents.get_mut(name) else {
                continue;
            };
            agent.answered = true;
            if agent.seen_first.elapsed() >= SHORT_LIFE {
                agent.failed_starts = 0;
                agent.failed_at = None;
            }
        }
    }
}
