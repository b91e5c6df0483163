//! The `ConsulCluster` resource: its spec, its status and their validation rules.
//!
//! `operator crd` prints the manifests under `crds/` from these types, so every doc comment of a
//! field is shown by `kubectl explain`. Rules between fields are CEL expressions, which the API
//! server evaluates; `validate` checks the same rules for files that `operator local` reads.

// The schema derive copies each struct, with its visibility, into a function body.
#![allow(unreachable_pub)]

mod auth_method;
mod bootstrap;
mod catalog_sync;
mod client_data;
mod common_metadata;
mod consul_objects;
mod external_access;
mod federation;
mod lenient;
mod manifest;
mod mesh;
mod pods;
mod quantity;
mod service;
mod snapshot;
mod spec;
mod status;
mod validate;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PodDNSConfig, PodSecurityContext, ResourceRequirements,
    SecurityContext, Toleration, TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{CustomResource, KubeSchema};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

pub use auth_method::{BindType, BindingRule, ConsulAuthMethod, ConsulAuthMethodSpec};
pub use bootstrap::TOKEN_KEY;
pub use bootstrap::{Bootstrap, BootstrapSource, CopiedCatalog};
pub use catalog_sync::{
    CatalogSync, CatalogSyncSummary, ConsulCatalogSync, ConsulCatalogSyncSpec,
    ConsulCatalogSyncStatus, ExternalCluster, IngressAddress, LabelOperator, LabelRequirement,
    NodePortAddress, ServiceSelector, SyncedServiceType, ToConsul, ToKubernetes,
};
pub use client_data::ClientStorage;
pub use common_metadata::CommonMetadata;
pub use consul_objects::{
    ConsulACLPolicy, ConsulACLPolicySpec, ConsulACLRole, ConsulACLRoleSpec, ConsulACLToken,
    ConsulACLTokenSpec, ConsulConfigEntry, ConsulConfigEntrySpec, ConsulObjectStatus,
    DeletionPolicy, ManualChanges, NodeIdentity, ServiceIdentity,
};
pub use external_access::{ExternalAccess, ExternalAccessType};
pub use federation::Federation;
pub use lenient::read_lenient;
pub use manifest::{ReadError, UNOBSERVED, manifests, read};
pub use mesh::Mesh;
pub use pods::{
    ClientPods, DnsPolicy, JobPods, KubernetesObject, OPERATOR_FOLDER, OPERATOR_VARIABLES,
    OPERATOR_VOLUMES, RoleSettings, percentage,
};
pub use quantity::quantity;
pub use service::{Dns, ServiceOptions, ServiceType, TrafficPolicy};
pub use snapshot::{
    ConsulRestore, ConsulRestoreSpec, ConsulRestoreStatus, ConsulSnapshot, ConsulSnapshotSchedule,
    ConsulSnapshotScheduleSpec, ConsulSnapshotScheduleStatus, ConsulSnapshotSpec,
    ConsulSnapshotStatus, Destination, ENCRYPTION_REMEDY, Encryption, JobPhase, PRIVATE_KEY,
    PvcDestination, RestoreRetry, RestoreSource, RestoreTest, RestoreTestStatus, S3Destination,
    ServerSideEncryption, SnapshotRetention, encryption_required,
};
pub use spec::{
    Acl, CaBundle, Gossip, MoveAside, PauseBefore, PodMetadata, PullPolicy, Recovery, Retain,
    Retention, SecretRef, Storage, Tls, TlsMode, UpdatePolicy,
};
pub use status::{
    Alarm, BootstrapRecord, ConsulClusterStatus, Copied, CopiedKind, Foreign, LastBackup,
    LostServer, MemberRole, MemberStatus, Phase, Remedy, ReplacedServer, Restored, Security, Stage,
    condition,
};
pub use validate::{Invalid, Warning, validate, validate_local, warnings, warnings_local};

/// Allowed numbers of servers. They are odd, because an even number of servers tolerates no more failures than the odd number
/// below it. The maximum is 7, because every write waits for a majority.
pub const SERVER_COUNTS: [i32; 4] = [1, 3, 5, 7];

