//! A running operator, and the changes that its watches would report.

use std::ops::Deref;

use operator::controller::Worker;
use parking_lot::Mutex;

use super::{Objects, PLACE};

/// The kinds that the operator reads in every reconcile. It reads supporting objects again only after a watch event.
const ALWAYS_READ: [&str; 5] = [
    "consulclusters",
    "jobs",
    "persistentvolumeclaims",
    "pods",
    "statefulsets",
];

/// An operator that tests run one reconcile at a time, without real watches.
pub(crate) struct Operator {
    worker: Worker,
    /// The objects at the last call of [`Operator::watch`].
    watched: Mutex<Objects>,
}

impl Operator {
    pub(super) fn new(worker: Worker) -> Self {
        let watched = Mutex::default();
        Operator { worker, watched }
    }

    /// Notifies the operator if a supporting object has changed since the last call.
    pub(super) fn watch(&self, objects: &Objects) {
        let before = std::mem::replace(&mut *self.watched.lock(), objects.clone());
        let mut changed = objects.changed_kinds(&before);
        if changed.any(|plural| !ALWAYS_READ.contains(&plural)) {
            self.worker.support_object_changed(PLACE.0, PLACE.1);
        }
    }
}

impl Deref for Operator {
    type Target = Worker;

    fn deref(&self) -> &Worker {
        &self.worker
    }
}
