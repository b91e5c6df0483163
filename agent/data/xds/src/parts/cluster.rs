//! Clusters: how their endpoints are found, and their load balancers.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Protocol, extension, socket_address, typed};
use crate::assignment::Assignment;
use crate::config::Builder;
use crate::encode::Kind;
use crate::facts::Need;
use crate::fields::{Fields as _, extend, seconds};
use crate::instances::{Network, Selection, Source};
use crate::values::positive;
use agent_entries::model::{LoadBalancer, Subset};
use agent_state::{CheckStatus, ServiceGroup};

/// Default connect timeout, as in Consul.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster that has no endpoints yet.
pub(crate) fn new(name: &str, connect_timeout: Option<Duration>, protocol: Protocol) -> Value {
    let timeout = connect_timeout.filter(|timeout| !timeout.is_zero());
    let mut cluster =
        json!({"name": name, "connect_timeout": seconds(timeout.unwrap_or(CONNECT_TIMEOUT))});
    if protocol.is_http2() {
        let message = "upstreams.http.v3.HttpProtocolOptions";
        let options = json!({"explicit_http_config": {"http2_protocol_options": {}}});
        cluster["typed_extension_protocol_options"] =
            json!({format!("envoy.extensions.{message}"): typed(message, options)});
    }
    cluster
}

/// Gives a cluster one fixed endpoint.
pub(crate) fn set_address(cluster: &mut Value, address: Value) {
    let host = address["socket_address"]["address"].as_str();
    let is_name = host.is_some_and(|host| host.parse::<IpAddr>().is_err());
    set_endpoints(cluster, vec![json!({"endpoint": {"address": address}})]);
    if is_name {
        resolve_by_dns(cluster, Addresses::First);
    }
}

/// Makes a cluster connect to the address that the client has dialed.
pub(crate) fn set_original_destination(cluster: &mut Value) {
    extend(
        cluster,
        json!({"type": "ORIGINAL_DST", "lb_policy": "CLUSTER_PROVIDED"}),
    );
}

/// Applies the `LoadBalancer` of a resolver.
pub(crate) fn set_balancer(cluster: &mut Value, balancer: &LoadBalancer) {
    let ring = &balancer.ring_hash_config;
    let more = match balancer.policy.as_str() {
        "least_request" => {
            let choices = positive(balancer.least_request_config.choice_count);
            json!({"lb_policy": "LEAST_REQUEST", "least_request_lb_config": {"choice_count": choices}})
        }
        "ring_hash" => json!({
            "lb_policy": "RING_HASH",
            "ring_hash_lb_config": {
                "minimum_ring_size": positive(ring.minimum_ring_size),
                "maximum_ring_size": positive(ring.maximum_ring_size),
            },
        }),
        "maglev" => json!({"lb_policy": "MAGLEV"}),
        "random" => json!({"lb_policy": "RANDOM"}),
        _ => return,
    };
    extend(cluster, more);
}

/// The instances of a subset of a resolver.
pub(crate) fn of_subset(all: Selection, subset: &Subset, network: Network) -> Assignment {
    let filter = subset.filter.clone();
    Assignment {
        worst: if subset.only_passing {
            CheckStatus::Passing
        } else {
            CheckStatus::Warning
        },
        ..Assignment::of(Selection { filter, ..all }, network)
    }
}

