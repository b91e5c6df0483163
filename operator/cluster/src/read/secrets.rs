//! Reads the cluster's own Secret, which holds its keys, certificates and tokens, and the user's Secrets that the spec refers to.
//! If the cluster's Secret is missing, its content is rebuilt in memory from the Secrets that the pods mount, because the
//! operator needs these credentials to query the agents.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::Reader;
use crate::snapshot::{KubeObjects, SecretProblem, Secrets};
use crate::steady_check::{Versions, versions_of};
use crate::{Error, names, pod_status};
use operator_api::crd::{ConsulCluster, Security, Stage};
use operator_kube::security::{data, read_cluster_secrets};
use operator_plan::problem::{Blocks, Problem};
use operator_plan::security::{self, ClusterSecrets, Data, Stages, UserSecrets, agent_files};

/// The status and the servers' StatefulSet disagree about the security stages, because one of them was edited manually.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the status has the security stages {noted}, but StatefulSet {set} has {started}")]
struct StageMismatch {
    noted: Stages,
    set: String,
    started: Stages,
}

impl Reader<'_> {
    /// Reads the Secrets. A problem that needs an administrator is part of the result.
    pub(crate) async fn secrets(&self, objects: &KubeObjects) -> Result<Secrets, Error> {
        let name = names::cluster_secrets(self.name);
        let stored = self.api::<Secret>().get_opt(&name).await?;
        // Ignore a foreign Secret with this name if the agents use no security feature.
        let stored = stored.filter(|secret| {
            self.is_own(secret) || deployed_stages(self.cluster, objects) != Ok(None)
        });
        let metadata = stored
            .as_ref()
            .map(|secret| secret.metadata.clone())
            .unwrap_or_default();
        let files = stored
            .iter()
            .flat_map(|secret| secret.data.iter().flatten());
        let keys = files.map(|(key, _)| key.clone()).collect();

        let now = self.now().as_second();
        let (user, mut watched) = self.user_secrets(now).await?;
        let own = match stored {
            Some(secret) => self.parse_secrets(secret).map(Some),
            None => self.rebuild_secrets(objects, now).await?,
        };
        let problem = match &own {
            Ok(Some(own)) => self.misfit(own),
            Ok(None) => None,
            Err(problem) => Some(problem.clone()),
        };

        let own = own.ok().flatten();
        if own.is_some() {
            watched.insert(name, metadata.resource_version.clone());
            watched.extend(versions_of(&self.api(), &mounted_secrets(self.name)).await?);
        }
        Ok(Secrets {
            own,
            version: metadata.resource_version,
            owners: metadata.owner_references.unwrap_or_default(),
            keys,
            user,
            watched,
            problem,
        })
    }

    /// The Secrets that the spec names, and their resource versions.
    async fn user_secrets(&self, now: i64) -> Result<(UserSecrets, Versions), Error> {
        let mut versions = Versions::new();
        let mut secrets = BTreeMap::new();
        for name in security::user_secret_names(self.cluster) {
            let found = self.api::<Secret>().get_opt(name).await?;
            let version = found.as_ref().and_then(Secret::resource_version);
            versions.insert(name.to_owned(), version);
            if let Some(secret) = found {
                secrets.insert(name.to_owned(), data(secret));
            }
        }
        Ok((UserSecrets::read(self.cluster, &secrets, now), versions))
    }

    /// Whether the Secret belongs to this cluster. It has no owner if it outlives the resource.
    fn is_own(&self, secret: &Secret) -> bool {
        secret
            .labels()
            .get(names::CLUSTER)
            .is_some_and(|cluster| cluster == self.name)
    }

    fn parse_secrets(&self, secret: Secret) -> Result<ClusterSecrets, SecretProblem> {
        let name = names::cluster_secrets(self.name);
        if !self.is_own(&secret) {
            let object = format!("Secret {name}");
            let problem = Problem::foreign_object(object, None, Blocks::AllAgents);
            return Err(SecretProblem::Foreign(Box::new(problem)));
        }
        read_cluster_secrets(secret).map_err(|why| {
            SecretProblem::Unusable(format!(
                "Secret {name}: {why}; restore it from a backup, or delete it so that it is rebuilt from {}; the running agents are not affected",
                mounted_secrets(self.name).join(" and ")
            ))
        })
    }

    /// Returns a problem if a secondary datacenter finds the Secret of an earlier cluster that was not a secondary.
    fn misfit(&self, secrets: &ClusterSecrets) -> Option<SecretProblem> {
        let is_secondary = self.cluster.spec.secondary_of().is_some();
        if !is_secondary || secrets.federation.replication_token.is_some() {
            return None;
        }
        Some(SecretProblem::Unusable(format!(
            "Secret {} belongs to an earlier cluster that was not a secondary datacenter: give this cluster another name, or delete that Secret and the earlier volumes",
            names::cluster_secrets(self.name)
        )))
    }

    /// Rebuilds a lost Secret from those that the agents mount. None if the cluster never had one.
    async fn rebuild_secrets(
        &self,
        objects: &KubeObjects,
        now: i64,
    ) -> Result<Result<Option<ClusterSecrets>, SecretProblem>, Error> {
        let rebuilt = match deployed_stages(self.cluster, objects) {
            Ok(Some(stages)) => {
                let [servers, clients] = mounted_secrets(self.name);
                let servers = self.secret(&servers).await?;
                let clients = self.secret(&clients).await?;
                security::rebuild(
                    self.cluster,
                    stages,
                    servers.as_ref(),
                    clients.as_ref(),
                    now,
                )
                .map(Some)
                .map_err(|why| why.to_string())
            }
            Ok(None) => Ok(None),
            Err(mismatch) => Err(mismatch.to_string()),
        };

        Ok(rebuilt.map_err(|why| {
            let name = names::cluster_secrets(self.name);
            SecretProblem::Unusable(format!(
                "Secret {name} is missing and cannot be rebuilt: {why}; it holds this cluster's keys, certificates and tokens: restore Secret {name} from a backup, or {}; the running agents are not affected",
                mounted_secrets(self.name).join(" and ")
            ))
        }))
    }

    async fn secret(&self, name: &str) -> Result<Option<Data>, Error> {
        Ok(self.api::<Secret>().get_opt(name).await?.map(data))
    }
}

