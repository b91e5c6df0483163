//! Checks of a settled cluster: DNS, the problems in the status, and their remedies.

use std::collections::BTreeSet;
use std::time::Duration;

use agent_types::diagnosis;
use serde::Deserialize;
use serde_json::json;

use super::deadlines::SYNC_TIME;
use super::definitions::{Edit, Kind, NAMES, port};
use super::model::Source;
use super::obstacles::{Quota, Token};
use super::plan::{Call, NEIGHBOUR};
use super::view::Row;
use super::{Broken, Run, readers};

const NOT_SYNCED: &str = "not-synced";
const NOT_STORED: &str = "not-stored";

const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// Maximum number of remedy rounds. A row may have several obstacles, and the servers report only one at a time.
const REMEDY_ROUNDS_MAX: usize = 6;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Diagnosis {
    problems: Vec<Problem>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Problem {
    kind: String,
    what: String,
    remedy: String,
}

type Verdict<T> = Result<T, (Broken, String)>;

impl Run {
    pub(super) fn audit(&mut self) {
        self.audited_problems();
    }

    /// Follows the remedies until no agent has a problem. The catalog then matches the agents' state.
    pub(super) fn follow_remedies(&mut self) {
        for _ in 0..REMEDY_ROUNDS_MAX {
            let problems = self.audited_problems();
            if problems.is_empty() {
                return;
            }
            for (host, problem) in problems {
                self.note(format!("    remedy on n{host} for: {}", problem.what));
                self.follow_remedy(host, &problem);
            }
            self.judge();
            let until = self.deadlines.retry_at.max(self.now() + SYNC_TIME);
            self.wait_until("retry", |run| {
                run.deadlines.refused.is_empty() || run.now() > until
            });
        }
        let what = format!("still refused: {:?}", self.deadlines.refused);
        self.fail(Broken::DeadEnd, what);
    }

    fn audited_problems(&mut self) -> Vec<(u8, Problem)> {
        self.settle();
        for host in self.hosts() {
            if self.agents[&host].is_usable {
                self.compare_agent(host);
            }
        }
        let mut problems = Vec::new();
        if !self.are_servers_absent {
            for name in NAMES {
                self.demand(self.now(), |run| run.check_dns(name));
            }
            for host in self.hosts() {
                let found = self.demand(self.deadlines.retry_at, |run| run.check_status(host));
                problems.extend(found.into_iter().map(|problem| (host, problem)));
            }
        }
        problems
    }

    /// Repeats a check until it passes. Fails if it has not passed within a second after `from`.
    fn demand<T>(&mut self, from: Duration, check: impl Fn(&mut Self) -> Verdict<T>) -> T {
        let deadline = from.max(self.now()).max(self.deadlines.full_sync_at) + SYNC_TIME;
        loop {
            match check(self) {
                Ok(result) => return result,
                Err((rule, what)) if self.now() > deadline => self.fail(rule, what),
                Err(_) => self.pause(POLL_INTERVAL),
            }
        }
    }

    fn check_dns(&mut self, name: &'static str) -> Verdict<()> {
        let net = self.cluster.applications_net(NEIGHBOUR);
        let found = self.finish(readers::resolve(net, name));
        let mut healthy = BTreeSet::new();
        for host in self.hosts() {
            if let Some(node) = self.catalog(host).filter(|node| !node.is_failed) {
                let rows = node.services.iter();
                let rows = rows.filter(|(id, row)| row.name == name && node.may_serve(id));
                healthy.extend(rows.map(|(id, row)| (host, port(id, row.version))));
            }
        }
        if found.as_ref() == Some(&healthy) {
            return Ok(());
        }
        let what = format!("hosts and ports of {name} are {found:?} instead of {healthy:?}");
        Err((Broken::WrongDns, what))
    }

    /// Returns the service-related problems that an agent reports, if they are exactly the expected ones.
    fn check_status(&mut self, host: u8) -> Verdict<Vec<Problem>> {
        let api = self.apis[&host].clone();
        let read = self.finish(async move { api.get_json::<Diagnosis>(diagnosis::PATH).await });
        let read = read.map_err(|error| (Broken::WrongResponse, format!("n{host}: {error}")));
        let mut problems = read?.problems;
        problems.retain(|problem| [NOT_SYNCED, NOT_STORED].contains(&problem.kind.as_str()));

        self.judge();
        let agent = &self.agents[&host];
        let refused = self.deadlines.refused.iter().find(|entry| entry.0 == host);
        // Maintenance is the only change that an agent cannot store on a full disk.
        let unstored = agent.model.checks.iter().find(|(id, check)| {
            let stored = agent.before_full_disk.as_ref();
            check.definition.kind == Kind::Maintenance
                && stored.is_some_and(|old| !old.checks.contains_key(*id))
        });

        for (kind, reason, is_allowed) in [
            (
                NOT_SYNCED,
                refused.map(|(_, reason)| reason),
                self.may_be_refused(host),
            ),
            (NOT_STORED, unstored.map(|(id, _)| id), agent.is_disk_full),
        ] {
            match (problems.iter().find(|problem| problem.kind == kind), reason) {
                (None, Some(reason)) => {
                    let what = format!("n{host} does not report the problem {kind}: {reason}");
                    return Err((Broken::MissedProblem, what));
                }
                (Some(problem), None) if !is_allowed => {
                    return Err((Broken::FalseProblem, format!("n{host}: {}", problem.what)));
                }
                _ => {}
            }
        }
        Ok(problems)
    }

    /// Whether the servers may refuse a request although the model shows no difference. The request can be the agent's comparison
    /// with the catalog, or a check status that the model does not know exactly.
    fn may_be_refused(&self, host: u8) -> bool {
        let wanted = self.wanted(host);
        let checks = wanted.checks.iter();
        let inexact = checks.filter(|(_, row)| row.health.best != row.health.worst);
        let mut rows = inexact
            .map(|(id, _)| Row::Check(id.clone()))
            .chain([Row::Node]);
        let situation = self.situation(host, &wanted);
        situation.is_none_or(|situation| rows.any(|row| !situation.is_accepted(&row)))
    }

    /// Performs the steps of a remedy that it recognizes by a key phrase, and no other steps.
    fn follow_remedy(&mut self, host: u8, problem: &Problem) {
        let says = |phrase| problem.remedy.to_lowercase().contains(phrase);
        if problem.kind == NOT_STORED {
            return self.free_disk();
        }
        if says("operator limit") {
            self.set_limit(None);
        }
        if says("quota") {
            self.set_quota(Quota::Free);
        }
        if says("set-agent-token") && self.obstacles.lost.contains(&self.agents[&host].token) {
            self.agent(host).token = Token::Root;
            let body = json!({"Token": Token::Root.secret()});
            self.put(host, Token::Root, ("token/agent".to_owned(), body), 200);
        }
        if says("register") {
            self.register_again(host);
        }
    }

    /// Registers each definition that lacks a valid token again, with a valid token and otherwise unchanged.
    fn register_again(&mut self, host: u8) {
        if self.agents[&host].is_disk_full {
            self.free_disk();
        }

        let model = &self.agents[&host].model;
        let obstacles = &self.obstacles;
        let mut calls = Vec::new();
        let mut edits = Vec::new();
        for (service, source) in model.services.values() {
            if !obstacles.may_write(service.token, service.name) {
                let mut service = service.clone();
                service.token = Token::Root;
                match source {
                    Source::File => edits.push(Edit::Put(service)),
                    Source::Api => {
                        service.checks.clear();
                        calls.push(Call::Register(service));
                    }
                }
            }
        }

        for told in model.checks.values() {
            let mut check = told.definition.clone();
            let old = check.token.replace(Token::Root);
            let name = model.name_of(check.service);
            if check.kind != Kind::Maintenance
                && old.is_some_and(|old| !obstacles.may_write(old, name))
            {
                match told.source {
                    Source::File => edits.push(Edit::PutCheck(check)),
                    Source::Api => calls.push(Call::RegisterCheck(check)),
                }
            }
        }

        for call in calls {
            self.tell(host, &call);
        }
        if !edits.is_empty() {
            self.reload(host, &edits);
        }
    }
}
