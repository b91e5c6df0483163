//! Enforces a deadline for every difference between the model, the catalog and the watchers, and checks each change that a
//! blocking query returns.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_state::CheckStatus::Critical;

use super::definitions::{Id, NAMES};
use super::obstacles::Token;
use super::plan::NEIGHBOUR;
use super::readers::Watch;
use super::rules::Situation;
use super::view::{Health, Row, View};
use super::{Broken, IDLE_TICK, Run, TICK};

/// Time limit for a change to reach the catalog (rule 16).
pub(super) const SYNC_TIME: Duration = Duration::from_secs(1);

/// Time limit for a watcher to see a change in the catalog.
const WATCH_TIME: Duration = Duration::from_millis(500);

/// Time limit for an agent's full sync after a start, a restore or the return of the servers.
const FULL_SYNC_TIME: Duration = Duration::from_secs(3);

/// Maximum backoff before a refused row is retried.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Maximum time for which an already outdated write may still be in flight to a watcher.
const FLIGHT_TIME: Duration = Duration::from_millis(250);

/// Interval between checks while no blocking query returns a change.
const JUDGE_INTERVAL: Duration = Duration::from_millis(200);

static EMPTY: View = View {
    services: BTreeMap::new(),
    checks: BTreeMap::new(),
    meta: None,
    is_failed: false,
};

#[derive(Default)]
pub(super) struct Deadlines {
    /// Differences that must be resolved, keyed by rule and description, with the time at which each was first seen.
    open: BTreeMap<(Broken, String), Duration>,
    /// Differences that the servers are allowed to refuse to resolve, each with its host.
    pub(super) refused: Vec<(u8, String)>,
    /// The time until which agents may still be waiting for their full sync.
    pub(super) full_sync_at: Duration,
    /// The time until which refused rows may still be waiting for their retry.
    pub(super) retry_at: Duration,
    /// Set until the agents have caught up with a restore, which may bring back any earlier row.
    pub(super) restored_at: Option<Duration>,
    judged_at: Duration,
    changed_at: Duration,
}

impl Deadlines {
    pub(super) fn allow_full_sync(&mut self, now: Duration) {
        self.full_sync_at = now + FULL_SYNC_TIME;
    }

    pub(super) fn allow_backoff(&mut self, now: Duration) {
        self.retry_at = now + BACKOFF_MAX;
    }

    /// The length of the next tick. Long ticks add latency, which must not make a sync late.
    pub(super) fn tick(&self, now: Duration) -> Duration {
        let is_syncing = !self.open.is_empty() && now < self.changed_at + JUDGE_INTERVAL;
        if is_syncing { TICK } else { IDLE_TICK }
    }

    fn deadline(&self, rule: Broken, since: Duration) -> Duration {
        let since = since.max(self.full_sync_at);
        match rule {
            Broken::LateWatcher => since + WATCH_TIME,
            Broken::LateGoodNews => since.max(self.retry_at) + SYNC_TIME,
            _ => since + SYNC_TIME,
        }
    }
}

impl Run {
    /// Waits until every call has a response, and the catalog and the watchers show all required changes.
    pub(super) fn settle(&mut self) {
        if self.are_servers_absent {
            return self.pause(JUDGE_INTERVAL);
        }
        self.judge();
        self.wait_until("rest", |run| {
            run.deadlines.open.is_empty()
                && run.watched.len() == run.agents.len() + NAMES.len()
                && run.agents.values().all(|agent| agent.calls.is_empty())
        });
        let seen_until = self.now().saturating_sub(FLIGHT_TIME);
        let restored_at = &mut self.deadlines.restored_at;
        restored_at.take_if(|at| *at < seen_until);
        if restored_at.is_none() && self.deadlines.refused.is_empty() {
            self.deadlines.full_sync_at = Duration::ZERO;
        }
        for agent in self.agents.values_mut() {
            agent.recent.forget(seen_until);
        }
    }

