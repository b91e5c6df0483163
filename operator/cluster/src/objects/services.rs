//! The Services of a cluster.

use std::collections::BTreeMap;

use super::{names, own_name};
use operator_api::crd::{ConsulCluster, Dns, ServiceOptions, ServiceType};
use operator_api::k8s::types::{IntOrString, ObjectMeta, Service, ServicePort, ServiceSpec};
use operator_api::k8s::{non_empty, variant};
use operator_api::typed;
use operator_plan::security;

/// DNS port of every agent.
pub(super) const DNS_PORT: u16 = 8600;

/// How long a client without new connections stays with its server. This is the maximum that Kubernetes allows.
const AFFINITY_SECONDS: i32 = 86_400;

/// A role that no pod has. A Service that selects it keeps its address and its load balancer, but has no endpoints.
const NO_ROLE: &str = "none-until-restored";

/// All Services, except for those of `spec.externalAccess`. While the cluster owes a restore, only the headless Service has
/// endpoints: the servers and the restore's Job need it.
pub(crate) fn services(cluster: &ConsulCluster, owes_restore: bool) -> Vec<Service> {
    let mut all = vec![api_service(cluster)];
    all.extend(cluster.spec.dns_service().map(|spec| dns(cluster, spec)));
    if cluster.spec.client_daemon_set {
        all.push(node_service(cluster));
    }

    if owes_restore {
        for service in &mut all {
            let spec = service.spec.get_or_insert_default();
            let selector = spec.selector.get_or_insert_default();
            selector.insert(names::ROLE.to_owned(), NO_ROLE.to_owned());
        }
    }
    all.insert(0, headless(cluster));
    all
}

/// Builds a Service with exactly the options of the spec. An apply removes options that an earlier apply set.
pub(super) fn service_with(
    mut metadata: ObjectMeta,
    mut spec: ServiceSpec,
    options: &ServiceOptions,
) -> Service {
    let ServiceOptions {
        service_type,
        annotations,
        mut labels,
        load_balancer_class,
        load_balancer_source_ranges,
        external_traffic_policy,
    } = options.clone();

    // The operator's labels take precedence, because it finds its objects by them.
    labels.extend(metadata.labels.unwrap_or_default());
    metadata.labels = Some(labels);
    metadata.annotations = non_empty(&annotations);

    spec.type_ = variant(service_type);
    spec.load_balancer_class = load_balancer_class;
    spec.load_balancer_source_ranges = non_empty(&load_balancer_source_ranges);
    spec.external_traffic_policy = variant(external_traffic_policy);
    typed! { Service { metadata, spec } }
}

pub(super) fn port(name: &str, number: u16, protocol: &str) -> ServicePort {
    let port = i32::from(number);
    typed! { ServicePort { name, port, target_port: IntOrString::Int(port), protocol } }
}

/// Ports of the agents' HTTP and gRPC APIs.
fn api_ports(cluster: &ConsulCluster) -> Vec<ServicePort> {
    let tcp = |(name, number)| port(name, number, "TCP");
    security::api_ports(cluster).into_iter().map(tcp).collect()
}

fn dns_ports() -> [ServicePort; 2] {
    [("dns", "UDP"), ("dns-tcp", "TCP")].map(|(name, protocol)| port(name, DNS_PORT, protocol))
}

/// Selector of the servers without `-bootstrap`, so that no client writes before the cluster ID is
/// recorded.
fn serving(name: &str) -> BTreeMap<String, String> {
    let mut selector = names::pods(name, "server");
    selector.insert(names::SERVES.to_owned(), "true".to_owned());
    selector
}

/// Headless Service for the servers. It includes pods that are not ready, because servers only
/// become ready after they have found each other.
fn headless(cluster: &ConsulCluster) -> Service {
    let name = own_name(cluster);
    let mut ports = api_ports(cluster);
    ports.extend([
        port("server", 8300, "TCP"),
        port("gossip", 8301, "TCP"),
        port("gossip-udp", 8301, "UDP"),
    ]);
    let spec = typed! { ServiceSpec {
        cluster_ip: "None",
        publish_not_ready_addresses: true,
        selector: names::pods(name, "server"),
        ports,
    }};
    typed! { Service { metadata: cluster.child_metadata(&names::server(name)), spec } }
}

/// The Service for applications. It routes to ready servers.
fn api_service(cluster: &ConsulCluster) -> Service {
    let name = own_name(cluster);
    let mut spec = typed! { ServiceSpec { selector: serving(name), ports: api_ports(cluster) } };
    let options = cluster.spec.service.clone().unwrap_or_default();

    // Only the agent that took a registration accepts its updates, so a client must stay with one server. Some clouds, such as
    // AWS, refuse to create a load balancer for a Service with this affinity.
    if options.service_type != ServiceType::LoadBalancer {
        spec.session_affinity = Some("ClientIP".to_owned());
        spec.session_affinity_config = Some(typed! { SessionAffinityConfig {
            client_ip: ClientIPConfig { timeout_seconds: AFFINITY_SECONDS },
        }});
    }
    service_with(cluster.child_metadata(name), spec, &options)
}

/// The Service for DNS. It maps port 53, the only one that resolvers use, to the agents' unprivileged DNS port.
fn dns(cluster: &ConsulCluster, dns: &Dns) -> Service {
    let name = own_name(cluster);
    let metadata = cluster.child_metadata(&names::dns(name));
    let spec = typed! { ServiceSpec {
        cluster_ip: dns.cluster_ip.clone(),
        selector: serving(name),
        ports: Vec::from(dns_ports().map(|port| ServicePort { port: 53, ..port })),
    }};
    service_with(metadata, spec, &dns.service())
}

/// Service for the client agent on the same Kubernetes node. A host port would violate the Pod
/// Security level.
fn node_service(cluster: &ConsulCluster) -> Service {
    let name = own_name(cluster);
    let spec = typed! { ServiceSpec {
        type_: "ClusterIP",
        internal_traffic_policy: "Local",
        // There is no other endpoint to prefer, so waiting for the probes of a new agent would only prolong a restart.
        publish_not_ready_addresses: true,
        selector: names::pods(name, "client-agent"),
        ports: [api_ports(cluster), dns_ports().into()].concat(),
    }};
    typed! { Service { metadata: cluster.child_metadata(&names::client_agent(name)), spec } }
}
