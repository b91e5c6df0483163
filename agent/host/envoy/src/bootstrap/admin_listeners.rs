//! Listeners that each expose one path of Envoy's admin interface: Prometheus metrics, `/stats` and `/ready`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde_json::{Value, json};

use super::{
    Certificates, EnvoyAddress, Error, Parts, PrometheusTls, Settings, extension, static_cluster,
    tls_socket,
};
use crate::proxy_config::ProxyConfig;

pub(super) const PROMETHEUS_KEY: &str = "envoy_prometheus_bind_addr";

/// Name of the Envoy cluster that points to Envoy's own admin interface. Source: Consul.
const ADMIN_CLUSTER: &str = "self_admin";

/// Adds the listeners that are configured, and their clusters.
pub(super) fn add(
    parts: &mut Parts,
    settings: &Settings,
    config: ProxyConfig<'_>,
) -> Result<(), Error> {
    let admin = (ADMIN_CLUSTER, settings.admin.port());
    let mut backends = Vec::new();
    if let Some(address) = config.bind_address(PROMETHEUS_KEY)? {
        let prometheus = &settings.prometheus;
        let other = prometheus.backend_port;
        let backend = other.map_or(admin, |port| ("prometheus_backend", port));
        let path = json!({"path": prometheus.scrape_path});
        let route = route(path, backend.0, "/stats/prometheus");
        let mut listener = listener("envoy_prometheus_metrics", address, route);
        if let Some(tls) = &prometheus.tls {
            listener["filter_chains"][0]["transport_socket"] = transport_socket(tls);
        }
        parts.listeners.push(listener);
        backends.push(backend);
    }

    let stats = config.bind_address("envoy_stats_bind_addr")?;
    for (name, address, matcher, path) in [
        ("envoy_metrics", stats, "prefix", "/stats"),
        ("envoy_ready", settings.ready, "path", "/ready"),
    ] {
        if let Some(address) = address {
            let route = route(json!({matcher: path}), ADMIN_CLUSTER, path);
            parts.listeners.push(listener(name, address, route));
            backends.push(admin);
        }
    }

    for (name, port) in backends {
        if parts.clusters.iter().any(|cluster| cluster["name"] == name) {
            continue;
        }
        if port == 0 {
            return Err(Error::NoBackendPort);
        }
        let address = EnvoyAddress::Socket(SocketAddr::new(reachable(settings.admin.ip()), port));
        parts.clusters.push(static_cluster(name, &address, "5s"));
    }
    Ok(())
}

/// The address for connecting to a listener that is bound to `ip`: loopback if `ip` is a wildcard.
fn reachable(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    }
}

fn route(matcher: Value, cluster: &str, path: &str) -> Value {
    json!({"match": matcher, "route": {"cluster": cluster, "prefix_rewrite": path}})
}

/// A listener with one route. It answers all other requests with 404.
fn listener(name: &str, address: SocketAddr, route: Value) -> Value {
    let not_found = json!({"match": {"prefix": "/"}, "direct_response": {"status": 404}});
    let router = extension(
        "envoy.filters.http.router",
        "envoy.extensions.filters.http.router.v3.Router",
        json!({}),
    );
    let manager = extension(
        "envoy.filters.network.http_connection_manager",
        "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        json!({
            "stat_prefix": name,
            "codec_type": "HTTP1",
            // Normalize paths, so that `/stats/..` cannot reach the rest of the admin interface.
            "normalize_path": true,
            "route_config": {
                "name": "self_admin_route",
                "virtual_hosts": [
                    {"name": ADMIN_CLUSTER, "domains": ["*"], "routes": [route, not_found]},
                ],
            },
            "http_filters": [router],
        }),
    );
    json!({
        "name": format!("{name}_listener"),
        "address": EnvoyAddress::Socket(address).to_json(),
        "filter_chains": [{"filters": [manager]}],
    })
}

fn transport_socket(tls: &PrometheusTls) -> Value {
    let ca = match &tls.ca {
        Certificates::File(path) => json!({"filename": path}),
        Certificates::Pem(pem) => json!({"inline_string": pem}),
    };
    let context = json!({
        "tls_certificates": [{
            "certificate_chain": {"filename": tls.cert_file},
            "private_key": {"filename": tls.key_file},
        }],
        "validation_context": {"trusted_ca": ca},
    });
    let mut socket = tls_socket("DownstreamTlsContext", context);
    // Set explicitly, as in Consul: Envoy has deprecated omitting this field.
    socket["typed_config"]["require_client_certificate"] = false.into();
    socket
}
