//! The index of user event lists, which agents and watches must compute in the same way.

use uuid::Uuid;

/// `X-Consul-Index` of a list that ends with this event. It identifies the list, but does not increase with time.
pub fn index_of(id: Uuid) -> u64 {
    let (high, low) = id.as_u64_pair();
    high ^ low
}
