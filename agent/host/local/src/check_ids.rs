//! New IDs for checks whose own ID is taken. Dropping such a check would leave its instance passing. Does no I/O.

use std::sync::Arc;

use super::definitions::Source;
use agent_acl::reserved_for;
use agent_config::service_definition::CheckDefinition;
use agent_state::SERF_HEALTH;

/// Prefix of the IDs that the agent assigns.
pub(super) const RENAMED: &str = "_renamed:";

/// Whether the leader, or the maintenance mode of another owner, would overwrite a check. A check may have the maintenance ID of
/// its own service or node, which is how programs register an instance in maintenance mode.
pub(super) fn has_reserved_id(check: &CheckDefinition) -> bool {
    check.id == SERF_HEALTH
        || reserved_for(&check.id).is_some_and(|owner| owner != check.service_id)
}

/// The ID that a check has while a check of another owner uses its own.
pub(super) fn substitute_id(check: &CheckDefinition) -> String {
    format!("{RENAMED}{}:{}", check.service_id, check.id)
}

/// Changes the ID of a check, also in its stored form.
pub(super) fn set_id(check: &mut CheckDefinition, source: &mut Source, id: &str) {
    id.clone_into(&mut check.id);
    if let Source::Api(raw) = source {
        Arc::make_mut(raw).0["checkid"] = id.into();
    }
}

pub(super) fn warn_about_new_id(check: &CheckDefinition, new_id: &str) {
    tracing::warn!(
        target: "agent",
        "The ID of a check is reserved or in use, so the check continues under another ID; give it an ID of its own: check={} service={:?} new_id={new_id}",
        check.id, check.service_id
    );
}
