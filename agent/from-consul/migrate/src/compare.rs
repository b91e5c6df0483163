//! Computes the writes that make the new side match the old side. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::object::{Inventory, LINKS, Object, is_same};

/// A write to the new side.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Write<'a> {
    /// Name of the object.
    pub(crate) name: &'a str,
    pub(crate) action: Action<'a>,
}

/// The operation that a write performs on an object.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Action<'a> {
    /// The new side does not have the object.
    Create(&'a Object),
    /// The new side has a different version of the object.
    Change { old: &'a Object, new: &'a Object },
    /// The old side has deleted an object that was copied.
    Delete(&'a Object),
}

impl Write<'_> {
    /// Writes of the same step may be made in any order.
    pub(crate) fn step(&self) -> (bool, u8) {
        match self.action {
            Action::Create(object) | Action::Change { old: object, .. } => (false, object.stage),
            Action::Delete(object) => (true, u8::MAX - object.stage),
        }
    }
}

/// The difference between two inventories.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Comparison<'a> {
    /// The writes to make, ordered by [`Write::step`].
    pub(crate) writes: Vec<Write<'a>>,
    /// Names of objects that are deleted together with their parent, and get no request of their own. If an instance's checks
    /// were deleted first, the instance would briefly count as passing.
    pub(crate) implied: BTreeSet<&'a str>,
    /// Names of objects that belong to the new side alone.
    pub(crate) only_new: Vec<&'a str>,
    /// Names of copied objects that the new side has changed or deleted, while the old side has not.
    pub(crate) diverged: Vec<&'a str>,
}

/// Compares the sides. `copied` is the old side's inventory at the time of the previous copy.
///
/// Without `copied`, the old side wins. With it, only the old side's changes since then are copied, and the new side's
/// changes are kept. An object is deleted only if it was copied and the new side has not changed it, or if only the
/// migration maintains it.
pub(crate) fn compare<'a>(
    copied: Option<&Inventory>,
    old: &'a Inventory,
    new: &'a Inventory,
) -> Comparison<'a> {
    let mut comparison = Comparison::default();
    for (name, object) in &old.objects {
        let there = new.objects.get(name);
        if there.is_some_and(|there| is_same(&object.value, &there.value)) {
            continue;
        }
        if !object.is_maintained && was_copied(copied, name, object) {
            comparison.diverged.push(name);
        } else {
            let action = match there {
                None => Action::Create(object),
                Some(new) => Action::Change { old: object, new },
            };
            comparison.writes.push(Write { name, action });
        }
    }

    // Visit children first, because a parent that still has children must be kept.
    let mut others: Vec<_> = new.objects.iter().collect();
    others.sort_by_key(|(_, object)| u8::MAX - object.stage);
    let mut kept: BTreeSet<&str> = BTreeSet::new();
    for (name, object) in others {
        let is_gone = !old.objects.contains_key(name);
        let is_copy = || object.is_maintained || is_unchanged_copy(copied, name, object);
        if is_gone && is_copy() && !kept.contains(name.as_str()) {
            let action = Action::Delete(object);
            comparison.writes.push(Write { name, action });
            continue;
        }
        kept.extend(object.parent.as_deref());
        if is_gone {
            comparison.only_new.push(name);
        }
    }

    let mut deleted: BTreeSet<&str> = BTreeSet::new();
    for write in comparison.writes.iter().rev() {
        if let Action::Delete(object) = write.action {
            if object
                .parent
                .as_deref()
                .is_some_and(|parent| deleted.contains(parent))
            {
                comparison.implied.insert(write.name);
            }
            deleted.insert(write.name);
        }
    }

    comparison.only_new.sort_unstable();
    comparison.writes.sort_by_key(Write::step);
    comparison
}

/// Whether this very version of an object was copied before.
fn was_copied(copied: Option<&Inventory>, name: &str, object: &Object) -> bool {
    let before = copied.and_then(|copied| copied.objects.get(name));
    before.is_some_and(|before| is_same(&before.value, &object.value))
}

