//! Types of the fields of `ConsulCluster.spec`.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Image pull policy. Default: `Always` for the tag `latest`, otherwise `IfNotPresent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    /// Before every start.
    Always,
    /// If the Kubernetes node does not have the image.
    IfNotPresent,
    /// Never; the image must already be on the node.
    Never,
}

/// Persistent volumes of the servers.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Storage {
    /// Size of the volume of each server, for example `10Gi`. Default: `10Gi`. Volumes grow if
    /// their StorageClass allows it, and never shrink.
    #[serde(default = "default_size")]
    #[x_kube(validation = Rule::new("isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))").message("storage.size must be a quantity above 0, such as 10Gi"))]
    pub size: Quantity,

    /// StorageClass of the volumes. Default: the default class of the Kubernetes cluster. Cannot
    /// change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,

    /// Whether volumes that are no longer needed are kept.
    #[serde(default)]
    pub retain: Retain,
}

impl Default for Storage {
    fn default() -> Self {
        Storage {
            size: default_size(),
            storage_class_name: None,
            retain: Retain::default(),
        }
    }
}

fn default_size() -> Quantity {
    Quantity("10Gi".to_owned())
}

/// Whether volumes that are no longer needed are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Retain {
    /// What happens to the volumes when this resource is deleted: `Retain` or `Delete`. Default:
    /// `Retain`.
    pub when_deleted: Retention,
    /// What happens to unused volumes when `servers` is reduced: `Retain` or `Delete`. Default: `Retain`.
    pub when_scaled: Retention,
}

/// What happens to the volume of a server that is removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Retention {
    /// Keep the volume.
    #[default]
    Retain,
    /// Delete the volume and its data.
    Delete,
}

/// Additional labels and annotations of all pods.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PodMetadata {
    /// Additional labels. Labels that the operator sets take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Reference to a Secret in the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in the Secret. Default: `key` for a gossip key, `token` for a token, `ca.crt` for CA
    /// certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub key: Option<String>,
}

/// Gossip encryption. It cannot be disabled once it is enabled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Gossip {
    /// Encrypt gossip between agents. Default: true.
    pub enabled: bool,
    /// Secret with the gossip encryption key: 16, 24 or 32 bytes in base64, under `key`. When the
    /// key in the Secret changes, the agents switch to it without a restart. Default: the operator
    /// generates a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<SecretRef>,
    /// Age in days at which the operator replaces a gossip key that it generated: 1 to 3650.
    /// Default: never; the annotation `consulcluster.dev/rotate-gossip-key` requests a new key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3650))]
    pub rotate_days: Option<i32>,
}

impl Default for Gossip {
    fn default() -> Self {
        Gossip {
            enabled: true,
            secret_ref: None,
            rotate_days: None,
        }
    }
}

/// TLS for HTTP and for RPC between agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Tls {
    /// Source of the certificates. Default: `Generated`.
    pub mode: TlsMode,
    /// Secret with `ca.crt`, `tls.crt` and `tls.key` of the servers. Required for mode `Secret`.
    /// The certificate needs the DNS names `server.DATACENTER.DOMAIN` and `localhost`, and the
    /// usages server auth and client auth. cert-manager can maintain the Secret: renewed
    /// certificates are loaded without a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<SecretRef>,
    /// Secret with `ca.crt`, `tls.crt` and `tls.key` of the client agents. Required for mode
    /// `Secret` if there are client agents. The certificate needs the DNS names
    /// `client.DATACENTER.DOMAIN` and `localhost`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret_ref: Option<SecretRef>,
    /// DNS domain of the Kubernetes cluster, for the names in certificates that the operator issues.
    /// Default: `cluster.local`. A change replaces the certificates without a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 128),
        regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$")
    )]
    pub cluster_domain: Option<String>,
    /// Additional DNS names in the servers' certificate that the operator issues, such as `consul.example.com`
    /// or `*.example.com`. At most 16. When you add a name, the operator reissues the certificates without a
    /// restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 253), regex(pattern = DNS_NAME_PATTERN)))]
    pub certificate_names: Vec<String>,
    /// Disable HTTP on port 8500 when TLS is fully enabled, so that agents only serve HTTPS on port
    /// 8501. Default: true.
    pub https_only: bool,
    /// Lifetime in days of certificates that the operator issues: 1 to 3650. Default: 365. They are
    /// renewed when a third of the lifetime is left.
    #[schemars(range(min = 1, max = 3650))]
    pub certificate_days: i32,
    /// Publish the CA certificates in the ConfigMap `NAME-ca-bundle`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_bundle: Option<CaBundle>,
}

/// The ConfigMaps with the CA certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CaBundle {
    /// Time for applications to load a new CA before agents use it. Default: 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 604_800))]
    pub propagation_seconds: Option<i64>,
}

impl CaBundle {
    /// `propagationSeconds` with its default. The kubelet updates a mounted ConfigMap within about two minutes.
    pub fn propagation_seconds(&self) -> i64 {
        self.propagation_seconds.unwrap_or(300)
    }
}

impl Default for Tls {
    fn default() -> Self {
        Tls {
            mode: TlsMode::default(),
            secret_ref: None,
            client_secret_ref: None,
            https_only: true,
            cluster_domain: None,
            certificate_names: Vec::new(),
            certificate_days: 365,
            ca_bundle: None,
        }
    }
}

/// A DNS name. TLS clients accept a wildcard only before two or more labels.
const DNS_NAME_PATTERN: &str =
    r"^((\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)+)?[a-z]([-a-z0-9]{0,61}[a-z0-9])?$";

