//! Chooses which of the due changes go into a round, so that a steady stream of urgent changes does not starve the others. Pure.

use std::collections::BTreeMap;

use super::changes::{Change, Content, Priority};
use super::{Key, key};

/// The changes that were due in the last plan.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: BTreeMap<Key, Waiting>,
    /// Number of plans so far.
    plans: u64,
    /// The version of the table in the last plan.
    version: u64,
    /// The lowest [`Waiting::after_version`] in the last plan.
    oldest: Option<u64>,
}

#[derive(Debug)]
struct Waiting {
    change: Change,
    /// The number of the first plan in which the change had this content.
    since_plan: u64,
    /// The last version of the local state in which this row needed no write.
    after_version: u64,
}

impl Queue {
    /// Retains in `due` the changes that may be sent now, the most urgent first. A change waits only for more urgent changes that
    /// are at least as old. Returns the version of the table up to which all changes have been tried.
    pub(super) fn choose(&mut self, due: &mut Vec<Change>, version: u64) -> u64 {
        self.plans += 1;
        let mut before = std::mem::take(&mut self.waiting);
        let mut first_plans = BTreeMap::<Priority, u64>::new();
        for change in due.drain(..) {
            let old = before.remove(&key(&change));
            let after_version = old.as_ref().map_or(self.version, |old| old.after_version);
            let since_plan = match old {
                _ if change.priority == Priority::MissingNode => 0,
                Some(old) if old.change.is_like(&change) => old.since_plan,
                _ => self.plans,
            };
            let first = first_plans.entry(change.priority).or_insert(since_plan);
            *first = since_plan.min(*first);
            self.waiting.insert(
                key(&change),
                Waiting {
                    change,
                    since_plan,
                    after_version,
                },
            );
        }

        let may_go = |Waiting {
                          change, since_plan, ..
                      }: &&Waiting| {
            let is_being_removed = || {
                change.content != Content::Removal
                    && self.waiting.contains_key(&(change.row.clone(), true))
            };
            first_plans
                .range(..change.priority)
                .all(|(_, first)| first > since_plan)
                && !is_being_removed()
        };
        due.extend(
            self.waiting
                .values()
                .filter(may_go)
                .map(|waiting| waiting.change.clone()),
        );
        due.sort_by_key(|change| change.priority);

        let oldest = self
            .waiting
            .values()
            .map(|waiting| waiting.after_version)
            .min();
        // A newly due change may be a follow-up to a change of the last round, such as the removal of a replaced check.
        let earlier = std::mem::replace(&mut self.oldest, oldest).unwrap_or(version);
        self.version = version;
        oldest.map_or(version, |oldest| {
            oldest.min(earlier).min(version.saturating_sub(1))
        })
    }

    /// Records that a change has been written, so that the next change of the same row counts as new.
    pub(super) fn finish(&mut self, change: &Change) {
        self.waiting.remove(&key(change));
    }
}
