//! Rules 16 to 18 and 21: which differences between an agent and the catalog must be resolved, and which changes must never be
//! visible. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_state::CheckStatus::{Critical, Passing};

use super::Broken;
use super::definitions::LARGE;
use super::model::Model;
use super::obstacles::{Obstacles, Quota, Token};
use super::view::{Health, Row, ServiceRow, View};

/// The state of an agent that is connected to a working cluster.
pub(super) struct Situation<'a> {
    pub(super) host: u8,
    pub(super) agent_token: Token,
    pub(super) model: &'a Model,
    pub(super) wanted: &'a View,
    pub(super) catalog: &'a View,
    pub(super) obstacles: &'a Obstacles,
}

impl Situation<'_> {
    /// The rule that is broken if this row stays different; `None` if the servers may refuse it.
    pub(super) fn duty(&self, row: &Row) -> Option<Broken> {
        let has_agent_token = self.obstacles.may_write(self.agent_token, "");
        if self.is_bad_news(row) && (has_agent_token || self.is_result_with_right(row)) {
            return Some(Broken::LateBadNews);
        }
        let is_due = match row {
            _ if has_agent_token && self.is_accepted(row) => true,
            Row::Node => false,
            Row::Service(id) => self.is_new_instance(id) && self.is_accepted(row),
            Row::Check(id) => {
                self.is_accepted_recovery(id) && (has_agent_token || self.is_instance_well(id))
            }
        };
        is_due.then_some(Broken::LateGoodNews)
    }

    /// Whether registering an instance overwrites no catalog row, so that the instance's own token is sufficient.
    fn is_new_instance(&self, id: &str) -> bool {
        !self.is_listed(id)
            && !self
                .wanted
                .checks_of(id)
                .iter()
                .any(|id| self.catalog.checks.contains_key(id))
    }

    /// Rule 21: whether a check's status has improved, and a token with write permission is tried before any rate-limited token.
    fn is_accepted_recovery(&self, id: &str) -> bool {
        let both = self.wanted.checks.get(id).zip(self.catalog.checks.get(id));
        both.is_some_and(|(new, old)| {
            new.service == old.service && new.health.worst < old.health.best
        }) && self
            .model
            .reporters(id, self.agent_token)
            .into_iter()
            .take_while(|(token, _)| !self.obstacles.is_limited(self.host, *token))
            .any(|(token, name)| self.obstacles.may_write(token, name))
    }

    /// Whether the instance that owns a check is up to date in the catalog, and has no critical check that could delay a
    /// recovery.
    fn is_instance_well(&self, id: &str) -> bool {
        let service = &self.wanted.checks[id].service;
        let mut checks = self.wanted.checks.values();
        self.wanted.services.get(service) == self.catalog.services.get(service)
            && !checks.any(|check| check.service == *service && check.health.worst == Critical)
    }

    fn is_bad_news(&self, row: &Row) -> bool {
        match row {
            Row::Node => false,
            Row::Service(id) => !self.wanted.services.contains_key(id),
            Row::Check(id) => match (self.wanted.checks.get(id), self.catalog.checks.get(id)) {
                (Some(new), Some(old)) if new.service == old.service => {
                    new.health.best > old.health.best
                }
                (Some(new), _) => new.health.best > Passing && self.is_listed(&new.service),
                // The removal of the check may wait for a refused registration that replaces it.
                (None, Some(old)) => {
                    !self.is_service_refused(&old.service)
                        && !self.are_all_checks_refused(&old.service)
                }
                (None, None) => false,
            },
        }
    }

    /// Whether only the status of a check differs, and one of the check's tokens has permission to write it.
    fn is_result_with_right(&self, row: &Row) -> bool {
        let Row::Check(id) = row else {
            return false;
        };
        let both = self.wanted.checks.get(id).zip(self.catalog.checks.get(id));
        both.is_some_and(|(new, old)| {
            let mut reporters = self.model.reporters(id, self.agent_token).into_iter();
            new.has_definition_of(old)
                && reporters.any(|(token, name)| self.obstacles.may_write(token, name))
        })
    }

    /// Whether the servers must accept the agent's version of this row.
    pub(super) fn is_accepted(&self, row: &Row) -> bool {
        let may_write_node = self.obstacles.accepts(self.host, self.agent_token, "");
        match row {
            Row::Node => may_write_node,
            _ if !may_write_node && !self.is_listed("") => false,
            Row::Service(id) => !self.is_service_refused(id),
            Row::Check(id) => self.wanted.checks.get(id).is_some_and(|new| {
                self.accepts_check(id) && !self.is_service_refused(&new.service)
            }),
        }
    }

    /// Whether a service needs to be written, and the servers may refuse the service or a check that is sent with it.
    fn is_service_refused(&self, id: &str) -> bool {
        let Some((service, _)) = self.model.services.get(id) else {
            return false;
        };
        self.wanted.services.get(id) != self.catalog.services.get(id)
            && ((self.obstacles.quota == Quota::Full && id == LARGE)
                || !(self.obstacles).accepts(self.host, service.token, service.name)
                || !(self.wanted.checks_of(id).iter()).all(|id| self.accepts_check(id)))
    }

    /// Whether a service has checks, none of them is in the catalog, and the servers may refuse all of them. In that case rule 17
    /// keeps an old check in the catalog.
    fn are_all_checks_refused(&self, id: &str) -> bool {
        let wanted = self.wanted.checks_of(id);
        !id.is_empty()
            && !wanted.is_empty()
            && wanted.is_disjoint(&self.catalog.checks_of(id))
            && !wanted.iter().any(|id| self.accepts_check(id))
    }

    fn accepts_check(&self, id: &str) -> bool {
        let check = &self.model.checks[id].definition;
        let name = self.model.name_of(check.service);
        self.obstacles
            .accepts(self.host, self.model.token_of(check), name)
    }

    fn is_listed(&self, service: &str) -> bool {
        match service {
            "" => self.catalog.meta.is_some(),
            id => self.catalog.services.contains_key(id),
        }
    }
}

