//! A terminating gateway: it presents the identities of services outside the mesh, and enforces their intentions.

use serde_json::{Value, json};

use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::{extend, seconds};
use crate::instances::{Network, Selection, Source};
use crate::parts::inbound::Inbound;
use crate::parts::listener::{self, Direction};
use crate::parts::{Protocol, cluster, mistakes, route, socket_address, tls};
use crate::registration::Proxy;
use crate::values::{self, or_zero};
use agent_entries::gateways::GatewayService;
use agent_entries::intentions::ANY;
use agent_entries::model::{
    BlockFields as _, Destination, ServiceDefaults, ServiceResolver, TerminatingGateway,
};
use agent_entries::{Kind as EntryKind, central_config};

pub(super) fn build(builder: &mut Builder<'_>) -> Option<()> {
    let unset = TerminatingGateway::default();
    let entry = builder.view.entry(builder.identity()).unwrap_or(&unset);
    let mut chains = Vec::new();
    for linked in builder.view.gateway_services(builder.identity()) {
        if linked.kind == EntryKind::TerminatingGateway {
            chains.extend(add_service(builder, entry, linked));
        }
    }
    for address in builder.bind_addresses() {
        let socket = (address.host, address.port);
        let mut listener =
            builder.listener(address.name, socket, Direction::Inbound, chains.clone());
        listener["listener_filters"] = json!([listener::tls_inspector()]);
        builder.add_inbound_listener(listener);
    }
    Some(())
}

/// Adds the clusters of a linked service, and returns a filter chain for each.
fn add_service(
    builder: &mut Builder<'_>,
    entry: &TerminatingGateway,
    linked: &GatewayService,
) -> Vec<Value> {
    let view = builder.view;
    let service = linked.service.as_str();
    if let Some(problem) = tls_problem(&linked.ca_file, &linked.sni) {
        view.warn(format!("the service {service:?} {problem}"));
        if linked.ca_file.is_empty() {
            return Vec::new();
        }
    }

    let certificate = format!("connect_leaf~{service}");
    let leaf = builder.add_leaf(&certificate, service, Vec::new());
    let central = Proxy::read(central_config::merged(service, Value::Null, view));
    let protocol = Protocol::parse(&central.config.protocol);
    let intentions = builder.intentions(service, &central.envoy_extensions);
    let resolver = view.entry(service).unwrap_or(ServiceResolver::unset());
    if leaf.is_none() {
        return Vec::new();
    }

    let name = if linked.from_wildcard { ANY } else { service };
    let listed = entry.services.iter().find(|listed| listed.name == name);
    let keeps_host = listed.is_some_and(|listed| listed.disable_auto_host_rewrite);
    let destination = view
        .entry::<ServiceDefaults>(service)
        .and_then(|defaults| defaults.destination.get());
    let options = protocol.is_http().then(|| {
        json!({
            "auto_host_rewrite": (!keeps_host && destination.is_none()).then_some(true),
            "timeout": values::timeout(resolver.request_timeout).map(seconds),
            "hash_policy": route::hash_policies(&resolver.load_balancer),
        })
    });
    let stat_prefix = format!(
        "upstream.{service}.default.default.{}",
        builder.datacenter()
    );

    let clusters = add_clusters(builder, linked, resolver, destination, protocol);
    let chain = |name: String| {
        let mut chain = builder.inbound_chain(Inbound {
            stat_prefix: &stat_prefix,
            routes: &name,
            cluster: &name,
            certificate: &certificate,
            protocol,
            intentions: &intentions,
            options: options.clone().unwrap_or_default(),
        });
        chain["filter_chain_match"] = json!({"server_names": [name]});
        chain
    };
    clusters.into_iter().map(chain).collect()
}

/// Adds a cluster for each address of a destination, and for the service and each of its subsets. Returns their names.
fn add_clusters(
    builder: &mut Builder<'_>,
    linked: &GatewayService,
    resolver: &ServiceResolver,
    destination: Option<&Destination>,
    protocol: Protocol,
) -> Vec<String> {
    let service = &linked.service;
    let datacenter = builder.datacenter();
    let own_timeout = builder.settings().connect_timeout_ms;
    let timeout = resolver.connect_timeout.get().or(own_timeout);
    let more = json!({"transport_socket": onward_tls(linked), "outlier_detection": {}});
    let new = |name: &str| {
        let mut cluster = cluster::new(name, timeout, protocol);
        cluster::set_balancer(&mut cluster, &resolver.load_balancer);
        extend(&mut cluster, more.clone());
        cluster
    };

    let mut names = Vec::new();
    // If a registered service has the same name as the destination, serve it too.
    let has_instances = destination.is_none() || linked.service_kind == "service";
    if let Some(destination) = destination {
        for address in destination
            .addresses
            .iter()
            .filter(|address| mistakes::is_address(address))
        {
            let name = builder.destination_sni(service, address);
            if !builder.has_cluster(&name) {
                let mut cluster = new(&name);
                cluster::set_address(
                    &mut cluster,
                    socket_address(address, or_zero(destination.port)),
                );
                builder.add(Kind::Cluster, cluster);
                names.push(name);
            }
        }
    }
    if has_instances {
        for (subset, settings) in &builder.served_subsets(service, resolver) {
            let name = builder.sni(service, subset, datacenter);
            if !builder.has_cluster(&name) {
                let all = Selection::new(Source::Service, service, datacenter);
                builder.add_cluster(new(&name), cluster::of_subset(all, settings, Network::Lan));
                names.push(name);
            }
        }
    }
    names.retain(|name| !mistakes::is_reserved(name));
    names
}

/// The warning for a service that sets only one of `CAFile` and `SNI`.
pub(crate) fn tls_problem(ca_file: &str, sni: &str) -> Option<&'static str> {
    match (ca_file, sni) {
        ("", "") => None,
        ("", _) => Some("is not served, because it has SNI but would not get TLS: set CAFile, too"),
        (_, "") => Some(
            "must have a certificate for its host name, but at an IP address may present any certificate of its CA: set SNI to the expected name",
        ),
        _ => None,
    }
}

/// TLS from the gateway to a service, with files on the gateway's machine; `None` without `CAFile`.
fn onward_tls(linked: &GatewayService) -> Option<Value> {
    if linked.ca_file.is_empty() {
        return None;
    }
    let name = Some(&linked.sni).filter(|sni| !sni.is_empty());
    let names = name.map(|name| {
        ["DNS", "URI", "IP_ADDRESS"]
            .map(|kind| json!({"san_type": kind, "matcher": {"exact": name}}))
    });
    let own = (!linked.cert_file.is_empty()).then(|| {
        json!([{"certificate_chain": {"filename": linked.cert_file}, "private_key": {"filename": linked.key_file}}])
    });
    let common = json!({
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        "tls_certificates": own,
        "validation_context": {"trusted_ca": {"filename": linked.ca_file}, "match_typed_subject_alt_names": names},
    });
    // Without `SNI`, expect the host name that the gateway dials. Envoy checks no name for an endpoint that has none.
    let uses_host = name.is_none();
    Some(tls::upstream(json!({
        "common_tls_context": common,
        "sni": name,
        "auto_host_sni": uses_host,
        "auto_sni_san_validation": uses_host,
    })))
}
