//! Contacts members that have failed, and remembered servers that are missing. This heals a partition of any length,
//! even when foca knows no living member.
//!
//! Each request names its receiver, so a different node that now has the address is not affected.

use std::net::SocketAddr;
use std::time::Duration;

use uuid::Uuid;

use super::super::affiliation::{CLUSTER, is_server};
use super::super::codec::FrameKind;
use super::super::events::is_active;
use super::super::identity::Identity;
use super::super::refusal::RefusalKind;
use super::super::swim::Due;
use super::super::{JoinError, Status};
use super::{Driver, ExchangePurpose, Phase};

/// Time between attempts, as a multiple of the probe interval.
const RECONNECT_MULT: u32 = 10;
/// Maximum number of missing servers that are contacted in one attempt.
const SERVERS_MAX: usize = 3;
/// In a large pool, the average number of members that try to contact each missing member per interval. If all members tried,
/// they would overwhelm it when it returns.
const LARGE_ATTEMPTS: usize = 32;

/// A node to contact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub(super) id: Uuid,
    pub(super) addr: SocketAddr,
}

impl Driver {
    pub(super) fn reconnect_interval(&self) -> Duration {
        self.settings.probe_interval * RECONNECT_MULT
    }

    /// Contacts a few missing servers, and one other failed member. Servers are picked separately, because a large pool may have
    /// hundreds of failed clients that would crowd them out.
    pub(super) fn reconnect(&mut self) {
        self.set_timer(self.reconnect_interval(), Due::Reconnect);
        if self.phase == Phase::Left {
            return;
        }
        let mut targets = self.draw(self.missing_servers(), SERVERS_MAX);
        if !is_server(&self.settings.tags) && !self.takes_turn(targets.len()) {
            targets.clear();
        }
        let list = self.view.list();
        if self.takes_turn(list.count(Status::Failed)) {
            let failed = list.iter().filter(|member| member.status == Status::Failed);
            let failed = failed.map(|member| Target {
                id: member.id,
                addr: member.addr,
            });
            let failed = failed.filter(|target| !targets.contains(target)).collect();
            targets.extend(self.draw(failed, 1));
        }
        targets.retain(|target| self.settings.allows(target.addr));
        for target in targets {
            self.start_sync(target.id, target.addr, ExchangePurpose::Reconnect(target));
        }
    }

    /// Whether this node should try to contact one of the `missing` members in this interval.
    fn takes_turn(&self, missing: usize) -> bool {
        let living = self.sized_for.members;
        let is_drawn = || self.random_index(living) < Some(LARGE_ATTEMPTS * missing);
        missing > 0 && (living <= self.settings.large_pool || is_drawn())
    }

    /// Handles a successful attempt. The member may be on the other side of a partition, with a state of its own.
    pub(super) fn reconnected(&mut self, who: Identity) {
        if self.is_large() && !self.is_server(who.id) {
            self.compare(who);
        }
    }

    /// Handles a failed reconnect. If a running node refused the request, sends that node a join, so that both sides report the
    /// reason.
    pub(super) fn reconnect_failed(&mut self, target: Target, error: &JoinError) {
        if matches!(error, JoinError::Refused { kind, .. } if *kind != RefusalKind::Gone) {
            let request = self.request(FrameKind::Join, Some(target.id));
            self.send_request(
                request,
                target.addr,
                FrameKind::Join,
                ExchangePurpose::Confront,
            );
        }
    }

    /// Whether a server with Raft data is alive.
    pub(super) fn has_living_server(&self) -> bool {
        let mut servers = self.view.list().servers().iter();
        servers.any(|member| is_active(member.status) && member.tags.contains_key(CLUSTER))
    }

    /// The remembered servers that are not alive. Empty on a client that knows a live server, because that server looks for the
    /// missing ones.
    fn missing_servers(&self) -> Vec<Target> {
        if !is_server(&self.settings.tags) && self.has_living_server() {
            return Vec::new();
        }
        let known: Vec<(Uuid, SocketAddr)> = if self.known_servers.is_empty() {
            // No member is known to be a server, so any remembered member that is not listed may be one.
            let members = self.known_members.iter();
            let unlisted = members.filter(|(id, _)| self.view.member(**id).is_none());
            unlisted.map(|(id, member)| (*id, member.addr)).collect()
        } else {
            let servers = self.known_servers.iter();
            servers.map(|(id, server)| (id, server.addr)).collect()
        };
        let known = known.into_iter().map(|(id, addr)| Target { id, addr });
        known
            .filter(|target| !matches!(self.view.swim_state(target.id), Some((_, true))))
            .collect()
    }

    /// At most `count` of `targets`, at random.
    fn draw(&self, mut targets: Vec<Target>, count: usize) -> Vec<Target> {
        let next = || Some(targets.swap_remove(self.random_index(targets.len())?));
        std::iter::from_fn(next).take(count).collect()
    }
}
