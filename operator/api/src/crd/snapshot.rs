//! The snapshot resources: `ConsulSnapshot`, `ConsulSnapshotSchedule` and `ConsulRestore`.

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::SecretRef;

/// Key of the private key in the Secret that `privateKeySecret` names.
pub const PRIVATE_KEY: &str = "private-key";

/// The two ways to set `encryption`, for messages.
pub const ENCRYPTION_REMEDY: &str = "set spec.encryption.recipients to a public key from `kubectl consulcluster keygen FILE`, or set spec.encryption.disabled to true";

/// The error for a new snapshot or schedule without `encryption`.
pub fn encryption_required() -> String {
    format!("a snapshot holds every secret of the cluster: {ENCRYPTION_REMEDY}")
}

/// Takes one snapshot of a cluster and verifies it.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulSnapshot",
    plural = "consulsnapshots",
    shortname = "ccsnap",
    namespaced,
    derive = "PartialEq",
    doc = "Takes one snapshot of a ConsulCluster, reads it back and verifies it. Deleting this resource does not delete the file.",
    status = "ConsulSnapshotStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Index", type_ = "integer", json_path = ".status.index"),
    printcolumn(name = "Size", type_ = "integer", json_path = ".status.sizeBytes"),
    printcolumn(name = "Taken", type_ = "date", json_path = ".status.conditions[?(@.reason==\"Verified\")].lastTransitionTime"),
    printcolumn(name = "Location", type_ = "string", json_path = ".status.location", priority = 1),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 63").message("metadata.name must have at most 63 characters, because the file name contains it")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("self == oldSelf").message("a ConsulSnapshot cannot be changed: create a new one"))]
pub struct ConsulSnapshotSpec {
    /// Name of the ConsulCluster, in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// Where the snapshot is stored.
    pub destination: Destination,
    /// Who can read the snapshot. Without it the snapshot fails, unless the operator takes it for a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Time limit in seconds for all attempts together: 60 to 86400. Default: 3600.
    #[serde(default = "default_time_limit")]
    #[schemars(range(min = 60, max = 86_400))]
    pub time_limit_seconds: i64,
    /// CPU and memory of the pod that takes the snapshot. It holds the whole snapshot in memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
}

fn default_time_limit() -> i64 {
    3600
}

/// Encryption of snapshots with age: either `recipients` or `disabled: true`.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("has(self.recipients) != (has(self.disabled) && self.disabled)").message("encryption needs either recipients or disabled: true"))]
pub struct Encryption {
    /// Public keys, as `kubectl consulcluster keygen` prints them: 1 to 16. The private key of any of
    /// them decrypts the snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(min = 1, max = 16),
        inner(length(max = 2048), regex(pattern = r"^age1[0-9a-z]+$"))
    )]
    pub recipients: Vec<String>,
    /// Store plain snapshots. Whoever can read the destination can then read every token, value and
    /// private key of the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
}

impl Encryption {
    /// Encryption to these public keys. Without any, encryption is disabled.
    pub fn to(recipients: Vec<String>) -> Self {
        Self {
            disabled: recipients.is_empty(),
            recipients,
        }
    }

    /// The public keys of a spec's `encryption`. Empty for plain snapshots.
    pub fn recipients(encryption: Option<&Self>) -> &[String] {
        encryption.map_or(&[], |encryption| &encryption.recipients)
    }
}

/// Storage of snapshots: either a PersistentVolumeClaim or an S3-compatible bucket.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("has(self.pvc) != has(self.s3)").message("a destination must be either pvc or s3"))]
pub struct Destination {
    /// A PersistentVolumeClaim in the same namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pvc: Option<PvcDestination>,
    /// An S3-compatible bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Destination>,
}

/// A directory on a PersistentVolumeClaim.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PvcDestination {
    /// Name of the PersistentVolumeClaim. The volume must be writable by the pod's `fsGroup`. That group is
    /// 65532, unless the cluster sets `openshift: true`.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Directory on the volume. It is created if it does not exist. Default: the root of the
    /// volume.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(
        length(max = 256),
        regex(pattern = r"^([A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)*)?$")
    )]
    #[x_kube(validation = Rule::new("!self.split('/').exists(part, part == '..')").message("pvc.path must not contain '..'"))]
    pub path: String,
}