/// Whether an object in the new cluster is an unmodified copy. Its links to policies and roles count as modified only if there
/// are more of them, because deleting or renaming a policy or role also changes the links.
fn is_unchanged_copy(copied: Option<&Inventory>, name: &str, object: &Object) -> bool {
    let Some(before) = copied.and_then(|copied| copied.objects.get(name)) else {
        return false;
    };
    let mut expected = before.value.clone();
    for field in LINKS {
        let count = |value: &Value| value[field].as_array().map_or(0, Vec::len);
        if count(&object.value) <= count(&before.value)
            && let Some(links) = expected.get_mut(field)
        {
            links.clone_from(&object.value[field]);
        }
    }
    is_same(&expected, &object.value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(text: &str) -> Object {
        Object {
            value: json!({ "Text": text }),
            ..Object::default()
        }
    }

    fn inventory(objects: &[(&str, Object)]) -> Inventory {
        let objects = objects.iter();
        Inventory {
            objects: objects
                .map(|(name, object)| ((*name).to_owned(), object.clone()))
                .collect(),
            ..Inventory::default()
        }
    }

    fn texts(objects: &[(&str, &str)]) -> Inventory {
        let objects: Vec<_> = (objects.iter())
            .map(|(name, text)| (*name, object(text)))
            .collect();
        inventory(&objects)
    }

    /// The writes in short: `+a`, `~a`, `-a`.
    fn short(comparison: &Comparison<'_>) -> String {
        let sign = |write: &Write<'_>| match write.action {
            Action::Create(_) => '+',
            Action::Change { .. } => '~',
            Action::Delete(_) => '-',
        };
        let writes = comparison.writes.iter();
        let writes: Vec<_> =
            (writes.map(|write| format!("{}{}", sign(write), write.name))).collect();
        writes.join(" ")
    }

    #[test]
    fn first_copy_makes_the_new_cluster_match_the_old_and_deletes_nothing() {
        let old = texts(&[("a", "1"), ("b", "2"), ("c", "3")]);
        let new = texts(&[("b", "2"), ("c", "other"), ("own", "x")]);
        let comparison = compare(None, &old, &new);
        assert_eq!(short(&comparison), "+a ~c");
        assert_eq!(comparison.only_new, ["own"]);
    }

    #[test]
    fn second_copy_writes_nothing() {
        let old = texts(&[("a", "1"), ("b", "2")]);
        assert_eq!(short(&compare(None, &old, &old)), "");
        assert_eq!(short(&compare(Some(&old), &old, &old)), "");
    }

    #[test]
    fn update_overwrites_only_objects_that_changed_in_the_old_cluster() {
        let before = texts(&[
            ("changed", "1"),
            ("both", "1"),
            ("there", "1"),
            ("lost", "1"),
        ]);
        let old = texts(&[
            ("changed", "2"),
            ("both", "2"),
            ("there", "1"),
            ("lost", "1"),
        ]);
        let new = texts(&[("changed", "1"), ("both", "x"), ("there", "x")]);
        let comparison = compare(Some(&before), &old, &new);
        assert_eq!(short(&comparison), "~both ~changed");
        assert_eq!(comparison.diverged, ["lost", "there"]);
    }

    #[test]
    fn copy_is_deleted_only_if_the_new_cluster_has_not_changed_it() {
        let before = texts(&[("gone", "1"), ("taken-over", "1")]);
        let new = texts(&[("gone", "1"), ("taken-over", "2"), ("own", "1")]);
        let nothing = Inventory::default();
        let comparison = compare(Some(&before), &nothing, &new);
        assert_eq!(short(&comparison), "-gone");
        assert_eq!(comparison.only_new, ["own", "taken-over"]);
    }

    #[test]
    fn copy_of_a_revoked_token_is_deleted_even_if_it_has_lost_a_policy() {
        let token = |policies: &[&str]| {
            let value = json!({ "Policies": policies });
            inventory(&[(
                "token",
                Object {
                    value,
                    ..Object::default()
                },
            )])
        };
        let before = token(&["own", "shared"]);
        let nothing = Inventory::default();
        for (new, wanted) in [
            (token(&["shared"]), "-token"),
            (token(&["own", "shared", "added"]), ""),
        ] {
            assert_eq!(short(&compare(Some(&before), &nothing, &new)), wanted);
        }
    }

    #[test]
    fn objects_owned_by_the_migration_are_always_updated_or_deleted_to_match_the_old_cluster() {
        let maintained = |text| Object {
            is_maintained: true,
            ..object(text)
        };
        let old = inventory(&[("a", maintained("1"))]);
        let new = inventory(&[("a", maintained("2")), ("b", maintained("1"))]);
        assert_eq!(short(&compare(None, &old, &new)), "~a -b");
        assert_eq!(short(&compare(Some(&old), &old, &new)), "~a -b");
    }

    #[test]
    fn services_and_checks_are_written_after_their_node_and_deleted_with_it() {
        let part = |stage, parent: Option<&str>| Object {
            stage,
            parent: parent.map(str::to_owned),
            ..object("1")
        };
        let tree = inventory(&[
            ("check", part(2, Some("service"))),
            ("node", part(0, None)),
            ("service", part(1, Some("node"))),
        ]);
        let nothing = Inventory::default();
        assert_eq!(
            short(&compare(None, &tree, &nothing)),
            "+node +service +check"
        );
        let comparison = compare(Some(&tree), &nothing, &tree);
        assert_eq!(short(&comparison), "-check -service -node");
        assert_eq!(comparison.implied, BTreeSet::from(["check", "service"]));
    }

    #[test]
    fn copied_node_is_not_deleted_while_it_has_objects_created_in_the_new_cluster() {
        let node = object("node");
        let own = Object {
            stage: 1,
            parent: Some("node".to_owned()),
            ..object("own")
        };
        let before = inventory(&[("node", node.clone())]);
        let new = inventory(&[("node", node), ("own", own)]);
        let nothing = Inventory::default();
        let comparison = compare(Some(&before), &nothing, &new);
        assert_eq!(short(&comparison), "");
        assert_eq!(comparison.only_new, ["node", "own"]);
    }
}
