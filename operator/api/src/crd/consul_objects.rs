//! The resources for Consul's own objects: `ConsulConfigEntry`, `ConsulACLPolicy`, `ConsulACLRole`
//! and `ConsulACLToken`.

// Each printer column repeats the `printcolumn` attribute.
#![allow(clippy::duplicated_attributes)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// CEL rule and message that make `name` immutable. A rename would leave the object with the old name behind in Consul.
pub(super) const NAME_IS_KEPT: &str =
    "has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)";
pub(super) const NAME_IS_KEPT_MESSAGE: &str = "name cannot change: create a new resource";

/// How changes made directly in Consul are handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ManualChanges {
    /// Revert them.
    #[default]
    Revert,
    /// Keep them, and list the changed fields in the condition `Synced`.
    Report,
}

/// What happens to the object in Consul when its resource is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// Delete the object.
    #[default]
    Delete,
    /// Keep the object.
    Retain,
}

/// A Consul config entry.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulConfigEntry",
    plural = "consulconfigentries",
    shortname = "ccentry",
    namespaced,
    derive = "PartialEq",
    doc = "A config entry in a ConsulCluster: service-defaults, service-intentions, proxy-defaults, service-router or any other kind.",
    status = "ConsulObjectStatus",
    printcolumn(name = "Kind", type_ = "string", json_path = ".spec.kind"),
    printcolumn(
        name = "Synced",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].status"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        priority = 1
    ),
    printcolumn(
        name = "Consul-Name",
        type_ = "string",
        json_path = ".status.name",
        priority = 1
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(NAME_IS_KEPT).message(NAME_IS_KEPT_MESSAGE))]
pub struct ConsulConfigEntrySpec {
    /// Name of the ConsulCluster, in the same namespace. Cannot change.
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot change: create a new resource"))]
    pub cluster: String,
    /// Kind of the config entry, for example `service-defaults`. Cannot change.
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[a-z]+(-[a-z]+)*$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("kind cannot change: create a new resource"))]
    pub kind: String,
    /// Name of the config entry, for example `*`. Default: the name of this resource. Kinds with a fixed name
    /// default to that name: `global` for proxy-defaults and rate-limit, `mesh` for mesh, `default` for
    /// exported-services. Cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub name: Option<String>,
    /// The other fields of the config entry, as `consul config write` accepts them. The operator adds two
    /// keys to `Meta`: one names this resource, and one names Kubernetes as the source.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    #[schemars(schema_with = "entry_schema")]
    pub entry: serde_json::Map<String, serde_json::Value>,
    /// How changes made directly in Consul are handled: `Revert` or `Report`. Default: `Revert`.
    #[serde(default)]
    pub manual_changes: ManualChanges,
    /// Take over a config entry that already exists in Consul. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// What happens to the config entry when this resource is deleted: `Delete` or `Retain`.
    /// Default: `Delete`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// Schema of `entry`: any object, because each kind has its own fields.
fn entry_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// A Consul ACL policy.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulACLPolicy",
    plural = "consulaclpolicies",
    shortname = "ccpolicy",
    namespaced,
    derive = "PartialEq",
    doc = "An ACL policy in a ConsulCluster.",
    status = "ConsulObjectStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(
        name = "Synced",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].status"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Consul-Name",
        type_ = "string",
        json_path = ".status.name",
        priority = 1
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(NAME_IS_KEPT).message(NAME_IS_KEPT_MESSAGE))]
pub struct ConsulACLPolicySpec {
    /// Name of the ConsulCluster, in the same namespace. Cannot change.
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot change: create a new resource"))]
    pub cluster: String,
    /// Name of the policy. Default: the name of this resource. Cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[A-Za-z0-9/_-]+$"))]
    pub name: Option<String>,
    /// Description of the policy. The operator appends the namespace and name of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub description: Option<String>,
    /// The rules, in HCL or JSON.
    #[schemars(length(max = 131_072))]
    pub rules: String,
    /// Datacenters in which the policy is valid. At most 64. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 63)))]
    pub datacenters: Vec<String>,
    /// How changes made directly in Consul are handled: `Revert` or `Report`. Default: `Revert`.
    #[serde(default)]
    pub manual_changes: ManualChanges,
    /// Take over a policy that already exists in Consul. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// What happens to the policy when this resource is deleted: `Delete` or `Retain`. Default:
    /// `Delete`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// The permissions of a service: to register it and its sidecar, and to find other services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServiceIdentity {
    /// Name of the service.
    #[schemars(length(min = 1, max = 256))]
    pub service_name: String,
    /// Datacenters in which the identity is valid. At most 64. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 63)))]
    pub datacenters: Vec<String>,
}

/// The permissions of an agent: to register its node, and to find services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeIdentity {
    /// Name of the node.
    #[schemars(length(min = 1, max = 256))]
    pub node_name: String,
    /// Datacenter of the node.
    #[schemars(length(min = 1, max = 63))]
    pub datacenter: String,
}

