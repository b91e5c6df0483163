//! A mesh gateway: it routes connections between datacenters by server name, without terminating TLS.

use std::time::Duration;

use serde_json::{Value, json};

use crate::config::Builder;
use crate::encode::Kind;
use crate::facts::Need;
use crate::instances::{Network, Selection, Source};
use crate::parts::listener::{self, Direction};
use crate::parts::{Protocol, cluster, extension, limits};
use agent_entries::model::{BlockFields as _, ServiceResolver};
use agent_state::ServiceGroup;

pub(super) fn build(builder: &mut Builder<'_>) -> Option<()> {
    let view = builder.view;
    let own = builder.datacenter();
    let datacenters = view.names(Need::Datacenters).unwrap_or_default().iter();
    let remote = datacenters.filter(|datacenter| *datacenter != own);
    let remote: Vec<_> = remote
        .map(|name| (name, add_datacenter(builder, name)))
        .collect();
    for service in view.services(ServiceGroup::Mesh, own).unwrap_or_default() {
        add_service(builder, service);
    }

    for address in builder.bind_addresses() {
        let chains = remote.iter().map(|(datacenter, cluster)| {
            let stat_prefix = format!("mesh_gateway_remote.{}.{datacenter}", address.name);
            let filter = builder.tcp_proxy(&stat_prefix, cluster, Value::Null);
            json!({"filter_chain_match": {"server_names": [format!("*.{cluster}")]}, "filters": [filter]})
        });
        // The server name selects the cluster. Match only this datacenter's names, because others could reach clusters of the
        // bootstrap configuration.
        let message = "filters.network.sni_cluster.v3.SniCluster";
        let by_name = extension("envoy.filters.network.sni_cluster", message, Value::Null);
        let stat_prefix = format!("mesh_gateway_local.{}", address.name);
        let local = json!({
            "filter_chain_match": {"server_names": [format!("*.{}", datacenter_sni(builder, own))]},
            "filters": [by_name, builder.tcp_proxy(&stat_prefix, "", Value::Null)],
        });
        let socket = (address.host, address.port);
        let chains = chains.chain([local]).collect();
        let mut listener = builder.listener(address.name, socket, Direction::Unspecified, chains);
        listener["listener_filters"] = json!([listener::tls_inspector()]);
        builder.add(Kind::Listener, listener);
    }
    Some(())
}

fn datacenter_sni(builder: &Builder<'_>, datacenter: &str) -> String {
    format!("{datacenter}.internal.{}", builder.trust_domain)
}

fn new_cluster(builder: &Builder<'_>, name: &str, timeout: Option<Duration>) -> Value {
    let settings = builder.settings();
    let timeout = timeout.or(settings.connect_timeout_ms);
    let mut cluster = cluster::new(name, timeout, Protocol::Tcp);
    limits::apply(
        &mut cluster,
        &settings.limits,
        &settings.passive_health_check,
    );
    cluster
}

/// Adds the cluster of the gateways of another datacenter, and returns its name.
fn add_datacenter(builder: &mut Builder<'_>, datacenter: &str) -> String {
    let name = datacenter_sni(builder, datacenter);
    let settings = builder.settings();
    let mut cluster = new_cluster(builder, &name, None);
    if settings.envoy_gateway_remote_tcp_enable_keepalive {
        cluster["upstream_connection_options"] = json!({"tcp_keepalive": {
            "keepalive_time": settings.envoy_gateway_remote_tcp_keepalive_time,
            "keepalive_interval": settings.envoy_gateway_remote_tcp_keepalive_interval,
            "keepalive_probes": settings.envoy_gateway_remote_tcp_keepalive_probes,
        }});
    }
    builder.add_cluster(cluster, builder.mesh_gateways(datacenter));
    name
}

/// Adds a cluster for a service of this datacenter, and for each of its subsets.
fn add_service(builder: &mut Builder<'_>, service: &str) {
    let resolver = builder
        .view
        .entry(service)
        .unwrap_or(ServiceResolver::unset());
    for (subset, settings) in &builder.served_subsets(service, resolver) {
        // Envoy converts the server name to lower case before it looks for the cluster.
        let name = builder
            .sni(service, subset, builder.datacenter())
            .to_ascii_lowercase();
        let mut cluster = new_cluster(builder, &name, resolver.connect_timeout.get());
        // Skip hash-based policies, because the gateway cannot see the requests.
        if !resolver.load_balancer.is_hashing() {
            cluster::set_balancer(&mut cluster, &resolver.load_balancer);
        }
        let all = Selection::new(Source::Mesh, service, builder.datacenter());
        builder.add_cluster(cluster, cluster::of_subset(all, settings, Network::Lan));
    }
}
