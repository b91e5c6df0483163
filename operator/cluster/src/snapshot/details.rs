//! The part of a snapshot that is only read when the plan [needs](crate::plan::Needs) it.

use std::collections::{BTreeMap, BTreeSet};

use agent_client::api::keyring::Keyring;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::Status;
use serde_json::Value;

use crate::agents::{AgentError, Target};
use crate::objects::Kind;
use operator_backup::initial_restore::Attempts;
use operator_kube::requests::Refused;
use operator_plan::security::federation::Records;
use operator_plan::security::token_rotation::{KnownToken, TokenOp};

/// Objects and answers that only some plans need. A field has its default value if it was not read.
#[derive(Default)]
pub(crate) struct Details {
    /// Why a detail that the step depends on could not be read.
    pub failure: Option<Box<Status>>,
    pub support: Option<LiveSupport>,
    pub ca_bundles: Option<Result<LiveBundles, Refused>>,
    /// The metadata of every object that gets `spec.commonMetadata`, or why it cannot be read.
    pub metadata: Option<Result<Listed, String>>,
    /// Claims that were looked up by name, because they may lack the cluster's labels. `None` if the claim does not exist.
    pub claims: BTreeMap<String, Option<PersistentVolumeClaim>>,
    /// An object with the name of the servers' StatefulSet, whoever owns it.
    pub named_set: Option<ObjectMeta>,
    /// The attempts to restore `spec.restoreFrom`, or why they cannot be read.
    pub restore: Option<Result<Attempts, String>>,
    /// Whether Kubernetes enforces `spec.deletionProtection`.
    pub is_protection_enforced: Option<bool>,
    /// Whether the operator may not read the objects that show whether a server's node is lost.
    pub lacks_node_permissions: bool,
    pub security: Option<SecurityAnswers>,
    /// The current and former management tokens that exist.
    pub management_tokens: Option<Vec<KnownToken>>,
    /// The changes that remove the tokens of another cluster's operator, or why they are unknown.
    pub foreign_tokens: Option<Result<Vec<TokenOp>, AgentError>>,
    /// The node agents that have not loaded their current files, or why that is unknown.
    pub outdated_node_agents: Option<Result<OutdatedAgents, String>>,
    /// The names of the failed node agents that no longer have a pod. `None` if that is unknown.
    pub node_agents_without_pods: Option<Vec<String>>,
}

/// The node agents that need a reload.
#[derive(Default)]
pub(crate) struct OutdatedAgents {
    /// The agents with outdated reloadable settings. Those that are ready come first.
    pub settings: Vec<Target>,
    /// Whether a ready agent has the current settings.
    pub is_any_updated: bool,
    /// The ready agents that lack the mark of a node agent, without which they are not removed with their Node.
    pub unmarked: Vec<Target>,
}

/// The existing supporting objects by kind and name. If the operator may not read a kind, the entry holds the API server's error.
pub(crate) type LiveSupport = BTreeMap<Kind, Result<BTreeMap<String, LiveObject>, Refused>>;

/// The kind and metadata of some objects.
type Listed = Vec<(Kind, ObjectMeta)>;

/// An existing supporting object.
pub(crate) struct LiveObject {
    pub metadata: ObjectMeta,
    pub value: Value,
}

/// The ConfigMaps with the CA certificates.
pub(crate) struct LiveBundles {
    /// The existing ConfigMaps by namespace.
    pub maps: BTreeMap<String, ConfigMap>,
    /// The namespaces that should have the ConfigMap. If Namespaces cannot be listed, these are the namespaces that have it.
    pub namespaces: BTreeSet<String>,
    /// Why Namespaces cannot be listed.
    pub list_refusal: Option<Refused>,
}

/// What the agents report about their tokens and keys. Anything that could not be read counts as unknown.
#[derive(Default)]
pub(crate) struct SecurityAnswers {
    /// The state of the tokens for agents and for DNS, in this order.
    pub tokens: [TokenState; 2],
    pub node_agents: DaemonAnswers,
    pub records: Option<Records>,
    /// ID of the ACL policy with this datacenter's federation record.
    pub record_id: Option<String>,
    pub keyring: Option<Vec<Keyring>>,
}

/// How much of a token and its ACL policy the leader confirms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TokenState {
    #[default]
    Missing,
    OnlyPolicy,
    Known,
}

/// The certificates of the DaemonSet's agents. There may be thousands, so they are only queried during a security change.
#[derive(Default)]
pub(crate) struct DaemonAnswers {
    /// Node names of all scheduled pods.
    pub nodes: Vec<String>,
    /// The agents that responded, with the digest of their certificates.
    pub responding: Vec<(Target, String)>,
    /// The pods whose certificate has expired.
    pub expired: Vec<ObjectMeta>,
    /// The pods that did not respond, or the DaemonSet itself if its pods are unknown or being replaced.
    pub unknown: Vec<String>,
}
