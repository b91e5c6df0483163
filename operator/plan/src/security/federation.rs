//! Synchronizes keys and certificates between the datacenters of a federation.
//!
//! Each datacenter has its own CA, and its servers trust the CAs of all others. All share the gossip key of the primary. The
//! operators cannot reach each other, so each publishes a [`Record`] in Consul, and a rotation only advances when the other
//! records show that those datacenters have caught up.

mod export;
mod record;

use std::collections::{BTreeMap, BTreeSet};

use operator_api::agent::tls::{digest, pem};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use export::Export;
pub use record::{DATACENTERS_MAX, Record, datacenter_of_policy, policy_name};

use super::{
    Action, ClusterSecrets, Evidence, Keyring, NextCertificates, UserSecrets, bundle, certificates,
    holds_all,
};
use operator_api::crd::ConsulCluster;

/// Key of [`State`] in the cluster's Secret, and name of the servers' configuration file.
pub(super) const FILE: &str = "federation.json";

/// The federation state that is stored in a cluster's Secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    /// Token with which a secondary datacenter replicates.
    pub replication_token: Option<String>,
    /// Gossip addresses of the primary's servers.
    pub primary_addresses: Vec<String>,
    /// Whether this secondary datacenter has passed all federation checks at least once.
    pub verified: bool,
    /// SHA-256 of the gossip key in the exported Secret, as of the last time that it matched the agents' key. Empty if unknown.
    pub exported_key: String,
    /// The CAs of the other datacenters.
    pub trusted: BTreeMap<String, Trusted>,
}

/// The CAs of one datacenter.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trusted {
    /// [`Record::serial`] of the record that these CAs were read from.
    pub serial: i64,
    /// Certificates in PEM format.
    pub authorities: String,
}

/// The records of all datacenters, as read from the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Records {
    /// By datacenter, including this one.
    pub all: BTreeMap<String, Record>,
    /// Datacenters with a server that is alive.
    pub alive: BTreeSet<String>,
    /// Whether the primary accepts writes.
    pub is_writable: bool,
}

impl State {
    /// The configuration of a secondary datacenter's servers.
    pub(super) fn server_config(&self) -> Option<Value> {
        let token = self.replication_token.as_ref()?;
        Some(json!({
            // With its own copy of the tokens, a secondary datacenter keeps serving without the primary.
            "acl": {"enable_token_replication": true, "tokens": {"replication": token}},
            "retry_join_wan": self.primary_addresses,
        }))
    }

    /// Recovers the replication settings of a lost state from the servers' configuration. The trusted CAs are recovered from the
    /// records.
    pub(super) fn from_server_config(config: &Value) -> Self {
        let token = config["acl"]["tokens"]["replication"].as_str();
        State {
            replication_token: token.map(str::to_owned),
            primary_addresses: Vec::deserialize(&config["retry_join_wan"]).unwrap_or_default(),
            verified: true,
            ..State::default()
        }
    }
}

impl ClusterSecrets {
    /// The CAs that the servers trust, in PEM format. Clients only talk to their own servers.
    pub(crate) fn server_authorities(&self) -> String {
        let others = self.federation.trusted.values();
        others.fold(self.authorities.clone(), |all, other| {
            bundle(&all, &other.authorities)
        })
    }
}

/// Whether other datacenters depend on this one. This stays true after `spec.federation` is removed, until the ACL policies of
/// those datacenters are deleted.
pub fn is_active(cluster: &ConsulCluster, secrets: Option<&ClusterSecrets>) -> bool {
    cluster.spec.federation.is_some()
        || secrets.is_some_and(|secrets| !secrets.federation.trusted.is_empty())
}

