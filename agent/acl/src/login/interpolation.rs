//! Names with variables, such as `dev-${serviceaccount.name}`.

use std::collections::BTreeMap;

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
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            let Some((name, behind)) = after.split_once('}') else {
                return Err(format!("{text:?} has a '${{' without a '}}'"));
            };
            let name = name.trim();
            let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
            if name.is_empty() || !name.chars().all(good) {
                return Err(format!(
                    "{text:?} contains '${{{name}}}', which is not a variable: only fields of the identity can be used"
                ));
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
    pub(super) fn render(&self, values: &BTreeMap<String, String>) -> Result<String, String> {
        let mut name = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => name.push_str(text),
                Part::Variable(variable) => match values.get(variable) {
                    Some(value) => name.push_str(&value.to_lowercase()),
                    None => return Err(format!("the identity has no {variable}")),
                },
            }
        }
        Ok(name)
    }
}