/// Default of `spec.domain`, as in Consul.
pub const DEFAULT_DOMAIN: &str = "consul";

/// `spec.restoreFrom` may be removed at any time, and changed until the restore has ended. It may only be added while the status
/// shows a pending restore.
const RESTORE_CHANGE_RULE: &str = "!has(self.spec.restoreFrom) \
    || (has(oldSelf.spec.restoreFrom) && self.spec.restoreFrom == oldSelf.spec.restoreFrom) \
    || (has(oldSelf.status) && has(oldSelf.status.restored) \
    ? oldSelf.status.restored.phase in ['Pending', 'Running'] : has(oldSelf.spec.restoreFrom))";

/// Prefixes of the flags that the operator sets. `extraArgs` must not contain them, with one dash
/// or two.
pub const OPERATOR_FLAGS: [&str; 17] = [
    "bootstrap",
    "server",
    "data-dir",
    "join",
    "retry-join",
    "rejoin",
    "node",
    "bind",
    "client",
    "advertise",
    "datacenter",
    "config",
    "http-port",
    "https-port",
    "serf-",
    "pid-file",
    "dev",
];

/// Configuration keys that the operator sets. `config` must not contain them.
pub const OPERATOR_KEYS: [&str; 20] = [
    "bootstrap",
    "bootstrap_expect",
    "server",
    "data_dir",
    "start_join",
    "retry_join",
    "rejoin_after_leave",
    "node_name",
    "node_id",
    "datacenter",
    "domain",
    "bind_addr",
    "client_addr",
    "advertise_addr",
    "addresses",
    "ports",
    "pid_file",
    "leave_on_terminate",
    "skip_leave_on_interrupt",
    "dev_mode",
];

/// Configuration keys that a field of the spec may set, each paired with that field. These keys are allowed in `spec.config`, but
/// not in the `config` of a role.
const SHARED_KEYS: [(&str, &str); 2] = [
    ("advertise_addr_wan", "externalAccess"),
    ("primary_datacenter", "federation"),
];

