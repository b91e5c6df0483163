//! Log retention, and the recovery blocks `quorum_recovery`, `raft_clone` and `raft_set_aside`.

use super::build::{invalid, parse_value, within};
use super::layer::{Layer, Number, QuorumRecoveryLayer, RaftCloneLayer, RaftSetAsideLayer};
use super::{Error, QuorumRecovery, RaftClone, RaftSetAside, RaftSettings};

pub(super) fn check_raft(layer: &Layer) -> Result<RaftSettings, Error> {
    let key = "raft_snapshot_threshold";
    Ok(RaftSettings {
        snapshot_threshold: within(key, layer.raft_snapshot_threshold, 16384, 1, i64::MAX)?,
        trailing_logs: within(
            "raft_trailing_logs",
            layer.raft_trailing_logs,
            10240,
            1,
            i64::MAX,
        )?,
        trailing_logs_set: layer.raft_trailing_logs.is_some(),
        self_heal: layer.raft_self_heal.unwrap_or(true),
    })
}

/// Validates the block `quorum_recovery`. If it is set, all fields are required, because a subset could match more than one log.
pub(super) fn check_quorum_recovery(layer: &Layer) -> Result<Option<QuorumRecovery>, Error> {
    let block = &layer.quorum_recovery;
    if *block == QuorumRecoveryLayer::default() {
        return Ok(None);
    }
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let number = |key, value: &Option<Number>| {
        let number = value.as_ref().map_or(0, |Number(number)| *number);
        within(key, Some(Number(number)), 0, 1, i64::MAX)
    };
    Ok(Some(QuorumRecovery {
        cluster_id: parse_value(
            "quorum_recovery.cluster_id",
            &text(&block.cluster_id),
            "a UUID",
        )?,
        raft_id: parse_value(
            "quorum_recovery.raft_id",
            &text(&block.raft_id),
            "a number in quotes",
        )?,
        last_log_term: number("quorum_recovery.last_log_term", &block.last_log_term)?,
        last_log_index: number("quorum_recovery.last_log_index", &block.last_log_index)?,
    }))
}

/// Validates the block `raft_set_aside`. If it is set, all fields are required.
pub(super) fn check_raft_set_aside(layer: &Layer) -> Result<Option<RaftSetAside>, Error> {
    let block = &layer.raft_set_aside;
    if *block == RaftSetAsideLayer::default() {
        return Ok(None);
    }
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let node_name = text(&block.node_name);
    let token = text(&block.token);
    if node_name.is_empty() {
        return invalid("raft_set_aside.node_name cannot be empty");
    }
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if token.is_empty() || token.len() > 64 || !token.chars().all(plain) {
        return invalid(format!(
            "raft_set_aside.token must be 1 to 64 characters from A-Z a-z 0-9 . _ -, not {token:?}"
        ));
    }
    Ok(Some(RaftSetAside { node_name, token }))
}

/// Validates the block `raft_clone`. If it is set, all fields are required.
pub(super) fn check_raft_clone(layer: &Layer) -> Result<Option<RaftClone>, Error> {
    let block = &layer.raft_clone;
    if *block == RaftCloneLayer::default() {
        return Ok(None);
    }
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let owner = text(&block.owner);
    let node_name = text(&block.node_name);
    if owner.is_empty() || node_name.is_empty() {
        return invalid("raft_clone.owner and raft_clone.node_name cannot be empty");
    }
    Ok(Some(RaftClone {
        owner,
        cluster_id: parse_value("raft_clone.cluster_id", &text(&block.cluster_id), "a UUID")?,
        node_name,
    }))
}
