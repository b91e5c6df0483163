//! Estimates the cost of a query or a command, so that the caller can move expensive ones off latency-sensitive threads.
//! Estimating is cheap, unless it has to count keys.

use super::acl::AclAnswer;
use super::catalog::{CatalogSummary, CheckStatus};
use super::command::{Command, Deregister, KvCommand, KvOp};
use super::mesh_topology::{GraphAnswer, GraphQuery};
use super::{
    Answer, KeyFilter, KvEntry, KvRead, KvReader, Query, RestoreCommand, Store, Tables, TxnOp,
    TxnResult, VirtualIpCommand, WriteCommand,
};
use agent_entries::Kind;
use agent_entries::intentions::End;

/// Maximum number of rows of a small query. Evaluating them and encoding them as JSON takes less than a millisecond.
pub const SMALL_ROWS_MAX: usize = 256;

/// Maximum number of rows that a command can visit in a few milliseconds.
const QUICK_COMMAND_ROWS_MAX: usize = 4096;

/// For cost estimates, this many bytes of a value count as one row.
const ROW_BYTES: usize = 1024;

/// For cost estimates, this many service names and tags count as one row.
const NAMES_PER_ROW: usize = 4;

impl Store {
    /// Whether a query visits more than [`SMALL_ROWS_MAX`] rows.
    pub fn is_large(&self, query: &Query) -> bool {
        self.rows_up_to(query, SMALL_ROWS_MAX + 1) > SMALL_ROWS_MAX
    }

    /// The approximate number of rows that a query visits.
    pub fn rows(&self, query: &Query) -> usize {
        self.rows_up_to(query, usize::MAX)
    }

    /// As [`Store::rows`], but counting keys stops at `enough`.
    pub fn rows_up_to(&self, query: &Query, enough: usize) -> usize {
        self.readable_rows_up_to(query, KvReader::default(), enough)
    }

    /// As [`Store::rows_up_to`], for a caller who may not read all keys.
    pub fn readable_rows_up_to(&self, query: &Query, reader: KvReader<'_>, enough: usize) -> usize {
        match query {
            Query::KvPage(query) => self.kv_page_rows(query, reader, enough),
            _ => self.tables.rows(query, reader.filter, enough),
        }
    }

    /// Whether applying a command may take more than a few milliseconds.
    pub fn is_slow(&self, command: &Command) -> bool {
        let tables = &self.tables;
        let enough = QUICK_COMMAND_ROWS_MAX + 1;
        let rows = match command {
            Command::Restore(RestoreCommand::Commit { .. }) => return true,
            Command::Attributed { command, .. } => return self.is_slow(command),
            Command::Revisions(_) => tables.revisions.list.len() + tables.kv.entries.len(),
            Command::Kv(command) => tables.rows_of_write(command, enough),
            Command::Txn(ops) => tables.rows_of_txn(ops, enough),
            Command::Writes(WriteCommand::EndEra(_)) => tables.writes.slots.len(),
            Command::ReapTombstones { .. } => tables.kv.tombstones(),
            Command::SessionDestroy { id } => tables.kv.held_by(id),
            Command::Deregister(Deregister::Node { node }) => tables.catalog.rows_on(node),
            // Its check compiles discovery chains, whose size does not follow from the size of their entries.
            Command::CheckedEntry(_) => return true,
            Command::Virtual(VirtualIpCommand::Begin) => {
                tables.catalog.mesh.len() + tables.entries.rows.count()
            }
            _ => 0,
        };
        rows + tables.revisions.rows_of_next_write() > QUICK_COMMAND_ROWS_MAX
    }
}

