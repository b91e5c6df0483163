//! Network coordinate of this node, sent to the leader when it changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::{AgentTokens, Membership, Router, Scope};
use agent_env::with_jitter;
use agent_rpc::call;
use agent_types::coordinate::Coordinate;

/// Minimum interval between updates. Same as in Consul.
const INTERVAL_MIN: Duration = Duration::from_secs(15);
/// Target rate of updates from all nodes together; the interval grows with the cluster to stay below it. Same as in Consul.
const UPDATES_PER_SECOND: u32 = 64;
/// Smallest change that is sent, in seconds of round-trip time. Smaller changes are noise, and would cause log writes in an idle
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

impl Membership {
    /// Sends this node's coordinate whenever an update is due.
    pub(crate) async fn send_coordinate(
        self: Arc<Self>,
        router: Arc<Router>,
        tokens: Arc<AgentTokens>,
    ) {
        let mut last = LastSent::default();
        // The first update waits for the node's registration in the catalog, with jitter for nodes that start together.
        let random = &*self.env.random;
        tokio::time::sleep(with_jitter(Duration::from_secs(1), random)).await;
        let spread = interval(self.alive_count()) - INTERVAL_MIN;
        let mut pause = random.time_below(spread);
        loop {
            tokio::time::sleep(with_jitter(pause, random)).await;
            let coordinate = self.coordinate();
            let now = Instant::now();
            pause = interval(self.alive_count());
            if !last.is_due(&coordinate, now) {
                continue;
            }
            let scope = Scope::of(tokens.agent());
            let node = self.config.node_name.clone();
            let request = call::UpdateCoordinate { node, coordinate };
            match router.route(&scope).call(request).await {
                Ok(()) => last = LastSent(Some((coordinate, now))),
                Err(error) => {
                    tracing::debug!(target: "agent", "Coordinate update error: {error}");
                }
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
