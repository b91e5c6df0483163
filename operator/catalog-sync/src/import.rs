//! The planner from the catalog to Kubernetes.

mod objects;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::Value;

use super::access::{label_value, target_namespace};
use super::{Failure, Key, Subject, excerpt};
pub use objects::{Identity, LiveService, LiveSlice, OWNER_LABEL};
use objects::{ServiceContent, SliceContent};
use operator_api::crd::{ConsulCatalogSyncSpec, SyncedServiceType, ToKubernetes};

/// Maximum number of Services of one sync, so that registrations cannot exhaust the range of cluster IPs.
const SERVICES_MAX: usize = 2000;
/// Maximum number of endpoints that the API server accepts in one slice.
const SLICE_ENDPOINTS_MAX: usize = 1000;
/// Size limit of the annotation with the tags. Often each instance has a unique tag.
const TAGS_BYTES_MAX: usize = 4096;

/// Why a service of the catalog gets no Service.
#[derive(Debug, thiserror::Error)]
enum ServiceError {
    #[error(
        "{0:?} cannot be the name of a Service, which has at most 63 letters, digits and '-' and starts with a letter: rename it, or leave it out with toKubernetes.services or tag"
    )]
    InvalidName(String),
    #[error(
        "Service {namespace}/{name} belongs to consul-k8s: stop its catalog sync, and set adoptExisting to true"
    )]
    OwnedByConsulK8s { namespace: String, name: String },
    #[error(
        "Service {namespace}/{name} exists and does not belong to this sync: set toKubernetes.prefix or namespace, or leave the service out with toKubernetes.services or tag"
    )]
    Foreign { namespace: String, name: String },
    #[error(
        "the operator needs the name {0} for a Service of the cluster: set toKubernetes.prefix or namespace"
    )]
    ReservedName(String),
    #[error(
        "no instance has a port, which a ClusterIP Service needs: register one, or leave the service out with toKubernetes.services or tag"
    )]
    NoPort,
}

/// A service of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CatalogService {
    /// Tags of all its instances.
    pub tags: Vec<String>,
    /// Its instances. Only ClusterIP Services need them.
    pub backends: Vec<Backend>,
    /// How much of the service the token may read.
    pub visibility: Visibility,
}

/// How much of a service the ACLs show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Visibility {
    /// The whole service is visible.
    #[default]
    Full,
    /// Instances on some nodes are hidden.
    Partial,
    /// The service exists, but its tags and instances are hidden.
    Hidden,
}

/// An instance, read from an entry of `/v1/health/service/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "HealthRow")]
pub struct Backend {
    address: String,
    port: u16,
    /// Whether none of the instance's checks is critical, which is the rule that Consul's DNS uses.
    is_healthy: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HealthRow {
    node: Place,
    service: Place,
    checks: Option<Vec<CheckRow>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Place {
    address: String,
    /// A signed 64-bit number, because the catalog accepts any number as a port.
    port: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CheckRow {
    status: String,
}

impl From<HealthRow> for Backend {
    fn from(row: HealthRow) -> Self {
        let mut checks = row.checks.iter().flatten();
        Self {
            is_healthy: checks.all(|check| check.status != "critical"),
            port: row.service.port.try_into().unwrap_or(0),
            address: if row.service.address.is_empty() {
                row.node.address
            } else {
                row.service.address
            },
        }
    }
}

/// The kinds of objects that a sync writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    /// A Service.
    Service,
    /// An EndpointSlice.
    EndpointSlice,
}

/// One request to the API server.
#[derive(Debug, Clone, PartialEq)]
pub struct Write {
    /// Name of the Service that the write belongs to.
    pub service: String,
    /// Kind of the object.
    pub kind: ObjectKind,
    /// Name of the object.
    pub name: String,
    /// The operation on the object.
    pub verb: Verb,
}

/// The operation on an object. Patches and deletions are conditional on the version that was read.
#[derive(Debug, Clone, PartialEq)]
pub enum Verb {
    /// Create this object.
    Create(Value),
    /// Apply this merge patch.
    Patch(Value),
    /// Delete the object.
    Delete(Identity),
}

/// The difference between the catalog and the Services of the namespace.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// The writes in order: changes of existing objects, then new Services, then deleted Services. Slices are planned once their
    /// Service exists.
    pub writes: Vec<Write>,
    /// The services that are not synced, or only partly.
    pub failures: BTreeSet<Failure>,
    /// Number of Services of this sync that exist and are wanted.
    pub services: usize,
}

/// Plans the Services and EndpointSlices that one sync creates in Kubernetes.
#[derive(Debug, Clone)]
pub struct Planner {
    settings: ToKubernetes,
    namespace: String,
    /// Value of [`OWNER_LABEL`].
    owner: String,
    domain: String,
    /// Tag of the instances that come from Kubernetes.
    own_tag: Option<String>,
    adopts: bool,
    /// The ConsulCluster of the sync, if its own Services are in the same namespace.
    cluster: Option<String>,
}

impl Plan {
    /// Moves writes that the API server has already refused from the plan's writes to its failures. Drops entries of `refused`
    /// that are no longer planned.
    pub fn skip_refused(&mut self, refused: &mut Vec<(Write, String)>) {
        refused.retain(|(write, _)| self.writes.contains(write));
        self.writes
            .retain(|write| refused.iter().all(|(other, _)| other != write));
        self.failures
            .extend(refused.iter().map(|(write, reason)| Failure {
                subject: Subject::Catalog(format!("service {:?}", write.service)),
                message: format!("the API server refused it: {reason}"),
            }));
    }
}

impl Planner {
    /// Creates the planner, or returns `None` if `toKubernetes` is not set. `domain` is Consul's DNS domain.
    pub fn new(sync: &Key, spec: &ConsulCatalogSyncSpec, domain: &str) -> Option<Self> {
        let settings = spec.to_kubernetes.clone()?;
        let is_own = target_namespace(&settings, &sync.namespace) == sync.namespace;
        Some(Self {
            cluster: if is_own { spec.cluster.clone() } else { None },
            namespace: target_namespace(&settings, &sync.namespace).to_owned(),
            settings,
            owner: label_value(sync),
            domain: domain.trim_matches('.').to_lowercase(),
            own_tag: spec.to_consul.as_ref().map(|to| to.tag.clone()),
            adopts: spec.adopt_existing,
        })
    }

