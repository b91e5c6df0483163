//! Reads the configuration and state of a running Envoy from its admin interface.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use jiff::Timestamp;
use serde_json::Value;

use agent_client::{Address, Client};
use agent_types::spiffe::{self, Id, ServiceId};

/// The configuration and the state of an Envoy.
#[derive(Default)]
pub struct Envoy {
    /// Whether Envoy has an xDS stream to its agent.
    pub(crate) is_connected: bool,
    /// Whether Envoy has ever rejected a listener. The config dump alone cannot tell, because it shows a rejected listener only
    /// until the next update.
    pub(crate) has_rejected_listener: bool,
    /// The listeners that came from the agent.
    pub listeners: Vec<Listener>,
    /// The clusters that each route configuration routes to.
    pub(crate) routes: BTreeMap<String, Vec<String>>,
    pub(crate) clusters: BTreeMap<String, Cluster>,
    /// The service identity in Envoy's certificate.
    pub identity: Option<ServiceId>,
    pub(crate) certificate_expires_at: Option<Timestamp>,
}

/// A listener.
#[derive(Default)]
pub struct Listener {
    /// The listener's name without the address suffix.
    pub id: String,
    /// `HOST:PORT`, or the path of a socket.
    pub address: String,
    /// Whether the local application connects to the listener.
    pub is_outbound: bool,
    /// Whether the listener accepts connections.
    pub(crate) is_active: bool,
    /// The reason why Envoy rejected the latest version of the listener.
    pub(crate) error: Option<String>,
    /// The filter chains.
    pub chains: Vec<Chain>,
}

/// A filter chain.
pub struct Chain {
    /// The addresses that the chain matches. A range has a prefix length, and a single address has none.
    pub ranges: Vec<String>,
    pub(crate) next: Next,
}

/// The destination of a filter chain.
pub(crate) enum Next {
    /// The name of a route configuration.
    Routes(String),
    Clusters(Vec<String>),
}

#[derive(Default)]
pub(crate) struct Cluster {
    /// The member clusters of a failover cluster, in failover order.
    pub(crate) members: Vec<String>,
    /// The service identity that the cluster's endpoints must present.
    pub(crate) destination: Option<ServiceId>,
    /// Whether the cluster connects to the address that was dialed, and so has no endpoints.
    pub(crate) is_passthrough: bool,
    pub(crate) endpoints: usize,
    pub(crate) healthy: usize,
    /// Number of endpoints that Envoy has temporarily ejected, because requests to them have failed.
    pub(crate) ejected: usize,
    pub(crate) failed_connections: u64,
}

/// Envoy's admin interface cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(
    "Error querying Envoy's admin interface at {endpoint}: {source}\nSet -envoy-admin-endpoint to the -admin-bind of 'agent connect envoy'."
)]
pub struct ReadError {
    endpoint: String,
    source: Box<agent_client::Error>,
}

impl Listener {
    /// Whether this is the outbound listener of a transparent proxy.
    pub fn is_transparent(&self) -> bool {
        self.id == "outbound_listener"
    }

    /// Whether both listeners may receive connections to the same address.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let (Ok(own), Ok(other)) = (
            self.address.parse::<SocketAddr>(),
            other.address.parse::<SocketAddr>(),
        ) else {
            return false;
        };
        own == other
            || own.port() == other.port()
                && (own.ip().is_unspecified() || other.ip().is_unspecified())
    }

    /// Parses an entry of `dynamic_listeners`. Returns `None` if the listener is only draining.
    fn parse(entry: &Value) -> Option<Self> {
        let versions = [
            &entry["active_state"]["listener"],
            &entry["warming_state"]["listener"],
            &entry["error_state"]["failed_configuration"],
        ];
        let listener = versions.into_iter().find(|version| version.is_object())?;
        let socket = &listener["address"]["socket_address"];
        let port = socket["port_value"]
            .as_u64()
            .and_then(|port| u16::try_from(port).ok());
        let (suffix, address) = match (socket["address"].as_str(), port) {
            (Some(host), Some(port)) => (
                format!(":{host}:{port}"),
                Address::host_and_port(host, port),
            ),
            _ => {
                let path = text(&listener["address"]["pipe"]["path"]);
                (format!(":{path}"), path)
            }
        };

        let name = text(&entry["name"]);
        Some(Self {
            id: name.strip_suffix(&suffix).unwrap_or(&name).to_owned(),
            address,
            is_outbound: listener["traffic_direction"] != "INBOUND",
            is_active: versions[0].is_object(),
            error: entry["error_state"]["details"].as_str().map(str::to_owned),
            chains: items(&listener["filter_chains"])
                .map(Chain::parse)
                .collect(),
        })
    }
}

impl Chain {
    fn parse(chain: &Value) -> Self {
        let ranges = items(&chain["filter_chain_match"]["prefix_ranges"]).map(|range| {
            let prefix = text(&range["address_prefix"]);
            let length = range["prefix_len"].as_u64();
            match (prefix.contains(':'), length.unwrap_or(0)) {
                (false, 32) | (true, 128) => prefix,
                (_, length) => format!("{prefix}/{length}"),
            }
        });
        let filter = items(&chain["filters"]).last().unwrap_or(&Value::Null);
        let filter = &filter["typed_config"];
        Self {
            ranges: ranges.collect(),
            next: match filter["rds"]["route_config_name"].as_str() {
                Some(name) => Next::Routes(name.to_owned()),
                None if filter["route_config"].is_object() => {
                    Next::Clusters(routed(&filter["route_config"]))
                }
                None => Next::Clusters(clusters_of(filter).collect()),
            },
        }
    }
}

