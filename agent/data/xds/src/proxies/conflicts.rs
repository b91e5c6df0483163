//! Detects conflicts between upstreams. Envoy binds with `SO_REUSEPORT`, so two listeners on one address silently share its
//! connections.

use super::upstreams::{bind_host, id_of};
use crate::config::Builder;
use crate::parts::limits;
use crate::registration::{Proxy, Upstream, UpstreamSettings};
use agent_state::Service;

/// Returns an error message if two upstreams of a sidecar in `datacenter` have the same local address.
pub fn upstream_conflict(sidecar: &Service, datacenter: &str) -> Option<String> {
    let all = Proxy::registered(sidecar).upstreams;
    (0..all.len()).find_map(|at| taken_address(&all[at], &all[..at], datacenter))
}

/// Returns a warning if two sidecars of one agent use the same local address for different destinations.
pub fn sidecar_conflict(sidecar: &Service, other: &Service, datacenter: &str) -> Option<String> {
    // Sidecars with different addresses probably run in separate network namespaces and cannot conflict. The same holds with
    // `bind_port`, which Nomad sets when it maps a host port.
    if sidecar.id == other.id || sidecar.address != other.address {
        return None;
    }
    let [own, theirs] = [sidecar, other].map(Proxy::registered);
    if own.config.bind_port.is_some() || theirs.config.bind_port.is_some() {
        return None;
    }
    let conflict = own
        .upstreams
        .iter()
        .find_map(|upstream| taken_address(upstream, &theirs.upstreams, datacenter))?;
    Some(format!(
        "if the sidecar {:?} runs in the same network namespace, requests reach the wrong service, because {conflict}",
        other.id
    ))
}

/// Warns of conflicts with the earlier upstreams of a sidecar. Returns whether the upstream can have a listener.
pub(super) fn check(builder: &Builder<'_>, upstream: &Upstream, earlier: &[Upstream]) -> bool {
    let datacenter = builder.datacenter();
    if let Some(conflict) = taken_address(upstream, earlier, datacenter) {
        builder.view.warn(format!(
            "{conflict}. Until then, only the first upstream has a listener"
        ));
        return false;
    }

    let name = &upstream.destination_name;
    if name.is_empty() {
        builder
            .view
            .warn("an upstream has no destination service: set its DestinationName");
    }
    let mut same_name = earlier
        .iter()
        .filter(|other| other.destination_name == *name);
    if same_name.any(|other| {
        id_of(other, datacenter) == id_of(upstream, datacenter)
            && !have_equal_clusters(&other.config, &upstream.config)
    }) {
        builder.view.warn(format!(
            "two upstreams lead to {name:?}, and may share a cluster with the limits and health checks of the first: give them the same Config"
        ));
    }
    true
}

fn have_equal_clusters(first: &UpstreamSettings, other: &UpstreamSettings) -> bool {
    first.protocol == other.protocol
        && first.connect_timeout_ms == other.connect_timeout_ms
        && first.envoy_cluster_json == other.envoy_cluster_json
        && limits::are_equal(first, other)
}

fn taken_address(upstream: &Upstream, others: &[Upstream], datacenter: &str) -> Option<String> {
    let port = upstream.local_bind_port;
    let socket = &upstream.local_bind_socket_path;
    // A custom listener has an address of its own.
    let is_custom = |upstream: &Upstream| upstream.config.envoy_listener_json.is_some();
    let other = others
        .iter()
        .filter(|other| other.local_bind_port == port)
        .find(|other| {
            let is_same = match port {
                0 => socket.is_some() && other.local_bind_socket_path == *socket,
                _ => bind_host(other) == bind_host(upstream),
            };
            is_same
                && !is_custom(other)
                && !is_custom(upstream)
                && id_of(other, datacenter) != id_of(upstream, datacenter)
        })?;

    let address = match socket {
        Some(path) if port == 0 => format!("LocalBindSocketPath {path}"),
        _ => format!("LocalBindPort {port}"),
    };
    let [first, second] = [other, upstream].map(|upstream| id_of(upstream, datacenter));
    Some(format!(
        "the upstreams {first:?} and {second:?} both have {address}: change one of them"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::Kind;
    use crate::tests::{World, sidecar};

    fn to(name: &str, port: u16) -> Value {
        json!({"DestinationName": name, "LocalBindPort": port, "Config": {"limits": {"max_connections": port}}})
    }

    #[test]
    fn upstreams_with_one_address_and_different_destinations_conflict() {
        for (second, conflicts) in [(to("b", 1), true), (to("a", 1), false), (to("b", 2), false)] {
            let both = sidecar("web", json!({"Upstreams": [to("a", 1), second]}));
            assert_eq!(upstream_conflict(&both, "dc1").is_some(), conflicts);
            let served = World::default().serve(&both);
            assert_eq!(served.warnings.len(), usize::from(conflicts));
            assert!(!served.names(Kind::Listener).contains(&"b:127.0.0.1:1"));
            let web = sidecar("web", json!({"Upstreams": [to("a", 1)]}));
            let mut other = sidecar("api", json!({"Upstreams": [second]}));
            assert_eq!(sidecar_conflict(&web, &other, "dc1").is_some(), conflicts);
            other.address = "10.0.0.2".to_owned();
            assert_eq!(sidecar_conflict(&web, &other, "dc1"), None);
        }
    }

    #[test]
    fn different_limits_for_the_same_destination_produce_a_warning() {
        let web = sidecar("web", json!({"Upstreams": [to("a", 1), to("a", 2)]}));
        World::default()
            .serve(&web)
            .assert_warns("give them the same Config");
    }
}
