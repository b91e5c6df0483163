//! Creates and saves the Secret with the keys, certificates and tokens of a cluster.

use agent_io::OsRandom;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Map, Value, json};

use super::super::events::{ClusterEvent, warning};
use super::super::{Error, Kube, OsIssuer, names, objects};
use crate::objects::Object as _;
use crate::read::secrets::{mounted_secrets, record_stages};
use operator_api::crd::Retention;
use operator_plan::security::{self, ClusterSecrets, RebuildState, Stages, is_temporary};

impl Kube {
    /// Creates the Secret of a cluster that is about to be formed, unless it exists.
    pub(crate) async fn create_initial_secrets(&mut self) -> Result<(), Error> {
        let now = self.now().as_second();
        if let Some(earlier) = &self.secrets
            && let Some(secrets) =
                security::reissue(&self.cluster, &self.user_secrets, earlier, now, &OsIssuer)
                    .map_err(|error| Error::NotYet(error.to_string()))?
        {
            return self.save_secrets(&secrets).await;
        }
        let stages = Stages::initial(&self.cluster.spec);
        if self.secrets.is_some() || stages == Stages::default() {
            return Ok(());
        }
        self.create_secrets(stages).await
    }

    pub(crate) async fn create_secrets(&mut self, stages: Stages) -> Result<(), Error> {
        let now = self.now().as_second();
        let secrets = security::issue(
            &self.cluster,
            &self.user_secrets,
            stages,
            now,
            &OsRandom,
            &OsIssuer,
        )
        .map_err(|error| Error::NotYet(error.to_string()))?;
        self.store_new_secrets(&secrets).await?;
        tracing::info!(
            cluster = self.name,
            secret = names::cluster_secrets(&self.name),
            "created keys, certificates and tokens"
        );
        Ok(())
    }

    async fn store_new_secrets(&mut self, secrets: &ClusterSecrets) -> Result<(), Error> {
        let object = objects::cluster_secrets(&self.cluster, secrets);
        if !self.create(&object).await? {
            self.find_own(object.kind(), object.name()).await?;
            return Err(Error::Changed("the Secret already exists".to_owned()));
        }

        let stored = self.reader().secrets(&self.objects).await?;
        if let Some(problem) = stored.problem {
            return Err(problem.into());
        }
        record_stages(&mut self.cluster, &stored);
        self.secrets = stored.own;
        self.secrets_version = stored.version;
        self.secrets_owners = stored.owners;
        self.user_secrets = stored.user;
        self.watched_secrets = stored.watched;
        Ok(())
    }

    /// Stores a rebuilt Secret before anything that depends on it is written. If the Secret has reappeared in the meantime, the
    /// existing Secret is used.
    ///
    /// # Errors
    /// An API error.
    pub async fn store_rebuilt_secrets(&mut self) -> Result<(), Error> {
        let (Some(secrets), None) = (self.secrets.clone(), &self.secrets_version) else {
            return Ok(());
        };
        self.store_new_secrets(&secrets).await?;
        tracing::warn!(
            cluster = self.name,
            secret = names::cluster_secrets(&self.name),
            "rebuilt a lost Secret"
        );
        Ok(())
    }

    /// Event for a lost Secret, until its rebuild is complete.
    pub fn rebuild_event(&self) -> Option<ClusterEvent> {
        let note = self.rebuild_message()?;
        let name = names::cluster_secrets(&self.name);
        let authority = if security::issues_certificates(&self.cluster) {
            "; the CA is being replaced because its private key was lost: distribute the new ca.crt to applications and external agents"
        } else {
            ""
        };
        let note = format!(
            "{note}{authority}; find out who deleted it, and keep a backup of Secret {name}"
        );
        Some(warning("SecretRebuilt", note))
    }

    /// A short status message about a lost Secret, until its rebuild is complete.
    pub(super) fn rebuild_message(&self) -> Option<String> {
        let secrets = self.secrets.as_ref()?;
        // Report the rebuild only after the Secret is stored.
        self.secrets_version.as_ref()?;
        (secrets.rebuild == RebuildState::InProgress).then(|| {
            format!(
                "Secret {} was lost and rebuilt from {}",
                names::cluster_secrets(&self.name),
                mounted_secrets(&self.name).join(" and ")
            )
        })
    }

    /// Updates the Secret's owner reference, so that the Secret is retained exactly when the volumes are.
    pub(crate) async fn follow_retention(&mut self) -> Result<(), Error> {
        let (Some(_), Some(version)) = (&self.secrets, &self.secrets_version) else {
            return Ok(());
        };

        let retain = objects::storage(&self.cluster).retain;
        let is_cluster =
            |owner: &OwnerReference| Some(&owner.uid) == self.cluster.metadata.uid.as_ref();
        // Until the cluster ID is recorded, the volumes are retained regardless of the spec.
        let is_recorded = self
            .cluster
            .status
            .as_ref()
            .is_some_and(|status| status.cluster_id.is_some());
        let volumes_follow = is_recorded && self.objects.hibernation().is_none();
        let mut owners = self.secrets_owners.clone();
        match (retain.when_deleted, owners.iter().any(is_cluster)) {
            (Retention::Retain, true) => owners.retain(|owner| !is_cluster(owner)),
            (Retention::Delete, false) if owners.is_empty() && volumes_follow => {
                owners.push(self.cluster.owner_reference());
            }
            _ => return Ok(()),
        }

        let name = names::cluster_secrets(&self.name);
        let patch = json!({"metadata": {"resourceVersion": version, "ownerReferences": owners}});
        let stored = self.merge(objects::Kind::Secret, &name, &patch).await?;
        self.secrets_version = stored.metadata.resource_version;
        self.secrets_owners = owners;
        Ok(())
    }

    /// Replaces the Secret that was read.
    pub(crate) async fn save_secrets(&self, secrets: &ClusterSecrets) -> Result<(), Error> {
        let Some(version) = &self.secrets_version else {
            return Err(Error::Changed("the Secret does not exist".to_owned()));
        };
        let mut object = objects::cluster_secrets(&self.cluster, secrets);
        object.metadata.resource_version = Some(version.clone());
        let stored = self.apply_object(&object, &object.metadata).await?;
        let stored: Secret = serde_json::from_value(json!(stored))?;

        // An apply keeps keys that another manager has also set, for example by restoring a copy. Remove temporary keys
        // explicitly.
        let wanted = secrets.data();
        let keys = stored.data.unwrap_or_default().into_keys();
        let left: Map<String, Value> = keys
            .filter(|key| is_temporary(key) && !wanted.contains_key(key))
            .map(|key| (key, Value::Null))
            .collect();
        if !left.is_empty() {
            let version = &stored.metadata.resource_version;
            let patch = json!({"metadata": {"resourceVersion": version}, "data": left});
            self.merge(object.kind(), object.name(), &patch).await?;
        }
        Ok(())
    }
}
