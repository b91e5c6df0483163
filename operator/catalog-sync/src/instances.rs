//! The instances of one Service, with the names, IDs and meta that consul-k8s gives them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::annotations::{DefaultPort, Template, template};
use super::sources::{Endpoint, Kind, Node, Routes, Service, ServicePort, Slice};
use super::{Key, sha1_hex};
use operator_api::crd::{IngressAddress, NodePortAddress, ToConsul};

/// An instance that belongs in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    pub(super) id: Arc<str>,
    pub(super) template: Arc<Template>,
    pub(super) address: String,
    /// The default port comes first.
    pub(super) ports: Arc<[Port]>,
    /// The endpoint whose pod, node and zone are recorded in the instance's meta.
    endpoint: Option<Arc<Endpoint>>,
    /// Whether the endpoint is ready. `None` for an instance without a check.
    pub(super) is_ready: Option<bool>,
}

/// A named port, as the catalog has it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Port {
    name: String,
    port: u16,
    #[serde(default)]
    default: bool,
}

/// The objects that determine the instances of one Service.
pub(super) struct Inputs<'a> {
    pub(super) settings: &'a ToConsul,
    pub(super) key: &'a Key,
    pub(super) service: &'a Service,
    pub(super) slices: Vec<&'a Slice>,
    /// The Ingresses of its namespace, by name.
    pub(super) ingresses: Vec<&'a Routes>,
    pub(super) nodes: &'a BTreeMap<Key, Node>,
}

impl Port {
    /// A default port for which only the number is known.
    fn numbered(port: u16) -> Self {
        Self {
            name: "default".to_owned(),
            port,
            default: true,
        }
    }
}

impl Instance {
    /// Creates an instance. Its ID is derived from the service name and `identity`, which is usually the address.
    fn new(template: &Arc<Template>, identity: &str, ports: &Arc<[Port]>) -> Self {
        let name = &template.name;
        let hash = sha1_hex(&format!("{name}-{identity}"));
        Self {
            id: format!("{name}-{}", &hash[..12]).into(),
            template: Arc::clone(template),
            address: identity.to_owned(),
            ports: Arc::clone(ports),
            endpoint: None,
            is_ready: None,
        }
    }

    pub(super) fn port(&self) -> u16 {
        self.ports.first().map_or(0, |port| port.port)
    }

    pub(super) fn meta(&self) -> BTreeMap<&str, &str> {
        let shared = self.template.meta.iter();
        let shared = shared.map(|(key, value)| (key.as_str(), value.as_str()));
        let own = self.endpoint.iter().flat_map(|it| endpoint_meta(it));
        shared.chain(own).collect()
    }

    /// The instance's approximate size in a catalog response.
    pub(super) fn bytes(&self) -> usize {
        let meta = self
            .meta()
            .into_iter()
            .map(|(key, value)| key.len() + value.len() + 6);
        let tags = self.template.tags.iter().map(|tag| tag.len() + 3);
        let ports = self.ports.iter().map(|port| port.name.len() + 40);
        300 + 3 * self.id.len() + self.address.len() + meta.chain(tags).chain(ports).sum::<usize>()
    }

    pub(super) fn check_id(&self) -> String {
        format!("{}/{}", self.template.namespace, self.id)
    }
}

/// The instances of a Service, deduplicated by ID, and its failure messages.
pub(super) fn instances(
    inputs: &Inputs<'_>,
    has_strict_meta: bool,
) -> (Vec<Instance>, Vec<String>) {
    let Inputs {
        settings, service, ..
    } = inputs;
    let mut failures = Vec::new();
    let Some(mut template) = template(settings, inputs.key, service, &mut failures) else {
        return (Vec::new(), failures);
    };
    if has_strict_meta {
        failures.extend(template.drop_forbidden_meta());
    }

    let template = &Arc::new(template);
    let number = |port: &ServicePort| match service.kind {
        Kind::NodePort => port.node_port,
        _ => port.port,
    };
    let declared = service.ports.iter();
    let declared = ports(
        template,
        declared.map(|port| (port.name.as_str(), number(port))),
    );
    let at = |addresses: &[String]| -> Vec<Instance> {
        let addresses = addresses.iter();
        addresses
            .map(|address| Instance::new(template, address, &declared))
            .collect()
    };

    let mut all = match &service.kind {
        _ if !service.external_ips.is_empty() => at(&service.external_ips),
        // Skip an ExternalName Service that points to a Consul service. Otherwise it would be registered as an instance of the
        // service that it points to.
        Kind::ExternalName(host)
            if host.ends_with(".consul")
                || host.starts_with(&format!("{}.service.", template.name)) =>
        {
            Vec::new()
        }
        Kind::ExternalName(host) => at(std::slice::from_ref(host)),
        Kind::LoadBalancer(addresses) if !settings.load_balancer_endpoints => at(addresses),
        Kind::NodePort => node_ports(inputs, template, &declared, &mut failures),
        Kind::ClusterIp | Kind::LoadBalancer(_) => {
            ingress(inputs, template).unwrap_or_else(|| pods(inputs, template))
        }
    };

    // An endpoint that moves between slices is briefly in both. As in kube-proxy, the ready copy wins.
    all.sort_by(|a, b| a.id.cmp(&b.id).then(b.is_ready.cmp(&a.is_ready)));
    all.dedup_by(|a, b| a.id == b.id);
    (all, failures)
}

