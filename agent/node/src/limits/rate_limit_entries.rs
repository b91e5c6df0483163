//! Applies the config entries with rate limits on every server, whenever they change.

use std::sync::Arc;

use crate::limits::operation_name;
use crate::{Limiter, Server};
use agent_entries::Kind;
use agent_entries::rate_limit::{NAME, RateLimit, client_rates};
use agent_entries::source_limit::source_limits;
use agent_state::{ConfigEntry, queries};

/// Updates this server's rate limits whenever the config entries change.
pub(crate) async fn follow_rate_limit_entries(server: Arc<Server>, limiter: Arc<Limiter>) {
    // Only the index of this query is used. It covers all kinds, because two of them set limits.
    let query = queries::entries(String::new());
    let mut modified = 0;
    loop {
        let store = server.shared.load();
        let index = store.index_of(query.query());
        let entry = store.entry(Kind::RateLimit.as_str(), NAME);
        let fields = entry.and_then(ConfigEntry::get);
        let limit = fields.and_then(RateLimit::with_priority);
        let modify_index = entry.map_or(0, |entry| entry.modify_index);
        if std::mem::replace(&mut modified, modify_index) != modify_index {
            let clients = fields.map(client_rates).unwrap_or_default();
            if clients.is_empty() || limit.is_some() {
                log(entry, limit.as_ref());
            }
            for (client, rate) in &clients {
                tracing::info!(target: "rpc", ?client, rate, "applying a per-client limit from the rate-limit config entry");
            }
            limiter.rates.set_client_rates(clients);
        }
        let by_source = match limit {
            None => source_limits(&store.read(&queries::entries(Kind::RequestLimit.into()))),
            // A `rate-limit` entry with `Priority` overrides the `control-plane-request-limit` entries.
            Some(_) => Vec::new(),
        };
        drop(store);
        limiter.rates.set_source_limits(by_source);
        limiter.rates.set_entry(limit);
        server.shared.changed_uncounted(query.query(), index).await;
    }
}

fn log(entry: Option<&ConfigEntry>, limit: Option<&RateLimit>) {
    let Some(limit) = limit else {
        match entry {
            None => {
                tracing::info!(target: "rpc", "the rate-limit config entry was deleted: limits.request_limits is in force again")
            }
            Some(_) => {
                tracing::warn!(target: "rpc", "the rate-limit config entry has no effect: set Priority in it, so that it replaces limits.request_limits")
            }
        }
        return;
    };
    let rate = |rate: Option<f64>| rate.map_or("unlimited".to_owned(), |rate| rate.to_string());
    let read_rate = rate(limit.read_rate);
    let write_rate = rate(limit.write_rate);
    tracing::info!(target: "rpc", read_rate, write_rate, "the rate-limit config entry is in force");
    let unknown = limit.excluded.iter();
    let unknown = unknown.filter(|name| operation_name(name).is_none());
    let unknown: Vec<&str> = unknown.map(String::as_str).collect();
    if !unknown.is_empty() {
        tracing::warn!(target: "rpc", "ExcludeEndpoints of the rate-limit config entry has unknown endpoint names: {unknown:?}. Use the values of the op label of the metric consul.rpc.rate_limit.exceeded");
    }
}
