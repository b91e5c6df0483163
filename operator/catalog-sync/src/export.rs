//! The planner from Kubernetes to the catalog.
//!
//! It tracks the desired and the registered instances, and updates their difference incrementally. So the cost of an event
//! depends only on its Service, not on the size of the cluster.

mod health;
mod objects;
mod removal;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::access::reads_namespace;
use super::catalog::{
    Entry, Node, Operation, OptionalField, Outcome, PortForm, Registered, Transaction,
};
use super::instances::{Instance, instances};
use super::{Blocker, Failure, Key, Subject, excerpt};
pub use objects::Objects;
use operator_api::crd::ToConsul;
pub use removal::removal;

type Id = Arc<str>;

/// Why a transaction failed as a whole.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Consul rejected a field that the sync had already stopped sending.
    #[error("unknown field {0:?}")]
    UnknownField(OptionalField),
    /// Consul refused an operation that is not about an instance, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The response is incomplete.
    #[error("Consul's response to a transaction does not include the catalog node")]
    NoNode,
}

/// Size limits for the instances of one Service and of one sync, because the operator reads them back in one response.
const SERVICE_BYTES_MAX: usize = 4 << 20;
const SYNC_BYTES_MAX: usize = 32 << 20;

/// The next action of the export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Wait, because a list of Kubernetes objects is incomplete and any registered instance may still be needed.
    AwaitLists,
    /// Read the node and pass it to [`Planner::observe`].
    ReadCatalog,
    /// The node has another owner.
    Blocked(Blocker),
    /// Send this transaction, and pass the response to [`Planner::record`].
    Write(Transaction),
    /// The catalog matches Kubernetes, apart from the [failures](Planner::failures).
    Done,
}

/// Records that Consul refused a change of one instance.
#[derive(Debug)]
struct Refusal {
    reason: String,
    /// Whether the status of the instance's existing check is still updated.
    allows_status: bool,
}

/// The state of one sync from Kubernetes to the catalog.
#[derive(Debug)]
pub struct Planner {
    /// The watched Kubernetes objects, which the watches update.
    pub objects: Objects,
    settings: ToConsul,
    owner: String,
    adopts: bool,
    /// Optional fields that the server rejected.
    unknown: Vec<OptionalField>,
    /// The instance IDs of each Service, and the total size of those instances in bytes.
    ids_of: BTreeMap<Key, (Vec<Id>, usize)>,
    /// The total size of the instances of all Services, in bytes.
    bytes: usize,
    /// The desired instances by ID. Services with the same catalog name can claim the same ID; the first by key wins.
    wanted: BTreeMap<Id, Vec<(Key, Arc<Instance>)>>,
    /// The registered state. `None` while it is unknown.
    registered: Option<Registered>,
    to_write: BTreeSet<Id>,
    to_remove: BTreeSet<Id>,
    invalid: BTreeMap<Key, Vec<String>>,
    /// IDs that several Services ask for with different ports.
    contested: BTreeSet<Id>,
    /// The changes that Consul refused. They are skipped until their Service changes or a retry is due.
    refused: BTreeMap<Id, Refusal>,
    /// Services with a refused registration. They are tried again without the meta that Consul forbids.
    strict_meta: BTreeSet<Key>,
}

impl Planner {
    /// Creates a planner with no state. If `adopts` is set, it takes over a node of consul-k8s.
    pub fn new(settings: ToConsul, owner: String, adopts: bool) -> Self {
        Self {
            objects: Objects::default(),
            settings,
            owner,
            adopts,
            unknown: Vec::new(),
            ids_of: BTreeMap::new(),
            bytes: 0,
            wanted: BTreeMap::new(),
            registered: None,
            to_write: BTreeSet::new(),
            to_remove: BTreeSet::new(),
            invalid: BTreeMap::new(),
            contested: BTreeSet::new(),
            refused: BTreeMap::new(),
            strict_meta: BTreeSet::new(),
        }
    }

    /// Records the state that was read from the catalog.
    pub fn observe(&mut self, registered: Registered) {
        let ids = registered.instances.keys().chain(self.wanted.keys());
        let ids: BTreeSet<Id> = ids.cloned().collect();
        self.registered = Some(registered);
        self.to_write.clear();
        self.to_remove.clear();
        self.refused.clear();
        ids.iter().for_each(|id| self.compare(id));
    }