/// Applies changes made elsewhere: the CAs of other datacenters. A secondary datacenter also adopts a new gossip key and a
/// re-exported Secret.
pub(super) fn follow(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    user_secrets: &UserSecrets,
    evidence: &Evidence,
) -> Option<Action> {
    let mut updated = secrets.clone();
    let why = if cluster.spec.secondary_of().is_none()
        && updated.federation.replication_token.take().is_some()
    {
        "the cluster is no longer a secondary datacenter"
    } else if let Some(Ok(export)) = &user_secrets.federation
        && export.update(&mut updated.federation)
    {
        "the exported Secret changed"
    } else if let Some(Ok(export)) = &user_secrets.federation
        && export.gossip_key == secrets.gossip_key
        && digest_of(&export.gossip_key) != secrets.federation.exported_key
    {
        updated.federation.exported_key = digest_of(&export.gossip_key);
        "the exported Secret has the current gossip key"
    } else if let Some(key) = key_of_primary(cluster, secrets, evidence) {
        updated.gossip_key = key;
        updated.gossip_key_created = evidence.now;
        "the primary datacenter is replacing the gossip key"
    } else {
        updated.federation.trusted = trusted(cluster, secrets, evidence.records.as_ref()?);
        "the CAs of other datacenters changed"
    };
    (updated != *secrets).then(|| Action::save(updated, why))
}

/// The CAs of the other datacenters. A live datacenter stays trusted even if its record is old or missing, as happens after a
/// snapshot restore.
fn trusted(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    records: &Records,
) -> BTreeMap<String, Trusted> {
    let mut all = secrets.federation.trusted.clone();
    all.retain(|name, _| {
        records.all.contains_key(name)
            || records.alive.contains(name)
            || cluster.spec.secondary_of() == Some(name)
    });
    let own = cluster.spec.agent_datacenter();
    for (name, record) in records.all.iter().filter(|(name, _)| **name != own) {
        let is_newer = all
            .get(name)
            .is_none_or(|known| known.serial < record.serial && !record.is_expected);
        if is_newer && pem::check_authorities(&record.authorities).is_ok() {
            let trusted = all.entry(name.clone()).or_default();
            trusted.serial = record.serial;
            trusted.authorities.clone_from(&record.authorities);
        }
    }
    all
}

/// Digest of the primary's gossip key, if this secondary datacenter starts its agents with another one.
pub fn awaited_key<'a>(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    records: Option<&'a Records>,
) -> Option<&'a str> {
    let primary = records?.all.get(cluster.spec.secondary_of()?)?;
    (primary.gossip_key != digest_of(&secrets.gossip_key)).then_some(&primary.gossip_key)
}

/// The primary's new gossip key, once it has reached the keyrings of all local agents.
fn key_of_primary(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    evidence: &Evidence,
) -> Option<String> {
    let awaited = awaited_key(cluster, secrets, evidence.records.as_ref())?;
    let pools = evidence.keyring.as_ref()?;
    let key = pools
        .first()?
        .keys
        .keys()
        .find(|key| digest_of(key) == awaited)?;
    let all_have = |pool: &Keyring| pool.keys.get(key) >= Some(&pool.num_nodes);
    pools.iter().all(all_have).then(|| key.clone())
}

/// Publishes the record of this datacenter if it has changed. Only call it when all servers have loaded
/// their files.
pub(super) fn publish(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    evidence: &Evidence,
) -> Option<Action> {
    let records = evidence
        .records
        .as_ref()
        .filter(|records| records.is_writable)?;
    let published = records.all.get(&cluster.spec.agent_datacenter());
    let serial = published.map_or(0, |record| record.serial);
    let next_key = match cluster.spec.secondary_of() {
        Some(primary) => records
            .all
            .get(primary)
            .map(|record| record.next_key.clone()),
        None => secrets.gossip_next.as_deref().map(digest_of),
    };
    // Announce the new key only after all datacenters have accepted it. Secondaries then store it, and agents that start with it
    // cannot gossip until it is in use.
    let is_accepted = wait_for_acceptance(cluster, secrets, Some(records)).is_none();
    let key = if is_accepted {
        secrets.gossip_next.as_ref()
    } else {
        None
    };
    let record = Record {
        serial,
        authorities: secrets.authorities.clone(),
        trusts: digests(&secrets.server_authorities()),
        gossip_key: digest_of(key.unwrap_or(&secrets.gossip_key)),
        next_key: next_key.unwrap_or_default(),
        is_expected: false,
    };
    let serial = evidence.now.max(serial.saturating_add(1));
    (published != Some(&record)).then_some(Action::Publish(Record { serial, ..record }))
}

