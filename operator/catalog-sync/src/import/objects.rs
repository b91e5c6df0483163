//! Compares and builds the Services and EndpointSlices of a sync.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_core::ResourceExt;
use operator_api::k8s::{annotate, set_label};
use operator_api::typed;
use serde_json::{Value, json};

use super::Verb;
use crate::annotations::{PREFIX, SYNC};
use crate::sources::SERVICE_NAME_LABEL;

/// Label of Services and EndpointSlices: the sync that owns them.
pub const OWNER_LABEL: &str = "consulcluster.dev/catalog-sync";
/// Label with which consul-k8s marks its Services.
const CONSUL_LABEL: &str = "consul";
/// Label of an EndpointSlice: its controller.
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Annotation of a Service: the tags in the catalog.
const TAGS_ANNOTATION: &str = "consulcluster.dev/catalog-tags";
/// Name of the only port of a Service and of its slices.
const PORT_NAME: &str = "default";

/// One version of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// UID of the object.
    pub uid: String,
    /// Its resource version.
    pub version: String,
}

/// A Service that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveService {
    pub(super) identity: Identity,
    pub(super) owner: Option<String>,
    pub(super) is_of_consul_k8s: bool,
    pub(super) is_terminating: bool,
    /// `None` if the Service has a shape that a sync never writes.
    content: Option<ServiceContent>,
    /// The address families of its cluster IPs.
    families: Vec<String>,
}

/// An EndpointSlice that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveSlice {
    pub(super) identity: Identity,
    pub(super) owner: Option<String>,
    pub(super) service: String,
    pub(super) is_terminating: bool,
    service_uid: Option<String>,
    /// `None` if the slice has a shape that a sync never writes.
    content: Option<SliceContent>,
}

/// The fields of a Service that a sync manages. Either `external_name` or `port` is set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServiceContent {
    external_name: Option<String>,
    port: Option<u16>,
    tags: Option<String>,
    /// Whether it asks for a cluster IP of each address family.
    is_dual_stack: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SliceContent {
    family: String,
    port: u16,
    addresses: Vec<String>,
}

impl Identity {
    fn of(object: &impl ResourceExt) -> Self {
        Self {
            uid: object.uid().unwrap_or_default(),
            version: object.resource_version().unwrap_or_default(),
        }
    }

    /// Makes a merge patch fail for any other version.
    fn patch(&self, mut object: Value) -> Verb {
        object["metadata"]["uid"] = json!(self.uid);
        object["metadata"]["resourceVersion"] = json!(self.version);
        Verb::Patch(object)
    }
}

impl LiveService {
    /// Extracts the fields that the sync compares.
    pub fn read(object: &Service) -> Self {
        let content = || {
            let spec = object.spec.as_ref()?;
            let tags = object.annotations().get(TAGS_ANNOTATION).cloned();
            let has_selector = spec.selector.as_ref().is_some_and(|it| !it.is_empty());
            match (
                spec.type_.as_deref(),
                spec.ports.as_deref().unwrap_or_default(),
            ) {
                _ if has_selector => None,
                (Some("ExternalName"), []) => Some(ServiceContent::external_name(
                    spec.external_name.clone()?,
                    tags,
                )),
                (Some("ClusterIP"), [port]) if port.name.as_deref() == Some(PORT_NAME) => {
                    let policy = spec.ip_family_policy.as_deref();
                    let is_dual_stack = policy.is_some_and(|policy| policy != "SingleStack");
                    let port = port.port.try_into().ok()?;
                    Some(ServiceContent::cluster_ip(port, is_dual_stack, tags))
                }
                _ => None,
            }
        };
        let labels = object.labels();
        Self {
            identity: Identity::of(object),
            owner: labels.get(OWNER_LABEL).cloned(),
            is_of_consul_k8s: labels
                .get(CONSUL_LABEL)
                .is_some_and(|value| value == "true")
                && object
                    .annotations()
                    .contains_key(&format!("{PREFIX}{SYNC}")),
            is_terminating: object.metadata.deletion_timestamp.is_some(),
            content: content(),
            families: (object.spec.iter())
                .flat_map(|spec| spec.ip_families.clone().unwrap_or_default())
                .collect(),
        }
    }

    pub(super) fn port(&self) -> Option<u16> {
        self.content.as_ref()?.port
    }

    /// Whether the Service must be dual-stack to serve endpoints of these families. A dual-stack Service stays so, because
    /// clients may use both cluster IPs.
    pub(super) fn needs_dual_stack(
        &self,
        mut families: impl Iterator<Item = &'static str>,
    ) -> bool {
        let lacks = |family| !self.families.iter().any(|own| own == family);
        self.content.as_ref().is_some_and(|own| own.is_dual_stack)
            || (!self.families.is_empty() && families.any(lacks))
    }
}

