//! Counts the instances of a service by health. Pure.

use std::collections::BTreeMap;

use serde::Serialize;

use agent_local::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use agent_state::{CheckStatus, ServiceHealth};

/// Instance counts by worst check status, including the checks of the node and sidecar proxy. An instance without checks is
/// passing.
#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceCounts {
    passing: usize,
    warning: usize,
    critical: usize,
    /// The critical instances that are in maintenance mode.
    maintenance: usize,
}

/// Collects the instances and sidecar proxies of one service, in any order.
#[derive(Clone, Default)]
pub(super) struct InstanceCounter<'a> {
    instances: Vec<(&'a ServiceHealth, Health)>,
    /// Proxy health by node and instance ID. A proxy without an instance ID applies to all instances on its node.
    proxies: BTreeMap<&'a str, BTreeMap<String, Health>>,
}

/// Ordered from best to worst.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    #[default]
    Passing,
    Warning,
    Critical,
    Maintenance,
}

impl<'a> InstanceCounter<'a> {
    pub(super) fn add(&mut self, instance: &'a ServiceHealth) {
        self.instances.push((instance, health(instance)));
    }

    pub(super) fn add_proxy(&mut self, proxy: &'a ServiceHealth, instance_id: &str) {
        let on_node = self.proxies.entry(&proxy.node.node).or_default();
        let worst = on_node.entry(instance_id.to_owned()).or_default();
        *worst = health(proxy).max(*worst);
    }

    pub(super) fn counts(&self) -> InstanceCounts {
        let mut counts = InstanceCounts::default();
        for (instance, own) in &self.instances {
            let on_node = self.proxies.get(instance.node.node.as_str());
            let ids = [instance.service.id.as_str(), ""];
            let proxies = ids.into_iter().filter_map(|id| on_node?.get(id));
            let worst = proxies.copied().fold(*own, Health::max);
            match worst {
                Health::Passing => counts.passing += 1,
                Health::Warning => counts.warning += 1,
                Health::Critical | Health::Maintenance => counts.critical += 1,
            }
            counts.maintenance += usize::from(worst == Health::Maintenance);
        }
        counts
    }
}

fn health(instance: &ServiceHealth) -> Health {
    let is_maintenance = |id: &str| id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE);
    let checks = instance.checks.iter().map(|check| match check.status {
        CheckStatus::Passing => Health::Passing,
        CheckStatus::Warning => Health::Warning,
        CheckStatus::Critical if is_maintenance(&check.check_id) => Health::Maintenance,
        CheckStatus::Critical => Health::Critical,
    });
    checks.max().unwrap_or_default()
}
