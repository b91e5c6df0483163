//! `?near=NODE`: sorts results by round-trip time from a node, nearest first.

use super::Context;
use super::blocking::read_now;
use super::error::Error;
use super::request::Params;
use agent_state::queries;
use agent_types::coordinate::RttOrder;

/// The value of `?near=` that means the agent which receives the request.
const AGENT: &str = "_agent";

/// Sorts results by the distance of their nodes; does nothing without `?near=`.
pub(super) struct NearSort(Option<RttOrder>);

impl NearSort {
    /// Builds the order from the request's `?near=`. Results stay unsorted if that node has no network coordinates.
    pub(super) async fn from_params(context: &Context, params: &Params) -> Result<Self, Error> {
        let node: &str = match params.get("near").unwrap_or_default() {
            // Coordinates of different datacenters cannot be compared.
            _ if context.is_remote_datacenter() => return Ok(Self(None)),
            "" => return Ok(Self(None)),
            AGENT => &context.settings().node_name,
            node => node,
        };
        let rows = read_now(context, params, queries::coordinates()).await?;
        let places = rows.iter().map(|row| (row.node.as_str(), &row.place));
        Ok(Self(RttOrder::new(node, places)))
    }

    /// Sorts results, where `node` returns the name of an entry's node.
    pub(super) fn sort<T>(&self, entries: &mut [T], node: impl Fn(&T) -> &str) {
        if let Some(nearness) = &self.0 {
            nearness.sort(entries, node);
        }
    }
}
