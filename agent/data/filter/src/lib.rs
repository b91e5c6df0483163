//! Consul's filter expression language, as used in `?filter=`. Pure.
//!
//! Example: `ServiceName == web and not ("v1" in ServiceTags or Node.Meta["my rack"] is empty)`. Expressions are checked
//! against a [`schema`], so that an unknown field is an error instead of an empty result. A selector through a list matches
//! if any element matches.
//!
//! May use the group `data` and those below it: `client`, `base`.

mod check;
mod eval;
mod fields;
mod go_pattern;
mod lex;
mod parse;
pub mod schema;
#[cfg(test)]
mod tests;

use regex_lite::{Regex, RegexBuilder};
use serde::Serialize;

use fields::Fields;
use schema::Schema;

/// Maximum size of a compiled regular expression, in bytes.
const PATTERN_MAX: usize = 1 << 20;

/// Compiles a regular expression from a user. Its memory is limited, and matching takes linear time.
///
/// # Errors
/// When it is malformed, or needs more than 1 MiB.
pub fn pattern(text: &str) -> Result<Regex, regex_lite::Error> {
    let build = |text: &str| RegexBuilder::new(text).size_limit(PATTERN_MAX).build();
    build(text).or_else(|error| build(&go_pattern::translate(text)).map_err(|_| error))
}

/// Why an expression was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A syntax error.
    #[error("{line}:{column} ({offset}): {message}")]
    Syntax {
        /// The line number, starting at 1.
        line: usize,
        /// The column in characters, starting at 1.
        column: usize,
        /// The offset in bytes, starting at 0.
        offset: usize,
        /// A description of the error.
        message: String,
    },
    /// An unknown field.
    #[error("Selector {0:?} is not valid")]
    Selector(String),
    /// An operator that the field does not support.
    #[error("Invalid match operator {operator:?} for selector {selector:?}")]
    Operator {
        /// The operator.
        operator: &'static str,
        /// The field.
        selector: String,
    },
    /// A value of the wrong type.
    #[error("Selector {selector:?} cannot be compared with {value:?}: {why}")]
    Value {
        /// The field.
        selector: String,
        /// The value.
        value: String,
        /// Why the value cannot be converted.
        why: String,
    },
}

/// A parsed filter expression.
#[derive(Debug)]
pub struct Filter {
    expression: Expression,
    fields: Fields,
}

impl Filter {
    /// Parses an expression and checks it against the schema.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn new(text: &str, schema: &Schema) -> Result<Self, Error> {
        let expression = parse::expression(text)?;
        let expression = check::expression(expression, schema)?;
        let fields = Fields::of(&expression);
        Ok(Self { expression, fields })
    }

    /// Whether the JSON of a value matches.
    pub fn keeps<T: Serialize>(&self, value: &T) -> bool {
        eval::holds(
            &self.expression,
            &self.fields.select(value),
            &mut Vec::new(),
        )
    }
}

#[derive(Debug)]
enum Expression {
    And(Vec<Expression>),
    Or(Vec<Expression>),
    Not(Box<Expression>),
    Match(Match),
    Collection(Box<Collection>),
}

/// A comparison of one field.
#[derive(Debug)]
struct Match {
    selector: Vec<String>,
    operator: Operator,
    operand: Operand,
}

/// A comparison operator, with its negation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal { not: bool },
    In { not: bool },
    Empty { not: bool },
    Matches { not: bool },
}

impl Operator {
    /// Consul's name for the operator.
    fn name(self) -> &'static str {
        match self {
            Operator::Equal { not: false } => "Equal",
            Operator::Equal { not: true } => "Not Equal",
            Operator::In { not: false } => "In",
            Operator::In { not: true } => "Not In",
            Operator::Empty { not: false } => "Is Empty",
            Operator::Empty { not: true } => "Is Not Empty",
            Operator::Matches { not: false } => "Matches",
            Operator::Matches { not: true } => "Not Matches",
        }
    }

    fn is_negated(self) -> bool {
        match self {
            Operator::Equal { not }
            | Operator::In { not }
            | Operator::Empty { not }
            | Operator::Matches { not } => not,
        }
    }
}

/// The right-hand side of an operator.
#[derive(Debug)]
enum Operand {
    None,
    Text(String),
    Number(f64),
    Bool(bool),
    Pattern(Regex),
}

/// An `any` or `all` expression.
#[derive(Debug)]
struct Collection {
    all: bool,
    selector: Vec<String>,
    /// Variable for the key or index.
    key: Option<String>,
    /// Variable for the element.
    element: Option<String>,
    inner: Expression,
}
