//! Finds names in a config entry that start or end with white space. Such an entry looks right, but denies or routes nothing.

use serde_json::Value;

use agent_types::name::{StraySpace, check_trimmed};

/// The fields that hold a name or a list of names, in any kind of entry.
const NAMES: [&str; 14] = [
    "Datacenter",
    "Datacenters",
    "DefaultSubset",
    "Hostname",
    "Hostnames",
    "Hosts",
    "Name",
    "PathExact",
    "PathPrefix",
    "Peer",
    "SNI",
    "SectionName",
    "Service",
    "ServiceSubset",
];

/// The fields whose keys are user-defined.
const DATA: [&str; 6] = ["Add", "Arguments", "Config", "LegacyMeta", "Meta", "Set"];

/// Checks the value of a field, and everything below it.
pub(crate) fn check(field: &str, value: &Value) -> Result<(), StraySpace> {
    match value {
        Value::String(text) if NAMES.contains(&field) => check_trimmed(field, text),
        Value::Array(items) => items.iter().try_for_each(|item| check(field, item)),
        Value::Object(fields) if !DATA.contains(&field) => {
            fields.iter().try_for_each(|(key, value)| check(key, value))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::intentions::{self, IntentionRequest};
    use crate::{read, read_stored};

    #[test]
    fn new_entries_with_stray_spaces_in_names_are_refused() {
        let source = json!({"Name": "web ", "Action": "deny"});
        for entry in [
            json!({"Kind": "service-defaults", "Name": " web"}),
            json!({"Kind": "service-intentions", "Name": "db", "Sources": [source]}),
            json!({"Kind": "service-resolver", "Name": "db", "Redirect": {"Service": "web "}}),
        ] {
            let error = read(entry).unwrap_err().to_string();
            assert!(error.contains("remove the space"), "{error}");
        }
        let meta = json!({"Name": " any "});
        read(json!({"Kind": "service-defaults", "Name": "a b", "Meta": meta})).unwrap();
    }

    #[test]
    fn stored_intentions_with_stray_spaces_stay_editable() {
        let sources = ["a ", "b "].map(|name| json!({"Name": name, "Action": "deny"}));
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
        let stored = read_stored(entry, &mut Vec::new()).unwrap();
        let left = intentions::remove(&stored, |source| source.name == "a ");
        assert!(left.unwrap().is_some());

        let put = |source: &str, destination: &str| {
            let wanted = IntentionRequest {
                source: source.into(),
                destination: destination.into(),
                action: "deny".into(),
                ..IntentionRequest::default()
            };
            intentions::put(Some(&stored), &wanted)
        };
        put("a", "db").unwrap();
        put("c ", "db").unwrap_err();
        put("c", " db").unwrap_err();
    }
}
