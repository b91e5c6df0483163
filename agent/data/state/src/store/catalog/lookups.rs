//! Indexes of the catalog for answers that would otherwise need a scan of all rows. They are derived from the rows, and
//! are not in snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::address_index::AddressIndex;
use super::mesh_links::MeshLinks;
use super::summary::KindCounts;
use super::{Check, CheckStatus, SERF_HEALTH, Service};
use crate::store::counts::{count_down, count_up};

#[derive(Clone, Default, PartialEq)]
pub(in crate::store) struct Lookups {
    /// Number of instances by service name, and by name and tag.
    names: OrdMap<(Arc<str>, Option<Arc<str>>), usize>,
    /// Number of checks by name.
    pub(in crate::store) check_names: OrdMap<Arc<str>, usize>,
    /// Checks that do not pass, by status, node (lower case) and id.
    failing: OrdMap<(CheckStatus, Arc<str>, Arc<str>), Arc<Check>>,
    /// Nodes (lower case) that have a [`SERF_HEALTH`] check.
    pub(in crate::store) gossip_nodes: OrdSet<Arc<str>>,
    pub(in crate::store) addresses: AddressIndex,
    pub(in crate::store) instances: usize,
    pub(in crate::store) links: MeshLinks,
    /// Number of distinct names in `names`.
    pub(super) service_names: usize,
    pub(super) kinds: KindCounts,
    /// Number of checks by status.
    checks: [usize; 3],
    changed: Changed,
}

/// The log indexes at which the lookups last changed. Snapshots do not store them, so a table that is loaded from a snapshot uses
/// later indexes. As a result, a blocking query may return early, at most once.
#[derive(Clone, Default)]
struct Changed {
    names: u64,
    checks: [u64; 3],
}

