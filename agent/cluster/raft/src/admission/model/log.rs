//! The log of a server in the model.

use crate::codec::WireLogId;

/// A log of up to seven entries, from index 1. Each entry has one byte for its term and one for the process that proposed it. The
/// proposer stands in for the entry's content.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Entries(u128);

impl Entries {
    pub(super) fn len(self) -> u8 {
        (128 - self.0.leading_zeros() as u8).div_ceil(16)
    }

    pub(super) fn and(self, term: u8, proposer: u8) -> Self {
        assert!(self.len() < 7, "the bounds allow too many entries");
        Self(self.0 | ((term as u128) << 8 | proposer as u128) << (16 * self.len()))
    }

    pub(super) fn up_to(self, index: u8) -> Self {
        Self(self.0 & ((1 << (16 * index)) - 1))
    }

    pub(super) fn starts_with(self, other: Self) -> bool {
        self.up_to(other.len()) == other
    }

    pub(super) fn id(self, index: u8) -> Option<WireLogId> {
        let term = (self.0 >> (16 * index.checked_sub(1)? + 8)) as u8;
        (term > 0).then_some(WireLogId {
            term: term as u64,
            index: index as u64,
        })
    }

    pub(super) fn last(self) -> Option<WireLogId> {
        self.id(self.len())
    }
}
