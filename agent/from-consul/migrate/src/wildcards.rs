//! Finds connections that Consul's proxies may authorize differently from ours. Pure.
//!
//! `* -> web` takes precedence over `batch -> *`, as Consul's documentation also says. But Consul's proxies apply the second
//! intention if it differs from the default policy.

use serde_json::Value;

use crate::object::text;

const ANY: &str = "*";

/// Maximum number of connections that the warning lists.
const NAMES_MAX: usize = 5;

/// Returns a warning if, in these `service-intentions` entries, a wildcard source and a wildcard destination disagree about any
/// connection.
pub(crate) fn warning(entries: &[&Value]) -> Option<String> {
    let to_all = entries.iter().find(|entry| text(entry, "Name") == ANY)?;
    let mut pairs = Vec::new();
    for entry in entries.iter().filter(|entry| text(entry, "Name") != ANY) {
        let from = |name: &str| sources(entry).find(|source| text(source, "Name") == name);
        let Some(from_all) = from(ANY) else {
            continue;
        };
        for source in sources(to_all) {
            let name = text(source, "Name");
            if text(source, "Action") != text(from_all, "Action") && from(name).is_none() {
                pairs.push(format!("{name:?} -> {:?}", text(entry, "Name")));
            }
        }
    }
    let more = match pairs.len() {
        0 => return None,
        count if count > NAMES_MAX => format!(" and {} more", count - NAMES_MAX),
        _ => String::new(),
    };
    pairs.truncate(NAMES_MAX);
    Some(format!(
        "Warning: intentions `* -> DESTINATION` and `SOURCE -> *` disagree on {}{more}. `* -> DESTINATION` takes precedence in the new cluster, but Consul's proxies may follow `SOURCE -> *`: add an intention for each pair",
        pairs.join(", ")
    ))
}

fn sources(entry: &Value) -> impl Iterator<Item = &Value> {
    entry["Sources"].as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warning_lists_conflicting_wildcard_intentions_unless_an_exact_intention_exists() {
        let source = |name: &str, action: &str| json!({"Name": name, "Action": action});
        let to_all = json!({"Name": "*", "Sources": [source("batch", "allow"), source("own", "allow"), source("same", "deny"), source("*", "allow")]});
        let web = json!({"Name": "web", "Sources": [source("*", "deny"), source("own", "deny")]});
        let db = json!({"Name": "db", "Sources": [source("web", "deny")]});
        let found = warning(&[&to_all, &web, &db]).unwrap();
        assert!(
            found.contains(r#"disagree on "batch" -> "web". "#),
            "{found}"
        );
        assert_eq!(warning(&[&to_all, &db]), None);
    }
}
