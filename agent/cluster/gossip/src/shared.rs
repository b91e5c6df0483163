//! State that the driver publishes to readers, and counters of streams and sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use tokio::sync::{broadcast, watch};
use uuid::Uuid;

use super::admission::{Proofs, Refusals};
use super::affiliation::Summary;
use super::conflicts::Conflicts;
use super::consul_agents::ConsulAgents;
use super::encryption::{self, Sealer};
use super::keyring::KeyringOp;
use super::metadata::{MemberMetadata, SharedMetadata};
use super::{Event, KeyringError, Member, MemberList, Settings, UserEvent, codec};
use agent_types::ReportedErrors;
use agent_types::coordinate::Coordinate;

/// State published by the driver. Readers wait only for the lock of `metadata`.
pub(crate) struct Shared {
    pub(super) settings: Arc<Settings>,
    pub(super) members: ArcSwap<MemberList>,
    pub(super) local: Arc<ArcSwap<Member>>,
    pub(super) metadata: SharedMetadata,
    pub(super) changes: watch::Sender<u64>,
    pub(super) server_changes: watch::Sender<()>,
    pub(super) events: broadcast::Sender<Event>,
    pub(super) user_events: broadcast::Sender<Arc<UserEvent>>,
    pub(super) event_time: AtomicU64,
    pub(super) coordinate: ArcSwap<Coordinate>,
    pub(super) coordinate_resets: AtomicU64,
    /// Coordinates of other members, if they are tracked.
    pub(super) peer_coordinates: ArcSwap<BTreeMap<Uuid, Coordinate>>,
    pub(super) health_score: AtomicU64,
    pub(super) intent_queue: AtomicU64,
    pub(super) datagrams_dropped: AtomicU64,
    pub(super) streams_dropped: AtomicU64,
    /// Errors that were logged for an address already.
    pub(super) reported: ReportedErrors,
    pub(super) consul_agents: ConsulAgents,
    pub(super) conflicts: Conflicts,
    pub(super) proofs: Proofs,
    pub(super) refusals: Refusals,
    /// Describes this node's cluster; unset on clients.
    pub(super) summarize: OnceLock<Box<dyn Fn() -> Summary + Send + Sync>>,
    /// Encryption; `None` for an unencrypted pool.
    pub(super) sealer: Option<Arc<Sealer>>,
}

impl Shared {
    pub(super) fn new(local: Member, settings: Arc<Settings>, sealer: Option<Arc<Sealer>>) -> Self {
        let local = Arc::new(local);
        let events = settings.events;
        Self {
            settings,
            members: ArcSwap::from_pointee(MemberList::from_iter([Arc::clone(&local)])),
            metadata: SharedMetadata::new(MemberMetadata::new(local.id)),
            local: Arc::new(ArcSwap::new(local)),
            changes: watch::Sender::new(0),
            server_changes: watch::Sender::new(()),
            events: broadcast::Sender::new(events),
            user_events: broadcast::Sender::new(events),
            event_time: AtomicU64::new(0),
            coordinate: ArcSwap::default(),
            coordinate_resets: AtomicU64::new(0),
            peer_coordinates: ArcSwap::default(),
            health_score: AtomicU64::new(0),
            intent_queue: AtomicU64::new(0),
            datagrams_dropped: AtomicU64::new(0),
            streams_dropped: AtomicU64::new(0),
            reported: ReportedErrors::default(),
            consul_agents: ConsulAgents::default(),
            conflicts: Conflicts::default(),
            proofs: Proofs::default(),
            refusals: Refusals::default(),
            summarize: OnceLock::new(),
            sealer,
        }
    }

    /// Logs, once per address, that a node uses another protocol version and so can never become a member.
    pub(super) fn report_version(&self, from: SocketAddr, error: &codec::DecodeError) {
        if matches!(error, codec::DecodeError::Encrypted) {
            if self.reported.is_new(from.ip(), &error.to_string()) {
                tracing::error!(target: "serf", "dropped a message from {from}: {error}");
            }
            return;
        }
        if matches!(error, codec::DecodeError::Version(_))
            && self.reported.is_new(from.ip(), &error.to_string())
        {
            tracing::error!(
                target: "serf",
                "dropped a message from {from}: {error}: run the same version everywhere"
            );
        }
    }

    pub(super) async fn change_keys(&self, op: &KeyringOp) -> Result<Vec<String>, KeyringError> {
        let Some(sealer) = &self.sealer else {
            return Err(match op {
                KeyringOp::List => KeyringError::NothingToList,
                _ => KeyringError::NothingToModify,
            });
        };
        sealer.change_in_background(op).await?;
        Ok(sealer.keys())
    }

    /// Logs once per address that a message was not accepted.
    pub(super) fn report_rejected(&self, from: SocketAddr, error: encryption::OpenError) {
        if error == encryption::OpenError::Consul {
            self.consul_agents.note(from.ip());
        }
        if error != encryption::OpenError::Replayed
            && self.reported.is_new(from.ip(), &error.to_string())
        {
            tracing::error!(target: "serf", "dropped a message from {from}: {error}");
        }
    }

    /// Publishes the member list after these events, then sends the events.
    pub(super) fn publish(&self, members: &MemberList, own: Uuid, new_events: Vec<Event>) {
        let before = self.members.swap(Arc::new(members.clone()));
        let has_returned = members
            .get(own)
            .is_some_and(|local| self.local.swap(local.clone()).generation != local.generation);
        for event in new_events {
            event.log();
            // There may be no receivers.
            let _ = self.events.send(event);
        }
        self.changes.send_modify(|count| *count += 1);
        if has_returned || !Arc::ptr_eq(before.servers(), members.servers()) {
            self.server_changes.send_replace(());
        }
    }

    pub(super) fn publish_user_events(&self, events: Vec<Arc<UserEvent>>, clock: u64) {
        self.event_time.store(clock, Ordering::Relaxed);
        for event in events {
            // There may be no receivers.
            let _ = self.user_events.send(event);
        }
    }
}
