//! Instances of a service, reduced to what Envoy needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::registration::Proxy;
use agent_entries::Kind;
use agent_state::{CheckStatus, ServiceHealth};

/// The tagged address under which consul-k8s registers the ClusterIP of a Service.
const CLUSTER_IP: &str = "virtual";

/// Selects a set of service instances.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selection {
    /// How `name` is resolved to instances.
    pub source: Source,
    /// The name of a service or a prepared query.
    pub name: String,
    /// The datacenter in which the instances are looked up.
    pub datacenter: String,
    /// The filter expression of a subset; may be empty.
    pub filter: String,
    /// Whether transparent proxies may dial each instance by its own address.
    pub is_dialed_directly: bool,
    /// Whether the instances are reached through mesh gateways, whose cluster then depends on their health.
    pub is_behind_gateways: bool,
}

/// How instances are found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The sidecars, native instances and terminating gateways of a service.
    Mesh,
    /// The instances of a service itself.
    Service,
    /// The instances of a service that are mesh gateways.
    MeshGateway,
    /// The mesh endpoints that a prepared query returns.
    PreparedQuery,
}

impl Selection {
    /// All instances with this name.
    pub(crate) fn new(source: Source, name: &str, datacenter: &str) -> Self {
        Self {
            source,
            name: name.to_owned(),
            datacenter: datacenter.to_owned(),
            filter: String::new(),
            is_dialed_directly: false,
            is_behind_gateways: false,
        }
    }
}

/// The instances of a [`Selection`].
#[derive(Debug, PartialEq)]
pub struct Instances {
    pub(crate) all: Vec<Instance>,
    pub(crate) shape: Shape,
    pub(crate) encoded: crate::assignment::Cache,
}

/// The properties of a service's instances that listeners and clusters may depend on. They usually stay the same when an instance
/// fails or is added.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Shape {
    /// The service identity of the instances. It differs from the selection's name only for a prepared query.
    pub(crate) service: String,
    pub(crate) datacenter: String,
    /// All instances if any of them has a host name, otherwise empty. They must then be listed in the cluster itself, because
    /// Envoy does not resolve host names from EDS.
    pub(crate) with_host_names: Vec<Instance>,
    /// For instances behind mesh gateways, the best status of one that may receive traffic.
    pub(crate) best_status: Option<CheckStatus>,
    /// ClusterIPs on Kubernetes.
    pub(crate) virtual_ips: BTreeSet<IpAddr>,
    /// Addresses of the instances that may be dialed directly, with the index of their registration.
    pub(crate) direct_ips: BTreeMap<IpAddr, u64>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Instance {
    lan: (String, u16),
    wan: Option<(String, u16)>,
    status: CheckStatus,
    /// The instance's weight for its current status.
    weight: u32,
}

/// Which address of an instance is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Network {
    Lan,
    Wan,
}

impl Instances {
    /// The instances of `service` that were found for a selection in `datacenter`, after its filter.
    pub fn new(
        selection: &Selection,
        service: &str,
        datacenter: &str,
        rows: &[ServiceHealth],
    ) -> Self {
        // The catalog ignores the case of names, but certificate validation does not.
        let has_exact_name = rows.iter().any(|row| mesh_name(row) == Some(service));
        let is_wanted = |row: &&ServiceHealth| match selection.source {
            Source::MeshGateway => row.service.kind == "mesh-gateway",
            Source::Service => true,
            Source::Mesh | Source::PreparedQuery => {
                !has_exact_name || mesh_name(row).is_none_or(|name| name == service)
            }
        };

        let mut shape = Shape {
            service: service.to_owned(),
            datacenter: datacenter.to_owned(),
            ..Shape::default()
        };
        let mut all = Vec::new();
        for row in rows.iter().filter(is_wanted) {
            let instance = Instance::of(row);
            if row.service.kind != Kind::TerminatingGateway {
                let cluster_ip = row.service.tagged_addresses.get(CLUSTER_IP);
                let cluster_ip = cluster_ip.and_then(|ip| ip.address.parse::<IpAddr>().ok());
                shape.virtual_ips.extend(cluster_ip);
                if (selection.is_dialed_directly || is_dialed_directly(row))
                    && let Ok(ip) = instance.lan.0.parse()
                {
                    let newest = shape.direct_ips.entry(ip).or_default();
                    *newest = row.service.modify_index.max(*newest);
                }
            }
            all.push(instance);
        }

        let has_name =
            |instance: &Instance| !instance.has_ip(Network::Lan) || !instance.has_ip(Network::Wan);
        if all.iter().any(has_name) {
            shape.with_host_names.clone_from(&all);
        }
        if selection.is_behind_gateways {
            let healthy = all
                .iter()
                .filter(|instance| instance.is_healthy(CheckStatus::Warning));
            shape.best_status = healthy.map(|instance| instance.status).min();
        }
        Self {
            all,
            shape,
            encoded: crate::assignment::Cache::default(),
        }
    }
}

/// The service name in the mesh certificate of a sidecar or of a Connect-native instance.
fn mesh_name(row: &ServiceHealth) -> Option<&str> {
    let mesh = row.service.mesh.as_deref()?;
    match mesh.destination.as_str() {
        "" => mesh.native.then_some(&row.service.service),
        destination => Some(destination),
    }
}

fn is_dialed_directly(row: &ServiceHealth) -> bool {
    // A cheap substring check avoids parsing most registrations.
    let mesh = row.service.mesh.as_ref();
    mesh.is_some_and(|mesh| mesh.proxy.contains("\"DialedDirectly\":true"))
        && Proxy::registered(&row.service)
            .transparent_proxy
            .dialed_directly
}

impl Instance {
    fn of(row: &ServiceHealth) -> Self {
        let ServiceHealth {
            node,
            service,
            checks,
        } = row;
        let own = Some(&service.address).filter(|address| !address.is_empty());
        let tagged = service.tagged_addresses.get("wan");
        let wan = match tagged.filter(|wan| !wan.address.is_empty()) {
            Some(wan) if wan.port == 0 => Some((wan.address.clone(), service.port)),
            Some(wan) => Some((wan.address.clone(), wan.port)),
            None => (node.tagged_addresses.get("wan"))
                .filter(|wan| own.is_none() && !wan.is_empty())
                .map(|wan| (wan.clone(), service.port)),
        };

        let status = checks.iter().map(|check| check.status).max();
        let status = status.unwrap_or(CheckStatus::Passing);
        Self {
            lan: (own.unwrap_or(&node.address).clone(), service.port),
            wan,
            status,
            weight: match status {
                CheckStatus::Warning => service.weights.warning,
                CheckStatus::Passing | CheckStatus::Critical => service.weights.passing,
            },
        }
    }

    pub(crate) fn address(&self, network: Network) -> (&str, u16) {
        let (host, port) = match (&self.wan, network) {
            (Some(wan), Network::Wan) => wan,
            _ => &self.lan,
        };
        (host, *port)
    }

    pub(crate) fn has_ip(&self, network: Network) -> bool {
        self.address(network).0.parse::<IpAddr>().is_ok()
    }

    /// Whether the instance gets traffic, if `worst` is the worst acceptable status.
    pub(crate) fn is_healthy(&self, worst: CheckStatus) -> bool {
        self.status <= worst && self.weight > 0
    }

    /// The instance's weight, clamped to Consul's bounds.
    pub(crate) fn weight(&self) -> u32 {
        self.weight.clamp(1, 128)
    }
}
