//! The newest version of a list, and the patches that led to it. Pure.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::route::found::decoded_bytes;
use agent_raft::transport::MAX_FRAME;
use agent_rpc::ListUpdate;
use agent_state::{Answer, Patch};

/// Maximum number of patches that are kept. At ten changes a second, a watcher may pause for 25 seconds and still get patches.
const PATCHES_MAX: usize = 256;

pub(super) struct Versions {
    newest: Arc<Answer>,
    /// The number of the newest version.
    number: u64,
    /// The patches, oldest first. Together, they have no more rows than the list, and fit into one reply.
    patches: VecDeque<Arc<Patch>>,
    patch_rows: usize,
    patch_bytes: usize,
}

impl Versions {
    pub(super) fn new(answer: Answer, number: u64) -> Self {
        Self {
            newest: Arc::new(answer),
            number,
            patches: VecDeque::new(),
            patch_rows: 0,
            patch_bytes: 0,
        }
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Estimated memory of the patches. Their rows count in full, because the state may no longer share them.
    pub(super) fn patch_bytes(&self) -> usize {
        self.patch_bytes
    }

    /// Makes `answer` the newest version. Does nothing if `answer` equals the current version.
    pub(super) fn push(&mut self, answer: Answer) {
        let number = self.number.wrapping_add(1);
        let Some(patch) = Patch::between(&self.newest, &answer) else {
            *self = Self::new(answer, number);
            return;
        };
        if patch.is_empty() {
            return;
        }

        let rows = answer.rows();
        self.newest = Arc::new(answer);
        self.number = number;
        self.patch_rows += patch.rows();
        self.patch_bytes += decoded_bytes(patch.rows(), &patch);
        self.patches.push_back(Arc::new(patch));
        while (self.patches.len() > PATCHES_MAX
            || self.patch_rows > rows
            || self.patch_bytes > MAX_FRAME)
            && let Some(oldest) = self.patches.pop_front()
        {
            self.patch_rows -= oldest.rows();
            self.patch_bytes -= decoded_bytes(oldest.rows(), &oldest);
        }
    }

    /// The update from version `copy` to the newest version: patches if available, otherwise the whole list.
    pub(super) fn update_from(&self, copy: Option<u64>) -> ListUpdate {
        let behind = copy.and_then(|copy| usize::try_from(self.number.wrapping_sub(copy)).ok());
        match behind.and_then(|behind| self.patches.len().checked_sub(behind)) {
            Some(first) => ListUpdate::Patches(self.patches.range(first..).cloned().collect()),
            None => ListUpdate::Whole(self.newest.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(numbers: std::ops::Range<u32>) -> Answer {
        Answer::Keys(
            numbers
                .map(|number| format!("{number:04}").into())
                .collect(),
        )
    }

    /// The number of patches, or None for the whole list.
    fn patches(versions: &Versions, copy: u64) -> Option<usize> {
        match versions.update_from(Some(copy)) {
            ListUpdate::Patches(patches) => Some(patches.len()),
            ListUpdate::Whole(_) => None,
        }
    }

    #[test]
    fn watcher_gets_patches_only_if_its_copy_is_recent() {
        let mut versions = Versions::new(keys(0..1000), u64::MAX);
        for end in 1000..=1300 {
            versions.push(keys(0..end));
        }

        let newest = versions.number();
        assert_eq!(newest, 299);
        let found = [newest + 1, newest, newest - 256, newest - 257];
        let found = found.map(|copy| patches(&versions, copy));
        assert_eq!(found, [None, Some(0), Some(256), None]);
    }

    #[test]
    fn patches_never_exceed_a_frame() {
        let large: Arc<str> = "x".repeat(MAX_FRAME / 2).into();
        let small = || vec![Arc::from("a"); 10];
        let mut versions = Versions::new(Answer::Keys(small()), 0);
        for _ in 0..2 {
            versions.push(Answer::Keys([small(), vec![large.clone()]].concat()));
            versions.push(Answer::Keys(small()));
        }
        assert_eq!([0, 1].map(|copy| patches(&versions, copy)), [None, Some(3)]);
    }

    #[test]
    fn patches_are_never_larger_than_the_list() {
        let mut versions = Versions::new(keys(0..10), 0);
        versions.push(keys(6..16));
        versions.push(keys(12..22));
        assert_eq!([0, 1].map(|copy| patches(&versions, copy)), [None, Some(1)]);
    }
}