    /// Processes the new responses to the blocking queries.
    pub(super) fn observe(&mut self) {
        let mut changes = Vec::new();
        while let Ok((watch, answer)) = self.answers.try_recv() {
            tracing::info!(target: "services", "{watch:?}: {answer:?}");
            self.deadlines.changed_at = self.now();
            let old = self.watched.remove(&watch);
            self.watched.extend(answer.clone().map(|new| (watch, new)));
            changes.push(old.zip(answer).map(|both| (watch, both)));
        }
        if !changes.is_empty() || self.now() >= self.deadlines.judged_at + JUDGE_INTERVAL {
            self.judge();
        }
        for (watch, (old, new)) in changes.into_iter().flatten() {
            for (host, new) in &new {
                let agent = &self.agents[host];
                let old = old.get(host).unwrap_or(&EMPTY);
                if self.deadlines.restored_at.is_none()
                    && !agent.is_uncertain
                    && let Err((rule, what)) = agent.recent.check_change(old, new)
                {
                    let change = format!("\nbefore: {old:?}\nafter:  {new:?}");
                    self.fail(rule, format!("{watch:?}: on n{host}, {what}{change}"));
                }
            }
        }
    }

    /// Finds the differences, and fails if one is overdue.
    pub(super) fn judge(&mut self) {
        let now = self.now();
        let mut open = Vec::new();
        let mut refused = Vec::new();
        for host in self.hosts() {
            let wanted = self.wanted(host);
            let agent = self.agents.get_mut(&host).expect("a host with services");
            agent
                .recent
                .note(now, &agent.model, agent.token, &self.obstacles);
            let Some(situation) = self.situation(host, &wanted) else {
                continue;
            };

            let catalog = situation.catalog;
            for row in wanted.differences(catalog) {
                let what = difference(host, &row, catalog, &wanted);
                match situation.duty(&row) {
                    Some(rule) => open.push((rule, format!("in the catalog, {what}"))),
                    None => refused.push((host, what)),
                }
            }

            for name in NAMES {
                let seen = if self.agents[&NEIGHBOUR].is_connected {
                    self.last_answer(Watch::Service(name), host)
                } else {
                    None
                };
                let listed = catalog.named(name);
                if let Some(seen) = seen.filter(|seen| **seen != listed) {
                    let row = listed.differences(seen).pop_first().unwrap_or(Row::Node);
                    let what = difference(host, &row, seen, &listed);
                    open.push((Broken::LateWatcher, format!("for {name}, {what}")));
                }
            }
        }

        let before = std::mem::take(&mut self.deadlines.open);
        for key in open {
            let since = before.get(&key).copied().unwrap_or(now);
            if now > self.deadlines.deadline(key.0, since) {
                self.fail(key.0, format!("{} since {since:?}", key.1));
            }
            self.deadlines.changed_at = self.deadlines.changed_at.max(since);
            self.deadlines.open.insert(key, since);
        }
        self.deadlines.refused = refused;
        self.deadlines.judged_at = now;
    }

    /// The rows that the catalog should currently have for a host.
    pub(super) fn wanted(&self, host: u8) -> View {
        let remote = |target: Id, token: Token| {
            let critical = Health::exactly(Critical);
            match self.catalog(NEIGHBOUR) {
                Some(node) if node.is_failed || node.meta.is_none() => critical,
                Some(node) if self.obstacles.shows_all(host, token) => node.health(target),
                Some(node) => node.health(target).or(critical),
                None => Health::ANY,
            }
        };
        let model = &self.agents[&host].model;
        model.view(&(self.now()..self.now()), &remote)
    }

    /// Returns `None` unless the agent is connected to a working cluster.
    pub(super) fn situation<'a>(&'a self, host: u8, wanted: &'a View) -> Option<Situation<'a>> {
        let agent = &self.agents[&host];
        if !agent.is_connected {
            return None;
        }
        Some(Situation {
            host,
            agent_token: agent.token,
            model: &agent.model,
            wanted,
            catalog: self.catalog(host)?,
            obstacles: &self.obstacles,
        })
    }

    pub(super) fn catalog(&self, host: u8) -> Option<&View> {
        self.last_answer(Watch::Catalog(host), host)
    }

    fn last_answer(&self, watch: Watch, host: u8) -> Option<&View> {
        Some(self.watched.get(&watch)?.get(&host).unwrap_or(&EMPTY))
    }
}

fn difference(host: u8, row: &Row, seen: &View, wanted: &View) -> String {
    let seen = seen.describe(row);
    let wanted = wanted.describe(row);
    format!("{row:?} of n{host} is {seen} instead of {wanted}")
}
