//! The changes that make the catalog equal to the table. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::confirmed::{Confirmed, Entry};
use super::{Cause, Row};
use crate::join::outer_join;
use crate::table::{CatalogToken, LocalCheck, LocalService, Table};
use agent_state::{Check, CheckStatus, Node, SERF_HEALTH, Service};

/// The order of writes. Between two of them, the catalog shows no instance as healthier than it was or will be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// The node while the catalog lacks it: the token of a service cannot create it.
    MissingNode,
    /// A row that must no longer be listed.
    Removal,
    /// A new or worse check of the node, which counts for all its instances.
    NodeCheck,
    /// A worse check of an instance that is listed.
    Failure,
    /// Everything else.
    Normal,
}

/// What a change writes.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Content {
    Node(Arc<Node>),
    /// A service with all its checks, or one check.
    Rows {
        service: Option<Entry<Service>>,
        checks: Vec<Entry<Check>>,
    },
    Removal,
}

/// The unit that succeeds or fails as a whole.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Change {
    pub(super) row: Row,
    /// The name of the service that the row belongs to; empty for the node.
    pub(super) service_name: String,
    pub(super) content: Content,
    pub(super) priority: Priority,
    /// Whether the catalog shows an instance as healthier than it is, until this is written.
    pub(super) is_bad_news: bool,
    /// The tokens to try, in order. At least one.
    pub(super) tokens: Vec<CatalogToken>,
    /// Rows of the catalog that this change overwrites, and that are wrong: they are removed if it is refused.
    outdates: Vec<Row>,
}

impl Change {
    /// Whether the servers would answer both alike. Outputs do not count: one that changes all the time would keep a
    /// failure from ever reaching its next token.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let has_same_content = match (&self.content, &other.content) {
            (
                Content::Rows { service, checks },
                Content::Rows {
                    service: other_service,
                    checks: other_checks,
                },
            ) => {
                service == other_service
                    && checks.len() == other_checks.len()
                    && (checks.iter().zip(other_checks))
                        .all(|(one, other)| is_same_but_output(&one.row, &other.row))
            }
            (one, other) => one == other,
        };
        has_same_content && self.tokens == other.tokens && self.outdates == other.outdates
    }

    /// Number of rows that it writes.
    pub(super) fn rows(&self) -> usize {
        match &self.content {
            Content::Rows { service, checks } => usize::from(service.is_some()) + checks.len(),
            Content::Node(_) | Content::Removal => 1,
        }
    }
}

/// All changes that do not have to wait for another one. `refused` says why a change was refused with all its tokens.
pub(super) fn changes(
    table: &Table,
    confirmed: &Confirmed,
    refused: impl Fn(&Change) -> Option<Cause>,
) -> Vec<Change> {
    let diff = Diff { table, confirmed };
    let mut all = Vec::from_iter(diff.node());
    if is_name_taken(table, confirmed) {
        return all;
    }
    // Services whose checks travel with them, those whose write was refused, and those that keep their old checks for now.
    let (mut carried, mut stuck, mut changing) =
        <(BTreeSet<&str>, BTreeSet<&str>, BTreeSet<&str>)>::default();
    let mut removals = BTreeSet::new();
    for (id, own, theirs) in outer_join(&table.services, &confirmed.services) {
        match (own, theirs) {
            (Some(own), Some(theirs)) if is_same_service(own, theirs) => {}
            (Some(own), _) => {
                let change = diff.service(own, theirs);
                if let Some(theirs) = theirs.filter(|_| refused(&change).is_some()) {
                    // If only the token is new, the checks fit the row that the catalog has.
                    if !theirs.is_certain || own.row != theirs.row {
                        stuck.insert(id);
                    }
                } else {
                    carried.insert(id);
                    changing.insert(id);
                }
                all.push(change);
            }
            (None, _) => {
                removals.insert(Row::Service(id.clone()));
                changing.insert(id);
            }
        }
    }
    // The services, or the node, with a critical check that is refused.
    let (mut obsolete, mut down) = (Vec::new(), BTreeSet::new());
    for (_, own, theirs) in outer_join(&table.checks, &confirmed.checks) {
        let Some(own) = own else {
            obsolete.extend(theirs.filter(|theirs| theirs.row.check_id != SERF_HEALTH));
            continue;
        };
        let service = own.row.service_id.as_str();
        if theirs.is_some_and(|theirs| is_same_check(own, theirs)) || carried.contains(service) {
            continue;
        }
        let change = diff.check(own);
        if stuck.contains(service) && !change.is_bad_news && !diff.is_status_change(own) {
            continue;
        }
        let cause = refused(&change);
        if change.is_bad_news || cause.is_none() {
            changing.insert(service);
        }
        if change.is_bad_news && own.row.status == CheckStatus::Critical {
            if cause.is_some() && !(service.is_empty() && own.awaits_result) {
                down.insert(service);
            }
            // Servers before 0.5.0 let the agent's token remove an instance, but not report it as failed.
            if !service.is_empty() && cause == Some(Cause::Acl) && !diff.is_unproven(own) {
                removals.insert(Row::Service(service.to_owned()));
            }
        }
        all.push(change);
    }
    // A check that has moved may be all that keeps an instance out of service, until other failures are written.
    let has_bad_news = all
        .iter()
        .any(|change| change.is_bad_news && refused(change).is_none());
    for change in all.iter().filter(|change| refused(change).is_some()) {
        let outdated = change.outdates.iter().cloned();
        removals.extend(outdated.filter(|row| !has_bad_news || matches!(row, Row::Service(_))));
    }
    // Without those checks, good news would put instances into service.
    all.retain(|change| match (&change.row, &change.content) {
        _ if change.is_bad_news => true,
        (Row::Check(_), Content::Rows { checks, .. })
            if checks.iter().any(|one| down.contains(&*one.row.service_id)) =>
        {
            false
        }
        _ => change.service_name.is_empty() || !down.contains(""),
    });
    all.extend(removals.into_iter().map(|row| diff.removal(row)));
    obsolete.retain(|check| {
        let service = check.row.service_id.as_str();
        !changing.contains(service) && !down.contains("") && !diff.lacks_all_checks(service)
    });
    all.extend(obsolete.into_iter().map(|check| Change {
        // The end of a critical check is good news, which must not overtake bad news.
        priority: Priority::Normal,
        ..diff.removal(Row::Check(check.row.check_id.clone()))
    }));
    all
}

