//! Checks that a name can be used in a request path, and has no stray spaces. Pure.

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory as _};

/// The error for a name with non-printable characters, which request paths cannot contain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "Invalid {what} {name:?}: remove newlines, tabs and other characters that are not printable"
)]
pub struct NotPrintable {
    what: &'static str,
    name: String,
}

/// The error for a name that starts or ends with white space.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Invalid {what} {name:?}: remove the space at its start or end")]
pub struct StraySpace {
    what: String,
    name: String,
}

/// Whether each character is a letter, mark, number, punctuation, symbol or an ordinary space. The API refuses paths with
/// other characters.
pub fn is_printable(text: &str) -> bool {
    use GeneralCategoryGroup::{Other, Separator};

    text.chars().all(|c| {
        (' '..='~').contains(&c) || !matches!(c.general_category_group(), Other | Separator)
    })
}

/// Rejects a name with non-printable characters, because an object stored under that name could not be requested again.
///
/// # Errors
/// When the name is not printable. `what` describes the name in the message, such as "node name".
pub fn check(what: &'static str, name: &str) -> Result<(), NotPrintable> {
    if is_printable(name) {
        return Ok(());
    }
    let name = name.to_owned();
    Err(NotPrintable { what, name })
}

/// Rejects a name that starts or ends with white space. It looks like the name without the space, but does not match it.
///
/// # Errors
/// When the name has such a space. `what` describes the name in the message.
pub fn check_trimmed(what: &str, name: &str) -> Result<(), StraySpace> {
    if name.trim() == name {
        return Ok(());
    }
    Err(StraySpace {
        what: what.to_owned(),
        name: name.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_characters_that_are_not_printable_are_refused() {
        for good in ["a b", "ä/ö", "e\u{301}", "漢字", "😀", "'\"\\"] {
            assert_eq!(check("node name", good), Ok(()), "{good:?}");
        }
        for bad in [
            "\0", "a\nb", "\u{7f}", "\u{200b}", "\u{a0}", "\u{e000}", "\u{2028}",
        ] {
            assert!(!is_printable(bad), "{bad:?}");
        }
        assert_eq!(
            check("node name", "n1\n").unwrap_err().to_string(),
            "Invalid node name \"n1\\n\": remove newlines, tabs and other characters that are not printable"
        );
    }
}
