//! The upstreams of a sidecar that have a local port or socket.

use serde_json::{Value, json};

use crate::assignment::Assignment;
use crate::config::Builder;
use crate::encode::Kind;
use crate::instances::{Selection, Source};
use crate::parts::listener::{self, Direction};
use crate::parts::{Protocol, cluster, custom, limits, route};
use crate::registration::Upstream;

const CUSTOM_LISTENER: &str = "envoy_listener_json";

/// Adds the listener and the clusters of an upstream.
pub(super) fn add(builder: &mut Builder<'_>, upstream: &Upstream) {
    let name = &upstream.destination_name;
    let settings = &upstream.config;
    let port = upstream.local_bind_port;
    let socket = &upstream.local_bind_socket_path;
    if port == 0 && socket.is_none() || !is_supported(builder, upstream) {
        return;
    }

    let id = id_of(upstream, builder.datacenter());
    let custom = settings.envoy_listener_json.as_ref();
    let (filter, custom) = if upstream.is_prepared_query() {
        let read =
            |text: &String| custom::resource(builder.view, CUSTOM_LISTENER, text, Kind::Listener);
        let custom = custom.and_then(read);
        (prepared_query(builder, &id, upstream), custom)
    } else {
        let Some(chain) = builder.chain_of(upstream) else {
            return;
        };
        builder.add_clusters(chain, settings);
        // Stop while facts are missing: this result will be discarded, and the remaining code would request no further facts.
        if !builder.view.is_complete() {
            return;
        }
        match custom
            .and_then(|text| builder.escape_hatch(chain, CUSTOM_LISTENER, text, Kind::Listener))
        {
            None => (builder.chain_filter(&id, chain), None),
            custom => (Value::Null, custom),
        }
    };
    if let Some(custom) = custom {
        return builder.add(Kind::Listener, custom);
    }

    let host = bind_host(upstream);
    let chains = vec![json!({"filters": [filter]})];
    let mut listener = builder.listener(&id, (host, port), Direction::Outbound, chains);
    if let (0, Some(path)) = (port, socket) {
        let mode = upstream.local_bind_socket_mode.as_ref();
        let mode = mode.map(|mode| u32::from_str_radix(mode.trim_start_matches("0o"), 8));
        let Ok(mode) = mode.transpose() else {
            return builder.view.warn(format!(
                "the upstream {name:?} has no listener: set its LocalBindSocketMode to an octal number such as \"0600\""
            ));
        };
        listener["name"] = format!("{id}:{path}").into();
        listener["address"] = json!({"pipe": {"path": path, "mode": mode}});
    }
    listener::balance(&mut listener, &settings.balance_outbound_connections);
    builder.add(Kind::Listener, listener);
}

/// Warns of upstreams that overlap the address of the public listener. Envoy may bind both.
pub(super) fn warn_of_shared_port(builder: &Builder<'_>, (host, port): (&str, u32)) {
    for upstream in &builder.proxy.upstreams {
        let hosts = [host, bind_host(upstream)];
        let overlaps =
            hosts[0] == hosts[1] || hosts.iter().any(|host| matches!(*host, "0.0.0.0" | "::"));
        if port != 0 && upstream.local_bind_port == port && overlaps {
            let name = &upstream.destination_name;
            builder.view.warn(format!(
                "the upstream {name:?} has the sidecar's own port {port}, so connections to the sidecar may reach it instead: change its LocalBindPort"
            ));
        }
    }
}

pub(super) fn bind_host(upstream: &Upstream) -> &str {
    match upstream.local_bind_address.as_deref() {
        None | Some("localhost") => "127.0.0.1",
        Some(host) => host,
    }
}

/// The name of an upstream in listeners and routes, as in Consul.
pub(super) fn id_of(upstream: &Upstream, own_datacenter: &str) -> String {
    let mut id = upstream.destination_name.clone();
    if upstream.is_prepared_query() {
        id.insert_str(0, "prepared_query:");
    }
    match &upstream.datacenter {
        Some(datacenter) if datacenter != own_datacenter => format!("{id}?dc={datacenter}"),
        _ => id,
    }
}

/// Warns and returns false for an upstream in a peer, namespace or partition, or with a named port. Its traffic must not reach
/// the local service of the same name.
fn is_supported(builder: &Builder<'_>, upstream: &Upstream) -> bool {
    let is_other = |scope: &str| !matches!(scope, "" | "default");
    let fields = [
        (
            "DestinationNamespace",
            is_other(&upstream.destination_namespace),
        ),
        (
            "DestinationPartition",
            is_other(&upstream.destination_partition),
        ),
        ("DestinationPeer", upstream.destination_peer.is_some()),
        ("DestinationPort", upstream.destination_port.is_some()),
    ];
    let Some((field, _)) = fields.into_iter().find(|(_, is_set)| *is_set) else {
        return true;
    };
    let name = &upstream.destination_name;
    builder.view.warn(format!(
        "the upstream {name:?} has no listener, because {field} is not supported: remove that field"
    ));
    false
}

/// Adds the cluster of a prepared query, and returns the filter that leads to it.
fn prepared_query(builder: &mut Builder<'_>, id: &str, upstream: &Upstream) -> Value {
    let query = upstream.destination_name.as_str();
    let settings = &upstream.config;
    let datacenter = upstream
        .datacenter
        .as_deref()
        .unwrap_or(builder.datacenter());
    let name = format!(
        "{query}.default.{datacenter}.query.{}",
        builder.trust_domain
    );
    let protocol = Protocol::parse(&settings.protocol);
    let mut cluster = cluster::new(&name, settings.connect_timeout_ms, protocol);
    limits::apply(
        &mut cluster,
        &settings.limits,
        &settings.passive_health_check,
    );

    // The service and the datacenter are only known from the query's result, because the query may fail over to another
    // datacenter.
    let selection = Selection::new(Source::PreparedQuery, query, datacenter);
    let found = builder.view.instances(&selection).map(|found| &found.shape);
    let (service, datacenter) = found.map_or((query, datacenter), |found| {
        (&found.service, &found.datacenter)
    });
    let sni = builder.sni(service, "", datacenter);
    cluster["transport_socket"] = builder.outgoing_tls(&sni, service, datacenter);
    let endpoints = Assignment {
        // Accept any status: the query has already filtered by health, and may ignore some checks.
        worst: agent_state::CheckStatus::Critical,
        ..Assignment::of(selection, builder.network(datacenter))
    };

    let read =
        |text: &String| custom::resource(builder.view, "envoy_cluster_json", text, Kind::Cluster);
    match settings.envoy_cluster_json.as_ref().and_then(read) {
        Some(custom) => builder.add_custom_cluster(custom, &cluster, settings, endpoints),
        None => builder.add_cluster(cluster, endpoints),
    }

    let stat_prefix = format!("upstream.{id}");
    if !protocol.is_http() || settings.envoy_listener_json.is_some() {
        return builder.tcp_proxy(&stat_prefix, &name, Value::Null);
    }
    let host = route::virtual_host(id, &["*"], vec![route::to_cluster(&name)]);
    builder.add(Kind::Route, builder.route_config(id, vec![host]));
    builder.http_proxy(&stat_prefix, id, protocol)
}
