//! Names with variables, such as `dev-${serviceaccount.name}`.

use std::collections::BTreeMap;

/// Why a name with variables cannot be parsed or rendered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InterpolationError {
    /// A variable in this text has no closing brace.
    #[error("{0:?} has a '${{' without a '}}'")]
    Unclosed(String),
    /// The text between braces is not a variable name.
    #[error(
        "{text:?} contains '${{{name}}}', which is not a variable: only fields of the identity can be used"
    )]
    InvalidVariable {
        /// The whole text.
        text: String,
        /// The text between the braces.
        name: String,
    },
    /// The identity has no value for this variable.
    #[error("the identity has no {0}")]
    MissingValue(String),
}

/// A parsed name with `${...}` variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interpolation(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Variable(String),
}

impl Interpolation {
    /// Parses a name with variables.
    pub(crate) fn parse(text: &str) -> Result<Self, InterpolationError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            let Some((name, behind)) = after.split_once('}') else {
                return Err(InterpolationError::Unclosed(text.to_owned()));
            };
            let name = name.trim();
            let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
            if name.is_empty() || !name.chars().all(good) {
                return Err(InterpolationError::InvalidVariable {
                    text: text.to_owned(),
                    name: name.to_owned(),
                });
            }
            parts.push(Part::Text(before.to_owned()));
            parts.push(Part::Variable(name.to_owned()));
            rest = behind;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Self(parts))
    }

    /// The literal text between the variables.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| match part {
            Part::Text(text) => Some(text.as_str()),
            Part::Variable(_) => None,
        })
    }

    /// The names of the variables.
    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| match part {
            Part::Variable(name) => Some(name.as_str()),
            Part::Text(_) => None,
        })
    }

    /// Substitutes the variables, preserving case. A variable without a value becomes an empty string.
    pub(super) fn fill(&self, values: &BTreeMap<String, String>) -> String {
        let parts = self.0.iter().map(|part| match part {
            Part::Text(text) => text.as_str(),
            Part::Variable(name) => values.get(name).map_or("", String::as_str),
        });
        parts.collect()
    }

    /// Replaces the variables with their values in lower case, as Consul does.
    pub(super) fn render(
        &self,
        values: &BTreeMap<String, String>,
    ) -> Result<String, InterpolationError> {
        let mut name = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => name.push_str(text),
                Part::Variable(variable) => match values.get(variable) {
                    Some(value) => name.push_str(&value.to_lowercase()),
                    None => return Err(InterpolationError::MissingValue(variable.clone())),
                },
            }
        }
        Ok(name)
    }
}
