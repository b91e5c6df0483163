//! Computes per-table hashes of the state store.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};

use agent_rpc::StateHash;
use agent_state::{ACL_TABLE, CANONICAL_VERSION, Store};

/// Hashes each table of a state. Slow for large states.
///
/// Any agent can request the result. So the hash of the ACL table, which contains the token secrets, is mixed into all other
/// hashes. This prevents a caller without a token from verifying a guessed value.
pub(super) fn of(store: &Store) -> StateHash {
    let mut tables = BTreeMap::new();
    store.canonical_rows(|table, row| {
        let context = tables.entry(table).or_insert_with(|| Context::new(&SHA256));
        context.update(row);
    });
    let key = tables.get(ACL_TABLE).cloned().map(Context::finish);
    let keyed = |(table, mut context): (&str, Context)| {
        context.update(key.as_ref().map_or(&[], AsRef::as_ref));
        let mut hash = [0; 16];
        hash.copy_from_slice(&context.finish().as_ref()[..16]);
        (table.to_owned(), hash)
    };
    StateHash {
        release: env!("CARGO_PKG_VERSION").to_owned(),
        version: CANONICAL_VERSION,
        tables: tables.into_iter().map(keyed).collect(),
    }
}

/// A short hash over all tables, for display.
pub(super) fn summary(hash: &StateHash) -> String {
    let mut context = Context::new(&SHA256);
    hash.tables.values().for_each(|table| context.update(table));
    HEXLOWER.encode(&context.finish().as_ref()[..8])
}

/// The names of the tables that differ between the states. If the ACL table differs, only it is returned, because its hash is
/// mixed into all others.
pub(super) fn differing_tables(states: &[&StateHash]) -> Vec<String> {
    let differs = |table: &str| {
        let mut pairs = states.windows(2);
        pairs.any(|pair| pair[0].tables.get(table) != pair[1].tables.get(table))
    };
    if differs(ACL_TABLE) {
        return vec![ACL_TABLE.to_owned()];
    }
    let all = states.iter().flat_map(|state| state.tables.keys());
    let mut tables: Vec<String> = all.filter(|table| differs(table)).cloned().collect();
    tables.sort();
    tables.dedup();
    tables
}
