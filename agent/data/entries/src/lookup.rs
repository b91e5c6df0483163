//! Finds config entries by name.

use std::sync::Arc;

use crate::name::fold;
use crate::{ConfigEntry, Kind, OfKind};

/// Finds config entries by name.
pub trait EntryLookup {
    /// The entry with this name, in any letter case.
    fn find(&self, kind: Kind, name: &str) -> Option<&ConfigEntry>;
}

impl dyn EntryLookup + '_ {
    /// The fields of an entry.
    pub fn get<T: OfKind>(&self, name: &str) -> Option<&T> {
        self.find(T::KIND, name)?.get()
    }

    /// The fields of the only entry of a kind.
    pub fn only<T: OfKind>(&self) -> Option<&T> {
        self.get(T::KIND.fixed_name()?)
    }
}

/// The entries of some answers. Unlike an [`EntrySet`](crate::EntrySet), it parses only those that are used.
#[derive(Default)]
pub struct EntryList(Vec<Arc<ConfigEntry>>);

impl EntryList {
    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Vec<Arc<ConfigEntry>>> for EntryList {
    fn from(mut entries: Vec<Arc<ConfigEntry>>) -> Self {
        // Each answer is already sorted, and a stable sort only merges such runs.
        entries.sort_by(|a, b| (&a.kind, fold(&a.name)).cmp(&(&b.kind, fold(&b.name))));
        Self(entries)
    }
}

impl EntryLookup for EntryList {
    fn find(&self, kind: Kind, name: &str) -> Option<&ConfigEntry> {
        let wanted = (kind.as_str(), fold(name));
        let found = self
            .0
            .binary_search_by(|entry| (&*entry.kind, fold(&entry.name)).cmp(&wanted));
        Some(&self.0[found.ok()?])
    }
}
