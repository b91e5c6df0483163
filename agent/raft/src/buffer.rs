//! Helpers for reused buffers.

/// Maximum capacity in bytes that an emptied buffer keeps.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Empties a buffer and shrinks its capacity to its former length, but to at least `least` bytes and at most 1 MiB.
pub(crate) fn empty(buffer: &mut Vec<u8>, least: usize) {
    let kept = buffer.len().clamp(least, KEPT_BYTES_MAX);
    buffer.clear();
    buffer.shrink_to(kept);
}
