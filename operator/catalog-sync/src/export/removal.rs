//! Cleanup of a catalog node that a sync no longer uses.

use std::sync::Arc;

use crate::catalog::{OPERATIONS_MAX, Operation, Registered, Transaction};

/// The transactions that remove what a sync has registered. The node stays if others may have instances on
/// it.
pub fn removal(registered: &Registered, owner: &str) -> Vec<Transaction> {
    let node = registered.node.as_ref();
    let Some(node) = node.filter(|node| node.owner() == Some(owner)) else {
        return Vec::new();
    };
    let entries = registered.instances.iter();
    let own = entries.filter(|(_, entry)| entry.is_synced);
    let own: Vec<_> = own
        .map(|(id, entry)| Operation::Deregister(Arc::clone(id), entry.service.clone()))
        .collect();
    let operations = if own.len() == registered.instances.len() && !registered.is_filtered {
        vec![Operation::DeleteNode]
    } else {
        [own, vec![Operation::DeleteHeartbeat]].concat()
    };
    let transaction = |chunk: &[Operation]| {
        let mut transaction = Transaction::on(node);
        chunk
            .iter()
            .for_each(|operation| transaction.push(operation.clone()));
        transaction
    };
    operations.chunks(OPERATIONS_MAX).map(transaction).collect()
}
