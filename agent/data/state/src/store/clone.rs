//! Converts the state of a cluster into the state of its clone. This is not a Raft command: it changes the data of a stopped
//! server.

use uuid::Uuid;

use super::{
    Answer, Command, Deregister, HistoryEntry, HistoryEvent, Query, SERF_HEALTH, Stamped, Store,
};

/// The initial identity of a cloned cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloneOrigin {
    /// Id of the new cluster.
    pub cluster: Uuid,
    /// Raft id of its only server.
    pub raft_id: u64,
    /// Node name of that server.
    pub node: String,
    /// The time in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

impl Store {
    /// Turns this state into that of a clone. Sets a new cluster ID, and removes the server history. Also removes the nodes of
    /// all agents, with their services and sessions; external nodes stay. `index` must be above the index of the last applied
    /// entry.
    pub fn turn_into_clone(&mut self, index: u64, origin: &CloneOrigin) {
        let deregister = |node| Command::Deregister(Deregister::Node { node });
        let mut commands: Vec<_> = self.agent_nodes().into_iter().map(deregister).collect();
        commands.push(Command::History(self.first_entry(origin).into()));
        self.tables.history = super::history::History::default();
        self.tables.cluster_id = None;
        self.tables.staging = None;
        self.tables.writes = super::writes::Writes::default();
        commands.push(Command::SetClusterId(origin.cluster));
        for command in commands {
            let unix_ms = origin.unix_ms;
            self.apply(index, &Stamped { unix_ms, command });
        }
    }

    /// Names of the nodes that were registered through gossip.
    fn agent_nodes(&self) -> Vec<String> {
        let meta = std::collections::BTreeMap::new();
        let Answer::Nodes(nodes) = self.query(&Query::Nodes { meta }) else {
            return Vec::new();
        };
        let is_agent = |node: &String| match self.query(&Query::NodeChecks { node: node.clone() }) {
            Answer::Checks(checks) => checks.iter().any(|check| check.check_id == SERF_HEALTH),
            _ => false,
        };
        let names = nodes.iter().map(|row| row.node.clone());
        names.filter(is_agent).collect()
    }

    fn first_entry(&self, origin: &CloneOrigin) -> HistoryEntry {
        let original = self.cluster_id().unwrap_or_default();
        HistoryEntry {
            unix_ms: origin.unix_ms,
            // Unlike `FormedAlone`, this event is not followed by a `BootstrapEnded` entry.
            event: HistoryEvent::FormedTogether,
            raft_id: origin.raft_id,
            node: origin.node.clone(),
            text: format!("{} formed the cluster as a clone", origin.node),
            evidence: format!(
                "data of cluster {original} up to index {}",
                self.last_index()
            ),
            index: 0,
        }
    }
}
