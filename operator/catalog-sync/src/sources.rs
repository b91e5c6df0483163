//! The fields of Kubernetes objects from which instances are built. Whole objects would take ten times the memory, and changes of
//! unrelated fields would trigger work.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressRule};
use kube_core::ResourceExt as _;

use super::annotations::PREFIX;
use super::import::OWNER_LABEL;
use operator_api::crd::ToConsul;

/// Label of an EndpointSlice: name of its Service.
pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// A Service that matches the sync's settings. It may still opt out with an annotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    pub(super) uid: String,
    pub(super) kind: Kind,
    pub(super) external_ips: Vec<String>,
    pub(super) ports: Vec<ServicePort>,
    /// The annotations of consul-k8s, without their common prefix.
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    ClusterIp,
    NodePort,
    /// Holds the addresses of the load balancer.
    LoadBalancer(Vec<String>),
    ExternalName(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServicePort {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) node_port: u16,
}

/// An EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slice {
    pub(super) service: String,
    /// Name and target port.
    pub(super) ports: Vec<(String, u16)>,
    pub(super) endpoints: Vec<Arc<Endpoint>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) address: String,
    pub(super) is_ready: bool,
    pub(super) ref_kind: Option<String>,
    pub(super) ref_name: Option<String>,
    pub(super) node: Option<String>,
    pub(super) zone: Option<String>,
}

/// The rules of an Ingress that send the path `/` to a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Routes {
    pub(super) routes: Vec<Route>,
    pub(super) load_balancer: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) service: String,
    /// The rule's host. `None` if the rule matches more than one host.
    pub(super) host: Option<String>,
    pub(super) port: u16,
}

/// The addresses of a Kubernetes node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub(super) external: Option<String>,
    pub(super) internal: Option<String>,
}

fn port_number(port: Option<i32>) -> u16 {
    port.and_then(|port| port.try_into().ok()).unwrap_or(0)
}

fn ip_or_host(ip: Option<String>, host: Option<String>) -> Option<String> {
    ip.into_iter().chain(host).find(|text| !text.is_empty())
}

impl Service {
    /// Extracts the relevant fields. `None` if the Service is excluded by its labels or type.
    pub fn read(settings: &ToConsul, object: core::Service) -> Option<Self> {
        let labels = object.labels();
        let selector = settings.selector.as_ref();
        if labels.contains_key(OWNER_LABEL) || selector.is_some_and(|it| !it.matches(labels)) {
            return None;
        }
        let spec = object.spec?;
        let kind = match spec.type_.as_deref() {
            Some("NodePort") => Kind::NodePort,
            Some("LoadBalancer") => {
                let status = object
                    .status
                    .and_then(|status| status.load_balancer?.ingress);
                let entries = status.into_iter().flatten();
                let addresses = entries.filter_map(|entry| ip_or_host(entry.ip, entry.hostname));
                Kind::LoadBalancer(addresses.collect())
            }
            Some("ExternalName") => {
                Kind::ExternalName(spec.external_name?.trim_end_matches('.').to_owned())
            }
            _ if settings.cluster_ip_services => Kind::ClusterIp,
            _ => return None,
        };
        let ports = spec.ports.into_iter().flatten().map(|port| ServicePort {
            name: port.name.unwrap_or_default(),
            port: port_number(Some(port.port)),
            node_port: port_number(port.node_port),
        });
        let annotations = object.metadata.annotations.into_iter().flatten();
        let annotations = annotations
            .filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?.to_owned(), value)));
        Some(Self {
            uid: object.metadata.uid.unwrap_or_default(),
            kind,
            external_ips: spec.external_ips.unwrap_or_default(),
            ports: ports.collect(),
            annotations: annotations.collect(),
        })
    }
}

impl Slice {
    /// Extracts the relevant fields. `None` if the slice belongs to no Service.
    pub fn read(object: EndpointSlice) -> Option<Self> {
        let service = object.labels().get(SERVICE_NAME_LABEL)?.clone();
        let ports = object.ports.into_iter().flatten();
        let ports = ports.map(|port| (port.name.unwrap_or_default(), port_number(port.port)));
        let mut endpoints = Vec::new();
        for endpoint in object.endpoints {
            let target = endpoint.target_ref.unwrap_or_default();
            // Kubernetes defines an unknown state as ready.
            let is_ready = endpoint.conditions.and_then(|all| all.ready) != Some(false);
            endpoints.extend(endpoint.addresses.into_iter().map(|address| Endpoint {
                address,
                is_ready,
                ref_kind: target.kind.clone(),
                ref_name: target.name.clone(),
                node: endpoint.node_name.clone(),
                zone: endpoint.zone.clone(),
            }));
        }
        Some(Self {
            service,
            ports: ports.collect(),
            endpoints: endpoints.into_iter().map(Arc::new).collect(),
        })
    }
}

impl Routes {
    /// Extracts the routes. `None` if no rule of the Ingress sends `/` to a Service.
    pub fn read(object: Ingress) -> Option<Self> {
        let spec = object.spec?;
        let tls = spec.tls.into_iter().flatten();
        let secured: Vec<String> = tls.flat_map(|tls| tls.hosts).flatten().collect();
        let route = |rule: IngressRule| {
            let mut paths = rule.http?.paths.into_iter();
            let root = paths.find(|path| path.path.as_deref() == Some("/"))?;
            let host = rule.host.unwrap_or_default();
            let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
            let has_tls = secured.contains(&host) || wildcard.is_some_and(|w| secured.contains(&w));
            Some(Route {
                service: root.backend.service?.name,
                port: if has_tls { 443 } else { 80 },
                host: Some(host).filter(|host| !host.is_empty() && !host.starts_with('*')),
            })
        };
        let routes: Vec<Route> = spec.rules.into_iter().flatten().filter_map(route).collect();
        let status = object
            .status
            .and_then(|status| status.load_balancer?.ingress);
        let mut entries = status.into_iter().flatten();
        (!routes.is_empty()).then(|| Self {
            routes,
            load_balancer: entries.find_map(|entry| ip_or_host(entry.ip, entry.hostname)),
        })
    }
}

impl Node {
    /// None if the node has no addresses yet.
    pub fn read(object: core::Node) -> Option<Self> {
        let addresses = object.status?.addresses?;
        let first = |kind: &str| {
            let found = addresses.iter().find(|address| address.type_ == kind);
            found.map(|address| address.address.clone())
        };
        Some(Self {
            external: first("ExternalIP"),
            internal: first("InternalIP"),
        })
    }
}
