//! The permissions that each [`Query`] needs, and the filter for its answer. Both matches are exhaustive, so that a new
//! query cannot be added without a rule.

#![deny(clippy::wildcard_enum_match_arm)]

use std::sync::Arc;

use super::login::without_secrets;
use super::{Access, Denied, ResolvedToken, Resource, config_entry_permissions};
use agent_state::{
    AclAnswer, AclMethod, AclQuery, AclToken, Answer, Check, Difference, GraphAnswer, GraphQuery,
    Mergeable, NodeInfo, PreparedQuery, Query, RevisedTable, RevisionAnswer, RowVersion,
    SERF_HEALTH, ServiceHealth, TxnResult,
};

use Access::{List, Read, Write};

/// Shown in place of a secret.
pub const HIDDEN_SECRET: &str = "<hidden>";

impl ResolvedToken {
    /// Checks whether the token may run a query at all. [`ResolvedToken::filter`] then removes the rows that it may not
    /// read.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn check_query(&self, query: &Query) -> Result<(), Denied> {
        self.admit_query(query).map(|_| ())
    }

    /// Like [`ResolvedToken::check_query`], but returns `Ok(false)` if the token may run the query but may not read any of its
    /// rows.
    fn admit_query(&self, query: &Query) -> Result<bool, Denied> {
        let checked = match query {
            // These answers cannot be filtered by row, because their rows do not name the queried service. So check the service
            // here.
            Query::MeshHealth { service, .. }
            | Query::IngressHealth { service, .. }
            | Query::Merged(Mergeable::Mesh { service, .. } | Mergeable::Ingress { service, .. })
            | Query::VirtualIp { service } => {
                return Ok(self.may(Resource::Service, service, Read));
            }
            Query::KvGet { key } => self.need(Resource::Key, key, Read),
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } if self.key_list_policy() => {
                self.need(Resource::Key, prefix, List)
            }
            Query::KvPage(query) if self.key_list_policy() => {
                self.need(Resource::Key, &query.prefix, List)
            }
            Query::Autopilot | Query::CaConfig | Query::History => {
                self.need(Resource::Operator, "", Read)
            }
            Query::Entry { kind, name } => config_entry_permissions::need(self, kind, name, Read),
            Query::Chain(asked) => self.need(Resource::Service, &asked.service, Read),
            Query::GatewayServices { gateway } => self.need(Resource::Service, gateway, Read),
            Query::Revisions(query) => self.check_history(query.scope()),
            Query::Graph(query) => self.check_graph_query(query),
            Query::ExportedServices => self.need(Resource::Mesh, "", Read),
            Query::Acl(query) => self.check_acl_query(query),
            Query::Noop
            | Query::ClusterId
            | Query::KvList { .. }
            | Query::KvKeys { .. }
            | Query::KvPage(_)
            | Query::Nodes { .. }
            | Query::Node { .. }
            | Query::Services { .. }
            | Query::ServiceGroup(_)
            | Query::ServiceNodes { .. }
            | Query::NodeServices { .. }
            | Query::NodeChecks { .. }
            | Query::ServiceChecks { .. }
            | Query::StateChecks { .. }
            | Query::ServiceHealth { .. }
            | Query::Session { .. }
            | Query::Sessions
            | Query::NodeSessions { .. }
            | Query::Txn(_)
            | Query::AddressOwners { .. }
            | Query::Instances { .. }
            | Query::ChecksWithMeta { .. }
            | Query::PreparedQueries
            | Query::PreparedQuery { .. }
            | Query::ListedPreparedQuery { .. }
            | Query::PreparedSearch(_)
            | Query::Coordinates
            | Query::NodeCoordinate { .. }
            | Query::Entries { .. }
            | Query::Merged(
                Mergeable::Instances { .. } | Mergeable::Node { .. } | Mergeable::Health { .. },
            )
            | Query::NodeInfos { .. }
            | Query::NodeInventory { .. }
            | Query::CatalogSummary(_)
            | Query::CaRoots => Ok(()),
        };
        checked.map(|()| true)
    }

    fn check_graph_query(&self, query: &GraphQuery) -> Result<(), Denied> {
        let service = match query {
            GraphQuery::Topology(request) => &request.service,
            GraphQuery::Gateway { gateway } | GraphQuery::Intentions { gateway } => gateway,
            GraphQuery::Connection { destination, .. } => destination,
            GraphQuery::Between { destination, .. } => {
                return self.need(Resource::Intention, destination, Read);
            }
            // The answer is filtered.
            GraphQuery::Intention { .. } => return Ok(()),
            GraphQuery::Matching { services, .. } => {
                let mut services = services.iter();
                return services.try_for_each(|name| self.need(Resource::Intention, name, Read));
            }
        };
        self.need(Resource::Service, service, Read)
    }

    /// Checks a query of the ACL tables. Anybody who knows a token's secret may read that token.
    fn check_acl_query(&self, query: &AclQuery) -> Result<(), Denied> {
        match query {
            AclQuery::Grants | AclQuery::SecretToken(_) => Ok(()),
            AclQuery::Tokens(_)
            | AclQuery::Token(_)
            | AclQuery::Policies
            | AclQuery::Policy(_)
            | AclQuery::PolicyNamed(_)
            | AclQuery::Roles(_)
            | AclQuery::Role(_)
            | AclQuery::RoleNamed(_)
            | AclQuery::Methods
            | AclQuery::Method(_)
            | AclQuery::BindingRules(_)
            | AclQuery::BindingRule(_) => self.need(Resource::Acl, "", Read),
        }
    }

    /// A query to run instead of `query`, if the answer to `query` would lack the data that is needed to filter it.
    pub(super) fn broader_query(&self, query: &Query) -> Option<Query> {
        let is_summary = matches!(query, Query::CatalogSummary(_));
        (is_summary && !self.sees_catalog()).then_some(Query::NodeInfos { node: None })
    }

    /// Whether the token may read every row of a list that can be long, so that the rows need no check.
    fn sees_all_rows(&self, query: &Query) -> bool {
        if query.is_of_catalog()
            || matches!(query, Query::NodeInfos { .. } | Query::CatalogSummary(_))
        {
            self.sees_catalog()
        } else if matches!(query, Query::Coordinates) {
            self.may_all(Resource::Node, Read)
        } else if matches!(query, Query::Sessions) {
            self.may_all(Resource::Session, Read)
        } else if matches!(query, Query::PreparedQueries) {
            self.may_all(Resource::Query, Read) && self.may(Resource::Acl, "", Write)
        } else {
            query
                .key_prefix()
                .is_some_and(|prefix| self.may_below(Resource::Key, prefix, Read))
        }
    }

    /// Whether the token can read every node and service, so that catalog and health answers need no filter.
    pub fn sees_catalog(&self) -> bool {
        self.may_all(Resource::Node, Read) && self.may_all(Resource::Service, Read)
    }

    fn sees_instance(&self, node: &str, service: &str) -> bool {
        self.may(Resource::Service, service, Read) && self.may(Resource::Node, node, Read)
    }

    fn sees_check(&self, check: &Check) -> bool {
        let service = check.service_name.as_str();
        self.may(Resource::Node, &check.node, Read)
            && (service.is_empty() || self.may(Resource::Service, service, Read))
    }

    /// Removes from the answer to `query` what the token may not read. Returns whether anything was removed.
    pub fn filter(&self, query: &Query, answer: &mut Answer) -> bool {
        if self.sees_all_rows(query) {
            return false;
        }
        match answer {
            // Not normally reached, because `Permissions::answer` builds these answers from readable rows only.
            Answer::KvList(entries) => {
                keep(entries, |entry| self.may(Resource::Key, entry.key(), Read))
            }
            Answer::Keys(keys) if query.key_prefix().is_some() => keep(keys, |_| false),
            Answer::CatalogUsage(usage) => {
                **usage = agent_state::CatalogUsage::default();
                true
            }
            Answer::CatalogOverview(overview) => {
                **overview = agent_state::CatalogOverview::default();
                true
            }
            Answer::KvPage(page) => {
                **page = agent_state::KvPage::default();
                true
            }
            Answer::Nodes(nodes) => keep(nodes, |node| self.may(Resource::Node, &node.node, Read)),
            Answer::Node(node) => keep_one(node, |node| self.may(Resource::Node, &node.node, Read)),
            Answer::Services(services) => {
                let before = services.len();
                services.retain(|name, _| self.may(Resource::Service, name, Read));
                services.len() < before
            }
            Answer::ServiceNodes(rows) => keep(rows, |row| {
                self.sees_instance(&row.node.node, &row.service.service)
            }),
            Answer::NodeServices(found) => {
                let left = keep_one(found, |row| self.may(Resource::Node, &row.node.node, Read));
                let services = found.as_mut().map(|row| &mut row.services);
                let some = services.is_some_and(|services| {
                    keep(services, |row| {
                        self.may(Resource::Service, &row.service, Read)
                    })
                });
                left || some
            }
            Answer::NodeInfos(found) if matches!(query, Query::NodeInventory { .. }) => {
                self.filter_inventory(found)
            }
            Answer::NodeInfos(found) => {
                let left = self.filter_nodes(found);
                if let Query::CatalogSummary(summary) = query {
                    *answer = summary.of(found);
                }
                left
            }
            Answer::Checks(checks) => keep(checks, |check| self.sees_check(check)),
            Answer::ServiceHealth(rows) => {
                if self.admit_query(query) != Ok(true) {
                    return keep(rows, |_| false);
                }
                self.keep_instances(rows)
            }
            Answer::Session(session) => {
                keep_one(session, |row| self.may(Resource::Session, &row.node, Read))
            }
            Answer::Sessions(rows) => {
                keep(rows, |row| self.may(Resource::Session, &row.node, Read))
            }
            Answer::Txn(Ok(results)) => keep(results, |result| self.sees_result(result)),
            Answer::AddressOwners { nodes, services } => {
                let some = keep(nodes, |node| self.may(Resource::Node, &node.node, Read));
                let others = keep(services, |row| {
                    self.may(Resource::Service, &row.service, Read)
                });
                some || others
            }
            Answer::PreparedQueries(rows) => {
                let left = keep(rows, |row| self.sees_prepared(row));
                for row in rows {
                    self.hide_token(row);
                }
                left
            }
            Answer::PreparedQuery(Some(row)) => {
                self.hide_token(row);
                false
            }
            Answer::Coordinates(rows) => {
                keep(rows, |row| self.may(Resource::Node, &row.node, Read))
            }
            // As in Consul, read access to a service's intentions reveals all intentions that apply to the service.
            Answer::Entries(_) if matches!(query, Query::Graph(GraphQuery::Matching { .. })) => {
                false
            }
            Answer::Entries(rows) => keep(rows, |row| {
                config_entry_permissions::may(self, &row.kind, &row.name, Read)
            }),
            Answer::GatewayServices(rows) => {
                keep(rows, |row| self.may(Resource::Service, &row.service, Read))
            }
            Answer::Graph(answer) => self.filter_graph(answer),
            Answer::Revisions(answer) => {
                let is_of_keys = matches!(query, Query::Revisions(query) if query.scope().table == RevisedTable::Keys);
                !is_of_keys && self.filter_entry_history(answer)
            }
            Answer::VirtualIp(found) => keep_one(found, |_| self.admit_query(query) == Ok(true)),
            Answer::Acl(answer) => {
                self.hide_secrets(query, answer);
                false
            }
            // Checked by `check_query`, or readable by everybody.
            Answer::Nothing
            | Answer::Kv(_)
            | Answer::Keys(_)
            | Answer::ClusterId(_)
            | Answer::Autopilot(_)
            | Answer::Txn(Err(_))
            | Answer::PreparedQuery(None)
            | Answer::Chain(_)
            | Answer::ExportedServices(_)
            | Answer::CaRoots(_)
            | Answer::CaConfig(_)
            | Answer::History(_) => false,
        }
    }

    fn filter_nodes(&self, found: &mut Vec<NodeInfo>) -> bool {
        let mut left = keep(found, |row| self.may(Resource::Node, &row.node.node, Read));
        for row in found {
            left |= keep(&mut row.services, |row| {
                self.may(Resource::Service, &row.service, Read)
            });
            left |= keep(&mut row.checks, |check| self.sees_check(check));
        }
        left
    }

    /// Filters a node's inventory.
    ///
    /// A token with `node:write` may remove any row, so it gets unreadable rows in redacted form. For other tokens, the answer
    /// only counts as filtered if rows that the node's agent registered are hidden. Rows that the leader writes are ignored.
    fn filter_inventory(&self, found: &mut Vec<NodeInfo>) -> bool {
        let Some(info) = found.first_mut() else {
            return false;
        };
        info.services.retain(|row| !row.is_of_server());
        info.checks.retain(|row| row.check_id != SERF_HEALTH);
        if !self.may(Resource::Node, &info.node.node, Write) {
            let has_rows = !(info.services.is_empty() && info.checks.is_empty());
            return self.filter_nodes(found) && has_rows;
        }
        for row in &mut info.services {
            if !self.may(Resource::Service, &row.service, Read) {
                *row = Arc::new(row.redacted());
            }
        }
        for row in info.checks.iter_mut().filter(|row| !self.sees_check(row)) {
            *row = Arc::new(row.redacted());
        }
        false
    }

    fn filter_entry_history(&self, answer: &mut RevisionAnswer) -> bool {
        let may = |name: &String| self.check_entry_history(name).is_ok();
        // Also check the name in each stored version, which keeps the original case that rules match.
        let sees =
            |difference: &Difference| {
                may(&difference.name)
                    && difference.before.iter().chain(&difference.after).all(
                        |version| match version {
                            RowVersion::Entry(row) => {
                                config_entry_permissions::may(self, &row.kind, &row.name, Write)
                            }
                            RowVersion::Key(_) => true,
                        },
                    )
            };

        match answer {
            RevisionAnswer::Off => false,
            RevisionAnswer::Deleted(names) => keep(names, may),
            RevisionAnswer::Edits(edits) => keep(edits, |edit| edit.differences.iter().all(sees)),
            RevisionAnswer::Undo(plan) => {
                let left = keep(&mut plan.differences, sees) | keep(&mut plan.unknown, may);
                plan.count = plan.differences.len();
                left
            }
        }
    }

    fn filter_graph(&self, answer: &mut GraphAnswer) -> bool {
        match answer {
            GraphAnswer::Topology(found) => {
                let mut left = false;
                for side in [&mut found.upstreams, &mut found.downstreams] {
                    // Filter the links as well as the instances, because a service that exists only for routing has no instances.
                    left |= keep(&mut side.links, |link| {
                        self.may(Resource::Service, &link.name, Read)
                    });
                    left |= self.keep_instances(&mut side.instances);
                }
                left
            }
            GraphAnswer::Gateway(behind) => {
                let mut left = keep(behind, |backend| {
                    self.may(Resource::Service, &backend.service, Read)
                });
                behind.retain_mut(|backend| {
                    let some = self.keep_instances(&mut backend.instances);
                    left |= some;
                    !(some && backend.instances.is_empty())
                });
                left
            }
            // Read access to the destination service is enough to see whether a source may connect to it.
            GraphAnswer::Connection(_) => false,
        }
    }

    fn keep_instances(&self, rows: &mut Vec<ServiceHealth>) -> bool {
        keep(rows, |row| {
            self.sees_instance(&row.node.node, &row.service.service)
        })
    }

    /// Whether the token may read this result of a transaction.
    pub(super) fn sees_result(&self, result: &TxnResult) -> bool {
        match result {
            TxnResult::Kv(entry) => self.may(Resource::Key, entry.key(), Read),
            TxnResult::Node(node) => self.may(Resource::Node, &node.node, Read),
            TxnResult::Service(row) => self.may(Resource::Service, &row.service, Read),
            // A token with `service:write` sees the result for that service's check, even without `node:read`.
            TxnResult::Check(check) => {
                let service = check.service_name.as_str();
                self.sees_check(check)
                    || (!service.is_empty() && self.may(Resource::Service, service, Write))
            }
        }
    }

    /// Whether the token may list this prepared query. Listing a query without a name needs `acl:write`; other tokens must know
    /// its ID.
    fn sees_prepared(&self, query: &PreparedQuery) -> bool {
        match query.ruled_name() {
            Some(name) => self.may(Resource::Query, name, Read),
            None => self.may(Resource::Acl, "", Write),
        }
    }

    fn hide_token(&self, query: &mut Arc<PreparedQuery>) {
        if !query.token.is_empty() && !self.may(Resource::Acl, "", Write) {
            HIDDEN_SECRET.clone_into(&mut Arc::make_mut(query).token);
        }
    }

    fn hide_secrets(&self, query: &Query, answer: &mut AclAnswer) {
        if self.may(Resource::Acl, "", Write) {
            return;
        }
        match answer {
            AclAnswer::Tokens(rows, _) => {
                let is_known = |secret: &String| matches!(query, Query::Acl(AclQuery::SecretToken(known)) if known == secret);
                for row in rows.iter_mut().filter(|row| !is_known(&row.secret)) {
                    *row = Arc::new(AclToken {
                        secret: HIDDEN_SECRET.to_owned(),
                        ..AclToken::clone(row)
                    });
                }
            }
            AclAnswer::Methods(rows) => {
                for row in rows.iter_mut().filter(|row| row.kind != "jwt") {
                    *row = Arc::new(AclMethod {
                        config: without_secrets(&row.config),
                        ..AclMethod::clone(row)
                    });
                }
            }
            AclAnswer::Nothing
            | AclAnswer::Policies(_)
            | AclAnswer::Roles(..)
            | AclAnswer::BindingRules(_) => {}
        }
    }
}

fn keep<T>(rows: &mut Vec<T>, seen: impl Fn(&T) -> bool) -> bool {
    let before = rows.len();
    rows.retain(seen);
    rows.len() < before
}

fn keep_one<T>(row: &mut Option<T>, seen: impl Fn(&T) -> bool) -> bool {
    let there = row.is_some();
    row.take_if(|row| !seen(row));
    there && row.is_none()
}
