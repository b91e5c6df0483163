//! The CA certificates that applications mount, and the time that a rotation gives them to load a new CA.

use operator_api::agent::tls::pem;
use operator_api::crd::ConsulCluster;
use operator_api::names::CA_OF;

use super::{Action, ClusterSecrets, Evidence, NextCertificates, certificates};

/// Time reserved for the agents to switch certificates before the old ones expire.
const SWITCH_SECONDS: i64 = 3600;

/// A ConfigMap with the CA certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Published {
    /// Its namespace.
    pub namespace: String,
    /// Its certificates.
    pub text: String,
    /// Time since the certificates changed. None if they never have, in which case no pod can have older ones.
    pub age_seconds: Option<i64>,
}

/// The PEM text to publish. It contains only certificates, even if a user's `ca.crt` also has a private key.
pub fn text(secrets: &ClusterSecrets) -> String {
    let parts = certificates(&secrets.authorities);
    parts
        .iter()
        .filter_map(|part| part.get(part.rfind("-----BEGIN CERTIFICATE-----")?..))
        .collect()
}

/// Delays the switch to new certificates until applications have had time to load the new CA.
pub(super) fn wait_for_applications(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    next: &NextCertificates,
    evidence: &Evidence,
) -> Option<Action> {
    let delay = cluster.spec.ca_bundle()?.propagation_seconds();
    let switches = (secrets.server != next.server || secrets.client != next.client)
        && super::holds_all(&secrets.authorities, &next.authorities);
    let has_one_authority = certificates(&secrets.authorities).len() == 1;
    // Stop waiting shortly before a certificate expires, because that would lock out all applications and agents.
    let is_urgent = secrets.client.iter().chain([&secrets.server]).any(|pair| {
        pem::trusted_until(&secrets.authorities, &pair.cert)
            .is_ok_and(|end| end - evidence.now < SWITCH_SECONDS)
    });
    if !switches || has_one_authority || is_urgent {
        return None;
    }

    let Some(published) = &evidence.ca_bundles else {
        return Some(Action::Wait(
            "the API server to list the CA ConfigMaps".to_owned(),
        ));
    };
    let wanted = text(secrets);
    let is_copy =
        |bundle: &Published| cluster.metadata.namespace.as_ref() != Some(&bundle.namespace);
    // Report a recently changed copy only after the delay for the cluster's own ConfigMap has passed.
    let awaited = published
        .iter()
        .filter(|bundle| bundle.text != wanted || bundle.age_seconds.is_some_and(|age| age < delay))
        .min_by_key(|bundle| (bundle.text == wanted, is_copy(bundle)))?;

    let namespace = &awaited.namespace;
    let reason = if awaited.text == wanted {
        format!(
            "applications to load the new CA, for {delay} s (spec.tls.caBundle.propagationSeconds)"
        )
    } else {
        format!("the ConfigMap in the namespace {namespace} to get the new CA")
    };
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    Some(Action::Wait(if is_copy(awaited) {
        format!(
            "{reason}; to go on without the namespace {namespace}, remove its label {CA_OF}{name}"
        )
    } else {
        reason
    }))
}
