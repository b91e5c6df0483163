//! The Secret that the primary exports for one secondary datacenter. It contains certificates for the secondary's first start,
//! but not the private key of the primary's CA.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use agent_types::GossipKey;
use operator_api::agent::tls::issue::Pair;
use operator_api::agent::tls::pem;
use uuid::Uuid;

use super::{Record, State, Trusted, digest_of, digests};
use crate::security::cluster_secrets::SecretData;
use crate::security::{
    ClusterSecrets, Data, InvalidSecret, IssueError, Issuer, NextCertificates, certificate_name,
    issue,
};
use operator_api::crd::ConsulCluster;

/// Maximum number of addresses: one for each server.
const ADDRESSES_MAX: usize = 7;

/// Everything that a secondary datacenter starts with.
#[derive(Clone)]
pub struct Export {
    datacenter: String,
    primary: String,
    domain: String,
    /// Gossip addresses of the primary's servers.
    pub addresses: Vec<String>,
    pub(in crate::security) gossip_key: String,
    /// Secret ID of the replication token.
    pub replication_token: String,
    authorities: String,
    /// Certificates of servers and clients. None if the primary's operator issues none.
    certificates: Option<(Pair, Pair)>,
}

impl Export {
    /// The export of a primary for this datacenter, still without the replication token.
    ///
    /// # Errors
    /// The certificates cannot be issued.
    pub fn new(
        primary: &ConsulCluster,
        secrets: &ClusterSecrets,
        datacenter: &str,
        addresses: &[SocketAddr],
        now: i64,
        issuer: &dyn Issuer,
    ) -> Result<Self, IssueError> {
        let certificates = secrets.signer.as_ref().map(|signer| {
            let issue = |server: bool| {
                issue::for_datacenter(primary, signer, datacenter, server, now, issuer)
            };
            Ok::<_, IssueError>((issue(true)?, issue(false)?))
        });
        Ok(Export {
            datacenter: datacenter.to_owned(),
            primary: primary.spec.agent_datacenter(),
            domain: primary.spec.domain.clone(),
            addresses: addresses
                .iter()
                .take(ADDRESSES_MAX)
                .map(SocketAddr::to_string)
                .collect(),
            gossip_key: secrets.gossip_key.clone(),
            replication_token: String::new(),
            authorities: secrets.authorities.clone(),
            certificates: certificates.transpose()?,
        })
    }

    /// The placeholder record for the datacenter until it has joined. It keeps the primary from retiring the exported key and CA.
    /// `now` is in seconds since 1970.
    pub fn expected_record(&self, now: i64) -> Record {
        Record {
            serial: now,
            authorities: self.authorities.clone(),
            trusts: digests(&self.authorities),
            gossip_key: digest_of(&self.gossip_key),
            next_key: String::new(),
            is_expected: true,
        }
    }

    /// Data of the Secret.
    pub fn data(&self) -> Data {
        let addresses = self.addresses.join("\n");
        let mut all = vec![
            ("datacenter", &self.datacenter),
            ("primary-datacenter", &self.primary),
            ("domain", &self.domain),
            ("addresses", &addresses),
            ("gossip.key", &self.gossip_key),
            ("replication.token", &self.replication_token),
            ("ca.crt", &self.authorities),
        ];
        if let Some((server, client)) = &self.certificates {
            all.extend([
                ("server.crt", &server.cert),
                ("server.key", &server.key),
                ("client.crt", &client.cert),
                ("client.key", &client.key),
            ]);
        }
        let entries = all.into_iter();
        entries
            .map(|(key, text)| (key.to_owned(), text.clone().into_bytes()))
            .collect()
    }

    /// Parses the Secret, and checks that it was exported for this cluster.
    ///
    /// # Errors
    /// The first problem, without a secret value.
    pub(in crate::security) fn read(
        cluster: &ConsulCluster,
        data: &Data,
    ) -> Result<Self, InvalidSecret> {
        let data = SecretData(data);
        let export = Export {
            datacenter: data.word("datacenter")?,
            primary: data.word("primary-datacenter")?,
            domain: data.word("domain")?,
            addresses: data
                .word("addresses")?
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            gossip_key: data.word("gossip.key")?,
            replication_token: data.word("replication.token")?,
            authorities: data.text("ca.crt")?,
            certificates: data.pair("server")?.zip(data.pair("client")?),
        };
        export.check(cluster)?;
        Ok(export)
    }

