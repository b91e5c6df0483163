//! Reads and writes the annotations of [`once`].

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::api::{ListParams, Patch, PatchParams};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::Worker;
use operator_api::crd::{ConsulRestore, ConsulSnapshot};
use operator_api::names;
use operator_backup::once;
use operator_kube::Error;

/// Field manager of the annotations. It differs from the manager that applies the StatefulSet, whose applies would remove them.
const MANAGER: &str = "consul-operator-records";

/// Annotation of the servers' StatefulSet: UID of the `ConsulRestore` that ended last.
const RESTORE_ENDED: &str = "consulcluster.dev/restore-ended";

/// The objects on which a cluster's restores are recorded: its volume claims, or the StatefulSet if there are no claims. They
/// exist for as long as the cluster's data does.
pub(super) struct RestoreRecords {
    claims: Vec<ObjectMeta>,
    set: Option<ObjectMeta>,
}

impl RestoreRecords {
    /// The restores that were started on this data.
    pub(super) fn entries(&self) -> Vec<String> {
        once::entries(self.claims.iter().chain(&self.set))
    }
}

impl Worker {
    pub(super) async fn restore_records(
        &self,
        namespace: &str,
        cluster: &str,
    ) -> Result<RestoreRecords, Error> {
        let of_cluster = ListParams::default().labels(&names::selector(cluster));
        let claims = self
            .api::<PersistentVolumeClaim>(namespace)
            .list(&of_cluster)
            .await?;
        let set: Option<StatefulSet> = self.get(namespace, &names::server(cluster)).await?;
        Ok(RestoreRecords {
            claims: claims.into_iter().map(|claim| claim.metadata).collect(),
            set: set.map(|set| set.metadata),
        })
    }

    /// Records that the restore was started.
    pub(super) async fn record_restore(
        &self,
        restore: &ConsulRestore,
        records: &RestoreRecords,
    ) -> Result<(), Error> {
        let mut all = records.entries();
        let own = once::entry(restore);
        if !all.contains(&own) {
            all.push(own);
        }
        for claim in &records.claims {
            if let Some(value) = once::missing_entries(claim, &all) {
                self.annotate::<PersistentVolumeClaim>(claim, once::RESTORES, &value)
                    .await?;
            }
        }
        if records.claims.is_empty()
            && let Some(set) = &records.set
            && let Some(value) = once::missing_entries(set, &all)
        {
            self.annotate::<StatefulSet>(set, once::RESTORES, &value)
                .await?;
        }
        Ok(())
    }

    /// Removes the record of a restore whose Job has changed nothing, so that a recreated resource needs no confirmation.
    pub(super) async fn erase_restore(&self, restore: &ConsulRestore) -> Result<(), Error> {
        let namespace = restore.metadata.namespace.as_deref().unwrap_or_default();
        // Read the records again, because this reconcile may have written them.
        let records = self
            .restore_records(namespace, &restore.spec.cluster)
            .await?;
        let own = once::entry(restore);
        for claim in &records.claims {
            if let Some(value) = once::without_entry(claim, &own) {
                self.annotate::<PersistentVolumeClaim>(claim, once::RESTORES, &value)
                    .await?;
            }
        }
        if let Some(set) = &records.set
            && let Some(value) = once::without_entry(set, &own)
        {
            self.annotate::<StatefulSet>(set, once::RESTORES, &value)
                .await?;
        }
        Ok(())
    }

    /// Annotates the StatefulSet so that the cluster's controller, which watches it, repairs the tokens that a restore has
    /// replaced. If the write is refused, that controller's next quick check notices the missing tokens.
    pub(super) async fn announce_restore(
        &self,
        restore: &ConsulRestore,
        records: &RestoreRecords,
    ) -> Result<(), Error> {
        let (Some(set), Some(uid)) = (&records.set, &restore.metadata.uid) else {
            return Ok(());
        };
        match self.annotate::<StatefulSet>(set, RESTORE_ENDED, uid).await {
            Err(error) if error.refusal().is_some() => Ok(()),
            other => other,
        }
    }

    /// Records the status of a finished snapshot in an annotation. If the API server refuses the write, that is only logged. No
    /// data is lost: a recreated resource without the annotation takes a new snapshot under a new file name.
    pub(super) async fn record_result(&self, snapshot: &ConsulSnapshot) -> Result<(), Error> {
        let Some(result) = once::missing_result(snapshot) else {
            return Ok(());
        };
        let metadata = &snapshot.metadata;
        let written = self
            .annotate::<ConsulSnapshot>(metadata, once::RESULT, &result)
            .await;
        let Some(refusal) = written.as_ref().err().and_then(Error::refusal) else {
            return written;
        };
        tracing::warn!(
            namespace = metadata.namespace,
            snapshot = metadata.name,
            refusal,
            "cannot record the result"
        );
        Ok(())
    }

    /// Sets an annotation, unless the object has changed since it was read.
    async fn annotate<K>(&self, object: &ObjectMeta, key: &str, value: &str) -> Result<(), Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + DeserializeOwned
            + Debug,
    {
        self.shared.check_leadership()?;
        let patch = json!({"metadata": {"resourceVersion": object.resource_version, "annotations": {key: value}}});
        let api = self.api::<K>(object.namespace.as_deref().unwrap_or_default());
        let name = object.name.as_deref().unwrap_or_default();
        api.patch(name, &PatchParams::apply(MANAGER), &Patch::Merge(patch))
            .await?;
        Ok(())
    }
}
