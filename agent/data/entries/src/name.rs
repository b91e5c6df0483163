//! Case-insensitive names of services, nodes, config entries and prepared queries.

use std::borrow::Cow;

/// The case-folded form under which a name is looked up.
pub fn fold(name: &str) -> Cow<'_, str> {
    if name
        .bytes()
        .all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase())
    {
        Cow::Borrowed(name)
    } else {
        Cow::Owned(name.to_lowercase())
    }
}

/// Whether two names differ at most in case.
pub fn is_same_name(name: &str, other: &str) -> bool {
    fold(name) == fold(other)
}
