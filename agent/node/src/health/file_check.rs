//! Asks all servers to verify their files, for `agent operator raft verify`.

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::state_check::ANSWER_TIME;
use crate::{Error, Server};
use agent_raft::{FileState, RaftId};
use agent_rpc::{FileReport, call};

impl Server {
    /// Asks every server of the Raft configuration to verify its files. Runs on the leader.
    pub(crate) async fn verify_all_files(&self, deadline: Instant) -> FileReport {
        let deadline = deadline - ANSWER_TIME;
        let ids = self.consensus.status().peers.into_keys();
        let verify = |id| async move { (id, self.verify_files_of(id, deadline).await) };
        join_all(ids.map(verify)).await.into_iter().collect()
    }

    async fn verify_files_of(&self, id: RaftId, deadline: Instant) -> FileState {
        let answer = if id == self.consensus.identity().raft_id() {
            let verified = timeout_at(deadline, self.consensus.verify_files()).await;
            verified.map_err(|_| Error::TIMEOUT)
        } else if self.is_reachable(id) {
            let time_left = deadline.saturating_duration_since(Instant::now());
            self.ask_peer(id, call::VerifyServerFiles { to: id }, time_left)
                .await
        } else {
            Err(Error::Unreachable)
        };

        let reason = match answer {
            Ok(state) => return state,
            Err(Error::Unreachable) => "the leader cannot reach the server",
            Err(_) => {
                "the server is still reading or repairing its files; its log will have the result"
            }
        };
        FileState::Unchecked(reason.to_owned())
    }
}
