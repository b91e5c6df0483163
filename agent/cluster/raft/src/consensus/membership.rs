//! Changes of the Raft configuration.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{ChangeMembers, EntryPayload, Membership, Precondition};
use tokio::sync::MutexGuard;

use super::Consensus;
use crate::error::{Error, stopped, write_error};
use crate::{PeerNode, RaftId};

impl Consensus {
    /// Adds a learner, or changes the address or name of one.
    ///
    /// Takes a snapshot and purges the log first, so that no server receives a history with a single-voter
    /// configuration (`docs/reference/guarantees.md`, safety rule 7).
    pub async fn add_learner(&self, id: RaftId, node: PeerNode) -> Result<(), Error> {
        self.compact_log().await?;
        let nodes = BTreeMap::from([(id, node)]);
        self.change(ChangeMembers::AddNodes(nodes)).await
    }

    /// Changes the address or name of a server in the configuration.
    pub async fn set_node(&self, id: RaftId, node: PeerNode) -> Result<(), Error> {
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, node)])))
            .await
    }

    /// Makes a learner a voter.
    pub async fn promote(&self, id: RaftId) -> Result<(), Error> {
        self.change_voters(|voters| voters | &[id].into()).await
    }

    /// Removes a server from the configuration.
    pub async fn remove(&self, id: RaftId) -> Result<(), Error> {
        if self.status().voters.contains(&id) {
            self.change_voters(|voters| voters - &[id].into()).await?;
        }
        if self.status().peers.contains_key(&id) {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id])))
                .await?;
        }
        Ok(())
    }

    /// Completes a joint configuration that a former leader left behind. Returns `false` if there is none.
    pub async fn finish_joint(&self) -> Result<bool, Error> {
        let guard = self.changes.lock().await;
        // Another task may have completed it while this one waited for the lock.
        if !self.status().joint {
            return Ok(false);
        }
        self.leave_joint(&guard).await?;
        Ok(true)
    }

    async fn change(&self, change: ChangeMembers<RaftId, PeerNode>) -> Result<(), Error> {
        let guard = self.changes.lock().await;
        self.change_locked(change, &guard).await
    }

    /// Changes the voters through a joint configuration, so that a majority of the former voters has to agree.
    ///
    /// openraft would change one voter with a single entry, and so let one of two voters remove the other on its own.
    async fn change_voters(
        &self,
        edit: impl FnOnce(&BTreeSet<RaftId>) -> BTreeSet<RaftId>,
    ) -> Result<(), Error> {
        let guard = self.changes.lock().await;
        self.check_may_change()?;
        let stored = self
            .raft
            .with_raft_state(|state| state.membership_state.effective().clone())
            .await
            .map_err(|fatal| stopped(&fatal))?;
        let sets = stored.membership().get_joint_config();
        let former = sets.last().ok_or(Error::NotLeader)?;
        let voters = edit(former);
        if voters != *former {
            let nodes = stored.membership().nodes();
            let nodes: BTreeMap<_, _> = nodes.map(|(id, node)| (*id, node.clone())).collect();
            let joint = Membership::new(vec![former.clone(), voters], nodes)
                .map_err(|error| Error::Refused(error.to_string()))?;
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id: *stored.log_id(),
            };
            self.raft
                .append_membership(joint, EntryPayload::Blank, [unchanged])
                .await
                .map_err(write_error)?;
        }
        self.leave_joint(&guard).await
    }

    /// Leaves a joint configuration, so that only its incoming voters remain. In openraft, an empty membership change does this.
    async fn leave_joint(&self, guard: &MutexGuard<'_, ()>) -> Result<(), Error> {
        let no_change = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.change_locked(no_change, guard).await
    }

    fn check_may_change(&self) -> Result<(), Error> {
        self.check_disk_space()?;
        // For a moment after a leader has removed itself, openraft accepts its changes although it is no longer the leader.
        let status = self.status();
        if !status.peers.contains_key(&status.id) {
            return Err(Error::NotLeader);
        }
        Ok(())
    }

    /// Changes the configuration while the lock is held.
    ///
    /// A change of voters takes two entries, and the second must follow the first. A concurrent change that sees the
    /// joint configuration would try to complete it and make the first call fail.
    async fn change_locked(
        &self,
        change: ChangeMembers<RaftId, PeerNode>,
        _guard: &MutexGuard<'_, ()>,
    ) -> Result<(), Error> {
        self.check_may_change()?;
        // Voters that are removed do not stay as learners.
        self.raft
            .change_membership(change, false)
            .await
            .map_err(write_error)?;
        Ok(())
    }
}