/// A key prefix in an S3-compatible bucket.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("!has(self.kmsKeyID) || (has(self.serverSideEncryption) && self.serverSideEncryption == 'aws:kms')").message("kmsKeyID needs serverSideEncryption: aws:kms"))]
pub struct S3Destination {
    /// Name of the bucket. It must exist.
    #[schemars(
        length(min = 3, max = 63),
        regex(pattern = r"^[A-Za-z0-9][A-Za-z0-9._-]*$")
    )]
    pub bucket: String,
    /// Key prefix of the snapshots, without the final `/`. Default: none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(
        length(max = 512),
        regex(pattern = r"^([A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)*)?$")
    )]
    pub prefix: String,
    /// URL of the S3 server, for example `https://minio.storage.svc:9000`. Default: the AWS
    /// endpoint of the region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^\s/]+(/[^\s]*)?$"))]
    pub endpoint: Option<String>,
    /// Region of the bucket. Default: the region that EKS sets in the pod (`AWS_REGION`), otherwise
    /// `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9-]+$"))]
    pub region: Option<String>,
    /// Put the bucket name in the URL path instead of the host name. Default: true if `endpoint` is
    /// set or the bucket name has a dot, otherwise false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_style: Option<bool>,
    /// Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and, optionally, AWS_SESSION_TOKEN.
    /// Only the pod that accesses the bucket reads it, not the operator. Omit it on EKS if the
    /// ServiceAccount of the pod has an IAM role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// ServiceAccount of the pod that accesses the bucket, in the same namespace. On EKS, it gives
    /// the pod an IAM role, through IRSA or EKS Pod Identity. The pod has no token for the
    /// Kubernetes API. Default: the ServiceAccount of the cluster's pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Secret with the CA certificates that verify the S3 server, under `ca.crt`. Default: the CA
    /// certificates in the agent image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<SecretRef>,
    /// Encryption of new snapshots. Default: the bucket's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_side_encryption: Option<ServerSideEncryption>,
    /// ID, alias or ARN of the KMS key. Default: `aws/s3`.
    #[serde(default, rename = "kmsKeyID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^[!-~]+$"))]
    pub kms_key_id: Option<String>,
}

/// Encryption of new snapshots. Default: the bucket's setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServerSideEncryption {
    /// With keys that S3 manages.
    #[serde(rename = "AES256")]
    Aes256,
    /// With a KMS key.
    #[serde(rename = "aws:kms")]
    Kms,
}

/// Phase of a snapshot or restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum JobPhase {
    /// Waiting; the message gives the reason.
    #[default]
    Pending,
    /// The Job is starting or running.
    Running,
    /// Succeeded. Final.
    Completed,
    /// Failed. Final.
    Failed,
}

impl JobPhase {
    /// Whether the phase can no longer change.
    pub fn is_final(self) -> bool {
        matches!(self, JobPhase::Completed | JobPhase::Failed)
    }
}

/// Progress and result of a snapshot.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsulSnapshotStatus {
    /// Generation of the spec that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Current phase.
    #[serde(default)]
    pub phase: JobPhase,
    /// Progress, result or error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub message: Option<String>,
    /// File name, or last part of the S3 key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub file: Option<String>,
    /// Full location: `pvc://CLAIM/PATH/FILE` or `s3://BUCKET/PREFIX/FILE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048))]
    pub location: Option<String>,
    /// Raft index of the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<i64>,
    /// Size in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<i64>,
    /// SHA-256 checksum of the file, in hexadecimal.
    #[serde(default, rename = "sha256", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub sha256: Option<String>,
    /// ID of the cluster that the snapshot was taken from.
    #[serde(default, rename = "clusterID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36))]
    pub cluster_id: Option<String>,
    /// Time when the Job was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// Time when the snapshot was verified or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    /// Conditions `Ready`, `Reconciling` and `Stalled`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Takes snapshots on a schedule and deletes old ones.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulSnapshotSchedule",
    plural = "consulsnapshotschedules",
    shortname = "ccsched",
    namespaced,
    derive = "PartialEq",
    doc = "Creates ConsulSnapshots of a ConsulCluster on a schedule. Old snapshots of the schedule are deleted after a newer one is verified.",
    status = "ConsulSnapshotScheduleStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(name = "Last-Success", type_ = "date", json_path = ".status.lastSuccessTime"),
    printcolumn(name = "Next", type_ = "string", json_path = ".status.nextTime"),
    printcolumn(name = "Kept", type_ = "integer", json_path = ".status.kept"),
    printcolumn(name = "Restore-Tested", type_ = "date", json_path = ".status.restoreTest.lastSuccessTime"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 40").message("metadata.name must have at most 40 characters, because snapshot names contain it"),
    // Only a create request has no status: the API server drops it there, and gives every stored resource the default one.
    // `optionalOldSelf` would say the same, but needs Kubernetes 1.30.
    validation = Rule::new("has(self.status) || has(self.spec.encryption)").message(encryption_required().as_str())
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("has(self.encryption) || !has(oldSelf.encryption)").message("encryption cannot be removed: to store plain snapshots, set encryption.disabled to true"))]
pub struct ConsulSnapshotScheduleSpec {
    /// Name of the ConsulCluster, in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// Cron expression with five fields: minute, hour, day of month, month, day of week.
    #[schemars(length(min = 9, max = 128), regex(pattern = r"^\S+( +\S+){4}$"))]
    pub schedule: String,
    /// Time zone of the schedule, for example `Europe/Berlin`. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9_+/-]+$"))]
    pub time_zone: Option<String>,
    /// Where the snapshots are stored.
    pub destination: Destination,
    /// Who can read the snapshots. Required for a new resource. A stored schedule without it saves plain
    /// snapshots, and its condition `EncryptionChosen` is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Which snapshots are kept.
    #[serde(default)]
    pub retention: SnapshotRetention,
    /// Stop taking snapshots. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspend: bool,
    /// Time limit in seconds for each snapshot, all attempts together: 60 to 86400. Default: 3600.
    #[serde(default = "default_time_limit")]
    #[schemars(range(min = 60, max = 86_400))]
    pub time_limit_seconds: i64,
    /// CPU and memory of the pods that take the snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Restore the newest snapshot into a temporary server, to prove that it can be restored. `{}`
    /// tests every snapshot. Default: no tests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_test: Option<RestoreTest>,
}

