//! Rotation of certificates: trust the new CA everywhere, then use the new certificates, then stop trusting the old CA.

use operator_api::agent::tls::digest_of;
use operator_api::agent::tls::issue::Pair;
use operator_api::agent::tls::pem::{self, Validity};

use super::decide::{Action, Evidence, rotation_request};
use super::{
    ClusterSecrets, Issuer, NextCertificates, RebuildState, UserSecrets, bundle, holds_all, issue,
};
use operator_api::crd::{ConsulCluster, Stage};

/// Annotation that requests new certificates from the same CA.
pub(super) const ROTATE_CERTIFICATES: &str = "consulcluster.dev/rotate-certificates";
/// Annotation that requests a new certificate authority.
pub(super) const ROTATE_AUTHORITY: &str = "consulcluster.dev/rotate-authority";

/// A rotation that has to start.
struct DueRotation<'a> {
    /// The CA that signs the new certificates. None if a new CA is needed, or the user provides the certificates.
    signer: Option<&'a Pair>,
    why: &'static str,
    /// The rotation requests that this rotation fulfils.
    requests: Vec<(String, String)>,
}

/// Whether a rotation is requested, due or in progress.
pub fn are_certificates_pending(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    now: i64,
) -> bool {
    secrets.next.is_some() || due(cluster, secrets, user_secrets, now).is_some()
}

/// Starts a rotation that was requested, or that is due.
pub(super) fn start(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    now: i64,
    issuer: &dyn Issuer,
) -> Option<Action> {
    let rotation = due(cluster, secrets, user_secrets, now)?;
    let next = issue::certificates(cluster, user_secrets, rotation.signer, now, issuer).ok()?;

    let mut updated = secrets.clone();
    updated.next = Some(next);
    updated.done.extend(rotation.requests);
    Some(Action::save(updated, rotation.why))
}

fn due<'a>(
    cluster: &ConsulCluster,
    secrets: &'a ClusterSecrets,
    user_secrets: &UserSecrets,
    now: i64,
) -> Option<DueRotation<'a>> {
    let new_authority = rotation_request(cluster, secrets, ROTATE_AUTHORITY);
    let new_certificates = rotation_request(cluster, secrets, ROTATE_CERTIFICATES);
    let (signer, why) = if issue::issues_certificates(cluster) {
        let reusable_signer = secrets
            .signer
            .as_ref()
            .filter(|signer| new_authority.is_none() && !expires_soon(&signer.cert, now));
        let clients = secrets.client.as_ref();
        let old = expires_soon(&secrets.server.cert, now)
            || clients.is_none_or(|client| expires_soon(&client.cert, now));
        let why = match (&new_authority, &new_certificates) {
            (Some(_), _) => "a new CA was requested",
            (None, Some(_)) => "new certificates were requested",
            (None, None) if secrets.signer.is_none() => match secrets.rebuild {
                RebuildState::InProgress => "the private key of the CA was lost",
                _ => "the operator issues the certificates from now on",
            },
            (None, None) if reusable_signer.is_none() => "the CA expires soon",
            (None, None) if old => "the certificates expire soon",
            (None, None) if !issue::has_cluster_domain(cluster, &secrets.server.cert) => {
                "spec.tls.clusterDomain changed"
            }
            (None, None) if !issue::has_external_names(cluster, &secrets.server.cert) => {
                "certificateNames changed"
            }
            (None, None) => return None,
        };
        (reusable_signer, why)
    } else {
        // Certificates of the user are only replaced by valid ones; problems are reported in the
        // status.
        let found = issue::user_certificates(user_secrets).ok()??;
        if found.server == secrets.server
            && found.client == secrets.client
            && found.authorities == secrets.authorities
        {
            return None;
        }
        (None, "the certificates in the user's Secrets changed")
    };
    let requests = new_authority.into_iter().chain(new_certificates).collect();
    Some(DueRotation {
        signer,
        why,
        requests,
    })
}

