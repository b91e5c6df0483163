//! An index of how the proxies and native instances of each service connect to others, for the topology.

use std::sync::Arc;

use imbl::OrdMap;
use serde::Deserialize;

use super::Service;
use crate::store::counts::{count_down, count_up};
use crate::topology::CONNECT_PROXY;
use agent_entries::name::fold;

/// The fields of a registration's `Proxy` that say whom it connects.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProxyOutline {
    mode: Option<String>,
    #[serde(rename = "DestinationServiceID")]
    destination_service_id: Option<String>,
    upstreams: Option<Vec<UpstreamOutline>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct UpstreamOutline {
    destination_type: Option<String>,
    destination_name: Option<String>,
}

/// The `Mode` of a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProxyMode {
    /// The config entries decide.
    Unset,
    /// The proxy reaches only its upstreams.
    Direct,
    /// The proxy reaches every service that intentions allow.
    Transparent,
}

/// Service names are folded.
#[derive(Clone, Default, PartialEq)]
pub(in crate::store) struct MeshLinks {
    /// Number of mesh endpoints by service and mode. A native instance counts as transparent.
    modes: OrdMap<(Arc<str>, ProxyMode), usize>,
    /// Number of sidecars by their upstream and their own service.
    upstreams: OrdMap<(Arc<str>, Arc<str>), usize>,
    /// Number of proxies and gateways that are registered as transparent.
    pub(in crate::store) transparent_proxies: usize,
}

impl ProxyOutline {
    /// The outline of a registration; empty if it has no `Proxy`.
    pub fn of(service: &Service) -> Self {
        match service.mesh.as_deref() {
            Some(mesh) if !mesh.proxy.is_empty() => {
                serde_json::from_str(&mesh.proxy).unwrap_or_default()
            }
            _ => Self::default(),
        }
    }

    /// The mode in the registration.
    pub fn mode(&self) -> ProxyMode {
        ProxyMode::parse(self.mode.as_deref().unwrap_or_default())
    }

    /// The ID of the instance that the proxy serves; empty if unset.
    pub fn instance_id(&self) -> &str {
        self.destination_service_id.as_deref().unwrap_or_default()
    }

    /// The upstreams that are services. The services of a prepared query are known only when it runs.
    pub fn upstreams(&self) -> impl Iterator<Item = &str> {
        let all = self.upstreams.iter().flatten();
        all.filter(|upstream| upstream.destination_type.as_deref() != Some("prepared_query"))
            .filter_map(|upstream| upstream.destination_name.as_deref())
            .filter(|name| !name.is_empty())
    }
}

impl ProxyMode {
    /// The mode with this name.
    pub fn parse(name: &str) -> Self {
        match name {
            "" => Self::Unset,
            "transparent" => Self::Transparent,
            _ => Self::Direct,
        }
    }
}

impl MeshLinks {
    /// Records that an instance was added, replaced or removed.
    pub(super) fn replace(&mut self, old: Option<&Service>, new: Option<&Service>) {
        if let Some((old, new)) = old.zip(new)
            && (&old.kind, &old.service, &old.mesh) == (&new.kind, &new.service, &new.mesh)
        {
            return;
        }
        if let Some(old) = old.map(Keys::of) {
            self.transparent_proxies -= usize::from(old.is_transparent);
            old.mode
                .into_iter()
                .for_each(|key| _ = count_down(&mut self.modes, key));
            old.upstreams
                .into_iter()
                .for_each(|key| _ = count_down(&mut self.upstreams, key));
        }
        if let Some(new) = new.map(Keys::of) {
            self.transparent_proxies += usize::from(new.is_transparent);
            new.mode
                .into_iter()
                .for_each(|key| _ = count_up(&mut self.modes, key));
            new.upstreams
                .into_iter()
                .for_each(|key| _ = count_up(&mut self.upstreams, key));
        }
    }

    /// Whether a service has a mesh endpoint with this mode.
    pub(in crate::store) fn has_mode(&self, service: &str, mode: ProxyMode) -> bool {
        self.modes.contains_key(&(Arc::from(fold(service)), mode))
    }

    /// The services with a sidecar that has this upstream.
    pub(in crate::store) fn downstreams_of<'a>(
        &'a self,
        upstream: &str,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let upstream: Arc<str> = fold(upstream).into();
        let following = self.upstreams.range((upstream.clone(), Arc::default())..);
        following.map_while(move |((other, service), _)| (*other == upstream).then_some(&**service))
    }
}

/// The keys under which an instance is counted.
#[derive(Default)]
struct Keys {
    is_transparent: bool,
    mode: Option<(Arc<str>, ProxyMode)>,
    upstreams: Vec<(Arc<str>, Arc<str>)>,
}

impl Keys {
    fn of(instance: &Service) -> Self {
        let outline = ProxyOutline::of(instance);
        let mut keys = Self {
            is_transparent: outline.mode() == ProxyMode::Transparent,
            ..Self::default()
        };
        let Some(service) = instance.mesh_target().map(Arc::<str>::from) else {
            return keys;
        };
        if instance.kind == CONNECT_PROXY {
            keys.mode = Some((service.clone(), outline.mode()));
            keys.upstreams = outline
                .upstreams()
                .map(|name| (fold(name).into(), service.clone()))
                .collect();
        }
        if instance.mesh.as_ref().is_some_and(|mesh| mesh.native) {
            keys.mode = Some((service, ProxyMode::Transparent));
        }
        keys
    }
}
