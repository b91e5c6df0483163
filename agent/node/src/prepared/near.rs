//! `Near`: the order of a query's instances by round-trip time. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_state::{Answer, SearchOrigin, ServiceHealth};
use agent_types::coordinate::RttOrder;

/// Resolves the `Near` value of a query, given this agent's node name and the client's address.
pub fn origin(near: &str, agent: &str, client: Option<&str>) -> Option<SearchOrigin> {
    Some(match near {
        "" => return None,
        "_agent" => SearchOrigin::Node(agent.to_owned()),
        "_ip" => SearchOrigin::Address(client?.to_owned()),
        node => SearchOrigin::Node(node.to_owned()),
    })
}

/// The name of the first node in an [`Answer::AddressOwners`].
pub fn owner(answer: &Answer) -> Option<String> {
    let Answer::AddressOwners { nodes, .. } = answer else {
        return None;
    };
    Some(nodes.first()?.node.clone())
}

/// Returns the nodes of the instances, nearest to `from` first. Omits nodes whose distance is unknown. `from` itself comes first,
/// even without a coordinate.
pub(crate) fn ranking(
    from: &str,
    coordinates: &Answer,
    instances: &[ServiceHealth],
) -> Vec<Arc<str>> {
    let nodes = instances
        .iter()
        .map(|entry| Arc::<str>::from(entry.node.node.as_str()));
    let (mut ranking, mut others): (Vec<_>, Vec<_>) =
        nodes.partition(|node| node.eq_ignore_ascii_case(from));
    if let Answer::Coordinates(rows) = coordinates
        && let Some(order) =
            RttOrder::new(from, rows.iter().map(|row| (row.node.as_str(), &row.place)))
    {
        others.retain(|node| order.knows(node));
        order.sort(&mut others, |node| node.as_ref());
        ranking.append(&mut others);
    }
    ranking
}

/// Sorts the instances by the position of their node in `ranking`, with unranked nodes last. The sort is stable.
pub(super) fn sort(instances: &mut [ServiceHealth], ranking: &[Arc<str>]) {
    let ranks: BTreeMap<&str, usize> = ranking.iter().map(|node| &**node).zip(0..).collect();
    instances.sort_by_key(|entry| {
        ranks
            .get(entry.node.node.as_str())
            .copied()
            .unwrap_or(usize::MAX)
    });
}
