//! The IDs that an agent gives to its writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use agent_state::WriteId;

/// How long an era is used for new writes after the leader has named it. The leader's eras last much longer.
const ERA_AGE_MAX: Duration = Duration::from_secs(10);

/// The name of another datacenter; `None` for the agent's own.
type Datacenter = Option<Arc<str>>;

/// An agent as the origin of writes.
pub(crate) struct Origin {
    run: Uuid,
    slots: Mutex<Slots>,
    /// The era of each datacenter, and until when it is used.
    datacenters: Mutex<BTreeMap<Datacenter, (u64, Instant)>>,
}

#[derive(Default)]
struct Slots {
    /// The slot that was freed last is used first, so that the servers can forget the others.
    free: Vec<u32>,
    count: u32,
    last_sequence: u64,
}

/// The slot of a write in flight. Dropping it frees the slot.
pub(super) struct Slot<'a> {
    origin: &'a Origin,
    pub(super) id: WriteId,
}

impl Origin {
    /// An origin with a random ID for this run of the agent.
    pub(crate) fn new(run: Uuid) -> Self {
        Self {
            run,
            slots: Mutex::default(),
            datacenters: Mutex::default(),
        }
    }

    /// Begins a write.
    pub(super) fn occupy_slot(&self, era: u64) -> Slot<'_> {
        let mut slots = self.slots.lock();
        let slot = slots.free.pop().unwrap_or(slots.count);
        slots.count = slots.count.max(slot + 1);
        slots.last_sequence += 1;

        let id = WriteId {
            run: self.run,
            slot,
            sequence: slots.last_sequence,
            era,
        };
        Slot { origin: self, id }
    }

    /// The era that the datacenter's leader has recently named.
    pub(super) fn era(&self, datacenter: &Datacenter, now: Instant) -> Option<u64> {
        let (era, until) = *self.datacenters.lock().get(datacenter)?;
        (now < until).then_some(era)
    }

    pub(super) fn remember(&self, datacenter: &Datacenter, era: u64, asked_at: Instant) {
        let mut datacenters = self.datacenters.lock();
        datacenters.retain(|_, (_, until)| asked_at < *until);
        datacenters.insert(datacenter.clone(), (era, asked_at + ERA_AGE_MAX));
    }

    pub(super) fn forget(&self, datacenter: &Datacenter) {
        self.datacenters.lock().remove(datacenter);
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.origin.slots.lock().free.push(self.id.slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_uses_as_many_slots_as_it_has_writes_in_flight() {
        let origin = Origin::new(Uuid::from_u128(1));
        let slow = origin.occupy_slot(1);
        let ids = [(); 3].map(|()| origin.occupy_slot(1).id);

        assert_eq!((slow.id.slot, slow.id.sequence), (0, 1));
        assert_eq!(
            ids.map(|id| (id.slot, id.sequence)),
            [(1, 2), (1, 3), (1, 4)]
        );
    }
}
