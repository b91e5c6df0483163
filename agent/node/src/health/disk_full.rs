//! Disk-full handling: a server without room for more log entries transfers leadership and reports the condition.
//!
//! The Raft crate handles the rest: with a full disk, it refuses proposals and entries from the leader, and starts no elections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::Server;
use agent_env::{Shortage, ShortageError};
use agent_raft::{RaftId, Status};
use agent_rpc::{Request, Response};

/// Time between two attempts to transfer leadership.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// Timeout of a `HasRoom` request.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout of one leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Watches the free space for the log. Ends when the log is closed.
pub(crate) async fn watch_disk(server: Arc<Server>) {
    let mut room = server.consensus.disk_space();
    loop {
        let lacking = room.borrow_and_update().lacking().cloned();
        let changed = match lacking {
            None => room.changed().await,
            Some(ShortageError { shortage, detail }) => {
                tracing::error!(
                    target: "raft",
                    "{shortage}: this server rejects writes and cannot be the leader until this is resolved: {detail}; {}",
                    shortage.remedy()
                );
                let filled = room.wait_for(|room| room.lacking().is_none());
                tokio::select! {
                    found = filled => {
                        if found.is_ok() {
                            match shortage {
                                Shortage::DiskSpace => tracing::info!(target: "raft", "disk space is available again"),
                                _ => tracing::info!(target: "raft", "no longer {shortage}"),
                            }
                        }
                        found.map(drop)
                    }
                    never = transfer_leadership_away(&server) => match never {},
                }
            }
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Transfers leadership away whenever this server is the leader.
async fn transfer_leadership_away(server: &Server) -> std::convert::Infallible {
    loop {
        let led = |status: &Status| status.is_leader().then_some(());
        server.consensus.wait_until(led).await;
        let status = server.consensus.status();
        // If no voter is suitable, retry later.
        if let Some(id) = first_with_room(server, &status).await {
            let name = status.name_of(id);
            tracing::info!(target: "consul", "transferring leadership, the log cannot grow: to={name}");
            if let Err(error) = server
                .consensus
                .transfer_leader(&[id], TRANSFER_TIMEOUT)
                .await
            {
                tracing::warn!(target: "consul", "failed to transfer leadership: {error}");
            }
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}

/// Returns the first candidate for leadership that has free disk space. The space is checked before the transfer starts, because
/// during a transfer the leader rejects writes and gives up its lease.
async fn first_with_room(server: &Server, status: &Status) -> Option<RaftId> {
    for id in status.successors() {
        let Some(address) = server.consensus.address(id, status) else {
            continue;
        };
        let asked = Request::HasRoom.send(&server.rpc_pool, address, ASK_TIMEOUT);
        if let Ok(Response(Ok(_))) = asked.await {
            return Some(id);
        }
    }
    None
}

/// Fields for the `raft` block of `info`.
pub(crate) fn info(server: &Server) -> BTreeMap<String, String> {
    let room = server.consensus.disk_space();
    let room = room.borrow();
    let reason = room.lacking().map(ToString::to_string);
    let is_full = room
        .lacking()
        .is_some_and(|why| why.shortage == Shortage::DiskSpace);
    BTreeMap::from([
        ("disk_full".to_owned(), is_full.to_string()),
        ("disk_full_reason".to_owned(), reason.unwrap_or_default()),
    ])
}
