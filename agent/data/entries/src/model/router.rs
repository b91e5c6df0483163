//! `service-router` and `service-splitter`.

use indexmap::IndexSet;
use serde::{Deserialize, Serialize};

use super::{Block, Float, List, Map, Timeout, as_text, blocks, is_default, is_left_out};

/// A `service-router` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceRouter {
    #[serde(skip_serializing_if = "is_left_out")]
    pub routes: List<Route>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// Sends the requests that match to a destination.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Route {
    #[serde(skip_serializing_if = "is_default")]
    pub r#match: Block<RouteMatch>,
    #[serde(skip_serializing_if = "is_default")]
    pub destination: Block<RouteDestination>,
}

/// The requests that a route applies to.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RouteMatch {
    #[serde(rename = "HTTP", skip_serializing_if = "is_default")]
    pub http: Block<HttpMatch>,
}

/// Conditions that a request must all meet.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HttpMatch {
    #[serde(skip_serializing_if = "is_default")]
    pub path_exact: String,
    #[serde(skip_serializing_if = "is_default")]
    pub path_prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub path_regex: String,
    #[serde(skip_serializing_if = "is_default")]
    pub case_insensitive: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub header: Vec<HeaderMatch>,
    #[serde(skip_serializing_if = "is_default")]
    pub query_param: Vec<QueryParamMatch>,
    #[serde(skip_serializing_if = "is_default")]
    pub methods: Vec<String>,
}

/// A condition on a header, in a route or in the permission of an intention.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HeaderMatch {
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub present: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub exact: String,
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub suffix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub contains: String,
    #[serde(skip_serializing_if = "is_default")]
    pub regex: String,
    #[serde(skip_serializing_if = "is_default")]
    pub invert: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ignore_case: bool,
}

/// A condition on a query parameter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryParamMatch {
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub present: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub exact: String,
    #[serde(skip_serializing_if = "is_default")]
    pub regex: String,
}

/// Where a route sends its requests, and how.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RouteDestination {
    /// Empty for the router's own service.
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub prefix_rewrite: String,
    #[serde(serialize_with = "as_text", skip_serializing_if = "is_default")]
    pub request_timeout: Timeout,
    #[serde(serialize_with = "as_text", skip_serializing_if = "is_default")]
    pub idle_timeout: Timeout,
    #[serde(skip_serializing_if = "is_default")]
    pub num_retries: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on_connect_failure: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on_status_codes: Vec<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Block<HeaderModifiers>,
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Block<HeaderModifiers>,
}

/// Changes to the headers of a request or a response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HeaderModifiers {
    #[serde(skip_serializing_if = "is_default")]
    pub add: Map<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub set: Map<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub remove: Vec<String>,
}

/// A `service-splitter` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSplitter {
    #[serde(skip_serializing_if = "is_left_out")]
    pub splits: List<Split>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// A share of the requests to a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Split {
    /// A percentage with two decimals.
    pub weight: Float,
    /// Empty for the splitter's own service.
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Block<HeaderModifiers>,
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Block<HeaderModifiers>,
}

impl HeaderModifiers {
    /// Combines the modifiers of a split and of a nested split. If both modify a header, the nested split wins.
    pub(crate) fn with_nested(&self, nested: &Self) -> Self {
        let merged = |outer: &Map<String>, inner: &Map<String>| {
            let pairs = outer.iter().chain(inner.iter());
            pairs
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect()
        };
        let removed: IndexSet<&String> = self.remove.iter().chain(&nested.remove).collect();
        Self {
            add: merged(&self.add, &nested.add),
            set: merged(&self.set, &nested.set),
            remove: removed.into_iter().cloned().collect(),
        }
    }
}

blocks!(RouteMatch, HttpMatch, RouteDestination, HeaderModifiers);
