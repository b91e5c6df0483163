//! Errors in templates.

use super::Prefix;

/// The valid function names, as listed in the error about an unknown function.
const FUNCTIONS: &str = "GetAllInterfaces, GetDefaultInterfaces, GetPrivateInterfaces, GetPublicInterfaces, GetPrivateIP, GetPrivateIPs, GetPublicIP, GetPublicIPs, GetInterfaceIP, GetInterfaceIPs, include, exclude, sort, unique, limit, offset, math, attr, join, len, eq, ne, not, and, or";

/// An error in a template, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("column {column}: {kind}")]
pub struct Error {
    /// Column of the error, counted in characters from 1.
    column: usize,
    kind: ErrorKind,
}

/// An error at a byte offset in the template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ErrorAtOffset {
    offset: usize,
    kind: ErrorKind,
}

impl ErrorAtOffset {
    /// Converts the byte offset to a column of `template`.
    pub(super) fn in_text(self, template: &str) -> Error {
        let before = template
            .char_indices()
            .take_while(|(at, _)| *at < self.offset);
        Error {
            column: before.count() + 1,
            kind: self.kind,
        }
    }
}

/// Why a template cannot be parsed or evaluated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ErrorKind {
    // Syntax.
    #[error("this {{{{ has no }}}}")]
    UnclosedAction,
    #[error("there is nothing between {{{{ and }}}}")]
    EmptyAction,
    #[error("unexpected character {0:?}")]
    UnexpectedCharacter(char),
    #[error("unexpected token")]
    UnexpectedToken,
    #[error("a name is missing after this dot")]
    MissingFieldName,
    #[error("a function or a value is missing here")]
    MissingValue,
    #[error("{0:?} is not an integer")]
    InvalidInteger(String),
    #[error("this string has no closing `")]
    UnclosedRawString,
    #[error("this string has no closing quote")]
    UnclosedString,
    #[error("unknown escape: in a regular expression, write \\\\")]
    UnknownEscape,
    #[error("this block has no {{{{ end }}}}")]
    UnclosedBlock,
    #[error("there is no if, with or range to end")]
    UnexpectedEnd,
    #[error("end and else take no arguments")]
    ArgumentsAfterEnd,
    #[error("blocks are nested too deeply")]
    BlocksTooDeep,
    #[error("this parenthesis is not closed")]
    UnclosedParenthesis,
    #[error("parentheses are nested too deeply")]
    ParenthesesTooDeep,

    // Evaluation.
    #[error(
        "this is a list of interfaces, not an address: end it with | attr \"address\", or with | join \"address\" \" \""
    )]
    UnprintableList,
    #[error("this is not a function")]
    NotAFunction,
    #[error("this variable is not set")]
    UnsetVariable,
    #[error("unknown field {0:?}: elements of range have Name and SockAddr")]
    UnknownField(String),
    #[error("there is no function {0}: use one of {FUNCTIONS}")]
    UnknownFunction(String),
    #[error("the network interfaces are unknown: {0}")]
    UnknownInterfaces(String),
    #[error("this machine has no default route")]
    NoDefaultRoute,

    // The number and types of a function's arguments.
    #[error("{function} needs more than {given} arguments")]
    TooFewArguments { function: String, given: usize },
    #[error("too many arguments for {function}")]
    TooManyArguments { function: String },
    #[error("{function} takes a quoted string here")]
    ExpectedString { function: String },
    #[error("{function} takes an integer here")]
    ExpectedInteger { function: String },
    #[error("{function} takes a list of interfaces here, such as that of GetPrivateInterfaces")]
    ExpectedInterfaces { function: String },
    #[error("len takes a list or a string")]
    NoLength,

    // The values of a function's arguments.
    #[error("unique takes address or name, not {0:?}")]
    UnknownUniqueKey(String),
    #[error("limit must not be negative")]
    NegativeLimit,
    #[error("offset {offset} is more than the {count} addresses")]
    OffsetOutOfRange { offset: i64, count: usize },
    #[error(
        "addresses cannot be sorted by {0:?}: use address, default, name, port, private, size or type"
    )]
    UnknownSortKey(String),
    #[error("{address} has no attribute {name:?}")]
    UnknownAttribute { address: Prefix, name: String },
    #[error("math takes address, network or mask, not {0:?}")]
    UnknownOperation(String),
    #[error("math {operation:?} needs a number with its sign, such as \"+1\", not {operand:?}")]
    UnsignedOperand { operation: String, operand: String },
    #[error("math \"mask\" needs a prefix length, not {0:?}")]
    InvalidMask(String),
    #[error(
        "addresses cannot be selected by {0:?}: use address, flags, name, network, port, rfc, size or type"
    )]
    UnknownSelector(String),
    #[error("{0:?} is not a network such as 10.0.0.0/8")]
    InvalidNetwork(String),
    #[error("RFC {0:?} is not supported: use a network")]
    UnsupportedRfc(String),
    #[error("{0:?} is not a prefix length, 0 to 128")]
    InvalidPrefixLength(String),
    #[error("unknown flag {0:?}")]
    UnknownFlag(String),
    #[error("unknown type {0:?}: use ip, ipv4 or ipv6")]
    UnknownType(String),
    #[error("{pattern:?} is not a regular expression: {error}")]
    InvalidRegex {
        pattern: String,
        error: regex_lite::Error,
    },
}

impl ErrorKind {
    /// Attaches the byte offset at which the error occurred.
    pub(super) fn at(self, offset: usize) -> ErrorAtOffset {
        ErrorAtOffset { offset, kind: self }
    }
}
