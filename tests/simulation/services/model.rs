//! The model of one agent: the state that it must have after the requests that it received. This module does no I/O.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use agent_state::CheckStatus::{self, Critical, Passing};

use super::definitions::{Check, Files, Id, Kind, Service, TCP_INTERVAL};
use super::obstacles::Token;
use super::plan::Call;
use super::view::{CheckRow, Health, ServiceRow, View};

/// The time interval within which an event takes effect at the agent.
pub(super) type Span = Range<Duration>;

#[derive(Clone, Default)]
pub(super) struct Model {
    pub(super) services: BTreeMap<Id, (Service, Source)>,
    pub(super) checks: BTreeMap<String, ToldCheck>,
    meta: u16,
    is_port_open: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Api,
    File,
}

#[derive(Clone)]
pub(super) struct ToldCheck {
    pub(super) definition: Check,
    pub(super) source: Source,
    /// Whether a TTL report may have made [`Token::Root`] available for syncing this check.
    pub(super) is_reported: bool,
    /// Whether a TTL report has definitely made [`Token::Root`] available, because the check had a different token.
    pub(super) has_lent_token: bool,
    /// Whether the check is from the API, and has had a token that reads only `db`. As an alias, it may then be critical.
    may_be_denied: bool,
    health: Health,
    /// When the TTL expires or the next probe runs, and the status from then on.
    next: (Span, CheckStatus),
}

impl Model {
    /// Applies a call, and returns the status of its response.
    pub(super) fn call(&mut self, call: &Call, at: &Span) -> u16 {
        let lacks = |id: Id| !id.is_empty() && !self.services.contains_key(id);
        match call {
            Call::Register(service) | Call::Replace(service) => {
                self.checks.retain(|id, old| {
                    let is_replaced = matches!(call, Call::Replace(_))
                        || (!service.checks.is_empty() && id.starts_with("_renamed:"));
                    !is_replaced
                        || old.definition.service != service.id
                        || old.definition.kind == Kind::Maintenance
                        || service.checks.iter().any(|new| is_known_as(new, id))
                });
                self.services
                    .insert(service.id, (service.clone(), Source::Api));
                for check in &service.checks {
                    self.put_check(check, Source::Api, at);
                }
            }
            Call::Deregister(id)
            | Call::BeginMaintenance(id, _)
            | Call::EndMaintenance(id)
            | Call::RegisterCheck(Check { service: id, .. })
                if lacks(id) =>
            {
                return 404;
            }
            Call::Deregister(id) => {
                self.services.remove(id);
                self.remove_orphans();
            }
            Call::RegisterCheck(check) => self.put_check(check, Source::Api, at),
            Call::DeregisterCheck(id) => return self.checks.remove(*id).map_or(404, |_| 200),
            Call::Report(id, status) => {
                let token = self
                    .checks
                    .get(*id)
                    .map(|check| self.token_of(&check.definition));
                let Some(check) = self.checks.get_mut(*id) else {
                    return 404;
                };
                if !matches!(check.definition.kind, Kind::Ttl(_)) {
                    return 500;
                }
                check.health = Health::exactly(*status);
                check.is_reported = true;
                check.has_lent_token |= token != Some(Token::Root);
                check.next = next(check.definition.kind, self.is_port_open, at);
            }
            Call::BeginMaintenance(service, token) => {
                let check = Check {
                    id: maintenance_id(service),
                    service,
                    version: 0,
                    kind: Kind::Maintenance,
                    initial: Critical,
                    token: service.is_empty().then_some(*token),
                };
                if !self.checks.contains_key(&check.id) {
                    self.put_check(&check, Source::Api, at);
                }
            }
            Call::EndMaintenance(service) => drop(self.checks.remove(&maintenance_id(service))),
        }
        self.note_denials();
        200
    }

    /// Reloads the configuration files. Their definitions replace those from the API, and definitions that are no longer in the
    /// files are removed.
    pub(super) fn reload(&mut self, files: &Files, at: &Span) {
        self.meta = files.meta;
        self.services.retain(|_, old| old.1 == Source::Api);
        for service in &files.services {
            self.services
                .insert(service.id, (service.clone(), Source::File));
        }

        self.checks.retain(|id, old| {
            old.source == Source::Api || files.all_checks().any(|new| is_known_as(new, id))
        });
        let before = self.checks.clone();
        self.remove_orphans();

        for check in files.all_checks() {
            let old = before.get(&check.id);
            if old.is_some_and(|old| old.source == Source::File && old.definition == *check) {
                continue;
            }
            self.put_check(check, Source::File, at);
            // If the check's previous service is removed, the agent may treat the check as either new or replaced.
            if let Some((new, old)) = self.checks.get_mut(&check.id).zip(old) {
                new.health = new.health.or(old.health(at));
            }
        }
        self.note_denials();
    }