/// Delays the switch to new certificates until all other datacenters trust their CA.
pub(super) fn wait_for_trust(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    next: &NextCertificates,
    records: Option<&Records>,
) -> Option<Action> {
    let switches =
        secrets.server != next.server && holds_all(&secrets.authorities, &next.authorities);
    if !switches || secrets.authorities == next.authorities {
        return None;
    }
    let needed = digests(&next.authorities);
    // A secondary need not wait for a datacenter that has not joined yet. That datacenter starts with the primary's CA, and then
    // reads the records of the others.
    let is_secondary = cluster.spec.secondary_of().is_some();
    let trusts = |_: &str, record: &Record| {
        record.trusts.is_superset(&needed) || (record.is_expected && is_secondary)
    };
    wait_for_others(cluster, secrets, records, trusts, "to trust the new CA")
}

/// The wait until every other datacenter starts its agents with the new gossip key. Once the primary uses that key, agents that
/// start with the old one could never rejoin.
pub(super) fn wait_for_key(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    records: Option<&Records>,
) -> Option<Action> {
    let key = digest_of(secrets.gossip_next.as_ref()?);
    let has_key = |_: &str, record: &Record| record.gossip_key == key;
    wait_for_acceptance(cluster, secrets, records).or_else(|| {
        let what = "to store the new gossip key";
        wait_for_others(cluster, secrets, records, has_key, what)
    })
}

fn wait_for_acceptance(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    records: Option<&Records>,
) -> Option<Action> {
    let key = digest_of(secrets.gossip_next.as_ref()?);
    let accepts = |_: &str, record: &Record| record.next_key == key;
    let what = "to accept the new gossip key";
    wait_for_others(cluster, secrets, records, accepts, what)
        .or_else(|| wait_for_presence(cluster, secrets, records))
}

/// Waits until all datacenters are alive. Otherwise a keyring change could succeed but miss a datacenter that gossip has reaped.
pub(super) fn wait_for_presence(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    records: Option<&Records>,
) -> Option<Action> {
    let is_alive =
        |name: &str, _: &Record| records.is_some_and(|records| records.alive.contains(name));
    let what = "to bring its servers back for the new gossip key";
    wait_for_others(cluster, secrets, records, is_alive, what)
}

fn wait_for_others(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    records: Option<&Records>,
    is_done: impl Fn(&str, &Record) -> bool,
    what: &str,
) -> Option<Action> {
    if !is_active(cluster, Some(secrets)) {
        return None;
    }
    let Some(records) = records else {
        return Some(Action::Wait(
            "a server to return the records of the other datacenters".to_owned(),
        ));
    };
    let mut others = secrets.federation.trusted.keys();
    let name = others.find(|name| {
        !records
            .all
            .get(*name)
            .is_some_and(|record| is_done(name, record))
    })?;
    let remedy = if cluster.spec.secondary_of() == Some(name) {
        String::new()
    } else {
        format!(
            "; if it is gone for good, delete the ACL policy {}",
            policy_name(name)
        )
    };
    Some(Action::Wait(format!(
        "the operator of datacenter {name} {what}{remedy}"
    )))
}

fn digest_of(text: &str) -> String {
    digest(&[text.trim().as_bytes()])
}

fn digests(authorities: &str) -> BTreeSet<String> {
    certificates(authorities)
        .iter()
        .map(|certificate| digest_of(certificate))
        .collect()
}

#[cfg(test)]
mod tests;
