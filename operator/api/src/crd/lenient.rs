//! Leniently reads stored resources, which a newer release may have written, for commands that need only some fields. A user's
//! file is read strictly instead, because an unknown field there is a mistake.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    JSONSchemaProps, JSONSchemaPropsOrArray,
};
use kube::CustomResourceExt;
use kube::core::DynamicObject;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The resource without the fields and the enum values that this release does not know.
///
/// Never write the result back: the stored resource would lose the unknown fields.
///
/// # Errors
/// A known field has an unexpected type or format.
pub fn read_lenient<K>(object: DynamicObject) -> Result<K, serde_json::Error>
where
    K: CustomResourceExt + DeserializeOwned,
{
    let mut object = serde_json::to_value(object)?;
    // Try a plain parse first. Generating the schema is slow, and usually the resource has no unknown fields.
    if let Ok(resource) = serde_json::from_value(object.clone()) {
        return Ok(resource);
    }
    for version in K::crd().spec.versions {
        let schema = version.schema.and_then(|schema| schema.open_api_v3_schema);
        // The schema has properties only for `spec` and `status`. The other fields are Kubernetes' own.
        let fields = schema.and_then(|schema| schema.properties);
        for (name, schema) in fields.unwrap_or_default() {
            if let Some(value) = object.get_mut(&name) {
                remove_unknown(value, &schema);
            }
        }
    }
    serde_json::from_value(object)
}

fn remove_unknown(value: &mut Value, schema: &JSONSchemaProps) {
    match (value, &schema.properties, &schema.items) {
        (Value::Object(fields), Some(known), _) => {
            let keeps_unknown = schema.x_kubernetes_preserve_unknown_fields == Some(true);
            fields.retain(|name, value| {
                let Some(schema) = known.get(name) else {
                    return keeps_unknown;
                };
                remove_unknown(value, schema);
                let values = schema.enum_.as_ref();
                values.is_none_or(|values| values.iter().any(|known| known.0 == *value))
            });
        }
        (Value::Array(items), _, Some(JSONSchemaPropsOrArray::Schema(schema))) => {
            for item in items {
                remove_unknown(item, schema);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::crd::{ConsulCluster, ConsulSnapshotSchedule, Phase};

    fn read<K: CustomResourceExt + DeserializeOwned>(resource: Value) -> K {
        read_lenient(serde_json::from_value(resource).unwrap()).unwrap()
    }

    #[test]
    fn fields_and_values_of_a_newer_release_are_ignored() {
        let env =
            json!([{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]);
        let config = json!({"limits": {"later": 1}, "later": [{"a": 1}]});
        let cluster: ConsulCluster = read(json!({
            "metadata": {"name": "demo", "uid": "u"},
            "spec": {
                "servers": 5, "later": {"a": 1}, "config": config, "env": env,
                "storage": {"size": "1Gi", "later": true, "retain": {"whenScaled": "Delete", "later": 1}},
            },
            "status": {
                "phase": "Later", "voters": 3, "later": 1,
                "members": [{"name": "demo-server-0", "role": "witness", "later": 1}, {"name": "demo-server-1", "role": "voter"}],
            },
        }));
        assert_eq!(cluster.metadata.uid.as_deref(), Some("u"));
        let expected: ConsulCluster = serde_json::from_value(json!({
            "metadata": {"name": "demo", "uid": "u"},
            "spec": {
                "servers": 5, "config": config, "env": env,
                "storage": {"size": "1Gi", "retain": {"whenScaled": "Delete"}},
            },
            "status": {
                "voters": 3,
                "members": [{"name": "demo-server-0"}, {"name": "demo-server-1", "role": "voter"}],
            },
        }))
        .unwrap();
        assert_eq!(cluster, expected);
    }

    #[test]
    fn lenient_read_keeps_known_fields_and_enum_values() {
        let cluster: ConsulCluster =
            read(json!({"metadata": {"name": "demo"}, "spec": {}, "status": {"phase": "Running"}}));
        assert_eq!(cluster.status.unwrap().phase, Some(Phase::Running));
        let schedule: ConsulSnapshotSchedule = read(json!({
            "metadata": {"name": "nightly"},
            "spec": {"cluster": "demo", "schedule": "0 3 * * *", "destination": {"pvc": {"claimName": "keep"}}, "later": 1},
        }));
        assert_eq!(schedule.spec.destination.pvc.unwrap().claim_name, "keep");
    }
}
