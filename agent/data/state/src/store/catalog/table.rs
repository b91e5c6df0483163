use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

use super::addresses::keep_virtual;
use super::lookups::Lookups;
use super::node_row::NodeRow;
use super::session_checks::SessionChecks;
use super::{Check, CheckStatus, Node, SERF_HEALTH, Service};
use crate::store::Change;
use crate::store::command::{Deregister, Outcome, Refusal, Register};
use crate::store::invariants::assert_row_indexes;
use agent_entries::Kind;

/// The catalog tables: nodes with their services and checks.
///
/// Rows are keyed by node name in lower case. The index of a node or service is the last index that changed the result of any
/// query about it.
#[derive(Clone, Default, PartialEq)]
pub(in crate::store) struct Catalog {
    pub(in crate::store) nodes: OrdMap<Arc<str>, NodeRow>,
    ids: OrdMap<Uuid, Arc<str>>,
    /// Instances by service name in lower case.
    pub(in crate::store) services: OrdMap<Arc<str>, ServiceRow>,
    /// Mesh endpoints by the name of their service in lower case.
    pub(in crate::store) mesh: OrdMap<Arc<str>, ServiceRow>,
    pub(in crate::store) session_checks: SessionChecks,
    pub(in crate::store) lookups: Lookups,
    pub(in crate::store) index: TableIndexes,
}

/// The instances of one service.
#[derive(Clone, Default, PartialEq)]
pub(in crate::store) struct ServiceRow {
    pub(in crate::store) index: u64,
    /// Node name (lower case) and service id.
    pub(super) instances: OrdSet<(Arc<str>, Arc<str>)>,
}

/// The last index that changed each table, and the last indexes that removed a node and a whole service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(in crate::store) struct TableIndexes {
    pub(in crate::store) nodes: u64,
    pub(in crate::store) services: u64,
    pub(in crate::store) checks: u64,
    pub(in crate::store) nodes_gone: u64,
    pub(in crate::store) services_gone: u64,
}

impl TableIndexes {
    pub(in crate::store) fn any(&self) -> u64 {
        self.nodes.max(self.services).max(self.checks)
    }
}

/// A node, as stored in a snapshot.
#[derive(serde::Serialize, serde::Deserialize)]
pub(in crate::store) struct NodeDump {
    pub(in crate::store) node: Arc<Node>,
    pub(in crate::store) services: Vec<Arc<Service>>,
    pub(in crate::store) checks: Vec<Arc<Check>>,
    pub(in crate::store) index: u64,
}

/// The nodes and checks that a command has removed or made critical. The sessions that depend on them must end.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Unhealthy {
    /// Deregistered nodes, in lower case.
    pub(in crate::store) nodes: Vec<Arc<str>>,
    /// Critical or deregistered checks, with their node.
    pub(in crate::store) checks: Vec<(Arc<str>, Arc<str>)>,
}

impl Catalog {
    pub(in crate::store) fn dump(&self) -> impl Iterator<Item = NodeDump> {
        self.nodes.values().map(|row| NodeDump {
            node: row.node.clone(),
            services: row.services.values().cloned().collect(),
            checks: row.checks.values().cloned().collect(),
            index: row.index,
        })
    }

    pub(in crate::store) fn restore(
        nodes: Vec<NodeDump>,
        services: Vec<(String, u64)>,
        mesh: Vec<(String, u64)>,
        index: TableIndexes,
    ) -> Self {
        let mut catalog = Catalog {
            index,
            ..Catalog::default()
        };
        for dump in nodes {
            let name = lower(&dump.node.node);
            if let Some(id) = dump.node.id {
                catalog.ids.insert(id, name.clone());
            }
            catalog
                .lookups
                .addresses
                .replace_node(&name, None, Some(&dump.node.address));
            let mut row = NodeRow::new(dump.node, dump.index);
            for service in dump.services {
                let id: Arc<str> = service.id.as_str().into();
                catalog.link(&name, &id, &service);
                catalog
                    .lookups
                    .replace_service(0, &name, None, Some(&service));
                row.insert_service(id, service);
            }
            for mut check in dump.checks {
                if let Some(service) = row.services.get(check.service_id.as_str())
                    && service.tags == check.service_tags
                {
                    Arc::make_mut(&mut check).service_tags = service.tags.clone();
                }
                catalog.session_checks.insert(&name, &check);
                catalog.lookups.replace_check(0, &name, None, Some(&check));
                row.insert_check(check);
            }
            catalog.nodes.insert(name, row);
        }

        catalog.lookups.restored(index.services, index.checks);
        for (rows, indexes) in [(&mut catalog.services, services), (&mut catalog.mesh, mesh)] {
            for (name, index) in indexes {
                if let Some(row) = rows.get_mut(name.as_str()) {
                    row.index = index;
                }
            }
        }
        catalog
    }

