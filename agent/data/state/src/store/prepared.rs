//! Prepared queries: stored service lookups.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::{Outcome, Refusal};
use super::secondary_index::SecondaryIndex;
use super::session::Sessions;
use super::{Change, Indexes};
use agent_entries::name::fold;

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

    fn name_term(&self) -> Option<Term> {
        let name = fold(self.ruled_name()?).into();
        Some(if self.template.kind.is_empty() {
            Term::Name(name)
        } else {
            Term::Prefix(name)
        })
    }

    fn terms(&self) -> impl Iterator<Item = Term> + use<> {
        let session =
            (!self.session.is_empty()).then(|| Term::Session(self.session.as_str().into()));
        self.name_term().into_iter().chain(session)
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

/// The terms by which queries are found, other than by their ID. Names are case-folded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Term {
    /// The name of a query that is not a template.
    Name(Box<str>),
    /// The name of a template.
    Prefix(Box<str>),
    Session(Box<str>),
}

/// The table of prepared queries.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Prepared {
    pub(super) rows: OrdMap<Uuid, Arc<PreparedQuery>>,
    by_term: SecondaryIndex<Term, Uuid>,
    /// The index of the last change to this table.
    pub(super) index: u64,
}

impl Prepared {
    pub(super) fn restore(rows: Vec<Arc<PreparedQuery>>, index: u64) -> Self {
        let mut table = Self {
            index,
            ..Self::default()
        };
        for row in rows {
            table.insert(row);
        }
        table
    }

    fn insert(&mut self, row: Arc<PreparedQuery>) {
        if let Some(old) = self.rows.insert(row.id, row.clone()) {
            self.by_term.remove(old.terms(), &old.id);
        }
        self.by_term.insert(row.terms(), &row.id);
    }

    /// The queries with this term, by ID.
    fn with(&self, term: Term) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.by_term.get(term).filter_map(|id| self.rows.get(id))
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
                self.remove(change, id);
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
        self.insert(Arc::new(row));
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
        let mut similar = query
            .name_term()
            .into_iter()
            .flat_map(|term| self.with(term));
        if similar.any(|other| other.id != query.id && other.name.eq_ignore_ascii_case(&query.name))
        {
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
        let term = Term::Session(session.to_string().into());
        let bound: Vec<Uuid> = self.by_term.get(term).copied().collect();
        for id in &bound {
            self.remove(change, id);
        }
    }

    fn remove(&mut self, change: &mut Change<'_>, id: &Uuid) {
        if let Some(old) = self.rows.remove(id) {
            self.by_term.remove(old.terms(), id);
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
        let name = fold(id_or_name);
        let plain = self.with(Term::Name((*name).into())).next();
        plain.or_else(|| self.longest_template(&name)).cloned()
    }

    /// The template with the longest name that is a prefix of this case-folded name.
    fn longest_template(&self, mut name: &str) -> Option<&Arc<PreparedQuery>> {
        let mut matching = Vec::new();
        loop {
            let term = Term::Prefix(name.into());
            matching.extend(self.with(term.clone()));

            // Every shorter prefix in the index is also a prefix of the term that sorts right before this one.
            let Some(Term::Prefix(before)) = self.by_term.term_before(term) else {
                break;
            };
            let shared = name.bytes().zip(before.bytes()).take_while(|(a, b)| a == b);
            name = &name[..name.floor_char_boundary(shared.count())];
        }
        // Compare the stored names, because case folding can change a length.
        matching
            .into_iter()
            .max_by_key(|query| (query.name.len(), query.id))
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
