//! The CA of a secondary datacenter. Its roots are the primary's. It signs with its own key, for which the primary
//! issues an intermediate certificate. So there is one trust domain, and the root's private key never leaves the
//! primary.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, SanType,
};
use uuid::Uuid;

use super::cert::{
    self, DRIFT_MS, Stamp, algorithm, hex_with_colons, key_id, parse, read_cert, uri,
};
use super::change::{current, is_expired, row};
use super::settings::{KeyKind, ParsedSettings, Settings};
use super::sign::{self, KeyAndCsr, Signed, Signer};
use super::{Error, spiffe};
use agent_state::{CaCommand, CaConfig, CaRoot, CaRoots, Store};

/// The next step towards a CA that matches the primary's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Do nothing until this time, in milliseconds since the Unix epoch, as long as the primary's roots do not change.
    Wait(u64),
    /// Apply this command, because the roots have changed. The intermediate certificate is still valid.
    Apply(CaCommand),
    /// Request an intermediate certificate with a key of this kind, for this reason.
    RequestIntermediate(KeyKind, &'static str),
}

/// An intermediate certificate and its private key, both in PEM.
struct Intermediate {
    pem: String,
    key: String,
}

/// Decides on the next step. `defaults` are the settings for a datacenter without a CA.
///
/// # Errors
/// [`Error::Primary`] while the primary datacenter has no CA.
pub fn next_step(
    store: &Store,
    primary: &CaRoots,
    defaults: &ParsedSettings,
    now_ms: u64,
) -> Result<Step, Error> {
    let (cluster_id, active) = active_root(primary)?;
    let settings = settings(store, defaults);
    let request = |why| Ok(Step::RequestIntermediate(settings.key, why));

    if store.ca_config().map(|row| row.cluster_id) != Some(cluster_id) {
        return request(
            "this datacenter has no intermediate certificate for the primary's trust domain",
        );
    }
    let Some(own) = store.ca_roots().iter().find(|root| root.active) else {
        return request("this datacenter has no active root");
    };
    if own.id != active.id {
        return request("the primary datacenter has a different root");
    }
    let signer = match Signer::of(own) {
        Ok(signer) if !signer.is_root => signer,
        _ => {
            return request(
                "this datacenter has no intermediate certificate signed by the primary's active root",
            );
        }
    };

    let issued_ms = signer.not_before_ms + DRIFT_MS;
    let renew_at_ms = issued_ms + signer.not_after_ms.saturating_sub(issued_ms) / 2;
    if now_ms >= renew_at_ms {
        return request("half of the current certificate's validity has passed");
    }
    if cert::key_type(signer.issuer.key()) != cert::new_key_type(settings.key) {
        return request("the configured key type differs from that of the current certificate");
    }

    let intermediate = Intermediate {
        pem: signer.pem,
        key: own.signing_key.clone(),
    };
    let rows = rows(store, primary, &intermediate, &settings, now_ms)?;
    let without_indexes = |root: &CaRoot| CaRoot {
        create_index: 0,
        modify_index: 0,
        ..root.clone()
    };
    let current_rows: Vec<CaRoot> = store
        .ca_roots()
        .iter()
        .map(|root| without_indexes(root))
        .collect();
    Ok(if rows == current_rows {
        Step::Wait(renew_at_ms)
    } else {
        Step::Apply(command(store, defaults, cluster_id, rows)?)
    })
}

/// Generates a private key and a request for its intermediate certificate.
///
/// # Errors
/// [`Error::Primary`] while the primary datacenter has no CA.
pub fn request_intermediate(primary: &CaRoots, kind: KeyKind) -> Result<KeyAndCsr, Error> {
    let (cluster_id, _) = active_root(primary)?;
    let key = KeyPair::generate_for(algorithm(kind))?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.subject_alt_names = vec![uri(&spiffe::of_authority(cluster_id))?];
    Ok(KeyAndCsr {
        csr: params.serialize_request(&key)?.der().to_vec(),
        private_key: key.serialize_pem(),
    })
}

/// Creates the command that stores the primary's roots and the new intermediate certificate.
///
/// # Errors
/// When the certificate is not from the primary's active root, or does not match the key.
pub fn install_intermediate(
    store: &Store,
    primary: &CaRoots,
    (private_key, signed): (String, Signed),
    defaults: &ParsedSettings,
    now_ms: u64,
) -> Result<CaCommand, Error> {
    let (cluster_id, active) = active_root(primary)?;
    if signed.root_id != active.id {
        return Err(Error::Primary(
            "the primary datacenter's root changed while the intermediate certificate was being signed".to_owned(),
        ));
    }
    let intermediate = Intermediate {
        pem: signed.cert,
        key: private_key,
    };
    let rows = rows(
        store,
        primary,
        &intermediate,
        &settings(store, defaults),
        now_ms,
    )?;
    command(store, defaults, cluster_id, rows)
}

