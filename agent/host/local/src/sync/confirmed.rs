//! What the catalog is known to have for this node, from reads and from acknowledged writes. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::changes::Content;
use super::{Cause, Row};
use crate::table::{CatalogToken, LocalCheck, LocalService, Table, reuse};
use agent_state::{Check, CheckStatus, Node, NodeInfo, SERF_HEALTH, Service};

/// The result of reading this node from the catalog.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) found: Option<NodeInfo>,
    /// Whether the response is unfiltered, so that a row missing from it is also missing from the catalog.
    pub(crate) is_complete: bool,
}

/// A row of the catalog, without its indexes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Entry<T> {
    pub(super) row: Arc<T>,
    /// The token of the row's registration, which may also remove the row. `None` for a check that uses its service's token, and
    /// for a row that this agent does not know.
    pub(super) token: Option<CatalogToken>,
    /// For a service, the tags in the definition that was written. Tags that other clients set in the catalog are kept only while
    /// the definition still has these tags.
    pub(super) defined_tags: Option<Arc<[String]>>,
    /// False if the catalog may have another row, or none: ACLs hide it, or the outcome of a write is unknown.
    pub(super) is_certain: bool,
}

impl From<&LocalService> for Entry<Service> {
    fn from(own: &LocalService) -> Self {
        Self {
            row: own.row.clone(),
            token: Some(own.token.clone()),
            defined_tags: Some(own.defined_tags.clone()),
            is_certain: true,
        }
    }
}

impl From<&LocalCheck> for Entry<Check> {
    fn from(own: &LocalCheck) -> Self {
        Self {
            row: own.row.clone(),
            token: own.token.clone(),
            defined_tags: None,
            is_certain: true,
        }
    }
}

impl<T: PartialEq> Entry<T> {
    /// Builds an entry for a row that was read from the catalog, with the token and tags of `origin`. If ACLs redacted the row,
    /// `is_original` tests whether a locally known row is its unredacted form.
    fn read(
        row: T,
        is_original: Option<impl Fn(&T) -> bool>,
        own: Option<&Arc<T>>,
        origin: Option<Self>,
    ) -> Self {
        let mut known = own
            .into_iter()
            .chain(origin.as_ref().map(|entry| &entry.row));
        let (row, is_certain) =
            match is_original.map(|is_original| known.find(|candidate| is_original(candidate))) {
                None => (reuse(own, row), true),
                Some(Some(original)) => (original.clone(), true),
                Some(None) => (Arc::new(row), false),
            };
        let (token, defined_tags) =
            origin.map_or((None, None), |entry| (entry.token, entry.defined_tags));
        Self {
            row,
            token,
            defined_tags,
            is_certain,
        }
    }
}

/// The rows of this node in the catalog, except those that the leader maintains.
#[derive(Debug, Default)]
pub(super) struct Confirmed {
    /// `None` if it is missing or unknown.
    pub(super) node: Option<Arc<Node>>,
    pub(super) services: BTreeMap<String, Entry<Service>>,
    pub(super) checks: BTreeMap<String, Entry<Check>>,
    /// Whether the node is failed, or has been since the agent last saw its gossip check.
    pub(super) has_node_failed: bool,
}

impl Confirmed {
    /// Records the result of a catalog read, and copies the values that the catalog owns into the table.
    pub(super) fn observe(&mut self, table: &mut Table, inventory: Inventory) {
        let before = std::mem::take(self);
        if !inventory.is_complete {
            let services = before.services.values().cloned();
            (services.chain(table.services.values().map(Entry::from)))
                .for_each(|service| self.doubt_service(service));
            let checks = before.checks.values().cloned();
            (checks.chain(table.checks.values().map(Entry::from)))
                .for_each(|check| self.doubt_check(check));
        }

        let Some(NodeInfo {
            node,
            services,
            checks,
        }) = inventory.found
        else {
            return;
        };
        self.node = Some(node);

        for theirs in services {
            let id = &theirs.id;
            let own = table.services.get(id).map(Entry::from);
            if own.is_none() && theirs.is_of_server() {
                continue;
            }
            let origin = before.services.get(id).cloned().or(own);
            if let Some(origin) = &origin {
                table.adopt_catalog_values(&theirs, origin.defined_tags.as_ref());
            }
            let row = Service {
                create_index: 0,
                modify_index: 0,
                ..Service::clone(&theirs)
            };
            let own = table.services.get(id).map(|own| &own.row);
            let is_original = theirs
                .is_redacted()
                .then_some(|service: &Service| service.redacted() == *theirs);
            self.services
                .insert(id.clone(), Entry::read(row, is_original, own, origin));
        }

        for theirs in checks {
            let id = &theirs.check_id;
            if id == SERF_HEALTH {
                // The leader may already have marked the node alive again, so the status alone does not tell.
                let seen = table.gossip_indexes.insert(id.clone(), theirs.modify_index);
                self.has_node_failed = theirs.status != CheckStatus::Passing
                    || seen.is_some_and(|seen| theirs.modify_index > seen.max(theirs.create_index));
                continue;
            }
            let own = table.checks.get(id);
            let origin = before.checks.get(id).cloned().or(own.map(Entry::from));
            let row = Check {
                node: table.node.node.clone(),
                create_index: 0,
                modify_index: 0,
                ..Check::clone(&theirs)
            };
            let is_original = theirs
                .is_redacted()
                .then_some(|check: &Check| check.redacted() == *theirs);
            let entry = Entry::read(row, is_original, own.map(|own| &own.row), origin);
            self.checks.insert(id.clone(), entry);
        }
    }

