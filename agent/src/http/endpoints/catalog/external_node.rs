//! Gives a node without an agent a new ID.
//!
//! The state machine reserves the name of such a node for its ID, and old log entries must keep that meaning. So a
//! transaction removes the ID before it registers.

use crate::http::error::Error;
use crate::http::{Api, Server};
use crate::node::ReadOptions;
use agent_state::{
    Answer, CatalogVerb, Check, Command, Node, Outcome, Query, Refusal, Register, SERF_HEALTH,
    TxnOp,
};

/// Applies a [`Command::Register`].
pub(super) async fn register<A: Api>(server: &Server<A>, command: Command) -> Result<(), Error> {
    let with_id = match &command {
        Command::Register(rows) if rows.node.id.is_some() => Some(rows.clone()),
        _ => None,
    };
    let mut outcome = server.propose(command).await?;
    if let (
        Outcome::Error {
            code: Refusal::NodeNameTaken,
            ..
        },
        Some(rows),
    ) = (&outcome, with_id)
    {
        outcome = Box::pin(replace_id(server, *rows))
            .await?
            .unwrap_or(outcome);
    }
    match outcome {
        Outcome::Error { .. } | Outcome::TxnFailed(_) => Err(Error::internal(outcome.to_string())),
        _ => Ok(()),
    }
}

/// `None` if the node has an agent.
async fn replace_id<A: Api>(server: &Server<A>, rows: Register) -> Result<Option<Outcome>, Error> {
    let name = rows.node.node.clone();
    let query = Query::NodeInfos {
        node: Some(name.clone()),
    };
    let Answer::NodeInfos(found) = server
        .api()
        .read(query, ReadOptions::default())
        .await?
        .answer
    else {
        return Ok(None);
    };
    let external = found
        .first()
        .filter(|old| old.checks.iter().all(|check| check.check_id != SERF_HEALTH));
    let Some(old) = external else {
        return Ok(None);
    };
    let verb = CatalogVerb::Set;
    let mut ops = vec![
        TxnOp::Node {
            verb: CatalogVerb::Cas(old.node.modify_index),
            node: Box::new(Node {
                id: None,
                ..rows.node.clone()
            }),
        },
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
    Ok(Some(server.propose(Command::Txn(ops)).await?))
}
