//! Random config entries.

use serde_json::Value;
use tests::{Random, random_entry};

use super::{SERVICES, writes};
use crate::table::Request;

const KINDS: [&str; 5] = [
    "service-defaults",
    "service-resolver",
    "service-router",
    "service-splitter",
    "service-intentions",
];

/// Returns the paths that read all config entries and their effects.
pub(super) fn paths() -> Vec<String> {
    let mut all: Vec<String> = KINDS.map(|kind| format!("config/{kind}")).into();
    all.push("connect/intentions".to_owned());
    all.extend(SERVICES.map(|service| format!("discovery-chain/{service}")));
    all
}

/// Writes or deletes an entry.
pub(super) fn change(random: &mut Random) -> Request {
    let kind = *random.pick(&KINDS);
    let name = *random.pick(&SERVICES);
    if random.once_in(8) {
        return writes("DELETE", &format!("config/{kind}/{name}"), &Value::Null);
    }
    let entry = random_entry(random, kind, name, &SERVICES);
    writes("PUT", "config", &entry)
}
