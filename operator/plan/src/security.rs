//! Gossip keys, certificates and ACL tokens of a cluster: how they are issued, rolled out and
//! rotated so that all agents can talk to each other at any time. Pure; the driver reads and
//! writes.
//!
//! The Secret `NAME-security` is the source of truth ([`ClusterSecrets`]). It does not depend on
//! the resource or its status, because the servers' volumes are useless without it. Pods mount two
//! Secrets that are derived from it, one for servers and one for clients ([`agent_files`]).

mod agent_acl;
pub mod agent_files;
pub mod ca_bundle;
mod certificate_rotation;
mod cluster_secrets;
mod decide;
mod external_agents;
pub mod federation;
pub mod foreign_tokens;
mod gossip_key;
mod issue;
pub mod old_formats;
mod rebuild;
mod stages;
pub mod token_rotation;
mod user_secrets;

pub use agent_acl::AgentAcl;
pub use certificate_rotation::{are_certificates_pending, is_renewing};
pub use cluster_secrets::{
    ClusterSecrets, InvalidSecret, NextCertificates, RebuildState, STAGES, Tokens, is_temporary,
};
pub use decide::{
    Action, Evidence, decide, decide_at_rest, decide_renewal, refused_stage_change, unapplied,
};
pub use gossip_key::{KeyOp, is_key_pending, rotation_in_progress};
pub use issue::{IssueError, Issuer, issue, issues_certificates, reissue};
pub use operator_api::agent::api::keyring::Keyring;
pub use rebuild::{RebuildError, rebuild};
pub use stages::{Stages, next, wanted};
pub use user_secrets::{Data, UserSecretError, UserSecrets, names as user_secret_names};

use crate::agent_config::{configurations, field};
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names;

// Prefixes of the descriptions of the operator's tokens. They must not change, because stored tokens are recognised by them.
/// Description of the agents' token.
pub const AGENT_TOKEN: &str =
    "Agents of this cluster register themselves and their services' checks";
/// Description of the token for DNS.
pub const DNS_TOKEN: &str = "Agents of this cluster answer DNS";
/// Prefix of the description of the operator's own token.
pub const OPERATOR_TOKEN: &str = "Operator of ConsulCluster";
/// Prefix of the description of a replication token.
pub const REPLICATION_TOKEN: &str = "Replication to";

/// Name of the ACL policy of the agents' token.
pub const AGENT_POLICY: &str = "consul-operator-agents";
/// Name of the ACL policy with which agents answer DNS.
pub const DNS_POLICY: &str = "consul-operator-dns";

/// Derives the accessor ID of a secondary datacenter's token from its secret ID. All datacenters store their tokens in the
/// primary. An accessor ID cannot be changed, so it reliably shows which datacenter owns a token.
pub fn accessor_in(datacenter: &str, secret: &str) -> String {
    let input = format!("accessor/{datacenter}/{secret}");
    let digest = ring::digest::digest(&ring::digest::SHA256, input.as_bytes());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest.as_ref()[..16]);
    uuid::Uuid::from_bytes(bytes).to_string()
}

/// Current stages, as the driver read them from the cluster's Secret.
pub fn stages(cluster: &ConsulCluster) -> Stages {
    let status = cluster.status.as_ref();
    let security = status.and_then(|status| status.security.clone());
    security.map_or_else(Stages::default, |security| Stages {
        gossip: security.gossip,
        tls: security.tls,
        acl: security.acl,
    })
}

/// Whether agents serve HTTPS.
pub fn has_https(cluster: &ConsulCluster) -> bool {
    stages(cluster).tls > Stage::Disabled
}

/// Whether the servers issue certificates to external agents (`auto_encrypt`). This requires ACLs, because otherwise anybody
/// could request a certificate.
pub fn signs_client_certificates(cluster: &ConsulCluster) -> bool {
    let spec = &cluster.spec;
    let disables_ca = |config: &serde_json::Value| {
        let enabled = field(config, "connect").and_then(|connect| field(connect, "enabled"));
        enabled.is_some_and(|enabled| *enabled == false)
    };
    spec.external_access
        .as_ref()
        .is_some_and(|access| access.agents)
        && has_https(cluster)
        && stages(cluster).acl == Stage::Full
        && !configurations(spec).iter().any(disables_ca)
}

/// The warning about a cluster with external addresses that is not fully protected.
pub fn exposure_warning(cluster: &ConsulCluster) -> Option<String> {
    cluster.spec.external_access.as_ref()?;
    let Stages { gossip, tls, acl } = stages(cluster);
    let parts = [(gossip, "gossip encryption"), (tls, "TLS"), (acl, "ACLs")];
    let missing = parts.into_iter().filter(|(stage, _)| *stage < Stage::Full);
    let missing: Vec<&str> = missing.map(|(_, name)| name).collect();
    (!missing.is_empty()).then(|| {
        format!(
            "spec.externalAccess exposes the servers without {}, so whoever reaches them may be able to join and to write: enable gossip, tls and acl, or restrict access with a firewall",
            missing.join(", ")
        )
    })
}

/// Whether agents serve HTTP.
pub(crate) fn has_http(cluster: &ConsulCluster) -> bool {
    let only = cluster.spec.tls.as_ref().is_none_or(|tls| tls.https_only);
    stages(cluster).tls < Stage::Full || !only
}

/// Names and numbers of the ports that serve the HTTP and gRPC APIs of the agents.
pub fn api_ports(cluster: &ConsulCluster) -> Vec<(&'static str, u16)> {
    let mut ports = Vec::new();
    if has_http(cluster) {
        ports.push((names::HTTP, names::HTTP_PORT));
    }
    if has_https(cluster) {
        ports.push((names::HTTPS, agent_files::HTTPS_PORT));
    }
    if cluster.spec.has_mesh() {
        let name = if has_https(cluster) {
            names::GRPC_TLS
        } else {
            names::GRPC
        };
        ports.push((name, names::GRPC_PORT));
    }
    ports
}

/// DNS name in the certificates of servers or clients.
pub fn certificate_name(cluster: &ConsulCluster, server: bool) -> String {
    name_in_datacenter(cluster, &cluster.spec.datacenter, server)
}

/// DNS name in the certificates of servers or clients of `datacenter`.
fn name_in_datacenter(cluster: &ConsulCluster, datacenter: &str, server: bool) -> String {
    let role = if server { "server" } else { "client" };
    let domain = cluster.spec.domain.trim_end_matches('.');
    format!("{role}.{datacenter}.{domain}")
}

/// Combines two PEM texts without duplicates.
fn bundle(first: &str, second: &str) -> String {
    let mut all = certificates(first);
    for cert in certificates(second) {
        if !all.contains(&cert) {
            all.push(cert);
        }
    }
    all.concat()
}

/// Whether `text` contains all certificates in `wanted`.
fn holds_all(text: &str, wanted: &str) -> bool {
    let all = certificates(text);
    certificates(wanted).iter().all(|cert| all.contains(cert))
}

fn certificates(pem: &str) -> Vec<String> {
    const END: &str = "-----END CERTIFICATE-----";
    let parts = pem.split_inclusive(END).map(str::trim);
    let whole = parts.filter(|part| part.ends_with(END));
    whole.map(|part| format!("{part}\n")).collect()
}

#[cfg(test)]
mod tests;
