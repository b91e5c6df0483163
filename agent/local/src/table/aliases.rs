//! Alias checks for this node and its services, whose status follows from other checks.

use std::sync::Arc;

use tokio::time::Instant;

use super::{LocalCheck, Table, owner_of};
use agent_acl::{Access, Permissions};
use agent_config::service_definition::{CheckDefinition, Kind};
use agent_state::{Check, CheckStatus};

/// The party that registered a check.
#[derive(Debug, Clone)]
pub(super) enum Registrant {
    /// The agent itself, which may read every check.
    Agent,
    /// A caller of the API, with these permissions.
    Caller(Permissions),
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

    /// Returns the worst status, with its output, among the checks of `service`, of the node, and of the services that their
    /// alias checks refer to. Also returns whether all checks with that status still await their first result.
    fn health_of(&self, alias: &LocalCheck, service: &str) -> ((CheckStatus, String), bool) {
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
        };
        // After a restart, the registrant's permissions are unknown, so only a shared token proves that it may read the check.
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