    /// Records a refused catalog read. Services with `enable_tag_override` stay confirmed, so that a refused read alone does not
    /// overwrite tags set by other clients.
    pub(super) fn observe_nothing(&mut self, table: &mut Table, cause: Cause) {
        let mut kept = self.services.clone();
        if cause == Cause::Limit && self.node.is_none() && kept.is_empty() {
            // The agent has just started and its first read was rate-limited. Assume that the services are in the catalog until a
            // later read succeeds. Checks are still written in the meantime.
            kept.extend(
                table
                    .services
                    .iter()
                    .map(|(id, own)| (id.clone(), own.into())),
            );
        }
        kept.retain(|_, service| service.row.enable_tag_override);
        self.observe(table, Inventory::default());
        self.services.append(&mut kept);
    }

    /// Records writes that the catalog has applied.
    pub(super) fn apply<'a>(&mut self, writes: impl Iterator<Item = (&'a Row, &'a Content)>) {
        let mut removed = BTreeSet::new();
        for write in writes {
            match write {
                (_, Content::Node(node)) => self.node = Some(node.clone()),
                (_, Content::Rows { service, checks }) => {
                    self.services.extend(
                        service
                            .iter()
                            .map(|entry| (entry.row.id.clone(), entry.clone())),
                    );
                    self.checks.extend(
                        checks
                            .iter()
                            .map(|entry| (entry.row.check_id.clone(), entry.clone())),
                    );
                }
                (Row::Service(id), Content::Removal) => {
                    self.services.remove(id);
                    removed.insert(id);
                }
                (row, Content::Removal) => drop(self.checks.remove(row.id())),
            }
        }
        if !removed.is_empty() {
            // The catalog removes the checks of a service with it.
            self.checks
                .retain(|_, check| !removed.contains(&check.row.service_id));
        }
    }

    /// Records a write whose outcome is unknown.
    pub(super) fn doubt(&mut self, row: &Row, content: &Content) {
        let (service, checks) = match (row, content) {
            (_, Content::Node(node)) => {
                // Keep a node with another ID: only a read or an accepted write proves that the other node has released the name.
                self.node.take_if(|known| known.id == node.id);
                return;
            }
            (_, Content::Rows { service, checks }) => (service.clone(), checks.clone()),
            (Row::Service(id), Content::Removal) => (self.services.get(id).cloned(), Vec::new()),
            (row, Content::Removal) => (None, Vec::from_iter(self.checks.get(row.id()).cloned())),
        };
        if let Some(service) = service {
            self.doubt_service(service);
        }
        checks.into_iter().for_each(|check| self.doubt_check(check));
    }

    fn doubt_service(&mut self, possible: Entry<Service>) {
        let entry = self.services.entry(possible.row.id.clone());
        entry.or_insert(possible).is_certain = false;
    }

    /// Marks a check as uncertain. An uncertain check is assumed to be passing, so that any failure counts as a change for the
    /// worse.
    fn doubt_check(&mut self, possible: Entry<Check>) {
        let entry = self.checks.entry(possible.row.check_id.clone());
        let entry = entry.or_insert(possible);
        entry.is_certain = false;
        Arc::make_mut(&mut entry.row).status = CheckStatus::Passing;
    }
}
