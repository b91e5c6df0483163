//! What a watch reports, as plain data that pure planners can take.

use std::collections::BTreeMap;
use std::fmt;

/// Namespace and name of an object. Nodes have an empty namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl Key {
    /// The key with these parts.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// The key of an object.
    pub fn of(object: &impl kube::Resource) -> Self {
        let meta = object.meta();
        Self {
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A change that a watch reports.
#[derive(Debug, Clone)]
pub enum Change<T> {
    /// All objects.
    Listed(BTreeMap<Key, T>),
    /// One object, or `None` if it was deleted or is no longer relevant.
    Set(Key, Option<T>),
    /// Changes may be missed until the next list.
    Lost,
}
