//! IDs of ACL resources on the command line, which may be shortened to a unique prefix.

use serde_json::Value;

use super::{Call, text};
use crate::Failure;
use agent_client::api;
use agent_state::{ANONYMOUS_ACCESSOR, AclPolicy};

/// Length of a full ID, which is a UUID.
const ID_CHARACTERS: usize = 36;

/// A kind of resource that is selected by its ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A token, which is identified by its accessor ID.
    Token,
    Policy,
    Role,
    BindingRule,
}

/// Why an ID prefix does not select exactly one resource.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum PrefixError {
    #[error("No such {} ID with prefix: {prefix}", kind.name())]
    NoMatch { kind: Kind, prefix: String },
    #[error("Partial {} ID is not unique: {prefix} can be {first} or {second}", kind.name())]
    Ambiguous {
        kind: Kind,
        prefix: String,
        first: String,
        second: String,
    },
}

impl From<Kind> for api::acl::Kind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Token => Self::Token,
            Kind::Policy => Self::Policy,
            Kind::Role => Self::Role,
            Kind::BindingRule => Self::BindingRule,
        }
    }
}

impl Kind {
    /// The name in messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Token => "token",
            Kind::Policy => "policy",
            Kind::Role => "role",
            Kind::BindingRule => "rule",
        }
    }

    /// Resolves an ID without a request, if `given` is a full ID or the name of a built-in resource.
    fn known_id(self, given: &str) -> Option<String> {
        let builtin = match self {
            Kind::Token if given == "anonymous" => Some(ANONYMOUS_ACCESSOR),
            Kind::Policy => {
                let mut policies = AclPolicy::builtin().into_iter();
                let found = policies.find(|policy| policy.name == given);
                found.map(|policy| policy.id)
            }
            _ => None,
        };
        match builtin {
            Some(id) => Some(id.to_string()),
            None => (given.len() == ID_CHARACTERS).then(|| given.to_owned()),
        }
    }

    /// Finds the only ID in `rows` that starts with `prefix`.
    fn find(self, prefix: &str, rows: &Value) -> Result<String, PrefixError> {
        let key = match self {
            Kind::Token => "AccessorID",
            _ => "ID",
        };
        let rows = rows.as_array().into_iter().flatten();
        let mut found = rows
            .map(|row| text(row, key))
            .filter(|id| id.starts_with(prefix));
        match (found.next(), found.next()) {
            (Some(id), None) => Ok(id.to_owned()),
            (None, _) => Err(PrefixError::NoMatch {
                kind: self,
                prefix: prefix.to_owned(),
            }),
            (Some(first), Some(second)) => Err(PrefixError::Ambiguous {
                kind: self,
                prefix: prefix.to_owned(),
                first: first.to_owned(),
                second: second.to_owned(),
            }),
        }
    }
}

impl Call<'_> {
    /// Resolves the full ID of a resource from its ID, a unique ID prefix, or the name of a built-in resource.
    pub(super) async fn whole_id(&self, kind: Kind, given: &str) -> Result<String, Failure> {
        let given = given.trim();
        if let Some(id) = kind.known_id(given) {
            return Ok(id);
        }
        let failed = format!("Error determining {} ID", kind.name());
        let rows = self.send(api::acl::list(kind.into()), &failed).await?;
        kind.find(given, &rows).map_err(Failure::because(&failed))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unique_prefix_selects_a_resource() {
        let rows = json!([{"ID": "ab1"}, {"ID": "ab2"}, {"ID": "c"}]);
        let find = |prefix| Kind::Role.find(prefix, &rows);
        assert_eq!(find("ab2").as_deref(), Ok("ab2"));
        assert_eq!(find("c").as_deref(), Ok("c"));
        let error = find("ab").expect_err("two start with it");
        assert_eq!(
            error.to_string(),
            "Partial role ID is not unique: ab can be ab1 or ab2"
        );
        let error = find("b").expect_err("none starts with it");
        assert_eq!(error.to_string(), "No such role ID with prefix: b");
        let tokens = json!([{"AccessorID": "a", "SecretID": "s"}]);
        assert!(Kind::Token.find("s", &tokens).is_err());
        assert!(Kind::Token.find("a", &Value::Null).is_err());
    }

    #[test]
    fn built_in_names_and_full_ids_resolve_without_a_request() {
        let id = |number| format!("00000000-0000-0000-0000-00000000000{number}");
        let whole = id(7);
        for (kind, given, wanted) in [
            (Kind::Token, "anonymous", Some(id(2))),
            (Kind::Policy, "global-management", Some(id(1))),
            (Kind::Policy, "builtin/global-read-only", Some(id(2))),
            (Kind::Role, whole.as_str(), Some(id(7))),
            (Kind::Role, "anonymous", None),
            (Kind::Token, "0000", None),
        ] {
            assert_eq!(kind.known_id(given), wanted, "{given}");
        }
    }
}
