//! One command for the catalog, and the changes that it carries. Pure.

use super::changes::{Change, Content};
use super::{Cause, Refusal, Row};
use crate::table::CatalogToken;
use agent_rpc::Error;
use agent_state::{Check, Command, Deregister, Node, Register, Service};

/// Maximum size of a command, in bytes. A command that exceeds a frame (64 MiB) could be neither forwarded nor replicated. Even a
/// small registration can produce such a command, because each check repeats the tags of its service.
const COMMAND_BYTES_MAX: usize = 16 << 20;

/// Changes that are sent together. Only [`Content::Rows`] share a command.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) token: CatalogToken,
    pub(super) changes: Vec<Change>,
}

impl Write {
    /// The command, or a refusal if it is too large.
    pub(crate) fn command(&self, node: &Node) -> Result<Command, Error> {
        let mut register = Register {
            node: node.clone(),
            skip_node_update: true,
            services: Vec::new(),
            checks: Vec::new(),
        };
        for change in &self.changes {
            match &change.content {
                Content::Node(own) => {
                    register.node = Node::clone(own);
                    register.skip_node_update = false;
                }
                Content::Rows { service, checks } => {
                    register
                        .services
                        .extend(service.iter().map(|entry| Service::clone(&entry.row)));
                    register
                        .checks
                        .extend(checks.iter().map(|entry| Check::clone(&entry.row)));
                }
                Content::Removal => {
                    let node = register.node.node;
                    let id = change.row.id().to_owned();
                    return Ok(Command::Deregister(match change.row {
                        Row::Service(_) => Deregister::Service { node, id },
                        _ => Deregister::Check { node, id },
                    }));
                }
            }
        }

        if postcard::serialized_size(&register).is_ok_and(|size| size > COMMAND_BYTES_MAX) {
            return Err(Error::Refused(format!(
                "the write exceeds {} MiB: use fewer checks, or shorter tags and outputs",
                COMMAND_BYTES_MAX >> 20
            )));
        }
        Ok(Command::Register(Box::new(register)))
    }

    pub(super) fn rows(&self) -> usize {
        self.changes.iter().map(Change::rows).sum()
    }
}

/// Logs a successful write, with Consul's wording.
pub(super) fn log_applied(change: &Change) {
    match (&change.row, &change.content) {
        (Row::Node, _) => tracing::info!(target: "agent", "Synced node info"),
        (Row::Service(id), Content::Removal) => {
            tracing::info!(target: "agent", "Deregistered service: service={id}")
        }
        (Row::Check(id), Content::Removal) => {
            tracing::info!(target: "agent", "Deregistered check: check={id}")
        }
        (Row::Service(id), _) => tracing::info!(target: "agent", "Synced service: service={id}"),
        (Row::Check(id), _) => tracing::debug!(target: "agent", "Synced check: check={id}"),
    }
}

/// Logs a refused write. An ACL denial is logged with Consul's wording.
pub(super) fn log_refused(change: &Change, Refusal { cause, text }: &Refusal) {
    let action = if change.content == Content::Removal {
        "deregistration"
    } else {
        "registration"
    };
    let outcome = if *cause == Cause::Acl {
        "blocked by ACLs"
    } else {
        "refused, will retry"
    };
    match &change.row {
        Row::Node => tracing::warn!(target: "agent", "Node info update {outcome}: {text}"),
        Row::Service(id) => {
            tracing::warn!(target: "agent", "Service {action} {outcome}: service={id}: {text}")
        }
        Row::Check(id) => {
            tracing::warn!(target: "agent", "Check {action} {outcome}: check={id}: {text}")
        }
    }
}