/// Reloads agents with outdated certificates. Agents with expired certificates are restarted instead, once a valid certificate
/// exists. While certificates or the TLS stage are changing, this waits for unresponsive agents, except in a renewal that is due.
pub(super) fn reload_outdated(secrets: &ClusterSecrets, evidence: &Evidence) -> Option<Action> {
    if !evidence.expired.is_empty() {
        let client = secrets.client.as_ref();
        if client.is_some_and(|client| !has_expired(secrets, &client.cert, evidence.now)) {
            return Some(Action::Restart(evidence.expired.clone()));
        }
    }

    let expected = |server: bool| {
        let (pair, authorities) = secrets.tls_files(server);
        digest_of(Some(&authorities), pair.map(|pair| pair.cert.as_str()))
    };
    let servers = expected(true);
    let clients = expected(false);
    let files = evidence.files.iter();
    let behind = files.filter(|(_, (server, digest))| {
        let expected = if *server { &servers } else { &clients };
        digest != expected
    });
    let behind: Vec<_> = behind.map(|(name, _)| name.clone()).collect();
    if !behind.is_empty() {
        return Some(Action::Reload(behind));
    }

    // A due renewal need not wait for unresponsive agents, because their old certificates remain trusted.
    let is_due = (expires_soon(&secrets.server.cert, evidence.now)
        || has_expired(secrets, &secrets.server.cert, evidence.now))
        && is_renewing(secrets, evidence.now);
    let changing = (secrets.next.is_some() && !is_due) || secrets.stages.tls < Stage::Full;
    match evidence.unknown.first() {
        Some(name) if changing => Some(Action::Wait(format!(
            "{name}, whose certificates are unknown"
        ))),
        _ => None,
    }
}

/// Starts the next phase of a rotation. Call it once all agents have the current certificates. Both CAs are trusted while old and
/// new certificates are in use.
pub(super) fn continue_rotation(secrets: &ClusterSecrets, next: &NextCertificates) -> Action {
    let mut updated = secrets.clone();
    let why = if secrets.server != next.server || secrets.client != next.client {
        if holds_all(&secrets.authorities, &next.authorities) {
            updated.server = next.server.clone();
            updated.client = next.client.clone();
            updated.signer = next.signer.clone();
            "all agents trust the new CA"
        } else {
            updated.authorities = bundle(&secrets.authorities, &next.authorities);
            "distributing the new CA"
        }
    } else if secrets.authorities == next.authorities {
        updated.next = None;
        "the certificate replacement is complete"
    } else {
        updated.authorities = next.authorities.clone();
        "all agents use the new certificates"
    };
    Action::save(updated, why)
}

/// Whether the certificates are due for renewal, or are being replaced under the same CA. Replacing expired certificates always
/// counts as a renewal, even under a new CA, because the cluster cannot become steady until they are replaced.
pub fn is_renewing(secrets: &ClusterSecrets, now: i64) -> bool {
    match &secrets.next {
        _ if secrets.stages.tls < Stage::Full => false,
        _ if has_expired(secrets, &secrets.server.cert, now) => true,
        Some(next) if drops_expired_authorities(secrets, next, now) => true,
        // An unchanged CA bundle is not enough: if the user provides several CAs, a different one may have signed the new
        // certificates.
        Some(next) => {
            next.authorities == secrets.authorities
                && (next.signer.is_some() || super::certificates(&next.authorities).len() == 1)
        }
        None => expires_soon(&secrets.server.cert, now),
    }
}

/// Whether the certificate or its CA has expired.
fn has_expired(secrets: &ClusterSecrets, certificate: &str, now: i64) -> bool {
    pem::trusted_until(&secrets.authorities, certificate).is_ok_and(|end| end < now)
}

/// Whether the rotation removes CAs, and all of them have expired. Agents that trust only those CAs cannot connect to any peer.
fn drops_expired_authorities(secrets: &ClusterSecrets, next: &NextCertificates, now: i64) -> bool {
    let mut dropped = super::certificates(&secrets.authorities);
    dropped.retain(|ca| !holds_all(&next.authorities, ca));
    !dropped.is_empty()
        && dropped
            .iter()
            .all(|ca| pem::validity(ca).is_ok_and(|valid| valid.ends < now))
}

/// Whether less than a third of the lifetime is left.
fn expires_soon(pem: &str, now: i64) -> bool {
    pem::validity(pem).is_ok_and(|Validity { begins, ends }| (ends - now) * 3 < ends - begins)
}
