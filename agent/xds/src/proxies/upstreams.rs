//! The upstreams of a sidecar that have a local port or socket.

use serde_json::{Value, json};

use crate::assignment::Assignment;
use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::Fields as _;
use crate::instances::{Selection, Source};
use crate::parts::listener::{self, Direction};
use crate::parts::{Protocol, cluster, custom, route};

const CUSTOM_LISTENER: &str = "envoy_listener_json";

/// Adds the listener and the clusters of an upstream.
pub(super) fn add(builder: &mut Builder<'_>, upstream: &Value) {
    let (name, settings) = (upstream.text("DestinationName"), upstream.object("Config"));
    let socket = upstream.given("LocalBindSocketPath");
    let port = upstream.positive("LocalBindPort");
    if port.is_none() && socket.is_none() || !is_supported(builder, upstream) {
        return;
    }
    let id = id_of(upstream, builder.datacenter());
    let (filter, custom) = if upstream.text("DestinationType") == "prepared_query" {
        let custom = custom::resource(builder.view, settings, CUSTOM_LISTENER, Kind::Listener);
        (prepared_query(builder, &id, upstream), custom)
    } else {
        let Some(chain) = builder.chain_of(upstream) else {
            return;
        };
        builder.add_clusters(chain, settings);
        match builder.escape_hatch(chain, settings, CUSTOM_LISTENER, Kind::Listener) {
            None => (builder.chain_filter(&id, chain), None),
            custom => (Value::Null, custom),
        }
    };
    if let Some(custom) = custom {
        return builder.add(Kind::Listener, custom);
    }
    let host = match upstream.given("LocalBindAddress") {
        None | Some("localhost") => "127.0.0.1",
        Some(host) => host,
    };
    let chains = vec![json!({"filters": [filter]})];
    let mut listener =
        builder.listener(&id, (host, port.unwrap_or(0)), Direction::Outbound, chains);
    if let (None, Some(path)) = (port, socket) {
        let mode = upstream.given("LocalBindSocketMode");
        let mode = mode.map(|mode| u32::from_str_radix(mode.trim_start_matches("0o"), 8));
        let Ok(mode) = mode.transpose() else {
            return builder.view.warn(format!(
                "the upstream {name:?} has no listener: set its LocalBindSocketMode to an octal number such as \"0600\""
            ));
        };
        listener["name"] = format!("{id}:{path}").into();
        listener["address"] = json!({"pipe": {"path": path, "mode": mode}});
    }
    listener::balance(&mut listener, settings.text("balance_outbound_connections"));
    builder.add(Kind::Listener, listener);
}

/// The name of an upstream in listeners and routes, as in Consul.
pub(super) fn id_of(upstream: &Value, own_datacenter: &str) -> String {
    let mut id = upstream.text("DestinationName").to_owned();
    if upstream.text("DestinationType") == "prepared_query" {
        id.insert_str(0, "prepared_query:");
    }
    match upstream
        .given("Datacenter")
        .filter(|name| *name != own_datacenter)
    {
        Some(datacenter) => format!("{id}?dc={datacenter}"),
        None => id,
    }
}

/// Traffic for a peer, another namespace or a named port must not reach the local service with that name instead.
fn is_supported(builder: &Builder<'_>, upstream: &Value) -> bool {
    let is_default = |field: &&str| matches!(upstream.text(field), "" | "default");
    let scopes = ["DestinationNamespace", "DestinationPartition"].into_iter();
    let others = ["DestinationPeer", "DestinationPort"].into_iter();
    let others = others.filter(|field| upstream.given(field).is_some());
    let Some(field) = scopes
        .filter(|field| !is_default(field))
        .chain(others)
        .next()
    else {
        return true;
    };
    let name = upstream.text("DestinationName");
    builder.view.warn(format!(
        "the upstream {name:?} has no listener, because {field} is not supported: remove that field"
    ));
    false
}

/// Adds the cluster of a prepared query, and returns the filter that leads to it.
fn prepared_query(builder: &mut Builder<'_>, id: &str, upstream: &Value) -> Value {
    let (query, settings) = (upstream.text("DestinationName"), upstream.object("Config"));
    let datacenter = upstream.given("Datacenter").unwrap_or(builder.datacenter());
    let name = format!(
        "{query}.default.{datacenter}.query.{}",
        builder.trust_domain
    );
    let protocol = Protocol::parse(settings.text("protocol"));
    let mut cluster = cluster::new(&name, settings.millis("connect_timeout_ms"), protocol);
    cluster::set_limits(&mut cluster, settings);

    // The query decides on the service, and its failover on the datacenter.
    let selection = Selection::new(Source::PreparedQuery, query, datacenter);
    let found = builder.view.instances(&selection).map(|found| &found.shape);
    let (service, datacenter) = found.map_or((query, datacenter), |found| {
        (&found.service, &found.datacenter)
    });
    let sni = builder.sni(service, "", datacenter);
    cluster["transport_socket"] = builder.outgoing_tls(&sni, service, datacenter);
    let endpoints = Assignment {
        // The query has checked their health, and may ignore checks.
        worst: agent_state::CheckStatus::Critical,
        ..Assignment::of(selection, builder.network(datacenter))
    };
    match custom::resource(builder.view, settings, "envoy_cluster_json", Kind::Cluster) {
        Some(custom) => builder.add_custom_cluster(custom, &cluster, settings, endpoints),
        None => builder.add_cluster(cluster, endpoints),
    }

    let stat_prefix = format!("upstream.{id}");
    if !protocol.is_http() || settings.given(CUSTOM_LISTENER).is_some() {
        return builder.tcp_proxy(&stat_prefix, &name, Value::Null);
    }
    let host = route::virtual_host(id, &["*"], vec![route::to_cluster(&name)]);
    builder.add(Kind::Route, builder.route_config(id, vec![host]));
    builder.http_proxy(&stat_prefix, id, protocol)
}
