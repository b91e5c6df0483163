//! Catalog nodes from Consul whose agents have not joined the new cluster yet. Does no I/O.
//!
//! These nodes keep their service instances and sessions until a deadline. The deadline is stored in the node metadata, which
//! each agent overwrites when it joins.

use std::sync::Arc;

use jiff::Timestamp;

use agent_state::queries::{self, TypedQuery};
use agent_state::{CheckStatus, Command, Node, Register, SERF_HEALTH, Store};

/// Node metadata key that marks a node as waiting for its agent. Its value is `true`.
const AWAITED: &str = "consul-awaited";
/// Metadata key of the deadline, in RFC 3339 format.
const DEADLINE: &str = "consul-awaited-until";

/// Time allowed for replacing Consul on all hosts. It must not be much longer, because the service instances of a missing host
/// are not health-checked meanwhile.
const WAIT_SECONDS: u64 = 15 * 60;

/// The commands that mark every node whose agent was alive in Consul as waiting for that agent.
pub(super) fn marks(store: &Store, unix_ms: u64) -> Vec<Command> {
    let deadline = time(unix_ms / 1000 + WAIT_SECONDS).to_string();
    let is_alive = |node: &&str| {
        let checks = store.read(&queries::node_checks((*node).to_owned()));
        checks
            .iter()
            .any(|check| check.check_id == SERF_HEALTH && check.status == CheckStatus::Passing)
    };
    let names = store.gossip_nodes_after("").filter(is_alive);
    let marks = names.filter_map(|name| row(store, name)).map(|node| {
        let mut node = Arc::unwrap_or_clone(node);
        node.meta.insert(AWAITED.to_owned(), true.to_string());
        node.meta.insert(DEADLINE.to_owned(), deadline.clone());
        Command::Register(Box::new(Register {
            node,
            skip_node_update: false,
            services: Vec::new(),
            checks: Vec::new(),
        }))
    });
    marks.collect()
}

/// The query for all marked nodes.
pub fn query() -> TypedQuery<Vec<Arc<Node>>> {
    queries::nodes([(AWAITED.to_owned(), true.to_string())].into())
}

/// When a marked node is removed, unless its agent has joined.
pub fn deadline(node: &Node) -> Option<Timestamp> {
    node.meta.get(DEADLINE)?.parse().ok()
}

/// Whether a node stays in the catalog although gossip does not know it.
pub fn is_awaited(store: &Store, name: &str, unix_ms: u64) -> bool {
    let deadline = row(store, name).and_then(|node| deadline(&node));
    deadline.is_some_and(|deadline| time(unix_ms / 1000) < deadline)
}

fn row(store: &Store, name: &str) -> Option<Arc<Node>> {
    store.read(&queries::node(name.to_owned()))
}

fn time(unix_seconds: u64) -> Timestamp {
    Timestamp::from_second(unix_seconds.cast_signed()).unwrap_or(Timestamp::MAX)
}
