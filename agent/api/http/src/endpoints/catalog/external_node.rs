//! Changes the ID of an external node (a node without an agent).
//!
//! The state machine refuses to register an existing external node under a different ID. That rule cannot change, because old log
//! entries depend on it. So a transaction first clears the node's ID and then registers the node.

use std::collections::BTreeSet;

use crate::Context;
use crate::error::Error;
use agent_entries::name::fold;
use agent_node::ReadOptions;
use agent_state::{
    CatalogVerb, Check, Command, Node, Outcome, Refusal, Register, SERF_HEALTH, TxnOp, TxnResult,
    queries,
};

/// Applies a [`Command::Register`].
pub(super) async fn register(context: &Context, command: Command) -> Result<(), Error> {
    let with_id = match &command {
        Command::Register(rows) if rows.node.id.is_some() => Some(rows.clone()),
        _ => None,
    };
    let mut outcome = context.write(command).await?;
    if let (
        Outcome::Error {
            code: Refusal::NodeNameTaken,
            ..
        },
        Some(rows),
    ) = (&outcome, with_id)
    {
        outcome = replace_id(context, *rows).await?.unwrap_or(outcome);
    }
    match outcome {
        Outcome::Error { .. } | Outcome::TxnFailed(_) => Err(Error::internal(outcome.to_string())),
        _ => Ok(()),
    }
}

/// Applies a transaction. If it fails on external nodes that have a different ID, it is retried with operations that clear those
/// IDs first.
pub(crate) async fn transact(context: &Context, ops: Vec<TxnOp>) -> Result<Outcome, Error> {
    if !ops
        .iter()
        .any(|op| matches!(op, TxnOp::Node { node, .. } if node.id.is_some()))
    {
        return Ok(context.write(Command::Txn(ops)).await?);
    }

    let errors = match context.write(Command::Txn(ops.clone())).await? {
        Outcome::TxnFailed(errors) => errors,
        outcome => return Ok(outcome),
    };

    // `positions` maps each retried operation to its index in the request. `freed` lists the nodes whose ID is cleared.
    let mut repeated = Vec::new();
    let mut positions = Vec::new();
    let mut freed = BTreeSet::new();
    for (position, mut op) in ops.into_iter().enumerate() {
        if let TxnOp::Node { verb, node } = &mut op
            && errors.iter().any(|error| error.op_index == position)
            && let Some(removal) = id_removal(context, *verb, node).await?
        {
            repeated.push(removal);
            freed.insert(fold(&node.node).into_owned());
            *verb = CatalogVerb::Set;
        }
        repeated.push(op);
        positions.resize(repeated.len(), position);
    }
    if freed.is_empty() {
        return Ok(Outcome::TxnFailed(errors));
    }

    let mut outcome = context.write(Command::Txn(repeated)).await?;
    match &mut outcome {
        Outcome::Txn(results) => {
            let is_removal = |node: &Node| node.id.is_none() && freed.contains(&*fold(&node.node));
            results.retain(|result| !matches!(result, TxnResult::Node(node) if is_removal(node)));
        }
        Outcome::TxnFailed(errors) => {
            for error in errors.iter_mut() {
                error.op_index = positions.get(error.op_index).copied().unwrap_or_default();
            }
            errors.dedup_by_key(|error| error.op_index);
        }
        _ => {}
    }
    Ok(outcome)
}

/// Returns the operation that clears an external node's ID so that it can be written with a different ID, or `None` if that does
/// not apply.
async fn id_removal(
    context: &Context,
    verb: CatalogVerb,
    node: &Node,
) -> Result<Option<TxnOp>, Error> {
    let query = queries::node_infos(Some(node.node.clone()));
    let found = context
        .node()
        .read(query, ReadOptions::default())
        .await?
        .answer;

    let replaced = found.first().filter(|old| {
        old.node.id != node.id
            && [CatalogVerb::Set, CatalogVerb::Cas(old.node.modify_index)].contains(&verb)
            && old.checks.iter().all(|check| check.check_id != SERF_HEALTH)
    });
    Ok(replaced.map(|old| TxnOp::Node {
        verb: CatalogVerb::Cas(old.node.modify_index),
        node: Box::new(Node {
            id: None,
            ..node.clone()
        }),
    }))
}

/// Registers an external node under a new ID. Returns `None` if the node has an agent.
async fn replace_id(context: &Context, rows: Register) -> Result<Option<Outcome>, Error> {
    let name = rows.node.node.clone();
    let verb = CatalogVerb::Set;
    let Some(removal) = id_removal(context, verb, &rows.node).await? else {
        return Ok(None);
    };

    let mut ops = vec![
        removal,
        TxnOp::Node {
            verb,
            node: Box::new(rows.node),
        },
    ];
    ops.extend(rows.services.into_iter().map(|service| TxnOp::Service {
        verb,
        node: name.clone(),
        service: Box::new(service),
    }));
    ops.extend(rows.checks.into_iter().map(|check| TxnOp::Check {
        verb,
        check: Box::new(Check {
            node: name.clone(),
            ..check
        }),
    }));
    Ok(Some(context.write(Command::Txn(ops)).await?))
}
