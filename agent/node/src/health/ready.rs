//! Readiness of this agent, for load balancers and Kubernetes readiness probes.

use crate::{Health, Phase, Server};
use agent_leader::peers::server_addr;
use agent_raft::Stage;
use agent_types::readiness::{LEAVING, NO_LEADER, NOT_A_VOTER, NOT_APPLIED};

/// Maximum number of committed but unapplied entries on a ready server. A busy server never queues this many, and applying them
/// takes milliseconds.
const PENDING_MAX: u64 = 1024;

impl Health {
    /// The reason why this agent is not ready; `None` if it is.
    pub fn not_ready(&self) -> Option<String> {
        match &*self.phase.borrow() {
            Phase::Running => {}
            Phase::Stopping => return Some("the agent is stopping".to_owned()),
            Phase::Leaving | Phase::Left => return Some(LEAVING.to_owned()),
            Phase::Failed(why) => return Some(why.clone()),
        }
        match &self.server {
            Some(server) => {
                let why = server_not_ready(server)?;
                let causes = server.explain_missing_leader();
                if causes.is_empty() {
                    return Some(why);
                }
                Some(format!("{why}. {}", causes.join(" ")))
            }
            None => {
                let servers = self
                    .membership
                    .servers()
                    .iter()
                    .any(|m| server_addr(m).is_some());
                if !servers {
                    return Some("no server is known".to_owned());
                }
                let waits = self.tls.waits_for_certificate();
                waits.then(|| match self.certificate_error.load_full() {
                    Some(why) => format!("no certificate yet: {why}"),
                    None => "no certificate yet".to_owned(),
                })
            }
        }
    }
}

fn server_not_ready(server: &Server) -> Option<String> {
    if let Some(why) = server.consensus.disk_space().borrow().lacking() {
        return Some(format!("{}: {}", why.shortage, why.detail));
    }

    let status = server.consensus.status();
    // Check for a stalled disk sync first, because it is the root cause of the conditions below.
    if let Some(stall) = status.stall.filter(|stall| stall.stage == Stage::Sync) {
        return Some(stall.stage.to_string());
    }
    if !status.steady_voters.contains(&status.id) {
        return Some(NOT_A_VOTER.to_owned());
    }
    if status.leader.is_none() {
        return Some(NO_LEADER.to_owned());
    }
    if server.consensus.leader_has_lost_quorum() {
        return Some("the leader has no contact with a quorum".to_owned());
    }
    if !server.consensus.has_active_leader() {
        let lost = if status.is_leader() {
            "a quorum"
        } else {
            "the leader"
        };
        return Some(format!("no contact with {lost}"));
    }

    if let Some(stall) = status.stall {
        return Some(stall.stage.to_string());
    }
    if server.consensus.state_age().is_none() {
        return Some(format!("the leader's entries are {NOT_APPLIED}"));
    }
    let committed = status.cluster_commit_index.max(status.commit_index);
    behind(
        committed.max(server.consensus.known_commit_index()),
        status.applied_index,
    )
}

/// Returns the reason for not being ready if the applied index lags too far behind the commit index. The lag includes committed
/// entries that this server has not received yet.
fn behind(committed: u64, applied: u64) -> Option<String> {
    let pending = committed.saturating_sub(applied);
    (pending > PENDING_MAX).then(|| format!("{pending} committed entries are {NOT_APPLIED}"))
}
