//! The values that the benchmark writes.

use std::sync::atomic::{AtomicU64, Ordering};

/// The value of a key.
pub(crate) const VALUE: [u8; 128] = [b'x'; 128];

/// Overwrites the end of `value` with a unique number. This agent and Consul skip a write that changes nothing, but etcd does
/// not.
pub(crate) fn changed(value: &mut [u8]) -> &[u8] {
    static WRITES: AtomicU64 = AtomicU64::new(0);
    let end = value
        .last_chunk_mut()
        .expect("a value of eight bytes or more");
    *end = WRITES.fetch_add(1, Ordering::Relaxed).to_le_bytes();
    value
}
