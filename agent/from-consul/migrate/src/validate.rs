//! Finds the objects that an agent of this version refuses, without writing them. Pure.

use serde_json::Value;

use crate::Kind;
use agent_acl::Rules;
use agent_acl::login::AuthMethodConfig;
use agent_entries as entries;

/// Why the new cluster would reject an object, regardless of its current contents.
pub(crate) fn refusal(kind: Kind, object: &Value) -> Option<String> {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    match kind {
        Kind::Policies => Some(Rules::parse(text("Rules")).err()?.to_string()),
        Kind::AuthMethods => AuthMethodConfig::read(text("Type"), &object["Config"].to_string())
            .err()
            .map(|error| error.to_string()),
        Kind::ConfigEntries | Kind::Intentions => {
            Some(entries::read(object.clone()).err()?.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn validation_refuses_unsupported_auth_methods_and_config_entry_kinds() {
        let method = json!({"Name": "m", "Type": "aws-iam", "Config": {}});
        assert!(refusal(Kind::AuthMethods, &method).is_some_and(|why| why.contains("aws-iam")));
        let entry = |kind: &str| refusal(Kind::ConfigEntries, &json!({"Kind": kind, "Name": "a"}));
        assert!(entry("new-kind").is_some());
        assert_eq!(entry("service-defaults"), None);
    }
}
