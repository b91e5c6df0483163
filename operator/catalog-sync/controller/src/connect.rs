//! Finds the agent and the token of a sync.

use std::sync::Arc;

use agent_client::Client;
use agent_client::api::Request;
use agent_client::api::acl::{self, Kind, Link, NewPolicy, NewToken};
use agent_client::tls::ClientTls;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde_json::{Value, json};

use super::blocker;
use super::consul::{Consul, Transport};
use super::report::Meter;
use super::task::Task;
use operator_api::crd::{ConsulCluster, DEFAULT_DOMAIN, ExternalCluster, TOKEN_KEY};
use operator_backup::{awaiting_cluster, data_copy, initial_restore, not_serving};
use operator_catalog_sync::Blocker;
use operator_catalog_sync::access::{AclNames, acl_rules};
use operator_kube::agents::{AgentCredentials, Reach, Target};
use operator_kube::find_server;
use operator_plan::security::foreign_tokens::SYNC_TOKEN;

/// The condition reason while a Secret of `spec.external` cannot be used.
pub(super) const SECRET_MISSING: &str = "SecretMissing";

/// The credentials that were read from the Secrets of an external cluster.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Credentials {
    /// The cluster that the credentials belong to. They are never sent to another address.
    source: ExternalCluster,
    token: Option<String>,
    authorities: Option<String>,
}

impl Task {
    /// A client with the sync's own token. For a ConsulCluster, the token is created if it is missing.
    pub(super) async fn connect(&self, owner: &str, meter: &Arc<Meter>) -> Result<Consul, Blocker> {
        if let Some(external) = &self.spec.external {
            return connect_external(external, &self.read_credentials(external).await?);
        }
        let (cluster, mut server) = self.server().await?;
        if server.credentials.management.is_some() {
            let admin = meter.retrying(&self.client_of(server.clone())?);
            let token = self
                .token(&admin, owner, &cluster.spec.agent_datacenter())
                .await?;
            server.credentials = Arc::new(AgentCredentials {
                https: server.credentials.https.clone(),
                management: Some(token),
                ..AgentCredentials::default()
            });
        }
        self.client_of(server)
    }

    /// A client that may remove what the sync registered under any earlier spec. Also returns whether the client has the
    /// management token of a ConsulCluster.
    pub(super) async fn connect_to_clean_up(&self) -> Result<(Consul, bool), Blocker> {
        let retrying = |consul: Consul| match self.meters().next() {
            Some(meter) => meter.retrying(&consul),
            None => consul,
        };
        let Some(external) = &self.spec.external else {
            let (_, server) = self.server().await?;
            let has_acls = server.credentials.management.is_some();
            return Ok((retrying(self.client_of(server)?), has_acls));
        };
        // Check the policy again, because the address may have been changed after the namespace was removed from the trusted
        // namespaces.
        self.worker.policy.permit(&self.key.namespace, &self.spec)?;
        let credentials = match self.read_credentials(external).await {
            Err(blocker) if blocker.reason == SECRET_MISSING => {
                let known = self.credentials.lock().clone();
                known.filter(|it| it.source == *external).ok_or(blocker)?
            }
            other => other?,
        };
        Ok((retrying(connect_external(external, &credentials)?), false))
    }

    /// Checks that the cluster may still be written to, and that its Secrets hold the credentials in use.
    pub(super) async fn check_cluster(&self, used: Option<&Credentials>) -> Result<(), Blocker> {
        match &self.spec.external {
            Some(external) => match self.read_credentials(external).await {
                Ok(current) if used != Some(&current) => Err(Blocker::waiting(
                    "Syncing",
                    "a Secret of spec.external has changed",
                )),
                // Keep a working connection even if a Secret cannot be read.
                _ => Ok(()),
            },
            None => self.serving_cluster().await.map(drop),
        }
    }

    /// The domain of Consul's DNS.
    pub(super) async fn domain(&self) -> Result<String, Blocker> {
        match &self.spec.external {
            Some(external) => Ok(external
                .domain
                .as_deref()
                .unwrap_or(DEFAULT_DOMAIN)
                .to_owned()),
            None => Ok(self.serving_cluster().await?.spec.domain),
        }
    }

