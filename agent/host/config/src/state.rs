//! The quota of the state, and the history of keys and config entries.

use std::time::Duration;

use super::Error;
use super::build::invalid;
use super::layer::Layer;
use agent_state::RevisionSettings;
use agent_types::size;

const HISTORY_AGE: Duration = Duration::from_secs(24 * 60 * 60);
const HISTORY_BYTES: u64 = 64 << 20;

/// Minimum of the state quota and of the history size, in bytes. A smaller number probably means that the user forgot the unit.
const BYTES_MIN: u64 = 1 << 20;

/// Maximum number of excluded prefixes, because each write is compared with all of them.
const EXCLUDED_MAX: usize = 64;

/// The limits on the replicated state. The leader's settings apply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateLimits {
    /// The state quota. Key `limits.state_quota`. If unset, it is `Auto`, or `Warn` for a cluster that was formed before
    /// that became the default.
    pub quota: Option<Quota>,
    /// Block `history`; `None` if the history is disabled. It is enabled by default only with `-dev`.
    pub history: Option<RevisionSettings>,
}

/// The size limit of the state. Above it, writes that would grow the state are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quota {
    /// The quota is derived from the memory of the smallest server.
    Auto,
    /// Like `Auto`, but exceeding the quota only causes warnings.
    Warn,
    /// A fixed number of bytes.
    Bytes(u64),
}

pub(super) fn check(layer: &Layer, dev: bool) -> Result<StateLimits, Error> {
    let quota = match layer.limits.state_quota.as_deref() {
        None | Some("") => None,
        Some("auto") => Some(Quota::Auto),
        Some("warn") => Some(Quota::Warn),
        Some(text) => {
            let others = r#""auto", "warn" or "#;
            Some(Quota::Bytes(bytes("limits.state_quota", others, text)?))
        }
    };
    let history = &layer.history;
    let max_size = history.max_size.as_deref();
    let max_bytes = max_size.map(|text| bytes("history.max_size", "", text));
    let prefixes = history.exclude_prefixes.iter();
    let settings = RevisionSettings {
        max_age: history.max_age.map_or(HISTORY_AGE, |age| age.0),
        max_bytes: max_bytes.transpose()?.unwrap_or(HISTORY_BYTES),
        // Exclude each prefix both with and without a leading slash, because the CLI strips that slash from keys before it stores
        // them.
        excluded: prefixes
            .flat_map(|prefix| [prefix, prefix.trim_start_matches('/')])
            .map(str::to_owned)
            .collect(),
    };
    if settings.max_age < Duration::from_secs(1) {
        return invalid("history.max_age must be at least 1s");
    }
    if history.exclude_prefixes.len() > EXCLUDED_MAX {
        return invalid(format!(
            "history.exclude_prefixes can have at most {EXCLUDED_MAX} prefixes: use fewer, more general prefixes"
        ));
    }
    let history = history.enabled.unwrap_or(dev).then_some(settings);
    Ok(StateLimits { quota, history })
}

fn bytes(key: &str, others: &str, text: &str) -> Result<u64, Error> {
    match size::parse(text).filter(|bytes| *bytes >= BYTES_MIN) {
        Some(bytes) => Ok(bytes),
        None => invalid(format!(
            "{key} cannot be {text:?}. Must be {others}a whole size of at least 1MiB, such as \"512MiB\""
        )),
    }
}
