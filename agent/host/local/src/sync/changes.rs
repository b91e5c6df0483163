//! Computes the changes that make the catalog match the agent's local state. Does no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::confirmed::{Confirmed, Entry};
use super::{Cause, Row};
use crate::join::outer_join;
use crate::maintenance;
use crate::table::{CatalogToken, LocalCheck, LocalService, Table};
use agent_state::{Check, CheckStatus, Node, Service};

/// The order of writes. It ensures that no intermediate state of the catalog shows an instance as healthier than it was before or
/// will be afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// The node, if it is missing from the catalog. It comes first, because a service's token cannot create it.
    MissingNode,
    /// A row that must no longer be listed.
    Removal,
    /// A node check that is new or has a worse status. It affects all instances on the node.
    NodeCheck,
    /// A check with a worse status, for an instance that is in the catalog.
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

/// A catalog change that succeeds or fails as a whole.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Change {
    pub(super) row: Row,
    /// The name of the service that the row belongs to; empty for the node.
    pub(super) service_name: String,
    pub(super) content: Content,
    pub(super) priority: Priority,
    /// Whether the catalog shows an instance as healthier than it is until this change is written.
    pub(super) is_bad_news: bool,
    /// The tokens to try, in order. At least one.
    pub(super) tokens: Vec<CatalogToken>,
    /// Whether the next token is tried only after an ACL denial. A change that does not report a failure must not bypass the rate
    /// limit of its token.
    obeys_limit: bool,
    /// Stale catalog rows that this change overwrites. They are removed if the change is refused.
    outdates: Vec<Row>,
}

impl Change {
    /// Whether the servers would give the same response to both changes. Check outputs are ignored: otherwise a constantly
    /// changing output would keep a failed change from ever trying its next token.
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
                        .all(|(a, b)| is_same_but_output(&a.row, &b.row))
            }
            (content, other_content) => content == other_content,
        };
        has_same_content
            && (&self.tokens, self.obeys_limit) == (&other.tokens, other.obeys_limit)
            && self.outdates == other.outdates
    }

    /// Whether the next token is tried after a refusal with this `cause`.
    pub(super) fn tries_next_token(&self, cause: Cause) -> bool {
        cause == Cause::Acl || !self.obeys_limit
    }

    /// Whether an agent token with `node:write` would be enough to write this change.
    pub(super) fn needs_agent_token(&self) -> bool {
        let writes_service = matches!(
            self.content,
            Content::Rows {
                service: Some(_),
                ..
            }
        );
        if !writes_service || self.is_bad_news {
            self.tokens.contains(&CatalogToken::Agent)
        } else {
            self.tokens == [CatalogToken::Agent]
        }
    }

    /// The ID of the service whose checks this change writes, which is empty for the node.
    fn owner(&self) -> Option<&str> {
        match &self.content {
            Content::Rows { checks, .. } => Some(checks.first()?.row.service_id.as_str()),
            Content::Node(_) | Content::Removal => None,
        }
    }

    /// Number of rows that this change writes.
    pub(super) fn rows(&self) -> usize {
        match &self.content {
            Content::Rows { service, checks } => usize::from(service.is_some()) + checks.len(),
            Content::Node(_) | Content::Removal => 1,
        }
    }
}

