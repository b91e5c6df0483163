//! Problems of servers whose Raft data is damaged.

use uuid::Uuid;

use super::observed::member;
use crate::ClusterObservations;
use agent_raft::FileState;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};
use agent_types::repair::DAMAGED_TAG;

/// Whether a server found damaged Raft data at its last start, and has not healed since.
pub(super) fn is_damaged(observed: &ClusterObservations, id: Uuid) -> bool {
    member(observed, id).is_some_and(|member| member.tags.contains_key(DAMAGED_TAG))
}

/// The problem of a server with damaged Raft data, in a cluster that has a leader.
pub(super) fn damaged_server(name: &str) -> Problem {
    Problem::new(
        Kind::DamagedData,
        Severity::Warning,
        format!("Server {name} has found damage in its Raft data, and does not vote."),
        vec![Step::manual(format!(
            "Start the agent on {name} if it is not running. It heals itself as soon as it reaches the leader's server port. Otherwise, its log says what to do."
        ))],
    )
}

/// Returns a problem if this running server has damaged files that it has not repaired.
pub(super) fn own_files(observed: &ClusterObservations) -> Option<Problem> {
    let node = &observed.node;
    let (what, remedy) = match &observed.files {
        FileState::Intact | FileState::Repaired(_) | FileState::Unchecked(_) => return None,
        FileState::Repairing(damage) => (
            format!("Server {node} is replacing a damaged file: {damage}."),
            format!(
                "Do not restart {node} until this ends. The repair needs free disk space, and may need a leader. If the quorum is lost for good, run `agent snapshot save -stale` on {node}, and restore that snapshot into a new cluster."
            ),
        ),
        FileState::Failing(damage) => (
            format!(
                "The disk of server {node} keeps failing, so most damage is no longer repaired. The latest: {damage}."
            ),
            format!(
                "Replace the disk of {node}, and start it with an empty data directory while the other servers have a quorum. If it is the only server, first run `agent snapshot save`: the state in its memory is intact."
            ),
        ),
    };
    let steps = vec![Step::manual(remedy)];
    Some(Problem::new(
        Kind::DamagedData,
        Severity::Warning,
        what,
        steps,
    ))
}