    /// The namespace that gets the Services.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Whether the plan depends on instances and their health.
    pub fn needs_backends(&self) -> bool {
        self.settings.service_type == SyncedServiceType::ClusterIP
    }

    /// Whether a service of the catalog is to become a Service.
    pub fn selects(&self, name: &str, tags: &[String]) -> bool {
        self.selects_name(name)
            && self.settings.tag.iter().all(|tag| tags.contains(tag))
            && self.own_tag.as_ref().is_none_or(|tag| !tags.contains(tag))
    }

    fn selects_name(&self, name: &str) -> bool {
        let services = &self.settings.services;
        services.is_empty()
            || services
                .iter()
                .any(|selected| selected.eq_ignore_ascii_case(name))
    }

    /// The lower-case names of the selected catalog services for which this sync has a Kubernetes Service.
    pub fn sources(&self, services: &BTreeMap<Key, LiveService>) -> BTreeSet<String> {
        let prefix = self.settings.prefix.as_deref().unwrap_or_default();
        services
            .iter()
            .filter(|(_, live)| self.may_change(live))
            .filter_map(|(key, _)| key.name.strip_prefix(prefix))
            .filter(|name| !name.is_empty() && self.selects_name(name))
            .map(str::to_owned)
            .collect()
    }

    /// Whether a Service can be named after a service of the catalog.
    pub fn has_usable_name(&self, source: &str) -> bool {
        let name = self.name(source);
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        name.len() <= 63
            && name.chars().all(is_plain)
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && !name.ends_with('-')
    }

    fn name(&self, source: &str) -> String {
        let prefix = self.settings.prefix.as_deref().unwrap_or_default();
        format!("{prefix}{}", source.to_ascii_lowercase())
    }