/// Whether the rows under this node's name belong to another node.
pub(super) fn is_name_taken(table: &Table, confirmed: &Confirmed) -> bool {
    let owner = confirmed.node.as_ref().and_then(|node| node.id);
    owner.is_some() && owner != table.node.id
}

struct Diff<'a> {
    table: &'a Table,
    confirmed: &'a Confirmed,
}

impl Diff<'_> {
    fn node(&self) -> Option<Change> {
        let own = &self.table.node;
        let priority = match &self.confirmed.node {
            None => Priority::MissingNode,
            Some(theirs) if is_same_node(own, theirs) => return None,
            Some(_) => Priority::Normal,
        };
        Some(Change {
            row: Row::Node,
            service_name: String::new(),
            content: Content::Node(own.clone()),
            priority,
            is_bad_news: false,
            tokens: vec![CatalogToken::Agent],
            outdates: Vec::new(),
        })
    }

    fn service(&self, own: &LocalService, theirs: Option<&Entry<Service>>) -> Change {
        let row = Row::Service(own.row.id.clone());
        let checks = || self.table.checks_of(&own.row.id);
        let is_replaced = theirs.is_some_and(|theirs| !is_same_instance(&own.row, &theirs.row));
        let mut outdates: Vec<Row> = checks().filter_map(|check| self.moved(check)).collect();
        outdates.extend(is_replaced.then(|| row.clone()));
        let is_bad_news =
            is_replaced || (theirs.is_some() && checks().any(|check| self.is_worse(check)));
        Change {
            row,
            service_name: own.row.service.clone(),
            content: Content::Rows {
                service: Some(own.into()),
                checks: checks().map(Entry::from).collect(),
            },
            priority: if is_bad_news {
                Priority::Failure
            } else {
                Priority::Normal
            },
            is_bad_news,
            tokens: vec![own.token.clone()],
            outdates,
        }
    }

    fn check(&self, own: &LocalCheck) -> Change {
        let (status, theirs) = (own.row.status, self.listed(own));
        let is_bad_news = self.is_worse(own);
        let is_new = theirs.is_none_or(|theirs| !theirs.is_certain);
        let priority = if own.row.service_id.is_empty() && (is_bad_news || is_new) {
            Priority::NodeCheck
        } else if is_bad_news {
            Priority::Failure
        } else {
            Priority::Normal
        };
        let mut tokens = self.tokens(own.token.as_ref(), &own.row.service_id);
        let is_good_news = status == CheckStatus::Passing
            || theirs.is_some_and(|theirs| status < theirs.row.status);
        // A check of the node in a file without a token is the agent's own. Its failure would otherwise never end.
        let is_of_agent = own.token == Some(CatalogToken::Files);
        // Good news needs the token of the registration, and so does a check that would overwrite the leader's.
        if own.row.check_id == SERF_HEALTH
            || (!is_of_agent && (is_good_news || self.is_unproven(own)))
        {
            tokens.truncate(1);
        }
        Change {
            row: Row::Check(own.row.check_id.clone()),
            service_name: own.row.service_name.clone(),
            content: Content::Rows {
                service: None,
                checks: vec![own.into()],
            },
            priority,
            is_bad_news,
            tokens,
            outdates: Vec::from_iter(self.moved(own)),
        }
    }

    /// The removal of a service or check that is confirmed.
    fn removal(&self, row: Row) -> Change {
        let is_service = matches!(row, Row::Service(_));
        let (token, service_id, name) = if is_service {
            let theirs = &self.confirmed.services[row.id()];
            (&theirs.token, &theirs.row.id, &theirs.row.service)
        } else {
            let theirs = &self.confirmed.checks[row.id()];
            (
                &theirs.token,
                &theirs.row.service_id,
                &theirs.row.service_name,
            )
        };
        Change {
            row,
            service_name: name.clone(),
            content: Content::Removal,
            priority: Priority::Removal,
            is_bad_news: is_service,
            tokens: self.tokens(token.as_ref(), service_id),
            outdates: Vec::new(),
        }
    }

    /// The token of a row, that of its service, and that of the agent.
    fn tokens(&self, own: Option<&CatalogToken>, service_id: &str) -> Vec<CatalogToken> {
        let service = self.table.services.get(service_id).map(|own| &own.token);
        let tokens = [own, service, Some(&CatalogToken::Agent)];
        let mut tokens: Vec<_> = tokens.into_iter().flatten().cloned().collect();
        tokens.dedup();
        tokens
    }

    /// The check in the catalog, if it belongs to the same service there.
    fn listed(&self, own: &LocalCheck) -> Option<&Entry<Check>> {
        let theirs = self.confirmed.checks.get(&own.row.check_id);
        theirs.filter(|theirs| theirs.row.service_id == own.row.service_id)
    }

    /// The check in the catalog, if it belongs to another service there. To overwrite it needs permissions for both.
    fn moved(&self, own: &LocalCheck) -> Option<Row> {
        let id = &own.row.check_id;
        let has_moved = id != SERF_HEALTH
            && self.confirmed.checks.contains_key(id)
            && self.listed(own).is_none();
        has_moved.then(|| Row::Check(id.clone()))
    }

    /// Whether a service has checks, of which the catalog has none.
    fn lacks_all_checks(&self, service: &str) -> bool {
        let mut checks = self.table.checks_of(service).peekable();
        !service.is_empty()
            && checks.peek().is_some()
            && checks.all(|own| self.listed(own).is_none())
    }

    /// Whether a listed check has had no result since the agent started. Its initial status must not use the agent's token:
    /// without the token of its registration, a healthy instance could not return.
    fn is_unproven(&self, own: &LocalCheck) -> bool {
        own.awaits_result && self.listed(own).is_some()
    }

    fn is_worse(&self, own: &LocalCheck) -> bool {
        own.row.status
            > self
                .listed(own)
                .map_or(CheckStatus::Passing, |theirs| theirs.row.status)
    }

    fn is_status_change(&self, own: &LocalCheck) -> bool {
        self.listed(own)
            .is_some_and(|theirs| theirs.row.status != own.row.status)
    }
}

