//! The autopilot configuration.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::command::{Outcome, Refusal};
use super::{Change, Indexes};

/// The autopilot configuration. Names and defaults are Consul's, except for the default of `server_stabilization_time`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autopilot {
    /// Whether failed servers are removed when the quorum allows it.
    pub cleanup_dead_servers: bool,
    /// Maximum time without contact to the leader before a server is unhealthy.
    pub last_contact_threshold: Duration,
    /// Maximum number of log entries that a healthy server may lag behind. A server that lags more is not promoted.
    pub max_trailing_logs: u64,
    /// Minimum number of voters. Failed servers are not removed below it.
    pub min_quorum: u32,
    /// Time that a new server must be healthy before it becomes a voter.
    pub server_stabilization_time: Duration,
    /// Stored but without effect, as in Consul without an Enterprise licence.
    pub redundancy_zone_tag: String,
    /// Stored but without effect.
    pub disable_upgrade_migration: bool,
    /// Stored but without effect.
    pub upgrade_version_tag: String,
    /// Log index that first set the configuration. Set by the state.
    pub create_index: u64,
    /// Log index that last set the configuration. Set by the state.
    pub modify_index: u64,
}

impl Default for Autopilot {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(200),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Duration::ZERO,
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

/// Sets the configuration. `cas` is the expected modify index; 0 for never set.
pub(super) fn set(
    row: &mut Option<Autopilot>,
    change: &mut Change<'_>,
    new: &Autopilot,
    cas: Option<u64>,
) -> Outcome {
    let (created, modified) = row.as_ref().map_or((change.index, 0), |row| {
        (row.create_index, row.modify_index)
    });
    if cas.is_some_and(|cas| cas != modified) {
        return Outcome::Bool(false);
    }
    if new.last_contact_threshold.is_zero() {
        return Outcome::refuse(
            Refusal::InvalidAutopilot,
            "LastContactThreshold must be above 0",
        );
    }
    *row = Some(Autopilot {
        create_index: created,
        modify_index: change.index,
        ..new.clone()
    });
    change.changed_topics.autopilot();
    Outcome::Bool(true)
}

pub(super) fn indexes(row: Option<&Autopilot>) -> Indexes {
    Indexes::same(row.map_or(0, |row| row.modify_index))
}