    /// Models a start of the agent. This is a reload, after which a TCP check may be critical until its first result.
    pub(super) fn start(&mut self, files: &Files, at: &Span) {
        let before = self.checks.clone();
        self.reload(files, at);
        self.set_port(self.is_port_open, at);
        for (id, check) in &mut self.checks {
            check.is_reported = false;
            check.has_lent_token = false;
            if check.definition.kind == Kind::Tcp {
                check.health.worst = Critical;
            }
            // No rule specifies whether a check that was edited while the agent was down keeps its status and deadline.
            let edited = before.get(id);
            let edited = edited.filter(|old| old.definition != check.definition);
            if let Some(old) = edited {
                check.health = check.health.or(Health::exactly(check.definition.initial));
                check.next.0.start = check.next.0.start.min(old.next.0.start);
            }
        }
    }

    /// Models a start from a disk that may still hold this earlier state. The deadline of a TTL check that was added later was
    /// then never stored, so the agent must assume that it has passed.
    pub(super) fn start_outdated(&mut self, files: &Files, at: &Span) {
        let stored = self.checks.clone();
        self.start(files, at);
        for (id, check) in &mut self.checks {
            if matches!(check.definition.kind, Kind::Ttl(_)) && !stored.contains_key(id) {
                check.next.0.start = Duration::ZERO;
            }
        }
    }

    pub(super) fn set_port(&mut self, is_open: bool, at: &Span) {
        self.is_port_open = is_open;
        for check in self.checks.values_mut() {
            if check.definition.kind == Kind::Tcp {
                check.health = check.health(at);
                check.next = next(Kind::Tcp, is_open, at);
            }
        }
    }

    /// Lets TTLs of up to `ttl_max` expire early: a power loss may lose their last report, and a clock may jump.
    pub(super) fn allow_early_expiry(&mut self, ttl_max: Duration) {
        for check in self.checks.values_mut() {
            if matches!(check.definition.kind, Kind::Ttl(ttl) if ttl <= ttl_max) {
                check.next.0.start = Duration::ZERO;
            }
        }
    }

    /// Updates the model after a crash that may have lost changes. Each row is taken from the earlier state that matches what the
    /// agent reports. A row that matches no state is left unchanged, so that the next comparison fails.
    pub(super) fn adopt(&mut self, earlier: &[Self], seen: &View) {
        for state in earlier {
            self.services
                .retain(|id, _| state.services.contains_key(id) || seen.services.contains_key(*id));
            self.checks
                .retain(|id, _| state.checks.contains_key(id) || seen.checks.contains_key(id));
            for (id, old) in &state.services {
                if seen.services.get(*id).map(|row| row.version) == Some(old.0.version) {
                    self.services.insert(id, old.clone());
                }
            }
            for (id, old) in &state.checks {
                if seen.checks.get(id).map(|row| row.version) != Some(old.definition.version) {
                    continue;
                }
                let mut check = old.clone();
                let new = self.checks.get(id);
                if let Some(new) = new.filter(|new| new.definition == old.definition) {
                    let old_span = &old.next.0;
                    let new_span = &new.next.0;
                    check.health = old.health.or(new.health);
                    check.next.0 =
                        old_span.start.min(new_span.start)..old_span.end.max(new_span.end);
                }
                self.checks.insert(id.clone(), check);
            }
        }
        self.remove_orphans();
    }

    /// The rows that the agent has. `remote` gives the health of a remote alias from its target and its token.
    pub(super) fn view(&self, at: &Span, remote: &dyn Fn(Id, Token) -> Health) -> View {
        let direct = |check: &ToldCheck| match check.definition.kind {
            Kind::RemoteAlias(target) => remote(target, self.token_of(&check.definition)),
            _ => check.health(at),
        };
        let services = self.services.values().map(|(service, _)| {
            let name = service.name.to_owned();
            let version = service.version;
            (service.id.to_owned(), ServiceRow { name, version })
        });

        let checks = self.checks.iter().map(|(id, check)| {
            let row = CheckRow {
                service: check.definition.service.to_owned(),
                service_name: self.name_of(check.definition.service).to_owned(),
                version: check.definition.version,
                health: match check.definition.kind {
                    Kind::Alias(target) => {
                        check.or_denied(self.aliased(target, &direct, &mut Vec::new()))
                    }
                    _ => direct(check),
                },
            };
            (id.clone(), row)
        });
        View {
            services: services.collect(),
            checks: checks.collect(),
            meta: Some(self.meta),
            is_failed: false,
        }
    }

    pub(super) fn token_of(&self, check: &Check) -> Token {
        let of_service = || self.services[check.service].0.token;
        check.token.unwrap_or_else(of_service)
    }

    /// The tokens with which a failure or recovery of a check may be written, in the order in which they are tried. Each is
    /// paired with the service name that it needs write access to (empty for the node).
    pub(super) fn reporters(&self, id: &str, agent: Token) -> Vec<(Token, &'static str)> {
        let told = &self.checks[id];
        let check = &self.checks[id].definition;
        let tokens = [
            Some(self.token_of(check)),
            told.has_lent_token.then_some(Token::Root),
            self.services
                .get(check.service)
                .map(|(service, _)| service.token),
        ];
        let name = self.name_of(check.service);
        let tokens = tokens.into_iter().flatten().map(|token| (token, name));
        tokens.chain([(agent, "")]).collect()
    }