fn is_same_node(own: &Node, theirs: &Node) -> bool {
    own.id == theirs.id
        && own.address == theirs.address
        && own.tagged_addresses == theirs.tagged_addresses
        && own.meta == theirs.meta
}

fn is_same_service(own: &LocalService, theirs: &Entry<Service>) -> bool {
    theirs.is_certain
        && own.row == theirs.row
        && Some(&own.token) == theirs.token.as_ref()
        && Some(&own.defined_tags) == theirs.defined_tags.as_ref()
}

/// Whether the catalog's row leads to the registered instance.
fn is_same_instance(own: &Service, theirs: &Service) -> bool {
    (&own.service, &own.address, own.port) == (&theirs.service, &theirs.address, theirs.port)
}

fn is_same_check(own: &LocalCheck, theirs: &Entry<Check>) -> bool {
    theirs.is_certain
        && own.token == theirs.token
        && (own.row == theirs.row
            || (own.defers_output() && is_same_but_output(&own.row, &theirs.row)))
}

fn is_same_but_output(one: &Check, other: &Check) -> bool {
    let Check {
        check_id,
        name,
        status,
        notes,
        service_id,
        service_name,
        service_tags,
        kind,
        interval,
        timeout,
        exposed_port,
        definition,
        node: _,
        output: _,
        create_index: _,
        modify_index: _,
    } = one;
    (check_id, name, status, notes) == (&other.check_id, &other.name, &other.status, &other.notes)
        && (service_id, service_name) == (&other.service_id, &other.service_name)
        && (service_tags, kind, interval) == (&other.service_tags, &other.kind, &other.interval)
        && (timeout, exposed_port, definition)
            == (&other.timeout, &other.exposed_port, &other.definition)
}
