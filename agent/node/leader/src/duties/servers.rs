//! Changes of the Raft configuration.

use tokio::time::Instant;

use super::{Duties, LeadershipState};
use crate::backoff::Subject;
use crate::feature_gate::unreadable_feature;
use crate::peers::{Change, Policy, View, next_change};
use agent_raft::Consensus;

impl Duties {
    /// Starts the next change of the Raft configuration, unless one is in progress. Returns whether it started one.
    pub(super) fn reconcile_servers(
        &self,
        view: &View<'_>,
        policy: &Policy,
        state: &mut LeadershipState,
    ) -> bool {
        if state.server_change.is_running() {
            return false;
        }
        let Some(change) = next_change(view, policy) else {
            return false;
        };
        let subject = match &change {
            Change::FinishJoint => Subject::JointConfiguration,
            Change::Remove { id, node, .. }
            | Change::SetAddress { id, node }
            | Change::AddLearner { id, node }
            | Change::Promote { id, node } => Subject::Server {
                id: *id,
                name: node.name.clone(),
            },
        };
        if state.backoff.is_paused(&subject, Instant::now()) {
            return false;
        }
        if let Change::AddLearner { node, .. } = &change
            && let Some(member) = view.members.iter().find(|member| member.id == node.node_id)
            && let Some(feature) = unreadable_feature(&self.shared.load(), member)
        {
            let why = format!(
                "its version lacks the feature {}, and cannot read this cluster's data: upgrade it",
                feature.tag()
            );
            state.record(subject, Some(&why));
            return true;
        }

        state.history.note(&change, view.last_index, view.matched);
        state.backoff.set_in_progress(&subject, true);
        let change = apply(self.consensus.clone(), change);
        state.server_change.start(subject, change);
        true
    }
}

async fn apply(consensus: Consensus, change: Change) -> Result<(), agent_raft::Error> {
    match change {
        Change::FinishJoint => {
            if consensus.finish_joint().await? {
                tracing::warn!(target: "raft", "completed a configuration change that a former leader started");
            }
        }
        Change::AddLearner { id, node } => {
            consensus.add_learner(id, node.clone()).await?;
            tracing::info!(target: "raft", "Added peer {}, starting replication", node.addr);
        }
        Change::Promote { id, node } => {
            consensus.promote(id).await?;
            tracing::info!(target: "raft", "Promoted peer {} to voter", node.addr);
        }
        Change::SetAddress { id, node } => {
            consensus.set_node(id, node.clone()).await?;
            tracing::info!(target: "raft", "Updated peer {} to address {}", node.name, node.addr);
        }
        Change::Remove { id, node, reason } => {
            consensus.remove(id).await?;
            tracing::info!(target: "raft", "Removed peer {}", node.addr);
            tracing::info!(target: "consul", "removed server: node={} reason=\"{reason}\"", node.name);
        }
    }
    Ok(())
}