    /// The ConsulCluster of `spec.cluster`, if it exists.
    pub(super) async fn cluster(&self) -> Result<Option<ConsulCluster>, Blocker> {
        let api: Api<ConsulCluster> = Api::namespaced(self.client(), &self.key.namespace);
        api.get_opt(self.spec.cluster.as_deref().unwrap_or_default())
            .await
            .map_err(blocker)
    }

    async fn serving_cluster(&self) -> Result<ConsulCluster, Blocker> {
        let name = self.spec.cluster.as_deref().unwrap_or_default();
        let cluster = self.cluster().await?;
        let why = not_serving(name, cluster.as_ref());
        let readiness = awaiting_cluster(cluster.as_ref());
        let (Some(cluster), None) = (cluster, &why) else {
            let (reason, message) = why.unwrap_or_default();
            return Err(Blocker {
                readiness,
                ..Blocker::waiting(reason, message)
            });
        };
        let (reason, what) = if cluster.spec.paused {
            ("ClusterPaused", "is paused: its spec.paused is true")
        } else if initial_restore::is_open(&cluster) {
            ("ClusterRestoring", "is being restored from a snapshot")
        } else if data_copy::is_open(&cluster) {
            (
                "ClusterCopying",
                "has not finished copying data from another cluster",
            )
        } else {
            return Ok(cluster);
        };
        Err(Blocker::waiting(
            reason,
            format!("the cluster \"{name}\" {what}"),
        ))
    }

    async fn server(&self) -> Result<(ConsulCluster, Target), Blocker> {
        let cluster = self.serving_cluster().await?;
        let server = find_server(&self.client(), &self.key.namespace, &cluster)
            .await
            .map_err(blocker)?;
        let own = self.worker.shared.agents.with_own_token(&server).await;
        Ok((cluster, own.unwrap_or(server)))
    }

    fn client_of(&self, server: Target) -> Result<Consul, Blocker> {
        if self.worker.reach == Reach::Proxy {
            return Ok(Consul::new(Transport::Proxy(self.client(), server)));
        }
        let client = server.client(server.credentials.management.as_deref());
        let client = client.map_err(|e| Blocker::waiting("ClusterUnavailable", e.to_string()));
        client.map(Transport::Direct).map(Consul::new)
    }

    /// Creates or updates the sync's policy and token, and returns the secret ID. It is kept only in Consul and in memory, never
    /// in a Secret.
    async fn token(
        &self,
        admin: &Consul,
        owner: &str,
        datacenter: &str,
    ) -> Result<String, Blocker> {
        // Lock, because both directions connect at the same time.
        let _only_one = self.token_lock.lock().await;
        let names = AclNames::of(owner);
        let description = format!("{}{}{}", SYNC_TOKEN.0, self.key, SYNC_TOKEN.1);
        let wanted = NewPolicy {
            name: names.policy.clone(),
            description: description.clone(),
            rules: acl_rules(&self.spec),
            datacenters: Some(vec![datacenter.to_owned()]),
        };

        let policy: Value = match find_policy(admin, &names).await? {
            Some(found)
                if found["Rules"] == wanted.rules
                    && found["Datacenters"] == json!(wanted.datacenters) =>
            {
                found
            }
            found => {
                let id = found.as_ref().and_then(|found| found["ID"].as_str());
                let request = acl::write(Kind::Policy, id, &wanted);
                self.check_leadership()?;
                admin.execute(request).await?.json()?
            }
        };

        let token: Value = match find_token(admin, &names).await? {
            Some(found) if found["Policies"][0]["ID"] == policy["ID"] => found,
            found => {
                let policy_id = policy["ID"].as_str().unwrap_or_default();
                let token = NewToken {
                    accessor_id: Some(names.accessor_id.clone()),
                    description,
                    policies: vec![Link::Id(policy_id.to_owned())],
                    ..NewToken::default()
                };
                let request = match found {
                    Some(_) => acl::update(Kind::Token, &names.accessor_id, &token),
                    None => acl::create(Kind::Token, &token),
                };
                self.check_leadership()?;
                admin.execute(request).await?.json()?
            }
        };
        Ok(token["SecretID"].as_str().unwrap_or_default().to_owned())
    }