impl Tables {
    /// The number of rows that a query visits. Counting keys stops at `enough`.
    fn rows(&self, query: &Query, filter: Option<&dyn KeyFilter>, enough: usize) -> usize {
        let catalog = &self.catalog;
        let lookups = &self.catalog.lookups;
        let nodes = catalog.nodes.len();
        let instances = lookups.instances;
        let entries_of = |kind: Kind| self.entries.rows.count_of(kind.as_str());
        match query {
            Query::KvList { prefix } => self.kv.rows_of_entries(prefix, filter, enough),
            Query::KvKeys { prefix, separator } => {
                self.kv.rows_of_keys(prefix, separator, filter, enough)
            }
            Query::Txn(ops) => self.rows_of_txn(ops, enough),
            Query::Revisions(query) => {
                self.revisions.rows_of(query.scope()) + self.rows_below(&query.scope().name, enough)
            }
            Query::Nodes { .. } => nodes,
            Query::Services { meta } if meta.is_empty() => lookups.names_len() / NAMES_PER_ROW,
            Query::Services { .. }
            | Query::Instances { .. }
            | Query::Graph(GraphQuery::Topology(_) | GraphQuery::Gateway { .. }) => {
                nodes + instances
            }
            Query::ServiceNodes { service, .. }
            | Query::ServiceChecks { service }
            | Query::ServiceHealth { service, .. } => catalog.instance_count(service),
            Query::MeshHealth { service, .. } => {
                catalog.mesh_count(service) + entries_of(Kind::TerminatingGateway)
            }
            Query::NodeServices { node }
            | Query::NodeChecks { node }
            | Query::NodeInventory { node }
            | Query::NodeInfos { node: Some(node) } => catalog.rows_on(node),
            Query::AddressOwners { address } => catalog.lookups.addresses.count(address, enough),
            Query::CatalogSummary(CatalogSummary::Overview) => {
                let failing =
                    lookups.checks_len(None) - lookups.checks_len(Some(CheckStatus::Passing));
                (lookups.names_len() + lookups.check_names.len()) / NAMES_PER_ROW + failing
            }
            Query::NodeInfos { node: None } => nodes + instances + lookups.checks_len(None),
            Query::ChecksWithMeta {
                service: Some(service),
                ..
            } => catalog.instance_count(service),
            Query::StateChecks { state } | Query::ChecksWithMeta { state, .. } => {
                match CheckStatus::parse(state) {
                    Some(CheckStatus::Passing) | None => nodes + lookups.checks_len(None),
                    failing => lookups.checks_len(failing),
                }
            }

            Query::Merged(of) => self.rows(&of.plain(), filter, enough),
            Query::GatewayServices { .. }
            | Query::ExportedServices
            | Query::ServiceGroup(_)
            | Query::Graph(GraphQuery::Intentions { .. }) => {
                catalog.services.len() + self.entries.rows.count()
            }
            Query::Entries { kind } if kind.is_empty() => self.entries.rows.count(),
            Query::Entries { kind } => self.entries.rows.count_of(kind),
            Query::Entry { kind, .. } if kind.parse().is_ok_and(Kind::has_status) => {
                entries_of(Kind::TcpRoute)
            }
            Query::IngressHealth { .. } => entries_of(Kind::IngressGateway),
            Query::Graph(GraphQuery::Matching {
                end: End::Source, ..
            }) => entries_of(Kind::ServiceIntentions),
            Query::Graph(GraphQuery::Matching { services, .. }) => services.len(),
            Query::Graph(
                GraphQuery::Connection { .. }
                | GraphQuery::Intention { .. }
                | GraphQuery::Between { .. },
            ) => 1,
            Query::Sessions => self.sessions.rows.len(),
            Query::NodeSessions { node } => self
                .sessions
                .on_node(&node.to_lowercase())
                .take(enough)
                .count(),
            Query::PreparedQueries => self.prepared.rows.len(),
            Query::Coordinates => self.coordinates.rows.len(),
            Query::Acl(query) => self.acl.rows_of(query, enough),
            Query::Noop
            | Query::KvGet { .. }
            | Query::KvPage(_)
            | Query::Node { .. }
            | Query::Session { .. }
            | Query::ClusterId
            | Query::Autopilot
            | Query::PreparedQuery { .. }
            | Query::ListedPreparedQuery { .. }
            | Query::PreparedSearch(_)
            | Query::NodeCoordinate { .. }
            | Query::Entry { .. }
            | Query::Chain(_)
            | Query::VirtualIp { .. }
            | Query::CaRoots
            | Query::CaConfig
            | Query::CatalogSummary(CatalogSummary::Usage)
            | Query::History => 1,
        }
    }

    fn rows_below(&self, prefix: &str, enough: usize) -> usize {
        self.kv.rows_of_entries(prefix, None, enough)
    }

    fn rows_of_write(&self, command: &KvCommand, enough: usize) -> usize {
        match command.op {
            KvOp::DeleteTree => self.rows_below(&command.key, enough),
            _ => 1,
        }
    }

    fn rows_of_txn(&self, ops: &[TxnOp], enough: usize) -> usize {
        let rows = |op: &TxnOp| match op {
            TxnOp::Kv(command) => self.rows_of_write(command, enough),
            TxnOp::KvRead {
                key,
                read: KvRead::GetTree,
            } => self.rows_below(key, enough),
            _ => 1,
        };
        let mut total = 0;
        for op in ops {
            total += rows(op);
            if total >= enough {
                break;
            }
        }
        total
    }
}

pub(super) fn rows_of_entry(entry: &KvEntry) -> usize {
    1 + entry.value().len() / ROW_BYTES
}

impl Answer {
    /// The approximate number of rows in the answer.
    pub fn rows(&self) -> usize {
        match self {
            Answer::KvList(entries) => entries.iter().map(rows_of_entry).sum(),
            Answer::Keys(rows) => rows.len(),
            Answer::KvPage(page) => {
                let entries: usize = page.entries.iter().map(rows_of_entry).sum();
                entries + page.keys.len() + page.deleted.len()
            }
            Answer::Nodes(rows) => rows.len(),
            Answer::Services(names) => names.len(),
            Answer::ServiceNodes(rows) => rows.len(),
            Answer::NodeServices(Some(node)) => node.services.len(),
            Answer::Checks(rows) => rows.len(),
            Answer::CatalogOverview(counts) => {
                (counts.services.len() + counts.checks.len()) / NAMES_PER_ROW
            }
            Answer::ServiceHealth(rows) => rows.len(),
            Answer::Sessions(rows) => rows.len(),
            Answer::PreparedQueries(rows) => rows.len(),
            Answer::Coordinates(rows) => rows.len(),
            Answer::Entries(rows) => rows.len(),
            Answer::GatewayServices(rows) => rows.len(),
            Answer::Acl(AclAnswer::Tokens(rows, _)) => rows.len(),
            Answer::Acl(AclAnswer::Policies(rows)) => rows.len(),
            Answer::Acl(AclAnswer::Roles(rows, _)) => rows.len(),
            Answer::NodeInfos(nodes) => nodes
                .iter()
                .map(|node| 1 + node.services.len() + node.checks.len())
                .sum(),
            Answer::Txn(Ok(results)) => {
                let rows = |result: &TxnResult| match result {
                    TxnResult::Kv(entry) => rows_of_entry(entry),
                    _ => 1,
                };
                results.iter().map(rows).sum()
            }
            Answer::Graph(GraphAnswer::Topology(found)) => {
                found.upstreams.instances.len() + found.downstreams.instances.len()
            }
            Answer::Graph(GraphAnswer::Gateway(behind)) => behind
                .iter()
                .map(|service| 1 + service.instances.len())
                .sum(),
            _ => 1,
        }
    }
}
