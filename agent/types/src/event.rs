//! What agents and watches have to agree on about user events.

use uuid::Uuid;

/// `X-Consul-Index` of a list that ends with this event. It identifies the list, but does not increase with time.
pub fn index_of(id: Uuid) -> u64 {
    let (high, low) = id.as_u64_pair();
    high ^ low
}
