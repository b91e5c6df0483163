//! Expands the variables and repetitions in a step. Does no I/O.
//!
//! `$(50 TEXT)` repeats a text 50 times with commas in between, and `{i}` counts the repetitions. With `$(50* TEXT)`, their
//! number grows with the size. `{n}` is the number of the run. [`Scope::value`] has the variables that are derived from it.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};

/// The number of services at the usual size, as in `rows/fill.txt`.
const SERVICES: usize = 100;
/// The number of nodes at the usual size.
const NODES: usize = 60;
/// The number of tokens at the usual size.
const TOKENS: usize = 400;

pub(super) type Variables = BTreeMap<&'static str, String>;

/// The variables of one run of an operation.
#[derive(Clone)]
pub(super) struct Scope<'a> {
    pub(super) number: usize,
    /// The size, as a multiple of the usual size.
    pub(super) scale: usize,
    /// The variables of the datacenter.
    pub(super) shared: &'a Variables,
    /// The variables from earlier answers in this run.
    pub(super) own: Variables,
}

impl Scope<'_> {
    pub(super) fn expand(&self, template: &str) -> Result<String> {
        let template = self.repeat(&template.replace("\\\n", ""))?;
        let mut pieces = template.split('{');
        let mut text = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            // In JSON and HCL, no letter follows a brace directly. `${name}` belongs to the template of a prepared query.
            if piece.starts_with(|first: char| first.is_ascii_lowercase()) && !text.ends_with('$') {
                let (name, rest) = piece.split_once('}').context("a variable has no end")?;
                text += &self.value(name)?;
                text += rest;
            } else {
                text.push('{');
                text += piece;
            }
        }
        Ok(text)
    }

    pub(super) fn value(&self, name: &str) -> Result<String> {
        let number = self.number;
        let below = |count: usize| number % (count * self.scale);
        Ok(match name {
            "n" => number.to_string(),
            // Each run takes the next of the existing objects.
            "service" => below(SERVICES).to_string(),
            "next" => ((number + 1) % (SERVICES * self.scale)).to_string(),
            "node" => below(NODES).to_string(),
            "address" => format!("10.1.{}.{}", below(NODES) / 250, below(NODES) % 250 + 1),
            "app" => format!("bbbbbbbb-0000-4000-8000-{:012}", below(TOKENS)),
            "accessor" => format!("aaaaaaaa-0000-4000-8000-{:012}", below(TOKENS)),
            "digit" => (number % 10).to_string(),
            "tens" => (number / 10).to_string(),
            "gossip-key" => BASE64_STANDARD.encode(format!("{number:032}")),
            _ => {
                let value = self.own.get(name).or_else(|| self.shared.get(name));
                value
                    .with_context(|| format!("{{{name}}} has no value"))?
                    .clone()
            }
        })
    }

    fn repeat(&self, template: &str) -> Result<String> {
        let Some((start, rest)) = template.split_once("$(") else {
            return Ok(template.to_owned());
        };
        let (repetition, end) = rest.split_once(')').context("a repetition has no end")?;
        let (count, item) = repetition.split_once(' ').context("nothing to repeat")?;
        let count = match count.strip_suffix('*') {
            Some(count) => count.parse::<usize>()? * self.scale,
            None => count.parse()?,
        };
        let items: Vec<String> = (0..count)
            .map(|index| item.replace("{i}", &index.to_string()))
            .collect();
        Ok([start, &items.join(","), &self.repeat(end)?].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_repetitions_follow_the_size() {
        let scope = Scope {
            number: 205,
            scale: 2,
            shared: &Variables::from([("team", "t".to_owned())]),
            own: Variables::new(),
        };
        let text = scope.expand("{\"{team}\": [$(2* {n}-{i})], \\\n$(2 {service})}");
        assert_eq!(text.unwrap(), r#"{"t": [205-0,205-1,205-2,205-3], 5,5}"#);
        assert!(scope.expand("{id}").is_err());
    }
}