/// Returns all changes that do not have to wait for another change. `refused` returns the cause if a change was refused with all
/// its tokens.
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

    // Services whose write includes their checks.
    let mut carried = BTreeSet::<&str>::new();
    // Services whose write was refused.
    let mut stuck = BTreeSet::<&str>::new();
    // Services whose obsolete checks must stay in the catalog for now, because other changes to the service are pending.
    let mut changing = BTreeSet::<&str>::new();
    let mut removals = BTreeSet::new();
    for (id, own, theirs) in outer_join(&table.services, &confirmed.services) {
        match (own, theirs) {
            (Some(own), Some(theirs)) if is_same_service(own, theirs) => {}
            (Some(own), _) => {
                let change = diff.service(own, theirs);
                if !change.is_bad_news
                    && table.checks_of(id).any(|check| diff.is_unconfirmed(check))
                {
                    carried.insert(id);
                    changing.insert(id);
                    continue;
                }
                if let Some(theirs) = theirs
                    && refused(&change).is_some()
                {
                    // If only the token has changed, the checks still match the service row in the catalog.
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

    let mut obsolete = Vec::new();
    // The services, or the node, with a critical check whose write was refused.
    let mut down = BTreeSet::new();
    for (_, own, theirs) in outer_join(&table.checks, &confirmed.checks) {
        let Some(own) = own else {
            obsolete.extend(theirs);
            continue;
        };
        let service = own.row.service_id.as_str();
        if theirs.is_some_and(|theirs| is_same_check(own, theirs)) || carried.contains(service) {
            continue;
        }
        if diff.is_unconfirmed(own) {
            changing.insert(service);
            continue;
        }
        let change = diff.check(own);
        if stuck.contains(service) && !change.is_bad_news && !diff.may_change_status(own) {
            continue;
        }

        let cause = refused(&change);
        let is_denied = cause == Some(Cause::Acl);
        // A denied node check does not block services that have valid tokens, because the agent may never get write access to its
        // node.
        let holds_up_others = change.is_bad_news && !(is_denied && service.is_empty());
        if holds_up_others || cause.is_none() {
            changing.insert(service);
        }
        if holds_up_others && cause.is_some() && own.row.status == CheckStatus::Critical {
            down.insert(service);
        }
        all.push(change);
    }

    // A check that has moved to another service may be the only check that keeps an instance out of service. Keep it until the
    // other failures are written.
    let has_bad_news = all
        .iter()
        .any(|change| change.is_bad_news && refused(change).is_none());
    for change in all.iter().filter(|change| refused(change).is_some()) {
        let outdated = change.outdates.iter().cloned();
        removals.extend(outdated.filter(|row| !has_bad_news || matches!(row, Row::Service(_))));
    }

    // For the same reason, a change takes over a check only after the failures of its former owner are written. Failures that
    // take over a check themselves are not awaited, or two services could wait for each other.
    let failing: BTreeSet<String> = all
        .iter()
        .filter(|change| change.is_bad_news && refused(change).is_none())
        .filter(|change| diff.former_owners(change).next().is_none())
        .filter_map(|change| change.owner().map(str::to_owned))
        .collect();
    all.retain(|change| !diff.former_owners(change).any(|id| failing.contains(id)));

    // While a critical check is refused, hold back changes that could put the affected instances into service.
    all.retain(|change| match (&change.row, &change.content) {
        _ if change.is_bad_news => true,
        (Row::Check(_), Content::Rows { checks, .. })
            if checks
                .iter()
                .any(|check| down.contains(&*check.row.service_id)) =>
        {
            false
        }
        _ => change.service_name.is_empty() || !down.contains(""),
    });

    all.extend(removals.into_iter().map(|row| diff.removal(row)));

    obsolete.retain(|check| {
        let service = check.row.service_id.as_str();
        let awaits_successor =
            diff.lacks_all_checks(service) && check.row.check_id != maintenance::id(service);
        !changing.contains(service) && !down.contains("") && !awaits_successor
    });
    all.extend(obsolete.into_iter().map(|check| Change {
        // Removing a critical check makes an instance healthier, so it must not be written before changes that report failures.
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
            obeys_limit: true,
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
            tokens: self.table.tokens_of_service(own),
            obeys_limit: true,
            outdates,
        }
    }

    fn check(&self, own: &LocalCheck) -> Change {
        let is_bad_news = self.is_worse(own);
        let is_new = self.listed(own).is_none_or(|theirs| !theirs.is_certain);
        let priority = if own.row.service_id.is_empty() && (is_bad_news || is_new) {
            Priority::NodeCheck
        } else if is_bad_news {
            Priority::Failure
        } else {
            Priority::Normal
        };
        Change {
            row: Row::Check(own.row.check_id.clone()),
            service_name: own.row.service_name.clone(),
            content: Content::Rows {
                service: None,
                checks: vec![own.into()],
            },
            priority,
            is_bad_news,
            tokens: self.tokens_of_check(own),
            obeys_limit: !self.is_failure(own),
            outdates: Vec::from_iter(self.moved(own)),
        }
    }

    /// Returns the tokens to try for writing a check. A failure or a recovery may use every token. Any other change needs the
    /// registration's token, or the token of the last TTL update or maintenance request (the lent token).
    fn tokens_of_check(&self, own: &LocalCheck) -> Vec<CatalogToken> {
        let registered = self.table.token_of_check(&own.row.check_id);
        let service = self.token_of_service(&own.row.service_id);
        let lent = self.table.lent_token(&own.row);
        let all = [registered, lent, service, Some(&CatalogToken::Agent)];

        let theirs = self.listed(own);
        let is_failure = self.is_failure(own) && !self.is_unproven(own);
        // A node check from a configuration file without a token belongs to the agent itself.
        let is_of_agent = own.token == Some(CatalogToken::Files);
        if is_failure || is_of_agent || self.is_recovery(own) {
            distinct(all)
        } else if theirs.is_some_and(|theirs| !theirs.is_certain) {
            // The catalog's row is uncertain, and may hold a failure that was written with the service's token. So try that token
            // too.
            distinct([registered, lent, service])
        } else {
            distinct([registered, lent])
        }
    }

    /// Builds the change that removes a service or check that the catalog has confirmed.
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
        let check = if is_service {
            None
        } else {
            self.confirmed.checks.get(row.id())
        };
        let lent = check.and_then(|theirs| self.table.lent_token(&theirs.row));
        Change {
            row,
            service_name: name.clone(),
            content: Content::Removal,
            priority: Priority::Removal,
            is_bad_news: is_service,
            tokens: distinct([
                token.as_ref(),
                self.token_of_service(service_id),
                lent,
                Some(&CatalogToken::Agent),
            ]),
            obeys_limit: false,
            outdates: Vec::new(),
        }
    }

    fn token_of_service(&self, id: &str) -> Option<&CatalogToken> {
        self.table.services.get(id).map(|own| &own.token)
    }

    /// The check in the catalog, if it belongs to the same service there.
    fn listed(&self, own: &LocalCheck) -> Option<&Entry<Check>> {
        let theirs = self.confirmed.checks.get(&own.row.check_id);
        theirs.filter(|theirs| theirs.row.service_id == own.row.service_id)
    }

    /// Returns the check's row if it belongs to another service in the catalog. Overwriting it needs permissions for both
    /// services.
    fn moved(&self, own: &LocalCheck) -> Option<Row> {
        let id = &own.row.check_id;
        let has_moved = self.confirmed.checks.contains_key(id) && self.listed(own).is_none();
        has_moved.then(|| Row::Check(id.clone()))
    }

    /// The IDs of the services from which a change takes a check in the catalog.
    fn former_owners<'a>(&'a self, change: &'a Change) -> impl Iterator<Item = &'a str> {
        change.outdates.iter().filter_map(|row| match row {
            Row::Check(id) => Some(self.confirmed.checks.get(id)?.row.service_id.as_str()),
            Row::Node | Row::Service(_) => None,
        })
    }

    /// Whether a service has checks locally, but none of them is in the catalog.
    fn lacks_all_checks(&self, service: &str) -> bool {
        let mut checks = self.table.checks_of(service).peekable();
        !service.is_empty()
            && checks.peek().is_some()
            && checks.all(|own| self.listed(own).is_none())
    }

    /// Whether a check is in the catalog but has not run yet. Its initial status is not a real failure, so the agent token must
    /// not be used to report it.
    fn is_unproven(&self, own: &LocalCheck) -> bool {
        own.awaits_result && self.listed(own).is_some()
    }

    /// Whether a check has kept its status from before a restart, and the catalog may have a worse one that ACLs hide. Such a
    /// check is not written before its first result, so the catalog keeps its status either way.
    fn is_unconfirmed(&self, own: &LocalCheck) -> bool {
        let confirms =
            |theirs: &Entry<Check>| theirs.is_certain && theirs.row.status <= own.row.status;
        own.has_kept_result() && !self.listed(own).is_some_and(confirms)
    }

    fn is_worse(&self, own: &LocalCheck) -> bool {
        own.row.status
            > self
                .listed(own)
                .map_or(CheckStatus::Passing, |theirs| theirs.row.status)
    }

    /// Whether a check does not pass, and is no better than in the catalog.
    fn is_failure(&self, own: &LocalCheck) -> bool {
        own.row.status != CheckStatus::Passing
            && self
                .listed(own)
                .is_none_or(|theirs| theirs.row.status <= own.row.status)
    }

    /// Whether a check's status is better than in the catalog, and the catalog lists the same instance that was checked.
    fn is_recovery(&self, own: &LocalCheck) -> bool {
        let id = &own.row.service_id;
        let services = self
            .table
            .services
            .get(id)
            .zip(self.confirmed.services.get(id));
        self.listed(own)
            .is_some_and(|theirs| own.row.status < theirs.row.status)
            && services.is_none_or(|(own, theirs)| is_same_instance(&own.row, &theirs.row))
    }

    fn may_change_status(&self, own: &LocalCheck) -> bool {
        self.listed(own)
            .is_some_and(|theirs| !theirs.is_certain || theirs.row.status != own.row.status)
    }
}

fn distinct<const N: usize>(candidates: [Option<&CatalogToken>; N]) -> Vec<CatalogToken> {
    let mut tokens = Vec::new();
    for token in candidates.into_iter().flatten() {
        if !tokens.contains(token) {
            tokens.push(token.clone());
        }
    }
    tokens
}

fn is_same_node(own: &Node, theirs: &Node) -> bool {
    own.id == theirs.id
        && own.address == theirs.address
        && own.tagged_addresses == theirs.tagged_addresses
        && own.meta == theirs.meta
}

pub(super) fn is_same_service(own: &LocalService, theirs: &Entry<Service>) -> bool {
    theirs.is_certain
        && own.row == theirs.row
        && Some(&own.token) == theirs.token.as_ref()
        && Some(&own.defined_tags) == theirs.defined_tags.as_ref()
}

/// Whether both rows have the same service name, address and port.
pub(super) fn is_same_instance(own: &Service, theirs: &Service) -> bool {
    (&own.service, &own.address, own.port) == (&theirs.service, &theirs.address, theirs.port)
}

fn is_same_check(own: &LocalCheck, theirs: &Entry<Check>) -> bool {
    theirs.is_certain
        && own.token == theirs.token
        && (own.row == theirs.row
            || (own.defers_output() && is_same_but_output(&own.row, &theirs.row)))
}

fn is_same_but_output(check: &Check, other: &Check) -> bool {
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
    } = check;
    (check_id, name, status, notes) == (&other.check_id, &other.name, &other.status, &other.notes)
        && (service_id, service_name) == (&other.service_id, &other.service_name)
        && (service_tags, kind, interval) == (&other.service_tags, &other.kind, &other.interval)
        && (timeout, exposed_port, definition)
            == (&other.timeout, &other.exposed_port, &other.definition)
}