    /// Discards the known catalog state, for example after a write without a response.
    pub fn forget_catalog(&mut self) {
        self.registered = None;
    }

    /// Makes the next transactions retry the changes that Consul refused.
    pub fn retry_refused(&mut self) {
        // Recompute the Services that have failures, because other Services may have freed space under the size limit.
        self.objects.changed.extend(self.invalid.keys().cloned());
        self.strict_meta.clear();
        let refused = std::mem::take(&mut self.refused);
        refused.keys().for_each(|id| self.compare(id));
    }

    /// The next step. Registrations come before removals, so a service whose pods are replaced never
    /// looks empty.
    pub fn step(&mut self) -> Step {
        if !self.objects.is_complete(&self.settings) {
            return Step::AwaitLists;
        }
        while let Some(key) = self.objects.changed.pop_first() {
            self.compute(key);
        }

        let Some(registered) = &self.registered else {
            return Step::ReadCatalog;
        };
        let node = match self.node(registered) {
            Ok(node) => node,
            Err(blocker) => return Step::Blocked(blocker),
        };

        let mut transaction = Transaction::on(&node);
        if registered.heartbeat.is_some() && self.settings.fail_after_seconds.is_none() {
            transaction.push(Operation::DeleteHeartbeat);
        }
        for id in self.to_write.iter().chain(&self.to_remove) {
            let operations = self.operations(id);
            if !transaction.has_room(&operations) {
                break;
            }
            operations
                .into_iter()
                .for_each(|operation| transaction.push(operation));
        }

        if transaction.operations.is_empty() && registered.node.as_ref() == Some(&node) {
            Step::Done
        } else {
            Step::Write(transaction)
        }
    }

    /// The transaction that binds the node's heartbeat check to `session`. `None` if the check is already bound to it and
    /// passing, or cannot be set.
    pub fn heartbeat(&self, session: &str) -> Option<Transaction> {
        let registered = self.registered.as_ref()?;
        let found = registered.heartbeat.as_ref();
        let is_tied = found.is_some_and(|(name, passes)| *passes && name == session);
        if is_tied || self.lacks_session_checks() {
            return None;
        }
        let mut transaction = Transaction::on(&self.node(registered).ok()?);
        transaction.push(Operation::SetHeartbeat(session.to_owned()));
        Some(transaction)
    }

    /// Records the response to a transaction.
    ///
    /// # Errors
    /// Consul refused the transaction as a whole, not only single instances.
    pub fn record(&mut self, transaction: Transaction, outcome: Outcome) -> Result<(), Error> {
        if let Some(field) = outcome.unknown {
            if self.unknown.contains(&field) {
                return Err(Error::UnknownField(field));
            }
            self.unknown.push(field);
            return Ok(());
        }
        if let Some(reason) = &outcome.over_quota {
            return self.refuse_additions(&transaction, reason);
        }

        let mut errors = outcome.errors.unwrap_or_default();
        errors.sort_by_key(|error| error.op_index);
        for error in &errors {
            // The first operation is the check-and-set of the node.
            let position = error.op_index.checked_sub(1);
            let operation = position.and_then(|position| transaction.operations.get(position));
            let Some(id) = operation.and_then(Operation::instance_id) else {
                self.forget_catalog();
                return Err(Error::Refused(excerpt(&error.what)));
            };
            let is_registration = transaction.registers(id);
            self.refuse(id, &error.what, is_registration);
            if is_registration
                && let Some((key, _)) = self.wanted.get(id).and_then(|claims| claims.first())
                && self.strict_meta.insert(key.clone())
            {
                self.objects.changed.insert(key.clone());
            }
        }
        if !errors.is_empty() {
            return Ok(());
        }

        let Some(registered) = &mut self.registered else {
            return Ok(());
        };
        let mut results = outcome.results.into_iter().flatten();
        let Some(node) = results.find_map(|result| result.node) else {
            self.forget_catalog();
            return Err(Error::NoNode);
        };

        registered.node = Some(node);
        let operations = &transaction.operations;
        operations
            .iter()
            .for_each(|operation| apply(registered, operation));
        let ids = operations.iter().filter_map(Operation::instance_id);
        ids.for_each(|id| self.compare(id));
        Ok(())
    }