/// Signs the intermediate certificate of a secondary datacenter. `now_ms` is the time, `serial` a random number.
///
/// # Errors
/// [`Error::Request`] when the CSR is not for this trust domain's CA, or when the root may not sign CA certificates.
pub fn sign_intermediate(
    store: &Store,
    settings: &Settings,
    csr: &[u8],
    (now_ms, serial): (u64, u64),
) -> Result<Signed, Error> {
    let refuse = |why: &str| Err(Error::Request(why.to_owned()));
    let config = store.ca_config().ok_or(Error::Uninitialized)?;
    let root = store.ca_roots().iter().find(|root| root.active);
    let root = root.ok_or(Error::Uninitialized)?;

    let csr = sign::read(csr)?;
    let name = spiffe::of_authority(config.cluster_id);
    match &csr.params.subject_alt_names[..] {
        [SanType::URI(asked)] if asked.as_str().eq_ignore_ascii_case(&name) => {}
        _ => return refuse("CSR must contain the URI of this trust domain, and nothing else"),
    }

    let signer = Signer::valid_at(root, now_ms)?;
    if !signer.is_root {
        return refuse(
            "this datacenter is not the primary: set primary_datacenter to the one that owns the root",
        );
    }
    let der = read_cert(&root.root_cert)?;
    let cert = parse(&der)?;
    let limits = cert.basic_constraints().ok().flatten();
    if limits.is_some_and(|limits| limits.value.path_len_constraint == Some(0)) {
        return refuse(
            "the root may not sign CA certificates (path length 0): configure another RootCert",
        );
    }

    let stamp = Stamp { now_ms, serial };
    let end = stamp.not_after_ms(settings.intermediate_ttl);
    let begin = stamp.not_before_ms();
    let end = end.min(signer.not_after_ms);
    let mut params = stamp.params(begin, end);
    let number = stamp.serial() as u32;
    let cluster = config.cluster_id.to_string();
    let common = format!("sec-{number:08x}.consul.ca.{}.consul", &cluster[..8]);
    params.distinguished_name.push(DnType::CommonName, common);
    params.subject_alt_names = vec![uri(&name)?];
    // The intermediate may sign certificates for services and agents, but no CA certificates.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = cert::CA_KEY_USAGES.to_vec();
    Ok(Signed {
        serial_number: hex_with_colons(&stamp.serial().to_be_bytes()),
        cert: signer.issuer.sign(&params, &csr.public_key, None)?,
        uri: name,
        valid_after_ms: begin,
        valid_before_ms: end,
        root_id: root.id.clone(),
        index: store.state_index(),
    })
}

fn active_root(primary: &CaRoots) -> Result<(Uuid, &CaRoot), Error> {
    match (primary.cluster_id, primary.active()) {
        (Some(cluster_id), Some(root)) => Ok((cluster_id, root)),
        _ => Err(Error::Primary(
            "the primary datacenter has no CA: is connect.enabled = false set there?".to_owned(),
        )),
    }
}

fn settings(store: &Store, defaults: &ParsedSettings) -> Settings {
    current(store).unwrap_or_else(|_| defaults.settings.clone())
}

/// The roots to store: the primary's roots, plus this datacenter's former roots while their certificates may still be in use. The
/// active root lists the intermediate certificate first, and then the cross-signed root.
fn rows(
    store: &Store,
    primary: &CaRoots,
    intermediate: &Intermediate,
    settings: &Settings,
    now_ms: u64,
) -> Result<Vec<CaRoot>, Error> {
    let mut rows = Vec::new();
    for root in &primary.roots {
        let mut row = CaRoot {
            signing_key: String::new(),
            create_index: 0,
            modify_index: 0,
            ..CaRoot::clone(root)
        };
        if row.active {
            let der = read_cert(&intermediate.pem)?;
            row.signing_key_id = key_id(&parse(&der)?)
                .map(hex_with_colons)
                .unwrap_or_default();
            row.intermediate_certs.insert(0, intermediate.pem.clone());
            row.signing_key.clone_from(&intermediate.key);
            // Check that the key matches the certificate.
            Signer::of(&row)?;
        }
        rows.push(row);
    }

    let domain = primary.cluster_id.map(|id| id.to_string());
    for old in store.ca_roots() {
        let is_own = Some(&old.external_trust_domain) != domain.as_ref();
        let is_new = rows.iter().any(|row| row.id == old.id);
        let kept = CaRoot {
            active: false,
            signing_key: String::new(),
            rotated_out_at_ms: old.rotated_out_at_ms.or(Some(now_ms)),
            create_index: 0,
            modify_index: 0,
            ..CaRoot::clone(old)
        };
        if is_own && !is_new && !is_expired(&kept, settings.leaf_ttl, now_ms) {
            rows.push(kept);
        }
    }
    Ok(rows)
}

fn command(
    store: &Store,
    defaults: &ParsedSettings,
    cluster_id: Uuid,
    roots: Vec<CaRoot>,
) -> Result<CaCommand, Error> {
    let config = match store.ca_config().map(Arc::as_ref) {
        None => row(defaults, cluster_id)?,
        // Drop any user-provided private key, because a secondary datacenter no longer uses its own root.
        Some(old) => CaConfig {
            cluster_id,
            private_key: String::new(),
            ..old.clone()
        },
    };
    Ok(CaCommand::Set {
        config: Box::new(config),
        roots,
        cas: store.ca_index(),
    })
}
