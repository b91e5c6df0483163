//! Upstreams: the clusters of a discovery chain, and the filter that leads to them.

use serde_json::{Value, json};

use super::{Protocol, cluster, custom, extension, route};
use crate::assignment::Assignment;
use crate::chain::Chain;
use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::Fields as _;
use crate::instances::{Selection, Source};
use agent_state::entries::chain::ChainRequest;

impl<'a> Builder<'a> {
    /// The discovery chain of an upstream, which has the form of those in a registration.
    pub(crate) fn chain_of(&self, upstream: &Value) -> Option<&'a Chain> {
        let (service, settings) = (upstream.text("DestinationName"), upstream.object("Config"));
        let mut protocol = settings.text("protocol").to_lowercase();
        // An override that only repeats the entries would rename the clusters for a moment when the entries change.
        if !protocol.is_empty() && protocol == self.protocol_in_chains(service) {
            protocol.clear();
        }
        // For gateways, as in Consul, each target's own mode applies.
        let own = if self.service.kind == "connect-proxy" {
            self.proxy
        } else {
            &Value::Null
        };
        let gateway = [upstream, own].map(|of| of.field("MeshGateway").given("Mode"));
        self.view.chain(ChainRequest {
            service: service.to_owned(),
            datacenter: upstream
                .given("Datacenter")
                .unwrap_or(self.datacenter())
                .to_owned(),
            protocol,
            mesh_gateway: gateway[0].or(gateway[1]).unwrap_or_default().to_owned(),
            connect_timeout: settings.millis("connect_timeout_ms").unwrap_or_default(),
        })
    }

    fn protocol_in_chains(&self, service: &str) -> &'a str {
        match self.view.entry("service-defaults", service) {
            Value::Null => {
                let global = self.view.entry("proxy-defaults", "global");
                global.object("Config").text("protocol")
            }
            defaults => defaults.text("Protocol"),
        }
    }

    /// Adds a cluster for each resolver of a chain. `settings` is the `Config` of the upstream.
    pub(crate) fn add_clusters(&mut self, chain: &Chain, settings: &Value) {
        for resolver in chain.resolvers() {
            let name = chain.cluster_of(resolver);
            let timeout = resolver.field("Resolver").duration("ConnectTimeout");
            let targets = chain.targets_of(resolver);
            let names: Vec<String> = match targets.len() {
                1 => vec![name.clone()],
                count => (0..count)
                    .map(|at| format!("failover-target~{at}~{name}"))
                    .collect(),
            };
            for (target, name) in targets.into_iter().zip(&names) {
                let mut cluster = cluster::new(name, timeout, Protocol::parse(&chain.protocol));
                cluster::set_balancer(&mut cluster, resolver.field("LoadBalancer"));
                cluster::set_limits(&mut cluster, settings);
                if let Some(peer) = target.given("Peer") {
                    self.view.warn(format!(
                        "cluster peering is not supported, so the target in the peer {peer:?} has no endpoints"
                    ));
                    self.add(Kind::Cluster, cluster);
                    continue;
                }
                cluster["transport_socket"] = self.target_tls(target);
                let endpoints = self.endpoints_of(target);
                match self.custom_cluster(chain, settings) {
                    Some(custom) => self.add_custom_cluster(custom, &cluster, settings, endpoints),
                    None => self.add_cluster(cluster, endpoints),
                }
            }
            if names.len() > 1 {
                let mut cluster = cluster::new(&name, timeout, Protocol::Tcp);
                let (message, fields) = (
                    "clusters.aggregate.v3.ClusterConfig",
                    json!({"clusters": names}),
                );
                cluster["cluster_type"] = extension("envoy.clusters.aggregate", message, fields);
                cluster["lb_policy"] = "CLUSTER_PROVIDED".into();
                self.add(Kind::Cluster, cluster);
            }
        }
    }

    /// The filter that leads into a chain. For HTTP it adds a route configuration with this name.
    pub(crate) fn chain_filter(&mut self, name: &str, chain: &Chain) -> Value {
        let protocol = Protocol::parse(&chain.protocol);
        if protocol.is_http() {
            let host = route::virtual_host(name, &["*"], route::of_chain(chain));
            self.add(Kind::Route, self.route_config(name, vec![host]));
            return self.http_proxy(&chain.stat_prefix(), name, protocol);
        }
        let policies = chain.start().field("LoadBalancer").list("HashPolicies");
        let by_source = policies.iter().any(|policy| policy.flag("SourceIP"));
        let hash = json!({"hash_policy": by_source.then(|| json!([{"source_ip": {}}]))});
        self.tcp_proxy(&chain.stat_prefix(), &chain.cluster_of(chain.start()), hash)
    }

    /// The transport socket for a target of a chain.
    pub(crate) fn target_tls(&self, target: &Value) -> Value {
        let (service, datacenter) = (target.text("Service"), target.text("Datacenter"));
        self.outgoing_tls(target.text("SNI"), service, datacenter)
    }

    /// Adds the cluster of `envoy_cluster_json`. It gets the name and the mutual TLS of the one that it replaces.
    pub(crate) fn add_custom_cluster(
        &mut self,
        mut custom: Value,
        own: &Value,
        settings: &Value,
        endpoints: Assignment,
    ) {
        // A custom listener refers to it by the name that the user has given it.
        if settings.given("envoy_listener_json").is_none() {
            custom["name"] = own["name"].clone();
        }
        custom["transport_socket"] = own["transport_socket"].clone();
        match custom.text("type") {
            "EDS" => self.add_cluster(custom, endpoints),
            _ => self.add(Kind::Cluster, custom),
        }
    }

    /// An escape hatch of an upstream. As in Consul, it applies only while the service has no router, splitter or resolver.
    pub(crate) fn escape_hatch(
        &self,
        chain: &Chain,
        settings: &Value,
        key: &str,
        kind: Kind,
    ) -> Option<Value> {
        settings.given(key)?;
        if !chain.is_default {
            let service = &chain.service_name;
            self.view.warn(format!(
                "{key} of the upstream {service:?} is ignored, because that service has a router, splitter or resolver"
            ));
            return None;
        }
        custom::resource(self.view, settings, key, kind)
    }

    fn custom_cluster(&self, chain: &Chain, settings: &Value) -> Option<Value> {
        self.escape_hatch(chain, settings, "envoy_cluster_json", Kind::Cluster)
    }

    /// The instances of a target, or the mesh gateways that lead to them.
    fn endpoints_of(&self, target: &Value) -> Assignment {
        let datacenter = target.text("Datacenter");
        let all = Selection::new(Source::Mesh, target.text("Service"), datacenter);
        let direct = cluster::of_subset(all, target.field("Subset"), self.network(datacenter));
        let gateways = match target.field("MeshGateway").text("Mode") {
            _ if datacenter == self.datacenter() => return direct,
            "local" => self.mesh_gateways(self.datacenter()),
            "remote" => self.mesh_gateways(datacenter),
            _ => return direct,
        };
        Assignment {
            behind: direct.needs().next().cloned().map(Box::new),
            worst: direct.worst,
            ..gateways
        }
    }
}
