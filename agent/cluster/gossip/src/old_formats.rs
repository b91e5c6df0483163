//! Makes up for what the gossip snapshots of earlier releases lack.
//!
//! Releases up to 0.2.0 do not store the node's own address. Every other field that is missing in an old snapshot has a default.

use std::net::SocketAddr;

use futures::future::join_all;

use super::codec::FrameKind;
use super::holder::{Prober, nobody};
use super::identity::Identity;
use super::snapshot::Snapshot;

/// Maximum number of members that are asked for this node's former address.
const WITNESSES_MAX: usize = 3;

/// The address at which the node `own` last ran. If its snapshot has none, this is the address at which other members list it.
pub(crate) async fn former_address(
    snapshot: &Snapshot,
    prober: &Prober<'_>,
    own: &Identity,
) -> Option<SocketAddr> {
    if snapshot.address.is_some() {
        return snapshot.address;
    }

    let sender = &nobody(own);
    let witnesses = snapshot.members.iter().take(WITNESSES_MAX);
    let states = witnesses.map(|(id, member)| async move {
        let request = prober.request(sender, *id);
        prober
            .ask(member.addr, FrameKind::Sync, &request)
            .await?
            .ok()
    });
    let states = join_all(states).await.into_iter().flatten();
    let mut known = states
        .flat_map(|state| state.entries)
        .map(|entry| entry.member);
    Some(known.find(|member| member.id().id == own.id)?.id().addr)
}