    /// Marks the operations that add data as refused, so that the state quota does not block the others.
    fn refuse_additions(&mut self, transaction: &Transaction, reason: &str) -> Result<(), Error> {
        let additions = transaction
            .operations
            .iter()
            .filter(|operation| match operation {
                Operation::Register(..) => true,
                Operation::SetCheck(instance) => self.status_change(&instance.id).is_none(),
                _ => false,
            });
        let ids: Vec<&Id> = additions.filter_map(Operation::instance_id).collect();
        if ids.is_empty() {
            return Err(Error::Refused(excerpt(reason)));
        }
        ids.iter().for_each(|id| self.refuse(id, reason, true));
        Ok(())
    }

    /// Records that Consul refused a change of this instance. Only the first reason is kept, because later errors are its
    /// consequences.
    fn refuse(&mut self, id: &Id, reason: &str, allows_status: bool) {
        self.refused
            .entry(Arc::clone(id))
            .and_modify(|refusal| refusal.allows_status &= allows_status)
            .or_insert_with(|| Refusal {
                reason: excerpt(reason),
                allows_status,
            });
        self.compare(id);
    }

    /// Number of instances that are registered as wanted.
    pub fn instance_count(&self) -> usize {
        let refused = self
            .refused
            .keys()
            .filter(|id| self.wanted.contains_key(*id));
        self.wanted
            .len()
            .saturating_sub(self.to_write.len() + refused.count())
    }

    /// The Services and instances that are not fully synced.
    pub fn failures(&self) -> BTreeSet<Failure> {
        let about = |key: &Key, message: String| Failure {
            subject: Subject::Service(key.clone(), self.objects.uid(key)),
            message,
        };
        let mut all = BTreeSet::new();
        for (key, messages) in &self.invalid {
            all.extend(messages.iter().map(|message| about(key, message.clone())));
        }

        for claims in self.contested.iter().filter_map(|id| self.wanted.get(id)) {
            let message = format!(
                "Service {} has the same name in the catalog and the same addresses, so only that Service's ports are registered: give this Service another name with the annotation consul.hashicorp.com/service-name",
                claims[0].0
            );
            for (key, _) in &claims[1..] {
                all.insert(about(key, message.clone()));
            }
        }

        let mut reported = BTreeSet::new();
        for (id, Refusal { reason, .. }) in &self.refused {
            let message = format!("Consul refused the change: {reason}");
            match self.wanted.get(id).map(|claims| &claims[0].0) {
                Some(key) if reported.insert(key) => all.insert(about(key, message)),
                Some(_) => false,
                None => all.insert(Failure {
                    subject: Subject::Catalog(format!("instance {id:?}")),
                    message,
                }),
            };
        }

        if self.lacks_session_checks() {
            all.insert(Failure {
                subject: Subject::Catalog(format!("node {:?}", self.settings.node_name)),
                message: "the Consul cluster does not support checks of type session, so instances stay passing while the sync is down: remove toConsul.failAfterSeconds".to_owned(),
            });
        }
        all
    }

    /// Whether Consul has refused the session of the heartbeat check, or dropped it.
    fn lacks_session_checks(&self) -> bool {
        let heartbeat = self
            .registered
            .as_ref()
            .and_then(|it| it.heartbeat.as_ref());
        heartbeat.is_some_and(|(session, _)| session.is_empty())
            || self.unknown.contains(&OptionalField::SessionName)
    }

    /// Checks that this sync may write to a node.
    ///
    /// # Errors
    /// The node has another owner.
    pub fn check_node(&self, registered: &Registered) -> Result<(), Blocker> {
        self.node(registered).map(drop)
    }