    /// The node with this id.
    pub(in crate::store) fn node_with_id(&self, id: &Uuid) -> Option<&Node> {
        let row = self.nodes.get(self.ids.get(id)?)?;
        Some(&row.node)
    }

    /// A copy in which every row was last modified at `index`.
    pub(in crate::store) fn moved_to(&self, index: u64) -> Self {
        let nodes = self.dump().map(|dump| NodeDump {
            node: Arc::new(Node {
                create_index: dump.node.create_index.min(index),
                modify_index: index,
                ..Node::clone(&dump.node)
            }),
            services: dump
                .services
                .iter()
                .map(|service| {
                    Arc::new(Service {
                        create_index: service.create_index.min(index),
                        modify_index: index,
                        ..Service::clone(service)
                    })
                })
                .collect(),
            checks: dump
                .checks
                .iter()
                .map(|check| {
                    Arc::new(Check {
                        create_index: check.create_index.min(index),
                        modify_index: index,
                        ..Check::clone(check)
                    })
                })
                .collect(),
            index,
        });
        let names = |rows: &OrdMap<Arc<str>, ServiceRow>| {
            let names = rows.keys().map(|name| (name.to_string(), index));
            names.collect::<Vec<_>>()
        };
        let all = TableIndexes {
            nodes: index,
            services: index,
            checks: index,
            nodes_gone: index,
            services_gone: index,
        };
        let services = names(&self.services);
        let mesh = names(&self.mesh);
        Self::restore(nodes.collect(), services, mesh, all)
    }

    /// Registers a node with services and checks. If it is refused, the caller restores the old tables.
    pub(in crate::store) fn register(
        &mut self,
        change: &mut Change<'_>,
        command: &Register,
    ) -> Result<Unhealthy, Outcome> {
        let name = lower(&command.node.node);
        let mut unhealthy = Unhealthy::default();
        if !(command.skip_node_update && self.nodes.contains_key(&name)) {
            self.put_node(change, &name, &command.node, &mut unhealthy)?;
        }
        for service in &command.services {
            self.put_service(change, &name, service);
        }
        for check in &command.checks {
            self.put_check(change, &name, check)?;
            if check.status == CheckStatus::Critical {
                let id = check.check_id.as_str().into();
                unhealthy.checks.push((name.clone(), id));
            }
        }
        Ok(unhealthy)
    }

    pub(in crate::store) fn deregister(
        &mut self,
        change: &mut Change<'_>,
        command: &Deregister,
    ) -> Unhealthy {
        let mut unhealthy = Unhealthy::default();
        match command {
            Deregister::Node { node } => self.drop_node(change, &lower(node), &mut unhealthy),
            Deregister::Service { node, id } => {
                self.drop_service(change, &lower(node), id, &mut unhealthy);
            }
            Deregister::Check { node, id } => {
                self.drop_check(change, &lower(node), id, &mut unhealthy);
            }
        }
        unhealthy
    }

