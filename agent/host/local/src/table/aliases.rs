//! Alias checks for this node and its services, whose status follows from other checks.

use std::sync::Arc;

use tokio::time::Instant;

use super::{CatalogToken, LocalCheck, Table, owner_of};
use crate::definitions::Source;
use agent_acl::{Access, Permissions, Resource};
use agent_config::service_definition::{CheckDefinition, Kind, sidecar_id};
use agent_state::{Check, CheckStatus};

/// The party that registered a check.
#[derive(Debug, Clone)]
pub(super) enum Registrant {
    /// The agent itself, which may read every check.
    Agent,
    /// A caller of the API, with these permissions.
    Caller(Permissions),
    /// A caller from before the restart, whose token is not resolved yet or no longer exists.
    Unknown {
        /// Whether ACLs hid the target of this alias check before the restart.
        was_denied: bool,
    },
}

/// Output of a failing alias check whose registrant may not read the check that causes the failure.
pub(crate) const WITHOUT_DETAILS: &str =
    "The aliased node or service is failing or missing. Details need a token that can read it";

impl Table {
    /// Recomputes the status and output of all local alias checks.
    pub(super) fn refresh_aliases(&mut self, now: Instant) {
        let results = self.checks.iter().filter_map(|(id, check)| {
            Some((id.clone(), self.health_of(check, self.alias_target(check)?)))
        });
        for (id, ((status, output), awaits_result)) in results.collect::<Vec<_>>() {
            let Some(check) = self.checks.get_mut(&id) else {
                continue;
            };
            check.awaits_result = awaits_result;
            check.track_critical(status, now);
            if check.row.status != status || check.row.output != output {
                let row = Arc::make_mut(&mut check.row);
                row.status = status;
                row.output = output;
            }
        }
    }

    /// The tokens whose permissions decide whether an alias check may follow its target.
    pub(crate) fn alias_tokens(&self) -> Vec<CatalogToken> {
        let mut tokens = Vec::new();
        for token in self
            .checks
            .values()
            .filter_map(|check| self.alias_token(check))
        {
            if !tokens.contains(token) {
                tokens.push(token.clone());
            }
        }
        tokens
    }

    /// Applies the current permissions of one of the [`Table::alias_tokens`]. Returns whether they have changed.
    pub(crate) fn set_alias_permissions(
        &mut self,
        token: &CatalogToken,
        permissions: &Permissions,
        now: Instant,
    ) -> bool {
        let is_outdated = |check: &&LocalCheck| {
            self.alias_token(check) == Some(token)
                && !matches!(&check.registrant, Registrant::Caller(old) if old.are_same_as(permissions))
        };
        let outdated = self.checks.values().filter(is_outdated);
        let ids: Vec<String> = outdated.map(|check| check.row.check_id.clone()).collect();
        if ids.is_empty() {
            return false;
        }

        for id in ids {
            if let Some(check) = self.checks.get_mut(&id) {
                check.registrant = Registrant::Caller(permissions.clone());
            }
        }
        self.refresh_aliases(now);
        true
    }