/// Desired state of a Consul cluster: its servers and, optionally, client agents.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulCluster",
    plural = "consulclusters",
    shortname = "cc",
    category = "all",
    namespaced,
    derive = "PartialEq",
    doc = "A cluster of Consul servers. The operator bootstraps it once, following Consul's manual bootstrap procedure, and then keeps it healthy.",
    status = "ConsulClusterStatus",
    scale(
        spec_replicas_path = ".spec.servers",
        status_replicas_path = ".status.servers",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready", description = "Servers that are caught-up voters, and the number in the spec"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Voters", type_ = "integer", json_path = ".status.voters"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Available", type_ = "string", json_path = ".status.conditions[?(@.type==\"Available\")].status", description = "Whether writes are accepted"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Quota", type_ = "string", json_path = ".status.conditions[?(@.type==\"WithinQuota\")].reason", description = "StateFull if writes that add data are refused"),
    printcolumn(name = "Observed", type_ = "date", json_path = ".status.observedTime", description = "Age of this status. Above 15 minutes, no operator is running"),
    printcolumn(name = "Cluster-ID", type_ = "string", json_path = ".status.clusterID", priority = 1),
    printcolumn(name = "Flagged", type_ = "string", json_path = ".status.flagged", priority = 1, description = "Server that runs with -bootstrap"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    // Add new columns at the end, even after the `-o wide` columns, because scripts select columns by position.
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason", description = "Why the cluster is not ready"),
    validation = Rule::new("size(self.metadata.name) <= 40").message("metadata.name must have at most 40 characters, because pod and Service names contain it"),
    // Only checked for new resources, so that the status of an existing one can still be written.
    validation = Rule::new("has(self.status) || self.metadata.name.matches('^[a-z][-a-z0-9]*$')").message("metadata.name must start with a letter and have no dots, because it is the name of a Service"),
    validation = Rule::new(RESTORE_CHANGE_RULE).message("spec.restoreFrom can only be set or changed while the cluster waits for its first restore: create a ConsulRestore to replace the data of this cluster")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new("!has(self.ephemeral) || !self.ephemeral || self.servers == 1").message("ephemeral storage is only allowed with servers: 1"),
    validation = Rule::new("(has(self.ephemeral) && self.ephemeral) == (has(oldSelf.ephemeral) && oldSelf.ephemeral)").message("ephemeral cannot change"),
    validation = Rule::new("!(has(self.hibernate) && self.hibernate && has(self.ephemeral) && self.ephemeral)").message("hibernate needs persistent storage: ephemeral data would be lost"),
    // These immutability rules are on the spec instead of the fields, because the API server skips a field's transition rule if
    // the field is removed and set again. storage.size has no rule against shrinking: if the volumes cannot grow, the user must
    // be able to revert to their actual size, and only the operator knows that size.
    validation = Rule::new("(has(self.storage) && has(self.storage.storageClassName) ? self.storage.storageClassName : '') == (has(oldSelf.storage) && has(oldSelf.storage.storageClassName) ? oldSelf.storage.storageClassName : '')").message("storage.storageClassName cannot change"),
    validation = Rule::new("has(self.nodePrefix) == has(oldSelf.nodePrefix) && (!has(self.nodePrefix) || self.nodePrefix == oldSelf.nodePrefix)").message("nodePrefix cannot change"),
    validation = Rule::new("!has(oldSelf.gossip) || !oldSelf.gossip.enabled || (has(self.gossip) && self.gossip.enabled)").message("gossip encryption cannot be disabled again"),
    validation = Rule::new("!has(self.tls) || (self.tls.mode == 'Secret') == has(self.tls.secretRef)").message("tls.secretRef is required with mode: Secret, and not allowed otherwise"),
    validation = Rule::new("!has(self.tls) || self.tls.mode != 'Secret' || has(self.tls.clientSecretRef) || (self.clients == 0 && !(has(self.clientDaemonSet) && self.clientDaemonSet))").message("tls.clientSecretRef is needed if there are client agents"),
    validation = Rule::new("!has(self.restoreFrom) || has(self.restoreFrom.snapshot) || has(self.restoreFrom.destination)").message("restoreFrom needs a snapshot, or a destination"),
    validation = Rule::new("!has(self.tls) || self.tls.mode != 'Disabled' || !has(self.tls.caBundle)").message("remove tls.caBundle with mode: Disabled"),
    validation = Rule::new(client_data::HOST_RULE).message(client_data::HOST_MESSAGE),
    validation = Rule::new(client_data::STORAGE_RULE).message(client_data::STORAGE_MESSAGE),
    validation = Rule::new(external_access::CLIENTS_RULE).message(external_access::CLIENTS_MESSAGE),
    validation = Rule::new(external_access::POLICY_RULE).message(external_access::POLICY_MESSAGE),
    validation = Rule::new(external_access::POLICY_CHANGE_RULE).message(external_access::POLICY_CHANGE_MESSAGE),
    validation = Rule::new(external_access::ADVERTISE_RULE).message(external_access::ADVERTISE_MESSAGE),
    validation = Rule::new(pods::DNS_RULE).message(pods::DNS_MESSAGE),
    validation = Rule::new(pods::SEARCH_RULE).message(pods::SEARCH_MESSAGE),
    validation = Rule::new(pods::ROOT_RULE).message(pods::ROOT_MESSAGE),
    validation = Rule::new(mesh::ARGUMENTS_RULE).message(mesh::ARGUMENTS_MESSAGE),
    validation = Rule::new(mesh::PORT_RULE).message(mesh::PORT_MESSAGE),
    validation = Rule::new(federation::ACCESS_RULE).message(federation::ACCESS_MESSAGE),
    validation = Rule::new(federation::SECURITY_RULE).message(federation::SECURITY_MESSAGE),
    validation = Rule::new(federation::SECRET_RULE).message(federation::SECRET_MESSAGE),
    validation = Rule::new(federation::KEY_RULE).message(federation::KEY_MESSAGE),
    validation = Rule::new(federation::CONFIG_RULE).message(federation::CONFIG_MESSAGE),
    validation = Rule::new(federation::CHANGE_RULE).message(federation::CHANGE_MESSAGE),
    validation = Rule::new("!has(self.bootstrap) || !has(self.bootstrap.from) || (has(oldSelf.bootstrap) && has(oldSelf.bootstrap.from))").message("bootstrap.from is only used when the cluster is created: it can be corrected or removed, but not added"),
    validation = Rule::new("!has(self.bootstrap) || !has(self.bootstrap.from) || !has(self.restoreFrom)").message("bootstrap.from is not allowed with restoreFrom: set only one of them")
)]
pub struct ConsulClusterSpec {
    /// Number of servers: 1, 3, 5 or 7. Default: 3. A single server has no fault tolerance. The number
    /// can change by at most two at a time, for example from 3 to 5.
    #[serde(default = "default_servers", deserialize_with = "validate::servers")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(
        validation = Rule::new("self in [1, 3, 5, 7]").message("servers must be 1, 3, 5 or 7: an even number tolerates no more failures than the odd number below it"),
        validation = Rule::new("self - oldSelf <= 2 && oldSelf - self <= 2").message("servers changes by at most two at a time")
    )]
    pub servers: i32,

    /// Number of client agents in a StatefulSet of their own: 0 to 200. Default: 0. Clients gossip
    /// and forward requests to servers, and store no cluster state. To run one agent per Kubernetes
    /// node, use `clientDaemonSet`.
    #[serde(default, deserialize_with = "validate::clients")]
    #[schemars(range(min = 0, max = 200))]
    pub clients: i32,

    /// Run a client agent on every Linux node, as a DaemonSet. Default: false. It starts after
    /// the bootstrap. Pods reach the agent of their own node through the Service
    /// `NAME-client-agent`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub client_daemon_set: bool,

    /// Create NetworkPolicies that allow only agents of this cluster to reach the agents' Raft and gossip
    /// ports. Default: false. The HTTP, HTTPS and gRPC ports stay open to all sources, and so does the DNS
    /// port if `dns` is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub network_policy: bool,

    /// Create a PodDisruptionBudget for the servers. Default: true. Without one, a drain of several
    /// nodes can stop a majority of the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disruption_budget: Option<bool>,

    /// Let OpenShift assign the user and groups of all pods, as its security context constraints
    /// require: the pods of the cluster and of its snapshots and restores omit `runAsUser`,
    /// `runAsGroup` and `fsGroup`. Default: false. Outside OpenShift, such pods cannot use their
    /// volumes. A change restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub openshift: bool,

    /// Service `NAME`, through which applications reach the HTTP API of the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceOptions>,

    /// Service `NAME-dns`, through which the servers answer DNS on port 53. Queries need no ACL token. Default: none, and agents
    /// answer DNS only inside their own pod. Turning this on or off restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<Dns>,

    /// Control plane of the service mesh: all agents serve Envoy and consul-dataplane by gRPC on port 8502,
    /// which accepts only TLS if the cluster has TLS. Default: none. A change restarts the agents one at a
    /// time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<Mesh>,

    /// External addresses of the servers, for virtual machines and other datacenters that have no route
    /// to pod addresses. Default: none. A change restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_access: Option<ExternalAccess>,

    /// Federation with other datacenters. Default: none. Requires `externalAccess`. An existing cluster can
    /// become the primary datacenter, but only a new cluster can be a secondary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub federation: Option<Federation>,

    /// Container image of the agents, with a tag or a digest. Default: the image currently in use,
    /// or for a new cluster the operator's `--agent-image`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,

    /// Image pull policy of the agents. Default: `Always` for the tag `latest`, otherwise
    /// `IfNotPresent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<PullPolicy>,

    /// Secrets in this namespace with the credentials for the image registry. At most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// Existing ServiceAccount of all pods. Default: the operator creates a ServiceAccount without
    /// permissions. Its token is not mounted. A change restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,

    /// Name of the Consul datacenter, 1 to 63 letters, digits, `-` or `_`. Default: `dc1`. It is
    /// part of DNS names and cannot change.
    #[serde(default = "default_datacenter")]
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-zA-Z0-9_-]+$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("datacenter cannot change"))]
    pub datacenter: String,

    /// DNS domain that the agents answer for. Default: `consul`. Cannot change.
    #[serde(default = "default_domain")]
    #[schemars(length(min = 1, max = 253))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("domain cannot change"))]
    pub domain: String,

    /// Prefix of the Consul node names, which are `PREFIX-server-0`, `PREFIX-client-0` and so on.
    /// Default: the name of this resource. At most 40 characters. Cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 40),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub node_prefix: Option<String>,

    /// Persistent volumes of the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,

    /// Store the data of a single server in an emptyDir volume, which is deleted with the pod.
    /// A change that needs a new pod, such as an update or a token rotation, is not applied.
    /// Default: false. Only allowed with `servers: 1`. Cannot change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ephemeral: bool,

    /// Additional agent configuration, with Consul's configuration keys, for all servers and
    /// clients. Keys that the operator sets are rejected. Running agents reload the reloadable
    /// settings, such as `log_level`, `services` and `limits.request_limits`, within a minute or
    /// two. Any other change restarts the agents one at a time.
    #[serde(
        default,
        skip_serializing_if = "serde_json::Map::is_empty",
        deserialize_with = "validate::config"
    )]
    #[schemars(schema_with = "config_schema")]
    pub config: serde_json::Map<String, serde_json::Value>,

    /// Size of the state at which the servers refuse writes that add data. Use a size such as `512Mi`,
    /// `auto` for a share of the smallest server's memory, or `warn` for warnings only. Default: `auto`
    /// for new clusters, `warn` for clusters cloned from volumes. A change restarts no agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(auto|warn|[1-9][0-9]{0,5}(Mi|Gi|Ti))$"))]
    pub state_quota: Option<String>,

    /// Additional command-line arguments of all agents, for example `-log-level=debug`. At most 32.
    /// Flags that the operator sets are rejected. A change restarts the agents one at a time.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "validate::extra_args"
    )]
    #[schemars(length(max = 32), inner(length(max = 256)))]
    #[x_kube(validation = Rule::new(extra_args_rule()).message(Message::Message(extra_args_message())))]
    pub extra_args: Vec<String>,

    /// Replace `$(NAME)` in `extraArgs` with the variable `NAME` from `env`, for example to pass a value
    /// from a Secret. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expand_extra_args: bool,

    /// Additional environment variables of all agents, with the fields of
    /// `pod.spec.containers.env`. At most 64. Variables that the operator sets are rejected. A change
    /// restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "pods::env")]
    pub env: Vec<KubernetesObject>,

    /// Additional volumes of all pods, with the fields of `pod.spec.volumes`. At most 32. The names
    /// of the operator's own volumes are rejected. A change restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "pods::volumes")]
    pub volumes: Vec<KubernetesObject>,

    /// Mounts of `volumes` in all agent containers, with the fields of
    /// `pod.spec.containers.volumeMounts`. At most 32. Paths under `/consul` are rejected. A change
    /// restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "pods::volume_mounts")]
    pub volume_mounts: Vec<KubernetesObject>,

    /// Additional containers of the server pods, with the fields of `pod.spec.containers`. At most 8.
    /// They can mount `volumes` and the operator's own volumes. A change restarts the servers one at
    /// a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "pods::sidecars")]
    pub sidecars: Vec<KubernetesObject>,

    /// Init containers of all agent pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "pods::init_containers")]
    pub init_containers: Vec<KubernetesObject>,

    /// Overrides fields in the security context of all pods. `fsGroup` defaults to `runAsUser`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_security_context: Option<PodSecurityContext>,

    /// Overrides fields in the security context of agent and Job containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_security_context: Option<SecurityContext>,

    /// DNS policy of all pods. Default: `ClusterFirst`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_policy: Option<DnsPolicy>,

    /// Resolver settings of all pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_config: Option<PodDNSConfig>,

    /// CPU and memory requests and limits of each server. New clusters request 100m and 128Mi by default;
    /// `{}` requests nothing. Running servers are resized in place where Kubernetes supports it. Otherwise
    /// they restart one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,

    /// Affinity rules of the server pods. Without `podAntiAffinity`, the pods prefer different Kubernetes
    /// nodes. Set `podAntiAffinity: {}` to remove that preference.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// Topology spread constraints of the server pods. At most 8. Default: without
    /// `affinity.podAntiAffinity`, the servers of new clusters prefer different zones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,

    /// Settings that apply only to the servers. A change restarts them one at a time, unless it
    /// only affects reloadable keys in `config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_pods: Option<RoleSettings>,

    /// Settings of the pods of client agents. A change restarts the clients one at a time, unless it
    /// only affects reloadable keys in `config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_pods: Option<ClientPods>,

    /// Tolerations of all pods. At most 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,

    /// Labels that a Kubernetes node must have to run the pods. The operator adds `kubernetes.io/os: linux`
    /// unless that key is set.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Priority class of all pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,

    /// Labels and annotations of every object that the operator creates. A change restarts nothing.
    #[serde(default, skip_serializing_if = "CommonMetadata::is_empty")]
    pub common_metadata: CommonMetadata,

    /// Additional labels and annotations of all pods. A change restarts the agents one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_metadata: Option<PodMetadata>,

    /// Settings of the pods of Jobs: snapshots, restores and `bootstrap.from`. A change restarts
    /// nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs: Option<JobPods>,

    /// Gossip encryption. Default: enabled, except in existing clusters that were created without
    /// encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gossip: Option<Gossip>,

    /// TLS for HTTP and for RPC between agents. Default: enabled for new clusters, with certificates that
    /// the operator issues. An existing cluster without TLS stays without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,

    /// Access control lists (ACLs). Default: enabled, except in existing clusters that were created
    /// without ACLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,

    /// Snapshot that a new cluster starts with. Until it is restored, the cluster is not `Ready`, its
    /// Services have no endpoints, and the field can be corrected. It is ignored if the servers
    /// already have data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreSource>,

    /// Initial data of a new cluster. For a snapshot, use `restoreFrom`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Bootstrap>,

    /// Sync between the Services of Kubernetes and the catalog. The operator creates a ConsulCatalogSync
    /// named after this cluster. Default: none. A change restarts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalog_sync: Option<CatalogSync>,

    /// How running servers are replaced.
    #[serde(default)]
    pub update_policy: UpdatePolicy,

    /// Decisions that the operator leaves to an administrator, such as recovery after the loss of a
    /// quorum.
    #[serde(default)]
    pub recovery: Recovery,

    /// Refuse the deletion of this resource. See the condition `DeletionProtected`. Deleted ACL resources and config
    /// entries wait for a confirmation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletion_protection: bool,

    /// Stop reconciling: the operator only observes and updates the status. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,

    /// Stop all agents and keep the volumes, for example to save the cost of the pods. Default: false.
    /// Hibernation waits until all servers are healthy and no snapshot or restore is running. Set `false`
    /// to start the cluster again with all its data. Other spec changes wait until the cluster has
    /// started. Not allowed with `ephemeral`. `paused` takes precedence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hibernate: bool,
}

