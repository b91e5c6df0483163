//! Finds the entries in which two large member lists differ, one range of node ids at a time. Does no I/O.
//!
//! A request carries a hash of each of the sender's entries in the range. The response carries the responder's entries whose
//! hashes are not in the request. It also returns the request's hashes for which the responder has no matching entry.

use std::collections::BTreeSet;

use uuid::Uuid;

/// A node id, and the hash of its entry.
pub(crate) type Hashed = (Uuid, u64);

/// The paging field of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Paging {
    /// The sender can compare in pages.
    Offer,
    /// The sender can compare in pages, and has left out entries because its list is large.
    Partial,
    /// A request for one page, or its response.
    Page(Page),
}

/// A range of node ids, with hashes of entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) first: Uuid,
    pub(crate) last: Uuid,
    pub(crate) hashes: Vec<u64>,
}

impl Page {
    /// The request for the page that begins at `first`. `own` are the entries from there on, ascending.
    pub(crate) fn request(first: Uuid, own: impl Iterator<Item = Hashed>, size: usize) -> Self {
        let own: Vec<Hashed> = own.take(size).collect();
        let last = if own.len() == size { own.last() } else { None };
        Self {
            first,
            last: last.map_or(Uuid::max(), |(id, _)| *id),
            hashes: own.into_iter().map(|(_, hash)| hash).collect(),
        }
    }

    /// Returns the response to this request, and the members whose entries must be sent with it. `own` are this node's entries in
    /// the range, ascending. The range is cut short once `size` of them differ.
    pub(crate) fn respond(
        &self,
        own: impl Iterator<Item = Hashed>,
        size: usize,
    ) -> (Self, Vec<Uuid>) {
        let mut lacking: BTreeSet<u64> = self.hashes.iter().copied().collect();
        let differing = own.filter(|(_, hash)| !lacking.remove(hash));
        let ids: Vec<Uuid> = differing.map(|(id, _)| id).take(size).collect();
        let last = if ids.len() == size { ids.last() } else { None };
        let response = Self {
            first: self.first,
            last: last.copied().unwrap_or(self.last),
            hashes: lacking.into_iter().collect(),
        };
        (response, ids)
    }

    /// The members whose entries the sender of this response lacks. `own` are the entries of its range.
    pub(crate) fn lacking(&self, own: impl Iterator<Item = Hashed>) -> Vec<Uuid> {
        let lacking: BTreeSet<&u64> = self.hashes.iter().collect();
        let found = own.filter(|(_, hash)| lacking.contains(hash));
        found.map(|(id, _)| id).take(lacking.len()).collect()
    }

    /// Where the next page begins; `None` after the last.
    pub(crate) fn next(&self) -> Option<Uuid> {
        self.last.as_u128().checked_add(1).map(Uuid::from_u128)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    /// The version of each member's entry.
    type List = BTreeMap<u8, u8>;

    fn hashed(list: &List, first: Uuid, last: Uuid) -> std::vec::IntoIter<Hashed> {
        let hash = |id: u8, version: u8| u64::from(id) << 8 | u64::from(version);
        let all = list
            .iter()
            .map(|(id, version)| (Uuid::from_u128((*id).into()), hash(*id, *version)));
        Vec::from_iter(all.filter(|(id, _)| (first..=last).contains(id))).into_iter()
    }

    fn merge(into: &mut List, from: &List, ids: &[Uuid]) {
        for id in ids.iter().map(|id| id.as_u128() as u8) {
            let version = into.entry(id).or_default();
            *version = from[&id].max(*version);
        }
    }

    proptest! {
        #[test]
        fn paged_comparison_gives_both_sides_the_newest_entries_without_sending_equal_ones(
            mut ours in btree_map(0..60_u8, 0..3_u8, 0..50),
            mut theirs in btree_map(0..60_u8, 0..3_u8, 0..50),
            size in 1..12_usize,
        ) {
            let mut newest = ours.clone();
            merge(&mut newest, &theirs, &Vec::from_iter(hashed(&theirs, Uuid::nil(), Uuid::max()).map(|(id, _)| id)));
            let mut next = Some(Uuid::nil());
            while let Some(first) = next {
                let request = Page::request(first, hashed(&ours, first, Uuid::max()), size);
                let (response, sent) = request.respond(hashed(&theirs, first, request.last), size);
                prop_assert!(request.hashes.len() <= size && sent.len() <= size);
                let differs = |id: &Uuid| ours.get(&(id.as_u128() as u8)) != theirs.get(&(id.as_u128() as u8));
                prop_assert!(sent.iter().all(differs));
                merge(&mut ours, &theirs, &sent);
                let pushed = response.lacking(hashed(&ours, first, response.last));
                merge(&mut theirs, &ours, &pushed);
                next = response.next();
            }
            prop_assert_eq!((&ours, &theirs), (&newest, &newest));
        }
    }
}
