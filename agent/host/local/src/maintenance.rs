//! The check that represents maintenance mode.

use std::time::Duration;

use serde_json::json;

use agent_acl::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use agent_config::service_definition::{CheckDefinition, Kind, RawDefinition};
use agent_state::CheckStatus;
use agent_types::Secret;

/// Field in a stored maintenance check that holds the request's token, if the service comes from a configuration file. Only
/// Consul uses this token, after `agent takeover undo`. It is stored because that command cannot know the service's own token.
pub(super) const CALLER_TOKEN: &str = "callertoken";

/// The ID of the check for a service, or for the node if `service` is empty.
pub(super) fn id(service: &str) -> String {
    match service {
        "" => NODE_MAINTENANCE.to_owned(),
        _ => format!("{SERVICE_MAINTENANCE}{service}"),
    }
}

/// The check in its stored form.
pub(super) fn definition(service: &str, reason: &str, token: &str) -> RawDefinition {
    RawDefinition(json!({
        "maintenance": id(service),
        "serviceid": service,
        "notes": reason,
        "token": token,
    }))
}

/// Reads the stored form; `None` for any other check.
pub(super) fn read(raw: &RawDefinition) -> Option<CheckDefinition> {
    let id = raw.0["maintenance"].as_str()?;
    let [service, reason, token] =
        ["serviceid", "notes", "token"].map(|key| raw.0[key].as_str().unwrap_or_default());
    Some(check(id, service, reason, token))
}

/// Creates a critical placeholder for a check whose definition cannot be loaded, which keeps its service or node out of service.
pub(super) fn for_damaged_check(id: &str, service: &str) -> CheckDefinition {
    let reason = "The file of this check in the data directory is damaged: register the check again, or deregister it";
    CheckDefinition {
        name: "Damaged check".to_owned(),
        ..check(id, service, reason, "")
    }
}

fn check(id: &str, service: &str, reason: &str, token: &str) -> CheckDefinition {
    let (what, name) = match service {
        "" => ("node", "Node Maintenance Mode"),
        _ => ("service", "Service Maintenance Mode"),
    };
    let notes = match reason {
        "" => format!(
            "Maintenance mode is enabled for this {what}, but no reason was provided. This is a default message."
        ),
        reason => reason.to_owned(),
    };
    CheckDefinition {
        id: id.to_owned(),
        name: name.to_owned(),
        notes,
        service_id: service.to_owned(),
        status: CheckStatus::Critical,
        kind: Kind::Maintenance,
        interval: Duration::ZERO,
        configured_timeout: Duration::ZERO,
        output_max: None,
        deregister_after: None,
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 0,
        token: Secret(token.to_owned()),
    }
}
