//! `Proxy.Expose.Checks`: HTTP and gRPC checks that reach their service through a listener of its proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::Table;
use agent_client::Address;
use agent_client::fetch::{parse_url, userinfo};
use agent_config::service_definition::{CheckDefinition, Kind};
use agent_state::Service;
use agent_xds::ExposedPath;

const GRPC_HEALTH_PATH: &str = "/grpc.health.v1.Health/Check";

/// The settings in a sidecar's registration for exposing the checks of its service.
#[derive(Debug, Clone)]
pub(super) struct ExposeConfig {
    service_id: String,
    /// The name of the destination service. It must match in addition to the ID, because ACLs cover only service names. Otherwise
    /// a proxy could take over the checks of any instance, including their credentials.
    service_name: String,
    is_in_registration: bool,
    is_in_central_config: bool,
    /// The listener ports of `Expose.Paths`, which must not be assigned to checks.
    path_ports: Vec<u16>,
}

impl ExposeConfig {
    /// Returns `None` unless the service is the proxy of an instance. `old` is the configuration of the registration being
    /// replaced.
    pub(super) fn of(service: &Service, old: Option<&Self>) -> Option<Self> {
        let proxy: Value = serde_json::from_str(&service.mesh.as_ref()?.proxy).ok()?;
        let service_id = proxy["DestinationServiceID"].as_str();
        let paths = proxy["Expose"]["Paths"].as_array().into_iter().flatten();
        let ports = paths.filter_map(|path| path["ListenerPort"].as_u64()?.try_into().ok());
        Some(Self {
            service_id: service_id.filter(|id| !id.is_empty())?.to_owned(),
            service_name: proxy["DestinationServiceName"].as_str()?.to_owned(),
            is_in_registration: proxy["Expose"]["Checks"] == true,
            is_in_central_config: old.is_some_and(|old| old.is_in_central_config),
            path_ports: ports.collect(),
        })
    }
}

/// Whether a check runs through a proxy.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Exposure {
    #[default]
    Direct,
    /// The check should be exposed, but the port range has no free port.
    WithoutPort,
    /// Through the proxy with this ID, at `ExposedPort`.
    Through(String),
}

/// The endpoint that a listener of the proxy forwards to.
struct Target {
    path: String,
    port: u16,
    protocol: &'static str,
}

impl Target {
    /// Returns `None` for checks that the listener cannot serve: it supports only HTTP and gRPC, without TLS.
    fn of(kind: &Kind) -> Option<Self> {
        match kind {
            Kind::Http(http) => {
                let uri = parse_url(&http.url).ok()?;
                (uri.scheme_str() == Some("http")).then(|| Self {
                    path: uri.path().to_owned(),
                    port: uri.port_u16().unwrap_or(80),
                    protocol: "http",
                })
            }
            Kind::Grpc { address, tls: None } => Some(Self {
                path: GRPC_HEALTH_PATH.to_owned(),
                port: address
                    .split('/')
                    .next()?
                    .rsplit_once(':')?
                    .1
                    .parse()
                    .ok()?,
                protocol: "http2",
            }),
            _ => None,
        }
    }
}

impl Table {
    /// Records a proxy's `Expose.Checks` after merging with the central configuration. Returns whether the value changed.
    pub(crate) fn expose_checks(&mut self, proxy_id: &str, enabled: bool) -> bool {
        let proxy = self.services.get_mut(proxy_id);
        let Some(config) = proxy.and_then(|proxy| proxy.expose.as_mut()) else {
            return false;
        };
        // A value that comes from the registration is not recorded as central, or it would outlive the registration.
        let is_central = enabled && !config.is_in_registration;
        let is_new = config.is_in_central_config != is_central;
        config.is_in_central_config = is_central;
        if is_new {
            self.refresh_exposed_checks();
        }
        is_new
    }

    /// The exposed checks of a proxy.
    pub(crate) fn exposed_checks(&self, proxy_id: &str) -> Vec<ExposedPath> {
        let checks = self.checks.values();
        let own = checks.filter(|c| matches!(&c.exposure, Exposure::Through(id) if id == proxy_id));
        own.filter_map(|check| {
            let target = Target::of(&check.definition.kind)?;
            Some(ExposedPath {
                listener_port: check.row.exposed_port.into(),
                path: target.path,
                local_path_port: target.port.into(),
                protocol: target.protocol.to_owned(),
                parsed_from_check: true,
            })
        })
        .collect()
    }