impl Builder<'_> {
    /// Adds a cluster whose endpoints come from the catalog. Does nothing if a cluster with that name exists.
    pub(crate) fn add_cluster(&mut self, mut cluster: Value, mut assignment: Assignment) {
        let name = cluster.text("name").to_owned();
        if self.has_cluster(&name) {
            return;
        }
        if super::mistakes::is_reserved(&name) {
            return self.view.warn(format!(
                "Envoy reserves the name {name:?}: rename that service or subset"
            ));
        }

        // Without this, Envoy sends traffic to unhealthy endpoints once they are the majority.
        cluster["common_lb_config"] = json!({"healthy_panic_threshold": {}});
        match self.with_host_names(&assignment) {
            Some(endpoints) => {
                let is_strict = &self.settings().envoy_dns_discovery_type;
                let is_strict =
                    is_strict.eq_ignore_ascii_case("strict_dns") || endpoints.len() != 1;
                set_endpoints(&mut cluster, endpoints);
                let addresses = if is_strict {
                    Addresses::All
                } else {
                    Addresses::First
                };
                resolve_by_dns(&mut cluster, addresses);
                assignment.is_superseded = true;
            }
            None => {
                cluster["type"] = "EDS".into();
                cluster["eds_cluster_config"] = json!({"eds_config": self.source()});
            }
        }
        self.assignments.insert(name, assignment);
        self.add(Kind::Cluster, cluster);
    }

    /// The mesh gateways of a datacenter.
    pub(crate) fn mesh_gateways(&self, datacenter: &str) -> Assignment {
        let selection = |name: &String| Selection::new(Source::MeshGateway, name, datacenter);
        let names = self.view.services(ServiceGroup::MeshGateways, datacenter);
        Assignment {
            instances: names
                .map(|names| names.iter().map(selection).map(Need::Instances).collect()),
            network: self.network(datacenter),
            worst: CheckStatus::Warning,
            behind: None,
            is_superseded: false,
        }
    }

    /// Whether instances in this datacenter are reached by their LAN or their WAN addresses.
    pub(crate) fn network(&self, datacenter: &str) -> Network {
        if datacenter == self.datacenter() {
            Network::Lan
        } else {
            Network::Wan
        }
    }

    /// Returns the healthy endpoints if any instance has a host name, otherwise `None`. In both cases, records that the
    /// configuration depends on these instances.
    fn with_host_names(&self, assignment: &Assignment) -> Option<Vec<Value>> {
        let network = assignment.network;
        let mut instances = Vec::new();
        let mut is_service_up = true;
        for need in assignment.needs() {
            let Need::Instances(selection) = need else {
                continue;
            };
            let found = self.view.instances(selection);
            if assignment.behind.as_deref() == Some(need) {
                // As with EDS, a service whose instances are unknown counts as healthy.
                let best = found.map(|found| found.shape.best_status);
                is_service_up =
                    best.is_none_or(|best| best.is_some_and(|best| best <= assignment.worst));
            } else {
                instances.extend(
                    found
                        .into_iter()
                        .flat_map(|found| &found.shape.with_host_names),
                );
            }
        }

        if instances.iter().all(|instance| instance.has_ip(network)) {
            return None;
        }
        let worst = match assignment.behind {
            Some(_) => CheckStatus::Warning,
            None => assignment.worst,
        };
        let healthy = instances
            .into_iter()
            .filter(|instance| is_service_up && instance.is_healthy(worst));
        let endpoints = healthy.map(|instance| {
            let (host, port) = instance.address(network);
            let address = socket_address(host, port.into());
            json!({"endpoint": {"address": address}, "load_balancing_weight": instance.weight()})
        });
        Some(endpoints.collect())
    }
}

/// Which addresses of a host name become endpoints.
#[derive(PartialEq)]
enum Addresses {
    /// Only the first address. Existing connections stay open when that address changes, which suits large services on the
    /// internet.
    First,
    All,
}

fn set_endpoints(cluster: &mut Value, endpoints: Vec<Value>) {
    let endpoints = json!([{"lb_endpoints": endpoints}]);
    cluster["load_assignment"] = json!({"cluster_name": cluster["name"], "endpoints": endpoints});
}

fn resolve_by_dns(cluster: &mut Value, addresses: Addresses) {
    let fields = json!({
        "dns_refresh_rate": "10s",
        "dns_lookup_family": "V4_PREFERRED",
        "all_addresses_in_single_endpoint": addresses == Addresses::First,
    });
    cluster["cluster_type"] = extension("envoy.cluster.dns", "clusters.dns.v3.DnsCluster", fields);
}