    /// If `check` is a local alias of a service that its registrant may not read, returns the ID of that service.
    pub(super) fn denied_target<'a>(&self, check: &'a LocalCheck) -> Option<&'a str> {
        self.alias_token(check)?;
        let target = self.alias_target(check)?;
        let name = &self.services.get(target)?.row.service;
        let may_read = match &check.registrant {
            Registrant::Agent => true,
            Registrant::Caller(permissions) => {
                permissions.may(Resource::Service, name, Access::Read)
            }
            Registrant::Unknown { was_denied } => !was_denied,
        };
        (!may_read).then_some(target)
    }

    /// The token of a local alias check, if that token needs `service:read` on the target. The node needs no permission, because
    /// its checks are part of every instance's health.
    fn alias_token(&self, check: &LocalCheck) -> Option<&CatalogToken> {
        let target = self.alias_target(check)?;
        let token = self.token_of_check(&check.row.check_id)?;
        let owner = &check.row.service_id;
        let is_sidecar = self.services.get(owner).is_some_and(|own| own.sidecar);
        let is_own = target == owner
            || (is_sidecar && *owner == sidecar_id(target))
            || self
                .services
                .get(target)
                .is_some_and(|service| service.token == *token);
        let needs_permission = !target.is_empty() && !is_own && check.source != Source::File;
        needs_permission.then_some(token)
    }

    /// Returns the worst status, with its output, among the checks of `service`, of the node, and of the services that their
    /// alias checks refer to. Also returns whether all checks with that status still await their first result.
    fn health_of(&self, alias: &LocalCheck, service: &str) -> ((CheckStatus, String), bool) {
        if let Some(target) = self.denied_target(alias) {
            let output = format!(
                "Service {target} cannot be read: the token of this check needs service:read on it"
            );
            return ((CheckStatus::Critical, output), false);
        }

        let mut services = vec![service, ""];
        let mut sources = Vec::new();
        let mut next = 0;
        let mut follows_hidden_alias = false;
        let hidden = |status| (status, WITHOUT_DETAILS.to_owned());
        while let Some(&service) = services.get(next) {
            next += 1;
            if !self.has_owner(service) {
                if follows_hidden_alias {
                    return (hidden(CheckStatus::Critical), false);
                }
                return (missing(service, &self.node.node), false);
            }
            for check in self.checks_of(service) {
                match self.alias_target(check) {
                    Some(_) if self.denied_target(check).is_some() => {
                        return (hidden(CheckStatus::Critical), false);
                    }
                    Some(target) if services.contains(&target) => {}
                    Some(target) => {
                        follows_hidden_alias |= !self.may_quote(alias, check);
                        services.push(target);
                    }
                    None => sources.push(check),
                }
            }
        }

        sources.sort_by_key(|check| &check.row.check_id);
        let mut health = worst(sources.iter().map(|check| &*check.row));
        let cause = sources.iter().find(|check| check.row.status == health.0);
        if health.0 != CheckStatus::Passing
            && cause.is_some_and(|cause| !self.may_quote(alias, cause))
        {
            health = hidden(health.0);
        }

        let awaits_result = sources
            .iter()
            .all(|check| check.awaits_result || check.row.status < health.0);
        (health, awaits_result)
    }

    /// Whether the output of an alias may repeat the name and output of another check.
    fn may_quote(&self, alias: &LocalCheck, other: &LocalCheck) -> bool {
        let (resource, name) = owner_of(&other.row);
        let may_read = match &alias.registrant {
            Registrant::Agent => true,
            Registrant::Caller(permissions) => permissions.may(resource, name, Access::Read),
            Registrant::Unknown { .. } => false,
        };
        // While the registrant's permissions are unknown, only a shared token proves that it may read the check.
        may_read
            || self.token_of_check(&alias.row.check_id) == self.token_of_check(&other.row.check_id)
    }

    /// If `check` is a local alias, returns the ID of the aliased service, which is empty for the node.
    fn alias_target<'a>(&self, check: &'a LocalCheck) -> Option<&'a str> {
        match &check.definition.kind {
            Kind::Alias { service, .. } if is_local_alias(&check.definition, &self.node.node) => {
                Some(service)
            }
            _ => None,
        }
    }
}

/// Whether a check is an alias for something on this node.
pub(crate) fn is_local_alias(definition: &CheckDefinition, own: &str) -> bool {
    matches!(&definition.kind, Kind::Alias { node, .. } if node.is_empty() || node.eq_ignore_ascii_case(own))
}

/// Status and output of an alias for a service that does not exist.
pub(crate) fn missing(service: &str, node: &str) -> (CheckStatus, String) {
    let output = format!("Service {service} could not be found on node {node}");
    (CheckStatus::Critical, output)
}

/// The worst status among the checks, with its output.
pub(crate) fn worst<'a>(checks: impl Iterator<Item = &'a Check>) -> (CheckStatus, String) {
    let mut found: Option<&Check> = None;
    for check in checks {
        if found.is_none_or(|worst| check.status > worst.status) {
            found = Some(check);
        }
    }
    match found {
        None => (CheckStatus::Passing, "No checks found.".to_owned()),
        Some(check) if check.status == CheckStatus::Passing => {
            (CheckStatus::Passing, "All checks passing.".to_owned())
        }
        Some(check) => {
            let output = format!("Aliased check {:?} failing: {}", check.name, check.output);
            (check.status, output)
        }
    }
}