/// A Consul ACL role.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulACLRole",
    plural = "consulaclroles",
    shortname = "ccrole",
    namespaced,
    derive = "PartialEq",
    doc = "An ACL role in a ConsulCluster: policies and identities that several tokens share.",
    status = "ConsulObjectStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(
        name = "Synced",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].status"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Consul-Name",
        type_ = "string",
        json_path = ".status.name",
        priority = 1
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(NAME_IS_KEPT).message(NAME_IS_KEPT_MESSAGE))]
pub struct ConsulACLRoleSpec {
    /// Name of the ConsulCluster, in the same namespace. Cannot change.
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot change: create a new resource"))]
    pub cluster: String,
    /// Name of the role. Default: the name of this resource. Cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub name: Option<String>,
    /// Description of the role. The operator appends the namespace and name of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub description: Option<String>,
    /// Names of policies in Consul. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 128)))]
    pub policies: Vec<String>,
    /// Service identities. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub node_identities: Vec<NodeIdentity>,
    /// How changes made directly in Consul are handled: `Revert` or `Report`. Default: `Revert`.
    #[serde(default)]
    pub manual_changes: ManualChanges,
    /// Take over a role that already exists in Consul. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// What happens to the role when this resource is deleted: `Delete` or `Retain`. Default:
    /// `Delete`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// A Consul ACL token.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulACLToken",
    plural = "consulacltokens",
    shortname = "cctoken",
    namespaced,
    derive = "PartialEq",
    doc = "An ACL token in a ConsulCluster. Its secret ID is in a Secret, which is deleted with this resource.",
    status = "ConsulObjectStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(
        name = "Synced",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].status"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Accessor",
        type_ = "string",
        json_path = ".status.consulID",
        priority = 1
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new("has(self.secretName) == has(oldSelf.secretName) && (!has(self.secretName) || self.secretName == oldSelf.secretName)").message("secretName cannot change: create a new resource"),
    validation = Rule::new("!has(self.expirationTTL) || duration(self.expirationTTL) >= duration('1m')").message("expirationTTL must be at least 1m"),
    validation = Rule::new("has(self.expirationTTL) == has(oldSelf.expirationTTL) && (!has(self.expirationTTL) || self.expirationTTL == oldSelf.expirationTTL)").message("expirationTTL cannot change: create a new resource")
)]
pub struct ConsulACLTokenSpec {
    /// Name of the ConsulCluster, in the same namespace. Cannot change.
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot change: create a new resource"))]
    pub cluster: String,
    /// Name of the Secret that the operator creates, with the secret ID under `token` and the
    /// accessor ID under `accessor`. Default: the name of this resource. Cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$")
    )]
    pub secret_name: Option<String>,
    /// Description of the token. The operator appends the namespace and name of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub description: Option<String>,
    /// Names of policies in Consul. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 128)))]
    pub policies: Vec<String>,
    /// Names of roles in Consul. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub roles: Vec<String>,
    /// Service identities. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub node_identities: Vec<NodeIdentity>,
    /// How long a token is valid, for example `24h`; at least `1m`. When a third of this time is
    /// left, the Secret gets a new token, and the old one stays valid until it expires. Default:
    /// tokens do not expire. Cannot change.
    #[serde(
        default,
        rename = "expirationTTL",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(length(min = 2, max = 32), regex(pattern = r"^([0-9]+[hms])+$"))]
    pub expiration_ttl: Option<String>,
    /// How changes made directly in Consul are handled: `Revert` or `Report`. Default: `Revert`. A
    /// deleted token is recreated in both cases.
    #[serde(default)]
    pub manual_changes: ManualChanges,
    /// What happens to the token when this resource is deleted: `Delete` or `Retain`. Default:
    /// `Delete`. The Secret is deleted in both cases.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// Observed state of an object in Consul.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsulObjectStatus {
    /// Generation of the spec that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Name of the object in Consul. Tokens have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub name: Option<String>,
    /// ID of the object in Consul; for a token its accessor ID. Config entries have none.
    #[serde(default, rename = "consulID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub consul_id: Option<String>,
    /// Accessor ID of the previous token, which is valid until it expires.
    #[serde(
        default,
        rename = "previousID",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(length(max = 64))]
    pub previous_id: Option<String>,
    /// The last `metadata.generation` that the operator applied to Consul, or 0 during the first write. Absent if
    /// this resource does not manage the object in Consul.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_generation: Option<i64>,
    /// `ModifyIndex` of the object when it was last compared with the spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modify_index: Option<i64>,
    /// Time when the operator last changed the object in Consul.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_sync_time: Option<Time>,
    /// Conditions `Synced`, `Ready`, `Reconciling` and `Stalled`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}
