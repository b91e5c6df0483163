//! The resource `ConsulAuthMethod`.

// Each printer column repeats the `printcolumn` attribute.
#![allow(clippy::duplicated_attributes)]

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::consul_objects::{NAME_IS_KEPT, NAME_IS_KEPT_MESSAGE};
use super::{ConsulObjectStatus, DeletionPolicy};

/// A Consul auth method with its binding rules.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulAuthMethod",
    plural = "consulauthmethods",
    shortname = "ccauth",
    namespaced,
    derive = "PartialEq",
    doc = "Lets pods log in with a ServiceAccount token for the audience `CLUSTER.NAMESPACE.svc`.",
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
    ),
    validation = Rule::new("has(self.spec.name) || self.metadata.name.matches('^[^.]{1,128}$')").message("set spec.name if metadata.name has dots or over 128 characters")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(NAME_IS_KEPT).message(NAME_IS_KEPT_MESSAGE))]
pub struct ConsulAuthMethodSpec {
    /// Name of the ConsulCluster, in the same namespace. Cannot change.
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot change: create a new resource"))]
    pub cluster: String,
    /// Name in Consul. Default: the name of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub name: Option<String>,
    /// A login needs a matching rule, and gets the permissions of all matches.
    #[schemars(length(max = 256))]
    pub binding_rules: Vec<BindingRule>,
    /// Lifetime of the ACL tokens.
    #[serde(default = "default_ttl", rename = "maxTokenTTL")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]{1,6}[hms])+$') && duration(self) >= duration('1m')").message("use a duration of at least 1m"))]
    pub max_token_ttl: String,
    /// Take over an existing `jwt` method, and replace its rules.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// Whether the method and its tokens are deleted with this resource.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

fn default_ttl() -> String {
    "1h".to_owned()
}

/// Gives permissions to the ServiceAccounts of one namespace.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
// If bindName defaulted to the ServiceAccount's name, anyone who can create ServiceAccounts could choose any policy.
#[x_kube(validation = Rule::new("has(self.bindName) || self.bindType == 'service'").message("set bindName to the name of the policy or role"))]
pub struct BindingRule {
    /// Namespace of the pods.
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9-]+$"))]
    pub namespace: String,
    /// Default: every ServiceAccount of the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9.-]+$"))]
    pub service_account: Option<String>,
    /// Kind of permission that the token is bound to.
    pub bind_type: BindType,
    /// Name of the policy, role or service. Default for a service: the ServiceAccount's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = r"^[A-Za-z0-9/_-]+$"))]
    pub bind_name: Option<String>,
}

/// Kind of permission that the token is bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BindType {
    /// An ACL policy.
    Policy,
    /// An ACL role.
    Role,
    /// A service identity.
    Service,
}
