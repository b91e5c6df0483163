//! The outbound listener of a transparent proxy, to which iptables redirects all connections of the application.
//!
//! The proxy's upstreams are the services that intentions allow it to connect to. The address that the application dialed selects
//! the upstream.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use serde_json::{Value, json};

use super::upstreams::id_of;
use crate::assignment::Assignment;
use crate::config::{Builder, merged};
use crate::encode::Kind;
use crate::facts::Need;
use crate::fields::{Fields as _, extend};
use crate::instances::{Network, Selection, Source};
use crate::parts::chain::ChainExt as _;
use crate::parts::listener::{self, Direction};
use crate::parts::{Protocol, cluster, limits, mistakes, route, single_address};
use crate::registration::Upstream;
use crate::values::{or_zero, positive};
use agent_entries::chain::{Chain, Target};
use agent_entries::intentions::ANY;
use agent_entries::model::{Destination, ServiceDefaults};
use agent_state::{ServiceGroup, topology};

const PORT: u32 = 15001;
const ORIGINAL_DESTINATION: &str = "original-destination";

/// The filter chains of the listener.
#[derive(Default)]
struct Chains {
    /// Filters for addresses of the mesh, on any port.
    by_address: Vec<(Vec<IpAddr>, Value)>,
    /// Addresses that a chain already matches. Envoy rejects a listener in which two chains match the same connections, so the
    /// first chain wins.
    taken: BTreeSet<IpAddr>,
    /// Filters for TCP destinations outside the mesh, by port and address.
    tcp_destinations: BTreeMap<(u32, String), Value>,
    /// The protocol of HTTP destinations on each port, and their clusters by host.
    http_destinations: BTreeMap<u32, (Protocol, BTreeMap<String, String>)>,
}

pub(super) fn add(builder: &mut Builder<'_>) {
    let upstreams = upstreams(builder);
    if !builder.view.is_complete() {
        return;
    }

    let mut chains = Chains::default();
    let mut targets = Vec::new();
    for upstream in &upstreams {
        let defaults = builder
            .view
            .entry::<ServiceDefaults>(&upstream.destination_name);
        if let Some(destination) = defaults.and_then(|defaults| defaults.destination.get()) {
            add_destination(builder, upstream, destination, &mut chains);
        } else if let Some(chain) = builder.chain_of(upstream) {
            add_service(builder, upstream, chain, &mut chains);
            targets.extend(
                chain
                    .resolvers()
                    .flat_map(|resolver| chain.targets_of(resolver)),
            );
        }
    }
    add_dialed_directly(builder, &targets, &mut chains);

    let is_open = !builder.mesh.transparent_proxy.mesh_destinations_only;
    let default_chain = is_open.then(|| {
        let mut cluster = cluster::new(ORIGINAL_DESTINATION, None, Protocol::Tcp);
        cluster::set_original_destination(&mut cluster);
        builder.add(Kind::Cluster, cluster);
        let stat_prefix = format!("upstream.{ORIGINAL_DESTINATION}");
        json!({"filters": [builder.tcp_proxy(&stat_prefix, ORIGINAL_DESTINATION, Value::Null)]})
    });

    let port = builder.proxy.transparent_proxy.outbound_listener_port;
    let filters = [listener::original_destination()]
        .into_iter()
        .chain(chains.tls_inspector());
    let filters: Vec<Value> = filters.collect();
    let port = positive(port).map_or(PORT, u32::from);
    let chains = chains.finish(builder);
    for host in ["127.0.0.1"]
        .into_iter()
        .chain(has_ipv6(builder).then_some("::1"))
    {
        let mut listener = builder.listener(
            "outbound_listener",
            (host, port),
            Direction::Outbound,
            chains.clone(),
        );
        if chains.is_empty() && is_open {
            listener["filter_chains"] = json!([]);
        }
        extend(
            &mut listener,
            json!({"listener_filters": filters, "default_filter_chain": default_chain}),
        );
        builder.add(Kind::Listener, listener);
    }
}

/// Whether the proxy's machine is known to have IPv6. Without it, Envoy would reject a listener on `::1`.
fn has_ipv6(builder: &Builder<'_>) -> bool {
    let service = builder.service;
    let tagged = service
        .tagged_addresses
        .get("lan_ipv6")
        .map(|tagged| &tagged.address);
    let mut own = [&service.address]
        .into_iter()
        .chain(tagged)
        .chain(&builder.settings().bind_address);
    own.any(|host| listener::exact_host(host).parse::<Ipv6Addr>().is_ok())
        || service.address.is_empty() && builder.agent.address.is_ipv6()
}

