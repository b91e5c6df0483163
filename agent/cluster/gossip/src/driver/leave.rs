//! Leaving the pool, forcing other members to leave, and the snapshot for the next start.

use std::cmp::Reverse;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::super::affiliation::cluster_of;
use super::super::codec::{FrameKind, Item};
use super::super::record::Intent;
use super::super::snapshot::Snapshot;
use super::super::swim::Due;
use super::super::{Status, sync};
use super::{Command, Driver, Phase, SNAPSHOT_DELAY, log_failure};

/// Number of members that are notified over TCP, with a confirmation.
const NOTIFIED_MEMBERS: usize = 3;
/// Maximum wait for confirmations of the announcement.
const ANNOUNCE_LIMIT: Duration = Duration::from_millis(300);
/// Maximum wait for confirmations of the leave.
const LEAVE_LIMIT: Duration = Duration::from_millis(800);
/// How long to wait for further confirmations after the first. The wait is short, because one member is enough to inform the
/// others.
const MORE_RECEIPTS: Duration = Duration::from_millis(150);

impl Driver {
    pub(super) fn announce_leaving(&mut self, reply: oneshot::Sender<()>) {
        if self.phase >= Phase::Leaving {
            let _ = reply.send(());
            return;
        }
        self.phase = Phase::Leaving;
        self.announce_intent(Intent::Leaving);
        self.gossip();
        self.reply_when_notified(reply);
    }

    pub(super) fn announce_tag(&mut self, name: &str, value: String, reply: oneshot::Sender<()>) {
        self.update_tags(|tags| tags.insert(name, value));
        self.reply_when_notified(reply);
    }

    fn reply_when_notified(&mut self, reply: oneshot::Sender<()>) {
        let notified = self.notify_members(ANNOUNCE_LIMIT);
        self.spawn(async move {
            notified.await;
            let _ = reply.send(());
        });
    }

    /// Announces that this node has left, and only then lets SWIM declare it dead. In the other order, some members
    /// would see it as failed for a moment.
    pub(super) fn leave(&mut self, reply: oneshot::Sender<()>) {
        if self.phase >= Phase::Departing {
            let _ = reply.send(());
            return;
        }
        self.phase = Phase::Departing;
        self.announce_intent(Intent::Left);
        self.gossip();
        let notified = self.notify_members(LEAVE_LIMIT);
        let requests = self.requests_in.clone();
        self.spawn(async move {
            notified.await;
            let _ = requests.send(Command::Depart { reply }).await;
        });
    }

    pub(super) fn depart(&mut self, reply: oneshot::Sender<()>) {
        log_failure("leave", self.swim.leave_cluster(&mut self.outbox));
        // Gossip again in case a datagram was lost. A member that misses both datagrams notices the leave when its probe fails.
        self.gossip();
        self.phase = Phase::Left;
        self.snapshots += 1;
        let number = self.snapshots;
        let snapshot = self.snapshot();
        let writer = self.writer.clone();
        self.spawn(async move {
            if let Err(e) = writer.write(number, &snapshot).await {
                tracing::error!(target: "serf", "cannot write the gossip snapshot: error={e}");
            }
            let _ = reply.send(());
        });
    }

    /// Sends this node's entry to a few members over TCP. The future ends when they have confirmed it, or after
    /// `limit`.
    fn notify_members(&mut self, limit: Duration) -> impl Future<Output = ()> + Send + 'static {
        let mut receipts: FuturesUnordered<_> = (self.shuffled_members().take(NOTIFIED_MEMBERS))
            .map(|member| {
                let env = self.env.clone();
                let shared = std::sync::Arc::clone(&self.shared);
                let request = self.request(FrameKind::Push, Some(member.id));
                let addr = member.addr;
                async move {
                    let kind = FrameKind::Push;
                    sync::exchange(&env, &shared, addr, kind, &request).await
                }
            })
            .collect();
        async move {
            let mut deadline = Instant::now() + limit;
            while let Ok(Some(receipt)) = timeout_at(deadline, receipts.next()).await {
                match receipt {
                    Ok(_) => deadline = deadline.min(Instant::now() + MORE_RECEIPTS),
                    Err(e) => {
                        tracing::debug!(target: "serf", "cannot notify a member: error={e}")
                    }
                }
            }
        }
    }

    /// Forces a failed member into the left state, or removes it. A member that is still listed as alive may have just died. In
    /// that case the intent takes effect once the member is declared failed, unless the member refutes the intent first.
    pub(super) fn force_leave(&mut self, name: &str, prune: bool) -> bool {
        let Some(member) = self.view.by_name(name) else {
            return false;
        };
        if member.id == self.settings.id || member.status == Status::Leaving {
            return true;
        }
        let intent = if prune {
            Intent::Forgotten
        } else {
            Intent::Forced
        };
        let id = member.id;
        let generation = member.generation;
        if self.metadata.lock().learn_intent(id, generation, intent) {
            self.broadcast(Item::Intent(id, generation, intent));
            self.gossip();
        }
        true
    }

    /// Schedules the next write of the snapshot.
    pub(super) fn schedule_snapshot(&mut self) {
        if !self.snapshot_due && self.phase != Phase::Left {
            self.snapshot_due = true;
            self.set_timer(SNAPSHOT_DELAY, Due::Snapshot);
        }
    }

    pub(super) fn write_snapshot(&mut self) {
        if !self.snapshot_due || self.phase == Phase::Left {
            return;
        }
        self.snapshot_due = false;
        self.snapshots += 1;
        let number = self.snapshots;
        let snapshot = self.snapshot();
        let writer = self.writer.clone();
        let requests = self.requests_in.clone();
        self.spawn(async move {
            let result = writer.write(number, &snapshot).await;
            let _ = requests.send(Command::SnapshotWritten(result)).await;
        });
    }

    /// The current snapshot.
    pub(super) fn snapshot(&mut self) -> Snapshot {
        self.update_known_members();
        let mut snapshot = Snapshot::new();
        snapshot.generation = self.identity.generation;
        snapshot.left = self.phase >= Phase::Departing;
        snapshot.id = Some(self.identity.id);
        snapshot.address = Some(self.identity.addr);
        if !snapshot.left {
            snapshot.cluster = cluster_of(&self.own_tags());
            snapshot.former_clusters.clone_from(&self.former_clusters);
        }
        snapshot.members = self.known_members.clone();
        snapshot.servers = self.known_servers.clone();
        if self.known_servers.is_empty() {
            snapshot.former_servers = self.former_servers.clone();
        }
        snapshot.events = self.metadata.lock().user.delivered.clone();
        snapshot
    }

    /// Remembers the live members for the next start. In a large pool, it keeps only the members that come next after this node
    /// in node id order. These sets overlap, so all members still find each other if they restart together.
    fn update_known_members(&mut self) {
        let own = self.settings.id;
        let most = self.settings.large_pool;
        let now = self.env.clock.unix_ms();
        let next = self.view.alive_after(own).take(most);
        for id in Vec::from_iter(next.map(|who| who.id)) {
            self.remember_member(id, now);
        }
        let mut ids = Vec::from_iter(self.known_members.keys().copied());
        ids.sort_by_key(|id| {
            let is_alive = matches!(self.view.swim_state(*id), Some((_, true)));
            let distance = id.as_u128().wrapping_sub(own.as_u128());
            (!is_alive, Reverse(self.known_members[id].seen), distance)
        });
        for id in ids.into_iter().skip(most) {
            self.known_members.remove(&id);
        }
    }
}
