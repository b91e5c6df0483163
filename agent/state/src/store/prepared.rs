//! Prepared queries: stored service lookups.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::{Outcome, Refusal};
use super::session::Sessions;
use super::{Change, Indexes};

/// A prepared query, as `/v1/query` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PreparedQuery {
    /// Random id, set by the proposer.
    #[serde(rename = "ID")]
    pub id: Uuid,
    /// Name; may be empty. Unique, ignoring case. For a template, the prefix of the names that it matches.
    pub name: String,
    /// The session that the query is bound to; empty for none. The query is deleted when the session ends.
    pub session: String,
    /// Secret of the token that the query runs with; empty to use the caller's token.
    pub token: String,
    /// Template settings.
    pub template: QueryTemplate,
    /// The service lookup.
    pub service: QueryService,
    /// Settings for DNS answers.
    #[serde(rename = "DNS")]
    pub dns: QueryDns,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

impl PreparedQuery {
    /// The name that ACL `query` rules are matched against. `None` for a query without a name, for which knowing the ID is
    /// enough. A template without a prefix matches every name, so it returns the empty string.
    pub fn ruled_name(&self) -> Option<&str> {
        let is_template = !self.template.kind.is_empty();
        (is_template || !self.name.is_empty()).then_some(&self.name)
    }
}

/// Template settings of a prepared query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct QueryTemplate {
    /// `name_prefix_match`; empty if the query is not a template.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Regular expression whose groups are available as `${match(N)}`.
    pub regexp: String,
    /// Whether tags that expand to the empty string are removed.
    pub remove_empty_tags: bool,
}

/// The service lookup of a prepared query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct QueryService {
    /// Name of the service.
    pub service: String,
    /// Failover to other datacenters.
    pub failover: QueryFailover,
    /// Whether instances with a warning check are excluded.
    pub only_passing: bool,
    /// Checks that are ignored.
    #[serde(rename = "IgnoreCheckIDs")]
    pub ignore_check_ids: Vec<String>,
    /// The node to sort by distance from. `_agent` means the answering agent, and `_ip` the node with the client's address. Empty
    /// for no sorting.
    pub near: String,
    /// Required tags; a leading `!` excludes the tag.
    pub tags: Vec<String>,
    /// Required node metadata.
    pub node_meta: BTreeMap<String, String>,
    /// Required service metadata.
    pub service_meta: BTreeMap<String, String>,
    /// Whether the query returns mesh-capable instances, as with `?connect=true`.
    pub connect: bool,
}

/// Failover when there are no healthy instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct QueryFailover {
    /// Number of nearest datacenters to try first.
    pub nearest_n: u32,
    /// Datacenters to try next, in order.
    pub datacenters: Vec<String>,
}

/// DNS settings of a prepared query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryDns {
    /// TTL as a Go duration; empty to use the TTL from `dns_config`.
    #[serde(rename = "TTL")]
    pub ttl: String,
}

/// A command for prepared queries. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreparedQueryCommand {
    /// Creates a query. Its indexes are ignored.
    Create(Box<PreparedQuery>),
    /// Replaces the query with the same id.
    Update(Box<PreparedQuery>),
    /// Deletes a query. Succeeds also when there is none.
    Delete(Uuid),
}

/// The table of prepared queries.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Prepared {
    pub(super) rows: OrdMap<Uuid, Arc<PreparedQuery>>,
    /// The index of the last change to this table.
    pub(super) index: u64,
}

impl Prepared {
    pub(super) fn restore(rows: Vec<Arc<PreparedQuery>>, index: u64) -> Self {
        let rows = rows.into_iter().map(|row| (row.id, row)).collect();
        Self { rows, index }
    }

    pub(super) fn apply(
        &mut self,
        change: &mut Change<'_>,
        sessions: &Sessions,
        step: &PreparedQueryCommand,
    ) -> Outcome {
        let (query, existing) = match step {
            PreparedQueryCommand::Create(query) => (query, None),
            PreparedQueryCommand::Update(query) => match self.rows.get(&query.id) {
                Some(existing) => (query, Some(existing.create_index)),
                None => return Outcome::refuse(Refusal::MissingQuery, "Query not found"),
            },
            PreparedQueryCommand::Delete(id) => {
                self.remove(change, |query| query.id == *id);
                return Outcome::Done;
            }
        };
        if let Some(refusal) = self.refuse(sessions, query) {
            return refusal;
        }
        let row = PreparedQuery {
            create_index: existing.unwrap_or(change.index),
            modify_index: change.index,
            ..PreparedQuery::clone(query)
        };
        self.rows.insert(row.id, Arc::new(row));
        self.index = change.index;
        change.changed_topics.prepared();
        Outcome::Done
    }

    fn refuse(&self, sessions: &Sessions, query: &PreparedQuery) -> Option<Outcome> {
        let refuse = |why: String| Some(Outcome::refuse(Refusal::InvalidQuery, why));
        if !query.session.is_empty() {
            let id = Uuid::try_parse(&query.session).ok();
            if id.is_none_or(|id| !sessions.rows.contains_key(&id)) {
                return refuse(format!("invalid session {:?}", query.session));
            }
        }
        let is_template = !query.template.kind.is_empty();
        let same = |other: &&Arc<PreparedQuery>| {
            other.id != query.id
                && other.name.eq_ignore_ascii_case(&query.name)
                && other.template.kind.is_empty() != is_template
        };
        let named = !query.name.is_empty() || is_template;
        if named && self.rows.values().any(|other| same(&other)) {
            return refuse(format!(
                "name '{}' aliases an existing query name",
                query.name
            ));
        }
        None
    }

    /// Deletes the queries bound to a session.
    pub(super) fn end_session(&mut self, change: &mut Change<'_>, session: &Uuid) {
        if self.rows.is_empty() {
            return;
        }
        let session = session.to_string();
        self.remove(change, |query| query.session == session);
    }

    fn remove(&mut self, change: &mut Change<'_>, gone: impl Fn(&PreparedQuery) -> bool) {
        let doomed: Vec<Uuid> = self
            .rows
            .values()
            .filter(|query| gone(query))
            .map(|query| query.id)
            .collect();
        for id in &doomed {
            self.rows.remove(id);
        }
        if !doomed.is_empty() {
            self.index = change.index;
            change.changed_topics.prepared();
        }
    }

    /// Finds a query by id, then by name, then the template with the longest matching prefix.
    pub(super) fn find(&self, id_or_name: &str) -> Option<Arc<PreparedQuery>> {
        if let Ok(id) = Uuid::try_parse(id_or_name)
            && let Some(query) = self.rows.get(&id)
        {
            return Some(query.clone());
        }
        let name = id_or_name.to_lowercase();
        let plain = |query: &&Arc<PreparedQuery>| {
            query.template.kind.is_empty() && !name.is_empty() && query.name.to_lowercase() == name
        };
        if let Some(query) = self.rows.values().find(plain) {
            return Some(query.clone());
        }
        let templates = self.rows.values().filter(|query| {
            !query.template.kind.is_empty() && name.starts_with(&query.name.to_lowercase())
        });
        templates.max_by_key(|query| query.name.len()).cloned()
    }

    /// A copy in which every row was last modified at `index`.
    pub(super) fn moved_to(&self, index: u64) -> Self {
        let rows = self.rows.values().map(|row| {
            Arc::new(PreparedQuery {
                create_index: row.create_index.min(index),
                modify_index: index,
                ..PreparedQuery::clone(row)
            })
        });
        Self::restore(rows.collect(), index)
    }

    pub(super) fn indexes(&self) -> Indexes {
        Indexes::same(self.index)
    }
}