/// The upstreams that intentions allow, with their settings from the registration and from central configuration.
fn upstreams(builder: &Builder<'_>) -> Vec<Upstream> {
    let view = builder.view;
    let source = builder.identity();
    let entries = view.intentions(Need::IntentionsFrom(source.to_owned()));
    let mut allowed = BTreeMap::new();
    for (to, entry) in entries.unwrap_or_default() {
        for intention in entry.sources.iter().filter(|source| source.is_local()) {
            allowed.insert(
                (to.to_lowercase(), &*intention.name),
                intention.action != "deny",
            );
        }
    }
    let is_allowed = |name: &&String| {
        let by_precedence = [(&***name, source), (name, ANY), (ANY, source), (ANY, ANY)];
        let deciding = by_precedence
            .into_iter()
            .find_map(|(to, from)| allowed.get(&(to.to_lowercase(), from)));
        deciding.copied().unwrap_or(builder.agent.allows_by_default)
    };

    // Merging central configuration needs the registration in its stored JSON form.
    let mut proxy = topology::proxy(builder.service);
    let registered: BTreeMap<String, &Value> = (proxy.list("Upstreams").iter())
        .map(|json| (Upstream::read(json.clone()), json))
        .filter(|(upstream, _)| upstream.destination_peer.is_none())
        .map(|(upstream, json)| (id_of(&upstream, builder.datacenter()), json))
        .collect();
    let upstream = |name: &String| match registered.get(name) {
        Some(registered) => Value::clone(registered),
        None => json!({"DestinationName": name}),
    };
    let names = view.services(ServiceGroup::Mesh, builder.datacenter());
    let names = names.unwrap_or_default().iter().filter(is_allowed);
    let upstreams: Vec<Value> = names.map(upstream).collect();
    let count = upstreams.len();
    extend(&mut proxy, json!({"Upstreams": upstreams}));
    let proxy = merged(builder.service, proxy, builder.agent, view);
    // Drop the upstreams that the merge has appended, because they only come from config entries and not from intentions.
    proxy.upstreams.into_iter().take(count).collect()
}

fn add_service(builder: &mut Builder<'_>, upstream: &Upstream, chain: &Chain, chains: &mut Chains) {
    let service = &chain.service_name;
    let datacenter = builder.datacenter();
    let own = builder
        .view
        .instances(&Selection::new(Source::Mesh, service, datacenter));
    let cluster_ips = own
        .into_iter()
        .flat_map(|own| &own.shape.virtual_ips)
        .copied();
    let addresses = chains.take(chain.virtual_ips().chain(cluster_ips));
    if !addresses.is_empty() {
        builder.add_clusters(chain, &upstream.config);
        let filter = builder.chain_filter(service, chain);
        chains.by_address.push((addresses, filter));
    }
}

/// Adds the instances that may be dialed by their own address. A terminated instance may still be registered with an address that
/// has been reused, so the newest registration wins.
fn add_dialed_directly(builder: &mut Builder<'_>, targets: &[&Target], chains: &mut Chains) {
    let view = builder.view;
    let datacenter = builder.datacenter();
    let local = targets
        .iter()
        .filter(|target| target.datacenter == datacenter);
    let found: Vec<_> = local
        .filter_map(|target| {
            let instances = view.instances(&Selection {
                is_dialed_directly: target.transparent_proxy.dialed_directly,
                ..Selection::new(Source::Mesh, &target.service, datacenter)
            })?;
            Some((target, &instances.shape.direct_ips))
        })
        .collect();

    let mut newest: BTreeMap<&IpAddr, &u64> = BTreeMap::new();
    for (ip, index) in found.iter().flat_map(|(_, ips)| *ips) {
        newest
            .entry(ip)
            .and_modify(|old| *old = index.max(old))
            .or_insert(index);
    }
    for (target, ips) in &found {
        let service = &target.service;
        let own = ips.iter().filter(|(ip, index)| newest[ip] == *index);
        let addresses = chains.take(own.map(|(ip, _)| *ip));
        if addresses.is_empty() {
            continue;
        }
        let sni = builder.sni(service, "", datacenter);
        let name = format!("passthrough~{sni}");
        let mut cluster = cluster::new(&name, target.connect_timeout.get(), Protocol::Tcp);
        cluster::set_original_destination(&mut cluster);
        cluster["transport_socket"] = builder.outgoing_tls(&sni, service, datacenter);
        builder.add(Kind::Cluster, cluster);
        let stat_prefix = format!("upstream.{service}.default.default.{datacenter}");
        chains.by_address.push((
            addresses,
            builder.tcp_proxy(&stat_prefix, &name, Value::Null),
        ));
    }
}

