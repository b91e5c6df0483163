//! Looks up the stored rows whose owners decide on a write.

use std::sync::Arc;

use uuid::Uuid;

use agent_state::{
    Answer, CatalogVerb, Check, Node, PreparedQuery, Query, Service, Store, TxnOp, TxnResult,
};

pub(super) fn node_row(store: &Store, node: &str) -> Option<Arc<Node>> {
    let node = node.to_owned();
    match store.query(&Query::Node { node }) {
        Answer::Node(found) => found,
        _ => None,
    }
}

/// Reads one row of the catalog by its key. A node can have tens of thousands, and a transaction asks for each
/// operation.
fn get(store: &Store, op: TxnOp) -> Option<TxnResult> {
    match store.query(&Query::Txn(vec![op])) {
        Answer::Txn(Ok(mut results)) => results.pop(),
        _ => None,
    }
}

pub(super) fn service_row(store: &Store, node: &str, id: &str) -> Option<Arc<Service>> {
    let service = Box::new(Service {
        id: id.to_owned(),
        ..Service::default()
    });
    let (verb, node) = (CatalogVerb::Get, node.to_owned());
    match get(
        store,
        TxnOp::Service {
            verb,
            node,
            service,
        },
    )? {
        TxnResult::Service(service) => Some(service),
        _ => None,
    }
}

pub(super) fn check_row(store: &Store, node: &str, id: &str) -> Option<Arc<Check>> {
    let check = Box::new(Check {
        node: node.to_owned(),
        check_id: id.to_owned(),
        ..Check::default()
    });
    let verb = CatalogVerb::Get;
    match get(store, TxnOp::Check { verb, check })? {
        TxnResult::Check(check) => Some(check),
        _ => None,
    }
}

/// The prepared query with this id, not one with such a name.
pub(super) fn prepared_query(store: &Store, id: Uuid) -> Option<Arc<PreparedQuery>> {
    let query = Query::PreparedQuery {
        id_or_name: id.to_string(),
    };
    match store.query(&query) {
        Answer::PreparedQuery(found) => found.filter(|found| found.id == id),
        _ => None,
    }
}