    /// The node as it should be, if this sync may write to it.
    fn node(&self, registered: &Registered) -> Result<Node, Blocker> {
        let name = &self.settings.node_name;
        let Some(node) = &registered.node else {
            return Ok(Node::new(name).owned_by(&self.owner));
        };

        let other = "choose another toConsul.nodeName";
        let why = match node.owner() {
            Some(owner) if owner == self.owner => return Ok(node.clone()),
            None if node.is_of_a_sync() && self.adopts => {
                let own = self.owner.split('/').nth(1).unwrap_or_default();
                let mut origins = registered
                    .instances
                    .values()
                    .filter_map(|it| it.origin.as_deref());
                let unselected = origins.find(|(namespace, tag)| {
                    *tag != self.settings.tag || !reads_namespace(&self.settings, own, namespace)
                });
                let Some((namespace, tag)) = unselected else {
                    return Ok(node.clone().owned_by(&self.owner));
                };
                format!(
                    "has instances of the namespace {:?} with the tag {:?}, which this sync would remove: set toConsul.namespaces and tag as consul-k8s had them, or {other} if they come from another Kubernetes cluster",
                    excerpt(namespace),
                    excerpt(tag)
                )
            }
            // Not stalled yet: the other sync may be being deleted, which frees its node.
            Some(owner) => {
                let message = format!(
                    "the node {name:?} in the catalog belongs to the sync {}: {other}, or deregister the node if that sync is permanently gone",
                    excerpt(owner)
                );
                return Err(Blocker::blocked("NodeConflict", message));
            }
            None if node.is_of_a_sync() => format!(
                "belongs to consul-k8s: if consul-k8s synced it from this Kubernetes cluster, stop it and set adoptExisting to true; otherwise {other}"
            ),
            None => format!("was not registered by a catalog sync: {other}"),
        };
        let message = format!("the node {name:?} in the catalog {why}");
        Err(Blocker::stalled("NodeConflict", message))
    }

    /// Computes the instances of one Service again.
    fn compute(&mut self, key: Key) {
        let inputs = self.objects.inputs(&self.settings, &key);
        let has_strict_meta = self.strict_meta.contains(&key);
        let computed = inputs.map(|inputs| instances(&inputs, has_strict_meta));
        let (mut all, mut failures) = computed.unwrap_or_default();

        let (before, bytes_before) = self.ids_of.remove(&key).unwrap_or_default();
        self.bytes -= bytes_before;
        let room = SERVICE_BYTES_MAX.min(SYNC_BYTES_MAX - self.bytes);
        let mut bytes = 0;
        let fits = |instance: &&Instance| {
            let more = bytes + instance.bytes();
            if more <= room {
                bytes = more;
            }
            more <= room
        };
        let fitting = all.iter().take_while(fits).count();
        if fitting < all.len() {
            all.truncate(fitting);
            failures.push("some instances are left out, because their size in the catalog is limited to 4 MiB per Service and 32 MiB per sync: use fewer tags and less meta, or several syncs".to_owned());
        }
        self.bytes += bytes;

        if failures.is_empty() {
            self.invalid.remove(&key)
        } else {
            self.invalid.insert(key.clone(), failures)
        };

        for id in &before {
            if let Some(claims) = self.wanted.get_mut(id) {
                claims.retain(|(other, _)| *other != key);
                if claims.is_empty() {
                    self.wanted.remove(id);
                }
            }
        }

        let mut ids = Vec::with_capacity(all.len());
        for instance in all {
            ids.push(Arc::clone(&instance.id));
            let claims = self.wanted.entry(Arc::clone(&instance.id)).or_default();
            claims.reserve_exact(1);
            claims.push((key.clone(), Arc::new(instance)));
            claims.sort_by(|a, b| a.0.cmp(&b.0));
        }

        for id in before.iter().chain(&ids).collect::<BTreeSet<_>>() {
            let claims = self.wanted.get(id).map_or(&[][..], Vec::as_slice);
            if claims
                .iter()
                .any(|claim| claim.1.ports != claims[0].1.ports)
            {
                self.contested.insert(Arc::clone(id))
            } else {
                self.contested.remove(id)
            };
            self.refused.remove(id);
            self.compare(id);
        }
        if !ids.is_empty() {
            self.ids_of.insert(key, (ids, bytes));
        }
    }

