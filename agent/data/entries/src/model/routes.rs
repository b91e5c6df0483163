//! `http-route` and `tcp-route`, the routes of API gateways.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Block, ExtAuthz, Jwt, Limits, List, Map, Reference, ServiceTls, Status, Timeout, blocks,
    is_default, optional,
};
use crate::central_config::is_empty;

/// An `http-route` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HttpRoute {
    pub parents: List<Reference>,
    pub rules: List<Rule>,
    pub hostnames: List<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
    pub status: Status,
}

/// Sends the requests that meet one of its matches to its services.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Rule {
    pub filters: Filters,
    pub response_filters: ResponseFilters,
    pub matches: List<RuleMatch>,
    pub services: List<HttpService>,
}

/// Conditions that a request must all meet.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RuleMatch {
    pub headers: List<HeaderComparison>,
    pub method: String,
    pub path: PathComparison,
    pub query: List<QueryComparison>,
}

/// A condition on a header.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HeaderComparison {
    pub r#match: String,
    pub name: String,
    pub value: String,
    #[serde(skip_serializing_if = "is_default")]
    pub invert: bool,
}

/// A condition on the path.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PathComparison {
    pub r#match: String,
    pub value: String,
}

/// A condition on a query parameter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryComparison {
    pub r#match: String,
    pub name: String,
    pub value: String,
}

/// A service of a rule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HttpService {
    pub name: String,
    #[serde(deserialize_with = "optional")]
    pub weight: Option<i64>,
    pub filters: Filters,
    pub response_filters: ResponseFilters,
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Block<ServiceTls>,
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Block<Limits>,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
}

/// What a rule or one of its services does to a request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Filters {
    pub headers: List<HeaderFilter>,
    #[serde(rename = "URLRewrite", skip_serializing_if = "is_default")]
    pub url_rewrite: Block<UrlRewrite>,
    #[serde(skip_serializing_if = "is_default")]
    pub retry_filter: Block<RetryFilter>,
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_filter: Block<TimeoutFilter>,
    #[serde(rename = "JWT", skip_serializing_if = "is_default")]
    pub jwt: Block<Jwt>,
    #[serde(skip_serializing_if = "is_default")]
    pub ext_proc: Vec<ExtProc>,
    #[serde(skip_serializing_if = "is_default")]
    pub ext_authz: Block<ExtAuthz>,
}

/// What a rule or one of its services does to a response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResponseFilters {
    pub headers: List<HeaderFilter>,
}

/// Changes to headers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HeaderFilter {
    pub add: Map<String>,
    pub remove: List<String>,
    pub set: Map<String>,
}

/// Replaces the part of the path that has matched.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UrlRewrite {
    pub path: String,
}

/// When a request is repeated.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RetryFilter {
    pub num_retries: i64,
    pub retry_on: List<String>,
    pub retry_on_status_codes: List<i64>,
    pub retry_on_connect_failure: bool,
}

/// The timeouts of a request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TimeoutFilter {
    pub request_timeout: Timeout,
    pub idle_timeout: Timeout,
}

/// Settings for the Envoy extension `builtin/ext-proc`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExtProc {
    #[serde(skip_serializing_if = "is_default")]
    pub stat_prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
    #[serde(skip_serializing_if = "is_empty")]
    pub overrides: Value,
}

/// A `tcp-route` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TcpRoute {
    pub parents: List<Reference>,
    pub services: List<TcpService>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
    pub status: Status,
}

/// The service of a TCP route.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TcpService {
    pub name: String,
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Block<ServiceTls>,
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Block<Limits>,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
}

blocks!(UrlRewrite, RetryFilter, TimeoutFilter);
