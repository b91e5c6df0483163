//! The requests and responses of the HTTP API, one module for each subject.
//!
//! A function such as [`catalog::nodes`] builds a [`Request`] and sends nothing. [`Client::send`] sends it to an agent and parses
//! the response. The operator sends the same requests through the pod proxy of the Kubernetes API server.
//!
//! Documents that callers print, edit or pass on are [`serde_json::Value`], so that unknown fields are kept.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::{Client, Error, Response};
use agent_types::percent::{COMPONENT, PATH, encode};

pub mod acl;
pub mod agent;
pub mod autopilot;
pub mod catalog;
pub mod config_entry;
pub mod connect;
pub mod coordinate;
pub mod event;
pub mod health;
pub mod history;
pub mod intention;
pub mod keyring;
pub mod kv;
pub mod operator;
pub mod peering;
pub mod prepared_query;
pub mod raft;
mod request;
pub mod service;
pub mod session;
pub mod snapshot;

pub use request::{Param, Request, Unparsed};

/// The response to a request that creates an object with a new ID.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Created {
    /// ID of the object.
    #[serde(rename = "ID")]
    pub id: String,
}

/// Escapes `text` for use in a URL path. Slashes are kept; all other reserved characters are escaped.
pub fn escape_path(text: &str) -> String {
    encode(text, PATH).into_owned()
}

/// Builds a query string with its leading `?`; empty if there are no pairs. A pair without a value becomes a bare name.
pub fn query<'a>(pairs: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        text.push(if text.is_empty() { '?' } else { '&' });
        text.push_str(&encode(name, COMPONENT));
        if let Some(value) = value {
            text.push('=');
            text.push_str(&encode(value, COMPONENT));
        }
    }
    text
}

/// Escapes `text` for use as one segment of a URL path. Agents decode the path before routing, so `%2F` reaches them as a slash.
fn escape_segment(text: &str) -> String {
    encode(text, COMPONENT).into_owned()
}

impl Client {
    /// Sends a GET and decodes the JSON body of a 2xx response.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let response = self.get(path).await?.success()?;
        self.decode(path, &response)
    }

    /// Sends a PUT and decodes the JSON body of a 2xx response.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn put_json<T: DeserializeOwned>(&self, path: &str, body: Bytes) -> Result<T, Error> {
        let response = self.put(path, body).await?.success()?;
        self.decode(path, &response)
    }

    /// Decodes the JSON body of the response to a request for `path`.
    ///
    /// # Errors
    /// [`Error::Decode`], with the whole URL.
    pub fn decode<T: DeserializeOwned>(&self, path: &str, response: &Response) -> Result<T, Error> {
        serde_json::from_slice(&response.body).map_err(|source| Error::Decode {
            url: self.inner.endpoint.url(path),
            source,
        })
    }
}