fn pods(inputs: &Inputs<'_>, template: &Arc<Template>) -> Vec<Instance> {
    let mut all = Vec::new();
    for slice in &inputs.slices {
        // A slice may have its ports in any order.
        let mut listed: Vec<_> = slice.ports.iter().collect();
        let declared = &inputs.service.ports;
        listed.sort_by_key(|(name, _)| {
            let position = declared.iter().position(|port| port.name == *name);
            position.unwrap_or(usize::MAX)
        });
        let ports = ports(
            template,
            listed.iter().map(|(name, port)| (name.as_str(), *port)),
        );
        all.extend(slice.endpoints.iter().map(|endpoint| Instance {
            endpoint: Some(Arc::clone(endpoint)),
            is_ready: Some(endpoint.is_ready),
            ..Instance::new(template, &endpoint.address, &ports)
        }));
    }
    all
}

fn node_ports(
    inputs: &Inputs<'_>,
    template: &Arc<Template>,
    ports: &Arc<[Port]>,
    failures: &mut Vec<String>,
) -> Vec<Instance> {
    let mut all = Vec::new();
    let mut unusable = None;
    for endpoint in inputs.slices.iter().flat_map(|slice| &slice.endpoints) {
        let Some(name) = &endpoint.node else { continue };
        let Some(node) = inputs.nodes.get(&Key::new("", name)) else {
            continue;
        };
        let address = match inputs.settings.node_port_address {
            NodePortAddress::ExternalFirst => node.external.as_ref().or(node.internal.as_ref()),
            NodePortAddress::ExternalOnly => node.external.as_ref(),
            NodePortAddress::InternalOnly => node.internal.as_ref(),
        };
        match address {
            Some(address) => all.push(Instance {
                address: address.clone(),
                endpoint: Some(Arc::clone(endpoint)),
                is_ready: Some(endpoint.is_ready),
                ..Instance::new(template, &endpoint.address, ports)
            }),
            None => unusable = Some(name),
        }
    }
    if all.is_empty() && unusable.is_some() {
        failures.push(format!(
            "the Service is not registered, because none of the nodes that run its pods has an address for nodePortAddress: {:?}: choose another value in toConsul",
            inputs.settings.node_port_address
        ));
    }
    all
}

/// The instances for an Ingress that routes to the Service, or `None` if there is no such Ingress. If several rules match, the
/// last one wins.
fn ingress(inputs: &Inputs<'_>, template: &Arc<Template>) -> Option<Vec<Instance>> {
    let by_host = inputs.settings.ingress == IngressAddress::Host;
    let ingresses = inputs.ingresses.iter();
    let mut routes = ingresses.flat_map(|it| it.routes.iter().map(move |route| (it, route)));
    let (ingress, route) = routes.rfind(|(_, route)| {
        route.service == inputs.key.name && (route.host.is_some() || !by_host)
    })?;
    let address = if by_host {
        &route.host
    } else {
        &ingress.load_balancer
    };
    let ports: Arc<[Port]> = Arc::new([Port::numbered(route.port)]);
    let mut endpoints = inputs.slices.iter().flat_map(|slice| &slice.endpoints);
    let is_ready = Some(endpoints.any(|endpoint| endpoint.is_ready));
    let instance = |address: &String| Instance {
        is_ready,
        ..Instance::new(template, address, &ports)
    };
    Some(address.iter().map(instance).collect())
}

/// Names the ports that have none, and puts the default one first.
fn ports<'a>(template: &Template, listed: impl Iterator<Item = (&'a str, u16)>) -> Arc<[Port]> {
    let named = listed
        .zip(1..)
        .map(|((name, port), position): (_, u32)| Port {
            name: match name {
                "" => format!("port{position}"),
                name => name.to_owned(),
            },
            port,
            default: false,
        });
    let mut all: Vec<Port> = named.filter(|port| port.port != 0).collect();
    match &template.default_port {
        DefaultPort::First => {}
        DefaultPort::Named(name) => all.sort_by_key(|port| port.name != *name),
        DefaultPort::Number(port) => {
            let port = Port::numbered(*port);
            all.retain(|other| other.name != port.name);
            all.insert(0, port);
        }
    }
    if let Some(first) = all.first_mut() {
        first.default = true;
    }
    all.into()
}

fn endpoint_meta(endpoint: &Endpoint) -> impl Iterator<Item = (&str, &str)> {
    let all = [
        ("external-k8s-ref-kind", &endpoint.ref_kind),
        ("external-k8s-ref-name", &endpoint.ref_name),
        ("external-k8s-node-name", &endpoint.node),
        ("external-k8s-topology-zone", &endpoint.zone),
    ];
    all.into_iter()
        .filter_map(|(key, value)| Some((key, value.as_deref()?)))
}
