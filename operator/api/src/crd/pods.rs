//! Fields of `ConsulCluster.spec` that add something to the pods, and the names that the operator reserves.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceRequirements, Toleration, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{ClientStorage, ConsulClusterSpec, Invalid};
use crate::names;

/// A Kubernetes object, such as a container or a volume, as the user wrote it. Its schema has only the fields that a validation
/// rule needs: with the full schemas, the CRD would be too large for `kubectl apply`. The API server validates the rest when the
/// operator applies the pods.
pub type KubernetesObject = Map<String, Value>;

/// Volumes of the operator. `volumes` must not contain these names.
pub const OPERATOR_VOLUMES: [&str; 3] = ["data", "config", "secure"];

/// Directory in which the operator mounts its volumes. `volumeMounts` must not use paths below it.
pub const OPERATOR_FOLDER: &str = "/consul";

/// Environment variables that the operator sets. `env` must not contain them.
pub const OPERATOR_VARIABLES: [&str; 8] = [
    "POD_IP",
    "POD_NAME",
    "POD_NUMBER",
    "HOST_NAME",
    "CONSUL_HTTP_ADDR",
    "CONSUL_CACERT",
    names::PERMIT,
    names::SET_ASIDE,
];

/// Largest `maxUnavailable`: the number of nodes that Kubernetes supports.
const UNAVAILABLE_MAX: i32 = 5000;

pub(super) const DNS_RULE: &str = "has(self.dnsConfig) && has(self.dnsConfig.nameservers) && size(self.dnsConfig.nameservers) > 0 ? size(self.dnsConfig.nameservers) <= 3 : !has(self.dnsPolicy) || self.dnsPolicy != 'None'";
pub(super) const DNS_MESSAGE: &str = "dnsConfig.nameservers allows at most three addresses, and needs at least one with dnsPolicy: None";

/// CEL rule that `dnsPolicy: None` has search domains, which Jobs need to resolve `NAME.NAMESPACE.svc`. A rollout would not catch
/// their absence, because restarted servers work without DNS.
pub(super) const SEARCH_RULE: &str = "!has(self.dnsPolicy) || self.dnsPolicy != 'None' || (has(self.dnsConfig) && has(self.dnsConfig.searches) && size(self.dnsConfig.searches) > 0)";
pub(super) const SEARCH_MESSAGE: &str = "dnsPolicy: None must resolve Services: add the cluster domain, such as cluster.local, to dnsConfig.searches, and set the option ndots to 5";

/// CEL rule that `runAsUser: 0` comes with `runAsNonRoot: false`. For both fields, the container's security context takes
/// precedence over the pod's.
pub(super) const ROOT_RULE: &str = "(has(self.containerSecurityContext) && has(self.containerSecurityContext.runAsUser) ? self.containerSecurityContext.runAsUser != 0 : !has(self.podSecurityContext) || !has(self.podSecurityContext.runAsUser) || self.podSecurityContext.runAsUser != 0) || (has(self.containerSecurityContext) && has(self.containerSecurityContext.runAsNonRoot) ? !self.containerSecurityContext.runAsNonRoot : has(self.podSecurityContext) && has(self.podSecurityContext.runAsNonRoot) && !self.podSecurityContext.runAsNonRoot)";
pub(super) const ROOT_MESSAGE: &str =
    "runAsUser: 0 needs runAsNonRoot: false in the same security context";

/// DNS policy of all pods. Default: `ClusterFirst`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DnsPolicy {
    /// The DNS of the Kubernetes cluster.
    ClusterFirst,
    /// Only `dnsConfig`, which must resolve `NAME.NAMESPACE.svc`.
    None,
}

/// Settings of the servers or of the clients, which take precedence over the shared ones.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoleSettings {
    /// Merged over `spec.config`.
    #[serde(
        default,
        skip_serializing_if = "Map::is_empty",
        deserialize_with = "super::validate::config"
    )]
    #[schemars(schema_with = "super::role_config_schema")]
    pub config: Map<String, Value>,
    /// Merged over `spec.nodeSelector`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Replaces `spec.tolerations`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub tolerations: Option<Vec<Toleration>>,
    /// Replaces `spec.priorityClassName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
}

/// Settings of the pods of Jobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JobPods {
    /// Labels in addition to those of `podMetadata`. They also apply to the Job of
    /// `updatePolicy.checkImage`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations in addition to those of `podMetadata`. They also apply to the Job of
    /// `updatePolicy.checkImage`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Environment variables, such as `HTTPS_PROXY`, with the fields of `pod.spec.containers.env`.
    /// At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "env")]
    pub env: Vec<KubernetesObject>,
    /// Default CPU and memory requests and limits, for Jobs whose custom resource sets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
}

