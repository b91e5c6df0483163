//! `spec.federation`: the cluster as one of several datacenters.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::{ConsulClusterSpec, Invalid, TlsMode};

pub(super) const ACCESS_RULE: &str = "!has(self.federation) || has(self.externalAccess)";
pub(super) const ACCESS_MESSAGE: &str = "federation needs externalAccess, so that other datacenters can reach this cluster's servers: set externalAccess, with agents: false if no external agents join";

pub(super) const SECURITY_RULE: &str = "!has(self.federation) || ((!has(self.gossip) || self.gossip.enabled) && (!has(self.tls) || self.tls.mode != 'Disabled') && (!has(self.acl) || self.acl.enabled))";
pub(super) const SECURITY_MESSAGE: &str =
    "federation needs gossip encryption, TLS and ACLs: enable gossip, tls and acl";

pub(super) const SECRET_RULE: &str = "!has(self.federation) || (self.datacenter.lowerAscii() == self.federation.primaryDatacenter) != has(self.federation.secretName)";
pub(super) const SECRET_MESSAGE: &str = "federation.secretName is required in a secondary datacenter, and not allowed in the primary: check datacenter, and export the Secret with kubectl consulcluster federation-secret";

pub(super) const KEY_RULE: &str = "!has(self.federation) || !has(self.federation.secretName) || !has(self.gossip) || !(has(self.gossip.secretRef) || has(self.gossip.rotateDays))";
pub(super) const KEY_MESSAGE: &str = "a secondary datacenter uses the gossip key of the primary: set gossip.secretRef and gossip.rotateDays only in the primary";

pub(super) const CONFIG_RULE: &str =
    "!has(self.federation) || !has(self.config) || !has(self.config.primary_datacenter)";
pub(super) const CONFIG_MESSAGE: &str =
    "federation.primaryDatacenter sets primary_datacenter: remove that key from config";

pub(super) const CHANGE_RULE: &str = "(has(self.federation) && has(self.federation.secretName) ? self.federation.primaryDatacenter : '') == (has(oldSelf.federation) && has(oldSelf.federation.secretName) ? oldSelf.federation.primaryDatacenter : '')";
pub(super) const CHANGE_MESSAGE: &str = "federation: the primary of a secondary datacenter is fixed at creation, because the secondary uses the primary's ACLs: create another ConsulCluster instead";

/// The cluster as one of several datacenters.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Federation {
    /// Name of the primary datacenter, in lower case. The primary owns the ACLs, config entries and gossip
    /// key. This cluster is the primary if the name equals `datacenter`.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9_-]+$"))]
    pub primary_datacenter: String,
    /// In a secondary datacenter: the Secret in this namespace that `kubectl consulcluster
    /// federation-secret` has exported from the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

impl ConsulClusterSpec {
    /// The datacenter name in lower case, as agents use it.
    pub fn agent_datacenter(&self) -> String {
        self.datacenter.to_ascii_lowercase()
    }

    /// The primary datacenter, if this cluster is a secondary one.
    pub fn secondary_of(&self) -> Option<&str> {
        let primary = &self.federation.as_ref()?.primary_datacenter;
        (*primary != self.agent_datacenter()).then_some(primary)
    }
}

/// Checks the rules between fields.
pub(super) fn validate(spec: &ConsulClusterSpec) -> Result<(), Invalid> {
    let Some(federation) = &spec.federation else {
        return Ok(());
    };
    let is_secondary = spec.secondary_of().is_some();
    let gossip = spec.gossip.clone().unwrap_or_default();
    let is_protected = gossip.enabled
        && spec.tls.clone().unwrap_or_default().mode != TlsMode::Disabled
        && spec.acl.clone().unwrap_or_default().enabled;
    let has_own_key = gossip.secret_ref.is_some() || gossip.rotate_days.is_some();
    Invalid::first(
        "spec.federation",
        &[
            (spec.external_access.is_none(), ACCESS_MESSAGE),
            (!is_protected, SECURITY_MESSAGE),
            (
                is_secondary != federation.secret_name.is_some(),
                SECRET_MESSAGE,
            ),
            (is_secondary && has_own_key, KEY_MESSAGE),
            (
                spec.config.contains_key("primary_datacenter"),
                CONFIG_MESSAGE,
            ),
        ],
    )
}
