//! A node with its services and checks.

use std::sync::Arc;

use imbl::OrdMap;

use super::checks::Checks;
use super::{Check, CheckStatus, Node, Service};

/// A node with its services and checks. They are changed only through the methods, which maintain the derived count.
#[derive(Clone, PartialEq)]
pub(in crate::store) struct NodeRow {
    pub(in crate::store) node: Arc<Node>,
    pub(in crate::store) services: OrdMap<Arc<str>, Arc<Service>>,
    pub(in crate::store) checks: Checks,
    pub(in crate::store) index: u64,
    /// Number of services for which [`NodeRow::is_running_proxy`] holds.
    pub(super) running_proxies: usize,
}

impl NodeRow {
    pub(super) fn new(node: Arc<Node>, index: u64) -> Self {
        Self {
            node,
            services: OrdMap::new(),
            checks: Checks::default(),
            index,
            running_proxies: 0,
        }
    }

    /// Whether a service is a proxy or gateway that has its own checks, of which none is critical.
    pub(super) fn is_running_proxy(&self, service: &Service) -> bool {
        if service.kind.is_empty() {
            return false;
        }
        let worst = self
            .checks
            .of(&service.id)
            .iter()
            .map(|check| check.status)
            .max();
        worst.is_some_and(|worst| worst != CheckStatus::Critical)
    }

    pub(super) fn insert_service(&mut self, id: Arc<str>, service: Arc<Service>) {
        self.running_proxies += usize::from(self.is_running_proxy(&service));
        if let Some(old) = self.services.insert(id, service) {
            self.running_proxies -= usize::from(self.is_running_proxy(&old));
        }
    }

    pub(super) fn remove_service(&mut self, id: &str) -> Option<(Arc<str>, Arc<Service>)> {
        let (id, service) = self.services.remove_with_key(id)?;
        self.running_proxies -= usize::from(self.is_running_proxy(&service));
        Some((id, service))
    }

    pub(super) fn insert_check(&mut self, check: Arc<Check>) {
        let old = self.checks.get(&check.check_id);
        if old.is_some_and(|old| old.service_id != check.service_id) {
            self.remove_check(&check.check_id);
        }
        self.change_checks_of(&check.service_id, |checks, id| {
            checks.insert(check.clone(), id)
        });
    }

    pub(super) fn remove_check(&mut self, id: &str) -> Option<(Arc<str>, Arc<Check>)> {
        let check = self.checks.get(id)?.clone();
        self.change_checks_of(&check.service_id, |checks, _| checks.remove(id))
    }

    /// Changes the checks of one service. `change` also gets the table's own copy of the service's ID, if the service exists.
    fn change_checks_of<T>(
        &mut self,
        service: &str,
        change: impl FnOnce(&mut Checks, Option<Arc<str>>) -> T,
    ) -> T {
        let Some((id, service)) = self.services.get_key_value(service) else {
            return change(&mut self.checks, None);
        };
        self.running_proxies -= usize::from(self.is_running_proxy(service));
        let result = change(&mut self.checks, Some(id.clone()));
        self.running_proxies += usize::from(self.is_running_proxy(service));
        result
    }
}