impl LiveSlice {
    /// Extracts the fields that the sync compares.
    pub fn read(object: &EndpointSlice) -> Self {
        let content = || {
            let [port] = object.ports.as_deref()? else {
                return None;
            };
            let ready = object.endpoints.iter().filter(|endpoint| {
                endpoint.conditions.as_ref().and_then(|all| all.ready) != Some(false)
            });
            let addresses = ready.flat_map(|endpoint| endpoint.addresses.clone());
            let number = port.port?.try_into().ok()?;
            let content = SliceContent::new(&object.address_type, number, addresses.collect());
            (port.name.as_deref() == Some(PORT_NAME)).then_some(content)
        };
        let label = |key: &str| object.labels().get(key).cloned();
        Self {
            identity: Identity::of(object),
            owner: label(OWNER_LABEL),
            service: label(SERVICE_NAME_LABEL).unwrap_or_default(),
            is_terminating: object.metadata.deletion_timestamp.is_some(),
            service_uid: object
                .owner_references()
                .first()
                .map(|owner| owner.uid.clone()),
            content: content(),
        }
    }
}

impl ServiceContent {
    pub(super) fn external_name(target: String, tags: Option<String>) -> Self {
        Self {
            external_name: Some(target),
            port: None,
            tags,
            is_dual_stack: false,
        }
    }

    pub(super) fn cluster_ip(port: u16, is_dual_stack: bool, tags: Option<String>) -> Self {
        Self {
            external_name: None,
            port: Some(port),
            tags,
            is_dual_stack,
        }
    }

    /// The write that gives the Service this content. `None` if it is up to date.
    pub(super) fn verb(&self, name: &str, owner: &str, live: Option<&LiveService>) -> Option<Verb> {
        let is_current =
            |live: &LiveService| live.owner.is_some() && live.content.as_ref() == Some(self);
        if live.is_some_and(is_current) {
            return None;
        }
        let kind = if self.port.is_some() {
            "ClusterIP"
        } else {
            "ExternalName"
        };
        let port = |port| typed! { ServicePort { name: PORT_NAME, port: i32::from(port) } };
        let spec = typed! { ServiceSpec {
            type_: kind,
            external_name: self.external_name.clone(),
            ports: self.port.map(|number| vec![port(number)]),
            ip_family_policy: self.is_dual_stack.then(|| "PreferDualStack".to_owned()),
        }};
        let mut service = typed! { Service { metadata: ObjectMeta { name }, spec } };
        set_label(&mut service.metadata, OWNER_LABEL, owner);
        set_label(&mut service.metadata, CONSUL_LABEL, "true");
        annotate(&mut service.metadata, &format!("{PREFIX}{SYNC}"), "false");
        if let Some(tags) = &self.tags {
            annotate(&mut service.metadata, TAGS_ANNOTATION, tags);
        }
        let Some(live) = live else {
            return Some(Verb::Create(json!(service)));
        };

        // In a merge patch, null removes a field.
        let mut patch = json!(service);
        patch["metadata"]["annotations"][TAGS_ANNOTATION] = json!(self.tags);
        for field in ["externalName", "ports", "selector"] {
            patch["spec"][field] = json!(patch["spec"].get(field));
        }
        Some(live.identity.patch(patch))
    }
}

impl SliceContent {
    pub(super) fn new(family: &str, port: u16, addresses: Vec<String>) -> Self {
        Self {
            family: family.to_owned(),
            port,
            addresses,
        }
    }

    /// The write that gives the slice this content, for the Service with that name and UID. `None` if it is up to date.
    pub(super) fn verb(
        &self,
        name: &str,
        owner: &str,
        (service, uid): (&str, &str),
        live: Option<&LiveSlice>,
    ) -> Option<Verb> {
        let is_current = |live: &LiveSlice| {
            live.content.as_ref() == Some(self)
                && live.service == service
                && live.service_uid.as_deref() == Some(uid)
        };
        if live.is_some_and(is_current) {
            return None;
        }

        let parent =
            typed! { OwnerReference { api_version: "v1", kind: "Service", name: service, uid } };
        let mut metadata = typed! { ObjectMeta { name, owner_references: vec![parent] } };
        set_label(&mut metadata, OWNER_LABEL, owner);
        set_label(&mut metadata, SERVICE_NAME_LABEL, service);
        set_label(&mut metadata, MANAGED_BY, "catalog-sync.consulcluster.dev");

        let endpoint = |address: &String| {
            let conditions = typed! { discovery::EndpointConditions { ready: true } };
            typed! { discovery::Endpoint { addresses: vec![address.clone()], conditions } }
        };
        let port =
            typed! { discovery::EndpointPort { name: PORT_NAME, port: i32::from(self.port) } };
        let slice = EndpointSlice {
            metadata,
            address_type: self.family.clone(),
            ports: Some(vec![port]),
            endpoints: self.addresses.iter().map(endpoint).collect(),
        };
        Some(match live {
            Some(live) => live.identity.patch(json!(slice)),
            None => Verb::Create(json!(slice)),
        })
    }
}
