//! Joins again when all servers are gone. They may have been replaced.

use std::sync::Arc;

use uuid::Uuid;

use super::Node;
use super::join::Pool;
use crate::discovery;
use crate::leader::peers::server_addr;
use agent_gossip::{Member, Status};

impl Node {
    /// Contacts the `retry_join` addresses while no server is left. Gossip contacts failed members only at their old
    /// addresses, and refuses another node there.
    pub(super) async fn join_again_when_alone(&self) {
        let config = &self.inner.config;
        if config.retry_join.is_empty() {
            return;
        }
        let is_alone = || has_lost_all_servers(&self.members(), self.inner.node_id, config.server);
        let mut members = self.inner.gossip.watch();
        loop {
            members.mark_unchanged();
            if !is_alone() {
                if members.changed().await.is_err() {
                    return;
                }
                continue;
            }
            // A server that only restarts returns by itself.
            tokio::time::sleep(config.retry_interval).await;
            if !is_alone() {
                continue;
            }
            tracing::warn!(target: "agent", "(LAN) no server is left, joining again: lan_addresses={:?}", discovery::redacted(&config.retry_join));
            self.join_all(Pool::Lan, &config.retry_join).await;
        }
    }
}

/// Whether no server is alive except this node. A server that never had others has lost none.
fn has_lost_all_servers(members: &[Arc<Member>], own: Uuid, is_server: bool) -> bool {
    let others = || {
        members
            .iter()
            .filter(|m| m.id != own && server_addr(m).is_some())
    };
    let have = |status: Status| others().any(|member| member.status == status);
    !have(Status::Alive) && (!is_server || have(Status::Failed))
}
