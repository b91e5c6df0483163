//! Rebuilds a lost [`ClusterSecrets`] from the Secrets that pods mount.
//!
//! No value is generated, because it would not match the running agents. What the mounted Secrets
//! do not contain is restored later: the certificate authority is replaced by a regular rotation,
//! and a gossip key that was being rotated is found in the agents' keyrings.

use std::collections::BTreeMap;

use operator_api::agent::tls::issue::Pair;
use operator_api::agent::tls::pem;
use serde_json::Value;

use super::agent_files::{self, AUTHORITIES, TOKEN};
use super::cluster_secrets::SecretData;
use super::{
    ClusterSecrets, Data, InvalidSecret, RebuildState, Stages, Tokens, bundle, federation, issue,
    token_rotation,
};
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names;

/// Rebuilds the secrets for the given stages. `now` is in seconds since 1970.
///
/// # Errors
/// One of the two Secrets is missing or invalid. The message says which one, and why.
pub fn rebuild(
    cluster: &ConsulCluster,
    stages: Stages,
    servers: Option<&Data>,
    clients: Option<&Data>,
    now: i64,
) -> Result<ClusterSecrets, InvalidSecret> {
    let own = cluster.metadata.name.as_deref().unwrap_or_default();
    let [server_name, client_name] = [true, false].map(|server| names::agent_secrets(own, server));
    let servers = Rendered::new(&server_name, servers)?;
    let clients = Rendered::new(&client_name, clients)?;

    let management = servers.text(TOKEN)?.trim().to_owned();
    let server_acl = servers.tokens()?;
    let client_acl = clients.tokens()?;
    let client =
        if clients.has("cert.pem") || clients.has("key.pem") || issue::issues_certificates(cluster)
        {
            Some(clients.pair()?)
        } else {
            None
        };

    let secrets = ClusterSecrets {
        stages,
        gossip_key: servers.gossip_key()?,
        gossip_next: None,
        gossip_old: None,
        // Unknown, so the key counts as old if the spec limits its age.
        gossip_key_created: 0,
        // The two Secrets are not written atomically, so they may differ during a rotation. Trusting both CAs is always correct.
        authorities: match (servers.authorities()?, clients.authorities()?) {
            (of_servers, of_clients) if of_servers == of_clients => of_servers,
            (of_servers, of_clients) => bundle(&of_servers, &of_clients),
        },
        signer: None,
        server: servers.pair()?,
        client,
        next: None,
        tokens: Tokens {
            rotation: SecretData(servers.data)
                .json(token_rotation::FILE)
                .map_err(|why| servers.broken(why))?,
            management,
            agent: servers.token(&server_acl, "agent")?,
            dns: servers.token(&server_acl, "dns")?,
            recovery: servers.token(&server_acl, "agent_recovery")?,
            client_recovery: clients.token(&client_acl, "agent_recovery")?,
        },
        // Unknown, so rotation requests may be applied again.
        done: BTreeMap::new(),
        rebuild: RebuildState::InProgress,
        federation: if servers.has(federation::FILE) {
            federation::State::from_server_config(&servers.json(federation::FILE)?)
        } else {
            federation::State::default()
        },
    };

    let check = secrets.check();
    check
        .map_err(|why| InvalidSecret(format!("Secrets {server_name} and {client_name}: {why}")))?;
    servers.vouched(&secrets.authorities, Some(&secrets.server), now)?;
    clients.vouched(&secrets.authorities, secrets.client.as_ref(), now)?;
    Ok(secrets)
}

/// One of the two Secrets that pods mount.
struct Rendered<'a> {
    name: &'a str,
    data: &'a Data,
}

impl<'a> Rendered<'a> {
    fn new(name: &'a str, data: Option<&'a Data>) -> Result<Self, InvalidSecret> {
        let data =
            data.ok_or_else(|| InvalidSecret(format!("Secret {name} is missing as well")))?;
        Ok(Rendered { name, data })
    }

    fn broken(&self, what: impl std::fmt::Display) -> InvalidSecret {
        InvalidSecret(format!("Secret {}: {what}", self.name))
    }

    fn has(&self, file: &str) -> bool {
        self.data.contains_key(file)
    }

    fn text(&self, file: &str) -> Result<String, InvalidSecret> {
        let text = SecretData(self.data).text(file);
        text.map_err(|InvalidSecret(why)| self.broken(why))
    }

    /// Parses a configuration file. The parser's error is not used, because it may quote the
    /// content.
    fn json(&self, file: &str) -> Result<Value, InvalidSecret> {
        serde_json::from_str(&self.text(file)?)
            .map_err(|_| self.broken(format!("{file} is not JSON")))
    }

    fn authorities(&self) -> Result<String, InvalidSecret> {
        let text = self.text(AUTHORITIES)?;
        let check = pem::check_authorities(&text);
        check.map_err(|why| self.broken(format!("{AUTHORITIES}: {why}")))?;
        Ok(text)
    }

    fn pair(&self) -> Result<Pair, InvalidSecret> {
        Ok(Pair {
            cert: self.text("cert.pem")?,
            key: self.text("key.pem")?,
        })
    }

    /// Reads the gossip key. The files of all stages have the same key.
    fn gossip_key(&self) -> Result<String, InvalidSecret> {
        let file = agent_files::gossip_file(Stage::Full);
        let key = self.json(&file)?["encrypt"].as_str().map(str::to_owned);
        key.ok_or_else(|| self.broken(format!("{file} has no key")))
    }

    fn tokens(&self) -> Result<Value, InvalidSecret> {
        Ok(self.json(&agent_files::acl_file(Stage::Full))?["acl"]["tokens"].take())
    }

    fn token(&self, tokens: &Value, name: &str) -> Result<String, InvalidSecret> {
        let file = agent_files::acl_file(Stage::Full);
        let token = tokens[name].as_str().map(str::to_owned);
        token.ok_or_else(|| self.broken(format!("{file} has no token \"{name}\"")))
    }

    /// Checks that this Secret's certificate is signed by the CAs, in case the Secret was restored from another point in time.
    fn vouched(
        &self,
        authorities: &str,
        pair: Option<&Pair>,
        now: i64,
    ) -> Result<(), InvalidSecret> {
        let Some(pair) = pair else { return Ok(()) };
        pem::check(authorities, pair, &[], now).map_err(|why| {
            let why = why.replace("tls.crt", "cert.pem");
            self.broken(
                why.replace("tls.key", "key.pem")
                    .replace("ca.crt", AUTHORITIES),
            )
        })
    }
}
