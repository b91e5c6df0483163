//! Publishes members, events and this node's coordinate to readers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::super::Event;
use super::super::events::is_active;
use super::super::snapshot::KnownMember;
use super::Driver;

impl Driver {
    /// Publishes `events` and the member list after them.
    pub(super) fn publish(&mut self, events: Vec<Event>) {
        let seen = self.env.clock.unix_ms();
        for event in &events {
            self.remember_server(event, seen);
            match event {
                Event::Joined(member) | Event::Updated(member) | Event::Leaving(member) => {
                    if member.id != self.settings.id && is_active(member.status) {
                        let known = KnownMember {
                            name: member.name.clone(),
                            addr: member.addr,
                            seen,
                        };
                        self.known_members.insert(member.id, known);
                    }
                }
                Event::Left(member) | Event::Reaped(member) => {
                    self.known_members.remove(&member.id);
                }
                Event::Failed(_) => {}
            }
        }
        let local = self.view.member(self.settings.id).cloned();
        self.shared.publish(local, events);
        self.schedule_snapshot();
    }

    fn remember_server(&mut self, event: &Event, unix_ms: u64) {
        let (member, view) = (event.member(), &self.view);
        match event {
            _ if member.id == self.settings.id => {}
            // Only `reconnect_timeout` has passed. A member that was pruned, replaced or is foreign keeps its state.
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
