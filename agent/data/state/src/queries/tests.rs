//! Support for the test that the table of queries generates.

use std::time::Duration;

use super::*;
use crate::{Command, KvForm, KvStart, RevisedTable, RevisionCommand, RevisionSettings, Stamped};

/// Asserts that the store answers with the query's type: with the history off and on, and merged with central configuration.
pub(super) fn assert_answered<T: FromAnswer>(query: TypedQuery<T>) {
    let merged = query.clone().merged();
    for store in [Store::default(), store_with_history()] {
        for query in [query.query(), merged.query()] {
            let answer = store.query(query);
            assert!(
                T::from_answer(answer.clone()).is_some(),
                "{query:?} was answered with {answer:?}"
            );
        }
    }
}

fn store_with_history() -> Store {
    let settings = RevisionSettings {
        max_age: Duration::from_secs(60),
        max_bytes: 1 << 20,
        excluded: Vec::new(),
    };
    let command = Command::Revisions(Box::new(RevisionCommand::Configure(Some(settings))));
    let mut store = Store::default();
    store.apply(
        1,
        &Stamped {
            unix_ms: 1,
            command,
        },
    );
    store
}

/// A value for an argument of a query.
pub(super) trait Example {
    fn example() -> Self;
}

macro_rules! examples {
    ($($type:ty = $value:expr;)+) => {$(
        impl Example for $type {
            fn example() -> Self {
                $value
            }
        }
    )+};
}

examples! {
    bool = false;
    String = "web".to_owned();
    Uuid = Uuid::nil();
    Option<String> = None;
    Option<Uuid> = None;
    Vec<String> = Vec::new();
    Vec<TxnOp> = Vec::new();
    NodeMeta = NodeMeta::new();
    End = End::Source;
    ServiceGroup = ServiceGroup::Mesh;
    UndoTarget = UndoTarget::Previous;
    TokenFilter = TokenFilter::default();
    ChainRequest = ChainRequest::default();
    TopologyRequest = TopologyRequest::default();
    Scope = Scope { table: RevisedTable::Keys, name: String::new(), is_prefix: true };
    KvPageQuery = KvPageQuery {
        prefix: String::new(),
        form: KvForm::Entries,
        start: KvStart::After(String::new()),
        page_size: 1,
    };
}

#[test]
fn the_answer_to_another_query_is_no_result() {
    let store = store_with_history();
    let answer = |query: Query| store.query(&query);

    assert!(<Option<KvEntry>>::from_answer(answer(noop().into())).is_none());
    assert!(<AclRows<AclRole>>::from_answer(answer(acl_policies().into())).is_none());
    assert!(<Option<UndoPlan>>::from_answer(answer(edits(Scope::example()).into())).is_none());
}
