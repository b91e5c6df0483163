//! `?near=NODE`: sorts results by round-trip time from a node, nearest first.

use std::sync::Arc;

use super::Context;
use super::blocking::read_now;
use super::error::Error;
use super::request::Params;
use agent_state::{NodeCoordinate, queries};

/// The value of `?near=` that means the agent which receives the request.
const AGENT: &str = "_agent";

/// Sorts results by the distance of their nodes; does nothing without `?near=`.
#[derive(Default)]
pub(super) struct NearSort {
    from: String,
    coordinates: Vec<Arc<NodeCoordinate>>,
}

impl NearSort {
    /// Builds the order from the request's `?near=`. Results stay unsorted if that node has no network coordinates.
    pub(super) async fn from_params(context: &Context, params: &Params) -> Result<Self, Error> {
        let node: &str = match params.get("near").unwrap_or_default() {
            // Coordinates of different datacenters cannot be compared.
            _ if context.is_remote_datacenter() => return Ok(Self::default()),
            "" => return Ok(Self::default()),
            AGENT => &context.settings().node_name,
            node => node,
        };
        Ok(Self {
            from: node.to_owned(),
            coordinates: read_now(context, params, queries::coordinates()).await?,
        })
    }

    /// Sorts results, where `node` returns the name of an entry's node.
    pub(super) fn sort<T>(&self, entries: &mut [T], node: impl Fn(&T) -> &str) {
        if let Some(order) =
            NodeCoordinate::order(&self.coordinates, &self.from, entries.iter().map(&node))
        {
            order.sort(entries, node);
        }
    }
}