    fn put_node(
        &mut self,
        change: &mut Change<'_>,
        name: &Arc<str>,
        node: &Node,
        unhealthy: &mut Unhealthy,
    ) -> Result<(), Outcome> {
        self.refuse_taken_name(name, node)?;
        // The same id under another name is the same node, renamed.
        let mut create_index = change.index;
        if let Some(id) = node.id
            && let Some(old) = self.ids.get(&id).filter(|old| *old != name).cloned()
        {
            create_index = self
                .nodes
                .get(&old)
                .map_or(create_index, |row| row.node.create_index);
            self.drop_node(change, &old, unhealthy);
        }

        let existing = self.nodes.get(name);
        if let Some(row) = existing {
            create_index = row.node.create_index;
        }
        let fresh = Node {
            create_index,
            modify_index: existing.map_or(change.index, |row| row.node.modify_index),
            ..node.clone()
        };
        if let Some(row) = existing {
            assert_row_indexes(row.node.create_index, row.node.modify_index, change.index);
        }
        if existing.is_some_and(|row| *row.node == fresh) {
            return Ok(());
        }

        let former_address = existing.map(|row| row.node.address.as_str());
        self.lookups
            .addresses
            .replace_node(name, former_address, Some(&fresh.address));
        let former_id = existing.and_then(|row| row.node.id);
        let fresh = Arc::new(Node {
            modify_index: change.index,
            ..fresh
        });
        if let Some(former) = former_id.filter(|former| Some(*former) != fresh.id) {
            self.ids.remove(&former);
        }
        if let Some(id) = fresh.id {
            self.ids.insert(id, name.clone());
        }
        match self.nodes.get_mut(name) {
            Some(row) => row.node = fresh,
            None => {
                let row = NodeRow::new(fresh, change.index);
                self.nodes.insert(name.clone(), row);
            }
        }

        self.index.nodes = change.index;
        change.changed_topics.nodes();
        self.touch_node(change, name);
        if self.touch_services_of(change, name) {
            // The node's services change too, because each instance is returned with its node's address and metadata.
            self.services_changed(change);
        }
        Ok(())
    }

    fn refuse_taken_name(&self, name: &Arc<str>, node: &Node) -> Result<(), Outcome> {
        let (Some(id), Some(row)) = (node.id, self.nodes.get(name)) else {
            return Ok(());
        };
        let Some(owner) = row.node.id.filter(|owner| *owner != id) else {
            return Ok(());
        };
        let dead = row
            .checks
            .get(SERF_HEALTH)
            .is_some_and(|check| check.status == CheckStatus::Critical);
        if dead {
            // The name's current owner is dead, so assume that the machine was replaced, and let the new node take the name.
            return Ok(());
        }
        Err(Outcome::refuse(
            Refusal::NodeNameTaken,
            format!(
                "failed inserting node: Error while renaming Node ID: \"{id}\" ({}): Node name {} is reserved by node {owner} with name {} ({})",
                node.address, node.node, row.node.node, row.node.address
            ),
        ))
    }

    fn put_service(&mut self, change: &mut Change<'_>, name: &Arc<str>, service: &Service) {
        // Use the table's own key, so that all instances of a node share one allocation.
        let Some((name, row)) = self.nodes.get_key_value(name) else {
            return;
        };
        let name = &name.clone();
        let existing = row.services.get(service.id.as_str()).cloned();
        let mut fresh = Service {
            create_index: existing.as_ref().map_or(change.index, |s| s.create_index),
            modify_index: existing.as_ref().map_or(change.index, |s| s.modify_index),
            ..service.clone()
        };
        assert_row_indexes(fresh.create_index, fresh.modify_index, change.index);
        keep_virtual(existing.as_deref(), &mut fresh);
        change.mesh.extend(fresh.mesh_target().map(Arc::from));
        if existing.as_deref() == Some(&fresh) {
            return;
        }

        self.lookups
            .replace_service(change.index, name, existing.as_deref(), Some(&fresh));
        let id: Arc<str> = fresh.id.as_str().into();
        let names = |s: &Service| (lower(&s.service), s.mesh_target());
        if let Some(old) = existing.filter(|old| names(old) != names(&fresh)) {
            self.unlink(change, name, &id, &old);
        }
        self.link(name, &id, &fresh);
        self.touch_instance(change, &fresh);
        self.services_changed(change);
        if let Some(row) = self.nodes.get_mut(name) {
            let modify_index = change.index;
            row.insert_service(
                id,
                Arc::new(Service {
                    modify_index,
                    ..fresh
                }),
            );
        }
        self.touch_node(change, name);
    }

