//! Prepared queries and the autopilot configuration.

use std::time::Duration;

use serde_json::Value;

use super::fields::{number, row, set, text};
use super::{PEERING, Refused};
use agent_state::{Autopilot, PreparedQuery};

/// Converts a prepared query.
pub(super) fn query(mut fields: Value) -> Result<PreparedQuery, Refused> {
    let name = text(&fields, "Name").to_owned();
    let none = Value::Null;
    let service = fields.get("Service").unwrap_or(&none);
    let targets = service
        .pointer("/Failover/Targets")
        .and_then(Value::as_array);
    let targets = targets.cloned().unwrap_or_default();
    let has_peer = |object: &Value| {
        let names = ["Peer", "SamenessGroup"];
        names.iter().any(|name| !text(object, name).is_empty())
    };
    if has_peer(service) || targets.iter().any(has_peer) {
        return Err(Refused(PEERING, name));
    }
    if !targets.is_empty()
        && let Some(failover) = fields.pointer_mut("/Service/Failover")
    {
        // Without peers, a list of targets is a list of datacenters.
        let datacenters = targets.iter().map(|target| text(target, "Datacenter"));
        set(failover, "Datacenters", datacenters.collect());
    }
    Ok(row(&PreparedQuery::default(), fields)?)
}

/// Converts the autopilot configuration.
pub(super) fn autopilot(fields: &Value) -> Autopilot {
    let is_set = |name: &str| fields.get(name) == Some(&Value::Bool(true));
    let time = |name: &str| Duration::from_nanos(number(fields, name));
    let default = Autopilot::default();
    Autopilot {
        cleanup_dead_servers: is_set("CleanupDeadServers"),
        last_contact_threshold: match time("LastContactThreshold") {
            Duration::ZERO => default.last_contact_threshold,
            time => time,
        },
        max_trailing_logs: number(fields, "MaxTrailingLogs"),
        min_quorum: u32::try_from(number(fields, "MinQuorum")).unwrap_or_default(),
        server_stabilization_time: time("ServerStabilizationTime"),
        redundancy_zone_tag: text(fields, "RedundancyZoneTag").to_owned(),
        disable_upgrade_migration: is_set("DisableUpgradeMigration"),
        upgrade_version_tag: text(fields, "UpgradeVersionTag").to_owned(),
        create_index: number(fields, "CreateIndex"),
        modify_index: number(fields, "ModifyIndex"),
    }
}
