//! The errors of reading a config entry.

use std::fmt::Display;

use crate::{TypeMismatch, ValidationError};

/// Why an entry was refused.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// The entry cannot be parsed.
    #[error(transparent)]
    Malformed(#[from] ParseError),
    /// The entry has invalid values.
    #[error(transparent)]
    Invalid(#[from] ValidationError),
}

/// Why an entry cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ParseError {
    #[error("the entry is not an object")]
    NotAnObject,
    #[error("Payload does not contain a kind/Kind key at the top level")]
    MissingKind,
    #[error("Kind value in payload is not a string")]
    KindNotString,
    #[error("'Name' expected a string")]
    NameNotString,
    #[error("invalid config key {key:?}")]
    UnknownKey { key: String },
    #[error("invalid config key {key:?}, {feature} are a consul enterprise feature")]
    EnterpriseKey { key: String, feature: &'static str },
    #[error("1 error(s) decoding:\n\n* {0}")]
    TypeMismatch(TypeMismatch),
    #[error(transparent)]
    UnknownKind(UnknownKind),
    #[error("{}", together(.0))]
    Several(Vec<ParseError>),
}

/// A kind of config entry that does not exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid config entry kind: {name}")]
pub struct UnknownKind {
    pub(crate) name: String,
}

/// Joins several errors in Consul's format.
pub(crate) fn together(errors: &[impl Display]) -> String {
    let count = match errors.len() {
        1 => "1 error".to_owned(),
        count => format!("{count} errors"),
    };
    let lines: String = errors
        .iter()
        .map(|error| format!("\t* {error}\n"))
        .collect();
    format!("{count} occurred:\n{lines}\n")
}
