//! Transfers leadership to a voter that has just responded and is caught up.

use std::time::Duration;

use openraft::Instant as _;
use openraft::type_config::alias::InstantOf;
use tokio::time::timeout;

use super::Consensus;
use crate::error::{Error, stopped};
use crate::status::Status;
use crate::{RaftId, TypeConfig};

impl Consensus {
    /// Transfers leadership to the first of `candidates` that can take over. Returns that server when this one is no longer the
    /// leader.
    ///
    /// # Errors
    /// No candidate responds and has the committed entries, or the chosen one has not taken over within `limit`.
    pub async fn transfer_leader(
        &self,
        candidates: &[RaftId],
        limit: Duration,
    ) -> Result<RaftId, Error> {
        let to = self.find_successor(candidates).await?;
        let name = self.status().name_of(to);
        tracing::info!(target: "consul", "transferring leadership: to={name}");
        // Waive the lease here, because that starts the transfer's timeout even if openraft never sends the transfer request.
        self.lease.waive(self.term());
        let started = self.raft.trigger().transfer_leader(to).await;
        started.map_err(|fatal| stopped(&fatal))?;
        let done = self.wait_until(|status| (!status.is_leader()).then_some(to));
        timeout(limit, done).await.map_err(|_| {
            Error::Refused(format!("server {name} did not take over within {limit:?}"))
        })
    }

    /// Waits for a candidate that responds to a new heartbeat. An older response is not enough, because the candidate may have
    /// failed since, and the leader accepts no writes while a transfer is in progress.
    async fn find_successor(&self, candidates: &[RaftId]) -> Result<RaftId, Error> {
        let asked = InstantOf::<TypeConfig>::now();
        let before = self.status();
        let can_lead = |id: &RaftId, status: &Status| {
            self.contacts.has_confirmed_since(*id, before.term, asked)
                && status.has_entries_and_space(*id, before.commit_index)
        };

        let found = async {
            let sent = self.raft.trigger().heartbeat().await;
            sent.map_err(|fatal| stopped(&fatal))?;
            let choose = |status: &Status| {
                if !status.is_leader() || status.term != before.term {
                    return Some(Err(Error::NotLeader));
                }
                let mut candidates = candidates.iter().copied();
                candidates.find(|id| can_lead(id, status)).map(Ok)
            };
            self.wait_until(choose).await
        };

        timeout(self.network.timeout, found)
            .await
            .unwrap_or_else(|_| {
                let status = self.status();
                let why = candidates.iter().map(|id| {
                    let why = if status.lacking_space.contains(id) {
                        "has a full disk"
                    } else if self.contacts.has_confirmed_since(*id, before.term, asked) {
                        "has not caught up with the log"
                    } else {
                        "does not respond"
                    };
                    format!("{} {why}", status.name_of(*id))
                });
                let why = why.collect::<Vec<_>>().join(", ");
                let own = status.name_of(status.id);
                Err(Error::Refused(format!("{why}, so {own} stays the leader")))
            })
    }
}
