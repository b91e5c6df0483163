//! `Near`: the order of a query's instances by round-trip time. Pure.

use std::collections::HashMap;
use std::sync::Arc;

use agent_state::queries::AddressOwners;
use agent_state::{NodeCoordinate, SearchOrigin, ServiceHealth};

/// Resolves the `Near` value of a query, given this agent's node name and the client's address.
pub fn origin(near: &str, agent: &str, client: Option<&str>) -> Option<SearchOrigin> {
    Some(match near {
        "" => return None,
        "_agent" => SearchOrigin::Node(agent.to_owned()),
        "_ip" => SearchOrigin::Address(client?.to_owned()),
        node => SearchOrigin::Node(node.to_owned()),
    })
}

/// The name of the first node with an address.
pub(crate) fn owner(owners: &AddressOwners) -> Option<String> {
    Some(owners.nodes.first()?.node.clone())
}

/// Returns the nodes of the instances, nearest to `from` first. Omits nodes whose distance is unknown. `from` itself comes first,
/// even without a coordinate.
pub(crate) fn ranking(
    from: &str,
    coordinates: &[Arc<NodeCoordinate>],
    instances: &[ServiceHealth],
) -> Vec<Arc<str>> {
    let nodes = instances
        .iter()
        .map(|entry| Arc::<str>::from(entry.node.node.as_str()));
    let (mut ranking, mut others): (Vec<_>, Vec<Arc<str>>) =
        nodes.partition(|node| node.eq_ignore_ascii_case(from));
    if let Some(order) = NodeCoordinate::order(coordinates, from, others.iter().map(|node| &**node))
    {
        others.retain(|node| order.knows(node));
        order.sort(&mut others, |node| node.as_ref());
        ranking.append(&mut others);
    }
    ranking
}

/// Sorts the instances by the position of their node in `ranking`, with unranked nodes last. The sort is stable.
pub(super) fn sort(instances: &mut [ServiceHealth], ranking: &[Arc<str>]) {
    let ranks: HashMap<&str, usize> = ranking.iter().map(|node| &**node).zip(0..).collect();
    instances.sort_by_cached_key(|entry| {
        ranks
            .get(entry.node.node.as_str())
            .copied()
            .unwrap_or(usize::MAX)
    });
}