impl ConsulCluster {
    /// Owner reference, so that Kubernetes deletes an object with this cluster.
    pub fn owner_reference(&self) -> OwnerReference {
        crate::typed! { OwnerReference {
            api_version: "consulcluster.dev/v1alpha1",
            kind: "ConsulCluster",
            name: self.metadata.name.clone().unwrap_or_default(),
            uid: self.metadata.uid.clone().unwrap_or_default(),
            controller: true,
            block_owner_deletion: true,
        }}
    }

    /// Metadata of an object that belongs to this cluster.
    pub fn child_metadata(&self, name: &str) -> ObjectMeta {
        crate::typed! { ObjectMeta {
            name,
            namespace: self.metadata.namespace.clone(),
            labels: crate::names::labels(self.metadata.name.as_deref().unwrap_or_default()),
            owner_references: vec![self.owner_reference()],
        }}
    }
}

impl ConsulClusterSpec {
    /// Whether the servers have a PodDisruptionBudget.
    pub fn has_disruption_budget(&self) -> bool {
        self.disruption_budget != Some(false)
    }

    /// Prefix of the node names of a cluster with that resource name.
    pub fn prefix<'a>(&'a self, name: &'a str) -> &'a str {
        self.node_prefix.as_deref().unwrap_or(name)
    }