    /// Deletes the token and the policy of the sync.
    pub(super) async fn delete_token(&self, admin: &Consul, owner: &str) -> Result<(), Blocker> {
        let names = AclNames::of(owner);
        let token = find_token(admin, &names).await?;
        let token = token.map(|_| acl::delete(Kind::Token, &names.accessor_id));
        let policy = find_policy(admin, &names).await?;
        let policy =
            policy.and_then(|found| Some(acl::delete(Kind::Policy, found["ID"].as_str()?)));
        for request in [token, policy].into_iter().flatten() {
            self.check_leadership()?;
            admin.execute(request).await?;
        }
        Ok(())
    }

    async fn read_credentials(&self, external: &ExternalCluster) -> Result<Credentials, Blocker> {
        let credentials = Credentials {
            source: external.clone(),
            token: self
                .secret("tokenSecret", external.token_secret.as_deref(), TOKEN_KEY)
                .await?,
            authorities: self
                .secret("caSecret", external.ca_secret.as_deref(), "ca.crt")
                .await?,
        };
        *self.credentials.lock() = Some(credentials.clone());
        Ok(credentials)
    }

    async fn secret(
        &self,
        field: &str,
        name: Option<&str>,
        key: &str,
    ) -> Result<Option<String>, Blocker> {
        let Some(name) = name else { return Ok(None) };
        let api: Api<Secret> = Api::namespaced(self.client(), &self.key.namespace);
        let secret = api.get_opt(name).await.map_err(blocker)?;
        if secret.as_ref().and_then(|it| it.type_.as_deref())
            == Some("kubernetes.io/service-account-token")
        {
            let message = format!(
                "external.{field}: the Secret {name} has the token of a ServiceAccount, which is never sent to Consul: name another one"
            );
            return Err(Blocker::stalled("InvalidSpec", message));
        }

        let value = secret.and_then(|secret| secret.data?.remove(key));
        let value = value.ok_or_else(|| {
            let message = format!(
                "external.{field}: create the Secret {name} in this namespace, with the key {key}"
            );
            Blocker::blocked(SECRET_MISSING, message)
        })?;
        let text = operator_api::agent::text_file::decode(&value.0);
        let text = text.unwrap_or_else(|_| String::from_utf8_lossy(&value.0).into_owned());
        Ok(Some(text.trim().to_owned()))
    }
}

fn connect_external(
    external: &ExternalCluster,
    credentials: &Credentials,
) -> Result<Consul, Blocker> {
    let invalid = |field: &'static str| {
        move |error: agent_client::Error| {
            Blocker::stalled("InvalidSpec", format!("external.{field}: {error}"))
        }
    };
    let mut client =
        Client::new(external.address.trim_end_matches('/')).map_err(invalid("address"))?;

    let server_name = external.tls_server_name.clone();
    if let Some(authorities) = &credentials.authorities {
        let name = server_name.unwrap_or_else(|| host(&external.address));
        client = client
            .with_authorities(authorities, &name)
            .map_err(invalid("caSecret"))?;
    } else if server_name.is_some() {
        let settings = ClientTls {
            server_name,
            ..ClientTls::default()
        };
        client = client
            .with_tls(&settings, true)
            .map_err(invalid("tlsServerName"))?;
    }
    if let Some(token) = &credentials.token {
        client = client.with_token(token).map_err(invalid("tokenSecret"))?;
    }
    Ok(Consul::new(Transport::Direct(client)))
}

fn host(url: &str) -> String {
    let uri = url.parse::<http::Uri>().unwrap_or_default();
    uri.host()
        .unwrap_or_default()
        .trim_matches(['[', ']'])
        .to_owned()
}

async fn find_policy(admin: &Consul, names: &AclNames) -> Result<Option<Value>, Blocker> {
    find(admin, acl::read_by_name(Kind::Policy, &names.policy)).await
}

async fn find_token(admin: &Consul, names: &AclNames) -> Result<Option<Value>, Blocker> {
    find(admin, acl::read(Kind::Token, &names.accessor_id)).await
}

/// Reads an ACL object. `None` if it does not exist, which Consul reports as 403 or 404.
async fn find(admin: &Consul, request: Request<Value>) -> Result<Option<Value>, Blocker> {
    let reply = admin.send(request).await?;
    match reply.status.as_u16() {
        403 | 404 => Ok(None),
        _ => reply.success()?.json(),
    }
}
