//! Publishes members, events and this node's coordinate to readers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use uuid::Uuid;

use super::super::Event;
use super::super::affiliation::is_server;
use super::super::snapshot::KnownMember;
use super::Driver;

impl Driver {
    /// Publishes `events` and the resulting member list.
    pub(super) fn publish(&mut self, events: Vec<Event>) {
        let seen = self.env.clock.unix_ms();
        let mut is_remembered = false;
        for event in &events {
            self.remember_server(event, seen);
            let member = event.member();
            let is_meant = self.known_members.len() < self.settings.large_pool
                || self.known_members.contains_key(&member.id);
            is_remembered |= is_meant || member.id == self.settings.id || is_server(&member.tags);
            match event {
                Event::Joined(_) | Event::Updated(_) | Event::Leaving(_) if is_meant => {
                    self.remember_member(member.id, seen);
                }
                Event::Left(_) | Event::Reaped(_) => drop(self.known_members.remove(&member.id)),
                _ => {}
            }
        }
        self.shared
            .publish(self.view.list(), self.settings.id, events);
        if is_remembered {
            self.schedule_snapshot();
        }
    }

    /// Remembers a listed member for the next start, if it is alive and is not this node.
    pub(super) fn remember_member(&mut self, id: Uuid, seen: u64) {
        if let Some(member) = self.view.member(id)
            && self.is_other_active(id)
        {
            let name = member.name.clone();
            let addr = member.addr;
            (self.known_members).insert(id, KnownMember { name, addr, seen });
        }
    }

    fn remember_server(&mut self, event: &Event, unix_ms: u64) {
        let member = event.member();
        let view = &self.view;
        match event {
            _ if member.id == self.settings.id => {}
            // Keep remembering a server that was reaped only because of `reconnect_timeout`. Only such a member has no SWIM state
            // left; a pruned, replaced or foreign member still has one.
            Event::Reaped(_) if view.swim_state(member.id).is_none() => {}
            Event::Reaped(_) => self.known_servers.forget(member.id),
            _ => {
                let is_listed = |id| view.member(id).is_some();
                self.known_servers.update(member, unix_ms, is_listed);
            }
        }
    }

    /// Updates this node's coordinate from the round-trip time of the last probe.
    pub(super) fn update_coordinate(&mut self) {
        let Some(sample) = self.metadata.lock().probes.take() else {
            return;
        };
        if !self.settings.coordinates {
            return;
        }
        let random = &self.env.random;
        // 53 random bits, the precision of an `f64`.
        let mut unit = || (random.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
        self.vivaldi
            .update(sample.peer, &sample.coordinate, sample.rtt, &mut unit);
        if self.settings.track_coordinates && sample.coordinate.is_valid() {
            let mut coordinates = BTreeMap::clone(&self.shared.peer_coordinates.load());
            coordinates.retain(|id, _| self.view.member(*id).is_some());
            coordinates.insert(sample.peer, sample.coordinate);
            self.shared.peer_coordinates.store(Arc::new(coordinates));
        }
        let coordinate = self.vivaldi.coordinate();
        self.outbox.set_coordinate(coordinate);
        self.shared.coordinate.store(Arc::new(*coordinate));
        self.shared
            .coordinate_resets
            .store(self.vivaldi.resets(), Ordering::Relaxed);
    }
}