    /// ServiceAccount of the pods of a cluster with that resource name.
    pub fn service_account<'a>(&'a self, name: &'a str) -> &'a str {
        self.service_account_name.as_deref().unwrap_or(name)
    }

    /// The cluster whose data a new cluster starts with.
    pub fn copies_from(&self) -> Option<&BootstrapSource> {
        self.bootstrap.as_ref()?.from.as_ref()
    }

    /// The settings of the CA ConfigMaps, if they are enabled.
    pub fn ca_bundle(&self) -> Option<&CaBundle> {
        self.tls.as_ref()?.ca_bundle.as_ref()
    }

    /// The settings of the DNS Service, if it is enabled.
    pub fn dns_service(&self) -> Option<&Dns> {
        self.dns.as_ref().filter(|dns| dns.enabled)
    }
}

fn default_servers() -> i32 {
    3
}

fn default_datacenter() -> String {
    "dc1".to_owned()
}

fn default_domain() -> String {
    DEFAULT_DOMAIN.to_owned()
}

/// CEL rule that rejects arguments which begin with one of [`OPERATOR_FLAGS`].
fn extra_args_rule() -> String {
    format!(
        "self.all(a, !a.matches('^--?({})'))",
        OPERATOR_FLAGS.join("|")
    )
}

fn extra_args_message() -> String {
    format!(
        "extraArgs must not contain flags that the operator sets itself: those that begin with -{}",
        OPERATOR_FLAGS.join(", -")
    )
}

