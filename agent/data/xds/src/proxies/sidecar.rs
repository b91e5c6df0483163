//! A sidecar, and its listeners for connections to its own service.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use serde_json::{Value, json};

use super::{conflicts, transparent, upstreams};
use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::{Fields as _, extend, seconds};
use crate::parts::inbound::Inbound;
use crate::parts::listener::{self, CONNECTION_MANAGER, Direction};
use crate::parts::rbac::{Intentions, Layer};
use crate::parts::tls::OWN_CERTIFICATE;
use crate::parts::{Protocol, cluster, custom, extension, route, single_address, socket_address};
use crate::registration::Proxy;
use crate::values::or_zero;
use agent_entries::model::ExposedPath;

const PUBLIC_LISTENER: &str = "public_listener";
const LOCAL_APP: &str = "local_app";

pub(super) fn build(builder: &mut Builder<'_>) -> Option<()> {
    let leaf = builder.add_leaf(OWN_CERTIFICATE, builder.identity(), Vec::new());
    let protocol = Protocol::parse(&builder.settings().protocol);
    let extensions = &builder.proxy.envoy_extensions;
    let intentions = builder.intentions(builder.identity(), extensions);
    add_local_app(builder, protocol);
    match &builder.settings().envoy_public_listener_json {
        Some(text) => add_custom_public_listener(builder, text, protocol, &intentions),
        // Skip the listener while facts are missing: this result will be discarded, and building the listener would request no
        // further facts.
        None if !builder.view.is_complete() => {}
        None => add_public_listener(builder, protocol, &intentions),
    }
    add_exposed_paths(builder);
    let all = &builder.proxy.upstreams;
    for (at, upstream) in all.iter().enumerate() {
        if conflicts::check(builder, upstream, &all[..at]) {
            upstreams::add(builder, upstream);
        }
    }
    if builder.proxy.is_transparent() {
        transparent::add(builder);
    }
    leaf
}

fn public_host<'a>(builder: &Builder<'a>) -> &'a str {
    let host = builder.settings().bind_address.as_deref();
    host.map_or_else(
        || builder.bind_host(&builder.service.address),
        listener::exact_host,
    )
}

/// A cluster for a port of the application.
fn local_cluster(
    builder: &Builder<'_>,
    name: &str,
    port: Option<u32>,
    protocol: Protocol,
) -> Value {
    let proxy = builder.proxy;
    let timeout = builder.settings().local_connect_timeout_ms;
    let mut cluster = cluster::new(name, timeout, protocol);
    let host = proxy
        .local_service_address
        .as_deref()
        .unwrap_or("127.0.0.1");
    let address = match (port, &proxy.local_service_socket_path) {
        (None, Some(path)) => json!({"pipe": {"path": path}}),
        (port, _) => socket_address(host, port.unwrap_or(proxy.local_service_port)),
    };
    cluster::set_address(&mut cluster, address);
    cluster
}

fn add_local_app(builder: &mut Builder<'_>, protocol: Protocol) {
    let settings = builder.settings();
    let key = "envoy_local_cluster_json";
    let cluster = match &settings.envoy_local_cluster_json {
        Some(text) => custom::resource(builder.view, key, text, Kind::Cluster),
        None => {
            let mut cluster = local_cluster(builder, LOCAL_APP, None, protocol);
            // Set the cluster's connection limit too, because Envoy's default of 1,024 would override a higher limit on the
            // listener.
            if let Some(most) = settings.max_inbound_connections {
                cluster["circuit_breakers"] = json!({"thresholds": [{"max_connections": most}]});
            }
            Some(cluster)
        }
    };
    if let Some(cluster) = cluster {
        builder.add(Kind::Cluster, cluster);
    }
}