impl PartialEq for Changed {
    /// Always equal, because these indexes are not part of the replicated state.
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Lookups {
    /// Records that an instance of a node was added, replaced or removed at a log index.
    pub(super) fn replace_service(
        &mut self,
        index: u64,
        node: &str,
        old: Option<&Service>,
        new: Option<&Service>,
    ) {
        self.links.replace(old, new);
        let [old_address, new_address] = [old, new].map(|row| row.map_or("", |row| &row.address));
        self.addresses.replace(node, old_address, new_address);
        if let Some(old) = old {
            self.kinds.add(old, -1);
        }
        if let Some(new) = new {
            self.kinds.add(new, 1);
        }

        if old.map(|s| (&s.service, &s.tags)) == new.map(|s| (&s.service, &s.tags)) {
            return;
        }
        self.instances = self.instances + usize::from(new.is_some()) - usize::from(old.is_some());
        // Add before removing, so that a key shared by the old and new instance never drops to zero.
        for key in new.into_iter().flat_map(name_keys) {
            let is_name = key.1.is_none();
            if count_up(&mut self.names, key) {
                self.service_names += usize::from(is_name);
                self.changed.names = index;
            }
        }
        for key in old.into_iter().flat_map(name_keys) {
            let is_name = key.1.is_none();
            if count_down(&mut self.names, key) {
                self.service_names -= usize::from(is_name);
                self.changed.names = index;
            }
        }
    }

    /// Records that a check of a node was added, replaced or removed at a log index.
    pub(super) fn replace_check(
        &mut self,
        index: u64,
        node: &Arc<str>,
        old: Option<&Arc<Check>>,
        new: Option<&Arc<Check>>,
    ) {
        if old.map(|check| &check.name) != new.map(|check| &check.name) {
            if let Some(new) = new {
                count_up(&mut self.check_names, new.name.as_str().into());
            }
            if let Some(old) = old {
                count_down(&mut self.check_names, old.name.as_str().into());
            }
        }

        let key = |check: &Check| (check.status, node.clone(), check.check_id.as_str().into());
        if let Some(old) = old {
            self.checks[old.status as usize] -= 1;
            self.changed.checks[old.status as usize] = index;
            if old.status != CheckStatus::Passing {
                let removed = self.failing.remove(&key(old));
                debug_assert!(
                    removed.is_some(),
                    "the failing checks lack {:?}",
                    old.check_id
                );
            }
            if old.check_id == SERF_HEALTH && new.is_none() {
                self.gossip_nodes.remove(node);
            }
        }
        if let Some(new) = new {
            self.checks[new.status as usize] += 1;
            self.changed.checks[new.status as usize] = index;
            if new.status != CheckStatus::Passing {
                self.failing.insert(key(new), new.clone());
            }
            if new.check_id == SERF_HEALTH && old.is_none() {
                self.gossip_nodes.insert(node.clone());
            }
        }
        // Not an equality, because a snapshot that is being decoded may list a check twice.
        debug_assert!(
            self.failing.len() + self.checks_len(Some(CheckStatus::Passing))
                <= self.checks_len(None),
            "more checks are listed as failing than are counted"
        );
    }

    /// Whether no instance and no check is recorded.
    pub(super) fn is_empty(&self) -> bool {
        self.instances + self.service_names + self.checks_len(None) == 0
            && self.names.is_empty()
            && self.check_names.is_empty()
            && self.gossip_nodes.is_empty()
    }

    /// Sets the indexes of the last changes after all rows of a snapshot have been recorded.
    pub(super) fn restored(&mut self, services_index: u64, checks_index: u64) {
        self.changed = Changed {
            names: services_index,
            checks: [checks_index; 3],
        };
    }

    /// Yields each service name once without a tag, and then once with each tag that any of its instances has. Sorted in
    /// ascending order.
    pub(super) fn name_keys(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let keys = self.names.keys();
        keys.map(|(name, tag)| (&**name, tag.as_deref()))
    }

    /// Service names with their number of instances, in ascending order.
    pub(super) fn instances_by_name(&self) -> impl Iterator<Item = (&Arc<str>, &usize)> {
        let untagged = self.names.iter().filter(|((_, tag), _)| tag.is_none());
        untagged.map(|((name, _), count)| (name, count))
    }

    /// Service names with every tag that an instance carries.
    pub(super) fn names(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut names: Vec<(String, BTreeSet<String>)> = Vec::new();
        for (name, tag) in self.names.keys() {
            match (tag, names.last_mut()) {
                (Some(tag), Some((_, tags))) => drop(tags.insert(tag.to_string())),
                _ => names.push((name.to_string(), BTreeSet::new())),
            }
        }
        names.into_iter().collect()
    }

    /// Number of names and tags in [`Lookups::names`].
    pub(in crate::store) fn names_len(&self) -> usize {
        self.names.len()
    }

    /// The last index that changed [`Lookups::names`].
    pub(in crate::store) fn names_changed(&self) -> u64 {
        self.changed.names
    }

    /// The checks with a status other than passing, by node and id.
    pub(super) fn failing(&self, status: CheckStatus) -> impl Iterator<Item = &Arc<Check>> {
        let following = self.failing.range((status, Arc::from(""), Arc::from(""))..);
        let checks = following.map(|(_, check)| check);
        checks.take_while(move |check| check.status == status)
    }

    /// Number of checks with a status, or of all.
    pub(in crate::store) fn checks_len(&self, status: Option<CheckStatus>) -> usize {
        match status {
            Some(status) => self.checks[status as usize],
            None => self.checks.iter().sum(),
        }
    }

    /// The last index that changed the checks with a status.
    pub(in crate::store) fn checks_changed(&self, status: CheckStatus) -> u64 {
        self.changed.checks[status as usize]
    }
}

fn name_keys(service: &Service) -> impl Iterator<Item = (Arc<str>, Option<Arc<str>>)> {
    let name: Arc<str> = service.service.as_str().into();
    let tags = service.tags.iter().map(|tag| Some(tag.as_str().into()));
    std::iter::once(None)
        .chain(tags)
        .map(move |tag| (name.clone(), tag))
}