    pub(super) fn put_check(
        &mut self,
        change: &mut Change<'_>,
        name: &Arc<str>,
        check: &Check,
    ) -> Result<(), Outcome> {
        let Some(row) = self.nodes.get(name) else {
            return Ok(());
        };
        let service = row.services.get(check.service_id.as_str());
        if service.is_none() && !check.service_id.is_empty() {
            return Err(Outcome::refuse(
                Refusal::MissingService,
                "Missing service registration",
            ));
        }

        let existing = row.checks.get(check.check_id.as_str());
        let fresh = Check {
            node: row.node.node.clone(),
            service_name: service.map(|s| s.service.clone()).unwrap_or_default(),
            service_tags: service.map(|s| s.tags.clone()).unwrap_or_default(),
            create_index: existing.map_or(change.index, |c| c.create_index),
            modify_index: existing.map_or(change.index, |c| c.modify_index),
            ..check.clone()
        };
        assert_row_indexes(fresh.create_index, fresh.modify_index, change.index);
        if existing.is_some_and(|existing| **existing == fresh) {
            return Ok(());
        }

        let services: BTreeSet<String> = existing
            .map(|c| c.service_id.clone())
            .into_iter()
            .chain([fresh.service_id.clone()])
            .collect();
        if let Some(row) = self.nodes.get_mut(name) {
            let modify_index = change.index;
            let fresh = Arc::new(Check {
                modify_index,
                ..fresh
            });
            let old = row.checks.get(&fresh.check_id);
            self.lookups
                .replace_check(change.index, name, old, Some(&fresh));
            if let Some(old) = old {
                self.session_checks.remove(name, old);
            }
            self.session_checks.insert(name, &fresh);
            row.insert_check(fresh);
        }
        self.check_changed(change, name, &services);
        Ok(())
    }

    fn drop_node(&mut self, change: &mut Change<'_>, name: &Arc<str>, unhealthy: &mut Unhealthy) {
        let Some(row) = self.nodes.remove(name) else {
            return;
        };
        if let Some(id) = row.node.id {
            self.ids.remove(&id);
        }
        self.lookups
            .addresses
            .replace_node(name, Some(&row.node.address), None);
        for (id, service) in &row.services {
            self.unlink(change, name, id, service);
            self.lookups
                .replace_service(change.index, name, Some(service), None);
        }
        for check in row.checks.values() {
            self.session_checks.remove(name, check);
            self.lookups
                .replace_check(change.index, name, Some(check), None);
        }

        if !row.services.is_empty() {
            self.services_changed(change);
        }
        if !row.checks.is_empty() {
            self.index.checks = change.index;
            change.changed_topics.checks();
        }
        self.index.nodes = change.index;
        change.changed_topics.nodes();
        self.index.nodes_gone = change.index;
        change.changed_topics.node(name.clone());
        unhealthy.nodes.push(name.clone());
        debug_assert!(
            !self.nodes.is_empty() || self.has_no_derived_rows(),
            "the last node is gone, but an index or a counter still has its rows"
        );
    }

    fn has_no_derived_rows(&self) -> bool {
        self.ids.is_empty()
            && self.services.is_empty()
            && self.mesh.is_empty()
            && self.session_checks.is_empty()
            && self.lookups.is_empty()
    }

    fn drop_service(
        &mut self,
        change: &mut Change<'_>,
        name: &Arc<str>,
        id: &str,
        unhealthy: &mut Unhealthy,
    ) {
        let Some(row) = self.nodes.get_mut(name) else {
            return;
        };
        let Some((id, service)) = row.remove_service(id) else {
            return;
        };
        let checks = row.checks.of(&id).to_vec();
        self.unlink(change, name, &id, &service);
        self.lookups
            .replace_service(change.index, name, Some(&service), None);
        self.services_changed(change);
        self.touch_node(change, name);
        for check in checks {
            self.drop_check(change, name, &check.check_id, unhealthy);
        }
        debug_assert!(
            self.nodes
                .get(name)
                .is_some_and(|row| row.checks.of(&id).is_empty()),
            "a check has outlived its service {id:?}"
        );
    }

    fn drop_check(
        &mut self,
        change: &mut Change<'_>,
        name: &Arc<str>,
        id: &str,
        unhealthy: &mut Unhealthy,
    ) {
        let Some(row) = self.nodes.get_mut(name) else {
            return;
        };
        let Some((id, check)) = row.remove_check(id) else {
            return;
        };
        self.session_checks.remove(name, &check);
        self.lookups
            .replace_check(change.index, name, Some(&check), None);
        unhealthy.checks.push((name.clone(), id));
        if !check.service_id.is_empty() {
            // The check's service may already be gone, so use the name stored in the check.
            self.touch_service(change, &lower(&check.service_name));
        }
        self.check_changed(change, name, &BTreeSet::from([check.service_id.clone()]));
    }

    pub(super) fn services_changed(&mut self, change: &mut Change<'_>) {
        self.index.services = change.index;
        change.changed_topics.services();
    }