    /// Records whether an instance has to be written or removed.
    fn compare(&mut self, id: &Id) {
        self.to_write.remove(id);
        self.to_remove.remove(id);
        if self.registered.is_none() {
            return;
        }

        let is_wanted = self.wanted.contains_key(id);
        if is_wanted && self.entry(id).is_some_and(|entry| !entry.is_synced) {
            let reason =
                format!("another client has registered {id:?} on this node; deregister it");
            let refusal = Refusal {
                reason,
                allows_status: false,
            };
            self.refused.insert(Arc::clone(id), refusal);
        }

        if !self.operations(id).is_empty() {
            let set = if is_wanted {
                &mut self.to_write
            } else {
                &mut self.to_remove
            };
            set.insert(Arc::clone(id));
        }
    }

    fn entry(&self, id: &Id) -> Option<&Entry> {
        self.registered.as_ref()?.instances.get(id)
    }

    /// The update of an existing check whose status is outdated.
    fn status_change(&self, id: &Id) -> Option<Operation> {
        let entry = self.entry(id)?;
        let (_, instance) = self.wanted.get(id)?.first()?;
        let outdated = (instance.check_id(), !instance.is_ready?);
        entry
            .checks
            .contains(&outdated)
            .then(|| Operation::SetCheck(Arc::clone(instance)))
    }

    /// The difference for one instance, without the changes that were refused.
    fn operations(&self, id: &Id) -> Vec<Operation> {
        if let Some(refusal) = self.refused.get(id) {
            if !refusal.allows_status {
                return Vec::new();
            }
            return Vec::from_iter(self.status_change(id));
        }

        let entry = self.entry(id);
        let Some((_, instance)) = self.wanted.get(id).and_then(|claims| claims.first()) else {
            let stale = entry.filter(|entry| entry.is_synced);
            return Vec::from_iter(
                stale.map(|entry| Operation::Deregister(Arc::clone(id), entry.service.clone())),
            );
        };

        let mut all = Vec::new();
        let differs = !entry.is_some_and(|entry| entry.matches(instance));
        if differs {
            let form = if self.unknown.contains(&OptionalField::Ports) {
                PortForm::Single
            } else {
                PortForm::Named
            };
            all.push(Operation::Register(Arc::clone(instance), form));
        }

        let checks = entry.map_or(&[][..], |entry| &entry.checks);
        let check = instance
            .is_ready
            .map(|is_ready| (instance.check_id(), is_ready));
        // A check stores a copy of its instance's tags, so it is also rewritten when the instance changes.
        if check
            .as_ref()
            .is_some_and(|check| differs || !checks.contains(check))
        {
            all.push(Operation::SetCheck(Arc::clone(instance)));
        }
        let wanted_id = check.as_ref().map(|(id, _)| id);
        let stale = checks.iter().find(|(other, _)| Some(other) != wanted_id);
        all.extend(stale.map(|(other, _)| Operation::DeleteCheck(Arc::clone(id), other.clone())));
        all
    }
}

/// Applies an operation to the known catalog state, as Consul does.
fn apply(registered: &mut Registered, operation: &Operation) {
    let instances = &mut registered.instances;
    match operation {
        Operation::Register(instance, _) => {
            let mut entry = Entry::of(instance);
            if let Some(old) = instances.remove(&instance.id) {
                entry.checks = old.checks;
            }
            instances.insert(Arc::clone(&instance.id), entry);
        }
        Operation::SetCheck(instance) => {
            if let Some(entry) = instances.get_mut(&instance.id) {
                let id = instance.check_id();
                entry.checks.retain(|(other, _)| *other != id);
                entry.checks.reserve_exact(1);
                entry.checks.push((id, instance.is_ready != Some(false)));
            }
        }
        Operation::DeleteCheck(id, check) => {
            if let Some(entry) = instances.get_mut(id) {
                entry.checks.retain(|(other, _)| other != check);
            }
        }
        Operation::Deregister(id, _) => drop(instances.remove(id)),
        Operation::SetHeartbeat(session) => registered.heartbeat = Some((session.clone(), true)),
        Operation::DeleteHeartbeat => registered.heartbeat = None,
        Operation::DeleteNode => *registered = Registered::default(),
    }
}
