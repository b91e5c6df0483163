//! The `key=value` arguments of a provider. Pure.

use std::collections::BTreeMap;

use url::Url;

use crate::api::{self, http_url};

/// Arguments whose values are never shown.
const SECRETS: [&str; 3] = ["access_key_id", "secret_access_key", "session_token"];

/// An error in the arguments. It never contains argument values, which may be secrets.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A word has no `=`.
    #[error("a setting has no value")]
    NoValue,
    /// The name at this position, counted from 1, is invalid.
    #[error(
        "setting number {0} has no valid name: a value with spaces needs double quotes around it"
    )]
    ParseName(usize),
    /// The value of this argument is invalid, for this reason.
    #[error("{0}: {1}")]
    ParseValue(String, &'static str),
    /// This argument is repeated.
    #[error("{0} is set twice")]
    Duplicate(String),
    /// Only one of these two is set.
    #[error("set both {0} and {1}, or neither")]
    HalfPair(&'static str, &'static str),
    /// `endpoint` is not a URL.
    #[error(transparent)]
    ParseEndpoint(#[from] api::Error),
    /// `endpoint` has a part that may be secret.
    #[error("endpoint cannot have a user, a password or a query: remove that part of the URL")]
    EndpointWithSecret,
    /// The provider does not have this argument. The list contains the arguments that it has.
    #[error("unknown setting {0:?}: the settings are {known}", known = .1.join(", "))]
    Unknown(String, Vec<&'static str>),
}

/// The arguments of one entry of `retry_join`. Errors contain no values, which may be secrets.
#[derive(Clone)]
pub struct Arguments {
    given: BTreeMap<String, String>,
    /// The argument names that the provider has looked up.
    known: Vec<&'static str>,
}

impl Arguments {
    /// Splits `key=value key="value with spaces"`.
    ///
    /// # Errors
    /// When the syntax is invalid.
    pub fn parse(entry: &str) -> Result<Self, Error> {
        let mut given = BTreeMap::new();
        let mut rest = entry.trim();
        while !rest.is_empty() {
            let (key, after) = rest.split_once('=').ok_or(Error::NoValue)?;
            let key = key.trim();
            // Do not quote an invalid name in the error: it may be the rest of an unquoted secret.
            if !(1..=32).contains(&key.len())
                || !key.bytes().all(|b| b.is_ascii_lowercase() || b == b'_')
            {
                return Err(Error::ParseName(given.len() + 1));
            }
            let (value, after) =
                value(after.trim_start()).map_err(|why| Error::ParseValue(key.to_owned(), why))?;
            if given.insert(key.to_owned(), value).is_some() {
                return Err(Error::Duplicate(key.to_owned()));
            }
            rest = after.trim_start();
        }
        Ok(Self {
            given,
            known: Vec::new(),
        })
    }

    /// Whether a text has an argument that must not be shown.
    pub fn has_secret(text: &str) -> bool {
        SECRETS.iter().any(|name| {
            text.split(name)
                .skip(1)
                .any(|rest| rest.trim_start().starts_with('='))
        })
    }

    /// The arguments for logs and the API: `provider` first, and secrets as `hidden`.
    pub fn redacted(&self) -> String {
        let mut pairs: Vec<_> = self.given.iter().collect();
        pairs.sort_by_key(|(key, _)| *key != "provider");
        let shown = pairs.into_iter().map(|(key, value)| match value {
            _ if SECRETS.contains(&key.as_str()) => format!("{key}=hidden"),
            _ if value.is_empty()
                || value.contains(|c: char| c.is_whitespace() || "=\"".contains(c)) =>
            {
                format!("{key}={value:?}")
            }
            _ => format!("{key}={value}"),
        });
        shown.collect::<Vec<_>>().join(" ")
    }

    /// Takes an argument. An empty one counts as not set.
    pub fn take(&mut self, name: &'static str) -> Option<String> {
        self.known.push(name);
        self.given.remove(name).filter(|value| !value.is_empty())
    }

    /// The name of an argument that has not been taken.
    pub fn unknown(&self) -> Option<&str> {
        self.given.keys().next().map(String::as_str)
    }

    /// Takes two arguments of which both or none must be set.
    pub(crate) fn take_pair(
        &mut self,
        first: &'static str,
        second: &'static str,
    ) -> Result<Option<(String, String)>, Error> {
        match (self.take(first), self.take(second)) {
            (Some(first), Some(second)) => Ok(Some((first, second))),
            (None, None) => Ok(None),
            _ => Err(Error::HalfPair(first, second)),
        }
    }

    /// Takes the argument `endpoint`.
    pub(crate) fn take_endpoint(&mut self) -> Result<Option<Url>, Error> {
        let url = self
            .take("endpoint")
            .map(|text| http_url("endpoint", &text))
            .transpose()?;
        match url {
            Some(url) if url.authority().contains('@') || url.query().is_some() => {
                Err(Error::EndpointWithSecret)
            }
            url => Ok(url),
        }
    }

    /// Refuses arguments that have not been taken.
    pub(crate) fn finish(self) -> Result<(), Error> {
        match self.unknown() {
            None => Ok(()),
            Some(name) => {
                let known: Vec<_> = self
                    .known
                    .iter()
                    .copied()
                    .filter(|name| *name != "provider")
                    .collect();
                Err(Error::Unknown(name.to_owned(), known))
            }
        }
    }
}

/// Reads a value, which may be quoted. Returns it with the text after it.
fn value(text: &str) -> Result<(String, &str), &'static str> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        let (value, rest) = text.split_at(end);
        return if value.contains(['=', '"']) {
            Err("a value with = needs double quotes around it")
        } else {
            Ok((value.to_owned(), rest))
        };
    };
    let mut value = String::new();
    let mut chars = quoted.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Ok((value, &quoted[at + 1..])),
            '\\' => value.extend(chars.next().map(|(_, c)| c)),
            c => value.push(c),
        }
    }
    Err("a quote is not closed")
}