    /// Records a change of a check of these service ids. An empty id means all services on the node.
    fn check_changed(&mut self, change: &mut Change<'_>, name: &Arc<str>, ids: &BTreeSet<String>) {
        self.index.checks = change.index;
        change.changed_topics.checks();
        self.touch_node(change, name);
        if ids.contains("") {
            self.touch_services_of(change, name);
        }
        for id in ids.iter().filter(|id| !id.is_empty()) {
            let row = self.nodes.get(name);
            if let Some(service) = row.and_then(|row| row.services.get(id.as_str())).cloned() {
                self.touch_instance(change, &service);
            }
        }
    }

    pub(super) fn touch_node(&mut self, change: &mut Change<'_>, name: &Arc<str>) {
        if let Some(row) = self.nodes.get_mut(name) {
            row.index = change.index;
            debug_assert!(
                row.services.len() <= self.lookups.instances
                    && row.running_proxies <= row.services.len(),
                "the counts of instances disagree with the services of node {name:?}"
            );
        }
        change.changed_topics.node(name.clone());
    }

    /// Marks all services on a node as changed. Returns whether there are any.
    fn touch_services_of(&mut self, change: &mut Change<'_>, name: &Arc<str>) -> bool {
        let row = self.nodes.get(name);
        let services = row.into_iter().flat_map(|row| row.services.values());
        let mut names = BTreeSet::new();
        let mut targets = BTreeSet::new();
        for service in services {
            names.insert(lower(&service.service));
            targets.extend(service.mesh_target());
            if service.kind == Kind::TerminatingGateway {
                change.changed_topics.all_mesh();
            }
        }
        for service in &names {
            self.touch_service(change, service);
        }
        for target in targets {
            self.touch_mesh(change, target);
        }
        !names.is_empty()
    }

    /// Records a change of an instance, for its service and for the service behind the proxy.
    pub(super) fn touch_instance(&mut self, change: &mut Change<'_>, service: &Service) {
        self.touch_service(change, &lower(&service.service));
        if let Some(target) = service.mesh_target() {
            self.touch_mesh(change, target);
        }
        if service.kind == Kind::TerminatingGateway {
            change.changed_topics.all_mesh();
        }
    }

    fn touch_service(&mut self, change: &mut Change<'_>, service: &Arc<str>) {
        if let Some(row) = self.services.get_mut(service) {
            row.index = change.index;
        }
        change.changed_topics.service(service.clone());
    }

    fn touch_mesh(&mut self, change: &mut Change<'_>, target: String) {
        let target: Arc<str> = target.into();
        if let Some(row) = self.mesh.get_mut(&target) {
            row.index = change.index;
        }
        change.changed_topics.mesh(target);
    }

    fn link(&mut self, name: &Arc<str>, id: &Arc<str>, service: &Service) {
        let instance = (name.clone(), id.clone());
        if let Some(target) = service.mesh_target() {
            let row = self.mesh.entry(target.into()).or_default();
            row.instances.insert(instance.clone());
        }
        let row = self.services.entry(lower(&service.service)).or_default();
        row.instances.insert(instance);
    }

    fn unlink(
        &mut self,
        change: &mut Change<'_>,
        name: &Arc<str>,
        id: &Arc<str>,
        service: &Service,
    ) {
        let instance = (name.clone(), id.clone());
        self.touch_instance(change, service);
        let service_name = lower(&service.service);
        if remove_instance(&mut self.services, &service_name, &instance) {
            change.removed_names.push(Arc::from(&*service_name));
            self.index.services_gone = change.index;
        }
        change.mesh.extend(service.mesh_target().map(Arc::from));
        if let Some(target) = service.mesh_target()
            && remove_instance(&mut self.mesh, &target, &instance)
        {
            self.index.services_gone = change.index;
        }
    }
}

/// Removes an instance. If it was the last one, also removes the service's row. Returns whether that row was removed.
fn remove_instance(
    rows: &mut OrdMap<Arc<str>, ServiceRow>,
    name: &str,
    instance: &(Arc<str>, Arc<str>),
) -> bool {
    debug_assert!(
        rows.get(name)
            .is_some_and(|row| row.instances.contains(instance)),
        "the instances of {name:?} lack {instance:?}"
    );
    let Some(row) = rows.get_mut(name) else {
        return false;
    };
    row.instances.remove(instance);
    let empty = row.instances.is_empty();
    if empty {
        rows.remove(name);
    }
    empty
}

pub(super) fn lower(name: &str) -> Arc<str> {
    Arc::from(agent_entries::name::fold(name))
}
