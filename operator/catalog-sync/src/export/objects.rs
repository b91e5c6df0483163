//! The watched objects, and which Services a change of them affects.

use std::collections::{BTreeMap, BTreeSet};

use crate::instances::Inputs;
use crate::sources::{Kind, Node, Routes, Service, Slice};
use crate::{Change, Key};
use operator_api::crd::{IngressAddress, ToConsul};

/// The watched objects of Kubernetes.
#[derive(Debug, Default)]
pub struct Objects {
    services: Table<Service>,
    slices: Table<Slice>,
    ingresses: Table<Routes>,
    nodes: Table<Node>,
    /// Names of the slices of each Service.
    slices_of: BTreeMap<Key, BTreeSet<String>>,
    /// Services whose instances have to be computed again.
    pub(super) changed: BTreeSet<Key>,
}

#[derive(Debug)]
struct Table<T> {
    rows: BTreeMap<Key, T>,
    is_complete: bool,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            rows: BTreeMap::new(),
            is_complete: false,
        }
    }
}

impl<T: PartialEq> Table<T> {
    /// Applies a change to the stored objects, and calls `differs` with the old and the new value of each object that has
    /// changed.
    fn apply(&mut self, change: Change<T>, mut differs: impl FnMut(&Key, Option<&T>, Option<&T>)) {
        match change {
            Change::Lost => self.is_complete = false,
            Change::Set(key, new) => {
                let old = self.rows.remove(&key);
                if old != new {
                    differs(&key, old.as_ref(), new.as_ref());
                }
                self.rows.extend(new.map(|new| (key, new)));
            }
            Change::Listed(rows) => {
                for (key, new) in &rows {
                    let old = self.rows.remove(key);
                    if old.as_ref() != Some(new) {
                        differs(key, old.as_ref(), Some(new));
                    }
                }
                for (key, gone) in std::mem::replace(&mut self.rows, rows) {
                    differs(&key, Some(&gone), None);
                }
                self.is_complete = true;
            }
        }
    }
}

impl Objects {
    /// Records a change of Services.
    pub fn services(&mut self, change: Change<Service>) {
        self.services.apply(change, |key, _, _| {
            self.changed.insert(key.clone());
        });
    }

    /// Records a change of EndpointSlices.
    pub fn slices(&mut self, change: Change<Slice>) {
        self.slices.apply(change, |key, old, new| {
            if let Some(old) = old {
                let service = Key::new(&key.namespace, &old.service);
                let names = self.slices_of.entry(service.clone()).or_default();
                names.remove(&key.name);
                if names.is_empty() {
                    self.slices_of.remove(&service);
                }
                self.changed.insert(service);
            }
            if let Some(new) = new {
                let service = Key::new(&key.namespace, &new.service);
                let names = self.slices_of.entry(service.clone()).or_default();
                names.insert(key.name.clone());
                self.changed.insert(service);
            }
        });
    }

    /// Records a change of Ingresses.
    pub fn ingresses(&mut self, change: Change<Routes>) {
        self.ingresses.apply(change, |key, old, new| {
            let routes = old.into_iter().chain(new).flat_map(|it| &it.routes);
            self.changed
                .extend(routes.map(|route| Key::new(&key.namespace, &route.service)));
        });
    }

    /// Records a change of Nodes.
    pub fn nodes(&mut self, change: Change<Node>) {
        let mut differs = false;
        self.nodes.apply(change, |_, _, _| differs = true);
        if differs {
            let services = self.services.rows.iter();
            let node_ports = services.filter(|(_, service)| service.kind == Kind::NodePort);
            self.changed.extend(node_ports.map(|(key, _)| key.clone()));
        }
    }

    pub(super) fn is_complete(&self, settings: &ToConsul) -> bool {
        self.services.is_complete
            && self.slices.is_complete
            && self.nodes.is_complete
            && (self.ingresses.is_complete || settings.ingress == IngressAddress::Disabled)
    }

    pub(super) fn uid(&self, key: &Key) -> String {
        let service = self.services.rows.get(key);
        service
            .map(|service| service.uid.clone())
            .unwrap_or_default()
    }

    /// The objects that determine a Service's instances. `None` if the Service does not exist.
    pub(super) fn inputs<'a>(&'a self, settings: &'a ToConsul, key: &'a Key) -> Option<Inputs<'a>> {
        let service = self.services.rows.get(key)?;
        let names = self.slices_of.get(key).into_iter().flatten();
        let slices = names.filter_map(|name| self.slices.rows.get(&Key::new(&key.namespace, name)));
        let ingresses = self.ingresses.rows.range(Key::new(&key.namespace, "")..);
        let ingresses = ingresses.take_while(|(other, _)| {
            other.namespace == key.namespace && settings.ingress != IngressAddress::Disabled
        });
        Some(Inputs {
            settings,
            key,
            service,
            slices: slices.collect(),
            ingresses: ingresses.map(|(_, routes)| routes).collect(),
            nodes: &self.nodes.rows,
        })
    }
}