    /// Plans from complete lists: of the catalog, of all Services of the namespace, and of the slices
    /// with the sync's label.
    pub fn plan(
        &self,
        catalog: &BTreeMap<String, CatalogService>,
        services: &BTreeMap<Key, LiveService>,
        slices: &BTreeMap<Key, LiveSlice>,
    ) -> Plan {
        let mut plan = Plan::default();
        let mut own = services.values().filter(|it| self.may_change(it)).count();
        let mut kept_services = BTreeSet::new();
        let mut kept_slices = BTreeSet::new();
        for (source, entry) in catalog.iter().filter(|(name, it)| {
            it.visibility == Visibility::Hidden || self.selects(name, &it.tags)
        }) {
            let name = self.name(source);
            // Service names in Consul are case-insensitive.
            if kept_services.contains(&name) {
                continue;
            }

            let mut fail = |message: String| {
                let subject = Subject::Catalog(format!("service {:?}", excerpt(source)));
                plan.failures.insert(Failure { subject, message });
            };
            let live = services.get(&Key::new(&self.namespace, &name));
            let hidden = if entry.visibility == Visibility::Hidden {
                Some(
                    "the token may not read this Consul service, so its Kubernetes Service is not updated: give the token service_prefix \"\" { policy = \"read\" }, or delete the Service",
                )
            } else if self.needs_backends()
                && entry.backends.is_empty()
                && self.has_usable_name(source)
            {
                // Consul lists the name but hides its instances from a token that may not read their nodes.
                Some(
                    "no instance is visible to the token, so the Kubernetes Service is not updated: give the token node_prefix \"\" { policy = \"read\" }",
                )
            } else {
                None
            };
            if let Some(message) = hidden {
                fail(message.to_owned());
                let own = slices.iter().filter(|(_, slice)| slice.service == name);
                kept_slices.extend(own.map(|(key, _)| key.name.clone()));
                kept_services.insert(name);
                continue;
            }

            if entry.visibility == Visibility::Partial {
                fail("instances on nodes that the token may not read are left out: give it node_prefix \"\" { policy = \"read\" }".to_owned());
            }
            let content = match self.service(&name, source, entry, live) {
                Ok(content) => content,
                Err(error) => {
                    fail(error.to_string());
                    continue;
                }
            };
            if live.is_none() {
                if own >= SERVICES_MAX {
                    fail(format!(
                        "a sync creates at most {SERVICES_MAX} Services: select fewer with toKubernetes.services or tag"
                    ));
                    continue;
                }
                own += 1;
            }

            let wanted_slices = self.slices(&name, entry, &mut fail);
            kept_services.insert(name.clone());
            let mut write = |kind: ObjectKind, object: &str, verb: Option<Verb>| {
                plan.writes.extend(verb.map(|verb| Write {
                    service: name.clone(),
                    kind,
                    name: object.to_owned(),
                    verb,
                }));
            };
            write(
                ObjectKind::Service,
                &name,
                content.verb(&name, &self.owner, live),
            );

            let Some(live) = live else { continue };
            plan.services += 1;
            for (slice, content) in wanted_slices {
                let found = slices.get(&Key::new(&self.namespace, &slice));
                let verb = content.verb(&slice, &self.owner, (&name, &live.identity.uid), found);
                write(ObjectKind::EndpointSlice, &slice, verb);
                kept_slices.insert(slice);
            }
        }

        let delete = |service: &str, kind: ObjectKind, key: &Key, identity: &Identity| Write {
            service: service.to_owned(),
            kind,
            name: key.name.clone(),
            verb: Verb::Delete(identity.clone()),
        };
        for (key, live) in slices {
            let is_own = live.owner.as_ref() == Some(&self.owner);
            if is_own && !live.is_terminating && !kept_slices.contains(&key.name) {
                let kind = ObjectKind::EndpointSlice;
                plan.writes
                    .push(delete(&live.service, kind, key, &live.identity));
            }
        }
        for (key, live) in services {
            if self.may_change(live) && !live.is_terminating && !kept_services.contains(&key.name) {
                plan.writes
                    .push(delete(&key.name, ObjectKind::Service, key, &live.identity));
            }
        }

        plan.writes
            .sort_by_key(|write| match (write.kind, &write.verb) {
                (ObjectKind::EndpointSlice, _) | (ObjectKind::Service, Verb::Patch(_)) => 0,
                (ObjectKind::Service, Verb::Create(_)) => 1,
                (ObjectKind::Service, Verb::Delete(_)) => 2,
            });
        plan
    }

    fn may_change(&self, live: &LiveService) -> bool {
        match &live.owner {
            Some(owner) => *owner == self.owner,
            None => self.adopts && live.is_of_consul_k8s,
        }
    }