    /// The definition of an exposed check, with the proxy's listener as its address.
    pub(crate) fn rerouted(&self, check_id: &str) -> Option<CheckDefinition> {
        let check = self.checks.get(check_id)?;
        let Exposure::Through(proxy_id) = &check.exposure else {
            return None;
        };
        let host = match self.services.get(proxy_id)?.row.address.as_str() {
            "" => "127.0.0.1",
            host => host,
        };
        let listener = Address::host_and_port(host, check.row.exposed_port);
        let mut definition = CheckDefinition::clone(&check.definition);
        match &mut definition.kind {
            Kind::Http(http) => {
                let uri = parse_url(&http.url).ok()?;
                let user = userinfo(&uri).map_or_else(String::new, |user| format!("{user}@"));
                let query = uri
                    .query()
                    .map_or_else(String::new, |query| format!("?{query}"));
                http.url = format!("http://{user}{listener}{}{query}", uri.path());
            }
            Kind::Grpc { address, .. } => {
                let end = address.find('/').unwrap_or(address.len());
                address.replace_range(..end, &listener);
            }
            _ => return None,
        }
        Some(definition)
    }

    /// Gives checks the ports that they had before a restart: their proxies still listen there.
    pub(crate) fn restore_exposed_ports(&mut self, ports: &BTreeMap<String, u16>) {
        let range = self.settings.expose_ports;
        let is_in_range =
            |port: &u16| range.is_some_and(|(first, last)| (first..=last).contains(port));
        for (id, check) in &mut self.checks {
            check.set_exposure(check.exposure.clone(), 0);
            check.former_port = ports.get(id).copied().filter(is_in_range);
        }
        self.refresh_exposed_checks();
    }

    /// Assigns a port to each check that should be exposed, and releases the ports of the other checks. A check keeps its current
    /// port. If a service has several proxies, the first one exposes its checks.
    pub(super) fn refresh_exposed_checks(&mut self) {
        let mut proxies: BTreeMap<(&str, &str), &str> = BTreeMap::new();
        for (id, service) in &self.services {
            if let Some(config) = &service.expose
                && (config.is_in_registration || config.is_in_central_config)
            {
                let service = (&*config.service_id, &*config.service_name);
                proxies.entry(service).or_insert(id);
            }
        }

        let mut used = BTreeSet::new();
        let mut exposed = Vec::new();
        for check in self.checks.values_mut() {
            let service = (&*check.row.service_id, &*check.row.service_name);
            let proxy = proxies.get(&service).map(|id| (*id).to_owned());
            match proxy {
                Some(proxy) if Target::of(&check.definition.kind).is_some() => {
                    exposed.push((check, proxy))
                }
                _ => {
                    check.set_exposure(Exposure::Direct, 0);
                    used.extend(check.former_port);
                }
            }
        }
        if exposed.is_empty() {
            return;
        }

        used.extend(
            exposed
                .iter()
                .filter_map(|(check, _)| check.assigned_port()),
        );
        for service in self.services.values() {
            used.insert(service.row.port);
            used.extend(service.expose.iter().flat_map(|config| &config.path_ports));
        }

        let range = self.settings.expose_ports.into_iter();
        let mut free = range
            .flat_map(|(first, last)| first..=last)
            .filter(|port| !used.contains(port));
        for (check, proxy) in exposed {
            match check.assigned_port().or_else(|| free.next()) {
                Some(port) => check.set_exposure(Exposure::Through(proxy), port),
                None => check.set_exposure(Exposure::WithoutPort, 0),
            }
        }
    }
}

impl super::LocalCheck {
    /// The port at which the check is exposed, or was before a restart.
    pub(crate) fn assigned_port(&self) -> Option<u16> {
        Some(self.row.exposed_port)
            .filter(|port| *port != 0)
            .or(self.former_port)
    }

    fn set_exposure(&mut self, exposure: Exposure, port: u16) {
        if exposure == Exposure::WithoutPort && self.exposure != exposure {
            tracing::warn!(
                target: "agent",
                "No port is free to expose a check, so it connects to the service directly; widen the range from ports.expose_min_port to ports.expose_max_port: check={}",
                self.row.check_id
            );
        }
        self.exposure = exposure;
        self.former_port.take_if(|_| port != 0);
        if self.row.exposed_port != port {
            Arc::make_mut(&mut self.row).exposed_port = port;
        }
    }
}
