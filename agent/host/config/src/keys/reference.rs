//! Generates `docs/reference/configuration-keys.md`.

use std::fmt::Write as _;

use agent_types::live_keys::is_applied_on_reload;

use super::{ALSO_ENABLED, Effect, KEYS};

const HEAD: &str = "\
<!-- Printed by `agent validate -keys`; do not edit. `make fix` writes it. -->
# Configuration keys

This page lists the effect of every configuration key since Consul 1.0. [configuration.md](../operate/configuration.md)
explains configuration files, the defaults that differ from Consul's, and the keys that only consulcluster has.

The row for a block, such as `cache`, also covers all keys inside that block. The agent rejects unlisted keys.

| effect | meaning |
| --- | --- |
| used | has Consul's meaning; a change needs a restart |
| used, reloadable | has Consul's meaning; `agent reload` applies a change |
| deprecated | works like the replacement key, and logs a warning |
| no effect | the agent ignores the key, and logs a warning if it is enabled |
| accepted | has no effect and causes no warning, as in Consul |
| always on | the agent behaves as if the key were true, and logs a warning if it is false |
| refused | the agent does not start, because ignoring the key would be unsafe |

| key | effect |
| --- | --- |
";

/// Keys that affect only pushed metrics here, whereas Consul also applies them to `/v1/agent/metrics`.
const PUSH_ONLY: [&str; 4] = [
    "telemetry.filter_default",
    "telemetry.metrics_prefix",
    "telemetry.prefix_filter",
    "telemetry.statsite_prefix",
];

/// Renders the reference page as Markdown.
pub fn page() -> String {
    let mut page = HEAD.to_owned();
    for (key, effect) in KEYS {
        let mut text = describe(key, *effect);
        if PUSH_ONLY.contains(key) {
            text.push_str(", only for [pushed metrics](../operate/monitoring.md#names-and-filters), not for `/v1/agent/metrics`");
        }
        // Writing to a string cannot fail.
        let _ = writeln!(page, "| `{key}` | {text} |");
    }
    page
}

/// Whether a reload applies the key, or a block that contains it.
fn is_reloadable(key: &str) -> bool {
    let mut blocks = key.match_indices('.').map(|(end, _)| &key[..end]);
    is_applied_on_reload(key) || blocks.any(is_applied_on_reload)
}

fn describe(key: &str, effect: Effect) -> String {
    match effect {
        Effect::Used if is_reloadable(key) => "used, reloadable".to_owned(),
        Effect::Used => "used".to_owned(),
        Effect::Renamed(new) => {
            let also = ALSO_ENABLED.iter().find(|(old, _)| *old == key);
            let also = also.map(|(_, enabled)| format!(", and sets `{enabled}`"));
            format!("deprecated: `{new}`{}", also.unwrap_or_default())
        }
        Effect::Warned(why) | Effect::Removed(why) => format!("no effect: {why}"),
        Effect::AlwaysOn(why) => format!("always on: {why}"),
        Effect::Ignored(why) => format!("accepted: {why}"),
        Effect::Refused(why) => format!("refused: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_reference_page_is_up_to_date() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/reference/configuration-keys.md"
        );
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            written == page(),
            "docs/reference/configuration-keys.md is stale: run `make fix`, or `agent validate -keys > docs/reference/configuration-keys.md`"
        );
    }
}
