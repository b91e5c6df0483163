//! Carries out the recovery steps that the user has confirmed in `spec.recovery`.

use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::{Error, Local, changed};
use operator_plan::observe::{Agent, RaftRole};
use operator_plan::plan::QuorumRecovery;

/// RPC port of every server.
const SERVER_PORT: u16 = 8300;

impl Local {
    /// Stops a server and moves its `raft/` directory aside.
    pub(super) async fn move_aside_on(&mut self, name: &str, token: &str) -> Result<(), Error> {
        self.stop_and_wait(name).await?;
        let aside = self
            .cluster_dir
            .move_aside_on(name, token, Timestamp::now())?;
        if let Some(aside) = aside {
            tracing::info!(node = name, aside = %aside.display(), "moved the Raft directory aside");
        }
        // Forget the server's failed starts, because the data that caused them is gone.
        if let Some(agent) = self.agents.get_mut(name) {
            agent.failed_starts = 0;
            agent.failed_at = None;
        }
        Ok(())
    }

    /// Stops the survivor and writes a `raft/peers.json` that only lists this server. The agent
    /// applies the file once, at its next start.
    pub(super) async fn recover(&mut self, alone: &QuorumRecovery) -> Result<(), Error> {
        let observed = self.observe().await?;
        let same = |agent: &Agent| {
            agent.raft().is_some_and(|raft| {
                raft.raft_id == alone.raft_id
                    && raft.last_log_index == alone.last_log_index
                    && raft.role != RaftRole::Leader
            })
        };
        if !observed.servers.get(&alone.server).is_some_and(same) {
            return Err(changed(&alone.server));
        }
        self.stop_and_wait(&alone.server).await?;
        let address = format!("{}:{SERVER_PORT}", alone.address);
        let peers = json!([{"id": alone.node_id, "address": address, "non_voter": false}]);
        self.cluster_dir
            .write_peers(&alone.server, peers.to_string().as_bytes())?;
        Ok(())
    }
}
