//! `?filter=EXPRESSION`: selects results by their JSON fields.

use serde::Serialize;

use super::error::Error;
use super::request::Params;
use agent_filter::Filter;
use agent_filter::schema::Schema;

/// The request's filter expression, if it has one.
///
/// Boxed, because most blocking queries wait without one.
#[derive(Default)]
pub(super) struct ResultFilter(Option<Box<Filter>>);

impl ResultFilter {
    /// Parses `?filter=` for entries with this schema.
    ///
    /// # Errors
    /// 500 with the position and reason of a syntax error, as in Consul.
    pub(super) fn from_params(params: &Params, schema: &Schema) -> Result<Self, Error> {
        let Some(text) = params.non_empty("filter") else {
            return Ok(Self(None));
        };
        let filter = Filter::new(text, schema).map_err(|error| {
            Error::internal(format!(
                "Failed to create boolean expression evaluator: {error}"
            ))
        })?;
        Ok(Self(Some(Box::new(filter))))
    }

    /// Whether an entry matches. Without a filter the entry is not serialized.
    pub(super) fn matches<T: Serialize>(&self, entry: &T) -> bool {
        self.0.as_ref().is_none_or(|filter| filter.keeps(entry))
    }

    /// The entries that match.
    pub(super) fn apply<T: Serialize>(&self, entries: impl IntoIterator<Item = T>) -> Vec<T> {
        entries
            .into_iter()
            .filter(|entry| self.matches(entry))
            .collect()
    }

    /// Whether there is no filter, so that every entry matches.
    pub(super) fn matches_all(&self) -> bool {
        self.0.is_none()
    }
}
