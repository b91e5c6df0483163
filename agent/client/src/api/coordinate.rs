//! Network coordinates, from which round-trip times are estimated.

use serde::Deserialize;

use super::Request;
use agent_types::coordinate::Coordinate;

/// The coordinate of a node.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeCoordinate {
    /// Node name.
    pub node: String,
    /// The coordinate.
    pub coord: Coordinate,
}

/// The WAN coordinates of a datacenter's servers.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Datacenter {
    /// Name of the datacenter.
    pub datacenter: String,
    /// The coordinate of each server.
    pub coordinates: Vec<NodeCoordinate>,
}

/// Lists the LAN coordinates of the nodes.
pub fn nodes() -> Request<Vec<NodeCoordinate>> {
    Request::get("/v1/coordinate/nodes")
}

/// Lists the WAN coordinates of the servers.
pub fn datacenters() -> Request<Vec<Datacenter>> {
    Request::get("/v1/coordinate/datacenters")
}
