//! Checks at the start that a recovery is still needed: the lost servers may have returned while this one was stopped.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use agent_env::Env;
use agent_raft::identity::stored_cluster;
use agent_raft::recovery::{self, given_up_servers, withdraw_peers};
use agent_raft::transport::{Pool, Purpose, VersionRange, Versions};
use agent_rpc::call;

/// Timeout of the status requests, which bounds how long unresponsive servers delay a recovery.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Cancels a pending `agent operator raft recover` by renaming its `peers.json`, if a server that the recovery would exclude
/// responds with Raft data.
pub(super) async fn withdraw_if_servers_are_back(
    env: &Env,
    directory: &Path,
    own_versions: VersionRange,
) -> Result<(), recovery::Error> {
    let given_up = given_up_servers(env, directory);
    if given_up.is_empty() {
        return Ok(());
    }

    // Gossip is not running yet, so this connection pool reads the expected cluster ID from the disk.
    let versions = Arc::new(Versions::new(own_versions));
    let cluster = stored_cluster(env, directory);
    versions.set_cluster_lookup(move |_| cluster);
    let pool = Pool::new(env.net.clone(), env.random.clone(), versions, Purpose::Call);
    let asked = given_up.iter().map(|lost| {
        let request = call::Status { catalog: false };
        call::send(request, &pool, lost.address, ASK_TIMEOUT)
    });

    for (lost, response) in given_up.iter().zip(join_all(asked).await) {
        let Ok(Ok(status)) = response else {
            continue;
        };
        // Check the node ID, because another surviving server may have taken over the address. No ID check is needed if the
        // responding server has a leader, because a survivor cannot have one yet.
        if status.has_leader || (status.id == lost.id && status.last_index > 0) {
            withdraw_peers(env, directory)?;
            tracing::warn!(
                target: "consul",
                "the server at {} is back with its data: raft/peers.json was renamed, and has no effect; if there is still no leader, run `agent status`",
                lost.address
            );
            break;
        }
    }
    Ok(())
}