    fn check(&self, cluster: &ConsulCluster) -> Result<(), InvalidSecret> {
        let spec = &cluster.spec;
        let fields = [
            ("datacenter", &self.datacenter, spec.agent_datacenter()),
            (
                "federation.primaryDatacenter",
                &self.primary,
                spec.secondary_of().unwrap_or_default().to_owned(),
            ),
            ("domain", &self.domain, spec.domain.clone()),
        ];
        for (field, exported, own) in fields {
            if *exported != own {
                let exported: String = exported.chars().take(253).collect();
                return Err(InvalidSecret::ExportedForOther {
                    field,
                    exported,
                    own,
                });
            }
        }
        let is_address = |text: &String| text.parse::<SocketAddr>().is_ok();
        if self.addresses.len() > ADDRESSES_MAX || !self.addresses.iter().all(is_address) {
            return Err(InvalidSecret::Addresses { max: ADDRESSES_MAX });
        }
        if let Err(error) = self.gossip_key.parse::<GossipKey>() {
            let key = "gossip.key".to_owned();
            return Err(InvalidSecret::GossipKey { key, error });
        }
        if Uuid::parse_str(&self.replication_token).is_err() {
            return Err(InvalidSecret::NotUuid("replication.token".to_owned()));
        }
        pem::check_authorities(&self.authorities).map_err(|reason| InvalidSecret::Authorities {
            key: "ca.crt".to_owned(),
            reason,
        })
    }

    /// The certificates that a new secondary datacenter starts with. These are the exported ones. If none were exported, they are
    /// `own`, provided that the primary trusts them.
    ///
    /// # Errors
    /// The primary would reject the servers' certificate.
    pub(in crate::security) fn first_certificates(
        &self,
        cluster: &ConsulCluster,
        own: NextCertificates,
        now: i64,
    ) -> Result<NextCertificates, IssueError> {
        let (first, remedy) = match self.certificates.clone() {
            Some((server, client)) => (
                NextCertificates {
                    authorities: self.authorities.clone(),
                    signer: None,
                    server,
                    client: Some(client),
                },
                "export the Secret again",
            ),
            None => (
                own,
                "the primary uses your own certificates, so set spec.tls.mode: Secret with certificates from the same CA",
            ),
        };
        let name = [certificate_name(cluster, true)];
        match pem::check(&self.authorities, &first.server, &name, now) {
            Ok(()) => Ok(first),
            Err(reason) => Err(IssueError::UntrustedByPrimary { reason, remedy }),
        }
    }

    /// The state of a new secondary datacenter.
    pub(in crate::security) fn state(&self) -> State {
        let primary = Trusted {
            serial: 0,
            authorities: self.authorities.clone(),
        };
        let mut state = State {
            trusted: BTreeMap::from([(self.primary.clone(), primary)]),
            exported_key: digest_of(&self.gossip_key),
            ..State::default()
        };
        self.update(&mut state);
        state
    }

    /// Whether the Secret was exported again with a gossip key that the agents do not have. Such agents are locked out, because
    /// their keyrings can only get a new key from the primary, over gossip.
    pub fn has_other_key(&self, secrets: &ClusterSecrets) -> bool {
        let known = &secrets.federation.exported_key;
        !known.is_empty()
            && *known != digest_of(&self.gossip_key)
            && self.gossip_key != secrets.gossip_key
    }

    /// Copies the replication token and the addresses to `state`, because a later export may change them. Returns whether
    /// anything changed.
    pub fn update(&self, state: &mut State) -> bool {
        let token = state
            .replication_token
            .replace(self.replication_token.clone());
        let addresses = std::mem::replace(&mut state.primary_addresses, self.addresses.clone());
        token != state.replication_token || addresses != self.addresses
    }
}