fn add_public_listener(builder: &mut Builder<'_>, protocol: Protocol, intentions: &Intentions<'_>) {
    let settings = builder.settings();
    let timeout = if protocol.is_http() {
        settings.local_request_timeout_ms
    } else {
        None
    };
    let mut chain = builder.inbound_chain(Inbound {
        stat_prefix: PUBLIC_LISTENER,
        routes: PUBLIC_LISTENER,
        cluster: LOCAL_APP,
        certificate: OWN_CERTIFICATE,
        protocol,
        intentions,
        options: json!({
            "timeout": timeout.map(seconds),
            "idle_timeout": settings.local_idle_timeout_ms.map(seconds),
        }),
    });
    if let Some(most) = settings.max_inbound_connections {
        let fields = json!({"stat_prefix": "inbound_connection_limit", "max_connections": most});
        let message = "filters.network.connection_limit.v3.ConnectionLimit";
        let limit = extension("envoy.filters.network.connection_limit", message, fields);
        prepend_filter(&mut chain, limit);
    }

    let permissive = permissive_chain(builder);
    let filters = permissive
        .is_some()
        .then(|| [listener::original_destination()]);
    let port = settings.bind_port.map(u32::from);
    let address = (
        public_host(builder),
        port.unwrap_or(builder.service.port.into()),
    );
    upstreams::warn_of_shared_port(builder, address);
    let chains = [chain].into_iter().chain(permissive).collect();
    let mut listener = builder.listener(PUBLIC_LISTENER, address, Direction::Inbound, chains);
    extend(&mut listener, json!({"listener_filters": filters}));
    listener::balance(&mut listener, &settings.balance_inbound_connections);
    builder.add_inbound_listener(listener);
}

/// With `MutualTLSMode = "permissive"`, connections to the application's own port pass without TLS and intentions.
fn permissive_chain(builder: &Builder<'_>) -> Option<Value> {
    let proxy = builder.proxy;
    let port = builder.proxy.local_service_port;
    let is_permissive = |proxy: &Proxy| proxy.mutual_tls_mode == "permissive";
    // Only config entries can enable permissive mode, not the registration.
    if !(builder.agent.uses_central_config && is_permissive(proxy)) {
        if proxy.is_transparent() && is_permissive(&Proxy::registered(builder.service)) {
            builder.view.warn(
                "MutualTLSMode of a registration cannot be permissive: set it in service-defaults",
            );
        }
        return None;
    }
    (port > 0 && proxy.is_transparent()).then(|| {
        let filter = builder.tcp_proxy("permissive_public_listener", LOCAL_APP, Value::Null);
        json!({"filter_chain_match": {"destination_port": port}, "filters": [filter]})
    })
}

/// Adds the listener of `envoy_public_listener_json`. Each of its filter chains gets mutual TLS and the intentions.
fn add_custom_public_listener(
    builder: &mut Builder<'_>,
    text: &str,
    protocol: Protocol,
    intentions: &Intentions<'_>,
) {
    let key = "envoy_public_listener_json";
    let Some(custom) = custom::resource(builder.view, key, text, Kind::Listener) else {
        return;
    };

    let mut guard = |chain: &mut Value, id: &str, layer: Layer| {
        let mut filters = chain["filters"].as_array_mut().into_iter().flatten();
        // A connection manager with its own filters for upgrades would bypass the RBAC filter that is added here.
        let manager = filters.find(|filter| {
            let config = &filter["typed_config"];
            let mut upgrades = config.list("upgrade_configs").iter();
            filter.text("name") == CONNECTION_MANAGER
                && config.text("@type").ends_with(".HttpConnectionManager")
                && upgrades.all(|upgrade| upgrade.list("filters").is_empty())
        });
        match manager {
            Some(manager) if protocol.is_http() => {
                let manager = &mut manager["typed_config"];
                builder.move_routes(manager, &format!("{PUBLIC_LISTENER}~{id}"), intentions);
                builder.guard_requests(manager, intentions.rules(layer));
                chain["transport_socket"] = builder.incoming_tls(OWN_CERTIFICATE, protocol, None);
            }
            _ => {
                prepend_filter(chain, builder.connection_filter(intentions));
                chain["transport_socket"] =
                    builder.connection_tls(OWN_CERTIFICATE, protocol, intentions);
            }
        }
    };

    let [listener, fallback] = [Layer::Requests, Layer::Connections].map(|layer| {
        let mut listener = custom.clone();
        let chains = listener["filter_chains"]
            .as_array_mut()
            .into_iter()
            .flatten();
        for (at, chain) in chains.enumerate() {
            guard(chain, &at.to_string(), layer);
        }
        if let Some(chain) = listener.get_mut("default_filter_chain") {
            guard(chain, "default", layer);
        }
        listener
    });
    builder.add_with_intentions(Kind::Listener, listener, fallback);
}

