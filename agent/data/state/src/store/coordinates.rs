//! Network coordinates of the catalog's nodes.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Change, Indexes};
use agent_entries::name::fold;
use agent_types::coordinate::{Coordinate, RttOrder};

/// The network coordinate of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCoordinate {
    /// Node name.
    pub node: String,
    /// Its coordinate.
    pub place: Coordinate,
}

impl NodeCoordinate {
    /// Orders `nodes` by their distance from the node `from`; `None` if that node has no coordinate. `all` is the answer to
    /// [`Query::Coordinates`](super::Query::Coordinates), of which only these nodes are visited.
    pub fn order<'a>(
        all: &[Arc<Self>],
        from: &'a str,
        nodes: impl Iterator<Item = &'a str>,
    ) -> Option<RttOrder> {
        let find = |node: &str| {
            let node = fold(node);
            let at = all
                .binary_search_by(|row| fold(&row.node).cmp(&node))
                .ok()?;
            Some((all[at].node.as_str(), &all[at].place))
        };
        let origin = find(from)?;

        let mut nodes: Vec<_> = nodes.collect();
        nodes.dedup();
        RttOrder::new(from, nodes.into_iter().filter_map(find).chain([origin]))
    }
}

/// The table of coordinates.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Coordinates {
    /// By node name in lower case.
    pub(super) rows: OrdMap<Arc<str>, Arc<NodeCoordinate>>,
    /// The index of the last change to this table.
    pub(super) index: u64,
}

impl Coordinates {
    pub(super) fn restore(rows: Vec<Arc<NodeCoordinate>>, index: u64) -> Self {
        let rows = rows
            .into_iter()
            .map(|row| (Arc::from(row.node.to_lowercase()), row));
        Self {
            rows: rows.collect(),
            index,
        }
    }

    /// Stores coordinates. Nodes that are not in the catalog are skipped.
    pub(super) fn set(
        &mut self,
        change: &mut Change<'_>,
        coordinates: &[NodeCoordinate],
        exists: impl Fn(&str) -> bool,
    ) {
        for row in coordinates.iter().filter(|row| exists(&row.node)) {
            let key: Arc<str> = row.node.to_lowercase().into();
            if self.rows.get(&key).is_some_and(|old| **old == *row) {
                continue;
            }
            self.rows.insert(key, Arc::new(row.clone()));
            self.changed(change);
        }
    }

    /// Removes the coordinate of a deleted node. `node` must be in lower case.
    pub(super) fn drop_node(&mut self, change: &mut Change<'_>, node: &str) {
        if self.rows.remove(node).is_some() {
            self.changed(change);
        }
    }

    fn changed(&mut self, change: &mut Change<'_>) {
        self.index = change.index;
        change.changed_topics.coordinates();
    }

    pub(super) fn of(&self, node: &str) -> Option<&Arc<NodeCoordinate>> {
        self.rows.get(node.to_lowercase().as_str())
    }

    pub(super) fn indexes(&self) -> Indexes {
        Indexes::same(self.index)
    }
}
