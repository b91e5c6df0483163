//! Computes the blocking-query index of a list of user events. Agents and watches must compute the same value.

use uuid::Uuid;

/// The `X-Consul-Index` of an event list whose last event has this ID. The value identifies the list, but unlike other indexes it
/// does not increase over time.
pub fn index_of(id: Uuid) -> u64 {
    let (high, low) = id.as_u64_pair();
    high ^ low
}
