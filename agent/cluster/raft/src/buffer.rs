//! Helpers for reused buffers.

/// Maximum capacity in bytes that an emptied buffer keeps.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Clears a buffer and shrinks its capacity to the previous length, clamped between `least` bytes and 1 MiB. Never grows it.
pub(crate) fn empty(buffer: &mut Vec<u8>, least: usize) {
    let kept = buffer.len().clamp(least, KEPT_BYTES_MAX);
    buffer.clear();
    buffer.shrink_to(kept);
}
