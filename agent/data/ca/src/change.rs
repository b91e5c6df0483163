//! Changes to the CA: creation, a new configuration, removal of expired roots.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::cert::{self, Stamp};
use super::settings::{self, PROVIDER, ParsedSettings, Settings};
use super::sign::{self, Signed, SigningScope};
use super::{Error, spiffe};
use agent_env::Random;
use agent_state::{CaCommand, CaConfig, CaRoot, Store};

/// Minimum validity of a cross-signed root. Consul's value.
const CROSS_SIGNED_TTL_MIN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Maximum number of cross-signed roots in a certificate chain. rustls accepts six intermediates, and a secondary datacenter adds
/// one.
const CROSS_SIGNED_MAX: usize = 4;

/// A configuration change requested through the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// Name of the CA provider.
    pub provider: String,
    /// The provider's settings as a JSON object.
    pub config: String,
    /// Allow a new root that the old one has not cross-signed.
    pub without_cross_signing: bool,
    /// Apply only if the configuration was last modified at this index.
    pub cas: Option<u64>,
}

/// Creates the command that initializes the CA. The trust domain is derived from the cluster ID, unless the settings override the
/// ID.
///
/// # Errors
/// When no root can be created from these settings.
pub fn initialize(
    parsed: &ParsedSettings,
    cluster_id: Uuid,
    now_ms: u64,
    random: &dyn Random,
) -> Result<CaCommand, Error> {
    let stamp = stamp(now_ms, random);
    let chosen = settings::cluster_id(&parsed.shown)?;
    let cluster_id = chosen.unwrap_or(cluster_id);
    Ok(CaCommand::Set {
        config: Box::new(row(parsed, cluster_id)?),
        roots: vec![cert::create_root(&parsed.settings, cluster_id, stamp)?],
        cas: 0,
    })
}

/// Creates the command for a new configuration, with a new root if the settings require another key. Returns `None`
/// when the check-and-set index does not match. The second value lists settings without effect.
///
/// # Errors
/// When the configuration is invalid or the old root cannot sign the new one. Nothing changes then.
pub fn change(
    store: &Store,
    update: &Update,
    now_ms: u64,
    random: &dyn Random,
) -> Result<Option<(CaCommand, Vec<String>)>, Error> {
    let Some((old, parsed)) = read(store, update)? else {
        return Ok(None);
    };
    let roots = if same_root(&current(store)?, &parsed.settings) {
        rows(store)
    } else {
        rotate(
            store,
            &parsed.settings,
            old.cluster_id,
            update,
            stamp(now_ms, random),
            stamp(now_ms, random),
        )?
    };
    let command = CaCommand::Set {
        config: Box::new(row(&parsed, old.cluster_id)?),
        roots,
        cas: store.ca_index(),
    };
    Ok(Some((command, parsed.without_effect)))
}

/// Like [`change`], in a secondary datacenter, whose roots are the primary's. Settings for keys apply to the next
/// intermediate certificate.
///
/// # Errors
/// When the configuration is invalid. Nothing changes then.
pub fn change_secondary(
    store: &Store,
    update: &Update,
) -> Result<Option<(CaCommand, Vec<String>)>, Error> {
    let Some((old, parsed)) = read(store, update)? else {
        return Ok(None);
    };
    if !parsed.settings.private_key.is_empty() {
        return Err(settings::Error::RootInSecondary.into());
    }
    let command = CaCommand::Set {
        config: Box::new(row(&parsed, old.cluster_id)?),
        roots: rows(store),
        cas: store.ca_index(),
    };
    Ok(Some((command, parsed.without_effect)))
}

/// Returns the current configuration and the requested one; `None` when the check-and-set index does not match.
fn read<'a>(
    store: &'a Store,
    update: &Update,
) -> Result<Option<(&'a CaConfig, ParsedSettings)>, Error> {
    if update.provider != PROVIDER {
        return Err(Error::Provider(update.provider.clone()));
    }
    let old = store.ca_config().ok_or(Error::Uninitialized)?;
    if update.cas.is_some_and(|cas| cas != old.modify_index) {
        return Ok(None);
    }
    let config = serde_json::from_str(&update.config)
        .map_err(|error| settings::Error::Decode(error.to_string()))?;
    let parsed = settings::read(&config, &old.private_key)?;
    Ok(Some((old, parsed)))
}

/// Creates the command that removes expired roots, if there are any.
pub fn expire_roots(store: &Store, now_ms: u64) -> Option<CaCommand> {
    // Fast path: this function runs every second, and usually no root has been rotated out.
    if store
        .ca_roots()
        .iter()
        .all(|root| root.rotated_out_at_ms.is_none())
    {
        return None;
    }

    let ttl = current(store).ok()?.leaf_ttl;
    let mut kept = rows(store);
    kept.retain(|root| !is_expired(root, ttl, now_ms));
    if kept.len() == store.ca_roots().len() {
        return None;
    }
    if let [last] = &mut kept[..] {
        // Only one root is left, so its cross-signed certificates are no longer needed. A secondary that was promoted to primary
        // still signs with its intermediate certificate, so keep that one, which is first in the list.
        let needed = usize::from(cert::intermediate_validity(last).is_some());
        last.intermediate_certs.truncate(needed);
    }

    Some(CaCommand::Set {
        config: Box::new(CaConfig::clone(store.ca_config()?)),
        roots: kept,
        cas: store.ca_index(),
    })
}

