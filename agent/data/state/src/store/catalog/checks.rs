use std::sync::Arc;

use imbl::OrdMap;

use super::Check;

/// The checks of one node, indexed by id and by service. With the second index, reading a service's health does not depend
/// on the number of other services on the node.
#[derive(Clone, Default, PartialEq)]
pub(in crate::store) struct Checks {
    all: OrdMap<Arc<str>, Arc<Check>>,
    /// By service id, ordered by check id. Node checks have the empty service id.
    of: OrdMap<Arc<str>, Arc<[Arc<Check>]>>,
}

impl Checks {
    pub(in crate::store) fn get(&self, id: &str) -> Option<&Arc<Check>> {
        self.all.get(id)
    }

    /// All checks, by id.
    pub(in crate::store) fn values(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.all.values()
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Checks of a service, or node checks for an empty id, by check id.
    pub(in crate::store) fn of(&self, service: &str) -> &[Arc<Check>] {
        self.of.get(service).map_or(&[], |checks| checks)
    }

    /// Checks that decide an instance's health: the node's, then its own.
    pub(in crate::store) fn concerning(&self, service: &str) -> Vec<Arc<Check>> {
        // Take the first entry instead of looking up the empty ID, which sorts first anyway. A lookup would call `memcmp` with
        // the dangling pointer of an empty string, which can be very slow.
        let first = self.of.get_min().filter(|(id, _)| id.is_empty());
        let node = first.map_or(&[][..], |(_, checks)| checks);
        let own = self.of(service);
        let mut checks = Vec::with_capacity(node.len() + own.len());
        checks.extend(node.iter().cloned());
        if !service.is_empty() {
            checks.extend(own.iter().cloned());
        }
        checks
    }

    /// Adds a check, or replaces the one with the same ID. `service` is the check's service ID, shared with other tables.
    pub(super) fn insert(&mut self, check: Arc<Check>, service: Option<Arc<str>>) {
        let old = self
            .all
            .insert(check.check_id.as_str().into(), check.clone());
        if let Some(old) = old {
            self.remove_from_service_index(&old);
        }
        let others = self.of(&check.service_id);
        let at = others.partition_point(|other| other.check_id < check.check_id);
        let (before, behind) = others.split_at(at);
        let service = service.unwrap_or_else(|| check.service_id.as_str().into());
        let all = before.iter().chain([&check]).chain(behind).cloned();
        let all = all.collect();
        self.of.insert(service, all);
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<(Arc<str>, Arc<Check>)> {
        let (id, check) = self.all.remove_with_key(id)?;
        self.remove_from_service_index(&check);
        Some((id, check))
    }

    fn remove_from_service_index(&mut self, check: &Check) {
        let others = self.of(&check.service_id).iter();
        let left: Arc<[_]> = others
            .filter(|other| other.check_id != check.check_id)
            .cloned()
            .collect();
        if left.is_empty() {
            self.of.remove(check.service_id.as_str());
        } else {
            self.of.insert(check.service_id.as_str().into(), left);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(id: u8, service: u8, output: u8) -> Arc<Check> {
        Arc::new(Check {
            check_id: format!("c{id}"),
            service_id: ["", "a", "b"][usize::from(service)].into(),
            output: output.to_string(),
            ..Check::default()
        })
    }

    proptest! {
        #[test]
        fn checks_are_indexed_by_service(
            steps in proptest::collection::vec((any::<bool>(), 0..5_u8, 0..3_u8, any::<u8>()), 0..40),
        ) {
            let mut checks = Checks::default();
            for (put, id, service, output) in steps {
                if put {
                    checks.insert(check(id, service, output), None);
                } else {
                    checks.remove(&format!("c{id}"));
                }
                for service in ["", "a", "b", "none"] {
                    let named = |wanted: &[&str]| -> Vec<_> {
                        let named = |check: &&Arc<Check>| wanted.contains(&check.service_id.as_str());
                        checks.values().filter(named).cloned().collect()
                    };
                    prop_assert_eq!(checks.of(service), named(&[service]));
                    let own = match service {
                        "" => Vec::new(),
                        service => named(&[service]),
                    };
                    prop_assert_eq!(checks.concerning(service), [named(&[""]), own].concat());
                }
                let mut again = Checks::default();
                for check in checks.values() {
                    again.insert(check.clone(), None);
                }
                prop_assert!(again == checks, "the table must not depend on the order of operations");
            }
        }
    }
}
