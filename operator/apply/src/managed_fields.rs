//! Converts the operator's `managedFields` entries from `Update` to `Apply`. Pure.
//!
//! A server-side apply only removes fields that an earlier apply has set. The operator creates objects with a POST, because an
//! apply could overwrite an object that another client has just created. So before the first apply, the fields set at creation
//! are marked as applied.

use k8s_openapi::DeepMerge as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;

use operator_kube::MANAGER;

/// Returns the managed fields with the operator's `Update` entries converted to `Apply`, or `None` if there are no such entries.
pub(crate) fn as_applied(fields: &[ManagedFieldsEntry]) -> Option<Vec<ManagedFieldsEntry>> {
    let is = |entry: &ManagedFieldsEntry, operation: &str| {
        entry.manager.as_deref() == Some(MANAGER)
            && entry.operation.as_deref() == Some(operation)
            && entry.subresource.as_deref().unwrap_or_default().is_empty()
    };
    let (own, mut all): (Vec<_>, Vec<_>) = fields
        .iter()
        .cloned()
        .partition(|entry| is(entry, "Update"));
    if own.is_empty() {
        return None;
    }
    for entry in own {
        let same = |other: &&mut ManagedFieldsEntry| {
            is(other, "Apply") && other.api_version == entry.api_version
        };
        match all.iter_mut().find(same) {
            Some(applied) => applied.fields_v1.merge_from(entry.fields_v1),
            None => all.push(ManagedFieldsEntry {
                operation: Some("Apply".to_owned()),
                ..entry
            }),
        }
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn entry(manager: &str, operation: &str, fields: Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields})
    }

    fn converted(fields: Value) -> Option<Value> {
        let fields: Vec<ManagedFieldsEntry> = serde_json::from_value(fields).unwrap();
        as_applied(&fields).map(|fields| serde_json::to_value(fields).unwrap())
    }

    #[test]
    fn update_entry_from_object_creation_is_converted_to_an_apply_entry() {
        let ports = json!({"f:spec": {"f:ports": {"k:{\"port\":8500}": {".": {}}}}});
        let other = entry("kubectl-edit", "Update", json!({"f:metadata": {}}));
        let created = entry(MANAGER, "Update", ports.clone());
        let applied = entry(MANAGER, "Apply", ports.clone());
        assert_eq!(
            converted(json!([created, other])),
            Some(json!([other, applied]))
        );
        assert_eq!(converted(json!([applied, other])), None);
        let mut status = created.clone();
        status["subresource"] = json!("status");
        assert_eq!(converted(json!([status])), None);
    }

    #[test]
    fn update_entry_from_object_creation_is_merged_into_an_existing_apply_entry() {
        let created = entry(MANAGER, "Update", json!({"f:spec": {"f:a": {}}}));
        let applied = entry(MANAGER, "Apply", json!({"f:spec": {"f:b": {}}}));
        let both = json!({"f:spec": {"f:a": {}, "f:b": {}}});
        assert_eq!(
            converted(json!([applied, created])),
            Some(json!([entry(MANAGER, "Apply", both)]))
        );
    }
}
