//! Counters of gossip membership changes, with Serf's metric names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::Membership;
use agent_gossip::{Member, Status};
use agent_metrics::Metrics;

/// A failed member that returns within this time counts as a flap. Serf's value.
const FLAP_TIMEOUT: Duration = Duration::from_secs(60);

/// The members at the last update.
#[derive(Default)]
struct MemberHistory {
    /// Sorted by name, as gossip returns them.
    members: Vec<Arc<Member>>,
    failed: BTreeMap<String, Instant>,
}

impl MemberHistory {
    /// Compares `members` with the previous member list, and stores the new list. Returns the name of the counter to increment
    /// for each join, leave, failure and flap, so a name can occur several times.
    fn update(&mut self, members: Vec<Arc<Member>>, now: Instant) -> Vec<&'static str> {
        let before = std::mem::replace(&mut self.members, members);
        let mut counted = Vec::new();
        let mut rest = &before[..];
        for member in &self.members {
            // Fast path: both lists are sorted and few members change, so the next old member is usually identical.
            if let [same, others @ ..] = rest
                && Arc::ptr_eq(same, member)
            {
                rest = others;
                continue;
            }
            let gone = rest.partition_point(|old| old.name < member.name);
            rest = &rest[gone..];
            let old = rest.first().filter(|old| old.name == member.name);
            let old = old.map(|old| old.status);
            match member.status {
                Status::Alive if old != Some(Status::Alive) => {
                    counted.push("serf.member.join");
                    let failed = self.failed.remove(&member.name);
                    if failed.is_some_and(|since| now.duration_since(since) < FLAP_TIMEOUT) {
                        counted.push("serf.member.flap");
                    }
                }
                Status::Left if old.is_some_and(|old| old != Status::Left) => {
                    counted.push("serf.member.left");
                }
                Status::Failed if old.is_some_and(|old| old != Status::Failed) => {
                    counted.push("serf.member.failed");
                    self.failed.insert(member.name.clone(), now);
                }
                _ => {}
            }
        }
        let members = &self.members;
        self.failed
            .retain(|name, _| members.binary_search_by(|m| m.name.cmp(name)).is_ok());
        counted
    }
}

impl Membership {
    /// Counts membership changes until gossip ends.
    pub async fn count_members(self: Arc<Self>, metrics: Arc<Metrics>) {
        let mut changes = self.lan.watch();
        let mut history = MemberHistory::default();
        loop {
            changes.mark_unchanged();
            for name in history.update(self.members(), Instant::now()) {
                metrics.count(name, &[("network", "lan")]);
            }
            self.pause_after_members().await;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn members(all: &[(&str, Status)]) -> Vec<Arc<Member>> {
        let member = |(name, status): &(&str, Status)| {
            Arc::new(Member {
                name: (*name).to_owned(),
                id: Uuid::nil(),
                addr: ([127, 0, 0, 1], 8301).into(),
                generation: 1,
                status: *status,
                tags: Default::default(),
            })
        };
        all.iter().map(member).collect()
    }

    #[test]
    fn member_changes_are_counted_once_and_a_quick_return_counts_as_a_flap() {
        let mut history = MemberHistory::default();
        let now = Instant::now();
        let mut update = |all: &[(&str, Status)], at: u64| {
            history.update(members(all), now + Duration::from_secs(at))
        };
        let alive = Status::Alive;
        let failed = Status::Failed;
        let left = Status::Left;
        assert_eq!(
            update(&[("a", alive), ("b", left)], 0),
            ["serf.member.join"]
        );
        assert_eq!(update(&[("a", alive), ("b", left)], 1), [""; 0]);
        assert_eq!(update(&[("a", failed)], 2), ["serf.member.failed"]);
        assert_eq!(
            update(&[("a", alive)], 30),
            ["serf.member.join", "serf.member.flap"]
        );
        assert_eq!(update(&[("a", failed)], 31), ["serf.member.failed"]);
        assert_eq!(update(&[("a", alive)], 100), ["serf.member.join"]);
        assert_eq!(update(&[("a", left)], 101), ["serf.member.left"]);
        assert_eq!(update(&[], 102), [""; 0]);
        assert_eq!(update(&[("a", alive)], 103), ["serf.member.join"]);
    }
}