/// Names of the Secrets that server and client pods mount.
pub(crate) fn mounted_secrets(cluster: &str) -> [String; 2] {
    [true, false].map(|server| names::agent_secrets(cluster, server))
}

/// Copies the security stages and the tokens' serial number into the in-memory resource, from which all objects are built.
pub(crate) fn record_stages(cluster: &mut ConsulCluster, secrets: &Secrets) {
    let (Some(secrets), None) = (&secrets.own, &secrets.problem) else {
        return;
    };

    if let Some(state) = &secrets.tokens.rotation
        && state.serial > 0
    {
        let notes = cluster.annotations_mut();
        notes.insert(names::TOKEN_SERIAL.to_owned(), state.serial.to_string());
    }

    let status = cluster.status.get_or_insert_default();
    let message = status.security.take().and_then(|before| before.message);
    status.security = Some(Security {
        message,
        ..security_status(secrets)
    });
}

/// The security stages that the agents run with, for use when the cluster's Secret is lost. The sources, in order, are the
/// servers' template (which is never older than a pod), the status, and the volumes of an earlier resource. `None` if no security
/// feature was ever enabled.
fn deployed_stages(
    cluster: &ConsulCluster,
    objects: &KubeObjects,
) -> Result<Option<Stages>, StageMismatch> {
    let noted = cluster
        .status
        .as_ref()
        .and_then(|status| status.security.as_ref());
    let noted = noted.map(|_| security::stages(cluster));
    let set = objects.servers.as_ref();
    let started = set.map(|set| agent_files::stages_from_arguments(arguments(set)));
    if let (Some(noted), Some(started)) = (noted, started)
        && !noted.is_near(started)
    {
        let set = names::server(&cluster.name_any());
        return Err(StageMismatch {
            noted,
            set,
            started,
        });
    }

    let stages = started.or(noted).or_else(|| stages_on_volumes(objects));
    let stages = stages.unwrap_or_default();
    Ok((stages != Stages::default() || set.is_some_and(mounts_secrets)).then_some(stages))
}

fn stages_on_volumes(objects: &KubeObjects) -> Option<Stages> {
    let mut claims = objects.claims.iter();
    claims.find_map(|claim| Stages::read(claim.annotations().get(security::STAGES)?))
}

/// Whether the pods of a StatefulSet mount a Secret.
fn mounts_secrets(set: &StatefulSet) -> bool {
    let volumes = pod_status::template_pod(set).and_then(|pod| pod.volumes.as_ref());
    volumes.is_some_and(|volumes| volumes.iter().any(|volume| volume.name == "secure"))
}

/// The security status without a message.
pub(crate) fn security_status(secrets: &ClusterSecrets) -> Security {
    let Stages { gossip, tls, acl } = secrets.stages;
    let ends = [Some(&secrets.server), secrets.client.as_ref()];
    let ends = ends.into_iter().flatten();
    let ends = ends.filter_map(|pair| {
        agent_client::tls::pem::trusted_until(&secrets.authorities, &pair.cert).ok()
    });
    let ends = if tls > Stage::Disabled {
        ends.min()
    } else {
        None
    };
    Security {
        gossip,
        tls,
        acl,
        certificates_end: ends.and_then(|ends| Timestamp::from_second(ends).ok().map(Time)),
        message: None,
    }
}

/// Arguments of the agents of a StatefulSet.
fn arguments(set: &StatefulSet) -> impl Iterator<Item = &str> {
    let agent = pod_status::agent_spec(pod_status::template_pod(set)).into_iter();
    agent.flat_map(|container| container.args.iter().flatten().map(String::as_str))
}
