//! `hashicorp.consul.serverdiscovery.ServerDiscoveryService`: lists the servers that a dataplane can connect to.

use prost::Message;
use tonic::Status;

use crate::call::Messages;
use agent_node::Node;
use agent_state::{ServiceHealth, queries};

#[derive(Message)]
pub(crate) struct WatchServersRequest {
    #[prost(bool, tag = "1")]
    wan: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchServersResponse {
    #[prost(message, repeated, tag = "1")]
    servers: Vec<Server>,
}

#[derive(Clone, PartialEq, Message)]
struct Server {
    #[prost(string, tag = "1")]
    id: String,
    /// The server's address, without a port.
    #[prost(string, tag = "2")]
    address: String,
    #[prost(string, tag = "3")]
    version: String,
}

/// `WatchServers`: the live servers of this datacenter, now and after each change.
pub(crate) async fn watch(
    node: &Node,
    agent: &Node,
    WatchServersRequest { wan }: WatchServersRequest,
) -> Result<Messages<WatchServersResponse>, Status> {
    let query = queries::service_health("consul".to_owned(), Vec::new(), false);
    let view = move |instances: Vec<ServiceHealth>| {
        let live = instances.iter().filter(|instance| is_live_server(instance));
        let servers = live.map(|instance| server(instance, wan)).collect();
        Ok(WatchServersResponse { servers })
    };
    super::watch(node, agent, query, view).await
}

/// Whether an instance is a server whose `serfHealth` check passes. The node's other checks do not reflect the server's health.
fn is_live_server(instance: &ServiceHealth) -> bool {
    let mut checks = instance.checks.iter();
    instance.service.id == "consul"
        && checks.any(|check| {
            check.check_id == "serfHealth" && check.status == agent_state::CheckStatus::Passing
        })
}

fn server(instance: &ServiceHealth, wan: bool) -> Server {
    let node = &instance.node;
    let wan_address = if wan {
        node.tagged_addresses.get("wan")
    } else {
        None
    };
    let version = instance.service.meta.get("version");
    Server {
        id: node.id.map(|id| id.to_string()).unwrap_or_default(),
        address: wan_address.map_or_else(|| node.address.clone(), ToString::to_string),
        version: version.map(ToString::to_string).unwrap_or_default(),
    }
}
