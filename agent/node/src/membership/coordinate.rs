//! Network coordinate of this node, sent to the leader when it changes.

use std::time::Duration;

use tokio::time::Instant;

use crate::{Error, Node};
use agent_env::with_jitter;
use agent_rpc::{Answer, Request};
use agent_types::coordinate::Coordinate;

/// Shortest time between two updates. Consul's value.
const INTERVAL_MIN: Duration = Duration::from_secs(15);
/// Updates per second of all nodes together; the interval grows with the cluster to stay below it. Consul's value.
const UPDATES_PER_SECOND: u32 = 64;
/// Smallest change that is sent, in seconds of round-trip time. Smaller ones are noise, and would write to the log of an idle
/// cluster.
const DISTANCE_MIN: f64 = 100e-6;
/// Time after which an unchanged coordinate is sent again, in case the node was removed from the catalog and registered
/// again.
const INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The coordinate that was sent last, and when.
#[derive(Default)]
struct LastSent(Option<(Coordinate, Instant)>);

impl LastSent {
    /// Whether a new update must be sent.
    fn is_due(&self, coordinate: &Coordinate, now: Instant) -> bool {
        self.0.as_ref().is_none_or(|(last, at)| {
            coordinate.moved_since(last) > DISTANCE_MIN || now.duration_since(*at) >= INTERVAL_MAX
        })
    }
}

/// Interval of updates in a cluster of this many nodes.
fn interval(nodes: usize) -> Duration {
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    (Duration::from_secs(1) * (nodes / UPDATES_PER_SECOND)).max(INTERVAL_MIN)
}

impl Node {
    /// This node's coordinate, computed from the round-trip times of gossip probes.
    pub fn coordinate(&self) -> Coordinate {
        self.inner.gossip.coordinate()
    }

    /// Sends a node's coordinate to the leader, which writes it with the next batch if the catalog has that node.
    ///
    /// # Errors
    /// When there is no leader.
    pub async fn update_coordinate(&self, node: &str, coordinate: Coordinate) -> Result<(), Error> {
        let request = Request::UpdateCoordinate(node.to_owned(), Box::new(coordinate));
        match self.call_leader(request).await? {
            Answer::Done => Ok(()),
            _ => Err(Error::Unknown),
        }
    }
}

/// Sends this node's coordinate whenever an update is due.
pub(crate) async fn send_coordinate(node: Node) {
    let mut last = LastSent::default();
    // The first update waits for the node's registration in the catalog, with jitter for nodes that start together.
    let random = &*node.inner.env.random;
    tokio::time::sleep(with_jitter(Duration::from_secs(1), random)).await;
    let spread = interval(node.alive_count()) - INTERVAL_MIN;
    let mut pause = random.time_below(spread);
    loop {
        tokio::time::sleep(with_jitter(pause, random)).await;
        let (coordinate, now) = (node.coordinate(), Instant::now());
        pause = interval(node.alive_count());
        if !last.is_due(&coordinate, now) {
            continue;
        }
        let node = node.with_agent_token();
        match node
            .update_coordinate(&node.inner.config.node_name, coordinate)
            .await
        {
            Ok(()) => last = LastSent(Some((coordinate, now))),
            Err(error) => {
                tracing::debug!(target: "agent", "Coordinate update error: {error}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_update_interval_grows_with_the_cluster() {
        let seconds = [1, 960, 1024, 6400].map(|nodes| interval(nodes).as_secs());
        assert_eq!(seconds, [15, 15, 16, 100]);
    }

    #[test]
    fn an_unchanged_coordinate_is_sent_only_after_the_maximum_interval() {
        let now = Instant::now();
        let coordinate = Coordinate::default();
        assert!(LastSent::default().is_due(&coordinate, now));
        let last = LastSent(Some((coordinate, now)));
        let near = Coordinate {
            height: coordinate.height + DISTANCE_MIN / 2.0,
            ..coordinate
        };
        let far = Coordinate {
            height: coordinate.height + DISTANCE_MIN * 2.0,
            ..coordinate
        };
        assert!(!last.is_due(&near, now));
        assert!(last.is_due(&far, now));
        assert!(last.is_due(&near, now + INTERVAL_MAX));
    }
}