    /// The Service for a service of the catalog, or why there is none.
    fn service(
        &self,
        name: &str,
        source: &str,
        entry: &CatalogService,
        live: Option<&LiveService>,
    ) -> Result<ServiceContent, ServiceError> {
        if !self.has_usable_name(source) {
            return Err(ServiceError::InvalidName(excerpt(name)));
        }
        if let Some(live) = live.filter(|live| !self.may_change(live)) {
            let namespace = self.namespace.clone();
            let name = name.to_owned();
            if live.owner.is_none() && live.is_of_consul_k8s {
                return Err(ServiceError::OwnedByConsulK8s { namespace, name });
            }
            return Err(ServiceError::Foreign { namespace, name });
        }

        let rest = self
            .cluster
            .as_ref()
            .and_then(|it| name.strip_prefix(it.as_str()));
        let is_reserved = |rest: &str| {
            rest.is_empty()
                || ["-server", "-client", "-dns"]
                    .iter()
                    .filter_map(|role| rest.strip_prefix(*role))
                    .any(|end| end.is_empty() || end.starts_with('-'))
        };
        if rest.is_some_and(is_reserved) {
            return Err(ServiceError::ReservedName(name.to_owned()));
        }

        let tags = tags_annotation(&entry.tags);
        if !self.needs_backends() {
            let target = format!("{}.service.{}", source.to_ascii_lowercase(), self.domain);
            return Ok(ServiceContent::external_name(target, tags));
        }

        let ports = entry.backends.iter().map(|backend| backend.port);
        let ports: BTreeSet<u16> = ports.filter(|port| *port != 0).collect();
        let Some(lowest) = ports.first() else {
            return Err(ServiceError::NoPort);
        };
        // Keep the Service's current port as long as any instance has it, because clients depend on it.
        let current = live
            .and_then(LiveService::port)
            .filter(|port| ports.contains(port));
        let fixed = self.settings.port.and_then(|port| u16::try_from(port).ok());
        let port = fixed.or(current).unwrap_or(*lowest);
        // Use dual stack only when needed, because a cluster IP without endpoints refuses connections. The Kubernetes cluster's
        // primary address family is only known once the Service exists.
        let backends = entry.backends.iter();
        let families =
            backends.filter_map(|backend| endpoint_address(&backend.address).map(family));
        let is_dual_stack = live.is_some_and(|live| live.needs_dual_stack(families));
        Ok(ServiceContent::cluster_ip(port, is_dual_stack, tags))
    }

    /// The slices of a Service by name. All endpoints of a slice have the same address family and port.
    fn slices(
        &self,
        service: &str,
        entry: &CatalogService,
        fail: &mut impl FnMut(String),
    ) -> Vec<(String, SliceContent)> {
        if !self.needs_backends() {
            return Vec::new();
        }

        let mut groups: BTreeMap<(&'static str, u16), BTreeSet<IpAddr>> = BTreeMap::new();
        let mut unusable = BTreeSet::new();
        for backend in &entry.backends {
            let address = if backend.port == 0 {
                None
            } else {
                endpoint_address(&backend.address)
            };
            match address {
                None => drop(unusable.insert((&backend.address, backend.port))),
                Some(address) if backend.is_healthy => {
                    groups
                        .entry((family(address), backend.port))
                        .or_default()
                        .insert(address);
                }
                Some(_) => {}
            }
        }
        if let Some((address, port)) = unusable.first() {
            fail(format!(
                "the instance at {:?}, port {port}, is left out: an endpoint needs a port and an IP address that is not loopback or link-local. For host names use serviceType: ExternalName",
                excerpt(address)
            ));
        }

        let mut all = Vec::new();
        for ((family, port), addresses) in groups {
            let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
            for (number, part) in addresses.chunks(SLICE_ENDPOINTS_MAX).enumerate() {
                let name = format!("{service}.consul-{}-{port}-{number}", family.to_lowercase());
                all.push((name, SliceContent::new(family, port, part.to_vec())));
            }
        }
        all
    }
}

/// The address family, as Kubernetes names it.
fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

/// Parses an address. `None` if the API server would reject it for an endpoint.
fn endpoint_address(text: &str) -> Option<IpAddr> {
    let address = text.parse::<IpAddr>().ok()?.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let is_special = address.is_loopback() || address.is_unspecified() || address.is_multicast();
    (!is_special && !is_link_local).then_some(address)
}

/// The tags in the form of the annotation `service-tags`, as many as fit.
fn tags_annotation(tags: &[String]) -> Option<String> {
    let sorted: BTreeSet<String> = tags.iter().map(|tag| tag.replace(',', "\\,")).collect();
    let mut bytes = 0;
    let fitting = sorted.into_iter().take_while(|tag| {
        bytes += tag.len() + 1;
        bytes <= TAGS_BYTES_MAX
    });
    Some(fitting.collect::<Vec<_>>().join(",")).filter(|text| !text.is_empty())
}
