//! Helpers for JSON that Go programs have written.

use serde::{Deserialize, Deserializer};

/// Deserializes `null` as the default value, because Go writes a nil slice or map as `null`. For `deserialize_with`.
///
/// # Errors
/// If the value is neither `null` nor a `T`.
pub fn null_is_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
