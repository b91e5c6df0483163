//! The check that represents maintenance mode.

use std::time::Duration;

use crate::service_definition::{CheckDefinition, Kind};
use agent_state::CheckStatus;
use agent_types::Secret;

/// Creates the critical check that puts the node or a service into maintenance mode.
pub(super) fn maintenance(id: &str, service: &str, reason: &str, token: &str) -> CheckDefinition {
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
