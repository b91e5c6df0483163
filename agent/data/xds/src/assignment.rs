//! The endpoints of a cluster (`ClusterLoadAssignment`).
//!
//! Endpoints change far more often than other resources, and can be numerous. So they are encoded directly rather than from JSON,
//! and only once for all proxies.

use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;

use crate::encode::{Kind, Resource};
use crate::facts::{Fact, Facts, Need};
use crate::instances::{Instance, Instances, Network, Selection};
use agent_state::CheckStatus;

/// Envoy's overprovisioning factor. Envoy starts to fail over when the healthy fraction of the endpoints drops below 100 divided
/// by this value. With this value, that only happens when no endpoint is healthy.
const OVERPROVISIONING_PERCENT: u32 = 1_000_000;

/// Values of Envoy's `HealthStatus`.
const HEALTHY: u32 = 1;
const UNHEALTHY: u32 = 2;

/// Where the endpoints of a cluster come from.
#[derive(Debug, Clone, PartialEq)]
pub struct Assignment {
    /// The [`Need::Instances`] that supply the endpoints; `None` if they could not be determined.
    pub(crate) instances: Option<Vec<Need>>,
    pub(crate) network: Network,
    /// The worst health status that an instance may have and still receive traffic.
    pub(crate) worst: CheckStatus,
    /// If `instances` are mesh gateways, the service behind them. The gateways count as unhealthy while that service has no
    /// healthy instance.
    pub(crate) behind: Option<Box<Need>>,
    /// Whether the cluster now resolves host names instead of using EDS. Endpoints are still sent, because a proxy may be waiting
    /// for those of the cluster's earlier EDS version, and processes no further clusters until it has them.
    pub(crate) is_superseded: bool,
}

/// The endpoint resources that were encoded from one version of [`Instances`].
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<Vec<(Network, CheckStatus, Arc<Resource>)>>);

impl PartialEq for Cache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Assignment {
    /// An assignment that sends traffic to all non-critical instances of a selection.
    pub(crate) fn of(selection: Selection, network: Network) -> Self {
        Self {
            instances: Some(vec![Need::Instances(selection)]),
            network,
            worst: CheckStatus::Warning,
            behind: None,
            is_superseded: false,
        }
    }

    /// The facts that the endpoints depend on.
    pub fn needs(&self) -> impl Iterator<Item = &Need> {
        let instances = self.instances.iter().flatten();
        instances.chain(self.behind.as_deref())
    }

    /// Whether the instances of this assignment could be read.
    pub(crate) fn is_known(&self, facts: &dyn Facts) -> bool {
        let is_known = |need: &Need| instances(facts, need).is_some();
        self.instances
            .as_ref()
            .is_some_and(|needs| needs.iter().all(is_known))
    }

    /// The worst health status that an endpoint may have and still receive traffic; `None` if no endpoint may receive traffic.
    fn worst_endpoint(&self, facts: &dyn Facts) -> Option<CheckStatus> {
        let Some(behind) = &self.behind else {
            return Some(self.worst);
        };
        // Treat the service as healthy if its instances are unknown: the gateways may reach a datacenter that the local servers
        // cannot.
        let is_up = instances(facts, behind).is_none_or(|found| {
            found
                .all
                .iter()
                .any(|instance| instance.is_healthy(self.worst))
        });
        is_up.then_some(CheckStatus::Warning)
    }

    /// The endpoints of the cluster with this name.
    pub fn resource(&self, cluster: &str, facts: &dyn Facts) -> Arc<Resource> {
        let found = self.instances.as_ref().and_then(|needs| {
            let found = needs.iter().map(|need| instances(facts, need));
            found.collect::<Option<Vec<_>>>()
        });
        let worst = self.worst_endpoint(facts);
        match (found.as_deref(), worst) {
            (None, _) => Arc::new(Resource {
                is_placeholder: true,
                ..self.encode(cluster, &[], None)
            }),
            // Send only a placeholder: the list is empty if all instances have host names, and must not replace the proxy's
            // current endpoints.
            (Some(found), _) if self.is_superseded => Arc::new(Resource {
                is_placeholder: true,
                ..self.encode(cluster, found, worst)
            }),
            (Some([only]), Some(worst)) => self.shared(cluster, only, worst),
            (Some(several), _) => Arc::new(self.encode(cluster, several, worst)),
        }
    }