/// Settings of the pods of client agents.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClientPods {
    /// Merged over `spec.config`.
    #[serde(
        default,
        skip_serializing_if = "Map::is_empty",
        deserialize_with = "super::validate::config"
    )]
    #[schemars(schema_with = "super::role_config_schema")]
    pub config: Map<String, Value>,
    /// Merged over `spec.nodeSelector`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Replaces `spec.tolerations`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub tolerations: Option<Vec<Toleration>>,
    /// Replaces `spec.priorityClassName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
    /// CPU and memory requests and limits of each client agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Affinity rules, with the same fields as `spec.affinity`. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "affinity")]
    pub affinity: Option<KubernetesObject>,
    /// Topology spread constraints of the pods of `clients`. At most 8. The DaemonSet has one pod on
    /// each Kubernetes node and needs none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    /// Serve the HTTP API of the agents of `clientDaemonSet` on the address of their Kubernetes node.
    /// HTTPS uses port 8501, and HTTP, if enabled, uses 8500. With `mesh`, gRPC uses 8502. Default:
    /// false. Needs the Pod Security level `privileged`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host_ports: bool,
    /// Directory on the Kubernetes nodes in which the agents of `clientDaemonSet` keep their node ID,
    /// services and checks, under `NAMESPACE/NAME`. Default: none, so a replaced pod loses this data.
    /// With a host path, the agents run as user 0 without capabilities, and need the Pod Security level
    /// `privileged`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = super::client_data::PATH_PATTERN))]
    pub host_path: Option<String>,
    /// Number of agents of `clientDaemonSet` that an update replaces at a time, or a percentage of the nodes, such
    /// as `10%`. Default: 1. Agents on dead or full nodes do not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "max_unavailable")]
    pub max_unavailable: Option<IntOrString>,
    /// Persistent volumes in which the pods of `clients` keep their node ID, services and checks.
    /// Default: none, so a replaced pod loses this data. Can only change while `clients` is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<ClientStorage>,
}

impl ClientPods {
    /// The fields that clients share with servers. They are duplicated because serde cannot flatten a struct that denies unknown
    /// fields.
    pub fn role_settings(&self) -> RoleSettings {
        RoleSettings {
            config: self.config.clone(),
            node_selector: self.node_selector.clone(),
            tolerations: self.tolerations.clone(),
            priority_class_name: self.priority_class_name.clone(),
        }
    }
}

fn affinity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object", "nullable": true, "x-kubernetes-preserve-unknown-fields": true,
    })
}

/// Schema of `maxUnavailable`: a number or a percentage. The range only applies to a number, and the pattern only to a string.
fn max_unavailable(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "nullable": true,
        "minimum": 1,
        "maximum": UNAVAILABLE_MAX,
        "pattern": "^(100|[1-9][0-9]?)%$",
    })
}

/// The number in a percentage from `1%` to `100%`.
pub fn percentage(text: &str) -> Option<i32> {
    (1..=100).find(|percent| text == format!("{percent}%"))
}

/// Schema of a list of Kubernetes objects. `fields` are pairs of name and description. The first `required` fields are mandatory,
/// and their length is limited to keep the CEL cost low. `rule` must hold for the whole list.
fn list(max: usize, required: usize, fields: &[(&str, &str)], rule: String, why: String) -> Schema {
    let mut properties: KubernetesObject = fields
        .iter()
        .map(|(name, text)| {
            (
                (*name).to_owned(),
                json!({"type": "string", "description": text}),
            )
        })
        .collect();
    let required: Vec<_> = fields
        .iter()
        .take(required)
        .map(|(name, _)| *name)
        .collect();
    for name in &required {
        properties[*name]["maxLength"] = json!(1024);
    }
    json_schema!({
        "type": "array",
        "maxItems": max,
        "items": {
            "type": "object",
            "required": required,
            "properties": properties,
            "x-kubernetes-preserve-unknown-fields": true,
        },
        "x-kubernetes-validations": [{"rule": rule, "message": why}],
    })
}

/// Formats strings as a CEL list.
fn cel(texts: &[&str]) -> String {
    format!("['{}']", texts.join("', '"))
}

/// Schema of `env`.
pub(super) fn env(_: &mut SchemaGenerator) -> Schema {
    let fields = [("name", "Name of the variable."), ("value", "Its value.")];
    let rule = format!("self.all(e, !(e.name in {}))", cel(&OPERATOR_VARIABLES));
    let used = OPERATOR_VARIABLES.join(", ");
    let why = format!("env must not contain variables that the operator sets itself: {used}");
    list(64, 1, &fields, rule, why)
}