impl Cluster {
    fn parse(cluster: &Value, hosts: &Value) -> Self {
        let tls = &cluster["transport_socket"]["typed_config"]["common_tls_context"];
        let validation = &tls["combined_validation_context"]["default_validation_context"];
        let health = || items(hosts).map(|host| &host["health_status"]);
        let is_ejected = |health: &&Value| health["failed_outlier_check"] == true;
        let is_listed = |health: &&Value| health["eds_health_status"] != "UNHEALTHY";
        let stats = items(hosts).flat_map(|host| items(&host["stats"]));
        let failures = stats.filter(|stat| stat["name"] == "cx_connect_fail");
        Self {
            members: items(&cluster["cluster_type"]["typed_config"]["clusters"])
                .map(text)
                .collect(),
            destination: service_of(
                &validation["match_typed_subject_alt_names"][0]["matcher"]["exact"],
            ),
            is_passthrough: cluster["type"] == "ORIGINAL_DST",
            endpoints: health().count(),
            healthy: health()
                .filter(|status| is_listed(status) && !is_ejected(status))
                .count(),
            ejected: health().filter(is_listed).filter(is_ejected).count(),
            failed_connections: failures
                .filter_map(|stat| stat["value"].as_str()?.parse::<u64>().ok())
                .sum(),
        }
    }
}

impl Envoy {
    /// Whether Envoy is a gateway: it has listeners, but lacks the inbound listener and the local application cluster of a
    /// sidecar.
    pub fn is_gateway(&self) -> bool {
        let is_public = |listener: &Listener| listener.id == "public_listener";
        !self.listeners.is_empty()
            && !self.listeners.iter().any(is_public)
            && !self.clusters.contains_key("local_app")
    }

    /// Reads the admin interface at `HOST:PORT`.
    pub async fn read(endpoint: &str) -> Result<Self, ReadError> {
        let failed = |source: agent_client::Error| ReadError {
            endpoint: endpoint.to_owned(),
            source: Box::new(source),
        };
        let client = Client::new(endpoint).map_err(failed)?;
        let get = async |path: &str| client.get_json::<Value>(path).await.map_err(failed);
        let stat = async |name: &str| {
            let found = get(&format!("/stats?format=json&filter={name}")).await?;
            Ok::<_, ReadError>(found["stats"][0]["value"].as_u64().unwrap_or(0))
        };
        let dump = get("/config_dump").await?;
        let hosts = get("/clusters?format=json").await?;
        Ok(Self {
            is_connected: stat("control_plane.connected_state").await? > 0,
            has_rejected_listener: stat("listener_manager.lds.update_rejected").await? > 0,
            ..Self::parse(&dump, &hosts, &get("/certs").await?)
        })
    }

    fn parse(dump: &Value, hosts: &Value, certificates: &Value) -> Self {
        let section =
            |name: &'static str| items(&dump["configs"]).flat_map(move |part| items(&part[name]));
        let hosts: BTreeMap<String, &Value> = items(&hosts["cluster_statuses"])
            .map(|status| (text(&status["name"]), &status["host_statuses"]))
            .collect();
        let routes = section("dynamic_route_configs").map(|entry| &entry["route_config"]);
        let clusters = section("dynamic_active_clusters").chain(section("static_clusters"));
        let clusters = clusters.map(|entry| {
            let name = text(&entry["cluster"]["name"]);
            let hosts = hosts.get(&name).copied().unwrap_or(&Value::Null);
            (name, Cluster::parse(&entry["cluster"], hosts))
        });

        let leaves =
            items(&certificates["certificates"]).map(|certificate| &certificate["cert_chain"][0]);
        let mut leaves = leaves.filter_map(|leaf| {
            let identity =
                items(&leaf["subject_alt_names"]).find_map(|name| service_of(&name["uri"]))?;
            Some((identity, leaf["expiration_time"].as_str()?.parse().ok()?))
        });
        let (identity, certificate_expires_at) = leaves.next().unzip();

        Self {
            listeners: section("dynamic_listeners")
                .filter_map(Listener::parse)
                .collect(),
            routes: routes
                .map(|config| (text(&config["name"]), routed(config)))
                .collect(),
            clusters: clusters.collect(),
            identity,
            certificate_expires_at,
            ..Self::default()
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn service_of(uri: &Value) -> Option<ServiceId> {
    match spiffe::parse(uri.as_str()?)? {
        Id::Service(id) => Some(id),
        Id::Agent(_) | Id::Other => None,
    }
}

/// The clusters of a route's action, or of a TCP proxy. Clusters with weight 0 get no traffic and are skipped.
fn clusters_of(action: &Value) -> impl Iterator<Item = String> {
    let weighted = items(&action["weighted_clusters"]["clusters"]);
    let weighted = weighted
        .filter(|cluster| cluster["weight"] != 0)
        .map(|cluster| &cluster["name"]);
    let names = weighted.chain([&action["cluster"]]);
    names.filter_map(Value::as_str).map(str::to_owned)
}

/// The clusters of all routes of a route configuration.
fn routed(config: &Value) -> Vec<String> {
    let routes = items(&config["virtual_hosts"]).flat_map(|host| items(&host["routes"]));
    routes
        .flat_map(|route| clusters_of(&route["route"]))
        .collect()
}