fn prepend_filter(chain: &mut Value, filter: Value) {
    let filters = [filter]
        .into_iter()
        .chain(chain.list("filters").iter().cloned());
    chain["filters"] = filters.collect();
}

/// Adds the listeners that pass single paths to the application, without TLS and intentions.
fn add_exposed_paths(builder: &mut Builder<'_>) {
    let has_socket = builder.proxy.local_service_socket_path.is_some();
    let mut listeners = BTreeMap::<_, Vec<_>>::new();
    let paths = &builder.proxy.expose.paths;
    for path in paths.iter().chain(&builder.agent.exposed_checks) {
        if path.listener_port <= 0 || path.local_path_port <= 0 && !has_socket {
            let path = &path.path;
            builder.view.warn(format!(
                "the path {path:?} is not exposed: set its ListenerPort and LocalPathPort"
            ));
            continue;
        }
        // A health check's path must not share a listener that is open to all sources.
        let listener = (or_zero(path.listener_port), path.parsed_from_check);
        listeners.entry(listener).or_default().push(path);
    }
    for paths in listeners.values() {
        add_exposed_listener(builder, paths);
    }
}

/// Adds the cluster of an exposed path, and returns the route to it.
fn add_exposed_cluster(builder: &mut Builder<'_>, path: &ExposedPath) -> Value {
    let local_port = or_zero(path.local_path_port);
    let is_of_service = local_port == 0 || local_port == builder.proxy.local_service_port;
    let is_http2 = |protocol: &str| Protocol::parse(protocol).is_http2();
    let (protocol, suffix) =
        if is_http2(&path.protocol) || is_of_service && is_http2(&builder.settings().protocol) {
            (Protocol::Http2, "_http2")
        } else {
            (Protocol::Http, "")
        };
    let cluster = format!("exposed_cluster_{local_port}{suffix}");
    let other_port = (!is_of_service).then_some(local_port);
    builder.add(
        Kind::Cluster,
        local_cluster(builder, &cluster, other_port, protocol),
    );
    json!({"match": {"path": path.path}, "route": {"cluster": cluster}})
}

/// Adds the listener of paths that share a port. It is named after the first one, and accepts HTTP/1 and HTTP/2.
fn add_exposed_listener(builder: &mut Builder<'_>, paths: &[&ExposedPath]) {
    let first = paths[0];
    let port = or_zero(first.listener_port);
    let letters = first
        .path
        .replace(|letter: char| !letter.is_ascii_alphanumeric(), "");
    let routes = format!("exposed_path_filter_{letters}_{port}");
    let of_paths = paths.iter().map(|path| add_exposed_cluster(builder, path));
    let host = route::virtual_host(&routes, &["*"], of_paths.collect());
    builder.add(Kind::Route, builder.route_config(&routes, vec![host]));

    let mut chain = json!({"filters": [builder.http_proxy(&routes, &routes, Protocol::Http)]});
    if first.parsed_from_check {
        // Only the agent may use the listener of a check.
        let mut sources = vec![json!({"address_prefix": "127.0.0.0", "prefix_len": 8})];
        let mut agents = vec![IpAddr::from(Ipv6Addr::LOCALHOST), builder.agent.address];
        agents.dedup();
        sources.extend(agents.into_iter().map(single_address));
        chain["filter_chain_match"] = json!({"source_prefix_ranges": sources});
    }
    let name = format!("exposed_path_{letters}");
    let address = (public_host(builder), port);
    builder.add(
        Kind::Listener,
        builder.listener(&name, address, Direction::Inbound, vec![chain]),
    );
}
