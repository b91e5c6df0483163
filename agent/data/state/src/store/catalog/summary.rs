//! Counts over the whole catalog. The server computes them, so that the rows need not be copied or sent to another agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::table::Catalog;
use super::{CheckStatus, NodeInfo, SERVERS_SERVICE, Service};
use crate::store::Answer;

/// Consul's names for the ways in which an instance takes part in the mesh: [`NATIVE`], and the kinds of proxies and gateways.
const MESH_KINDS: [&str; 6] = [
    "api-gateway",
    NATIVE,
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

const NATIVE: &str = "connect-native";

/// A summary of the catalog. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogSummary {
    /// A [`CatalogUsage`].
    Usage,
    /// A [`CatalogOverview`].
    Overview,
}

/// The numbers of nodes, services and instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogUsage {
    /// Nodes.
    pub nodes: usize,
    /// Distinct service names. Case matters.
    pub services: usize,
    /// Instances of all services.
    pub instances: usize,
    kinds: KindCounts,
}

/// The numbers of nodes, instances and checks in each status, indexed by [`CheckStatus`]. A node or an instance has the worst
/// status of its own checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogOverview {
    /// Nodes.
    pub nodes: [usize; 3],
    /// Instances, sorted by service name.
    pub services: Vec<(String, [usize; 3])>,
    /// Checks, sorted by name.
    pub checks: Vec<(String, [usize; 3])>,
}

/// The numbers of instances by kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KindCounts {
    /// In the order of [`MESH_KINDS`].
    mesh: [usize; MESH_KINDS.len()],
    billable: usize,
}

impl CatalogSummary {
    /// The summary of these nodes only.
    pub fn of(self, nodes: &[NodeInfo]) -> Answer {
        match self {
            Self::Usage => Answer::CatalogUsage(Box::new(CatalogUsage::of(nodes))),
            Self::Overview => Answer::CatalogOverview(Box::new(CatalogOverview::of(nodes))),
        }
    }
}

impl CatalogUsage {
    /// The instances in the mesh, by Consul's name of their kind.
    pub fn mesh_instances(&self) -> BTreeMap<&'static str, usize> {
        MESH_KINDS.into_iter().zip(self.kinds.mesh).collect()
    }

    /// The instances that are neither proxies, gateways nor the servers themselves.
    pub fn billable_instances(&self) -> usize {
        self.kinds.billable
    }

    fn of(nodes: &[NodeInfo]) -> Self {
        let mut usage = Self {
            nodes: nodes.len(),
            ..Self::default()
        };
        let mut names = BTreeSet::new();
        for service in nodes.iter().flat_map(|node| &node.services) {
            names.insert(&service.service);
            usage.instances += 1;
            usage.kinds.add(service, 1);
        }
        usage.services = names.len();
        usage
    }
}

impl CatalogOverview {
    fn of(nodes: &[NodeInfo]) -> Self {
        let mut of_nodes = [0; 3];
        let mut services: BTreeMap<&str, [usize; 3]> = BTreeMap::new();
        let mut checks: BTreeMap<&str, [usize; 3]> = BTreeMap::new();
        for node in nodes {
            // By service ID, which is empty for the node.
            let mut worst: BTreeMap<&str, CheckStatus> = BTreeMap::new();
            for check in &node.checks {
                checks.entry(&check.name).or_default()[check.status as usize] += 1;
                let status = worst.entry(&check.service_id).or_insert(check.status);
                *status = check.status.max(*status);
            }

            let status = |id: &str| worst.get(id).copied().unwrap_or(CheckStatus::Passing);
            of_nodes[status("") as usize] += 1;
            for service in &node.services {
                services.entry(&service.service).or_default()[status(&service.id) as usize] += 1;
            }
        }

        let owned = |(name, counts): (&str, _)| (name.to_owned(), counts);
        Self {
            nodes: of_nodes,
            services: services.into_iter().map(owned).collect(),
            checks: checks.into_iter().map(owned).collect(),
        }
    }
}

impl KindCounts {
    /// Counts an instance, or with -1 removes it.
    pub(super) fn add(&mut self, service: &Service, amount: isize) {
        let is_native = service.mesh.as_ref().is_some_and(|mesh| mesh.native);
        for (kind, count) in MESH_KINDS.into_iter().zip(&mut self.mesh) {
            if service.kind == kind || (is_native && kind == NATIVE) {
                *count = count.strict_add_signed(amount);
            }
        }
        if service.kind.is_empty() && service.service != SERVERS_SERVICE {
            self.billable = self.billable.strict_add_signed(amount);
        }
    }
}

impl Catalog {
    pub(in crate::store) fn summary(&self, summary: CatalogSummary) -> Answer {
        match summary {
            CatalogSummary::Usage => Answer::CatalogUsage(Box::new(CatalogUsage {
                nodes: self.nodes.len(),
                services: self.lookups.service_names,
                instances: self.lookups.instances,
                kinds: self.lookups.kinds.clone(),
            })),
            CatalogSummary::Overview => Answer::CatalogOverview(Box::new(self.overview())),
        }
    }

    /// Counts all rows as passing, and then visits only the checks that are not.
    fn overview(&self) -> CatalogOverview {
        let all_passing =
            |(name, count): (&Arc<str>, &usize)| (name.as_ref().to_owned(), [*count, 0, 0]);
        let mut overview = CatalogOverview {
            nodes: [self.nodes.len(), 0, 0],
            services: self.lookups.instances_by_name().map(all_passing).collect(),
            checks: self.lookups.check_names.iter().map(all_passing).collect(),
        };

        // Start with the worse status, because a node or an instance is counted only for its first failing check.
        let mut counted = BTreeSet::new();
        for status in [CheckStatus::Critical, CheckStatus::Warning] {
            for check in self.lookups.failing(status) {
                fail_named(&mut overview.checks, &check.name, status);
                let Some(row) = self.node_row(&check.node) else {
                    continue;
                };
                if !counted.insert((&row.node.node, &check.service_id)) {
                    continue;
                }
                if check.service_id.is_empty() {
                    fail(&mut overview.nodes, status);
                }
                if let Some(service) = row.services.get(check.service_id.as_str()) {
                    fail_named(&mut overview.services, &service.service, status);
                }
            }
        }
        overview
    }
}

/// Moves one row from passing to another status.
fn fail(counts: &mut [usize; 3], status: CheckStatus) {
    counts[CheckStatus::Passing as usize] -= 1;
    counts[status as usize] += 1;
}

fn fail_named(rows: &mut [(String, [usize; 3])], name: &str, status: CheckStatus) {
    if let Ok(at) = rows.binary_search_by(|(other, _)| other.as_str().cmp(name)) {
        fail(&mut rows[at].1, status);
    }
}