    fn shared(&self, cluster: &str, found: &Instances, worst: CheckStatus) -> Arc<Resource> {
        let mut cache = found.encoded.0.lock();
        let known = cache.iter().find(|(network, status, resource)| {
            (*network, *status, &*resource.name) == (self.network, worst, cluster)
        });
        if let Some((_, _, resource)) = known {
            return resource.clone();
        }
        let resource = Arc::new(self.encode(cluster, &[found], Some(worst)));
        cache.push((self.network, worst, resource.clone()));
        resource
    }

    fn encode(&self, cluster: &str, found: &[&Instances], worst: Option<CheckStatus>) -> Resource {
        let instances = found.iter().flat_map(|found| &found.all);
        let instances = instances.filter(|instance| instance.has_ip(self.network));
        // List healthy endpoints first: Envoy keeps only the first endpoint per address, so a dead registration could hide a live
        // one.
        let is_healthy =
            |instance: &&Instance| worst.is_some_and(|worst| instance.is_healthy(worst));
        let (healthy, unhealthy): (Vec<&Instance>, Vec<&Instance>) =
            instances.partition(is_healthy);
        let lb_endpoints = healthy
            .into_iter()
            .chain(unhealthy)
            .map(|instance| endpoint(instance, self.network, worst));
        let message = ClusterLoadAssignment {
            cluster_name: cluster.to_owned(),
            endpoints: Locality {
                lb_endpoints: lb_endpoints.collect(),
            },
            policy: Policy {
                overprovisioning_factor: OVERPROVISIONING_PERCENT,
            },
        };
        Resource::from_bytes(Kind::Endpoints, cluster, message.encode_to_vec())
    }
}

fn instances<'a>(facts: &'a dyn Facts, need: &Need) -> Option<&'a Instances> {
    match facts.get(need)? {
        Fact::Instances(instances) => Some(instances),
        _ => None,
    }
}

fn endpoint(instance: &Instance, network: Network, worst: Option<CheckStatus>) -> LbEndpoint {
    let (host, port) = instance.address(network);
    let socket_address = SocketAddress {
        address: host.to_owned(),
        port_value: Some(port.into()),
    };
    LbEndpoint {
        endpoint: Endpoint {
            address: Address { socket_address },
        },
        health_status: if worst.is_some_and(|worst| instance.is_healthy(worst)) {
            HEALTHY
        } else {
            UNHEALTHY
        },
        load_balancing_weight: instance.weight(),
    }
}

#[derive(Message)]
struct ClusterLoadAssignment {
    #[prost(string, tag = "1")]
    cluster_name: String,
    #[prost(message, required, tag = "2")]
    endpoints: Locality,
    #[prost(message, required, tag = "4")]
    policy: Policy,
}

#[derive(Message)]
struct Policy {
    #[prost(message, required, tag = "3")]
    overprovisioning_factor: u32,
}

#[derive(Message)]
struct Locality {
    #[prost(message, repeated, tag = "2")]
    lb_endpoints: Vec<LbEndpoint>,
}

#[derive(Message)]
struct LbEndpoint {
    #[prost(message, required, tag = "1")]
    endpoint: Endpoint,
    #[prost(uint32, tag = "2")]
    health_status: u32,
    #[prost(message, required, tag = "4")]
    load_balancing_weight: u32,
}

#[derive(Message)]
struct Endpoint {
    #[prost(message, required, tag = "1")]
    address: Address,
}

#[derive(Message)]
struct Address {
    #[prost(message, required, tag = "1")]
    socket_address: SocketAddress,
}

#[derive(Message)]
struct SocketAddress {
    #[prost(string, tag = "2")]
    address: String,
    #[prost(uint32, optional, tag = "3")]
    port_value: Option<u32>,
}
