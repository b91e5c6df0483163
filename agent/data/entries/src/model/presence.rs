//! Decides which empty fields are written.

use std::cell::Cell;

thread_local! {
    /// Whether this thread is writing a response. serde has no other way to pass that to `skip_serializing_if`.
    static IS_RESPONSE: Cell<bool> = const { Cell::new(false) };
}

/// For a field that is written only if it is set.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// For a field that is stored only if it is set, but that every response has.
pub(super) fn is_left_out<T: Default + PartialEq>(value: &T) -> bool {
    !IS_RESPONSE.get() && is_default(value)
}

/// Runs `serialize`, which then writes entries in the form of a response.
pub(crate) fn as_response<T>(serialize: impl FnOnce() -> T) -> T {
    let before = IS_RESPONSE.replace(true);
    let result = serialize();
    IS_RESPONSE.set(before);
    result
}