    /// The name of a service; empty for the node.
    pub(super) fn name_of(&self, id: &str) -> &'static str {
        self.services.get(id).map_or("", |told| told.0.name)
    }

    /// The worst health among the checks of a service and of the node, following chains and cycles of aliases.
    fn aliased(&self, id: Id, direct: &dyn Fn(&ToldCheck) -> Health, met: &mut Vec<Id>) -> Health {
        if !self.services.contains_key(id) {
            return Health::exactly(Critical);
        }
        met.push(id);
        let checks = self.checks.values();
        let checks = checks.filter(|check| ["", id].contains(&check.definition.service));
        Health::worst_of(checks.map(|check| match check.definition.kind {
            Kind::Alias(target) if met.contains(&target) => {
                check.or_denied(Health::exactly(Passing))
            }
            Kind::Alias(target) => check.or_denied(self.aliased(target, direct, met)),
            _ => direct(check),
        }))
    }

    /// Adds or replaces a check. A replaced check keeps its status. If its target changes and its instance has moved, its status
    /// is no better than the initial status. The model does not track moves, so it allows both outcomes until the first result.
    fn put_check(&mut self, check: &Check, source: Source, at: &Span) {
        if let Some(old) = self.checks.get(&check.id)
            && (old.source == Source::Api || source == Source::Api)
            && displaces(check, &old.definition)
        {
            self.rename_check(&check.id, &substitute_id(&old.definition));
        }
        self.rename_check(&substitute_id(check), &check.id);

        let initial = Health::exactly(check.initial);
        let reset = |old: &ToldCheck| Health::worst_of([old.health(at), initial].into_iter());
        let inherited = |old: &ToldCheck| match (old.definition.kind, check.kind) {
            (Kind::Ttl(_), Kind::Ttl(_)) | (Kind::Tcp, Kind::Tcp) => old.health(at),
            _ => reset(old).or(old.health(at)),
        };
        let told = ToldCheck {
            definition: check.clone(),
            source,
            is_reported: false,
            has_lent_token: false,
            may_be_denied: false,
            health: self.checks.get(&check.id).map_or(initial, inherited),
            next: next(check.kind, self.is_port_open, at),
        };
        self.checks.insert(check.id.clone(), told);
    }

    fn rename_check(&mut self, from: &str, to: &str) {
        if let Some(mut check) = self.checks.remove(from) {
            to.clone_into(&mut check.definition.id);
            self.checks.insert(to.to_owned(), check);
        }
    }

    fn note_denials(&mut self) {
        for check in self.checks.values_mut() {
            let service = self.services.get(check.definition.service);
            let token = check.definition.token.or(service.map(|told| told.0.token));
            check.may_be_denied |= check.source == Source::Api && token == Some(Token::Db);
        }
    }

    fn remove_orphans(&mut self) {
        let exists = |id: Id| id.is_empty() || self.services.contains_key(id);
        self.checks
            .retain(|_, check| exists(check.definition.service));
    }
}

impl ToldCheck {
    /// The health of this alias, given that of its target.
    fn or_denied(&self, health: Health) -> Health {
        if self.may_be_denied {
            health.or(Health::exactly(Critical))
        } else {
            health
        }
    }

    fn health(&self, at: &Span) -> Health {
        let change = &self.next.0;
        let after = Health::exactly(self.next.1);
        match self.definition.kind {
            Kind::Alias(_) | Kind::RemoteAlias(_) => Health::ANY,
            _ if at.end < change.start => self.health,
            _ if at.start > change.end => after,
            _ => self.health.or(after),
        }
    }
}

fn next(kind: Kind, is_port_open: bool, at: &Span) -> (Span, CheckStatus) {
    match kind {
        Kind::Ttl(ttl) => (at.start + ttl..at.end + ttl, Critical),
        Kind::Tcp if is_port_open => (at.start..at.end + TCP_INTERVAL, Passing),
        _ => (at.start..at.end + TCP_INTERVAL, Critical),
    }
}

/// Whether `old` stays under its [`substitute_id`] when `new` takes its ID.
fn displaces(new: &Check, old: &Check) -> bool {
    let has_same_target =
        new.kind == old.kind || matches!((new.kind, old.kind), (Kind::Ttl(_), Kind::Ttl(_)));
    let is_of_node = new.service.is_empty() || old.service.is_empty();
    new.service != old.service && !(is_of_node && has_same_target)
}

fn substitute_id(check: &Check) -> String {
    format!("_renamed:{}:{}", check.service, check.id)
}

fn is_known_as(check: &Check, id: &str) -> bool {
    check.id == id || substitute_id(check) == id
}

fn maintenance_id(service: &str) -> String {
    match service {
        "" => "_node_maintenance".to_owned(),
        id => format!("_service_maintenance:{id}"),
    }
}