/// Schema of `volumes`.
pub(super) fn volumes(_: &mut SchemaGenerator) -> Schema {
    let fields = [("name", "Name of the volume.")];
    let rule = format!("self.all(v, !(v.name in {}))", cel(&OPERATOR_VOLUMES));
    let used = OPERATOR_VOLUMES.join(", ");
    let why = format!("volumes must not have the names of the operator's own volumes: {used}");
    list(32, 1, &fields, rule, why)
}

/// Schema of `volumeMounts`.
pub(super) fn volume_mounts(_: &mut SchemaGenerator) -> Schema {
    let fields = [
        ("name", "Name of the volume."),
        ("mountPath", "Path in the container."),
    ];
    let rule = format!(
        "self.all(m, m.mountPath != '{OPERATOR_FOLDER}' && !m.mountPath.startsWith('{OPERATOR_FOLDER}/'))"
    );
    let why = format!(
        "volumeMounts must not be in {OPERATOR_FOLDER}, where the operator mounts its own volumes"
    );
    list(32, 2, &fields, rule, why)
}

/// Schema of `sidecars`.
pub(super) fn sidecars(_: &mut SchemaGenerator) -> Schema {
    containers(format!(
        "sidecars must not be named {}, which is the name of the server container",
        names::CONTAINER
    ))
}

/// Schema of `initContainers`.
pub(super) fn init_containers(_: &mut SchemaGenerator) -> Schema {
    containers(format!(
        "initContainers must not be named {}",
        names::CONTAINER
    ))
}

fn containers(why: String) -> Schema {
    let fields = [
        ("name", "Name of the container."),
        ("image", "Container image, with a tag or a digest."),
    ];
    let rule = format!("self.all(c, c.name != '{}')", names::CONTAINER);
    list(8, 2, &fields, rule, why)
}

/// Checks the settings of the roles, and the names in the lists.
pub(super) fn validate(spec: &ConsulClusterSpec) -> Result<(), Invalid> {
    for (field, config) in [
        (
            "spec.serverPods.config",
            spec.server_pods.as_ref().map(|pods| &pods.config),
        ),
        (
            "spec.clientPods.config",
            spec.client_pods.as_ref().map(|pods| &pods.config),
        ),
    ] {
        for (key, _) in super::SHARED_KEYS {
            if config.is_some_and(|config| config.contains_key(key)) {
                return Err(Invalid::new(field, format!("move {key} to spec.config")));
            }
        }
    }

    let client_pods = spec.client_pods.as_ref();
    let is_valid = match client_pods.and_then(|pods| pods.max_unavailable.as_ref()) {
        Some(IntOrString::Int(pods)) => (1..=UNAVAILABLE_MAX).contains(pods),
        Some(IntOrString::String(text)) => percentage(text).is_some(),
        None => true,
    };
    if !is_valid {
        return Err(Invalid::new(
            "spec.clientPods.maxUnavailable",
            format!(
                "must be a number from 1 to {UNAVAILABLE_MAX}, or a percentage from 1% to 100%"
            ),
        ));
    }

    check("spec.env", &spec.env, "name", |name| {
        let used = OPERATOR_VARIABLES.contains(&name);
        used.then_some("the operator sets this variable itself")
    })?;
    check("spec.volumes", &spec.volumes, "name", |name| {
        let used = OPERATOR_VOLUMES.contains(&name);
        used.then_some("this name is reserved for a volume of the operator")
    })?;
    check(
        "spec.volumeMounts",
        &spec.volume_mounts,
        "mountPath",
        |path| {
            let rest = path.strip_prefix(OPERATOR_FOLDER);
            let used = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            used.then_some("the operator mounts its own volumes in /consul, use another directory")
        },
    )?;
    check(
        "spec.initContainers",
        &spec.init_containers,
        "name",
        |name| {
            (name == names::CONTAINER).then_some("this name is reserved for the agent's container")
        },
    )?;
    check("spec.sidecars", &spec.sidecars, "name", |name| {
        let used = name == names::CONTAINER;
        used.then_some("this name is reserved for the server container")
    })
}

/// Checks the string field `key` of each object. `refusal` returns why a value is not allowed.
fn check(
    field: &'static str,
    objects: &[KubernetesObject],
    key: &str,
    refusal: impl Fn(&str) -> Option<&'static str>,
) -> Result<(), Invalid> {
    for (number, object) in objects.iter().enumerate() {
        let problem = match object.get(key).and_then(Value::as_str) {
            None => format!("element {number} needs a {key}"),
            Some(text) => match refusal(text) {
                Some(why) => format!("\"{text}\" is not allowed: {why}"),
                None => continue,
            },
        };
        return Err(Invalid { field, problem });
    }
    Ok(())
}
