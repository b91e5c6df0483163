//! The owner mark, with which an object in Consul names its resource. Snapshots keep marks, so their format must not change.

use serde_json::Value;

use super::{Declared, ObjectKind};

/// Key of the mark in `Meta` of a config entry. Its value is `NAMESPACE/NAME`.
pub(super) const OWNER: &str = "consulcluster.dev/resource";

/// The resource that an object names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark<'a> {
    pub namespace: &'a str,
    pub resource: &'a str,
}

/// The description of an ACL object: `KIND NAMESPACE/NAME`, in parentheses if it follows a text from the spec.
pub(super) fn description(kind: ObjectKind, text: &str, owner: &str) -> String {
    let kind = kind.resource().kind;
    if text.is_empty() {
        format!("{kind} {owner}")
    } else {
        format!("{text} ({kind} {owner})")
    }
}

impl<'a> Mark<'a> {
    /// The mark of an object, if it has one.
    pub(super) fn of(kind: ObjectKind, object: &'a Value) -> Option<Self> {
        let owner = if kind == ObjectKind::ConfigEntry {
            object["Meta"][OWNER].as_str()?
        } else {
            let description = object["Description"].as_str()?;
            let mark = match description.strip_suffix(')') {
                Some(start) => start.rsplit_once(" (")?.1,
                None => description,
            };
            mark.strip_prefix(&kind.resource().kind)?
                .strip_prefix(' ')?
        };
        let (namespace, resource) = owner.split_once('/')?;
        Some(Mark {
            namespace,
            resource,
        })
    }

    /// Whether the mark names this resource.
    pub(super) fn names(self, declared: &Declared) -> bool {
        self.namespace == declared.namespace && self.resource == declared.resource
    }
}
