//! Provides this agent's cluster ID to gossip and the server protocol, so that they reject agents of other clusters (safety rule
//! 10).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::Server;
use agent_gossip::affiliation::{
    CLUSTER, LAST_RESTORE, MEMBER_OF, RESTORED_FROM, Summary, cluster_of,
};
use agent_gossip::{Gossip, Member, Status};
use agent_leader::peers::server_addr;
use agent_state::HistoryEvent;
use agent_types::repair::{REPAIR_TAG, Repair};

/// Registers a summary of this server's cluster, which gossip reports when it refuses to merge with another cluster.
pub(crate) fn offer_summary(server: &Server) {
    let pools = server.membership.wan.iter().map(|wan| &wan.gossip);
    for pool in pools.chain([&server.membership.lan]) {
        let consensus = server.consensus.clone();
        let shared = Arc::clone(&server.shared);
        let clock = Arc::clone(&server.env.clock);
        pool.set_summary(move || {
            let status = consensus.status();
            let store = shared.load();
            let formed = store.history().iter().find(|entry| {
                matches!(
                    entry.event,
                    HistoryEvent::FormedAlone | HistoryEvent::FormedTogether
                )
            });
            let age_ms = formed.map_or(0, |entry| clock.unix_ms().saturating_sub(entry.unix_ms));
            Summary {
                voters: status.voters.len() as u32,
                last_index: status.last_index,
                age: Duration::from_secs(age_ms.div_ceil(1000)),
            }
        });
    }
}

/// Keeps this server's gossip tags up to date with its cluster ID, the cluster's snapshot restores, and the server's last repair.
/// Publishes nothing until the server belongs to a cluster.
pub(crate) async fn publish_cluster(server: Arc<Server>) {
    let consensus = &server.consensus;
    let shared = &server.shared;
    let mut cluster = consensus.identity().watch_cluster();
    let mut history = consensus.watch_history();
    let mut restores = shared.watch_restores();
    let mut repairs = consensus.watch_repairs();
    loop {
        let repair = repairs.borrow_and_update().as_ref().map(Repair::tag);
        let own = *cluster.borrow_and_update();
        let last_restore = *restores.borrow_and_update();
        if let Some(own) = own {
            let source = consensus.restored_from();
            let announce_restore = move |tags: &mut agent_gossip::Tags| {
                if let Some(source) = source {
                    tags.insert(RESTORED_FROM, source.to_string());
                }
            };
            // Update the WAN tags first, because servers that see the new LAN tags then join this server in the WAN pool.
            if let Some(wan) = &server.membership.wan {
                let change = move |tags: &mut agent_gossip::Tags| {
                    tags.insert(MEMBER_OF, own.to_string());
                    announce_restore(tags);
                };
                wan.gossip.update_tags(change).await;
            }

            let change = move |tags: &mut agent_gossip::Tags| {
                *tags = tags.iter().filter(|(name, _)| *name != MEMBER_OF).collect();
                tags.insert(CLUSTER, own.to_string());
                if last_restore > 0 {
                    tags.insert(LAST_RESTORE, last_restore.to_string());
                }
                if let Some(repair) = repair {
                    tags.insert(REPAIR_TAG, repair);
                }
                announce_restore(tags);
            };
            server.membership.lan.update_tags(change).await;
        }

        tokio::select! {
            biased;
            Ok(()) = cluster.changed() => {}
            Ok(()) = history.changed() => {}
            Ok(()) = restores.changed() => {}
            Ok(()) = repairs.changed() => {}
            else => return,
        }
    }
}

/// The cluster ID that the server at `address` is expected to have. This is the agent's own cluster ID, unless the WAN pool lists
/// a server of another datacenter at that address.
pub(super) fn expected_cluster(
    lan: &Gossip,
    wan: Option<&Gossip>,
    address: SocketAddr,
) -> Option<Uuid> {
    let remote = wan.and_then(|wan| remote_server_at(lan, wan, address));
    cluster_of(&remote.unwrap_or_else(|| lan.local()).tags)
}

/// The server at `address`, if it belongs to another datacenter.
pub(crate) fn remote_server_at(
    lan: &Gossip,
    wan: &Gossip,
    address: SocketAddr,
) -> Option<Arc<Member>> {
    let own = lan.local();
    let is_remote = |member: &Arc<Member>| member.tags.get("dc") != own.tags.get("dc");
    let remote = wan.members().into_iter().filter(is_remote);

    // Prefer a live member, because a failed one may have had the same address before.
    remote
        .chain(lan.servers().to_vec())
        .filter(|member| server_addr(member) == Some(address))
        .max_by_key(|member| member.status == Status::Alive)
        .filter(is_remote)
}
