//! Reasons for which an agent is not ready that the operator recognises. They are part of `info`.

/// The agent is leaving the cluster.
pub const LEAVING: &str = "leaving";
/// The server has not been promoted yet, or was demoted.
pub const NOT_A_VOTER: &str = "not a voter";
/// An election is under way, or there is no quorum.
pub const NO_LEADER: &str = "no leader is known";
/// End of the reason of a server that is catching up.
pub const NOT_APPLIED: &str = "not applied yet";

/// Whether `reason` also occurs during an ordinary change, while writes go on.
pub fn is_transient(reason: &str) -> bool {
    let parts = [LEAVING, NOT_A_VOTER, NO_LEADER, NOT_APPLIED];
    parts.iter().any(|part| reason.contains(part))
}