/// Adds a destination outside the mesh, which is reached through terminating gateways.
fn add_destination(
    builder: &mut Builder<'_>,
    upstream: &Upstream,
    destination: &Destination,
    chains: &mut Chains,
) {
    let service = &upstream.destination_name;
    let settings = &upstream.config;
    let datacenter = builder.datacenter();
    let port = or_zero(destination.port);
    let protocol = Protocol::parse(&settings.protocol);
    for address in destination
        .addresses
        .iter()
        .filter(|address| mistakes::is_address(address))
    {
        let name = builder.destination_sni(service, address);
        let mut cluster = cluster::new(&name, settings.connect_timeout_ms, protocol);
        limits::apply(
            &mut cluster,
            &settings.limits,
            &settings.passive_health_check,
        );
        cluster["transport_socket"] = builder.outgoing_tls(&name, service, datacenter);
        let gateways = Selection::new(Source::Mesh, service, datacenter);
        builder.add_cluster(cluster, Assignment::of(gateways, Network::Lan));
        // Normalize the address, because Envoy rejects a listener that has two spellings of one address.
        let address = match address.parse::<Ipv6Addr>() {
            Ok(ip) if protocol.is_http() => format!("[{ip}]"),
            Ok(ip) => ip.to_string(),
            Err(_) => address.to_lowercase(),
        };
        if protocol.is_http() {
            let (_, hosts) = chains
                .http_destinations
                .entry(port)
                .or_insert((protocol, BTreeMap::new()));
            hosts.entry(address).or_insert(name);
        } else {
            let filter = builder.tcp_proxy(&format!("upstream.{name}"), &name, Value::Null);
            chains
                .tcp_destinations
                .entry((port, address))
                .or_insert(filter);
        }
    }
}

impl Chains {
    /// Claims and returns the addresses that no other chain has claimed yet.
    fn take(&mut self, addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
        addresses
            .filter(|address| self.taken.insert(*address))
            .collect()
    }

    /// The listener filter that reads the server name, to match destinations by host name. It waits for the client's first bytes,
    /// so it is enabled only on the ports of those destinations.
    fn tls_inspector(&self) -> Option<Value> {
        let named = self.tcp_destinations.keys();
        let named = named.filter(|(_, address)| address.parse::<IpAddr>().is_err());
        let ports: BTreeSet<u32> = named.map(|(port, _)| *port).collect();
        let rule = |port: &u32| json!({"destination_port_range": {"start": port, "end": port + 1}});
        let is_needed = match ports.iter().map(rule).collect::<Vec<_>>().as_slice() {
            [] => return None,
            [only] => only.clone(),
            several => json!({"or_match": {"rules": several}}),
        };
        let mut inspector = listener::tls_inspector();
        inspector["filter_disabled"] = json!({"not_match": is_needed});
        Some(inspector)
    }

    fn finish(self, builder: &mut Builder<'_>) -> Vec<Value> {
        let chain = |matcher: Value, filter: &Value| json!({"filter_chain_match": matcher, "filters": [filter]});
        let mut all = Vec::new();
        // Envoy matches the port first and then never falls back to a chain without a port, so repeat the mesh's addresses for
        // each port.
        let ports = self.tcp_destinations.keys().map(|(port, _)| port);
        let ports: BTreeSet<&u32> = ports.chain(self.http_destinations.keys()).collect();
        for port in [None].into_iter().chain(ports.into_iter().map(Some)) {
            for (addresses, filter) in &self.by_address {
                let ranges: Vec<Value> = addresses.iter().copied().map(single_address).collect();
                all.push(chain(
                    json!({"destination_port": port, "prefix_ranges": ranges}),
                    filter,
                ));
            }
        }

        for ((port, address), filter) in &self.tcp_destinations {
            let matcher = match address.parse() {
                Ok(ip) if self.taken.contains(&ip) => continue,
                Ok(ip) => json!({"destination_port": port, "prefix_ranges": [single_address(ip)]}),
                Err(_) => json!({"destination_port": port, "server_names": [address]}),
            };
            all.push(chain(matcher, filter));
        }

        for (port, (protocol, clusters)) in &self.http_destinations {
            let name = builder.destination_sni("~http", &port.to_string());
            let host = |(address, cluster): (&String, &String)| {
                let domains = [address.clone(), format!("{address}:{port}")];
                route::virtual_host(cluster, &domains, vec![route::to_cluster(cluster)])
            };
            let mut hosts: Vec<Value> = clusters.iter().map(host).collect();
            if builder.has_cluster(ORIGINAL_DESTINATION) {
                let others = vec![route::to_cluster(ORIGINAL_DESTINATION)];
                hosts.push(route::virtual_host(ORIGINAL_DESTINATION, &["*"], others));
            }
            builder.add(Kind::Route, builder.route_config(&name, hosts));
            let filter = builder.http_proxy(&format!("upstream.{name}"), &name, *protocol);
            all.push(chain(json!({"destination_port": port}), &filter));
        }
        all
    }
}
