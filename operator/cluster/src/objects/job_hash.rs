//! The hashes by which the operator recognises its Jobs.
//!
//! The hashes are computed over JSON text whose fields are in the order that release 0.5.0 used. With another order, an operator
//! upgrade would repeat checks and interrupt a running data copy. New fields need no entry here.

use serde_json::{Value, json};

use super::names;
use operator_api::crd::ConsulClusterSpec;
use operator_plan::plan::rollout::check::CheckSize;
use operator_plan::pods::Template;

/// A field order: a path in a pod's spec, and the fields that come first in the object at that path. The other fields stay
/// sorted.
type Order = (&'static str, &'static str);

const COMMON: [Order; 7] = [
    (
        "",
        "serviceAccountName automountServiceAccountToken enableServiceLinks securityContext \
          imagePullSecrets tolerations nodeSelector priorityClassName volumes restartPolicy",
    ),
    ("securityContext", "runAsNonRoot runAsUser runAsGroup"),
    (
        "containers.securityContext",
        "allowPrivilegeEscalation readOnlyRootFilesystem runAsNonRoot capabilities seccompProfile",
    ),
    ("containers.env.valueFrom.configMapKeyRef", "name"),
    ("containers.volumeMounts", "name"),
    ("volumes.configMap", "name"),
    ("volumes.secret", "secretName"),
];

const COPY: [Order; 4] = [
    (
        "",
        "restartPolicy serviceAccountName automountServiceAccountToken enableServiceLinks \
          securityContext containers volumes",
    ),
    (
        "containers",
        "name image args env volumeMounts terminationMessagePath terminationMessagePolicy \
         securityContext",
    ),
    ("volumes", "secret projected"),
    ("volumes.projected.sources.secret", "name"),
];

const CHECK: [Order; 2] = [
    (
        "containers",
        "name image env terminationMessagePolicy volumeMounts securityContext imagePullPolicy",
    ),
    ("volumes", "name"),
];

/// Hash of the pod template of a data copy Job.
pub(super) fn of_copy(copy: &Template) -> String {
    hash(copy, json!(copy.typed), &COPY)
}

/// Hash of the pod template of a check Job, which was derived from the template `agent`.
pub(super) fn of_check(
    check: &Template,
    mut agent: Template,
    spec: &ConsulClusterSpec,
    size: CheckSize,
) -> String {
    let mut json = json!(check.typed);
    if agent.agent().resources.is_some() {
        move_to_front(&mut json, "spec.containers", &["resources"]);
    }
    if size == CheckSize::Small {
        move_to_front(&mut json, "spec.containers.resources", &["requests"]);
    }

    let inherited = agent.metadata().labels.take().unwrap_or_default();
    let added = spec.jobs.iter().flat_map(|jobs| jobs.labels.keys());
    let added = added.filter(|key| !inherited.contains_key(*key));
    let mut labels: Vec<_> = inherited.keys().chain(added).map(String::as_str).collect();
    if let Some(index) = labels.iter().position(|key| *key == names::SERVES) {
        labels.swap_remove(index);
    }
    move_to_front(&mut json, "metadata.labels", &labels);

    let inherited = agent.metadata().annotations.take().unwrap_or_default();
    let of_user = spec
        .pod_metadata
        .iter()
        .flat_map(|pod| pod.annotations.keys());
    let mut annotations: Vec<_> = of_user.map(String::as_str).collect();
    annotations.extend([names::TOKEN_SERIAL, names::DEFAULTS]);
    annotations.retain(|key| inherited.contains_key(*key));
    move_to_front(&mut json, "metadata.annotations", &annotations);

    hash(check, json, &CHECK)
}

fn hash(template: &Template, mut json: Value, orders: &[Order]) -> String {
    move_to_front(&mut json, "metadata", &["labels"]);
    for (path, fields) in COMMON.iter().chain(orders) {
        let fields: Vec<_> = fields.split(' ').collect();
        move_to_front(&mut json["spec"], path, &fields);
    }
    operator_plan::plan::hash(&template.user.fill_in(json).to_string())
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