/// Source of the TLS certificates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TlsMode {
    /// TLS is disabled.
    Disabled,
    /// The operator issues certificates from a separate CA for each cluster.
    #[default]
    Generated,
    /// The certificates are in Secrets that you or cert-manager maintain.
    Secret,
}

/// Access control lists (ACLs).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Acl {
    /// Require a token for requests. Default: true.
    pub enabled: bool,
    /// Secret whose key `token` holds the management token, a UUID. Changing the value replaces the
    /// token, and restarts the servers one at a time. Default: the operator generates a token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_secret_ref: Option<SecretRef>,
}

impl Default for Acl {
    fn default() -> Self {
        Acl {
            enabled: true,
            token_secret_ref: None,
        }
    }
}

/// How running servers are replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct UpdatePolicy {
    /// Seconds that an updated server must stay ready before the next server is updated: 0 to 3600.
    /// Default: 2. The first updated server must stay ready for at least 15 seconds.
    #[schemars(range(min = 0, max = 3600))]
    pub min_ready_seconds: i32,
    /// Seconds that the operator waits for a pod or for Kubernetes before it rolls a change back or reports `Stalled`:
    /// 10 to 86400. Default: 600.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86_400))]
    pub progress_deadline_seconds: Option<i32>,
    /// Maximum number of log entries by which a server may trail the leader and still count as
    /// caught up: 0 to 1000000. Default: 1000.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub max_lag: i64,
    /// Pause before this kind of step until the field is removed. Default: no pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_before: Option<PauseBefore>,
    /// Check a new image, configuration or pod with a short Job before any agent gets it: the image must be
    /// pullable, accept the configuration, and support the cluster's data format. Default: true.
    // An `Option` instead of a `bool` with a default: the API server would add the default to every resource, and operators
    // reject fields that they do not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_image: Option<bool>,
    /// Take a snapshot before the servers change to another image, and before they are scaled down.
    /// Requires a ConsulSnapshotSchedule that is not suspended, and uses that schedule's destination.
    /// Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_before_change: Option<bool>,
}

impl UpdatePolicy {
    /// `maxLag` in the type of log indexes.
    pub fn max_lag(&self) -> u64 {
        u64::try_from(self.max_lag).unwrap_or(0)
    }

    /// `progressDeadlineSeconds` as a duration.
    pub fn progress_deadline(&self) -> Duration {
        Duration::from_secs(
            self.progress_deadline_seconds
                .unwrap_or(600)
                .unsigned_abs()
                .into(),
        )
    }

    /// `minReadySeconds` as a duration.
    pub fn min_ready(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.min_ready_seconds).unwrap_or(0))
    }
}

impl Default for UpdatePolicy {
    fn default() -> Self {
        UpdatePolicy {
            min_ready_seconds: 2,
            max_lag: 1000,
            progress_deadline_seconds: None,
            pause_before: None,
            check_image: None,
            snapshot_before_change: None,
        }
    }
}

/// The operator pauses before it enters this phase, and continues when you remove the field. Default: no
/// pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PauseBefore {
    /// The first server leaves and restarts without `-bootstrap`.
    Rotating,
    /// A server or client restarts because its configuration changed.
    Updating,
    /// A server is added or removed because `servers` changed.
    Scaling,
}

/// Decisions that the operator leaves to an administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Recovery {
    /// Confirms one recovery after the loss of a quorum. Also confirms the use of volumes that were
    /// cloned or moved from another ConsulCluster. Use the code that the condition `Stalled` shows. The
    /// code is only valid for that one situation, so a code left in the spec has no effect later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub token: Option<String>,
    /// Node name of the server whose data a quorum recovery must keep. If the condition `Stalled` proposes
    /// another server, the recovery does not start. Default: any server. When you clone a cluster's
    /// volumes, this field selects the server whose data is used; the default is then the first server
    /// with a volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub survivor: Option<String>,
    /// Moves the Raft data of one server aside, so that the server joins again without data. Only
    /// for a server that fails to start, has data of another cluster, or is named by the condition
    /// `Consistent`. No data is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_aside: Option<MoveAside>,
    /// Move aside the data of a server that accidentally bootstrapped a separate cluster, so that
    /// it can join this one. Default: true. No data is deleted.
    pub move_aside_second_bootstrap: bool,
    /// How long the node of a server may be unreachable or gone. After that time, the operator gives the
    /// server a new pod on another node. If its volume cannot move, the operator deletes the claim, and
    /// the server gets the data from the leader. This happens only while all other servers are healthy,
    /// and so never to a single server. A claim is only deleted once a node can take the server without
    /// holding a majority. The storage must keep a lost node from writing to a moved volume.
    /// Choose more than a reboot takes. Default: a lost server is not replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 30, max = 604_800))]
    pub replace_lost_server_after_seconds: Option<u32>,
}

impl Default for Recovery {
    fn default() -> Self {
        Recovery {
            token: None,
            survivor: None,
            move_aside: None,
            move_aside_second_bootstrap: true,
            replace_lost_server_after_seconds: None,
        }
    }
}

/// The server whose Raft data is moved aside.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MoveAside {
    /// Consul node name of the server.
    #[schemars(length(min = 1, max = 253))]
    pub server: String,
    /// Identifies this request, for example by today's date: 1 to 64 letters, digits, `.`, `_` or `-`. The data is moved
    /// only once for each token, so use a new token to move it again. The name of the target directory contains the token.
    #[serde(deserialize_with = "super::validate::token")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9._-]+$"))]
    pub token: String,
}

/// Serde default for boolean fields that default to true.
pub(super) fn yes() -> bool {
    true
}
