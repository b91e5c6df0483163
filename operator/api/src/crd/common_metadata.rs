//! `ConsulCluster.spec.commonMetadata`.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Kubernetes' syntax of a key: an optional DNS name with a slash, and a name.
const KEY: &str = "^([a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$";

/// Keys by which the operator and Kubernetes' controllers select objects, or in which they keep state.
const RESERVED: &str = "^((.*[.])?consulcluster[.]dev/.*|app[.]kubernetes[.]io/(name|instance|managed-by)|(apps|batch|statefulset|endpointslice|pv)[.]kubernetes[.]io/.*|kubernetes[.]io/service-name|controller-revision-hash|pod-template-generation|controller-uid|job-name)$";

/// Labels and annotations of every object that the operator creates for a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CommonMetadata {
    /// At most 32 labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "labels")]
    pub labels: BTreeMap<String, String>,
    /// At most 32 annotations of 1024 characters each.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "annotations")]
    pub annotations: BTreeMap<String, String>,
}

impl CommonMetadata {
    /// Whether it has neither labels nor annotations.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.annotations.is_empty()
    }
}

fn labels(_: &mut SchemaGenerator) -> Schema {
    let pattern = "^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$";
    map_of(&json!({"type": "string", "maxLength": 63, "pattern": pattern}))
}

fn annotations(_: &mut SchemaGenerator) -> Schema {
    map_of(&json!({"type": "string", "maxLength": 1024}))
}

fn map_of(value: &Value) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 32,
        "additionalProperties": value,
        "x-kubernetes-validations": [
            {
                "rule": format!("self.all(k, k.matches('{KEY}') && k.indexOf('/') <= 253)"),
                "message": "use keys like team or example.com/team",
            },
            {
                "rule": format!("self.all(k, !k.matches('{RESERVED}'))"),
                "message": "remove reserved keys",
                "messageExpression": format!("'remove the key ' + self.filter(k, k.matches('{RESERVED}'))[0] + ', which the operator or Kubernetes sets'"),
            },
        ],
    })
}
