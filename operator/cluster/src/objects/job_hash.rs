//! The hash by which the operator recognises a data copy Job.
//!
//! The hash is computed over JSON text whose fields are in a fixed order. With another order, an operator upgrade would
//! interrupt a copy that the last release began. New fields need no entry here.

use serde_json::{Value, json};

use operator_plan::pods::Template;

/// A field order: a path in a pod's spec, and the fields that come first in the object at that path. The other fields stay
/// sorted.
type Order = (&'static str, &'static str);

const ORDERS: [Order; 10] = [
    (
        "",
        "restartPolicy serviceAccountName automountServiceAccountToken enableServiceLinks \
         securityContext containers volumes imagePullSecrets tolerations nodeSelector priorityClassName",
    ),
    ("securityContext", "runAsNonRoot runAsUser runAsGroup"),
    (
        "containers",
        "name image args env volumeMounts terminationMessagePath terminationMessagePolicy \
         securityContext",
    ),
    (
        "containers.securityContext",
        "allowPrivilegeEscalation readOnlyRootFilesystem runAsNonRoot capabilities seccompProfile",
    ),
    ("containers.env.valueFrom.configMapKeyRef", "name"),
    ("containers.volumeMounts", "name"),
    ("volumes", "secret projected"),
    ("volumes.configMap", "name"),
    ("volumes.secret", "secretName"),
    ("volumes.projected.sources.secret", "name"),
];

/// Hash of the pod template of a data copy Job.
pub(super) fn of_copy(copy: &Template) -> String {
    let mut json = json!(copy.typed);
    move_to_front(&mut json, "metadata", &["labels"]);
    for (path, fields) in ORDERS {
        let fields: Vec<_> = fields.split(' ').collect();
        move_to_front(&mut json["spec"], path, &fields);
    }
    operator_plan::plan::hash(&copy.user.fill_in(json).to_string())
}

/// Moves `fields` to the front of each object at `path`. At a list, the path continues into every element.
fn move_to_front(json: &mut Value, path: &str, fields: &[&str]) {
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    if let Value::Array(list) = json {
        for element in list {
            move_to_front(element, path, fields);
        }
    } else if let ("", Value::Object(object)) = (path, &mut *json) {
        for field in fields.iter().rev() {
            if let Some((key, value)) = object.shift_remove_entry(*field) {
                object.shift_insert(0, key, value);
            }
        }
    } else if let Some(inner) = json.get_mut(first) {
        move_to_front(inner, rest, fields);
    }
}
