//! Intentions between services.
//!
//! `options` are general query parameters, such as `dc` and `stale`. They precede the endpoint's own parameters.

use std::collections::BTreeMap;

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Param, Request, escape_path};

const PATH: &str = "/v1/connect/intentions";

/// The fields of an intention that this project uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Intention {
    /// Intention ID; empty if the intention is defined in a `service-intentions` config entry.
    #[serde(rename = "ID")]
    pub id: String,
    /// Free text.
    pub description: String,
    /// The source service, which opens the connection.
    pub source_name: String,
    /// The destination service, which accepts the connection.
    pub destination_name: String,
    /// `allow` or `deny`; empty if the intention has L7 permissions instead.
    pub action: String,
    /// The L7 permissions.
    #[serde(deserialize_with = "agent_types::go_json::null_is_default")]
    pub permissions: Vec<Value>,
    /// Metadata.
    #[serde(deserialize_with = "agent_types::go_json::null_is_default")]
    pub meta: BTreeMap<String, String>,
    /// If several intentions match, the one with the highest precedence applies.
    pub precedence: i64,
    /// Creation time in RFC 3339.
    pub created_at: String,
}

/// The response to [`check`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Checked {
    /// Whether the connection is allowed.
    pub allowed: bool,
}

/// Identifies an intention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector<'a> {
    /// By its ID.
    Id(&'a str),
    /// By its source and destination services.
    Exact {
        /// The source service.
        source: &'a str,
        /// The destination service.
        destination: &'a str,
    },
}

impl Selector<'_> {
    fn request<T>(self, method: Method, options: &[Param<'_>]) -> Request<T> {
        let options = options.iter().copied();
        match self {
            Self::Id(id) => {
                Request::new(method, format!("{PATH}/{}", escape_path(id))).params(options)
            }
            Self::Exact {
                source,
                destination,
            } => Request::new(method, format!("{PATH}/exact"))
                .params(options)
                .param("source", source)
                .param("destination", destination),
        }
    }
}

/// Lists all intentions.
pub fn list() -> Request<Vec<Intention>> {
    Request::get(PATH)
}

/// Creates an intention with a new ID.
pub fn create(intention: &impl Serialize) -> Request {
    Request::post(PATH).with_json(intention)
}

/// Reads an intention. The response is 404 if it does not exist.
pub fn read(selector: Selector<'_>, options: &[Param<'_>]) -> Request<Intention> {
    selector.request(Method::GET, options)
}

/// Replaces an intention. With [`Selector::Exact`], a missing intention is created.
pub fn write(selector: Selector<'_>, intention: &impl Serialize, options: &[Param<'_>]) -> Request {
    selector.request(Method::PUT, options).with_json(intention)
}

/// Deletes an intention.
pub fn delete(selector: Selector<'_>, options: &[Param<'_>]) -> Request {
    selector.request(Method::DELETE, options)
}

/// Checks whether `source` may connect to `destination`.
pub fn check(source: &str, destination: &str, options: &[Param<'_>]) -> Request<Checked> {
    Request::get(format!("{PATH}/check"))
        .params(options.iter().copied())
        .param("source", source)
        .param("destination", destination)
}

/// Lists the intentions that match a service, in order of precedence. `by` is `source` or `destination`.
/// Consul responds with `null` for a service without intentions.
pub fn matching(
    by: &str,
    service: &str,
    options: &[Param<'_>],
) -> Request<BTreeMap<String, Option<Vec<Intention>>>> {
    Request::get(format!("{PATH}/match"))
        .params(options.iter().copied())
        .param("by", by)
        .param("name", service)
}