/// Whether all certificates issued by a rotated-out root have expired. As in Consul, this is assumed after twice the leaf TTL.
pub(super) fn is_expired(root: &CaRoot, leaf_ttl: Duration, now_ms: u64) -> bool {
    if root.active {
        return false;
    }
    let ttl = u64::try_from(leaf_ttl.as_millis()).unwrap_or(u64::MAX);
    root.rotated_out_at_ms
        .is_some_and(|rotated_out| now_ms > rotated_out.saturating_add(ttl.saturating_mul(2)))
}

/// Signs a certificate request with the active root. `now_and_serial` is the time in milliseconds and a random number.
///
/// # Errors
/// See [`super::sign`].
pub fn sign_with(
    store: &Store,
    settings: &Settings,
    csr: &[u8],
    scope: SigningScope<'_>,
    now_and_serial: (u64, u64),
) -> Result<Signed, Error> {
    let config = store.ca_config().ok_or(Error::Uninitialized)?;
    let active = store.ca_roots().iter().find(|root| root.active);
    let active = active.ok_or(Error::Uninitialized)?;
    let domain = spiffe::trust_domain(config.cluster_id);
    let signed = sign::sign(
        csr,
        active,
        &domain,
        scope,
        settings.leaf_ttl,
        now_and_serial,
    )?;
    Ok(Signed {
        index: store.state_index(),
        ..signed
    })
}

/// The current settings.
///
/// # Errors
/// [`Error::Uninitialized`] while there is no CA.
pub fn current(store: &Store) -> Result<Settings, Error> {
    let row = store.ca_config().ok_or(Error::Uninitialized)?;
    let mut config = settings::show(&row.config, !row.private_key.is_empty());
    config.insert("PrivateKey".to_owned(), row.private_key.clone().into());
    let parsed = settings::read(&config, "")?;
    Ok(parsed.settings)
}

/// Whether both configurations use the same root.
fn same_root(old: &Settings, new: &Settings) -> bool {
    let of = |settings: &Settings| {
        // The key type matters only for generated keys.
        let generated = settings.private_key.is_empty().then_some(settings.key);
        (
            generated,
            settings.private_key.clone(),
            settings.root_cert.clone(),
        )
    };
    of(old) == of(new)
}

/// Adds a new active root in front of the others, and deletes the old root's private key.
fn rotate(
    store: &Store,
    settings: &Settings,
    cluster_id: Uuid,
    update: &Update,
    root_stamp: Stamp,
    cross_stamp: Stamp,
) -> Result<Vec<CaRoot>, Error> {
    let mut new = cert::create_root(settings, cluster_id, root_stamp)?;
    let mut old = rows(store);
    old.iter_mut().for_each(cert::remove_damage);
    if let Some(known) = old.iter().find(|root| root.id == new.id && root.active) {
        // The user has provided the root that is already active, so keep its intermediate certificates.
        new.intermediate_certs.clone_from(&known.intermediate_certs);
        old.retain(|root| root.id != new.id);
        old.insert(0, new);
        return Ok(old);
    }

    old.retain(|root| root.id != new.id);
    let links = old.len().min(CROSS_SIGNED_MAX);
    if let Some(active) = old.iter_mut().find(|root| root.active) {
        let life = CROSS_SIGNED_TTL_MIN.max(settings.leaf_ttl * 2);
        match cert::cross_sign(&new, active, life, cross_stamp) {
            Ok(pem) => {
                // Keep the earlier cross-signed roots: a disconnected proxy may know only a root from before the last rotation.
                new.intermediate_certs = [&[pem], &active.intermediate_certs[..]].concat();
                new.intermediate_certs.truncate(links);
            }
            Err(_) if update.without_cross_signing => {}
            Err(error) => return Err(Error::CrossSign(Box::new(error))),
        }
        active.active = false;
        active.rotated_out_at_ms = Some(root_stamp.now_ms);
        active.signing_key.clear();
    }
    old.insert(0, new);
    Ok(old)
}

fn rows(store: &Store) -> Vec<CaRoot> {
    let rows = store.ca_roots().iter();
    rows.map(|root: &Arc<CaRoot>| CaRoot::clone(root)).collect()
}

pub(super) fn row(parsed: &ParsedSettings, cluster_id: Uuid) -> Result<CaConfig, Error> {
    let config = serde_json::to_string(&parsed.shown);
    Ok(CaConfig {
        cluster_id,
        provider: PROVIDER.to_owned(),
        config: config.map_err(|error| settings::Error::Encode(error.to_string()))?,
        private_key: parsed.settings.private_key.clone(),
        ..CaConfig::default()
    })
}

fn stamp(now_ms: u64, random: &dyn Random) -> Stamp {
    Stamp {
        now_ms,
        serial: random.next_u64(),
    }
}