/// The states that an agent has had since the catalog and the watchers last caught up with it.
#[derive(Default)]
pub(super) struct Recent {
    /// The agent's views, each with the last time at which it was current.
    views: Vec<(View, Duration)>,
    /// The rows for which the agent has had a token with write permission, each with the last time that it did.
    permitted: BTreeMap<Row, Duration>,
    /// The service definitions whose own token has had write permission at any time. The token of a TTL update may write them.
    once_permitted: Vec<(String, ServiceRow)>,
}

impl Recent {
    pub(super) fn note(
        &mut self,
        now: Duration,
        model: &Model,
        agent: Token,
        obstacles: &Obstacles,
    ) {
        let mut view = model.view(&(now..now), &|_, _| Health::ANY);
        // A failed node check that no token may report cannot keep instances from being served.
        for (id, check) in view
            .checks
            .iter_mut()
            .filter(|(_, check)| check.service.is_empty())
        {
            let mut reporters = model.reporters(id, agent).into_iter();
            if !reporters.any(|(token, name)| obstacles.may_write(token, name)) {
                check.health.best = Passing;
            }
        }

        if obstacles.may_write(agent, "") {
            self.permitted.insert(Row::Node, now);
        }
        if let Some(last) = self.views.last_mut() {
            last.1 = now;
        }
        if self.views.last().is_none_or(|last| last.0 != view) {
            self.views.push((view, now));
        }

        for (service, _) in model.services.values() {
            let row = ServiceRow {
                name: service.name.to_owned(),
                version: service.version,
            };
            let definition = (service.id.to_owned(), row);
            let may_write = obstacles.may_write(service.token, service.name);
            let was_permitted = self.once_permitted.contains(&definition);
            if may_write && !was_permitted {
                self.once_permitted.push(definition);
            }
            let mut checks = model.checks.values();
            let has_lent_token =
                checks.any(|told| told.definition.service == service.id && told.has_lent_token);
            if may_write || (was_permitted && has_lent_token) {
                self.permitted
                    .insert(Row::Service(service.id.to_owned()), now);
            }
        }
        for (id, told) in &model.checks {
            let check = &told.definition;
            if told.is_reported
                || obstacles.may_write(model.token_of(check), model.name_of(check.service))
            {
                self.permitted.insert(Row::Check(id.clone()), now);
            }
        }
    }

    pub(super) fn forget(&mut self, before: Duration) {
        self.views.retain(|(_, until)| *until >= before);
        self.permitted.retain(|_, until| *until >= before);
    }

    /// Checks the change between two consecutive responses to a blocking query.
    pub(super) fn check_change(&self, old: &View, new: &View) -> Result<(), (Broken, String)> {
        let is_permitted = |id: &str| self.permitted.contains_key(&Row::Service(id.to_owned()));
        for (id, row) in &new.services {
            let views = self.views.iter().map(|(view, _)| view);
            let mut views = views.filter(|view| view.services.contains_key(id));
            let checks = new.checks_of(id);
            let is_new = old.services.get(id) != Some(row);
            if is_new && !is_permitted(id) {
                return Err((Broken::NoRight, format!("{id} is registered")));
            }
            let is_complete = |view: &View| view.checks_of(id).is_subset(&checks);
            if is_new && !views.clone().any(is_complete) {
                return Err((Broken::WithoutChecks, format!("{id} lacks a check")));
            }
            if new.may_serve(id) && !old.may_serve(id) && !views.any(|view| view.may_serve(id)) {
                return Err((Broken::DeadServed, format!("{id} becomes healthy")));
            }
        }

        for (id, row) in &new.checks {
            let has_failed = |view: &View| {
                view.checks
                    .get(id)
                    .is_some_and(|check| check.health.worst > Passing)
            };
            // A blocking query may have skipped the failure.
            let is_recovery =
                has_failed(old) || self.views.iter().any(|(view, _)| has_failed(view));
            let is_permitted_recovery = is_recovery && self.permitted.contains_key(&Row::Node);
            if row.health.best == Passing
                && old.checks.get(id) != Some(row)
                && !old.services.is_empty()
                && !is_permitted_recovery
                && !self.permitted.contains_key(&Row::Check(id.clone()))
                && !is_permitted(&row.service)
            {
                return Err((Broken::NoRight, format!("{id} passes")));
            }
        }
        Ok(())
    }
}