impl ConsulSnapshotScheduleSpec {
    /// A snapshot with the settings of this schedule.
    pub fn snapshot(&self) -> ConsulSnapshotSpec {
        ConsulSnapshotSpec {
            cluster: self.cluster.clone(),
            destination: self.destination.clone(),
            encryption: self.encryption.clone(),
            time_limit_seconds: self.time_limit_seconds,
            resources: self.resources.clone(),
        }
    }
}

/// Settings of the restore tests of a schedule. A test never contacts the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreTest {
    /// Minimum time in hours between a successful test and the next test: 0 to 168. Default: 0.
    #[schemars(range(min = 0, max = 168))]
    pub min_interval_hours: i32,
    /// Secret with the private key of encrypted snapshots, under `private-key`. Only the pod of the test
    /// reads it, not the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub private_key_secret: Option<String>,
    /// CPU and memory of the temporary server. Default: `resources` of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
}

/// Progress and results of the restore tests of a schedule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreTestStatus {
    /// Phase of the latest test.
    pub phase: JobPhase,
    /// Name of the snapshot of the latest test.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub snapshot: Option<String>,
    /// Progress, result or error.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub message: Option<String>,
    /// Name of the latest snapshot that was restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub last_success: Option<String>,
    /// Time of the last successful test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<Time>,
    /// Number of failed tests since the last successful test.
    pub failures: i32,
}

/// Retention of the snapshots of a schedule. Old snapshots are only deleted after a newer one is
/// verified, so a failing schedule keeps what it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct SnapshotRetention {
    /// Maximum number of snapshots: 1 to 1000. Default: 7.
    #[schemars(range(min = 1, max = 1000))]
    pub count: i32,
    /// Maximum age in hours: 1 to 87600. The latest snapshot is kept at any age. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 87_600))]
    pub max_age_hours: Option<i32>,
}

impl Default for SnapshotRetention {
    fn default() -> Self {
        SnapshotRetention {
            count: 7,
            max_age_hours: None,
        }
    }
}

/// Progress of a schedule.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsulSnapshotScheduleStatus {
    /// Generation of the spec that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Current activity or error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub message: Option<String>,
    /// Name of the snapshot in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub active: Option<String>,
    /// Scheduled time of the latest snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    /// Time when the latest successful snapshot was verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<Time>,
    /// Name of the latest successful snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub last_success: Option<String>,
    /// Time of the next snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_time: Option<Time>,
    /// Number of verified snapshots.
    #[serde(default)]
    pub kept: i32,
    /// Number of failed snapshots since the last successful one. At most 10 failed snapshots are kept.
    #[serde(default)]
    pub failures: i32,
    /// Results of `spec.restoreTest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_test: Option<RestoreTestStatus>,
    /// Conditions `Ready`, `Reconciling`, `Stalled` and `EncryptionChosen`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Replaces the state of a running cluster with a snapshot, once.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulRestore",
    plural = "consulrestores",
    shortname = "ccrestore",
    namespaced,
    derive = "PartialEq",
    doc = "Replaces the whole state of a running ConsulCluster with a snapshot: all current keys, services and sessions are lost. Changes the cluster at most once.",
    status = "ConsulRestoreStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "File", type_ = "string", json_path = ".status.file"),
    printcolumn(name = "Taken", type_ = "date", json_path = ".status.snapshotTime"),
    printcolumn(name = "Index", type_ = "integer", json_path = ".status.index"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 63").message("metadata.name must have at most 63 characters"),
    validation = Rule::new("self.spec == oldSelf.spec || !has(oldSelf.status) || oldSelf.status.phase == 'Pending'").message("a ConsulRestore can only be changed while it is Pending: wait for the running attempt, or create a new one")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("self.cluster == oldSelf.cluster").message("the cluster of a ConsulRestore cannot be changed: create a new one"))]
