//! Errors in the fields of a definition.

use serde_json::Number;

use agent_types::duration;

/// Why a field of a definition cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// A value of the wrong JSON type.
    #[error("expected {expected}, found {found}")]
    WrongType {
        /// The field's type, such as "a number".
        expected: &'static str,
        /// The value's type.
        found: &'static str,
    },
    /// A value that must be an object with user-defined keys.
    #[error("expected an object")]
    NotAnObject,
    /// An unknown key in a configuration file.
    #[error("invalid config key {key}{}", did_you_mean(*.closest))]
    UnknownKey {
        /// The key as the file spells it.
        key: String,
        /// A known key with a similar spelling.
        closest: Option<&'static str>,
    },
    /// An unknown field of the service mesh, with its path.
    #[error("unknown field {0:?}")]
    UnknownField(String),
    /// A string that is not a duration.
    #[error(transparent)]
    Duration(#[from] duration::ParseError),
    /// A number of nanoseconds that is negative or too large.
    #[error("the duration is out of range")]
    DurationOutOfRange,
    /// A number of nanoseconds so small that the user probably meant seconds.
    #[error("{0} has no unit, and would be read as nanoseconds: write \"{0}s\" for seconds")]
    DurationWithoutUnit(Number),
    /// An ID or a name that cannot appear in a request path.
    #[error(
        "{key} {text:?} contains a newline, a tab or another character that is not allowed in a request: remove it"
    )]
    UnprintableName {
        /// The field.
        key: &'static str,
        /// The field's value.
        text: String,
    },
    /// An error in the value of a key.
    #[error("{key}: {error}")]
    Nested {
        /// The key.
        key: String,
        /// The error in the key's value.
        error: Box<FieldError>,
    },
}

impl FieldError {
    /// Adds the enclosing key to the path in the message.
    #[must_use]
    pub fn under(self, key: &str) -> Self {
        Self::Nested {
            key: key.to_owned(),
            error: Box::new(self),
        }
    }
}

fn did_you_mean(closest: Option<&str>) -> String {
    closest.map_or_else(String::new, |key| format!("; did you mean {key}?"))
}
