//! Fields of a request's body that the agent does not know, and the warning about them.
//!
//! Real clients send such fields, so they are ignored. ACL objects, intentions and config entries reject them instead; see
//! [`super::json::decode_strict`].

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::json::DecodeError;
use super::response::{Response, Value};

/// The response header that names the ignored fields.
const WARNING: &str = "X-Consul-Body-Warning";

/// Maximum number of fields in a warning, and maximum length of each, because proxies limit the size of headers.
const NAMES_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

/// Maximum number of logged warnings to remember. When the set is full it is cleared, so warnings are logged again.
const LOGGED_MAX: usize = 256;

/// The unknown fields of a body that have a value, as the body spells them.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use = "the response must list the unknown fields"]
pub(super) struct UnknownFields(Vec<String>);

/// The warnings that have already been logged. Clients tend to send the same body repeatedly.
#[derive(Default)]
pub(super) struct LoggedWarnings(Mutex<BTreeSet<(&'static str, String)>>);

impl FromIterator<String> for UnknownFields {
    /// Keeps the first `NAMES_MAX` distinct names.
    fn from_iter<T: IntoIterator<Item = String>>(names: T) -> Self {
        let mut seen = BTreeSet::new();
        let names = names.into_iter().filter(|name| seen.insert(name.clone()));
        Self(names.take(NAMES_MAX).collect())
    }
}

impl UnknownFields {
    /// Adds more field names.
    pub(super) fn and(self, more: impl Iterator<Item = String>) -> Self {
        self.0.into_iter().chain(more).collect()
    }

    /// Changes the spelling of each name.
    pub(super) fn map(self, spell: impl Fn(&str) -> String) -> Self {
        Self(self.0.iter().map(|name| spell(name)).collect())
    }

    /// Fails on the first unknown field. Used for requests in which ignoring a field could do harm.
    ///
    /// # Errors
    /// [`DecodeError::UnknownField`].
    pub(super) fn refuse(&self) -> Result<(), DecodeError> {
        match self.0.first() {
            Some(name) => Err(DecodeError::UnknownField(name.clone())),
            None => Ok(()),
        }
    }

    /// Adds a warning header that lists the fields, and logs it the first time it occurs.
    pub(super) fn warn(
        self,
        logged: &LoggedWarnings,
        endpoint: &'static str,
        mut response: Response,
    ) -> Response {
        if self.0.is_empty() {
            return response;
        }
        let text = format!("Ignored unknown fields of the body: {}", self.names());
        if logged.is_new(endpoint, &text) {
            tracing::warn!(target: "http", url = endpoint, "{text}");
        }
        response.set(WARNING, Value::Text(text));
        response
    }

    /// Joins the names, replacing characters that are not valid in a header.
    pub(super) fn names(&self) -> String {
        let printable = |c: char| if matches!(c, ' '..='~') { c } else { '?' };
        let names = self.0.iter().map(|name| {
            let name: String = name.chars().take(NAME_CHARS_MAX).map(printable).collect();
            format!("{name:?}")
        });
        names.collect::<Vec<_>>().join(", ")
    }
}

impl LoggedWarnings {
    fn is_new(&self, endpoint: &'static str, text: &str) -> bool {
        let mut logged = self.0.lock();
        if logged.len() >= LOGGED_MAX {
            logged.clear();
        }
        logged.insert((endpoint, text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_fields_warning_is_shortened_and_sanitized_for_an_http_header() {
        let few: UnknownFields = ["a", "b\r\nc: ä", "a"]
            .into_iter()
            .map(str::to_owned)
            .collect();
        assert_eq!(few.names(), r#""a", "b??c: ?""#);
        let many: UnknownFields = (0..1000).map(|n| format!("{n:0900}")).collect();
        assert!(many.names().len() < 1000);
    }
}
