//! Reasons why an agent is not ready. Agents report these texts in `info`, and the operator matches them.

/// The agent is leaving the cluster.
pub const LEAVING: &str = "leaving";
/// The server has not been promoted yet, or was demoted.
pub const NOT_A_VOTER: &str = "not a voter";
/// An election is under way, or there is no quorum.
pub const NO_LEADER: &str = "no leader is known";
/// Suffix of the reason that a server reports while it is catching up.
pub const NOT_APPLIED: &str = "not applied yet";

/// Whether `reason` can be expected temporarily during a routine change, in which the cluster keeps accepting writes.
pub fn is_transient(reason: &str) -> bool {
    let parts = [LEAVING, NOT_A_VOTER, NO_LEADER, NOT_APPLIED];
    parts.iter().any(|part| reason.contains(part))
}