pub struct ConsulRestoreSpec {
    /// Name of the ConsulCluster, in the same namespace. All its current state is replaced.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// The snapshot to restore. It can be corrected while the phase is `Pending`.
    pub source: RestoreSource,
    /// Time limit in seconds of an attempt: 60 to 86400. Default: 3600. Attempts that changed nothing are
    /// repeated for this long, or without a limit while the cluster waits for `restoreFrom`.
    #[serde(default = "default_time_limit")]
    #[schemars(range(min = 60, max = 86_400))]
    pub time_limit_seconds: i64,
    /// CPU and memory of the pod that restores the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
}

impl ConsulRestoreSpec {
    /// A restore with the default time limit and resources.
    pub fn new(cluster: &str, source: RestoreSource) -> Self {
        Self {
            cluster: cluster.to_owned(),
            source,
            time_limit_seconds: default_time_limit(),
            resources: None,
        }
    }
}

/// A snapshot: a ConsulSnapshot, a file, or the newest file of a destination.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("has(self.snapshot) ? !has(self.destination) && !has(self.file) : has(self.destination) || has(self.file)").message("set either a snapshot, or a destination with an optional file"))]
pub struct RestoreSource {
    /// Name of a ConsulSnapshot in the same namespace. The restore waits until it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub snapshot: Option<String>,
    /// Storage that contains the snapshot. Omit it only for `operator local`, where `file` is a local
    /// path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<Destination>,
    /// File name, or last part of the S3 key. Default: the newest snapshot in `destination`, which must
    /// hold the snapshots of only one cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub file: Option<String>,
    /// Secret with the private key of an encrypted snapshot, under `private-key`. Only the pod that
    /// restores the snapshot reads it, not the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub private_key_secret: Option<String>,
}

/// Progress and result of a restore.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(oldSelf.jobUID) || (has(self.jobUID) ? self.jobUID == oldSelf.jobUID : has(self.retry) && has(self.retry.jobUID) && self.retry.jobUID == oldSelf.jobUID)").message("jobUID cannot change once it is set, unless that Job has changed nothing"),
    validation = Rule::new("!(oldSelf.phase in ['Completed', 'Failed']) || self.phase == oldSelf.phase").message("the phase cannot change after the restore is Completed or Failed")
)]
pub struct ConsulRestoreStatus {
    /// Generation of the spec that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Current phase.
    #[serde(default)]
    pub phase: JobPhase,
    /// Progress, result or error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub message: Option<String>,
    /// UID of the only Job that may run the restore. Written before the Job may start, and removed only
    /// if the Job reports that it changed nothing.
    #[serde(default, rename = "jobUID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub job_uid: Option<String>,
    /// The attempts that failed without changing the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<RestoreRetry>,
    /// File name of the snapshot, or last part of the S3 key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub file: Option<String>,
    /// Time when the snapshot was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_time: Option<Time>,
    /// Full location of the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048))]
    pub location: Option<String>,
    /// Raft index of the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<i64>,
    /// Time when the restore entered the phase `Running`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// Time when the restore completed or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    /// Conditions `Ready`, `Reconciling` and `Stalled`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// The attempts of a restore that failed without changing the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreRetry {
    /// Generation of the spec that the attempts were made for.
    pub generation: i64,
    /// Number of attempts.
    pub failures: i32,
    /// Time when the first attempt failed.
    pub since: Time,
    /// Earliest time of the next attempt.
    pub next_time: Time,
    /// Error of the last attempt.
    #[schemars(length(max = 32768))]
    pub error: String,
    /// UID of the last Job that reported that it changed nothing.
    #[serde(default, rename = "jobUID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub job_uid: Option<String>,
}
