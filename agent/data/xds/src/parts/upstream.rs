//! Upstreams: the clusters of a discovery chain, and the filter that leads to them.

use serde_json::{Value, json};

use super::chain::ChainExt as _;
use super::{Protocol, cluster, custom, extension, limits, mistakes, route};
use crate::assignment::Assignment;
use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::Fields as _;
use crate::instances::{Selection, Source};
use crate::registration::{Upstream, UpstreamSettings};
use crate::values::non_empty;
use agent_entries::chain::{Chain, ChainRequest, Target, configured_protocol};

impl<'a> Builder<'a> {
    /// The discovery chain of an upstream.
    pub(crate) fn chain_of(&self, upstream: &Upstream) -> Option<&'a Chain> {
        let service = &upstream.destination_name;
        let settings = &upstream.config;
        if mistakes::is_reserved(service) {
            self.view.warn(format!(
                "Envoy reserves the name {service:?}: rename that service"
            ));
            return None;
        }

        let mut protocol = settings.protocol.to_lowercase();
        // Drop a protocol override that equals the protocol in the config entries. An override is part of the cluster names, so
        // the clusters would otherwise be renamed briefly when the entries change.
        if !protocol.is_empty() && protocol == configured_protocol(service, self.view) {
            protocol.clear();
        }

        // Only a sidecar's own mesh gateway mode is a default for its upstreams. For gateways, as in Consul, the mode of each
        // target applies.
        let own = if self.service.kind == "connect-proxy" {
            non_empty(&self.proxy.mesh_gateway.mode)
        } else {
            None
        };
        let mode = non_empty(&upstream.mesh_gateway.mode).or(own);
        let datacenter = upstream.datacenter.as_deref().unwrap_or(self.datacenter());
        self.view.chain(ChainRequest {
            service: service.clone(),
            datacenter: datacenter.to_owned(),
            protocol,
            mesh_gateway: mode.unwrap_or_default().to_owned(),
            connect_timeout: settings.connect_timeout_ms.unwrap_or_default(),
        })
    }

    /// Adds a cluster for each resolver of a chain.
    pub(crate) fn add_clusters(&mut self, chain: &Chain, settings: &UpstreamSettings) {
        mistakes::of_chain(chain).for_each(|warning| self.view.warn(warning));
        for resolver in chain.resolvers() {
            let name = chain.cluster_of(resolver);
            let timeout = resolver.resolver.connect_timeout.get();
            let targets = chain.targets_of(resolver);
            let names: Vec<String> = match targets.len() {
                1 => vec![name.clone()],
                count => (0..count)
                    .map(|at| format!("failover-target~{at}~{name}"))
                    .collect(),
            };

            for (target, name) in targets.into_iter().zip(&names) {
                let mut cluster = cluster::new(name, timeout, Protocol::parse(&chain.protocol));
                cluster::set_balancer(&mut cluster, &resolver.load_balancer);
                limits::apply(
                    &mut cluster,
                    &settings.limits,
                    &settings.passive_health_check,
                );
                if let Some(peer) = non_empty(&target.peer) {
                    self.view.warn(format!(
                        "cluster peering is not supported, so the target in the peer {peer:?} has no endpoints"
                    ));
                    self.add(Kind::Cluster, cluster);
                    continue;
                }
                if self.view.is_complete() {
                    cluster["transport_socket"] = self.target_tls(target);
                }
                let endpoints = self.endpoints_of(target);
                match self.custom_cluster(chain, settings) {
                    Some(custom) => self.add_custom_cluster(custom, &cluster, settings, endpoints),
                    None => self.add_cluster(cluster, endpoints),
                }
            }

            if names.len() > 1 {
                let mut cluster = cluster::new(&name, timeout, Protocol::Tcp);
                let message = "clusters.aggregate.v3.ClusterConfig";
                let fields = json!({"clusters": names});
                cluster["cluster_type"] = extension("envoy.clusters.aggregate", message, fields);
                cluster["lb_policy"] = "CLUSTER_PROVIDED".into();
                self.add(Kind::Cluster, cluster);
            }
        }
    }

    /// The network filter that routes connections by a discovery chain. For HTTP, it also adds a route configuration with this
    /// name.
    pub(crate) fn chain_filter(&mut self, name: &str, chain: &Chain) -> Value {
        let protocol = Protocol::parse(&chain.protocol);
        if protocol.is_http() {
            let host = route::virtual_host(name, &["*"], route::of_chain(chain));
            self.add(Kind::Route, self.route_config(name, vec![host]));
            return self.http_proxy(&chain.stat_prefix(), name, protocol);
        }
        let policies = &chain.start().load_balancer.hash_policies;
        let by_source = policies.iter().any(|policy| policy.source_ip);
        let hash = json!({"hash_policy": by_source.then(|| json!([{"source_ip": {}}]))});
        self.tcp_proxy(&chain.stat_prefix(), &chain.cluster_of(chain.start()), hash)
    }

    /// The transport socket for a target of a chain.
    pub(crate) fn target_tls(&self, target: &Target) -> Value {
        self.outgoing_tls(&target.sni, &target.service, &target.datacenter)
    }

    /// Adds the cluster from `envoy_cluster_json`. It gets the name and the mutual TLS settings of the generated cluster that it
    /// replaces.
    pub(crate) fn add_custom_cluster(
        &mut self,
        mut custom: Value,
        own: &Value,
        settings: &UpstreamSettings,
        endpoints: Assignment,
    ) {
        // Keep the user's name if there is a custom listener, which refers to the cluster by that name.
        if settings.envoy_listener_json.is_none() {
            custom["name"] = own["name"].clone();
        }
        custom["transport_socket"] = own["transport_socket"].clone();
        match custom.text("type") {
            "EDS" => self.add_cluster(custom, endpoints),
            _ => self.add(Kind::Cluster, custom),
        }
    }

    /// Parses an escape-hatch override of an upstream, such as `envoy_cluster_json`. As in Consul, it is ignored if the service
    /// has a router, splitter or resolver.
    pub(crate) fn escape_hatch(
        &self,
        chain: &Chain,
        key: &str,
        text: &str,
        kind: Kind,
    ) -> Option<Value> {
        if !chain.default {
            let service = &chain.service_name;
            self.view.warn(format!(
                "{key} of the upstream {service:?} is ignored, because that service has a router, splitter or resolver"
            ));
            return None;
        }
        custom::resource(self.view, key, text, kind)
    }

    fn custom_cluster(&self, chain: &Chain, settings: &UpstreamSettings) -> Option<Value> {
        let text = settings.envoy_cluster_json.as_ref()?;
        self.escape_hatch(chain, "envoy_cluster_json", text, Kind::Cluster)
    }

    /// The instances of a target, or the mesh gateways that lead to them.
    fn endpoints_of(&self, target: &Target) -> Assignment {
        let datacenter = target.datacenter.as_str();
        let gateways = match target.mesh_gateway.mode.as_str() {
            _ if datacenter == self.datacenter() => None,
            "local" => Some(self.mesh_gateways(self.datacenter())),
            "remote" => Some(self.mesh_gateways(datacenter)),
            _ => None,
        };
        let all = Selection {
            is_behind_gateways: gateways.is_some(),
            ..Selection::new(Source::Mesh, &target.service, datacenter)
        };
        let direct = cluster::of_subset(all, &target.subset, self.network(datacenter));
        let Some(gateways) = gateways else {
            return direct;
        };
        Assignment {
            behind: direct.needs().next().cloned().map(Box::new),
            worst: direct.worst,
            ..gateways
        }
    }
}
