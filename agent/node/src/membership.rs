//! Who belongs to the cluster: forming it, joining and leaving, and what gossip says about the other agents.

pub(super) mod affiliation;
pub(super) mod coordinate;
pub(super) mod formation;
pub(super) mod join;
pub(super) mod join_again;
pub(super) mod leave;
pub(super) mod versions;
pub(super) mod wan;

/// Pause of a task that reads all members at each change, for each of them: 5 s among 20,000.
const PAUSE_PER_MEMBER: std::time::Duration = std::time::Duration::from_micros(250);

impl super::Node {
    /// Pauses after a pass over all members, so that changes cost no more in a large pool than in a small one.
    pub(super) async fn pause_after_members(&self) {
        let count = u32::try_from(self.inner.gossip.member_list().len()).unwrap_or(u32::MAX);
        tokio::time::sleep(PAUSE_PER_MEMBER.saturating_mul(count)).await;
    }
}
