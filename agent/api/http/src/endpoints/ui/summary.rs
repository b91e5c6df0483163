//! Summaries of services over their instances. Pure.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};

use super::instances::{InstanceCounter, InstanceCounts};
use agent_entries::intentions::EXTERNAL_SOURCE;
use agent_state::topology::CONNECT_PROXY;
use agent_state::{CheckStatus, ServiceHealth};
use agent_state::{ProxyMode, ProxyOutline};

/// The summary of a service.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Summary<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) kind: Cow<'a, str>,
    pub(super) name: Cow<'a, str>,
    pub(super) datacenter: Cow<'a, str>,
    #[serde(serialize_with = "null_if_empty")]
    tags: BTreeSet<Cow<'a, str>>,
    #[serde(serialize_with = "null_if_empty")]
    nodes: BTreeSet<Cow<'a, str>>,
    #[serde(serialize_with = "null_if_empty")]
    external_sources: BTreeSet<Cow<'a, str>>,
    pub(super) instance_count: usize,
    checks_passing: usize,
    checks_warning: usize,
    checks_critical: usize,
    pub(super) gateway_config: GatewayConfig,
    pub(super) transparent_proxy: bool,
    connect_native: bool,
    /// Whether the service has a proxy.
    #[serde(skip)]
    pub(super) has_proxy: bool,
    /// Whether any proxy of the service sets a `Mode` other than transparent in its registration. Config entries cannot override
    /// that.
    #[serde(skip)]
    has_direct_proxy: bool,
    /// The checks that are already counted, by node and id.
    #[serde(skip)]
    checks: BTreeSet<(&'a str, &'a str)>,
    #[serde(skip)]
    counter: InstanceCounter<'a>,
    /// Set by `into_owned`.
    #[serde(skip)]
    pub(super) instances: InstanceCounts,
}

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GatewayConfig {
    /// For a gateway, the number of services that it exposes.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) associated_service_count: usize,
    /// The `HOST:PORT` addresses at which a gateway exposes the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) addresses: Vec<String>,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// Serializes an empty list as `null`, as Go does.
fn null_if_empty<S: Serializer>(texts: &BTreeSet<Cow<'_, str>>, to: S) -> Result<S::Ok, S::Error> {
    (!texts.is_empty()).then_some(texts).serialize(to)
}

impl<'a> Summary<'a> {
    /// A summary without instances.
    pub(super) fn of(name: &'a str) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }

    /// Converts to an owned summary. No instances can be added afterwards.
    pub(super) fn into_owned(self) -> Summary<'static> {
        let owned = |text: Cow<'_, str>| Cow::Owned(text.into_owned());
        let all_owned = |texts: BTreeSet<Cow<'_, str>>| texts.into_iter().map(owned).collect();
        Summary {
            kind: owned(self.kind),
            name: owned(self.name),
            datacenter: owned(self.datacenter),
            tags: all_owned(self.tags),
            nodes: all_owned(self.nodes),
            external_sources: all_owned(self.external_sources),
            instance_count: self.instance_count,
            checks_passing: self.checks_passing,
            checks_warning: self.checks_warning,
            checks_critical: self.checks_critical,
            gateway_config: self.gateway_config,
            transparent_proxy: self.transparent_proxy,
            connect_native: self.connect_native,
            has_proxy: self.has_proxy,
            has_direct_proxy: self.has_direct_proxy,
            checks: BTreeSet::new(),
            counter: InstanceCounter::default(),
            instances: self.counter.counts(),
        }
    }

    /// Whether the `Mode` of config entries decides `TransparentProxy`.
    pub(super) fn inherits_mode(&self) -> bool {
        self.has_proxy && !self.transparent_proxy && !self.has_direct_proxy
    }

    fn add_checks(&mut self, of: &'a ServiceHealth) {
        for check in &of.checks {
            if !self.checks.insert((&check.node, &check.check_id)) {
                continue;
            }
            match check.status {
                CheckStatus::Passing => self.checks_passing += 1,
                CheckStatus::Warning => self.checks_warning += 1,
                CheckStatus::Critical => self.checks_critical += 1,
            }
        }
    }

    pub(super) fn add(&mut self, instance: &'a ServiceHealth) {
        let service = &*instance.service;
        self.kind = service.kind.as_str().into();
        self.datacenter = instance.node.datacenter.as_str().into();
        self.nodes.insert(instance.node.node.as_str().into());
        self.instance_count += 1;
        self.counter.add(instance);
        self.connect_native |= service.mesh.as_ref().is_some_and(|mesh| mesh.native);
        self.tags.extend(service.tags.iter().map(Cow::from));
        let source = service.meta.get(EXTERNAL_SOURCE).map(String::as_str);
        let source = source.filter(|source| !source.is_empty());
        self.external_sources.extend(source.map(Cow::from));
        self.add_checks(instance);
    }

    /// Adds an instance of the service's proxy. The service is transparent only if all proxies are.
    fn add_proxy(&mut self, instance: &'a ServiceHealth) {
        let proxy = ProxyOutline::of(&instance.service);
        self.counter.add_proxy(instance, proxy.instance_id());
        let is_transparent = proxy.mode() == ProxyMode::Transparent;
        self.transparent_proxy = is_transparent && (self.transparent_proxy || !self.has_proxy);
        self.has_proxy = true;
        self.has_direct_proxy |= proxy.mode() == ProxyMode::Direct;
        self.add_checks(instance);
    }
}

/// The summaries by service name. A proxy counts for itself and for its destination.
pub(super) fn summaries<'a>(
    instances: impl Iterator<Item = &'a ServiceHealth>,
) -> BTreeMap<&'a str, Summary<'a>> {
    fn of<'s, 'a>(
        all: &'s mut BTreeMap<&'a str, Summary<'a>>,
        name: &'a str,
    ) -> &'s mut Summary<'a> {
        all.entry(name).or_insert_with(|| Summary::of(name))
    }
    let mut all = BTreeMap::new();
    for instance in instances {
        let service = &*instance.service;
        of(&mut all, &service.service).add(instance);
        if service.kind == CONNECT_PROXY
            && let Some(mesh) = &service.mesh
        {
            of(&mut all, &mesh.destination).add_proxy(instance);
        }
    }
    all
}