/// Schema of `config`: any object without the keys in [`OPERATOR_KEYS`]. The schema declares these forbidden keys, because a CEL
/// rule can only test fields that the schema names.
fn config_schema(_: &mut SchemaGenerator) -> Schema {
    let list =
        serde_json::json!({ "type": "array", "items": { "type": "string" }, "maxItems": 64 });
    let object =
        serde_json::json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let mut named: serde_json::Map<_, _> = OPERATOR_KEYS
        .iter()
        .map(|key| {
            let mut schema = match *key {
                "bootstrap"
                | "server"
                | "rejoin_after_leave"
                | "leave_on_terminate"
                | "skip_leave_on_interrupt"
                | "dev_mode" => serde_json::json!({ "type": "boolean" }),
                "bootstrap_expect" => serde_json::json!({ "type": "integer" }),
                "start_join" | "retry_join" => list.clone(),
                "addresses" | "ports" => object.clone(),
                _ => serde_json::json!({ "type": "string" }),
            };
            schema["description"] = "Set by the operator; not allowed here.".into();
            ((*key).to_owned(), schema)
        })
        .collect();

    for (key, field) in SHARED_KEYS {
        let text = format!("Not allowed with `{field}`, which sets it.");
        named.insert(
            key.to_owned(),
            serde_json::json!({ "type": "string", "description": text }),
        );
    }

    let absent: Vec<_> = OPERATOR_KEYS
        .iter()
        .map(|key| format!("!has(self.{key})"))
        .collect();
    json_schema!({
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
        "properties": named,
        "x-kubernetes-validations": [{
            "rule": absent.join(" && "),
            "message": format!("config must not contain keys that the operator sets itself: {}", OPERATOR_KEYS.join(", ")),
        }],
    })
}

/// Schema of a role's `config`, which cannot have [`SHARED_KEYS`] either.
fn role_config_schema(generator: &mut SchemaGenerator) -> Schema {
    let rule = |key: &str, message: &str| serde_json::json!({"rule": format!("!has(self.{key})"), "fieldPath": format!(".{key}"), "message": message});
    let own = OPERATOR_KEYS.map(|key| rule(key, "remove keys that the operator sets"));
    let shared = SHARED_KEYS.map(|(key, _)| rule(key, "move federation keys to spec.config"));
    let mut schema = config_schema(generator);
    schema.insert(
        "x-kubernetes-validations".to_owned(),
        own.into_iter().chain(shared).collect(),
    );
    schema
}

#[cfg(test)]
mod tests;
