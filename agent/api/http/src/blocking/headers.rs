//! The response headers that all reads share.

use std::time::Duration;

use serde::Serialize;

use crate::Context;
use crate::response::{Response, Value};
use agent_node::{Consistency, Reply};
use agent_state::{ANONYMOUS_SECRET, GraphQuery, Query};

pub(crate) const INDEX: &str = "X-Consul-Index";
pub(crate) const FILTERED_BY_ACLS: &str = "X-Consul-Results-Filtered-By-Acls";

/// The response headers that all reads share.
pub(crate) struct Headers {
    pub(super) index: u64,
    pub(super) known_leader: bool,
    pub(super) last_contact: u64,
    /// `X-Consul-Effective-Consistency`.
    pub(super) effective: &'static str,
    /// Whether the response includes `X-Consul-Effective-Consistency`, as it does for catalog reads.
    pub(super) has_effective: bool,
    /// For `?cached`: whether the response came from the cache (`X-Cache`), and its age in seconds (`Age`).
    pub(super) cached: Option<(bool, u64)>,
    /// Whether `translate_wan_addrs` is set.
    pub(super) translated: bool,
    /// Whether ACLs removed entries from the result.
    pub(super) filtered: bool,
    /// Whether the request had no token. As in Consul, such a response does not reveal that results were filtered.
    pub(super) anonymous: bool,
}

impl Headers {
    pub(crate) fn new(
        index: u64,
        known_leader: bool,
        last_contact: Duration,
        consistency: Consistency,
    ) -> Self {
        Self {
            index: index.max(1),
            known_leader,
            last_contact: u64::try_from(last_contact.as_millis()).unwrap_or(u64::MAX),
            effective: effective(consistency),
            has_effective: false,
            cached: None,
            translated: false,
            filtered: false,
            anonymous: false,
        }
    }

    /// Records whether ACLs removed entries from the result.
    pub(crate) fn filtered(self, context: &Context, filtered: bool) -> Self {
        Self {
            filtered,
            anonymous: filtered && is_anonymous(context),
            ..self
        }
    }

    /// Whether ACLs removed entries from the result.
    pub(crate) fn is_filtered(&self) -> bool {
        self.filtered
    }

    /// Clears the flag that ACLs removed entries.
    pub(crate) fn unfiltered(self) -> Self {
        Self {
            filtered: false,
            ..self
        }
    }

    /// Enables `X-Consul-Effective-Consistency`.
    pub(crate) fn with_effective_consistency(self) -> Self {
        Self {
            has_effective: true,
            ..self
        }
    }

    /// Adds the headers to a response.
    pub(crate) fn add_to(self, mut response: Response) -> Response {
        let known = if self.known_leader { "true" } else { "false" };
        response.headers.extend([
            (INDEX, Value::Number(self.index)),
            ("X-Consul-Knownleader", Value::Static(known)),
            ("X-Consul-Lastcontact", Value::Number(self.last_contact)),
            ("X-Consul-Query-Backend", Value::Static("blocking-query")),
        ]);
        if self.translated {
            response.set("X-Consul-Translate-Addresses", Value::Static("true"));
        }
        if self.filtered && !self.anonymous {
            response.set(FILTERED_BY_ACLS, Value::Static("true"));
        }
        if self.has_effective {
            response.set(
                "X-Consul-Effective-Consistency",
                Value::Static(self.effective),
            );
            if let Some((hit, age)) = self.cached {
                let word = if hit { "HIT" } else { "MISS" };
                response.set("X-Cache", Value::Static(word));
                if hit {
                    response.set("Age", Value::Number(age));
                }
            }
        }
        response
    }
}

/// The part of [`Headers`] that some responses repeat in their body.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct BodyMeta {
    index: u64,
    /// Time since the last contact with the leader, in nanoseconds.
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
    not_modified: bool,
    backend: u8,
    #[serde(rename = "ResultsFilteredByACLs")]
    results_filtered_by_acls: bool,
}

impl BodyMeta {
    /// Builds the metadata for a response body. `consistency_level` is empty for transactions.
    pub(crate) fn of<T>(
        context: &Context,
        reply: &Reply<T>,
        consistency_level: &'static str,
    ) -> Self {
        Self {
            index: reply.index.max(1),
            last_contact: u64::try_from(reply.last_contact.as_nanos()).unwrap_or(u64::MAX),
            known_leader: reply.known_leader,
            consistency_level,
            not_modified: false,
            backend: 0,
            results_filtered_by_acls: reply.filtered && !is_anonymous(context),
        }
    }
}

/// Sets the header for ACL-filtered results on a response that does not use [`Headers`].
pub(crate) fn mark_filtered(
    context: &Context,
    mut response: Response,
    is_filtered: bool,
) -> Response {
    if is_filtered && !is_anonymous(context) {
        response.set(FILTERED_BY_ACLS, Value::Static("true"));
    }
    response
}

fn is_anonymous(context: &Context) -> bool {
    context.node().secret() == ANONYMOUS_SECRET
}

/// Adds the leader headers to a response that does not use the rest of [`Headers`].
pub(crate) fn set_leader_headers<T>(response: &mut Response, reply: &Reply<T>) {
    let known = if reply.known_leader { "true" } else { "false" };
    let last_contact = u64::try_from(reply.last_contact.as_millis()).unwrap_or(u64::MAX);
    response.set("X-Consul-Knownleader", Value::Static(known));
    response.set("X-Consul-Lastcontact", Value::Number(last_contact));
}

/// Whether Consul sends `X-Consul-Effective-Consistency` for this read.
pub(super) fn has_effective(query: &Query) -> bool {
    query.is_of_catalog()
        || matches!(
            query,
            Query::NodeInfos { .. }
                | Query::CatalogSummary(_)
                | Query::Graph(
                    GraphQuery::Topology(_)
                        | GraphQuery::Gateway { .. }
                        | GraphQuery::Connection { .. }
                )
                | Query::Merged(_)
                | Query::IngressHealth { .. }
                | Query::GatewayServices { .. }
                | Query::Chain(_)
                | Query::ExportedServices
                | Query::PreparedQuery { .. }
                | Query::PreparedQueries
                | Query::ListedPreparedQuery { .. }
        )
}

/// The value of `X-Consul-Effective-Consistency`.
pub(crate) fn effective(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::Default => "leader",
        Consistency::Consistent => "consistent",
        Consistency::Stale => "stale",
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;

    use super::*;
    use crate::response;

    #[test]
    fn filtered_by_acls_header_is_omitted_for_anonymous_requests() {
        for (anonymous, shown) in [(false, true), (true, false)] {
            let headers = Headers {
                index: 1,
                known_leader: true,
                last_contact: 0,
                effective: "leader",
                has_effective: false,
                cached: None,
                translated: false,
                filtered: true,
                anonymous,
            };
            let response = headers.add_to(response::empty(StatusCode::OK));
            let mut names = response.headers.iter().map(|(name, _)| *name);
            let found = names.any(|name| name == "X-Consul-Results-Filtered-By-Acls");
            assert_eq!(found, shown);
        }
    }
}
