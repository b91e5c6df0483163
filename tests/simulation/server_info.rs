//! The Raft-related fields of a server's `info`, parsed.

use agent_node::Node;

/// The state of a server as its `info` reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    pub(crate) cluster: String,
    pub(crate) leads: bool,
    pub(crate) term: u64,
    pub(crate) leader: String,
    /// Number of voters in the server's Raft configuration, including the server itself.
    pub(crate) voters: usize,
    /// The Raft configuration as text, with the address of each server.
    pub(crate) configuration: String,
    /// Log index of the Raft configuration.
    pub(crate) configuration_index: u64,
    pub(crate) committed: u64,
    pub(crate) last_index: u64,
}

impl ServerInfo {
    /// Reads the state of a server. `None` for a client.
    pub(crate) fn of(node: &Node) -> Option<Self> {
        let info = node.info();
        let raft = info.get("raft")?;
        let consul = info.get("consul")?;
        let number = |key: &str| raft[key].parse().expect("a number");
        Some(Self {
            cluster: consul["cluster_id"].clone(),
            leads: raft["state"] == "Leader",
            term: number("term"),
            leader: consul["leader_addr"].clone(),
            voters: raft["latest_configuration"]
                .matches("Suffrage:Voter")
                .count(),
            configuration: raft["latest_configuration"].clone(),
            configuration_index: number("latest_configuration_index"),
            committed: number("commit_index"),
            last_index: number("last_log_index"),
        })
    }
}
